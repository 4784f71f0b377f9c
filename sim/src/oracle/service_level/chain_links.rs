//! How chains cope with bad links: a write takes a relay in time.
//! A head also pauses its updates before the order of its chain changes.

use super::SentMessage;
use super::conditions::{Conditions, SECOND, index};
use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::cluster::{ClusterState, ReplicaSlot, Stage};
use quorate_core::io::message::{ChainId, ChainMessage};
use quorate_core::types::id::{PartitionRef, RequestId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The time after which no answer from before a cut can still arrive within a region.
const CUT_SETTLE_TIME: u64 = SECOND / 10;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ChainLinks {
    /// The direct tries of each write across the only cut link. `None` once it is not checked any further.
    tries: BTreeMap<RequestId, Option<u32>>,
    /// The time since which each head has known an epoch in which its chain is reordered.
    reordering: BTreeMap<(usize, ChainId), u64>,
    /// The highest update that each node has sent for each chain.
    sent: BTreeMap<(usize, PartitionRef), u64>,
}

impl ChainLinks {
    /// Notes the configuration that a node has applied.
    pub(super) fn on_applied(&mut self, at: u64, node: usize, cluster: &ClusterState) {
        for chain in cluster.each_partition().filter(|partition| cluster.is_chain(partition.group)) {
            let replicas = cluster.replicas(chain.group, chain.id);
            let is_serving = |new: ReplicaSlot| replicas.old_replicas().any(|old| old.node == new.node && old.counted);
            let is_reordering = replicas.stage() == Stage::WriteBoth && replicas.new_replicas().all(is_serving);
            let is_complete = replicas.new_replicas().count() == replicas.old_replicas().count();
            if is_reordering && is_complete && replicas.chain().head() == Some(node_id_at(node)) {
                let id = ChainId { group: chain.group, partition: chain.id, epoch: replicas.epoch };
                self.reordering.entry((node, id)).or_insert(at);
            }
        }
    }

    pub(super) fn check(
        &mut self,
        at: u64,
        conditions: &Conditions,
        cluster: Option<&ClusterState>,
        sent: SentMessage<'_>,
        message: &ChainMessage,
    ) -> CheckResult {
        match (message, cluster) {
            (ChainMessage::Append { of, update }, _) => {
                self.check_pause(at, conditions, (sent.from, *of), update.sequence())
            }
            (ChainMessage::Order { of, request_id, .. }, Some(cluster)) => {
                let is_checked = needs_early_relay(at, conditions, cluster, sent, *of);
                let tries = self.tries.entry(*request_id).or_insert(Some(0));
                *tries = tries.filter(|_| is_checked).map(|tries| tries + 1);
                if *tries < Some(3) {
                    return Ok(());
                }
                let message = format!("{} has tried a cut link twice without a relay", node_id_at(sent.from));
                fail_check(Property::EarlyRelay, message)
            }
            _ => Ok(()),
        }
    }

    /// Returns the property that a message has put to the test in [`Self::check`].
    pub(super) fn tested_by(&self, message: &ChainMessage) -> Option<Property> {
        match message {
            ChainMessage::Order { request_id, .. } => self.tries.get(request_id)?.map(|_| Property::EarlyRelay),
            _ => None,
        }
    }

    /// Checks that a head sends no new update during a reordering. An earlier one may still be waiting for its disk, or
    /// for the successor to have the epoch.
    fn check_pause(&mut self, at: u64, conditions: &Conditions, head: (usize, ChainId), sequence: u64) -> CheckResult {
        let (node, ChainId { group, partition: id, .. }) = head;
        let highest = self.sent.entry((node, PartitionRef::new(group, id))).or_default();
        let is_new = std::mem::replace(highest, sequence.max(*highest)) < sequence;
        let allowance = 4 * conditions.machines[node].sync + 2 * conditions.round_trip + conditions.timeouts.resend;
        let is_late = self.reordering.get(&head).is_some_and(|since| at > since + allowance);
        if !is_new || !is_late || conditions.had_other_fault || !conditions.were_slow.is_empty() {
            return Ok(());
        }
        let message = format!("{} sends the new update {sequence} while {group} {id} is reordered", node_id_at(node));
        fail_check(Property::ChainPlacement, message)
    }
}

/// Returns whether a write to a head in the sender's region meets the only fault, a cut link, and will pass other regions.
fn needs_early_relay(
    at: u64,
    conditions: &Conditions,
    cluster: &ClusterState,
    sent: SentMessage<'_>,
    of: ChainId,
) -> bool {
    let all: Vec<usize> = (0..conditions.machines.len()).collect();
    let is_local = |node: usize| conditions.region(node) == conditions.region(sent.from);
    !conditions.are_linked(sent.from, sent.to)
        && is_local(sent.to)
        && at >= conditions.since + CUT_SETTLE_TIME
        && conditions.replicas_since < conditions.since
        && conditions.cut_links(&all) == 1
        && all.iter().all(|&node| conditions.machines[node].process == Some(0) && conditions.is_healthy(node))
        && cluster.replicas(of.group, of.partition).chain().serving.iter().any(|&node| !is_local(index(node)))
}
