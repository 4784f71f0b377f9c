//! Quorum intersection for registers: a query phase reports every version whose store phase ended before the query
//! began.
//!
//! While a key's replica set is unchanged, the underlying reason is checked too, even if the versions agree by chance:
//! every completed store phase shares a responder (the same node and incarnation) with every query phase that completes
//! later. Any two majorities of one replica set intersect, so this detects errors in counting replies: counting a
//! replica twice, counting a reply from an earlier incarnation or another epoch, or counting too few. Once the replica
//! set has changed, only the versions are checked.

use crate::oracle::property::{CheckResult, Property, describe_versions, fail_check};
use crate::table::Table;
use quorate_core::types::id::NodeId;
use quorate_core::types::version::{Actor, Summary};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct QuorumIntersectionOracle {
    actors: Vec<Actor>,
    /// For each key, the sets of responders that completed a store phase.
    stored: Table<Vec<(u128, Summary)>>,
    /// For each key, the versions stored by completed store phases.
    confirmed: Table<Summary>,
    /// For each node, the minimum that each open request must find, by request counter since the node's last start.
    floors: Vec<BTreeMap<u64, Summary>>,
    /// Keys whose replica set has changed since bootstrap.
    moved: BTreeSet<usize>,
}

impl QuorumIntersectionOracle {
    pub(crate) fn new(nodes: usize, keys: usize) -> Self {
        Self {
            actors: Vec::new(),
            stored: Table::filled(Vec::new(), keys),
            confirmed: Table::filled(Summary::ABSENT, keys),
            floors: vec![BTreeMap::new(); nodes],
            moved: BTreeSet::new(),
        }
    }

    pub(in crate::oracle) fn on_key_added(&mut self) {
        self.stored.push(Vec::new());
        self.confirmed.push(Summary::ABSENT);
    }

    /// Records that `node` has started. The requests of its previous process will never complete.
    pub(crate) fn on_node_started(&mut self, node: usize) {
        self.floors[node].clear();
    }

    /// Records that a node has started a request on a register.
    pub(crate) fn on_request_started(&mut self, (node, counter): (usize, u64), key: usize) {
        self.floors[node].insert(counter, self.confirmed[key].clone());
    }

    /// Records that the replica set of `key` has changed.
    pub(crate) fn moved(&mut self, key: usize) {
        self.moved.insert(key);
    }

    fn mask(&mut self, repliers: &[Actor]) -> u128 {
        repliers.iter().fold(0, |mask, &actor| {
            let at = self.actors.iter().position(|known| *known == actor).unwrap_or_else(|| {
                self.actors.push(actor);
                self.actors.len() - 1
            });
            // With more than 128 incarnations, some share a bit. That can hide a violation but cannot cause a false
            // one.
            mask | 1 << (at % 128)
        })
    }

    /// Records a completed store or write-back phase.
    pub(crate) fn on_store_done(&mut self, key: usize, stored: Summary, repliers: &[Actor]) {
        self.confirmed[key].join(&stored);
        let mask = self.mask(repliers);
        let sets = &mut self.stored[key];
        if !sets.iter().any(|(known, _)| *known == mask) {
            sets.push((mask, stored));
        }
    }

    /// Checks the versions `found` by a completed query phase.
    pub(crate) fn check_query(
        &mut self,
        (node, counter): (usize, u64),
        key: usize,
        found: &Summary,
        repliers: &[Actor],
    ) -> CheckResult {
        let floor = self.floors[node].remove(&counter).unwrap_or_default();
        let mask = self.mask(repliers);
        let nodes = || -> Vec<NodeId> { repliers.iter().map(|replier| replier.node).collect() };
        if !found.covers(&floor) {
            let message = format!(
                "a query answered by {:?} found {}, but {} was stored before it began",
                nodes(),
                describe_versions(found),
                describe_versions(&floor)
            );
            return fail_check(Property::QuorumsMeet, message);
        }
        if self.moved.contains(&key) {
            return Ok(());
        }
        match self.stored[key].iter().find(|(stored, _)| stored & mask == 0) {
            None => Ok(()),
            Some((_, summary)) => {
                let message = format!(
                    "a query was answered by {:?}, none of which acknowledged the store phase of version {summary}",
                    nodes()
                );
                fail_check(Property::QuorumsMeet, message)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::id::Incarnation;
    use quorate_core::types::version::{Hlc, Version};

    fn actors(nodes: &[u32], incarnation: u64) -> Vec<Actor> {
        let actor = |&node: &u32| Actor { node: NodeId(node), incarnation: Incarnation(incarnation) };
        nodes.iter().map(actor).collect()
    }

    fn version(ticks: u64) -> Summary {
        Summary::of(Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT })
    }

    #[test]
    fn phases_without_common_responder_are_detected() {
        let mut quorums = QuorumIntersectionOracle::new(3, 2);
        let query = |quorums: &mut QuorumIntersectionOracle, key, nodes: &[u32], incarnation| {
            quorums.check_query((0, 1), key, &version(9), &actors(nodes, incarnation))
        };
        quorums.on_store_done(0, Summary::ABSENT, &actors(&[1, 2], 1));
        assert!(query(&mut quorums, 0, &[2, 3], 1).is_ok());
        assert!(query(&mut quorums, 0, &[3], 1).is_err(), "too few responders");
        assert!(query(&mut quorums, 0, &[2, 3], 2).is_err(), "a different incarnation");
        assert!(query(&mut quorums, 1, &[3], 1).is_ok(), "a different key");
        quorums.moved(0);
        assert!(query(&mut quorums, 0, &[3], 1).is_ok(), "after a move, other replicas may hold the version");
    }

    #[test]
    fn query_missing_an_earlier_store_is_detected() {
        let mut quorums = QuorumIntersectionOracle::new(3, 1);
        quorums.moved(0);
        let query = |quorums: &mut QuorumIntersectionOracle, counter, found| {
            quorums.check_query((1, counter), 0, &found, &actors(&[3], 1))
        };
        quorums.on_request_started((1, 1), 0);
        quorums.on_store_done(0, version(5), &actors(&[1, 2], 1));
        assert!(query(&mut quorums, 1, version(4)).is_ok(), "the query began before the store ended");
        quorums.on_request_started((1, 2), 0);
        assert!(query(&mut quorums, 2, version(4)).is_err());
        quorums.on_request_started((1, 3), 0);
        quorums.on_node_started(1);
        assert!(query(&mut quorums, 3, version(4)).is_ok(), "request counters restart with the process");
    }
}
