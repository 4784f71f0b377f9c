//! Tombstone GC oracle: a value that a purged tombstone covers never returns.
//!
//! A purge is checked when it is issued: no replica and no fallback may still hold such a value. From its epoch on, no
//! node may store one, return one to a coordinator, or hold one as a complete replica.
//!
//! The other oracles expect versions never to decrease. For them, every node counts as holding the purged tombstones.

use crate::history::OpRecord;
use crate::oracle::property::{CheckResult, Property, describe_versions, fail_check, node_id_at};
use quorate_core::types::id::Epoch;
use quorate_core::types::version::{Hlc, Record, Summary};
use quorate_traces::OpKind;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PurgeOracle {
    /// For each key, its purged tombstones and the partition epoch of each first purge.
    purged: BTreeMap<usize, Vec<(Epoch, Record)>>,
}

impl PurgeOracle {
    /// Checks that the floor of a partition epoch is not below any tombstone that was purged before.
    pub(in crate::oracle) fn check_floor(&self, key: usize, epoch: Epoch, floor: Hlc) -> CheckResult {
        let purged = self.of_key(key).filter(|(purged_at, _)| *purged_at <= epoch);
        match purged.map(|(_, tombstone)| tombstone.summary().newest()).find(|version| version.hlc > floor) {
            Some(version) => fail_check(
                Property::GcFloor,
                format!("the GC floor of epoch {epoch} is below the purged {}", describe_versions(version)),
            ),
            None => Ok(()),
        }
    }

    pub(in crate::oracle) fn on_purge(&mut self, key: usize, epoch: Epoch, tombstone: &Record) {
        if !self.of_key(key).any(|(_, purged)| purged == tombstone) {
            self.purged.entry(key).or_default().push((epoch, tombstone.clone()));
        }
    }

    /// Returns the keys that have had a tombstone purged.
    pub(crate) fn keys(&self) -> Vec<usize> {
        self.purged.keys().copied().collect()
    }

    fn of_key(&self, key: usize) -> impl Iterator<Item = &(Epoch, Record)> {
        self.purged.get(&key).into_iter().flatten()
    }

    /// Checks a record that `node` holds or stores under a partition epoch.
    pub(in crate::oracle) fn check_record(
        &self,
        node: usize,
        key: usize,
        epoch: Epoch,
        record: &Record,
    ) -> CheckResult {
        for (_, tombstone) in self.of_key(key).filter(|(purged_at, _)| *purged_at <= epoch) {
            let merged = record.clone().join(tombstone.clone());
            if let Some(value) =
                record.value_versions().find(|value| merged.value_versions().all(|kept| kept != *value))
            {
                let (name, value, tombstone) =
                    (node_id_at(node), describe_versions(value), describe_versions(tombstone.summary()));
                let message = format!("{name} has the deleted {value}, although its tombstone, {tombstone}, is purged");
                return fail_check(Property::NoResurrection, message);
            }
        }
        Ok(())
    }

    /// Returns a history in which no read names a tombstone older than a purged one. A late hint can bring such a
    /// tombstone back, and it then means the same as no record.
    pub(crate) fn without_outdated_tombstones<'a>(&self, history: &'a [OpRecord]) -> Cow<'a, [OpRecord]> {
        let mut result = Cow::Borrowed(history);
        for (at, read) in history.iter().enumerate().filter(|(_, op)| op.what == OpKind::Get && op.value.is_none()) {
            if self.of_key(read.key as usize).any(|(_, purged)| read.version < Some(purged.summary().newest())) {
                result.to_mut()[at].version = None;
            }
        }
        result
    }

    /// Returns a summary as it would be without GC.
    pub(in crate::oracle) fn restore_summary(&self, key: usize, summary: &Summary) -> Summary {
        let mut restored = summary.clone();
        self.of_key(key).for_each(|(_, tombstone)| restored.join(&tombstone.summary()));
        restored
    }

    /// Returns a replica's record as it would be without GC. A record with a deleted value stays as it is.
    pub(crate) fn restore_record(&self, node: usize, key: usize, record: Option<&Record>) -> Option<Record> {
        let is_sound = record.is_none_or(|record| self.check_record(node, key, Epoch(u64::MAX), record).is_ok());
        let tombstones = self.of_key(key).filter(|_| is_sound);
        tombstones.fold(record.cloned(), |record, (_, tombstone)| Some(Record::joined(record, tombstone.clone())))
    }
}
