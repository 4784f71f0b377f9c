//! Step execution: one pure function that defines the effect of an operation on rows.
//!
//! Steps read through a write buffer to the tree, and write only to the buffer. The buffer then becomes one tree batch.
//! Normal execution, WAL replay, the in-memory store, the simulator and the exhaustive search all use this code, so
//! they cannot disagree about a merge.
//!
//! A step reads only the metadata of a record, unless its result keeps a value that the step does not bring along. An
//! overwrite therefore reads no blob, and succeeds if that is damaged.
//!
//! Operations are atomic: if a step fails, the earlier steps of that operation are rolled back. Only replay, which must
//! assume that an operation succeeded, works around unreadable rows: see [`apply_readable`].

use super::buffer::WriteBuffer;
use super::expiry_index::{EXPIRY_PREFIX_BYTES, decode_expiry_time, expiry_row};
use super::index::{HashUpdate, header_row};
use super::index_update::{self, DataChange, IndexedState, RowAccess};
use super::tree::{Piece, Tree, TreeBatch};
use crate::io::storage_op::{Backfill, Fact, SCAN_BYTES_MAX, Step, StepOutcome, StoreError};
use crate::types::chain_update::{ChainCheckpoint, Update, row_at};
use crate::types::coverage::{Reached, sometimes};
use crate::types::id::{LogPosition, PartitionRef};
use crate::types::limits::{Limit, Limits};
use crate::types::non_empty::NonEmpty;
use crate::types::row::{Row, RowKind, RowRange, RowValue};
use crate::types::version::{Content, Hlc, Put, Record, Siblings, Summary, VersionedValue};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;

/// The changes of the tree batch being built.
#[derive(Debug, Default)]
pub(super) struct Changes {
    rows: WriteBuffer,
    key_count_delta: i64,
    /// The changes of data rows that their index does not have yet. Empty between operations.
    unindexed: Vec<DataChange>,
    /// The changes of complete indexes that are not in `rows`. Set only by [`Self::for_operations`].
    pub(super) hash_updates: Option<Vec<HashUpdate>>,
    /// The records that could not be read. Set only within [`apply_readable`].
    unreadable: Option<Vec<Row>>,
    /// Whether a chain update is applied although its data row is unreadable. Replay first tries without that, because it
    /// must know whether its rows differ from those of the first execution.
    settles_unreadable_rows: bool,
    pub(super) limits: Limits,
    reached: Reached,
}

/// The write buffer on top of its tree.
struct Overlay<'a, T: ?Sized> {
    tree: &'a T,
    changes: &'a mut Changes,
}

impl<T: Tree + ?Sized> RowAccess for Overlay<'_, T> {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        self.changes.rows.get(row).cloned().map_or_else(|| self.tree.get_metadata(row), Ok)
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        self.changes.scan(self.tree, range, after, bytes_max)
    }

    fn set(&mut self, row: Row, value: Option<RowValue>) {
        self.changes.insert(row, value);
    }
}

impl Changes {
    /// See [`WriteBuffer::with_seed`].
    pub(super) fn with_seed(seed: u64, limits: &Limits) -> Self {
        Self { rows: WriteBuffer::with_seed(seed), limits: limits.clone(), ..Self::default() }
    }

