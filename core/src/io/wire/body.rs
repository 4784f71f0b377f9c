//! Dispatches each message to its protocol's encoder or decoder.

use super::error::FrameError;
use super::fields::{Outgoing, Payload};
use super::frame::{Encoded, FrameKind};
use super::{chain, config_log, configuration, forward, hint, identity, membership, repair, replica};
use crate::io::message::{Body, Kind, Message};
use crate::types::id::ClusterId;

/// Encodes a message as the frames of one stream.
pub(super) fn seal(cluster: ClusterId, stream: u32, message: &Message) -> Encoded {
    let outgoing = Outgoing::of(cluster, stream, message);
    match &message.body {
        Body::Identity(message) => identity::seal(&outgoing, message),
        Body::Configuration(message) => configuration::seal(&outgoing, message),
        Body::Replica(message) => replica::seal_request(&outgoing, message),
        Body::ReplicaReply(message) => replica::seal_reply(&outgoing, message),
        Body::Forward(message) => forward::seal(&outgoing, message),
        Body::Hint(message) => hint::seal(&outgoing, message),
        Body::Repair(message) => repair::seal(&outgoing, message),
        Body::ConfigLog(message) => config_log::seal(&outgoing, message),
        Body::Membership(message) => membership::seal(&outgoing, message),
        Body::Chain(message) => chain::seal(&outgoing, message),
    }
}

/// Decodes the message in a payload. Keys and values are slices of the payload.
///
/// # Errors
/// Returns `Malformed` with the first invalid field. Returns `UnexpectedKind` for a hello, which the runtime consumes
/// before it creates a decoder, and for a heartbeat, which is not a message.
pub(super) fn open(kind: FrameKind, payload: Payload) -> Result<Message, FrameError> {
    match kind {
        FrameKind::Hello | FrameKind::Heartbeat => Err(FrameError::UnexpectedKind { theirs: kind.number() }),
        FrameKind::Message(Kind::Identity(kind)) => identity::open(kind, payload),
        FrameKind::Message(Kind::Configuration(kind)) => configuration::open(kind, payload),
        FrameKind::Message(Kind::Replica(kind)) => replica::open_request(kind, payload),
        FrameKind::Message(Kind::ReplicaReply(kind)) => replica::open_reply(kind, payload),
        FrameKind::Message(Kind::Forward(kind)) => forward::open(kind, payload),
        FrameKind::Message(Kind::Hint(kind)) => hint::open(kind, payload),
        FrameKind::Message(Kind::Repair(kind)) => repair::open(kind, payload),
        FrameKind::Message(Kind::ConfigLog(kind)) => config_log::open(kind, payload),
        FrameKind::Message(Kind::Membership(kind)) => membership::open(kind, payload),
        FrameKind::Message(Kind::Chain(kind)) => chain::open(kind, payload),
    }
}
