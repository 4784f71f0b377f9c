//! Wire codec for [`OverlapMessage`].

use super::chain::validate_update;
use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, build_message, decode_tail, encode_tail, malformed};
use super::frame::Encoded;
use crate::io::message::{Body, Message, OverlapKind, OverlapMessage};
use crate::types::version::Hlc;

pub(super) fn encode(outgoing: &Outgoing, message: &OverlapMessage) -> Encoded {
    outgoing.to_frames(&meta::Overlap { head: outgoing.head }, encode_tail(message))
}

pub(super) fn decode(kind: OverlapKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta::Overlap { head }, tail) = payload.read()?;
    let message: OverlapMessage = decode_tail(&tail, "message")?;
    match &message {
        _ if message.kind() != kind => return Err(malformed("message", Fault::Unexpected)),
        OverlapMessage::Prepare { update, .. } => validate_update(update)?,
        OverlapMessage::Verify { first, .. } if *first == 0 || Hlc::from_ticks(*first).is_none() => {
            return Err(malformed("first", Fault::OutOfRange));
        }
        OverlapMessage::Compared { committed, stored, .. } if committed > stored => {
            return Err(malformed("committed", Fault::OutOfRange));
        }
        OverlapMessage::Verify { .. }
        | OverlapMessage::Verified { .. }
        | OverlapMessage::Compare { .. }
        | OverlapMessage::Compared { .. } => {}
    }
    build_message(head, Body::Overlap(message))
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::fields::Head;
    use prost::Message;

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Overlap {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
    }
}
