//! The recent writes to partition indexes: one unsorted log per partition, in front of the memtable's B-tree.
//!
//! Each write of a key also writes two index rows, which only background work reads. Appending them spares the event
//! loop two searches of the B-tree. A scan or a flush sorts a log on its own thread.

use std::iter::from_fn;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{RowKind, RowRange};

/// A log that reaches this size moves to the B-tree, which bounds the cost of reading it.
const LOG_BYTES_MAX: usize = 100 << 10;
/// The value length that marks a deletion.
const DELETED: u16 = u16::MAX;

/// See the module documentation.
#[derive(Default)]
pub(crate) struct IndexLogs {
    /// Sorted by range.
    by_range: Vec<(u64, IndexLog)>,
    /// The position of the last log written, since a write has two rows in one index.
    last: usize,
    bytes: usize,
}

/// The writes to one index. A clone is a snapshot.
#[derive(Clone, Default)]
pub(crate) struct IndexLog(Arc<Vec<u8>>);

/// A key, its value or `None` for a deletion, and the position of its batch.
pub(crate) type Write<'a> = (&'a [u8], Option<&'a [u8]>, LogPosition);

impl IndexLogs {
    pub(crate) fn is_index_row(key: &[u8]) -> bool {
        key.first() == Some(&(RowKind::Index as u8))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends a write. If it does not fit, removes its log and returns that instead.
    pub(crate) fn append(&mut self, (key, value, position): Write<'_>) -> Result<(), IndexLog> {
        let range = range_of(key);
        if self.by_range.get(self.last).is_none_or(|(last, _)| *last != range) {
            self.last = self.position_of(range);
            if self.by_range.get(self.last).is_none_or(|(found, _)| *found != range) {
                self.by_range.insert(self.last, (range, IndexLog::default()));
            }
        }

        let (_, log) = &mut self.by_range[self.last];
        self.bytes -= log.0.capacity();
        if log.0.len() >= LOG_BYTES_MAX || key.len() + value.map_or(0, <[u8]>::len) >= DELETED.into() {
            return Err(std::mem::take(log));
        }
        let log = Arc::make_mut(&mut log.0);
        let mut header = [0; 12];
        header[..8].copy_from_slice(&position.0.to_ne_bytes());
        header[8..10].copy_from_slice(&(key.len() as u16).to_ne_bytes());
        header[10..].copy_from_slice(&value.map_or(DELETED, |value| value.len() as u16).to_ne_bytes());
        log.put_slice(&header);
        log.put_slice(key);
        log.put_slice(value.unwrap_or_default());
        self.bytes += log.capacity();
        Ok(())
    }

    /// Returns the newest write of a key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Write<'_>> {
        let range = range_of(key);
        let (_, log) = self.by_range.get(self.position_of(range)).filter(|(found, _)| *found == range)?;
        log.writes().filter(|(written, ..)| *written == key).last()
    }

    /// Returns the logs that may have keys between the bounds, in key order.
    pub(crate) fn between(&self, from: &[u8], to: Option<&[u8]>) -> Vec<IndexLog> {
        let logs = self.by_range[self.position_of(range_of(from))..].iter();
        logs.take_while(|(range, _)| to.is_none_or(|to| *range <= range_of(to))).map(|(_, log)| log.clone()).collect()
    }

    fn position_of(&self, range: u64) -> usize {
        self.by_range.partition_point(|(other, _)| *other < range)
    }
}

impl IndexLog {
    /// Returns the writes, oldest first.
    pub(crate) fn writes(&self) -> impl Iterator<Item = Write<'_>> {
        let mut rest = &self.0[..];
        from_fn(move || {
            let position = LogPosition(rest.try_get_u64_ne().ok()?);
            let (key_bytes, value_bytes) = (rest.get_u16_ne(), rest.get_u16_ne());
            let mut take = |bytes: u16| rest.split_off(..usize::from(bytes)).expect("a write is appended whole");
            Some((take(key_bytes), (value_bytes != DELETED).then(|| take(value_bytes)), position))
        })
    }

    /// Returns the newest wanted write of each key, in key order.
    pub(crate) fn sorted(&self, is_wanted: impl Fn(&Write<'_>) -> bool) -> Vec<Write<'_>> {
        let mut writes: Vec<_> = self.writes().filter(is_wanted).map(|write| (first_word(write.0), write)).collect();
        writes.reverse();
        writes.sort_by_key(|&(word, (key, ..))| (word, key));
        writes.dedup_by_key(|(_, (key, ..))| *key);
        writes.into_iter().map(|(_, write)| write).collect()
    }
}

/// Returns the first eight bytes of a key as a number that sorts like them.
fn first_word(key: &[u8]) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| key.get(at).copied().unwrap_or(0)))
}

fn range_of(key: &[u8]) -> u64 {
    first_word(key) >> (8 * (8 - RowRange::ENCODED_BYTES))
}
