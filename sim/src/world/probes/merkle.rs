//! Merkle probes: compare the hashes that nodes report with the contents of their disks.

use crate::oracle::Observation;
use crate::world::context::Context;
use crate::world::machine::host::{Running, SentHashes};
use crate::world::machine::hosts::Hosts;
use quorate_core::Input;
use quorate_core::cluster::Stage;
use quorate_core::io::effect::RepairNotice;
use quorate_core::io::message::{Body, RepairMessage};
use quorate_core::types::id::{NodeId, PartitionRef};
use quorate_core::types::row::{RowRange, RowValue};
use quorate_core::types::version::{Record, Summary};
use std::collections::BTreeSet;

/// The number of partitions whose hashes are checked in one scan.
const PARTITIONS_PER_SCAN: usize = 16;

impl Hosts {
    /// Starts the final anti-entropy round: every member with an intact disk compares itself with all others.
    pub(crate) fn start_final_comparison(&mut self, cx: &mut Context) {
        self.equal_when_idle = Some(BTreeSet::new());
        for node in 0..self.len() {
            if self.is_intact_member(node) {
                self.feed_input(cx, node, Input::Compare);
            }
        }
    }

    /// Returns whether all intact co-replicas have found each other equal in the final round.
    pub(crate) fn is_final_comparison_done(&self) -> bool {
        let intact = || (0..self.len()).filter(|&node| self.is_intact_member(node));
        let found_equal = |one: usize, other: usize| {
            let pair = (one as u32, self.all[other].id);
            self.equal_when_idle.as_ref().is_some_and(|same| same.contains(&pair))
        };
        // Only co-replicas repeat a comparison whose message was lost.
        let is_done = |one, other| one == other || found_equal(one, other) || self.share_no_partition(one, other);
        intact().all(|one| intact().all(|other| is_done(one, other)))
    }

    /// Returns how many comparisons of the final round have not reported yet. The round counts as done without those
    /// between nodes that share no partition.
    pub(crate) fn unfinished_comparisons(&self) -> u64 {
        let pairs = self.len() * (self.len() - 1);
        self.equal_when_idle.as_ref().map_or(0, |finished| pairs.saturating_sub(finished.len()) as u64)
    }

    /// Returns whether two nodes have no partition in common, apart from chains.
    fn share_no_partition(&self, one: usize, other: usize) -> bool {
        self.all[one].running().and_then(|running| running.node.cluster()).is_some_and(|cluster| {
            cluster.each_partition().filter(|partition| !cluster.is_chain(partition.group)).all(
                |PartitionRef { group, id: partition }| {
                    [one, other]
                        .iter()
                        .any(|node| cluster.replicas(group, partition).replica_on(self.all[*node].id).is_none())
                },
            )
        })
    }

    /// Handles the result of an anti-entropy comparison between `node` and a peer.
    pub(in crate::world) fn on_repair_notice(&mut self, cx: &mut Context, node: usize, notice: RepairNotice) {
        // A node that has lost hint rows repairs nothing, even though both sides see the difference.
        let are_intact = |with: NodeId| self.is_intact_member(node) && self.is_intact_member(with.0 as usize - 1);
        let is_checked = matches!(notice, RepairNotice::Differed { with, .. } if are_intact(with));
        match (&mut self.equal_when_idle, notice) {
            (Some(same), RepairNotice::Equal { with }) => drop(same.insert((node as u32, with))),
            (Some(_), RepairNotice::Differed { with, keys }) if is_checked => {
                cx.observe(Observation::DiffWhileIdle { node, with: with.0 as usize - 1, keys });
            }
            (Some(_), RepairNotice::Differed { .. }) | (None, _) => {}
        }
    }

    /// Checks that a node's Merkle hashes and indexes match its data, for a few of the partitions that clients use.
    /// Each `scan_number` selects different partitions.
    pub(crate) fn check_merkle_hashes(&self, cx: &mut Context, node: usize, scan_number: u64) {
        self.all[node].check_indexes(cx, scan_number as usize * PARTITIONS_PER_SCAN, PARTITIONS_PER_SCAN);
        let Some(running) = self.all[node].running().filter(|running| running.is_idle()) else { return };
        let hashes =
            cx.keys.partitions(scan_number as usize * PARTITIONS_PER_SCAN).take(PARTITIONS_PER_SCAN).filter_map(
                |partition_id| {
                    let range = RowRange::data(partition_id.group, partition_id.id);
                    running.node.merkle_roots(partition_id, running.store.tree().rows(range))
                },
            );
        for (reported, actual) in hashes.collect::<Vec<_>>() {
            cx.observe(Observation::MerkleHash { node, reported, actual });
        }
    }

    /// Records the hashes that `node` sends to a peer.
    pub(in crate::world) fn record_sent_hashes(&mut self, node: usize, other: NodeId, hashes: &[u64]) {
        if let Some(running) = self.all[node].running_mut() {
            let sent = || SentHashes { peer: other, hashes: hashes.to_vec(), at: running.store.applied() };
            running.sent_hashes = running.is_idle().then(sent);
        }
    }

    /// Checks a node's reply that its replicas equal those of `requester`. This is possible only if neither has written
    /// anything since the request.
    pub(in crate::world) fn check_equal(&self, cx: &mut Context, node: usize, requester: usize, hashes: &[u64]) {
        let (Some(one), Some(other)) = (self.all[node].running(), self.all[requester].running()) else { return };
        let is_current_request = |is_current_request: &SentHashes| {
            (is_current_request.peer, &is_current_request.hashes[..], is_current_request.at)
                == (self.all[node].id, hashes, other.store.applied())
        };
        if !one.is_idle() || !other.is_idle() || !other.sent_hashes.as_ref().is_some_and(is_current_request) {
            return;
        }
        // Anti-entropy covers neither chains, nor moving partitions, nor replicas that are being rebuilt.
        let is_compared = |running: &Running, PartitionRef { group, id: partition }: PartitionRef| {
            let cluster = running.node.cluster().expect("a member has a cluster state");
            cluster.has_partition(group, partition) && !cluster.is_chain(group) && {
                let replicas = cluster.replicas(group, partition);
                let is_in_sync = |node: usize| replicas.replica_on(self.all[node].id).is_some_and(|slot| slot.counted);
                replicas.stage() == Stage::Settled && is_in_sync(node) && is_in_sync(requester)
            }
        };
        let common =
            cx.keys.partitions(0).filter(|partition| is_compared(one, *partition) && is_compared(other, *partition));
        for partition_id in common.collect::<Vec<_>>() {
            let range = RowRange::data(partition_id.group, partition_id.id);
            let summary_of = |value: &RowValue| value.record().map_or(Summary::ABSENT, Record::summary);
            let held = |tree: &crate::world::machine::tree::SimTree| -> Vec<_> {
                tree.rows(range).map(|(key, value)| (key.clone(), summary_of(value))).collect()
            };
            let is_same = held(one.store.tree()) == held(other.store.tree());
            cx.observe(Observation::ReportedEqual { node, asker: requester, is_same });
        }
    }
}

/// Returns the sender and the hashes if `input` is a comparison request.
pub(in crate::world) fn hashes_in_request(input: &Input) -> Option<(usize, Vec<u64>)> {
    match input {
        Input::Message { from, message } => match &message.body {
            Body::Repair(RepairMessage::Compare { hashes }) => Some((from.0 as usize - 1, hashes.clone())),
            _ => None,
        },
        _ => None,
    }
}
