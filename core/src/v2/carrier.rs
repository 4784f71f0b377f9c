//! The carrier: passes a value of cluster version 3 or later through a released type, in memory and in node recordings.
//!
//! The released types cannot name such a value, but a program that forwards messages or replays a recording must not lose
//! it. It therefore sees opaque bytes, in a value that has no other use. The conversion back restores the original, so a
//! carrier is never sent or stored, and the decoders of frames and rows never open one.
//!
//! | value | carrier |
//! |---|---|
//! | message | a chain `Answer` with a reserved slot |
//! | change | a move of partition 65,535 |
//! | storage step | a put on a reserved fact row |
//! | input | a proposal |

use super::chain::{ChainAnswer, ChainMessage};
use crate::cluster::{self as new, ClusterVersion};
use crate::io::input::{Command, Input};
use crate::io::message::{self, Body, QueryDetail, ReplicaRequest};
use crate::io::storage_op;
use crate::types::codec;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Starts the bytes of every carrier. No envelope of version 2 starts with it.
pub(super) const MAGIC: [u8; 4] = *b"\x7fQv3";
const SLOT: u32 = u32::MAX - 3;

pub(super) fn seal(value: &impl Serialize) -> Bytes {
    codec::encode(&(MAGIC, value))
}

pub(super) fn open<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes.strip_prefix(&MAGIC)?).ok()
}

/// Returns whether a message needs a carrier. A Raft message does not, because each of its changes has its own.
pub(super) fn is_later_body(body: &Body) -> bool {
    !matches!(body, Body::ConfigLog(_)) && body.min_version() > ClusterVersion::LATEST
}

pub(super) fn seal_body(body: &Body) -> ChainMessage {
    ChainMessage::answer_in_slot(SLOT, &(MAGIC, body))
}

pub(super) fn open_body(message: &ChainMessage) -> Option<Body> {
    match message {
        ChainMessage::Answer { request, answer: ChainAnswer::Found { value, .. } } if request.slot == SLOT => {
            open(value.as_ref()?)
        }
        _ => None,
    }
}

/// Returns whether a change needs a carrier. An amendment has its form of version 2, whichever version it finalizes.
pub(super) fn is_later_change(change: &new::Change) -> bool {
    !matches!(change, new::Change::Amend { .. }) && change.min_version() > ClusterVersion::LATEST
}

/// Returns whether an input needs a carrier. A read of metadata could pass as a read of the value, but a recording would
/// then not replay exactly.
pub(super) fn is_later_input(input: &Input) -> bool {
    match input {
        Input::ValueDamaged { .. } | Input::RowsLost(_) | Input::Stopping => true,
        Input::Client { request, .. } => request.as_key().is_some_and(|request| {
            matches!(request.command, Command::GetMetadata { .. } | Command::Remove { .. } | Command::PutAt { .. })
        }),
        Input::Message { message, .. } => matches!(
            message.body,
            Body::Replica(ReplicaRequest::Query { wanted: QueryDetail::Metadata, .. })
                | Body::Chain(message::ChainMessage::Read { is_for_metadata: true, .. })
        ),
        _ => false,
    }
}

pub(super) fn is_later_step(step: &storage_op::Step) -> bool {
    step.min_version() > ClusterVersion::LATEST
}

#[cfg(test)]
mod tests;
