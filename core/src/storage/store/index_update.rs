//! Index maintenance: updates a partition's index with each change of a data row, and backfills it for existing rows.
//!
//! Both run as part of a logged step, so they are ordered with all other writes and atomic with them. A write updates
//! the index only if the backfill has passed its key; otherwise the backfill will find it. Each row thus counts once.
//!
//! A backfill also restores the missing entries of the expiry index, and then deletes its outdated ones. A loss of rows
//! can leave both.

use super::expiry_index::{decode_expiry_entry, expiry_row};
use super::index::{
    HEADER_KEY, HashUpdate, IndexHeader, Progress, decode_number, encode_number, encode_total, hash_entry_row,
    header_row, index_range, leaf_row, tombstone_count_row, tombstone_entry_row,
};
use super::tree::Piece;
use crate::io::storage_op::{Backfill, SCAN_BYTES_MAX, StoreError};
use crate::types::id::PartitionRef;
use crate::types::key_hash::KeyHash;
use crate::types::row::{Row, RowKind, RowRange, RowValue};
use crate::types::version::{Hlc, Record, Summary};
use alloc::vec::Vec;
use bytes::Bytes;

/// The rows as the current step sees them. The values of a record may be empty.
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
    #[inline]
    pub(super) fn of(record: Option<&Record>) -> Self {
        let Some(record) = record else { return Self::default() };
        Self { has_value: !record.is_deleted(), expires_at: record.earliest_expiry(), summary: Some(record.summary()) }
    }

    #[inline]
    pub(super) fn deleted_at(&self) -> Option<Hlc> {
        self.summary.as_ref().filter(|_| !self.has_value).map(|summary| summary.newest().hlc)
    }
}

/// A data row that changes from the first state to the second.
#[derive(Debug)]
pub(super) struct DataChange {
    pub(super) row: Row,
    pub(super) states: [IndexedState; 2],
    /// Whether a [`HashUpdate`] already covers its hashes.
    pub(super) is_hashed: bool,
}

/// Returns the update of a complete index for a merge.
pub(super) fn hash_update(seed: u64, row: &Row, old: Option<&Summary>, new: &Summary) -> HashUpdate {
    let hash = KeyHash::of(seed, &row.key);
    let entry_hash = hash.entry_hash(new);
    let delta = entry_hash ^ old.map_or(0, |old| hash.entry_hash(old));
    HashUpdate {
        partition: row.range.partition_ref(),
        key: row.key.clone(),
        leaf: hash.leaf(),
        entry_hash,
        delta,
        leaf_hash: 0,
    }
}

