//! The peer messages of streaming. The order of their variants and fields is transmitted.

use crate::io::message::{Body, Tunnel};
use crate::state::merkle::PartitionRef;
use crate::types::id::{Epoch, Key};
use crate::types::version::Record;
use alloc::vec::Vec;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum StreamMessage {
    Pull(Pull),
    /// The reply: `None` if the source cannot read its rows.
    Batch(Pull, Option<Batch>),
}

/// Asks for the rows after a key, read under this partition epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pull {
    pub(super) partition: PartitionRef,
    pub(super) epoch: Epoch,
    pub(super) after: Option<Key>,
    pub(super) bytes_max: u32,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Batch {
    /// For each row its key and its encoded record, each after its length as a little-endian `u32`.
    pub(super) rows: Bytes,
    pub(super) is_last: bool,
}

impl StreamMessage {
    pub(super) fn into_body(self) -> Body {
        Body::Chain(Tunnel::Stream.seal(&self))
    }
}

impl Batch {
    pub(super) fn new<'a>(records: impl Iterator<Item = (&'a Bytes, &'a Record)>, is_last: bool) -> Self {
        let mut rows = BytesMut::new();
        for (key, record) in records {
            rows.put_u32_le(key.len() as u32);
            rows.put_slice(key);
            rows.put_u32_le(record.encoded_bytes() as u32);
            if let Some(value) = record.put_head(&mut rows) {
                rows.put_slice(value);
            }
        }
        Self { rows: rows.freeze(), is_last }
    }

    /// Returns the rows, or `None` if they are malformed.
    pub(super) fn decode(&self) -> Option<Vec<(Key, Record)>> {
        let take = |rest: &mut Bytes| {
            let length = rest.try_get_u32_le().ok()? as usize;
            (length <= rest.len()).then(|| rest.split_to(length))
        };
        let (mut rest, mut rows) = (self.rows.clone(), Vec::new());
        while !rest.is_empty() {
            rows.push((Key::new(take(&mut rest)?).ok()?, Record::decode(take(&mut rest)?)?));
        }
        Some(rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{CHAIN, PARTITION, assert_golden, frame, key, record, tombstone};

    #[test]
    fn messages_have_golden_bytes() {
        let pull = || Pull { partition: PARTITION, epoch: CHAIN.epoch, after: Some(key()), bytes_max: 1 << 15 };
        let rows = [(key().into_bytes(), record()), (Bytes::from_static(b"pear"), tombstone())];
        let batch = Batch::new(rows.iter().map(|(key, record)| (key, record)), true);
        let messages = [
            ("pull", StreamMessage::Pull(pull())),
            ("batch", StreamMessage::Batch(pull(), Some(batch))),
            ("unreadable", StreamMessage::Batch(pull(), None)),
        ];
        assert_golden("stream", messages.map(|(name, message)| (name, frame(message.into_body()))));
    }
}