    /// Like [`Self::with_seed`], for a batch of known operations that will go to [`Tree::apply_with_hashes`].
    pub(super) fn for_operations<'a>(
        seed: u64,
        limits: &Limits,
        mut operations: impl ExactSizeIterator<Item = &'a NonEmpty<Step>>,
    ) -> Self {
        let mut changes = Self { settles_unreadable_rows: true, ..Self::with_seed(seed, limits) };
        let count = operations.len();

        // A single merge is never rolled back, and neither reads the hashes of a complete index nor changes its header.
        if operations.all(|steps| steps.more.is_empty() && matches!(steps.first, Step::Merge { .. })) {
            changes.hash_updates = Some(Vec::with_capacity(count));
            changes.rows.reserve(count);
        } else {
            // A write of a key changes its data row and two index rows.
            changes.rows.reserve(3 * count);
        }
        changes
    }

    /// Returns the number of changed rows.
    pub(super) fn len(&self) -> usize {
        self.rows.rows().len()
    }

    /// Drains the buffer into a batch for log position `applied`.
    pub(super) fn take(&mut self, applied: LogPosition) -> TreeBatch {
        let rows = self.rows.take();
        TreeBatch { rows, applied, keys_more: core::mem::take(&mut self.key_count_delta) }
    }

    /// Returns the coverage points reached since the last call.
    pub(super) fn take_reached(&mut self) -> Reached {
        self.reached.take()
    }

    fn insert(&mut self, row: Row, value: Option<RowValue>) {
        self.rows.insert(row, value);
    }

    /// Replaces or removes the record in a row. For data rows, also updates the key count and the expiry index.
    fn replace<T: Tree + ?Sized>(&mut self, tree: &T, row: Row, before: IndexedState, record: Option<Record>) {
        if row.range.kind == RowKind::Data {
            let after = IndexedState::of(record.as_ref());
            self.key_count_delta += i64::from(after.has_value) - i64::from(before.has_value);
            if before.expires_at != after.expires_at {
                let index_row = |expires_at| expiry_row(&row, expires_at);
                before.expires_at.map(index_row).into_iter().for_each(|row| self.insert(row, None));
                let value = || Some(RowValue::Bytes(Bytes::new()));
                after.expires_at.map(index_row).into_iter().for_each(|row| self.insert(row, value()));
            }
            let is_hashed = self.add_hash_update(tree, &row, &before, &after);
            if tree.indexes_hashes() && !is_hashed || before.deleted_at() != after.deleted_at() {
                self.unindexed.push(DataChange { row: row.clone(), states: [before, after], is_hashed });
            }
        }
        self.insert(row, record.map(RowValue::Record));
    }

    /// Returns false if the hashes must be written as rows instead.
    fn add_hash_update<T: Tree + ?Sized>(
        &mut self,
        tree: &T,
        row: &Row,
        before: &IndexedState,
        after: &IndexedState,
    ) -> bool {
        let (Some(updates), Some(new)) = (&mut self.hash_updates, &after.summary) else { return false };
        let Some(seed) = tree.complete_index_seed(row.range.partition_ref()) else { return false };

        if before.summary != after.summary {
            updates.push(index_update::hash_update(seed, row, before.summary.as_ref(), new));
        }
        true
    }

    /// Discards the index of a range's partition. A backfill builds it again.
    fn discard_index(&mut self, range: RowRange) {
        self.insert(header_row(PartitionRef::new(range.group, range.partition)), None);
    }

    /// Brings the indexes up to date with the data rows.
    fn update_indexes<T: Tree + ?Sized>(&mut self, tree: &T) {
        if self.unindexed.is_empty() {
            return;
        }
        let mut unindexed = core::mem::take(&mut self.unindexed);
        for changed in unindexed.chunk_by(|a, b| a.row.range == b.row.range) {
            index_update::on_replaced(&mut Overlay { tree, changes: self }, changed);
        }
        unindexed.clear();
        self.unindexed = unindexed;
    }

    /// Reads a row. The values of a record may be empty.
    fn get<T: Tree + ?Sized>(&mut self, tree: &T, row: &Row) -> Result<Option<RowValue>, StoreError> {
        match self.rows.get(row) {
            Some(value) => {
                sometimes!(self.reached, "store: one batch writes a key twice");
                Ok(value.clone())
            }
            None => tree.get_metadata(row),
        }
    }

    /// Scans a range's metadata, with the buffer over the tree. Only [`Piece::push`] decides where the page ends: replay may
    /// split the same rows differently between tree and buffer, and must end the page at the same row.
    fn scan<T: Tree + ?Sized>(
        &self,
        tree: &T,
        range: RowRange,
        after: Option<&Bytes>,
        bytes_max: u32,
    ) -> Result<Piece, StoreError> {
        let mut page = Piece::default();
        let mut after = after.cloned();
        loop {
            let mut part = tree.scan_metadata(range, after.as_ref(), bytes_max)?;
            let until = part.resume;
            let mut rows: BTreeMap<Bytes, Option<RowValue>> =
                part.rows.into_iter().map(|(key, value)| (key, Some(value))).collect();
            let is_in_part = |(row, _): &&(Row, _)| {
                row.range == range
                    && after.as_ref().is_none_or(|start| row.key > *start)
                    && until.as_ref().is_none_or(|end| row.key <= *end)
            };
            for (row, value) in self.rows.rows().iter().filter(is_in_part) {
                rows.insert(row.key.clone(), value.clone());
                part.omitted_bytes.remove(&row.key);
            }
            for (key, value) in rows {
                let omitted_bytes = part.omitted_bytes.get(&key).copied().unwrap_or(0);
                if let Some(value) = value
                    && page.push_metadata(key, value, omitted_bytes, bytes_max)
                {
                    return Ok(page);
                }
            }
            if until.is_none() {
                return Ok(page);
            }
            after = until;
        }
    }
}

