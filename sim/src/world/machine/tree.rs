//! The tree below a simulated node's log: an ordered map that a crash throws back.
//!
//! A real tree keeps what was applied in memory until it is flushed, and a crash may leave it at any point since its
//! last flush. So this one is two maps, as it is and as it was flushed, and the batches between them; a crash applies as
//! many of these to the flushed map as the disk's stream says.
//!
//! A damaged part takes a stretch of rows away: whoever asks for one of them is refused, whatever was written there since
//! and however often the node starts, until the whole tree is another one, or the node writes the loss off. Then these rows are gone.
//!
//! Worlds are cloned for snapshots and branches, so clones share what neither has changed since: the first write to a
//! partition's rows after a clone copies these alone.

use bytes::Bytes;
use quorate_core::io::storage_op::{LostRows, StoreError, WrittenOff};
use quorate_core::storage::store::{MapTree, Piece, Tree, TreeBatch};
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};
use quorate_core::types::shared::Shared;
use quorate_core::types::version::Record;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A map with a memory of what a crash may take back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SimTree {
    live: MapTree,
    flushed: MapTree,
    /// Applied since the last flush, oldest first.
    since: Vec<Shared<TreeBatch>>,
    damaged: Vec<Damage>,
    /// What the node waits for no longer, and since which position.
    written_off: Vec<(LogPosition, WrittenOff)>,
}

/// A stretch that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Damage {
    number: u32,
    first: Row,
    last: Row,
}

impl SimTree {
    /// What a row holds.
    pub(crate) fn value(&self, row: &Row) -> Option<&RowValue> {
        self.live.value(row)
    }

    /// The record of a row.
    pub(crate) fn record(&self, row: &Row) -> Option<&Record> {
        self.live.value(row)?.record()
    }

    /// The rows of a range, whether they can be read or not.
    pub(crate) fn rows(&self, range: RowRange) -> impl Iterator<Item = (&Bytes, &RowValue)> {
        self.live.rows(range)
    }

    /// The rows of a kind, whether they can be read or not.
    pub(crate) fn of_kind(&self, kind: RowKind) -> impl Iterator<Item = (RowRange, &Bytes, &RowValue)> {
        self.live.of_kind(kind)
    }

    /// From now on no row from `first` to `last` can be read.
    pub(crate) fn damage(&mut self, first: Row, last: Row) {
        let number = self.damaged.len() as u32;
        self.damaged.push(Damage { number, first, last });
    }

    /// The stretches that still take something of a range away.
    fn losses(&self, range: RowRange) -> impl Iterator<Item = &Damage> {
        let off = move |damage: &Damage| {
            let is = |(_, off): &(LogPosition, WrittenOff)| {
                off.up_to >= damage.number && off.partitions.contains(&(range.group, range.partition))
            };
            self.written_off.iter().any(is)
        };
        self.damaged.iter().filter(move |damage| !range.kind.is_own() && !off(damage))
    }

    /// Whether a row cannot be read.
    pub(crate) fn is_damaged(&self, row: &Row) -> bool {
        !self.damaged.is_empty() && self.losses(row.range).any(|lost| lost.first <= *row && *row <= lost.last)
    }

    /// Whether something of a range cannot be read.
    pub(crate) fn is_damaged_in(&self, range: RowRange) -> bool {
        self.losses(range).any(|lost| lost.first.range <= range && range <= lost.last.range)
    }

    /// Whether anything cannot be read.
    pub(crate) fn is_damaged_anywhere(&self) -> bool {
        !self.lost().is_empty()
    }

    /// The position it stands for.
    pub(crate) fn applied(&self) -> LogPosition {
        self.live.applied()
    }

    /// How many keys have a value.
    #[cfg(test)]
    pub(crate) fn keys(&self) -> u64 {
        self.live.keys()
    }

    /// How many batches a crash may take back.
    pub(crate) fn unflushed(&self) -> usize {
        self.since.len()
    }

    /// Everything up to `position` is on disk: no crash takes it back any more.
    pub(crate) fn flushed(&mut self, position: LogPosition) {
        let covered = self.since.iter().take_while(|batch| batch.applied <= position).count();
        self.flush(covered);
    }

    /// A crash: of the batches since the last flush only the first `kept` remain.
    pub(crate) fn throw_back(&mut self, kept: usize) {
        self.flush(kept.min(self.since.len()));
        self.since.clear();
        self.live = self.flushed.clone();
        let applied = self.live.applied();
        self.written_off.retain(|(at, _)| *at <= applied);
    }

    fn flush(&mut self, count: usize) {
        for batch in self.since.drain(..count) {
            self.flushed.change(batch.into_inner());
        }
    }
}

