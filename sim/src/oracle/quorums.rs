//! B2: of a register, a query reports at least every version whose store phase ended before the query began.
//!
//! As long as a key keeps its homes there is a reason for it that can be judged by itself, even where versions agree by
//! luck: a completed store phase and a query phase that completes later share a replier, by node and life. Any two
//! majorities of the same homes meet, so this judges how answers are counted: twice from one home, from an earlier life,
//! under another epoch, or too few of them. Of two sets of homes only the versions can tell.

use super::property::{Judgement, Property, broken, show};
use crate::table::Table;
use quorate_core::types::id::NodeId;
use quorate_core::types::version::{Actor, Summary};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Quorums {
    actors: Vec<Actor>,
    /// For each key the sets of repliers that completed a store phase.
    stored: Table<Vec<(u128, Summary)>>,
    /// For each key what completed store phases have stored.
    settled: Table<Summary>,
    /// For each node what its open requests must find at least, by their counters in this boot.
    floors: Vec<BTreeMap<u64, Summary>>,
    /// Keys that have had other homes than those of the founding.
    moved: BTreeSet<usize>,
}

impl Quorums {
    pub(crate) fn new(nodes: usize, keys: usize) -> Self {
        Self {
            actors: Vec::new(),
            stored: Table::of(Vec::new(), keys),
            settled: Table::of(Summary::ABSENT, keys),
            floors: vec![BTreeMap::new(); nodes],
            moved: BTreeSet::new(),
        }
    }

    /// A process of a node begins: of the requests of the one before nothing is heard any more.
    pub(crate) fn booted(&mut self, node: usize) {
        self.floors[node].clear();
    }

    /// A node begins a request of a register.
    pub(crate) fn begun(&mut self, (node, counter): (usize, u64), key: usize) {
        self.floors[node].insert(counter, self.settled[key].clone());
    }

    /// The homes of a key change.
    pub(crate) fn moved(&mut self, key: usize) {
        self.moved.insert(key);
    }

    fn mask(&mut self, repliers: &[Actor]) -> u128 {
        repliers.iter().fold(0, |mask, &actor| {
            let at = self.actors.iter().position(|known| *known == actor).unwrap_or_else(|| {
                self.actors.push(actor);
                self.actors.len() - 1
            });
            // Beyond 128 lives they share bits, which can only hide a violation.
            mask | 1 << (at % 128)
        })
    }

    /// A store or write-back phase is complete.
    pub(crate) fn store_done(&mut self, key: usize, stored: Summary, repliers: &[Actor]) {
        self.settled[key].join(&stored);
        let mask = self.mask(repliers);
        let sets = &mut self.stored[key];
        if !sets.iter().any(|(known, _)| *known == mask) {
            sets.push((mask, stored));
        }
    }

    /// The query phase of a request is complete, and this is what it has found.
    pub(crate) fn query_done(
        &mut self,
        (node, counter): (usize, u64),
        key: usize,
        found: &Summary,
        repliers: &[Actor],
    ) -> Judgement {
        let floor = self.floors[node].remove(&counter).unwrap_or_default();
        let mask = self.mask(repliers);
        let nodes = || -> Vec<NodeId> { repliers.iter().map(|replier| replier.node).collect() };
        if !found.covers(&floor) {
            let words =
                format!("a query of {:?} found {}, but {} had been stored before", nodes(), show(found), show(&floor));
            return broken(Property::QuorumsMeet, words);
        }
        if self.moved.contains(&key) {
            return Ok(());
        }
        match self.stored[key].iter().find(|(stored, _)| stored & mask == 0) {
            None => Ok(()),
            Some((_, summary)) => {
                let words = format!(
                    "a query was answered by {:?}, none of which had answered the store phase of {summary}",
                    nodes()
                );
                broken(Property::QuorumsMeet, words)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::id::Incarnation;
    use quorate_core::types::version::{Hlc, Version};

    fn lives(nodes: &[u32], incarnation: u64) -> Vec<Actor> {
        let life = |&node: &u32| Actor { node: NodeId(node), incarnation: Incarnation(incarnation) };
        nodes.iter().map(life).collect()
    }

    fn version(ticks: u64) -> Summary {
        Summary::of(Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT })
    }

    #[test]
    fn phases_that_share_no_life_are_seen() {
        let mut quorums = Quorums::new(3, 2);
        let query = |quorums: &mut Quorums, key, nodes: &[u32], life| {
            quorums.query_done((0, 1), key, &version(9), &lives(nodes, life))
        };
        quorums.store_done(0, Summary::ABSENT, &lives(&[1, 2], 1));
        assert!(query(&mut quorums, 0, &[2, 3], 1).is_ok());
        assert!(query(&mut quorums, 0, &[3], 1).is_err(), "too few");
        assert!(query(&mut quorums, 0, &[2, 3], 2).is_err(), "another life");
        assert!(query(&mut quorums, 1, &[3], 1).is_ok(), "another key");
        quorums.moved(0);
        assert!(query(&mut quorums, 0, &[3], 1).is_ok(), "other homes may know it by now");
    }

    #[test]
    fn a_query_that_misses_what_was_stored_before_it_began_is_seen() {
        let mut quorums = Quorums::new(3, 1);
        quorums.moved(0);
        let query =
            |quorums: &mut Quorums, counter, found| quorums.query_done((1, counter), 0, &found, &lives(&[3], 1));
        quorums.begun((1, 1), 0);
        quorums.store_done(0, version(5), &lives(&[1, 2], 1));
        assert!(query(&mut quorums, 1, version(4)).is_ok(), "it began before");
        quorums.begun((1, 2), 0);
        assert!(query(&mut quorums, 2, version(4)).is_err());
        quorums.begun((1, 3), 0);
        quorums.booted(1);
        assert!(query(&mut quorums, 3, version(4)).is_ok(), "another boot counts anew");
    }
}
