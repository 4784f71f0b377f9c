//! A1: no two write events of a key share a dot, one version has one content, and no two processes of one life speak
//! under the same boot.

use super::property::{Broken, Judgement, Property, broken, node_name, show};
use crate::table::Table;
use quorate_core::types::id::{Boot, Incarnation};
use quorate_core::types::version::{Actor, Dot, Summary, Version};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The last dot of each actor, and what each version was written with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Dots {
    last: Vec<(Actor, u64)>,
    contents: Table<BTreeMap<Version, u64>>,
    /// Versions of keys that came with a second content.
    doubled: BTreeSet<(usize, Version)>,
    /// Dots that were given out again.
    reused: BTreeSet<Dot>,
    /// For each node the life and boot that its messages named last, and which process said so.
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

    /// A coordinator chose a version: its actor's dots only rise.
    pub(crate) fn chosen(&mut self, version: Version) -> Judgement {
        let dot = version.dot;
        match self.last.iter_mut().find(|(actor, _)| *actor == dot.actor) {
            None => self.last.push((dot.actor, dot.sequence)),
            Some((_, last)) if *last < dot.sequence => *last = dot.sequence,
            Some((_, last)) => {
                self.reused.insert(dot);
                let words = format!("{} was chosen although its actor had used dot {last} before", show(version));
                return broken(Property::UniqueDots, words);
            }
        }
        Ok(())
    }

    /// A home is to merge this content under this version.
    pub(crate) fn written(&mut self, key: usize, version: Version, content: u64) -> Judgement {
        let before = *self.contents[key].entry(version).or_insert(content);
        if before == content {
            return Ok(());
        }
        self.doubled.insert((key, version));
        broken(Property::UniqueDots, format!("{} stands for two different contents", show(version)))
    }

    /// Whether a write of this version has written a value.
    pub(crate) fn is_value(&self, key: usize, version: Version) -> bool {
        self.contents[key].get(&version).is_some_and(|content| *content != 0)
    }

    /// A process of a node speaks under a life and a boot. One whose disk was `harmed` may not know better.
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
        let words = format!("{} speaks under boot {} again after a restart", node_name(node), boot.0);
        broken(Property::UniqueDots, words)
    }

    /// A version was chosen that does not bury what its writer had seen. No disk excuses that.
    pub(crate) fn buries_nothing(seen: &Summary, version: Version) -> Judgement {
        let words = format!("a writer had seen {} and was given {}, which buries nothing", show(seen), show(version));
        broken(Property::NothingVanishes, words).map_err(|broken| Broken { leans_on_disks: false, ..broken })
    }

    /// Whether a version has come with two contents, or its name was given to two writes.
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
        assert!(dots.is_doubled(0, version(6, 2)), "its name was given to another write as well");
    }
}
