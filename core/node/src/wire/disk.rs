//! Wire codec for [`DiskMessage`].

use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, build_message, decode_tail, encode_tail, malformed};
use super::frame::Encoded;
use crate::io::message::{Body, DiskKind, DiskMessage, Message};

pub(super) fn encode(outgoing: &Outgoing, message: &DiskMessage) -> Encoded {
    outgoing.to_frames(&meta::Disk { head: outgoing.head }, encode_tail(message))
}

pub(super) fn decode(kind: DiskKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta::Disk { head }, tail) = payload.read()?;
    let message: DiskMessage = decode_tail(&tail, "message")?;
    if message.kind() != kind {
        return Err(malformed("message", Fault::Unexpected));
    }
    build_message(head, Body::Disk(message))
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::fields::Head;
    use prost::Message;

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Disk {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
    }
}
