//! Wire codec for [`LinkMessage`].

use super::error::{Fault, FrameError};
use super::fields::{Head, Outgoing, Payload, build_message, decode_tail, encode_tail, malformed};
use super::frame::Encoded;
use crate::io::message::{Body, LinkKind, LinkMessage, Message};

#[derive(Clone, PartialEq, prost::Message)]
struct Meta {
    #[prost(message, optional, tag = "1")]
    head: Option<Head>,
}

pub(super) fn encode(outgoing: &Outgoing, message: &LinkMessage) -> Encoded {
    outgoing.to_frames(&Meta { head: outgoing.head }, encode_tail(message))
}

pub(super) fn decode(kind: LinkKind, payload: Payload) -> Result<Message, FrameError> {
    let (Meta { head }, tail) = payload.read()?;
    let message: LinkMessage = decode_tail(&tail, "message")?;
    if message.kind() != kind {
        return Err(malformed("message", Fault::Unexpected));
    }
    build_message(head, Body::Link(message))
}
