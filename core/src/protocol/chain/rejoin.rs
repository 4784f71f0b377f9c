//! Rejoin requests: an excluded replica asks the last serving member to readmit it.
//!
//! It asks only while every serving member answers its probes. Otherwise one end of a cut link would be readmitted and
//! excluded again without end, and stall the chain each time. Nor does it ask while it is slow, or while a serving member
//! reports a bad link to it, unless the chain needs it. Each exclusion raises its penalty, so one that keeps failing soon
//! counts as slow.

use super::full_disk::{is_full, lacks_space};
use super::half_failed::is_kept_out_by_link;
use super::members_min::needs_slow_member;
use super::{Chain, chain_id};
use crate::cluster::{ChainMembers, Stage as Move};
use crate::io::message::{Body, ChainMessage};
use crate::state::context::Context;
use crate::state::merkle::round_robin_ranges;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::limits::Limit;
use crate::types::time::Duration;
use alloc::vec::Vec;

/// The time for which the answer to a probe counts, in resend intervals.
const ANSWER_RESEND_INTERVALS: u64 = 3;

impl Chain {
    /// Updates the penalties of the peers that have left or joined one of this node's chains, given its members `before`.
    pub(super) fn on_members_changed(&self, cx: &mut Context<'_>, partition: PartitionRef, before: &ChainMembers) {
        let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
        let after = replicas.chain();
        for peer in replicas.old_replicas().map(|slot| slot.node).filter(|node| *node != cx.shared.me) {
            match [before, &after].map(|members| members.all().any(|member| member == peer)) {
                [true, false] => cx.shared.health.on_excluded(peer, cx.now.monotonic),
                [false, true] => cx.shared.health.on_readmitted(peer),
                [true, true] | [false, false] => {}
            }
        }
    }

    pub(super) fn is_backing_off(&self, cx: &Context<'_>, node: NodeId) -> bool {
        self.rejoin_backoff.get(&node).is_some_and(|until| cx.instant() < *until)
    }

    /// Sends rejoin requests for the chains that this node is excluded from.
    pub(super) fn send_rejoin_requests(&mut self, cx: &mut Context<'_>) {
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        if self.last_rejoin_at.is_some_and(|last| now < last + resend) || self.is_backing_off(cx, cx.shared.me) {
            return;
        }
        self.last_rejoin_at = Some(now);
        let is_slow = cx.shared.health.slowness(cx.shared.me).is_some() || cx.shared.health.is_disk_avoided();
        let batch =
            round_robin_ranges(self.last_rejoin_partition).into_iter().flat_map(|range| self.excluded.range(range));
        let batch = batch
            .filter(|partition| !cx.shared.must_rebuild(**partition))
            .filter(|partition| !is_full(cx) || lacks_space(cx, **partition))
            .filter(|partition| !is_slow || needs_slow_member(cx, **partition))
            .filter(|partition| !is_kept_out_by_link(cx, **partition, cx.shared.me))
            .copied();
        let batch: Vec<PartitionRef> = cx.shared.config.limits.take(Limit::RejoinRequests, batch);

        // A full batch is repeated if its probes are new. Their answers might be too old by its next turn.
        let is_full = batch.len() == cx.shared.config.limits.get(Limit::RejoinRequests);
        if !(is_full && batch.iter().any(|partition| self.needs_probes(cx, *partition))) {
            self.last_rejoin_partition = batch.last().copied().or(self.last_rejoin_partition);
        }
        for partition in batch {
            let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
            let (serving, is_settled) = (replicas.chain().serving, replicas.stage() == Move::Settled);
            if let Some(&last) = serving.last().filter(|_| is_settled)
                && self.reaches_all(cx, partition, &serving)
            {
                let chain = chain_id(&cx.shared.cluster, partition);
                cx.send(last, Body::Chain(ChainMessage::Knock { of: chain }));
            }
        }
    }

    /// Returns whether a partition is ready for a rejoin, but one of its serving members has not been probed lately.
    fn needs_probes(&self, cx: &Context<'_>, partition: PartitionRef) -> bool {
        let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
        let period = cx.shared.config.resend_interval.times(ANSWER_RESEND_INTERVALS);
        replicas.stage() == Move::Settled && replicas.chain().serving.iter().any(|it| !self.was_probed(cx, *it, period))
    }

    /// Probes a chain's serving members, and returns whether all have answered one of the last probes.
    fn reaches_all(&mut self, cx: &mut Context<'_>, partition: PartitionRef, serving: &[NodeId]) -> bool {
        let (chain, resend) = (chain_id(&cx.shared.cluster, partition), cx.shared.config.resend_interval);
        serving.iter().for_each(|member| self.probe(cx, *member, chain, Duration::ZERO));
        let answering = serving
            .iter()
            .filter(|member| self.has_answered(cx, **member, resend.times(ANSWER_RESEND_INTERVALS)))
            .count();
        sometimes!(cx, (1..serving.len()).contains(&answering), "joining: a replica reaches only part of its chain");
        answering == serving.len()
    }
}
