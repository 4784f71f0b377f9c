//! Index maintenance: updates a partition's index with each change of a data row, and backfills it for existing rows.
//!
//! Both run as part of a logged step, so they are ordered with all other writes and atomic with them. A write updates
//! the index only if the backfill has passed its key; otherwise the backfill will find it. Each row thus counts once.

use super::index::{
    HEADER_KEY, IndexHeader, Progress, decode_number, encode_number, encode_total, hash_entry_row, header_row,
    index_range, leaf_row, tombstone_count_row, tombstone_entry_row,
};
use super::tree::Piece;
use crate::io::storage_op::Backfill;
use crate::io::storage_op::{SCAN_BYTES_MAX, StoreError};
use crate::types::id::PartitionRef;
use crate::types::key_hash::KeyHash;
use crate::types::row::{Row, RowRange, RowValue};
use crate::types::version::{Hlc, Record, Summary};
use bytes::Bytes;

/// The rows as the current step sees them.
pub(super) trait RowAccess {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError>;
    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError>;
    fn set(&mut self, row: Row, value: Option<RowValue>);
}

/// The properties of a record that the key count and the indexes depend on.
#[derive(Clone, Debug, Default)]
pub(super) struct IndexedState {
    pub(super) has_value: bool,
    /// The earliest expiry time of its values.
    pub(super) expires_at: Option<Hlc>,
    /// `None` if there is no record.
    pub(super) summary: Option<Summary>,
}

impl IndexedState {
    pub(super) fn of(record: Option<&Record>) -> Self {
        let Some(record) = record else { return Self::default() };
        Self { has_value: !record.is_deleted(), expires_at: record.earliest_expiry(), summary: Some(record.summary()) }
    }

    pub(super) fn deleted_at(&self) -> Option<Hlc> {
        self.summary.as_ref().filter(|_| !self.has_value).map(|summary| summary.newest().hlc)
    }
}

/// Updates the index for a data row that changes from the first state to the second.
pub(super) fn on_replaced(rows: &mut impl RowAccess, Row { range, key }: &Row, change: [&IndexedState; 2]) {
    let partition = PartitionRef::new(range.group, range.partition);
    let updated = read_header(rows, partition).and_then(|header| match header {
        Some(header) if header.covers(key) => update(rows, partition, header.seed, key, change),
        Some(_) | None => Ok(()),
    });
    // The write must not fail with the index: it may be an acknowledged one that is being replayed.
    if updated.is_err() {
        rows.set(header_row(partition), None);
    }
}

/// Advances a backfill by one chunk. Returns its cursor, or `None` if the index is complete.
///
/// # Errors
/// Fails if a row cannot be read. The caller must roll the step back.
pub(super) fn backfill(rows: &mut impl RowAccess, step: Backfill) -> Result<Option<Bytes>, StoreError> {
    let header = read_header(rows, step.partition)?.filter(|header| header.seed == step.seed);
    let progress = match header.map(|header| header.progress) {
        None => clear_chunk(rows, step, &Bytes::from_static(HEADER_KEY))?,
        Some(Progress::ClearedTo(last)) => clear_chunk(rows, step, &last)?,
        Some(Progress::IndexedTo(last)) => index_chunk(rows, step, Some(&last))?,
        Some(Progress::Complete) => Progress::Complete,
    };
    let header = IndexHeader { seed: step.seed, progress };
    rows.set(header_row(step.partition), Some(header.encode()));
    Ok(match header.progress {
        Progress::ClearedTo(last) | Progress::IndexedTo(last) => Some(last),
        Progress::Complete => None,
    })
}

fn clear_chunk(rows: &mut impl RowAccess, step: Backfill, after: &Bytes) -> Result<Progress, StoreError> {
    let range = index_range(step.partition);
    let stale = rows.scan(range, Some(after), step.bytes_max.min(SCAN_BYTES_MAX))?;
    stale.rows.into_iter().for_each(|(key, _)| rows.set(range.row(key), None));
    match stale.resume {
        Some(last) => Ok(Progress::ClearedTo(last)),
        None => index_chunk(rows, step, None),
    }
}

fn index_chunk(rows: &mut impl RowAccess, step: Backfill, after: Option<&Bytes>) -> Result<Progress, StoreError> {
    let Backfill { partition, seed, bytes_max } = step;
    let chunk = rows.scan(RowRange::data(partition.group, partition.id), after, bytes_max.min(SCAN_BYTES_MAX))?;
    for (key, value) in &chunk.rows {
        update(rows, partition, seed, key, [&IndexedState::default(), &IndexedState::of(value.record())])?;
    }
    Ok(chunk.resume.map_or(Progress::Complete, Progress::IndexedTo))
}

fn update(
    rows: &mut impl RowAccess,
    partition: PartitionRef,
    seed: Option<u64>,
    key: &[u8],
    change: [&IndexedState; 2],
) -> Result<(), StoreError> {
    if let Some(seed) = seed {
        let hash = KeyHash::of(seed, key);
        let [old, new] = change.map(|state| state.summary.as_ref().map(|summary| hash.entry_hash(summary)));
        if old != new {
            update_total(rows, leaf_row(partition, hash.leaf()), |leaf| leaf ^ old.unwrap_or(0) ^ new.unwrap_or(0))?;
            rows.set(hash_entry_row(partition, hash.leaf(), key), new.map(encode_number));
        }
    }
    let [old, new] = change.map(IndexedState::deleted_at);
    if old != new {
        if let Some(deleted_at) = old {
            rows.set(tombstone_entry_row(partition, deleted_at, key), None);
        }
        if let Some(deleted_at) = new {
            rows.set(tombstone_entry_row(partition, deleted_at, key), Some(RowValue::Bytes(Bytes::new())));
        }
        let added = i64::from(new.is_some()) - i64::from(old.is_some());
        update_total(rows, tombstone_count_row(partition), |count| count.saturating_add_signed(added))?;
    }
    Ok(())
}

fn update_total(rows: &mut impl RowAccess, row: Row, change: impl FnOnce(u64) -> u64) -> Result<(), StoreError> {
    let total = rows.get(&row)?.map_or(Some(0), |value| decode_number(&value)).ok_or(StoreError::Corrupt)?;
    rows.set(row, encode_total(change(total)));
    Ok(())
}

fn read_header(rows: &impl RowAccess, partition: PartitionRef) -> Result<Option<IndexHeader>, StoreError> {
    Ok(rows.get(&header_row(partition))?.as_ref().and_then(IndexHeader::decode))
}