/// Applies the most common operation directly to a tree that can: a newer value replaces a value, both without an expiry.
/// Without Merkle hashes, that changes no other row and no count. Returns `None` if nothing was done.
pub(super) fn overwrite_value<T: Tree>(tree: &mut T, steps: &NonEmpty<Step>, at: LogPosition) -> Option<StepOutcome> {
    let Step::Merge { row, record } = &steps.first else { return None };
    let &Record::Stamped(VersionedValue { version, content: Content::Value(_), expiry: None }) = record else {
        return None;
    };
    if !steps.more.is_empty() || tree.indexes_hashes() {
        return None;
    }

    let old = tree.overwrite_value(row, version, record, at)?;
    Some(StepOutcome::Merged { old: Summary::of(old), new: Summary::of(version) })
}

/// Applies the steps of one operation atomically.
///
/// # Errors
/// Fails if a row cannot be read. Its content is then unknown, so it must not be overwritten.
pub(super) fn apply<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    steps: &NonEmpty<Step>,
) -> Result<NonEmpty<StepOutcome>, StoreError> {
    let NonEmpty { first, more } = steps;
    if more.is_empty() && !matches!(first, Step::Settle { .. } | Step::Backfill(_)) {
        // Any other single step writes only after its last possible failure, so it needs no undo log.
        let done = apply_step(tree, changes, first)?;
        changes.update_indexes(tree);
        return Ok(NonEmpty::one(done));
    }
    changes.rows.set_savepoint();
    let key_count_delta = changes.key_count_delta;
    let done = apply_steps(tree, changes, steps);
    if done.is_ok() {
        changes.rows.release_savepoint();
    } else {
        changes.rows.roll_back();
        changes.unindexed.clear();
        changes.key_count_delta = key_count_delta;
    }
    done
}

fn apply_steps<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    NonEmpty { first, more }: &NonEmpty<Step>,
) -> Result<NonEmpty<StepOutcome>, StoreError> {
    let mut done = NonEmpty { first: apply_step(tree, changes, first)?, more: Vec::with_capacity(more.len()) };
    for step in more {
        // A merge reads no index row, so all the records of a transfer's batch are indexed together.
        if !matches!(step, Step::Merge { .. }) {
            changes.update_indexes(tree);
        }
        done.more.push(apply_step(tree, changes, step)?);
    }
    changes.update_indexes(tree);
    Ok(done)
}

/// Applies as much of one step as can be computed. Also returns the unreadable records that it has left unchanged.
///
/// # Errors
/// Fails if the step has had no effect at all.
pub(super) fn apply_readable<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    step: &Step,
) -> (Result<(), StoreError>, Vec<Row>) {
    changes.unreadable = Some(Vec::new());
    let result = apply(tree, changes, &NonEmpty::one(step.clone())).map(drop);
    (result, changes.unreadable.take().unwrap_or_default())
}

