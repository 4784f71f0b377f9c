//! The simulated tree below a node's WAL: an ordered map that a crash rolls back.
//!
//! A real tree keeps applied changes in memory until it is flushed, and a crash may leave it at any point since its
//! last flush. This one therefore keeps two maps, the current and the flushed state, and the batches between them. A
//! crash applies some prefix of those batches to the flushed map, chosen by the disk's random stream.
//!
//! Damage makes a range of rows unreadable. Every read of such a row fails, regardless of later writes and restarts,
//! until the whole tree is replaced or the node restores or writes off the rows. That deletes them, and uncovers those of
//! an earlier table (`earlier_tables.rs`). Some damage spares half of the keys in its range, as a Bloom filter does.
//!
//! A [`ReadFault`] fails other reads, for as long as the host leaves it set. The tree does not report those rows as lost.
//!
//! Worlds are cloned for snapshots and branches, so clones share unchanged data. The first write to a partition after a
//! clone copies only that partition's rows.

use super::blobs::{DamagedBlobs, is_blob, metadata_of};
use super::earlier_tables::EarlierTables;
use crate::oracle::RecordChange;
use bytes::Bytes;
use quorate_core::io::storage_op::{LostRows, Restored, SpanRows, Step, StoreError, WrittenOff};
use quorate_core::storage::store::{MapTree, Piece, Tree, TreeBatch};
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};
use quorate_core::types::shared::Shared;
use quorate_core::types::span::{Span, successor};
use quorate_core::types::version::Record;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// An ordered map that remembers which changes a crash may undo.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SimTree {
    live: MapTree,
    flushed: MapTree,
    /// The batches applied since the last flush, oldest first.
    unflushed_batches: Vec<Shared<TreeBatch>>,
    earlier: EarlierTables,
    damaged: Vec<Damage>,
    damaged_blobs: DamagedBlobs,
    /// The losses that the node has written off, each with its log position.
    written_off: Vec<(LogPosition, WrittenOff)>,
    /// The same for the spans that it has restored.
    restored: Vec<(LogPosition, Restored)>,
    /// Set only while the store applies a restore.
    #[serde(skip)]
    before_restore: Option<Box<SimTree>>,
    /// Set only while the store applies a synced batch.
    #[serde(skip)]
    pub(crate) changes: Option<TreeChanges>,
    /// Set only while the store applies or replays records.
    #[serde(skip)]
    pub(crate) read_fault: Option<Box<ReadFault>>,
}

/// Reads that fail although their rows are not lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReadFault {
    /// A quarter of the rows and ranges, chosen by this seed, fail with a transient error.
    Transient(u64),
    /// The stored version of one row fails, until a batch replaces it.
    Version(Row, StoreError),
}

impl ReadFault {
    /// Returns the error of a read that starts at `start`, and covers the rows that `is_read` accepts.
    fn error(&self, start: &Row, is_read: impl Fn(&Row) -> bool) -> Option<StoreError> {
        match self {
            Self::Transient(seed) => {
                xxh3_64_with_seed(&start.encode(), *seed).is_multiple_of(4).then_some(StoreError::Io)
            }
            Self::Version(row, error) => is_read(row).then_some(*error),
        }
    }
}

/// The changes of a tree that the step oracles check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TreeChanges {
    pub(crate) records: Vec<RecordChange>,
    pub(crate) has_raft_rows: bool,
    /// The rows that a restore has uncovered. What they hold was never readable, so it may go.
    uncovered: BTreeSet<Row>,
}

/// A range of unreadable rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Damage {
    number: u32,
    first: Row,
    last: Row,
    /// The first and the last encoded key of each part that has not been restored.
    parts: Vec<[Bytes; 2]>,
    /// Selects the data rows that are known not to be lost.
    filter: Option<u64>,
    /// The rows that take their place when the loss ends.
    stale: Vec<(Row, RowValue)>,
}

impl Damage {
    fn has_lost(&self, row: &Row) -> bool {
        let is_spared = |seed| row.range.kind == RowKind::Data && xxh3_64_with_seed(&row.key, seed).is_multiple_of(2);
        (&self.first..=&self.last).contains(&row)
            && self.overlaps(&Span::of_row(row))
            && !self.filter.is_some_and(is_spared)
    }

    fn overlaps(&self, span: &Span) -> bool {
        let mut parts = self.parts.iter().filter_map(|part| Span::between(span.range, part.each_ref()));
        (self.first.range..=self.last.range).contains(&span.range)
            && parts.any(|part| part.intersection(span).is_some())
    }

