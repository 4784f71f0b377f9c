//! Rejoin requests: an excluded replica asks the last serving member to readmit it.
//!
//! It asks only while every serving member answers its probes. Otherwise one end of a cut link would be readmitted and
//! excluded again without end, and stall the chain each time. If it is excluded again soon after a join anyway, it
//! waits twice as long as before.

use super::full_disk::{is_full, lacks_space};
use super::members_min::is_short;
use super::{Chain, chain_id};
use crate::cluster::Stage as Move;
use crate::io::message::{Body, ChainMessage};
use crate::state::context::Context;
use crate::state::merkle::round_robin_ranges;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::limits::Limit;
use crate::types::time::{Duration, Instant};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The time for which the answer to a probe counts, in resend intervals.
const ANSWER_RESEND_INTERVALS: u64 = 3;
/// The longest wait after repeated exclusions, in election timeouts. An exclusion is repeated if it follows a join or
/// the end of a wait within as long.
const BACKOFF_TIMEOUTS_MAX: u64 = 16;

/// A period in which a member is not readmitted.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Backoff {
    pub(super) until: Instant,
    pub(super) length: Duration,
}

impl Chain {
    /// Starts or doubles this node's own backoff, if a chain that it has just joined has excluded it again.
    pub(super) fn back_off_if_unstable(&mut self, cx: &Context<'_>, joined_at: Option<Instant>) {
        let (now, me, timeout) = (cx.instant(), cx.shared.me, cx.shared.config.election_timeout);
        let longest = timeout.times(BACKOFF_TIMEOUTS_MAX);
        // One fault excludes this node from many chains, and counts once.
        if joined_at.is_none_or(|at| now >= at + longest) || self.is_backing_off(cx, me) {
            return;
        }
        let previous = self.rejoin_backoff.get(&me).filter(|backoff| now < backoff.until + longest);
        let length = previous.map_or(timeout, |backoff| backoff.length.times(2).min(longest));
        self.rejoin_backoff.insert(me, Backoff { until: now + length, length });
    }

    pub(super) fn is_backing_off(&self, cx: &Context<'_>, node: NodeId) -> bool {
        self.rejoin_backoff.get(&node).is_some_and(|backoff| cx.instant() < backoff.until)
    }

    /// Sends rejoin requests for the chains that this node is excluded from.
    pub(super) fn send_rejoin_requests(&mut self, cx: &mut Context<'_>) {
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        if self.last_rejoin_at.is_some_and(|last| now < last + resend) || self.is_backing_off(cx, cx.shared.me) {
            return;
        }
        self.last_rejoin_at = Some(now);
        let batch =
            round_robin_ranges(self.last_rejoin_partition).into_iter().flat_map(|range| self.excluded.range(range));
        let batch = batch
            .filter(|partition| !cx.shared.damaged_partitions.contains_key(partition))
            .filter(|partition| !is_full(cx) || lacks_space(cx, **partition))
            .filter(|partition| !cx.shared.health.is_own_disk_faulty() || is_short(cx, **partition))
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
