//! The memory engine (`engine = "memory"`): rows in memory without a WAL, for comparison with stores that keep nothing
//! on disk.
//!
//! Every operation completes immediately, and all data is lost when the process exits. A restarted node has lost its
//! identity together with its data, so its peers refuse it like a node with a wiped disk.
//!
//! Rows are kept in a hash table (`row_table`), and are sorted only when a scan needs it. In a sorted map of 100,000
//! keys with a common prefix, key comparisons would be a fifth of the cost of a write.

mod row_table;

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::{Bytes, BytesMut};

use quorate_core::io::storage_op::{Step, StoreError, StoreOp, StoreOutcome};
use quorate_core::storage::store::{Piece, Tree, TreeBatch, execute};
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{Row, RowRange, RowValue};
use quorate_core::types::version::{Record, Version};

use crate::expiring::ExpiringKeys;
use crate::packed::{PackedKey, PackedValue, encode_in, pack_key};
use row_table::RowTable;

/// A longer value has its own read buffer and is stored without copying. A shorter one is copied out of the buffer that
/// it shares with other requests.
const COPY_BELOW: usize = 16 * 1024;

/// Number of unsorted row keys that is always tolerated, however few rows there are.
const UNSORTED_MIN: usize = 1_024;

/// The memory engine. See the module documentation.
#[derive(Default)]
pub struct MemoryStore {
    rows: Rows,
}

#[derive(Default)]
struct Rows {
    by_key: RowTable,
    /// The sorted keys of all rows, except those in `unsorted`.
    order: BTreeSet<PackedKey>,
    /// Keys inserted since `order` was last updated. Some may have been deleted again.
    unsorted: Vec<PackedKey>,
    applied: LogPosition,
    /// The number of keys that have a value.
    keys: u64,
    expiring: ExpiringKeys,
    scratch: BytesMut,
}

impl MemoryStore {
    /// Executes an operation.
    pub fn submit(&mut self, op: StoreOp) -> StoreOutcome {
        let mut needs_order =
            matches!(op, StoreOp::Scan { .. } | StoreOp::ScanMetadata { .. } | StoreOp::ScanSpan { .. });
        if let StoreOp::Apply { steps } = &op {
            needs_order = steps
                .iter()
                .any(|step| matches!(step, Step::DeleteRange { .. } | Step::Backfill(_) | Step::Expire { .. }));
        }
        // Also sort when `unsorted` grows large, so that rows that are inserted and deleted cannot fill the memory.
        if needs_order || self.rows.unsorted.len() > 2 * self.rows.by_key.len() + UNSORTED_MIN {
            self.rows.sort();
        }
        execute(&mut self.rows, op)
    }

    pub(crate) fn warm_cpu_cache<'a>(&self, rows: impl Iterator<Item = &'a Row>) {
        self.rows.by_key.warm_cpu_cache(rows);
    }

    /// The number of keys that have a value.
    pub fn keys(&self) -> u64 {
        self.rows.keys
    }

    pub(crate) fn expiring_keys(&self) -> ExpiringKeys {
        self.rows.expiring
    }
}

impl Rows {
    fn set(&mut self, row: &Row, value: RowValue) {
        let Some(stored) = self.by_key.get_mut(row.into()) else {
            let key = pack_key(row);
            self.unsorted.push(key.clone());
            self.by_key.insert_new(key, PackedValue::new(value, detach));
            return;
        };
        let scratch = &mut self.scratch;
        if !value.record().is_some_and(|record| stored.overwrite(record.encoded_bytes(), || encode_in(scratch, record)))
        {
            *stored = PackedValue::new(value, detach);
        }
    }

    fn sort(&mut self) {
        let stored = &self.by_key;
        self.order.extend(self.unsorted.drain(..).filter(|row| stored.get(row.into()).is_some()));
    }
}

impl Tree for Rows {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        Ok(self.by_key.get(row.into()).map(PackedValue::unpack))
    }

    fn get_metadata(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        Ok(self.by_key.get(row.into()).map(PackedValue::unpack_metadata))
    }

    fn overwrite_value(&mut self, row: &Row, below: Version, record: &Record, at: LogPosition) -> Option<Version> {
        let stored = self.by_key.get_mut(row.into())?;
        let old = stored.plain_version().filter(|old| *old < below)?;

        let scratch = &mut self.scratch;
        stored.overwrite(record.encoded_bytes(), || encode_in(scratch, record)).then(|| {
            self.applied = at;
            old
        })
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        assert!(self.unsorted.is_empty(), "the keys must be sorted before a scan");
        let mut piece = Piece::default();
        let prefix = range.encode();
        let from = match after {
            Some(after) => Bound::Excluded(pack_key(&range.row(after.clone()))),
            None => Bound::Included(PackedKey::from(&prefix[..])),
        };
        for key in self.order.range((from, Bound::Unbounded)).take_while(|key| key.starts_with(&prefix)) {
            let value = self.by_key.get(key.into()).expect("only stored rows have a sorted key");
            if piece.push(Bytes::copy_from_slice(&key[prefix.len()..]), value.unpack(), bytes_max) {
                break;
            }
        }
        Ok(piece)
    }

    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        for (row, value) in batch.rows {
            self.expiring.update(&row, value.is_some(), || self.by_key.get((&row).into()).is_some());
            match value {
                Some(value) => self.set(&row, value),
                None => {
                    if let Some(key) = self.by_key.remove((&row).into()) {
                        self.order.remove(&key);
                    }
                }
            }
        }
        self.applied = batch.applied;
        self.keys = self.keys.saturating_add_signed(batch.keys_more);
        Ok(())
    }

    fn indexes_hashes(&self) -> bool {
        false
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        Ok(self.applied)
    }
}

/// Copies a value, so that stored data does not keep a read buffer alive.
fn detach(value: RowValue) -> RowValue {
    match value {
        RowValue::Record(record) => RowValue::Record(record.detached(COPY_BELOW)),
        RowValue::Bytes(bytes) => RowValue::Bytes(Bytes::copy_from_slice(&bytes)),
    }
}