    fn restore(&mut self, Restored { up_to, span }: &Restored) {
        if self.number <= *up_to {
            self.parts = self.parts.drain(..).flat_map(|part| span.remove_from(part)).collect();
        }
    }
}

impl SimTree {
    /// Returns all rows, including damaged ones.
    pub(crate) fn all(&self) -> &MapTree {
        &self.live
    }

    /// Returns whether any row has ever been unreadable.
    pub(crate) fn has_lost_rows(&self) -> bool {
        !self.damaged.is_empty()
    }

    /// Returns the number of ranges that have ever been unreadable.
    pub(crate) fn losses(&self) -> usize {
        self.damaged.len()
    }

    /// Returns the value of a row.
    pub(crate) fn value(&self, row: &Row) -> Option<&RowValue> {
        self.live.value(row)
    }

    /// Returns the record in a row.
    pub(crate) fn record(&self, row: &Row) -> Option<&Record> {
        self.live.value(row)?.record()
    }

    /// Returns the rows of a range, including damaged ones.
    pub(crate) fn rows(&self, range: RowRange) -> impl Iterator<Item = (&Bytes, &RowValue)> {
        self.live.rows(range)
    }

    /// Returns the rows of a kind, including damaged ones.
    pub(crate) fn of_kind(&self, kind: RowKind) -> impl Iterator<Item = (RowRange, &Bytes, &RowValue)> {
        self.live.of_kind(kind)
    }

    /// Makes all rows from `first` to `last` unreadable.
    pub(crate) fn damage(&mut self, first: Row, last: Row) {
        // The position stands in for a random choice, so that the disk's stream is the same with and without damage.
        let stale = match self.applied().0 % 4 {
            0 => Vec::new(),
            choice => self.earlier.rows(choice > 1, &first, &last),
        };
        let filter = Some(self.applied().0).filter(|seed| seed.is_multiple_of(3) && first != last);
        self.add_damage(first, last, filter, stale);
    }

    fn add_damage(&mut self, first: Row, last: Row, filter: Option<u64>, stale: Vec<(Row, RowValue)>) {
        let (number, parts) = (self.damaged.len() as u32, vec![[first.encode(), last.encode()]]);
        self.damaged.push(Damage { number, first, last, parts, filter, stale });
    }

    /// Returns whether a row has readable values that are kept apart from it.
    pub(crate) fn has_intact_blob(&self, row: &Row) -> bool {
        self.record(row).is_some_and(|record| is_blob(row.range.kind, record)) && !self.is_value_damaged(row)
    }

    /// Makes the values of such a row unreadable, until the row is written again.
    pub(crate) fn damage_value(&mut self, row: Row) {
        let record = self.record(&row).expect("only a stored value is damaged").clone();
        self.damaged_blobs.insert(row, record);
    }

    pub(crate) fn restore_value(&mut self, row: &Row) {
        self.damaged_blobs.remove(row);
    }

    pub(crate) fn damaged_values(&self) -> impl Iterator<Item = &Row> {
        self.damaged_blobs.rows()
    }

    pub(crate) fn is_value_damaged(&self, row: &Row) -> bool {
        self.damaged_values().any(|damaged| damaged == row)
    }

    /// Returns the damage that has not been written off for `range`.
    fn active_damage(&self, range: RowRange) -> impl Iterator<Item = &Damage> {
        let is_written_off = move |damage: &Damage| {
            let covers = |(_, is_written_off): &(LogPosition, WrittenOff)| {
                is_written_off.up_to >= damage.number
                    && is_written_off.partitions.contains(&(range.group, range.partition))
            };
            self.written_off.iter().any(covers)
        };
        self.damaged.iter().filter(move |damage| !range.kind.is_own() && !is_written_off(damage))
    }

    /// Returns the rows of a span that the losses up to a number have hit, each with what it holds once they end.
    pub(crate) fn remains(&self, span: &Span, up_to: u32) -> BTreeMap<Row, Option<RowValue>> {
        let mut remains = BTreeMap::new();
        for lost in self.active_damage(span.range).filter(|lost| lost.number <= up_to && lost.overlaps(span)) {
            let current = self.live.rows(span.range).map(|(key, _)| (span.range.row(key.clone()), None));
            let stale = lost.stale.iter().map(|(row, value)| (row.clone(), Some(value.clone())));
            let is_hit = |row: &Row| row.range == span.range && span.contains(&row.key) && lost.has_lost(row);
            remains.extend(current.chain(stale).filter(|(row, _)| is_hit(row)));
        }
        remains
    }