fn apply_step<T: Tree + ?Sized>(tree: &T, changes: &mut Changes, step: &Step) -> Result<StepOutcome, StoreError> {
    match step {
        Step::Backfill(backfill) => {
            let backfill = Backfill { seed: backfill.seed.filter(|_| tree.indexes_hashes()), ..*backfill };
            Ok(StepOutcome::Cleared { resume: index_update::backfill(&mut Overlay { tree, changes }, backfill)? })
        }
        Step::Merge { row, record } => merge(tree, changes, row.clone(), record.clone()),
        Step::AssignDot { row, put } => assign_dot(tree, changes, row.clone(), put),
        Step::Purge { row, expected } => purge(tree, changes, row.clone(), expected.clone()),
        // Only a corrupt log has such a step.
        Step::Put { row, .. } if row.range.kind == RowKind::Data => Err(StoreError::Corrupt),
        Step::Put { row, value } => {
            changes.insert(row.clone(), Some(RowValue::Bytes(value.clone())));
            Ok(StepOutcome::Written)
        }
        Step::Delete { row } => {
            let stored = if row.range.kind == RowKind::Data { changes.get(tree, row) } else { Ok(None) };
            // An unreadable row can still be deleted. It was not included in the key count, but its index rows are
            // unknown, so the index is discarded.
            let stored = match stored {
                Err(StoreError::Corrupt) => {
                    changes.discard_index(row.range);
                    None
                }
                stored => stored?,
            };
            changes.replace(tree, row.clone(), IndexedState::of(stored.as_ref().and_then(RowValue::record)), None);
            Ok(StepOutcome::Written)
        }
        &Step::DeleteRange { range, ref after, bytes_max } => {
            let is_unlimited = range.kind == RowKind::Hint && bytes_max == u32::MAX;
            let bytes_max = if is_unlimited { bytes_max } else { bytes_max.min(SCAN_BYTES_MAX) };
            let piece = match changes.scan(tree, range, after.as_ref(), bytes_max) {
                // This is part of a write-off, which new damage must not block. That damage gets its own write-off.
                Err(StoreError::Corrupt) if is_unlimited => Piece::default(),
                scanned => scanned?,
            };
            for (key, stored) in piece.rows {
                changes.replace(tree, range.row(key), IndexedState::of(stored.record()), None);
            }
            Ok(StepOutcome::Cleared { resume: piece.resume })
        }
        &Step::Expire { range, by, bytes_max } => expire(tree, changes, range, by, bytes_max),
        &Step::Settle { range, after, up_to } => apply_chain_updates(tree, changes, range, after, up_to),
        Step::Fact(fact) => {
            let row = fact.row();
            let stored = match changes.get(tree, &row)? {
                Some(RowValue::Bytes(bytes)) => Some(Fact::decode(&bytes).ok_or(StoreError::Corrupt)?),
                Some(RowValue::Record(_)) => return Err(StoreError::Corrupt),
                None => None,
            };
            if stored.is_none_or(|stored| !stored.takes_precedence_over(fact)) {
                changes.insert(row, Some(RowValue::Bytes(fact.encode())));
            }
            Ok(StepOutcome::Written)
        }
        // Handled between two batches: see `write_off`.
        Step::WriteOff(_) => Ok(StepOutcome::Written),
        // The index describes the lost rows, and not their remains. See `begin_restore` for the rest.
        Step::Restore(restored) => {
            changes.discard_index(restored.span.range);
            Ok(StepOutcome::Written)
        }
    }
}

