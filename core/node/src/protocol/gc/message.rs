//! The peer messages of tombstone GC. The order of their variants and fields is transmitted.

use crate::io::message::{Body, Tunnel};
use crate::state::merkle::PartitionRef;
use crate::types::id::{Epoch, Key, RequestId};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Keys and their encoded tombstones.
pub(super) type Page = Vec<(Key, Bytes)>;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum GcMessage {
    Request(RequestId, Request),
    /// The request's effect is durable. A node that cannot comply does not answer.
    Done(RequestId),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(super) partition: PartitionRef,
    pub(super) epoch: Epoch,
    pub(super) action: Action,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Action {
    /// Merge these tombstones.
    Confirm(Page),
    /// Delete the rows that equal these tombstones.
    Purge(Page),
    /// Answer once no hint for the partition is left.
    Drain,
}

impl GcMessage {
    pub(super) fn into_body(self) -> Body {
        Body::Chain(Tunnel::Gc.seal(&self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{CHAIN, PARTITION, REQUEST, assert_golden, frame, key, tombstone};

    #[test]
    fn messages_have_golden_bytes() {
        let request =
            |action| GcMessage::Request(REQUEST, Request { partition: PARTITION, epoch: CHAIN.epoch, action });
        let page = || Page::from([(key(), tombstone().encode())]);
        let messages = [
            ("confirm", request(Action::Confirm(page()))),
            ("purge", request(Action::Purge(page()))),
            ("drain", request(Action::Drain)),
            ("done", GcMessage::Done(REQUEST)),
        ];
        assert_golden("gc", messages.map(|(name, message)| (name, frame(message.into_body()))));
    }
}