    /// Like [`Self::remains`], for a step that ends losses.
    pub(crate) fn uncovered_by(&self, step: &Step) -> BTreeMap<Row, Option<RowValue>> {
        match step {
            Step::WriteOff(off) => self.remains_of_partitions(off),
            Step::Restore(restored) => self.remains(&restored.span, restored.up_to),
            _ => BTreeMap::new(),
        }
    }

    fn remains_of_partitions(&self, off: &WrittenOff) -> BTreeMap<Row, Option<RowValue>> {
        let ranges = off
            .partitions
            .iter()
            .flat_map(|&(group, partition)| RowKind::ALL.map(|kind| RowRange { kind, group, partition }));
        ranges.flat_map(|range| self.remains(&Span::whole(range), off.up_to)).collect()
    }

    /// Replaces lost rows with their remains. A real tree advances its position only with the next batch.
    fn uncover(&mut self, remains: BTreeMap<Row, Option<RowValue>>) {
        let keys = |value: Option<&RowValue>| {
            i64::from(value.and_then(RowValue::record).is_some_and(|held| !held.is_deleted()))
        };
        let data = remains.iter().filter(|(row, _)| row.range.kind == RowKind::Data);
        let keys_more = data.map(|(row, value)| keys(value.as_ref()) - keys(self.live.value(row))).sum();
        let batch = TreeBatch { rows: remains.into_iter().collect(), applied: self.live.applied(), keys_more };
        self.apply(batch).expect("a simulated tree applies every batch");
    }

    /// Returns whether a row is unreadable.
    pub(crate) fn is_damaged(&self, row: &Row) -> bool {
        !self.damaged.is_empty() && self.active_damage(row.range).any(|lost| lost.has_lost(row))
    }

    /// Returns whether any part of `range` is unreadable.
    pub(crate) fn is_damaged_in(&self, range: RowRange) -> bool {
        self.is_damaged_within(&Span::whole(range))
    }

    pub(crate) fn is_damaged_within(&self, span: &Span) -> bool {
        self.active_damage(span.range).any(|lost| lost.overlaps(span))
    }

    /// Returns whether any part of `range` has ever been unreadable.
    pub(crate) fn was_damaged_in(&self, range: RowRange) -> bool {
        self.damaged.iter().any(|lost| lost.first.range <= range && range <= lost.last.range)
    }

    /// Returns whether any row is unreadable.
    pub(crate) fn is_damaged_anywhere(&self) -> bool {
        !self.lost().is_empty()
    }

    /// Returns the log position of the last applied batch.
    pub(crate) fn applied(&self) -> LogPosition {
        self.live.applied()
    }

    /// Returns the number of keys that have a value.
    #[cfg(test)]
    pub(crate) fn keys(&self) -> u64 {
        self.live.keys()
    }

    /// Returns the number of batches that a crash may undo.
    pub(crate) fn unflushed(&self) -> usize {
        self.unflushed_batches.len()
    }

    /// Records that everything through `position` is on disk and survives a crash.
    pub(crate) fn flushed(&mut self, position: LogPosition) {
        let covered = self.unflushed_batches.iter().take_while(|batch| batch.applied <= position).count();
        self.flush(covered);
    }

    /// Simulates a crash that keeps only the first `kept` batches since the last flush.
    pub(crate) fn roll_back(&mut self, kept: usize) {
        self.flush(kept.min(self.unflushed_batches.len()));
        self.unflushed_batches.clear();
        self.live = self.flushed.clone();
        self.damaged_blobs.on_rolled_back(&self.live);
        self.earlier.on_rolled_back(&self.live);
        let applied = self.live.applied();
        self.written_off.retain(|(at, _)| *at <= applied);
        self.restored.retain(|(at, _)| *at <= applied);
        for lost in &mut self.damaged {
            lost.parts = vec![[lost.first.encode(), lost.last.encode()]];
            self.restored.iter().for_each(|(_, restored)| lost.restore(restored));
        }
    }

    fn flush(&mut self, count: usize) {
        for batch in self.unflushed_batches.drain(..count) {
            self.flushed.change(batch.into_inner());
        }
    }

    /// Reads a row, even if its values are damaged.
    fn read_row(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        if let Some(error) = self.read_fault.as_deref().and_then(|fault| fault.error(row, |other| other == row)) {
            return Err(error);
        }
        if self.is_damaged(row) { Err(StoreError::Corrupt) } else { self.live.get(row) }
    }