/// If the operation is a write-off, tells the tree to stop rejecting access to those lost rows.
///
/// First flushes the buffer to the tree at position `before`. Recovery splits the log into different batches and must
/// see the same state.
pub(super) fn write_off<T: Tree + ?Sized>(
    tree: &mut T,
    changes: &mut Changes,
    steps: &NonEmpty<Step>,
    [before, at]: [LogPosition; 2],
) -> Result<(), StoreError> {
    let Step::WriteOff(written_off) = &steps.first else { return Ok(()) };
    sometimes!(changes.reached, "store: lost rows are written off");

    // Data and index rows are lost independently, so the index no longer describes the data.
    let discard_indexes = |changes: &mut Changes| {
        written_off.partitions.iter().for_each(|&partition| changes.insert(header_row(partition.into()), None));
    };

    // The indexes go first, because a crash or a transient read error can hold back the batch after the write-off.
    discard_indexes(changes);
    let batch = changes.take(before);
    if !batch.rows.is_empty() {
        tree.apply(batch)?;
    }

    // An earlier batch may have written a header at the same position, and a tree need not order those two writes.
    discard_indexes(changes);
    tree.write_off(written_off, at)
}

/// If the operation restores lost rows, makes their remains readable and returns true. The caller must then end that with
/// [`Tree::end_restore`]. Like [`write_off`], it first flushes the buffer.
pub(super) fn begin_restore<T: Tree + ?Sized>(
    tree: &mut T,
    changes: &mut Changes,
    steps: &NonEmpty<Step>,
    before: LogPosition,
) -> Result<bool, StoreError> {
    let Step::Restore(restored) = &steps.first else { return Ok(false) };
    let batch = changes.take(before);
    if !batch.rows.is_empty() {
        tree.apply(batch)?;
    }

    tree.begin_restore(restored);
    Ok(true)
}

fn expire<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    range: RowRange,
    by: Hlc,
    bytes_max: u32,
) -> Result<StepOutcome, StoreError> {
    let index_range = RowRange { kind: RowKind::Expiry, ..range };
    let piece = changes.scan(tree, index_range, None, bytes_max.min(SCAN_BYTES_MAX))?;
    // If the page is full, more expired entries may follow.
    let mut next = piece.resume.and_then(|last| decode_expiry_time(&last));
    let mut expired = Vec::new();
    let mut bytes_left = SCAN_BYTES_MAX as usize;
    for (index_key, _) in piece.rows {
        let expires_at = decode_expiry_time(&index_key).ok_or(StoreError::Corrupt)?;
        if expires_at > by || bytes_left == 0 {
            next = Some(expires_at);
            break;
        }
        let row = range.row(index_key.slice(EXPIRY_PREFIX_BYTES..));
        let stored = stored_metadata(tree, changes, &row).and_then(|stored| match stored {
            Some(stored) if stored.has_empty_value() && !stored.clone().without_expired(by).is_deleted() => {
                stored_record(tree, changes, &row)
            }
            stored => Ok(stored),
        });
        let stored = match stored {
            Err(StoreError::Corrupt) if changes.unreadable.is_some() => continue,
            stored => stored?,
        };
        let before = IndexedState::of(stored.as_ref());
        let remaining = stored.map(|stored| stored.without_expired(by));
        bytes_left = bytes_left.saturating_sub(remaining.as_ref().map_or(0, Record::value_bytes));
        expired.push((index_range.row(index_key), row, before, remaining));
    }
    let records = expired.len() as u32;
    // After a loss of rows, a key can have outdated entries as well as its current one.
    let mut replaced = BTreeSet::new();
    for (index_key, row, before, remaining) in expired {
        // Remove the index entry even if the record has changed or is gone.
        changes.insert(index_key, None);
        if remaining.is_some() && replaced.insert(row.key.clone()) {
            next = next.into_iter().chain(IndexedState::of(remaining.as_ref()).expires_at).min();
            changes.replace(tree, row, before, remaining);
        }
    }
    sometimes!(changes.reached, records > 0, "store: expired values are removed");
    Ok(StepOutcome::Expired { records, next })
}

