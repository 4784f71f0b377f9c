//! No value that nobody wrote, no write both failed and visible; and B6: what a home shows of a key never goes back.

use super::property::{Judgement, Property, broken, node_name, show};
use crate::table::Table;
use quorate_core::types::version::{Summary, Version};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Values {
    nodes: usize,
    /// For each key hashes of what clients have tried to write.
    tried: Table<BTreeSet<u64>>,
    /// For each key the versions of writes that were called failed.
    failed: Table<Vec<Version>>,
    /// For each key and node what it has shown in this life.
    shown: Table<Summary>,
    /// Nodes and keys of which the node's disk holds something that nobody can read: whatever it shows may be older.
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

    /// A client is about to write this.
    pub(crate) fn tried(&mut self, key: usize, value: u64) {
        self.tried[key].insert(value);
    }

    /// A client was told that its write did not happen and never will.
    pub(crate) fn failed(&mut self, key: usize, version: Version) {
        self.failed[key].push(version);
    }

    /// A client has read this.
    pub(crate) fn read(&self, key: usize, version: Version, value: Option<u64>) -> Judgement {
        if let Some(value) = value
            && !self.tried[key].contains(&value)
        {
            let words = format!("a read returned a value under {} that nobody wrote", show(version));
            return broken(Property::NoInventedValue, words);
        }
        if self.failed[key].contains(&version) {
            let words = format!("a read returned {}, whose write was answered as failed", show(version));
            return broken(Property::NoInventedValue, words);
        }
        Ok(())
    }

    /// A home shows what it holds: in an answer, or after its recovery.
    pub(crate) fn shows(&mut self, node: usize, key: usize, summary: &Summary) -> Judgement {
        if self.damaged.contains(&(node, key)) {
            let words = format!("{} shows {}, and cannot read what it holds", node_name(node), show(summary));
            return broken(Property::VersionsForward, words);
        }
        let shown = &mut self.shown[key * self.nodes + node];
        if summary.covers(shown) {
            shown.clone_from(summary);
            return Ok(());
        }
        let (name, before) = (node_name(node), show(&*shown));
        broken(Property::VersionsForward, format!("{name} showed {before} and now shows {}", show(summary)))
    }

    /// A node has cleared what it held of a key, since others keep it now, or it could not be read.
    pub(crate) fn vacated(&mut self, node: usize, key: usize) {
        self.damaged.remove(&(node, key));
        self.shown[key * self.nodes + node] = Summary::ABSENT;
    }

    /// What a node holds of a key cannot be read any more.
    pub(crate) fn damaged(&mut self, node: usize, key: usize) {
        self.damaged.insert((node, key));
    }

    /// A node's disk is another one.
    pub(crate) fn replaced(&mut self, node: usize) {
        self.damaged.retain(|(damaged, _)| *damaged != node);
    }

    /// A node begins a new life, or one whose disk was harmed on purpose.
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
        assert!(values.shows(0, 0, &version(9).into()).is_err(), "it cannot know that this is the newest");
        assert!(values.shows(1, 0, &version(9).into()).is_ok());
        values.replaced(0);
        assert!(values.shows(0, 0, &version(9).into()).is_ok());
    }
}
