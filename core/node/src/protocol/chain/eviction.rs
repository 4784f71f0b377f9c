//! Chain membership decisions: proposals to exclude failed members and to readmit recovered ones.
//!
//! A member that does not respond for an election timeout is excluded. The proposal comes from the first live serving
//! member, or from the predecessor whose updates go unanswered. A member that responds but takes far too long per
//! update is excluded too. Exclusions go through the Raft log ([`ClusterStep::Out`]), so two members that accuse each
//! other cannot both succeed, and the minority side of a network partition cannot exclude any member.

use super::Chain;
use super::join::half;
use super::link::Link;
use crate::cluster::{
    ChainMembers, Change, PARTITIONS_PER_CHANGE_MAX, PartitionChange, Stage as Move, Step as ClusterStep,
};
use crate::io::message::{Body, ChainMessage};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Maximum number of a member's partitions with a join in progress. Each join briefly delays that partition's updates.
const CONCURRENT_JOINS_MAX: usize = 32;

/// The confirmation round used for liveness probes. Read rounds start at 1.
pub(super) const PROBE_ROUND: u64 = 0;

/// A member that takes this many election timeouts for one update is excluded: 1.5 s by default.
const SLOW_TIMEOUTS: u64 = 5;
/// A slow member is not readmitted for this many election timeouts: 30 s by default.
const SLOW_BACKOFF_TIMEOUTS: u64 = 100;

impl Chain {
    /// Updates the set of unreachable members, and expires old rejoin requests, silent heads and backoffs.
    pub(super) fn refresh_failure_state(&mut self, cx: &mut Context<'_>) {
        let members: BTreeSet<NodeId> =
            self.links.values().flat_map(|link| link.members.all().collect::<Vec<_>>()).collect();
        let reachability = &cx.shared.reachability;
        self.unreachable_since.retain(|node, _| !reachability.is_reachable(*node) && members.contains(node));
        for node in members.into_iter().filter(|node| !reachability.is_reachable(*node)) {
            self.unreachable_since.entry(node).or_insert(cx.now.monotonic);
        }
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        self.rejoin_requests.retain(|_, (_, requested_at)| now < *requested_at + resend + resend);
        self.unresponsive_heads.retain(|_, (_, last)| now < *last + resend + resend);
        self.rejoin_backoff.retain(|_, until| now < *until);
    }

    /// Records that a head has not responded.
    pub(super) fn record_silent_head(&mut self, cx: &Context<'_>, head: NodeId) {
        let now = cx.instant();
        self.unresponsive_heads.entry(head).or_insert((now, now)).1 = now;
    }

    /// Probes the head when a non-member sends a confirmation request, which is how it reports that the head is silent.
    pub(super) fn on_head_suspected(&mut self, cx: &mut Context<'_>, partition: PartitionRef, from: NodeId) {
        let Some(link) = self.links.get(&partition) else { return };
        let is_non_member = link.members.all().all(|member| member != from);
        if let Some(head) = link.members.head().filter(|head| is_non_member && *head != cx.shared.me) {
            sometimes!(cx, "chain: a non-member suspects the head");
            let probe = ChainMessage::Confirm { of: link.chain, round: PROBE_ROUND };
            self.record_silent_head(cx, head);
            cx.send(head, Body::Chain(probe));
        }
    }

    /// Resets failure detection if this node was itself paused, since it cannot tell how long the others took
    /// meanwhile.
    pub(super) fn detect_local_pause(&mut self, cx: &mut Context<'_>) {
        let (now, timeout) = (cx.instant(), cx.shared.config.election_timeout);
        if self.next_check_at.take().is_none_or(|due| now < due + Duration::from_micros(timeout.as_micros() / 2)) {
            return;
        }
        sometimes!(cx, "chain: the local node was paused");
        self.unresponsive_heads.clear();
        self.unreachable_since.values_mut().for_each(|since| *since = now);
        for link in self.links.values_mut() {
            (link.successor_seen_at, link.successor_lag) = (now, None);
        }
    }