/// Applies chain updates to the data rows in order. If an update is unreadable, none of them is applied.
fn apply_chain_updates<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    range: RowRange,
    after: u64,
    up_to: u64,
) -> Result<StepOutcome, StoreError> {
    let (data, mut settled) = (RowRange { kind: RowKind::Data, ..range }, None);
    // `after` may come from a disk, so `after + 1` could overflow.
    for position in (after..up_to).map(|before| before + 1) {
        let row = row_at(range, position);
        let Some(RowValue::Bytes(bytes)) = changes.get(tree, &row)? else {
            // A WAL of release 0.3.0 can hold a step that failed, and its retry. Replay applies both, and the first has
            // deleted the oldest stubs.
            let settled = *settled.insert(settled.map_or_else(|| settled_position(tree, changes, range), Ok)?);
            if position <= settled {
                continue;
            }
            return Err(StoreError::Corrupt);
        };
        let update = Update::decode(&bytes).ok_or(StoreError::Corrupt)?;
        if let Some(record) = update.record() {
            match merge(tree, changes, data.row(update.key.bytes().clone()), record) {
                Err(StoreError::Corrupt) if changes.settles_unreadable_rows || changes.unreadable.is_some() => {
                    overwrite(tree, changes, range, &update)?
                }
                merged => drop(merged?),
            }
        }
        let stubs = changes.limits.get(Limit::ChainStubs) as u64;
        if let Some(dropped_stub) = update.sequence().checked_sub(stubs).filter(|position| *position > 0) {
            changes.insert(row_at(range, dropped_stub), None);
        }
        // A small update is kept whole, since rewriting it as a stub would cost more than it saves.
        if changes.limits.is_exceeded(Limit::WholeUpdateBytes, update.bytes()) {
            changes.insert(row, Some(RowValue::Bytes(update.into_stub().encode())));
        }
    }
    Ok(StepOutcome::Written)
}

/// Returns the sequence number up to which a chain's stored checkpoint has applied its updates.
fn settled_position<T: Tree + ?Sized>(tree: &T, changes: &mut Changes, range: RowRange) -> Result<u64, StoreError> {
    match changes.get(tree, &row_at(range, 0))? {
        Some(RowValue::Bytes(bytes)) => Ok(ChainCheckpoint::decode(&bytes).ok_or(StoreError::Corrupt)?.settled),
        Some(RowValue::Record(_)) => Err(StoreError::Corrupt),
        None => Ok(0),
    }
}

/// Restores a data row that has just proved unreadable from a chain update. The update is newer than the row, or else
/// the row is ahead of the checkpoint, and a later update restores it. A lost row stays lost: its repair brings the update.
fn overwrite<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    range: RowRange,
    update: &Update,
) -> Result<(), StoreError> {
    let row = RowRange { kind: RowKind::Data, ..range }.row(update.key.bytes().clone());
    let is_lost = tree.lost().iter().any(|lost| lost.intersects(&row, &row));
    if is_lost || update.sequence() <= settled_position(tree, changes, range)? {
        return Ok(());
    }

    // The row's expiry time is unknown, and nothing else removes an outdated entry from a chain's expiry index.
    let (expiry_index, mut next) = (RowRange { kind: RowKind::Expiry, ..range }, Some(None));
    while let Some(after) = next {
        let piece = match changes.scan(tree, expiry_index, after.as_ref(), SCAN_BYTES_MAX) {
            // No sweep gets past the unreadable entries either.
            Err(StoreError::Corrupt) => break,
            scanned => scanned?,
        };
        let entries = piece.rows.into_iter().filter(|(key, _)| key.get(EXPIRY_PREFIX_BYTES..) == Some(&row.key));
        entries.for_each(|(key, _)| changes.insert(expiry_index.row(key), None));
        next = piece.resume.map(Some);
    }

    sometimes!(changes.reached, "store: replay overwrites an unreadable row with a chain update");
    changes.unreadable.iter_mut().for_each(|unreadable| unreadable.retain(|other| *other != row));
    changes.discard_index(range);
    // Most rows hold a value. If this one did not, the key count is one too low.
    changes.replace(tree, row, IndexedState { has_value: true, ..IndexedState::default() }, update.record());
    Ok(())
}

