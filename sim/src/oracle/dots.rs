//! Checks that no two writes of a key share a dot, that each version has exactly one content, and that no two processes
//! of one incarnation use the same boot number.

use super::property::{Broken, Judgement, Property, broken, node_name, show};
use crate::table::Table;
use quorate_core::types::id::{Boot, Incarnation};
use quorate_core::types::version::{Actor, Dot, Summary, Version};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Tracks the last dot of each actor and the content of each version.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Dots {
    last: Vec<(Actor, u64)>,
    contents: Table<BTreeMap<Version, u64>>,
    /// The key and version of each write that appeared with a second content.
    doubled: BTreeSet<(usize, Version)>,
    /// Dots that were assigned more than once.
    reused: BTreeSet<Dot>,
    /// For each node, the process that last sent a message, with the incarnation and boot number that it used.
    spoke: Vec<Option<(u32, Incarnation, Boot)>>,
}

impl Dots {
    pub(crate) fn new(keys: usize) -> Self {
        Self {
            last: Vec::new(),
            contents: Table::of(BTreeMap::new(), keys),
            doubled: BTreeSet::new(),
            reused: BTreeSet::new(),
            spoke: Vec::new(),
        }
    }

    /// Records a version assigned by a coordinator, and checks that its actor's dots strictly increase.
    pub(crate) fn chosen(&mut self, version: Version) -> Judgement {
        let dot = version.dot;
        match self.last.iter_mut().find(|(actor, _)| *actor == dot.actor) {
            None => self.last.push((dot.actor, dot.sequence)),
            Some((_, last)) if *last < dot.sequence => *last = dot.sequence,
            Some((_, last)) => {
                self.reused.insert(dot);
                let words = format!("{} was assigned although its actor had already used dot {last}", show(version));
                return broken(Property::UniqueDots, words);
            }
        }
        Ok(())
    }

    /// Records that a replica is about to merge `content` under `version`, and checks that the version has no other
    /// content.
    pub(crate) fn written(&mut self, key: usize, version: Version, content: u64) -> Judgement {
        let before = *self.contents[key].entry(version).or_insert(content);
        if before == content {
            return Ok(());
        }
        self.doubled.insert((key, version));
        broken(Property::UniqueDots, format!("{} has two different contents", show(version)))
    }

    /// Returns whether `version` wrote a value rather than a tombstone.
    pub(crate) fn is_value(&self, key: usize, version: Version) -> bool {
        self.contents[key].get(&version).is_some_and(|content| *content != 0)
    }

    /// Checks the incarnation and boot number in a message from `process`. A node whose disk is damaged may repeat a
    /// boot number.
    pub(crate) fn spoke(&mut self, node: usize, process: u32, now: (Incarnation, Boot), harmed: bool) -> Judgement {
        let (incarnation, boot) = now;
        if self.spoke.len() <= node {
            self.spoke.resize(node + 1, None);
        }
        let before = self.spoke[node].replace((process, incarnation, boot));
        let repeats = before.is_some_and(|(by, life, last)| life == incarnation && last >= boot && by != process);
        if !repeats || harmed {
            return Ok(());
        }
        let words = format!("{} reuses boot number {} after a restart", node_name(node), boot.0);
        broken(Property::UniqueDots, words)
    }

    /// Reports a version that does not supersede its writer's context. Disk faults do not excuse this.
    pub(crate) fn buries_nothing(seen: &Summary, version: Version) -> Judgement {
        let words =
            format!("a write with context {} was assigned {}, which does not supersede it", show(seen), show(version));
        broken(Property::NothingVanishes, words).map_err(|broken| Broken { leans_on_disks: false, ..broken })
    }

    /// Returns whether `version` appeared with two contents, or its dot was assigned to two writes.
    pub(crate) fn is_doubled(&self, key: usize, version: Version) -> bool {
        self.doubled.contains(&(key, version)) || self.reused.contains(&version.dot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::id::{Incarnation, NodeId};
    use quorate_core::types::version::Hlc;

    fn version(ticks: u64, sequence: u64) -> Version {
        let actor = Actor { node: NodeId(1), incarnation: Incarnation(7) };
        Version { hlc: Hlc::from_ticks(ticks).unwrap(), dot: Dot { actor, sequence } }
    }

    #[test]
    fn a_dot_given_out_twice_is_seen_and_so_is_a_version_with_two_contents() {
        let mut dots = Dots::new(1);
        assert!(dots.chosen(version(5, 1)).is_ok());
        assert!(dots.chosen(version(6, 2)).is_ok());
        assert!(dots.chosen(version(9, 2)).is_err());
        assert!(dots.written(0, version(5, 1), 11).is_ok());
        assert!(dots.written(0, version(5, 1), 11).is_ok());
        assert!(!dots.is_doubled(0, version(5, 1)));
        assert!(dots.written(0, version(5, 1), 12).is_err());
        assert!(dots.is_doubled(0, version(5, 1)) && !dots.is_doubled(0, version(6, 3)));
        assert!(dots.is_doubled(0, version(6, 2)), "its dot was also assigned to another write");
    }
}