    /// Returns the configuration change to propose, if any.
    pub(super) fn propose(&mut self, cx: &mut Context<'_>) -> Option<Change> {
        let (now, timeout) = (cx.instant(), cx.shared.config.election_timeout);
        if timeout == Duration::ZERO || self.last_proposed_at.is_some_and(|last| now < last + timeout) {
            return None;
        }
        // A node that receives nothing sees all others as failed, and its proposals might still get through.
        let is_receiving = now < cx.shared.reachability.last_message_at() + half(timeout);
        let mut joining = self.links.values().filter(|link| link.members.joins.is_some()).count();
        let (mut steps, mut backoffs) = (Vec::new(), Vec::new());
        for (&partition_ref, link) in &self.links {
            let step = match self.desired_step(cx, partition_ref, link, timeout) {
                Some(ClusterStep::Out { node }) if node != cx.shared.me && !is_receiving => None,
                Some(ClusterStep::Abort) if !is_receiving => None,
                Some(ClusterStep::WriteBoth { .. }) if joining >= CONCURRENT_JOINS_MAX => None,
                step => step,
            };
            match (&step, link.members.joins) {
                (Some(ClusterStep::Abort), Some(node)) => backoffs.push((node, 3)),
                // If readmitted soon, it would be just as slow.
                (Some(ClusterStep::Out { node }), _) if is_slow(link, now, timeout) => {
                    sometimes!(cx, "chain: a member responds but is too slow");
                    backoffs.push((*node, SLOW_BACKOFF_TIMEOUTS));
                }
                _ => {}
            }
            joining += usize::from(matches!(step, Some(ClusterStep::WriteBoth { .. })));
            let PartitionRef { group, id: partition } = partition_ref;
            steps.extend(step.map(|step| PartitionChange { group, partition, step }));
        }
        steps.truncate(PARTITIONS_PER_CHANGE_MAX);
        self.rejoin_backoff.extend(backoffs.into_iter().map(|(node, timeouts)| (node, now + times(timeout, timeouts))));
        if steps.is_empty() {
            return None;
        }
        self.last_proposed_at = Some(now);
        Some(Change::Partitions(steps))
    }

    fn desired_step(
        &self,
        cx: &Context<'_>,
        partition: PartitionRef,
        link: &Link,
        timeout: Duration,
    ) -> Option<ClusterStep> {
        let (now, me) = (cx.instant(), cx.shared.me);
        let ChainMembers { serving, joins } = &link.members;
        if !serving.contains(&me) {
            return link.is_join_durable().then_some(ClusterStep::UseNew);
        }
        let exclude = |node| if *joins == Some(node) { ClusterStep::Abort } else { ClusterStep::Out { node } };
        let has_others = serving.len() > 1;
        if link.failing_since.is_some_and(|since| now >= since + timeout)
            || cx.shared.damaged_partitions.contains_key(&partition)
        {
            return has_others.then_some(ClusterStep::Out { node: me });
        }
        // A stopped process stays connected, so check for silence as well as unreachability.
        let has_failed = |node: &NodeId| {
            let since = [self.unreachable_since.get(node), self.unresponsive_heads.get(node).map(|(first, _)| first)];
            since.into_iter().flatten().any(|since| now >= *since + timeout)
        };
        if serving.iter().find(|node| !has_failed(node)) == Some(&me)
            && let Some(failed) = link.members.all().find(has_failed)
        {
            return Some(exclude(failed));
        }
        // The successor does not respond, although it may be connected.
        let next = link.members.successor(me).filter(|_| link.stored > link.committed);
        if let Some(next) = next.filter(|_| now >= link.successor_seen_at + timeout || is_slow(link, now, timeout)) {
            return Some(exclude(next));
        }
        let rejoin_request =
            self.rejoin_requests.get(&partition).filter(|_| joins.is_none() && serving.last() == Some(&me));
        let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
        let is_out = |node: NodeId| replicas.replica_on(node).is_some_and(|replica| !replica.counted);
        let (node, _) = *rejoin_request.filter(|(node, _)| is_out(*node) && !self.rejoin_backoff.contains_key(node))?;
        if replicas.stage() != Move::Settled {
            return None;
        }
        let others = replicas.old_replicas().map(|replica| replica.node).filter(|replica| *replica != node);
        Some(ClusterStep::WriteBoth { replicas: others.chain([node]).collect() })
    }
}

/// Returns whether the successor responds but takes far too long for an update. A silent one counts as failed instead,
/// and is readmitted as soon as it returns.
fn is_slow(link: &Link, now: Instant, timeout: Duration) -> bool {
    let is_lagging = link.successor_lag.is_some_and(|(_, since)| now >= since + times(timeout, SLOW_TIMEOUTS));
    is_lagging && now < link.successor_seen_at + timeout
}

fn times(duration: Duration, count: u64) -> Duration {
    Duration::from_micros(duration.as_micros() * count)
}
