//! Move oracle: a leader starts no move that takes a member over the limit on concurrent moves.
//!
//! A move does not count while the leader takes one of its sources for down. The oracle therefore counts only the moves
//! whose sources have recently answered the leader.

use super::topics::{CONFIGURATION, CONNECTION, IDENTITY, MEMBER_STATE, RAFT, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::MoveLimit;
use quorate_core::Input;
use quorate_core::cluster::{Change, PartitionChange, Stage, Step, Voter};
use quorate_core::io::effect::{MembershipNotice, Notice};
use quorate_core::io::message::{Body, ConfigLogMessage, IdentityMessage};
use quorate_core::types::id::{Epoch, NodeId, Term};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct MoveOracle {
    /// The voters to which `answered` refers.
    voters: Vec<Voter>,
    /// The term in which each voter has last answered a heartbeat, and when.
    answered: BTreeMap<NodeId, (Term, u64)>,
    down: BTreeSet<NodeId>,
    /// The end of the log before the current step.
    last: Epoch,
}

impl Subscriber for MoveOracle {
    const TOPICS: Topics = CONFIGURATION | CONNECTION | IDENTITY | MEMBER_STATE | RAFT;

    fn needs_step(&self, check: &Check<'_>) -> bool {
        check.view.node.last_entry().is_none_or(|last| last.epoch != self.last)
    }
}

impl MoveOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        let last = std::mem::replace(&mut self.last, check.view.node.last_entry().map_or(Epoch(0), |it| it.epoch));
        if self.voters != check.cluster.voters() {
            self.voters = check.cluster.voters().to_vec();
            self.answered.clear();
        }
        for notice in check.notices() {
            match notice {
                Notice::Membership(MembershipNotice::Down { node }) => drop(self.down.insert(*node)),
                Notice::Membership(MembershipNotice::Alive { node }) => drop(self.down.remove(node)),
                _ => {}
            }
        }
        match (check.input, check.received()) {
            // The limit does not apply to what a host or a chain proposes.
            (Some(Input::Propose { .. }), _) | (_, Some((_, Body::ConfigLog(ConfigLogMessage::Propose { .. })))) => {
                return;
            }
            (Some(&Input::PeerLost { peer }), _) | (_, Some((peer, Body::Identity(IdentityMessage::AskIn { .. })))) => {
                self.answered.remove(&peer);
            }
            (_, Some((peer, Body::ConfigLog(ConfigLogMessage::Heard { term, .. })))) if check.is_admitted_message() => {
                self.answered.insert(peer, (*term, check.now()));
            }
            _ => {}
        }
        // An entry may be stored some steps after it was appended.
        for (_, entry) in check.new_entries().filter(|(index, _)| *index > last) {
            if let Change::Partitions(steps) = &entry.change {
                self.check_limit(check, entry.term, steps);
            }
        }
    }

    fn check_limit(&self, check: &Check<'_>, term: Term, steps: &[PartitionChange]) {
        let (cluster, limit) = (check.cluster, usize::from(check.view.config.moves_max));
        let mut moves: Vec<BTreeSet<NodeId>> = Vec::new();
        for partition in cluster.each_partition() {
            let replicas = cluster.replicas(partition.group, partition.id);
            if replicas.stage() == Stage::WriteBoth
                && replicas.old_replicas().all(|it| self.is_up(check, term, it.node))
            {
                moves.push(replicas.replicas().map(|it| it.node).collect());
            }
        }
        for PartitionChange { group, partition, step } in steps.iter().filter(|step| !cluster.is_chain(step.group)) {
            let Step::WriteBoth { replicas } = step else { continue };
            let sources = cluster.replicas(*group, *partition).old_replicas().map(|it| it.node);
            let nodes: BTreeSet<NodeId> = sources.chain(replicas.iter().copied()).collect();
            let count = nodes.iter().map(|node| moves.iter().filter(|it| it.contains(node)).count()).max().unwrap_or(0);
            check.require_always(MoveLimit, count < limit, || {
                format!(
                    "starts a move of partition {partition} among {nodes:?} beside {count} others; the limit is {limit}"
                )
            });
            moves.push(nodes);
        }
    }

    /// Returns whether the leader of `term` has no reason to doubt a member.
    pub(super) fn is_up(&self, check: &Check<'_>, term: Term, node: NodeId) -> bool {
        let timeout = check.view.config.election_timeout.as_micros();
        let has_answered = self.answered.get(&node).is_some_and(|&(of, at)| of == term && check.now() < at + timeout);
        let is_voter = check.cluster.as_voter(node).is_some_and(|voter| self.voters.contains(&voter));
        node == check.id || has_answered && is_voter && !self.down.contains(&node) && !check.avoids(node)
    }
}
