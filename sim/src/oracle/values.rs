//! Checks that every value read was written, that a failed write is never visible, and that the version a replica
//! reports for a key never decreases.

use super::property::{Judgement, Property, broken, node_name, show};
use crate::table::Table;
use quorate_core::types::version::{Summary, Version};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Values {
    nodes: usize,
    /// For each key, the hashes of the values that clients have tried to write.
    tried: Table<BTreeSet<u64>>,
    /// For each key, the versions of the writes that were reported as failed.
    failed: Table<Vec<Version>>,
    /// For each key and node, the versions that the node has reported in its current incarnation.
    shown: Table<Summary>,
    /// The nodes and keys whose stored record is unreadable. Any version that the node reports for such a key may be
    /// stale.
    damaged: BTreeSet<(usize, usize)>,
}

impl Values {
    pub(crate) fn new(nodes: usize, keys: usize) -> Self {
        Self {
            nodes,
            tried: Table::of(BTreeSet::new(), keys),
            failed: Table::of(Vec::new(), keys),
            shown: Table::of(Summary::ABSENT, nodes * keys),
            damaged: BTreeSet::new(),
        }
    }

    /// Records that a client is about to write `value`.
    pub(crate) fn tried(&mut self, key: usize, value: u64) {
        self.tried[key].insert(value);
    }

    /// Records that a client was told that its write did not take effect and never will.
    pub(crate) fn failed(&mut self, key: usize, version: Version) {
        self.failed[key].push(version);
    }

    /// Checks the result of a client's read.
    pub(crate) fn read(&self, key: usize, version: Version, value: Option<u64>) -> Judgement {
        if let Some(value) = value
            && !self.tried[key].contains(&value)
        {
            let words = format!("a read returned a value under {} that no client wrote", show(version));
            return broken(Property::NoInventedValue, words);
        }
        if self.failed[key].contains(&version) {
            let words = format!("a read returned {}, whose write was reported as failed", show(version));
            return broken(Property::NoInventedValue, words);
        }
        Ok(())
    }

    /// Checks the versions that a replica reports in a reply or after recovery.
    pub(crate) fn shows(&mut self, node: usize, key: usize, summary: &Summary) -> Judgement {
        if self.damaged.contains(&(node, key)) {
            let words =
                format!("{} reports {} although its stored record is unreadable", node_name(node), show(summary));
            return broken(Property::VersionsForward, words);
        }
        let shown = &mut self.shown[key * self.nodes + node];
        if summary.covers(shown) {
            shown.clone_from(summary);
            return Ok(());
        }
        let (name, before) = (node_name(node), show(&*shown));
        broken(Property::VersionsForward, format!("{name} reported {before} earlier and now reports {}", show(summary)))
    }

    /// Records that a node has deleted its record of `key`, because the key moved or the record was unreadable.
    pub(crate) fn vacated(&mut self, node: usize, key: usize) {
        self.damaged.remove(&(node, key));
        self.shown[key * self.nodes + node] = Summary::ABSENT;
    }

    /// Records that a node's record of `key` has become unreadable.
    pub(crate) fn damaged(&mut self, node: usize, key: usize) {
        self.damaged.insert((node, key));
    }

    /// Records that a node's disk was replaced.
    pub(crate) fn replaced(&mut self, node: usize) {
        self.damaged.retain(|(damaged, _)| *damaged != node);
    }

    /// Forgets what a node has reported, because it starts as a new incarnation or on a damaged disk.
    pub(crate) fn reborn(&mut self, node: usize) {
        (node..self.shown.len()).step_by(self.nodes).for_each(|at| self.shown[at] = Summary::ABSENT);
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
    fn invented_failed_and_receding_values_are_seen() {
        let mut values = Values::new(2, 1);
        values.tried(0, 77);
        assert!(values.read(0, version(5), Some(77)).is_ok());
        assert!(values.read(0, version(5), Some(78)).is_err());
        values.failed(0, version(5));
        assert!(values.read(0, version(5), Some(77)).is_err());
        assert!(values.shows(0, 0, &version(5).into()).is_ok());
        assert!(values.shows(1, 0, &version(4).into()).is_ok());
        assert!(values.shows(0, 0, &version(4).into()).is_err());
        values.reborn(0);
        assert!(values.shows(0, 0, &version(4).into()).is_ok());
        values.damaged(0, 0);
        assert!(values.shows(0, 0, &version(9).into()).is_err(), "the unreadable record may have been newer");
        assert!(values.shows(1, 0, &version(9).into()).is_ok());
        values.replaced(0);
        assert!(values.shows(0, 0, &version(9).into()).is_ok());
    }
}
