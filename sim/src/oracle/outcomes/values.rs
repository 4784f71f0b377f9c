//! Checks that every value read was written, that a failed write is never visible, and that the version a replica
//! reports for a key never decreases.

use crate::oracle::property::{CheckResult, Property, describe_versions, fail_check, node_id_at};
use crate::table::Table;
use quorate_core::types::version::{Summary, Version};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ValueOracle {
    nodes: usize,
    /// For each key, the hashes of the values that clients have tried to write.
    attempted: Table<BTreeSet<u64>>,
    /// For each key, the versions of the writes that were reported as failed.
    failed: Table<Vec<Version>>,
    /// For each key and node, the versions that the node has reported in its current incarnation.
    reported: Table<Summary>,
    /// The nodes and keys whose stored record is unreadable. Any version that the node reports for such a key may be
    /// stale.
    damaged: BTreeSet<(usize, usize)>,
}

impl ValueOracle {
    pub(crate) fn new(nodes: usize, keys: usize) -> Self {
        Self {
            nodes,
            attempted: Table::filled(BTreeSet::new(), keys),
            failed: Table::filled(Vec::new(), keys),
            reported: Table::filled(Summary::ABSENT, nodes * keys),
            damaged: BTreeSet::new(),
        }
    }

    pub(in crate::oracle) fn on_key_added(&mut self) {
        self.attempted.push(BTreeSet::new());
        self.failed.push(Vec::new());
        (0..self.nodes).for_each(|_| self.reported.push(Summary::ABSENT));
    }

    /// Records that a client is about to write `value`.
    pub(crate) fn attempted(&mut self, key: usize, value: u64) {
        self.attempted[key].insert(value);
    }

    /// Records that a client was told that its write did not take effect and never will.
    pub(crate) fn failed(&mut self, key: usize, version: Version) {
        self.failed[key].push(version);
    }

    /// Checks the result of a client's read.
    pub(crate) fn check_read(&self, key: usize, version: Version, value: Option<u64>) -> CheckResult {
        if let Some(value) = value
            && !self.attempted[key].contains(&value)
        {
            let message = format!("a read returned a value under {} that no client wrote", describe_versions(version));
            return fail_check(Property::NoInventedValue, message);
        }
        if self.failed[key].contains(&version) {
            let message = format!("a read returned {}, whose write was reported as failed", describe_versions(version));
            return fail_check(Property::NoInventedValue, message);
        }
        Ok(())
    }

    /// Checks the versions that a replica reports in a reply or after recovery.
    pub(crate) fn check_reported(&mut self, node: usize, key: usize, summary: &Summary) -> CheckResult {
        if self.damaged.contains(&(node, key)) {
            let message = format!(
                "{} reports {} although its stored record is unreadable",
                node_id_at(node),
                describe_versions(summary)
            );
            return fail_check(Property::VersionsForward, message);
        }
        let reported = &mut self.reported[key * self.nodes + node];
        if summary.covers(reported) {
            reported.clone_from(summary);
            return Ok(());
        }
        let (name, before) = (node_id_at(node), describe_versions(&*reported));
        fail_check(
            Property::VersionsForward,
            format!("{name} reported {before} earlier and now reports {}", describe_versions(summary)),
        )
    }

    /// Records that a node has deleted its record of `key`, because the key moved or the record was unreadable.
    pub(crate) fn on_record_dropped(&mut self, node: usize, key: usize) {
        self.damaged.remove(&(node, key));
        self.reported[key * self.nodes + node] = Summary::ABSENT;
    }

    /// Records that a node's record of `key` has become unreadable.
    pub(crate) fn damaged(&mut self, node: usize, key: usize) {
        self.damaged.insert((node, key));
    }

    /// Records that a node's disk was replaced.
    pub(crate) fn on_disk_replaced(&mut self, node: usize) {
        self.damaged.retain(|(damaged, _)| *damaged != node);
    }

    /// Forgets what a node has reported, because it starts as a new incarnation or on a damaged disk.
    pub(crate) fn on_new_incarnation(&mut self, node: usize) {
        (node..self.reported.len()).step_by(self.nodes).for_each(|at| self.reported[at] = Summary::ABSENT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::version::Hlc;

    fn version(ticks: u64) -> Version {
        Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT }
    }

    #[test]
    fn invented_failed_and_regressing_values_are_detected() {
        let mut oracle = ValueOracle::new(2, 1);
        oracle.attempted(0, 77);
        assert!(oracle.check_read(0, version(5), Some(77)).is_ok());
        assert!(oracle.check_read(0, version(5), Some(78)).is_err());
        oracle.failed(0, version(5));
        assert!(oracle.check_read(0, version(5), Some(77)).is_err());
        assert!(oracle.check_reported(0, 0, &version(5).into()).is_ok());
        assert!(oracle.check_reported(1, 0, &version(4).into()).is_ok());
        assert!(oracle.check_reported(0, 0, &version(4).into()).is_err());
        oracle.on_new_incarnation(0);
        assert!(oracle.check_reported(0, 0, &version(4).into()).is_ok());
        oracle.damaged(0, 0);
        assert!(oracle.check_reported(0, 0, &version(9).into()).is_err(), "the unreadable record may have been newer");
        assert!(oracle.check_reported(1, 0, &version(9).into()).is_ok());
        oracle.on_disk_replaced(0);
        assert!(oracle.check_reported(0, 0, &version(9).into()).is_ok());
    }
}
