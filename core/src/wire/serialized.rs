//! Wire codec for the protocols whose whole message is one postcard value.

use super::error::{Fault, FrameError};
use super::fields::{Head, Outgoing, Payload, build_message, decode_tail, encode_tail, malformed};
use super::frame::Encoded;
use crate::io::message::{Body, Kind, Message};
use serde::Serialize;
use serde::de::DeserializeOwned;

#[derive(Clone, PartialEq, prost::Message)]
struct Meta {
    #[prost(message, optional, tag = "1")]
    head: Option<Head>,
}

pub(super) fn encode(outgoing: &Outgoing, message: &impl Serialize) -> Encoded {
    outgoing.to_frames(&Meta { head: outgoing.head }, encode_tail(message))
}

pub(super) fn decode<M: DeserializeOwned>(
    kind: Kind,
    payload: Payload,
    to_body: fn(M) -> Body,
) -> Result<Message, FrameError> {
    let (Meta { head }, tail) = payload.read()?;
    let body = to_body(decode_tail(&tail, "message")?);
    if body.kind() != kind {
        return Err(malformed("message", Fault::Unexpected));
    }
    build_message(head, body)
}
