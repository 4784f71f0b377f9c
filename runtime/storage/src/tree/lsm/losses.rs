//! Records lost rows in a tree, and restores the counts of keys that they have made wrong.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::io::storage_op::{LostRows, Restored};
use quorate_core::storage::store::Tree;
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{Row, RowValue};

use super::recount::{CountJob, CountResult, Recount};
use super::{LsmTree, format_row, lost_row};
use crate::alarms::AlarmKind;
use crate::tree::fault::Fault;
use crate::tree::loss::LostRange;
use crate::tree::metadata_backup::MetadataBackup;

impl LsmTree {
    /// Records a data loss at a start: restores the node's own rows from `backup`, and adds `lost` to the ranges that must
    /// not be read. The applied position is raised to at least `position`. The change becomes durable with the next flush.
    pub(crate) fn record_loss(
        &mut self,
        backup: &MetadataBackup,
        position: LogPosition,
        lost: Vec<LostRange>,
    ) -> Result<(), Fault> {
        self.applied = self.applied.max(position);
        self.backend.write(&mut backup.own.iter().cloned().map(|(name, value)| (name, Some(value))), self.applied)?;
        self.metadata_rows = self.read_metadata_rows()?;
        self.lost = Arc::new(self.read_lost()?);
        self.add_lost(lost)?;

        (self.keys, self.expiring) = self.count_keys().totals();
        let rows = self.lost.iter().map(lost_row).map(|(name, value)| (name, Some(value)));
        self.backend.write(&mut rows.chain([self.applied_row()]), self.applied)
    }

    /// Records a data loss between two batches, and writes all rows that are known in memory again, because the lost range
    /// may have held them. The change becomes durable with the next flush.
    ///
    /// It skips only the losses in `unreported`. The node may end any other before their table is replaced.
    pub(crate) fn record_unreadable(
        &mut self,
        mut lost: Vec<LostRange>,
        unreported: &[LostRows],
    ) -> Result<Vec<LostRows>, Fault> {
        lost.retain(|loss| unreported.iter().all(|rows| self.lost.get(&rows.number) != Some(loss)));
        let numbers = self.add_lost(lost)?;
        self.forget_prefetched();
        self.forget_cached_rows();
        self.recount = Some(Recount::new());

        let own = self.metadata_rows().into_iter().map(|(name, value)| (name, Some(value)));
        self.backend.write(&mut own.chain([format_row(), self.applied_row()]), self.applied)?;
        Ok(self.lost().into_iter().filter(|rows| numbers.contains(&rows.number)).collect())
    }

    /// Ends the loss of a span, in memory only.
    pub(super) fn uncover(&mut self, Restored { up_to, span }: &Restored) {
        self.lost_before_restore = Some(Arc::clone(&self.lost));
        Arc::make_mut(&mut self.lost).range_mut(..=up_to).for_each(|(_, loss)| loss.restore(span));
    }

    /// Stores what [`Self::uncover`] has changed at position `at`, or undoes it.
    pub(super) fn keep_uncovered(&mut self, at: Option<LogPosition>) -> Result<(), Fault> {
        let before = self.lost_before_restore.take().expect("a restore ends after it has begun");
        let Some(at) = at else {
            self.lost = before;
            return Ok(());
        };

        let changed = || self.lost.iter().filter(|(number, loss)| before[number].parts() != loss.parts());
        for (_, loss) in changed() {
            if self.lost.values().all(|other| other.file != loss.file || other.parts().is_empty()) {
                self.alarms.clear_at(AlarmKind::Damaged, &loss.file);
            }
        }
        self.backend.write(&mut changed().map(lost_row).map(|(name, value)| (name, Some(value))), at)
    }

    /// Forgets the cached rows. They may include lost ones, and a repair would then see no reason to write those.
    pub(super) fn forget_cached_rows(&mut self) {
        self.cache.get_mut().forget_records();
        self.expiry_fronts.take();
    }

    /// Returns the numbers of the new ranges.
    fn add_lost(&mut self, lost: Vec<LostRange>) -> Result<Vec<u32>, Fault> {
        let all = Arc::make_mut(&mut self.lost);
        let add = |loss| {
            let number = all.last_key_value().map_or(Some(0), |(number, _)| number.checked_add(1));
            let number = number.ok_or_else(|| Fault::damaged("its record of lost rows has an invalid id"))?;
            all.insert(number, loss);
            Ok(number)
        };
        lost.into_iter().map(add).collect()
    }

    /// Returns the next part of a recount, if one is due. No table may be corrupt.
    pub(crate) fn next_count_job(&mut self) -> Option<CountJob> {
        self.recount.as_mut()?.next_job(&self.backend, self.applied)
    }

    /// Returns whether the next job may start at once.
    pub(crate) fn on_counted(&mut self, result: CountResult) -> bool {
        let Some(recount) = &mut self.recount else { return false };
        match recount.on_counted(result) {
            Ok(None) => return true,
            Ok(Some(counts)) => ((self.keys, self.expiring), self.recount) = (counts.totals(), None),
            // The job has reported it.
            Err(_) => self.recount = Some(Recount::after_failure()),
        }
        false
    }

    /// Adjusts a recount for the rows of a batch that is about to be applied, and has just read them.
    pub(super) fn recount_changes(&mut self, rows: &[(Row, Option<RowValue>)]) {
        let Some(mut recount) = self.recount.take() else { return };
        for (row, value) in rows {
            if recount.covers(row) {
                // An unreadable row only makes the count inexact.
                let old = self.get_metadata(row).ok().flatten();
                recount.counts_mut().add(old.as_ref().and_then(RowValue::record), -1);
                recount.counts_mut().add(value.as_ref().and_then(RowValue::record), 1);
            }
        }
        self.recount = Some(recount);
    }

    fn applied_row(&self) -> (Bytes, Option<Bytes>) {
        super::applied_row(self.applied, self.keys, self.expiring, self.recount.is_some())
    }
}