impl Tree for SimTree {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        if self.is_damaged(row) { Err(StoreError::Corrupt) } else { self.live.get(row) }
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let piece = self.live.scan(range, after, bytes_max)?;
        let behind = |row: &Row| (row.range, Some(&row.key)) > (range, after);
        let within = |row: &Row| {
            row.range < range || (row.range == range && piece.resume.as_ref().is_none_or(|end| row.key <= *end))
        };
        match !self.damaged.is_empty() && self.losses(range).any(|lost| behind(&lost.last) && within(&lost.first)) {
            true => Err(StoreError::Corrupt),
            false => Ok(piece),
        }
    }

    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        self.live.change(batch.clone());
        self.since.push(Shared::new(batch));
        Ok(())
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        self.live.cut()
    }

    fn lost(&self) -> Vec<LostRows> {
        let is_over =
            |damage: &&Damage| !self.written_off.iter().any(|(_, off)| off.is_all && off.up_to >= damage.number);
        let lost = |Damage { number, first, last }: &Damage| LostRows {
            number: *number,
            first: first.encode(),
            last: last.encode(),
        };
        self.damaged.iter().filter(is_over).map(lost).collect()
    }

    fn write_off(&mut self, off: &WrittenOff, at: LogPosition) -> Result<(), StoreError> {
        let mut lost = BTreeSet::new();
        for kind in RowKind::ALL {
            for &(group, partition) in &off.partitions {
                let range = RowRange { kind, group, partition };
                let rows = self.live.rows(range).map(|(key, _)| range.row(key.clone()));
                lost.extend(rows.filter(|row| self.is_damaged(row)));
            }
        }
        let has_value =
            |row: &&Row| self.live.value(row).and_then(RowValue::record).is_some_and(|held| !held.is_deleted());
        let keys_more = -(lost.iter().filter(|row| row.range.kind == RowKind::Data).filter(has_value).count() as i64);
        self.written_off.push((at, off.clone()));
        self.apply(TreeBatch { rows: lost.into_iter().map(|row| (row, None)).collect(), applied: at, keys_more })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::id::{GroupId, PartitionId};
    use quorate_core::types::row::RowKind;
    use std::collections::BTreeMap;

    fn row(key: &'static str) -> Row {
        let range = RowRange { kind: RowKind::Expiry, group: GroupId(0), partition: PartitionId(1) };
        range.row(Bytes::from_static(key.as_bytes()))
    }
    /// These keys hold the position from now on, and the last one of the batch before is gone.
    fn batch(at: u64, keys: &[&'static str]) -> TreeBatch {
        let value = || Some(RowValue::Bytes(Bytes::copy_from_slice(&at.to_le_bytes())));
        let mut rows: BTreeMap<Row, Option<RowValue>> = keys.iter().map(|key| (row(key), value())).collect();
        if at.is_multiple_of(2) {
            rows.insert(row("a"), None);
        }
        TreeBatch { rows: rows.into_iter().collect(), applied: LogPosition(at), keys_more: 0 }
    }

    #[test]
    fn a_crash_leaves_any_cut_since_the_last_flush() {
        let mut tree = SimTree::default();
        let mut cuts = vec![];
        for (at, keys) in [(1, &["a"][..]), (2, &["b"]), (3, &["c", "a"]), (4, &["b"])] {
            tree.apply(batch(at, keys)).unwrap();
            cuts.push(tree.live.clone());
        }
        tree.flushed(LogPosition(1));
        assert_eq!(tree.unflushed(), 3);
        for (kept, cut) in cuts.iter().enumerate().take(4) {
            let mut thrown = tree.clone();
            thrown.throw_back(kept);
            assert_eq!((&thrown.live, thrown.cut().unwrap()), (cut, cut.applied()));
            assert_eq!(thrown.unflushed(), 0);
        }
    }

    #[test]
    fn a_clone_keeps_what_it_had_when_the_other_goes_on() {
        let mut tree = SimTree::default();
        tree.apply(batch(1, &["a", "b", "c"])).unwrap();
        let before = tree.clone();
        tree.apply(batch(2, &["b"])).unwrap();
        for key in ["a", "b"] {
            assert_ne!(before.get(&row(key)).unwrap(), tree.get(&row(key)).unwrap());
        }
        assert_eq!((before.applied(), before.unflushed()), (LogPosition(1), 1));
        let bytes = postcard::to_allocvec(&tree).unwrap();
        assert_eq!(postcard::from_bytes::<SimTree>(&bytes).unwrap(), tree);
    }
}