/// Updates the index for one or more changes in one partition.
pub(super) fn on_replaced(rows: &mut impl RowAccess, changed: &[DataChange]) {
    let partition = PartitionRef::new(changed[0].row.range.group, changed[0].row.range.partition);
    let updated = read_header(rows, partition).and_then(|header| {
        let Some(header) = header else { return Ok(()) };
        let is_indexed = |DataChange { row: Row { key, .. }, .. }: &&DataChange| header.covers(key);
        update(rows, partition, header.seed, changed.iter().filter(is_indexed))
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
        Some(Progress::PrunedTo(last)) => prune_chunk(rows, step, Some(&last))?,
        Some(Progress::Complete) => Progress::Complete,
    };
    let header = IndexHeader { seed: step.seed, progress };
    rows.set(header_row(step.partition), Some(header.encode()));
    Ok(match header.progress {
        Progress::ClearedTo(last) | Progress::IndexedTo(last) | Progress::PrunedTo(last) => Some(last),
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
    let range = RowRange::data(partition.group, partition.id);
    let chunk = rows.scan(range, after, bytes_max.min(SCAN_BYTES_MAX))?;
    let added = |(key, value): (Bytes, RowValue)| DataChange {
        row: range.row(key),
        is_hashed: false,
        states: [IndexedState::default(), IndexedState::of(value.record())],
    };
    let added: Vec<DataChange> = chunk.rows.into_iter().map(added).collect();
    update(rows, partition, seed, added.iter())?;
    for DataChange { row, states: [_, state], .. } in &added {
        if let Some(expires_at) = state.expires_at {
            rows.set(expiry_row(row, expires_at), Some(RowValue::Bytes(Bytes::new())));
        }
    }

    match chunk.resume {
        Some(last) => Ok(Progress::IndexedTo(last)),
        None => prune_chunk(rows, step, None),
    }
}

fn prune_chunk(rows: &mut impl RowAccess, step: Backfill, after: Option<&Bytes>) -> Result<Progress, StoreError> {
    let data = RowRange::data(step.partition.group, step.partition.id);
    let range = RowRange { kind: RowKind::Expiry, ..data };
    let chunk = rows.scan(range, after, step.bytes_max.min(SCAN_BYTES_MAX))?;
    for (index_key, _) in chunk.rows {
        let (expires_at, key) = decode_expiry_entry(&index_key).ok_or(StoreError::Corrupt)?;
        let stored = rows.get(&data.row(key.into_bytes()))?;
        if stored.and_then(|stored| stored.record()?.earliest_expiry()) != Some(expires_at) {
            rows.set(range.row(index_key), None);
        }
    }
    Ok(chunk.resume.map_or(Progress::Complete, Progress::PrunedTo))
}

/// Writes the entries of these changes, and then the totals that they affect.
fn update<'a>(
    rows: &mut impl RowAccess,
    partition: PartitionRef,
    seed: Option<u64>,
    changed: impl Iterator<Item = &'a DataChange> + Clone,
) -> Result<(), StoreError> {
    if let Some(seed) = seed {
        let mut deltas = changed
            .clone()
            .filter(|change| !change.is_hashed)
            .filter_map(|change| set_hash_entry(rows, partition, seed, change));
        // The first is kept apart, so that a single write allocates nothing here.
        let (first, mut more) = (deltas.next(), deltas.collect::<Vec<_>>());
        more.sort_unstable();
        let sum = |same: &[(usize, u64)]| (same[0].0, same.iter().fold(0, |sum, (_, delta)| sum ^ delta));
        for (leaf, delta) in first.into_iter().chain(more.chunk_by(|a, b| a.0 == b.0).map(sum)) {
            update_total(rows, leaf_row(partition, leaf), |hash| hash ^ delta)?;
        }
    }
    match changed.map(|change| set_tombstone_entry(rows, partition, change)).sum() {
        0 => Ok(()),
        added => update_total(rows, tombstone_count_row(partition), |count| count.saturating_add_signed(added)),
    }
}

/// Returns the row's leaf and the change of that leaf's hash, if there is one.
fn set_hash_entry(
    rows: &mut impl RowAccess,
    partition: PartitionRef,
    seed: u64,
    DataChange { row: Row { key, .. }, states, .. }: &DataChange,
) -> Option<(usize, u64)> {
    let hash = KeyHash::of(seed, key);
    let [old, new] = states.each_ref().map(|state| state.summary.as_ref().map(|summary| hash.entry_hash(summary)));
    (old != new).then(|| {
        rows.set(hash_entry_row(partition, hash.leaf(), key), new.map(encode_number));
        (hash.leaf(), old.unwrap_or(0) ^ new.unwrap_or(0))
    })
}

/// Returns the change in the number of tombstones.
fn set_tombstone_entry(
    rows: &mut impl RowAccess,
    partition: PartitionRef,
    DataChange { row: Row { key, .. }, states, .. }: &DataChange,
) -> i64 {
    let [old, new] = states.each_ref().map(IndexedState::deleted_at);
    if old != new {
        if let Some(deleted_at) = old {
            rows.set(tombstone_entry_row(partition, deleted_at, key), None);
        }
        if let Some(deleted_at) = new {
            rows.set(tombstone_entry_row(partition, deleted_at, key), Some(RowValue::Bytes(Bytes::new())));
        }
    }
    i64::from(new.is_some()) - i64::from(old.is_some())
}

fn update_total(rows: &mut impl RowAccess, row: Row, change: impl FnOnce(u64) -> u64) -> Result<(), StoreError> {
    let total = rows.get(&row)?.map_or(Some(0), |value| decode_number(&value)).ok_or(StoreError::Corrupt)?;
    rows.set(row, encode_total(change(total)));
    Ok(())
}

fn read_header(rows: &impl RowAccess, partition: PartitionRef) -> Result<Option<IndexHeader>, StoreError> {
    Ok(rows.get(&header_row(partition))?.as_ref().and_then(IndexHeader::decode))
}
