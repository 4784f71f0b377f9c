//! Dispatches each message to its protocol's encoder or decoder.

use super::error::FrameError;
use super::fields::{Outgoing, Payload};
use super::frame::{Encoded, FrameKind};
use super::{
    chain, config_log, configuration, disk, forward, hint, identity, membership, overlap, repair, replica, serialized,
};
use crate::io::message::{Body, Kind, Message};
use crate::stored::chain::ChainFrame;
use crate::types::id::ClusterId;

/// Encodes a message as the frames of one stream.
pub(super) fn encode_message(cluster: ClusterId, stream: u32, message: &Message) -> Encoded {
    let outgoing = Outgoing::of(cluster, stream, message);
    match &message.body {
        Body::Identity(message) => identity::encode(&outgoing, message),
        Body::Configuration(message) => configuration::encode(&outgoing, message),
        Body::Replica(message) => replica::encode_request(&outgoing, message),
        Body::ReplicaReply(message) => replica::encode_reply(&outgoing, message),
        Body::Region(message) => replica::encode_reply(&outgoing, &message.clone().into()),
        Body::Forward(message) => forward::encode(&outgoing, message),
        Body::Hint(message) => hint::encode(&outgoing, message),
        Body::Repair(message) => repair::encode(&outgoing, message),
        Body::ConfigLog(message) => config_log::encode(&outgoing, message),
        Body::Membership(message) => membership::encode(&outgoing, message),
        Body::Disk(message) => disk::encode(&outgoing, message),
        Body::Overlap(message) => overlap::encode(&outgoing, message),
        Body::Link(message) => serialized::encode(&outgoing, message),
        Body::RangeRepair(message) => serialized::encode(&outgoing, message),
        Body::Chain(message) => chain::encode_chain(&outgoing, message),
        Body::Scan(message) => chain::encode(&outgoing, &ChainFrame::of_scan(message)),
        Body::Gc(message) => chain::encode(&outgoing, &ChainFrame::of_gc(message)),
        Body::Stream(message) => chain::encode(&outgoing, &ChainFrame::of_stream(message)),
    }
}

/// Decodes the message in a payload. Keys and values are slices of the payload.
///
/// # Errors
/// Returns `Malformed` with the first invalid field. Returns `UnexpectedKind` for a hello, which the runtime consumes
/// before it creates a decoder, and for a heartbeat or a batch, which is not one message.
pub(super) fn decode_message(kind: FrameKind, payload: Payload) -> Result<Message, FrameError> {
    match kind {
        FrameKind::Hello | FrameKind::Heartbeat | FrameKind::Batch
        // These travel in chain frames.
        | FrameKind::Message(Kind::Scan(_) | Kind::Gc(_) | Kind::Stream(_)) => {
            Err(FrameError::UnexpectedKind { theirs: kind.number() })
        }
        FrameKind::Message(Kind::Identity(kind)) => identity::decode(kind, payload),
        FrameKind::Message(Kind::Configuration(kind)) => configuration::decode(kind, payload),
        FrameKind::Message(Kind::Replica(kind)) => replica::decode_request(kind, payload),
        FrameKind::Message(Kind::ReplicaReply(kind)) => replica::decode_reply(kind, payload),
        FrameKind::Message(Kind::Region(kind)) => replica::decode_regional_reply(kind, payload),
        FrameKind::Message(Kind::Forward(kind)) => forward::decode(kind, payload),
        FrameKind::Message(Kind::Hint(kind)) => hint::decode(kind, payload),
        FrameKind::Message(Kind::Repair(kind)) => repair::decode(kind, payload),
        FrameKind::Message(Kind::ConfigLog(kind)) => config_log::decode(kind, payload),
        FrameKind::Message(Kind::Membership(kind)) => membership::decode(kind, payload),
        FrameKind::Message(Kind::Disk(kind)) => disk::decode(kind, payload),
        FrameKind::Message(Kind::Overlap(kind)) => overlap::decode(kind, payload),
        FrameKind::Message(kind @ Kind::Link(_)) => serialized::decode(kind, payload, Body::Link),
        FrameKind::Message(kind @ Kind::RangeRepair(_)) => serialized::decode(kind, payload, Body::RangeRepair),
        FrameKind::Message(Kind::Chain(kind)) => chain::decode(kind, payload),
    }
}
