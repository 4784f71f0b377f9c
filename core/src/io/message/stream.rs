//! Messages of streaming. The order of their variants and fields is transmitted.

use super::kind::kinds;
use crate::types::id::{Epoch, Key, PartitionRef};
use crate::types::version::Record;
use alloc::vec::Vec;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// A message between the target and the source of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamMessage {
    /// The target asks for rows.
    Pull(Pull),
    /// The reply: `None` if the source cannot read its rows.
    Batch(Pull, Option<Batch>),
}

kinds! {
    /// Kinds of [`StreamMessage`].
    StreamKind of StreamMessage
    192 Pull "StreamPull" Data,
    193 Batch "StreamBatch" Data,
}

/// Asks for the rows after a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pull {
    /// The partition.
    pub partition: PartitionRef,
    /// The partition epoch under which the rows must be read.
    pub epoch: Epoch,
    /// The last key that the target has.
    pub after: Option<Key>,
    /// The size of the batch.
    pub bytes_max: u32,
}

/// Consecutive rows of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// For each row its key and its encoded record, each after its length as a little-endian `u32`.
    pub(crate) rows: Bytes,
    /// Whether the partition ends here.
    pub is_last: bool,
}

impl Batch {
    pub(crate) fn new<'a>(records: impl Iterator<Item = (&'a Bytes, &'a Record)>, is_last: bool) -> Self {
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
    pub fn decode(&self) -> Option<Vec<(Key, Record)>> {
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