/// Reads the record in a row of a kind that holds records.
fn stored_record<T: Tree + ?Sized>(tree: &T, changes: &mut Changes, row: &Row) -> Result<Option<Record>, StoreError> {
    let read = changes.rows.get(row).cloned().map_or_else(|| tree.get(row), Ok);
    to_record(changes, row, read)
}

/// Like [`stored_record`], but the values may be empty.
fn stored_metadata<T: Tree + ?Sized>(tree: &T, changes: &mut Changes, row: &Row) -> Result<Option<Record>, StoreError> {
    let read = changes.get(tree, row);
    to_record(changes, row, read)
}

#[inline]
fn to_record(
    changes: &mut Changes,
    row: &Row,
    read: Result<Option<RowValue>, StoreError>,
) -> Result<Option<Record>, StoreError> {
    match read {
        Ok(Some(RowValue::Record(record))) => Ok(Some(record)),
        Ok(None) => Ok(None),
        // Quorate never writes anything but a record to a row of this kind.
        Ok(Some(RowValue::Bytes(_))) | Err(StoreError::Corrupt) => {
            changes.unreadable.iter_mut().for_each(|unreadable| unreadable.push(row.clone()));
            Err(StoreError::Corrupt)
        }
        Err(error @ (StoreError::Io | StoreError::Full)) => Err(error),
    }
}

fn assign_dot<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    row: Row,
    put: &Put,
) -> Result<StepOutcome, StoreError> {
    let mut stored = stored_metadata(tree, changes, &row)?;
    if stored.as_ref().is_some_and(|stored| stored.has_empty_value() && keeps_value(stored, put)) {
        stored = stored_record(tree, changes, &row)?;
    }
    let stored = match stored {
        Some(Record::Siblings(siblings)) => Some(*siblings),
        // A key never changes its consistency mode.
        Some(Record::Stamped(_)) => return Err(StoreError::Corrupt),
        None => None,
    };
    let before = stored.as_ref().map_or_default(|stored| IndexedState {
        has_value: !stored.values().is_empty(),
        expires_at: stored.earliest_expiry(),
        summary: Some(stored.summary()),
    });
    // Fails if the disk is not the one this node had before: the same dot may already exist on another replica.
    let minted = Siblings::apply_put(stored, put).ok_or(StoreError::Corrupt)?;
    if minted.seen.is_some() {
        let record = Record::from(minted.record.clone());
        sometimes!(changes.reached, minted.record.values().len() > 1, "store: a put creates a sibling");
        changes.replace(tree, row, before, Some(record));
    } else {
        sometimes!(changes.reached, "store: a put exceeds the sibling limit");
    }
    Ok(StepOutcome::Minted(Box::new(minted)))
}

/// Returns whether one of the stored siblings survives a put.
fn keeps_value(stored: &Record, put: &Put) -> bool {
    let Record::Siblings(siblings) = stored else { return false };
    let is_stored = |version| stored.value_versions().any(|stored| stored == version);
    let result = Siblings::apply_put(Some((**siblings).clone()), put);
    result.is_some_and(|result| result.record.values().iter().any(|sibling| is_stored(sibling.version)))
}