    /// Reads a page of rows, even if their values are damaged.
    fn read_page(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let piece = self.live.scan(range, after, bytes_max)?;
        let is_after_start = |row: &Row| (row.range, Some(&row.key)) > (range, after);
        let is_before_end = |row: &Row| {
            row.range < range || (row.range == range && piece.resume.as_ref().is_none_or(|end| row.key <= *end))
        };
        let error_of = |fault: &ReadFault| {
            fault.error(&range.row(after.cloned().unwrap_or_default()), |row| is_after_start(row) && is_before_end(row))
        };
        if let Some(error) = self.read_fault.as_deref().and_then(error_of) {
            return Err(error);
        }
        let read = || Span {
            range,
            from: after.map_or_default(|after| successor(after)),
            to: piece.resume.as_deref().map(successor),
        };
        match !self.damaged.is_empty() && self.is_damaged_within(&read()) {
            true => Err(StoreError::Corrupt),
            false => Ok(piece),
        }
    }
}

impl Tree for SimTree {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        if self.is_value_damaged(row) { Err(StoreError::Corrupt) } else { self.read_row(row) }
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let piece = self.read_page(range, after, bytes_max)?;
        let is_read = |row: &Row| row.range == range && piece.rows.iter().any(|(key, _)| *key == row.key);
        if self.damaged_values().any(is_read) { Err(StoreError::Corrupt) } else { Ok(piece) }
    }

    fn get_metadata(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        Ok(self.read_row(row)?.map(|value| metadata_of(row.range.kind, value)))
    }

    fn scan_metadata(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let mut piece = Piece::default();
        for (key, value) in self.read_page(range, after, bytes_max)?.rows {
            let whole_bytes = value.bytes();
            let metadata = metadata_of(range.kind, value);
            let omitted_bytes = (whole_bytes - metadata.bytes()) as u64;
            piece.push_metadata(key, metadata, omitted_bytes, bytes_max);
        }
        Ok(piece)
    }

    fn scan_span(&self, span: &Span, wanted: SpanRows, bytes_max: u32) -> Result<Piece, StoreError> {
        let stored = self.live.rows(span.range).map(|(key, value)| (span.range.row(key.clone()), Some(value.clone())));
        let mut rows: BTreeMap<Row, Option<RowValue>> = stored.filter(|(row, _)| span.contains(&row.key)).collect();
        rows.extend(self.remains(span, u32::MAX));

        let mut piece = Piece::default();
        for (row, value) in rows.into_iter().filter_map(|(row, value)| Some((row, value?))) {
            let (whole_bytes, metadata) = (value.bytes(), metadata_of(span.range.kind, value));
            let omitted_bytes = (whole_bytes - metadata.bytes()) as u64;
            if piece.push_metadata(row.key, metadata, omitted_bytes, bytes_max) {
                break;
            }
        }
        if wanted == SpanRows::All && self.is_damaged_within(&span.before(piece.resume.as_deref().map(successor))) {
            return Err(StoreError::Corrupt);
        }

        piece.rows.retain(|(key, _)| self.is_damaged(&span.range.row(key.clone())) == (wanted == SpanRows::Remains));
        Ok(piece)
    }

    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        if let Some(changes) = &mut self.changes {
            let record = |value: Option<&RowValue>| value.and_then(RowValue::record).cloned();
            for (row, value) in &batch.rows {
                changes.has_raft_rows |= matches!(row.range.kind, RowKind::Config | RowKind::Fact);
                if matches!(row.range.kind, RowKind::Data | RowKind::Hint) {
                    let before = record(self.live.value(row)).filter(|_| !changes.uncovered.remove(row));
                    changes.records.push(RecordChange { row: row.clone(), before, after: record(value.as_ref()) });
                }
            }
        }
        let is_written = |row: &Row| batch.rows.iter().any(|(written, _)| written == row);
        self.read_fault.take_if(|fault| matches!(&**fault, ReadFault::Version(row, _) if is_written(row)));
        self.damaged_blobs.on_applied(&batch);
        self.live.change(batch.clone());
        self.earlier.on_applied(&self.live);
        self.unflushed_batches.push(Shared::new(batch));
        Ok(())
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        self.live.cut()
    }

    fn lost(&self) -> Vec<LostRows> {
        let is_active =
            |damage: &&Damage| !self.written_off.iter().any(|(_, off)| off.is_all && off.up_to >= damage.number);
        self.damaged.iter().filter(is_active).flat_map(|lost| LostRows::of_parts(lost.number, &lost.parts)).collect()
    }

    fn mark_lost(&mut self, spans: &[RangeInclusive<Row>], _: LogPosition) -> Result<(), StoreError> {
        for (first, last) in spans.iter().cloned().map(RangeInclusive::into_inner) {
            let includes = |lost: &Damage| {
                let is_within = lost.parts.iter().any(|part| part[0] <= first.encode() && last.encode() <= part[1]);
                is_within && (lost.filter.is_none() || first == last && lost.has_lost(&first))
            };
            if !self.active_damage(first.range).any(includes) {
                self.add_damage(first, last, None, Vec::new());
            }
        }
        Ok(())
    }

    fn write_off(&mut self, off: &WrittenOff, at: LogPosition) -> Result<(), StoreError> {
        self.uncover(self.remains_of_partitions(off));
        self.written_off.push((at, off.clone()));
        Ok(())
    }

    fn begin_restore(&mut self, restored: &Restored) {
        let before = Box::new(self.clone());
        let (remains, mut changes) = (self.remains(&restored.span, restored.up_to), self.changes.take());
        changes.iter_mut().for_each(|changes| changes.uncovered.extend(remains.keys().cloned()));
        self.uncover(remains);
        self.changes = changes;
        self.damaged.iter_mut().for_each(|lost| lost.restore(restored));
        self.restored.push((LogPosition::ZERO, restored.clone()));
        self.before_restore = Some(before);
    }

    fn end_restore(&mut self, at: Option<LogPosition>) -> Result<(), StoreError> {
        let before = self.before_restore.take().expect("a restore ends after it has begun");
        match (at, self.restored.last_mut()) {
            (Some(at), Some((position, _))) => *position = at,
            _ => *self = *before,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::id::{GroupId, PartitionId};
    use quorate_core::types::row::RowKind;

    fn row(key: &'static str) -> Row {
        let range = RowRange { kind: RowKind::Expiry, group: GroupId(0), partition: PartitionId(1) };
        range.row(Bytes::from_static(key.as_bytes()))
    }
    /// Returns a batch that sets each of `keys` to the position `at`. If `at` is even, it also deletes key "a".
    fn batch(at: u64, keys: &[&'static str]) -> TreeBatch {
        let value = || Some(RowValue::Bytes(Bytes::copy_from_slice(&at.to_le_bytes())));
        let mut rows: BTreeMap<Row, Option<RowValue>> = keys.iter().map(|key| (row(key), value())).collect();
        if at.is_multiple_of(2) {
            rows.insert(row("a"), None);
        }
        TreeBatch { rows: rows.into_iter().collect(), applied: LogPosition(at), keys_more: 0 }
    }

    #[test]
    fn crash_keeps_any_prefix_of_unflushed_batches() {
        let mut tree = SimTree::default();
        let mut states = vec![];
        for (at, keys) in [(1, &["a"][..]), (2, &["b"]), (3, &["c", "a"]), (4, &["b"])] {
            tree.apply(batch(at, keys)).unwrap();
            states.push(tree.live.clone());
        }
        tree.flushed(LogPosition(1));
        assert_eq!(tree.unflushed(), 3);
        for (kept, state) in states.iter().enumerate().take(4) {
            let mut crashed = tree.clone();
            crashed.roll_back(kept);
            assert_eq!((&crashed.live, crashed.cut().unwrap()), (state, state.applied()));
            assert_eq!(crashed.unflushed(), 0);
        }
    }

    #[test]
    fn write_off_uncovers_an_earlier_version_of_a_damaged_row() {
        let mut tree = SimTree::default();
        (1..=9).for_each(|at| tree.apply(batch(at, &["b"])).unwrap());
        tree.damage(row("a"), row("c"));
        assert_eq!(tree.get(&row("b")), Err(StoreError::Corrupt));

        let off = WrittenOff { up_to: 0, partitions: vec![(GroupId(0), PartitionId(1))], is_all: true };
        tree.write_off(&off, LogPosition(10)).unwrap();
        assert_eq!(tree.get(&row("b")), Ok(batch(8, &["b"]).rows[1].1.clone()));
    }

    #[test]
    fn clone_is_unaffected_by_later_writes() {
        let mut tree = SimTree::default();
        tree.apply(batch(1, &["a", "b", "c"])).unwrap();
        let before = tree.clone();
        tree.apply(batch(2, &["b"])).unwrap();
        for key in ["a", "b"] {
            assert_ne!(before.get(&row(key)).unwrap(), tree.get(&row(key)).unwrap());
        }
        assert_eq!((before.applied(), before.unflushed()), (LogPosition(1), 1));
        let bytes = postcard::to_vec(&tree).unwrap();
        assert_eq!(postcard::from_bytes::<SimTree>(&bytes).unwrap(), tree);
    }
}
