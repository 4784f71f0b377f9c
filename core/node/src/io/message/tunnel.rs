//! Tunnels: the messages of background protocols of cluster version 2, inside the released [`ChainMessage`].
//!
//! A payload travels as the value of a chain `Answer`, in every keyspace mode. The slot of the request id names the
//! protocol; real chain requests use slot 0.

use super::chain::{ChainAnswer, ChainMessage};
use crate::types::codec;
use crate::types::id::{Boot, Incarnation, RequestId};
use crate::types::version::Version;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The numbers are transmitted and never change.
#[derive(Clone, Copy, Debug)]
#[repr(u32)]
pub(crate) enum Tunnel {
    Gc = u32::MAX - 1,
    Stream = u32::MAX - 2,
}

impl Tunnel {
    pub(crate) fn seal(self, payload: &impl Serialize) -> ChainMessage {
        let request = RequestId { incarnation: Incarnation(0), boot: Boot(0), counter: 0, slot: self as u32 };
        let answer = ChainAnswer::Found { version: Version::ABSENT, value: Some(codec::encode(payload)) };
        ChainMessage::Answer { request, answer }
    }

    pub(crate) fn carries(self, message: &ChainMessage) -> bool {
        matches!(message, ChainMessage::Answer { request, .. } if request.slot == self as u32)
    }

    /// Returns the payload, or `None` if it is malformed. Such a message is treated as lost.
    pub(crate) fn open<T: DeserializeOwned>(message: &ChainMessage) -> Option<T> {
        let ChainMessage::Answer { answer: ChainAnswer::Found { value, .. }, .. } = message else { return None };
        postcard::from_bytes(value.as_ref()?).ok()
    }
}