fn merge<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    row: Row,
    incoming: Record,
) -> Result<StepOutcome, StoreError> {
    let mut stored = stored_metadata(tree, changes, &row)?;
    let old = stored.as_ref().map_or(Summary::ABSENT, Record::summary);
    let before = IndexedState::of(stored.as_ref());

    // A newer single version needs nothing of the stored one.
    if let (Some(Record::Stamped(older)), Record::Stamped(newer)) = (&stored, &incoming)
        && older.version < newer.version
    {
        sometimes!(changes.reached, incoming.is_deleted(), "store: a deletion replaces a value");
        let new = incoming.summary();
        let deletes_value = incoming.is_deleted() && before.has_value;
        changes.replace(tree, row, before, Some(incoming));
        return Ok(if deletes_value { StepOutcome::Deleted { old, new } } else { StepOutcome::Merged { old, new } });
    }

    if let Some(metadata) = stored.as_ref().filter(|stored| stored.has_empty_value()) {
        let merged = metadata.clone().join(incoming.clone());
        let is_changed = merged != *metadata;
        // This writes even a record that the row already holds, which is how a damaged value is replaced.
        if let Some(merged) = merged.with_values_of(&incoming) {
            let new = merged.summary();
            changes.replace(tree, row, before, Some(merged));
            return Ok(StepOutcome::Merged { old, new });
        }
        if is_changed {
            stored = stored_record(tree, changes, &row)?;
        }
    }

    let value_count = stored.as_ref().map_or(0, |stored| stored.value_versions().count());
    let merged = Record::joined(stored, incoming);
    let new = merged.summary();
    // The tombstone of an expired value has the value's summary.
    if new != old || merged.value_versions().count() < value_count {
        changes.replace(tree, row, before, Some(merged));
    } else {
        sometimes!(changes.reached, "store: a merge changes nothing");
    }
    Ok(StepOutcome::Merged { old, new })
}

/// Executes a [`Step::Purge`].
fn purge<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    row: Row,
    expected: Record,
) -> Result<StepOutcome, StoreError> {
    let stored = stored_metadata(tree, changes, &row)?;
    let (old, before) = (stored.as_ref().map_or(Summary::ABSENT, Record::summary), IndexedState::of(stored.as_ref()));
    if stored.is_none_or(|stored| stored.with_empty_values() != expected.with_empty_values()) {
        return Ok(StepOutcome::Merged { new: old.clone(), old });
    }
    changes.replace(tree, row, before, None);
    Ok(StepOutcome::Merged { old, new: Summary::ABSENT })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::storage_op::{StoreOp, WrittenOff};
    use crate::storage::store::{MapTree, execute};
    use crate::types::version::{Content, Version};

    #[test]
    fn only_hints_can_be_deleted_without_a_limit() {
        for kind in [RowKind::Hint, RowKind::Data] {
            let (mut tree, range) = (MapTree::default(), RowRange::own(kind));
            let content = Content::Value(alloc::vec![0; SCAN_BYTES_MAX as usize].into());
            let record = Record::versioned(Version { hlc: Hlc::from_ticks(1).unwrap(), ..Version::ABSENT }, content);
            let merges = ["a", "b", "c"].map(|key| Step::Merge { row: range.row(key.into()), record: record.clone() });
            for step in merges.into_iter().chain([Step::DeleteRange { range, after: None, bytes_max: u32::MAX }]) {
                execute(&mut tree, StoreOp::Apply { steps: NonEmpty::one(step) });
            }
            assert_eq!(tree.rows(range).count(), if kind == RowKind::Hint { 0 } else { 2 });
        }
    }

    #[test]
    fn write_off_discards_the_index_both_before_and_with_its_own_batch() {
        let partition = PartitionRef::default();
        let header = header_row(partition);
        let mut tree = MapTree::default();
        let rows = alloc::vec![(header.clone(), Some(RowValue::Bytes(Bytes::new())))];
        tree.change(TreeBatch { rows, applied: LogPosition(1), keys_more: 0 });

        let written_off = WrittenOff { up_to: 1, partitions: alloc::vec![partition.into()], is_all: true };
        let steps = NonEmpty::one(Step::WriteOff(Box::new(written_off)));
        let mut changes = Changes::default();
        write_off(&mut tree, &mut changes, &steps, [LogPosition(1), LogPosition(2)]).unwrap();

        assert_eq!(tree.value(&header), None, "the index is gone even if no further batch is applied");
        assert_eq!(changes.take(LogPosition(2)).rows, [(header, None)]);
    }

    #[test]
    fn settling_after_the_maximum_position_changes_nothing() {
        let step = Step::Settle { range: RowRange::own(RowKind::Chain), after: u64::MAX, up_to: u64::MAX };
        let mut changes = Changes::default();
        assert!(apply(&MapTree::default(), &mut changes, &NonEmpty::one(step)).is_ok());
        assert_eq!(changes.len(), 0);
    }
}
