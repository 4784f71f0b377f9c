//! Chain membership decisions: proposals to exclude failed members and to readmit recovered ones.
//!
//! A member that does not respond for an election timeout, or longer across a slow link, is excluded. The proposal
//! comes from the first live serving member, or from the predecessor whose updates go unanswered. Any member that has
//! lost only one other proposes it too, a little later: the link between the two may be cut, and the other end may not
//! reach the Raft leader. A member that responds but takes far too long per update is excluded too. Exclusions go
//! through the Raft log ([`ClusterStep::Out`]), so two members that accuse each other cannot both succeed, and the
//! minority side of a network partition cannot exclude any member.

use super::Chain;
use super::full_disk::is_full;
use super::half_failed::{has_wrong_head_clock, is_kept_out_by_link, must_leave, must_not_blame};
use super::link::{Link, LinkState};
use super::members_min::{can_spare_slow_member, is_short};
use super::timing::{SuccessorTimeouts, half};
use crate::cluster::{ChainMembers, Change, PartitionChange, Stage as Move, Step as ClusterStep};
use crate::io::message::ChainId;
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::limits::Limit;
use crate::types::time::Duration;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// A member that takes this many silence timeouts and local write times for one update is excluded: 1.5 s by default.
const SLOW_TIMEOUTS: u64 = 5;
/// The election timeouts after which a join is tried again: one that has failed, and one that has lacked space.
const JOIN_BACKOFF_TIMEOUTS: u64 = 3;
const FULL_BACKOFF_TIMEOUTS: u64 = 100;

impl Chain {
    /// Updates the unreachable and the silent members, given the `bytes` in transit, and expires old rejoin requests.
    pub(super) fn refresh_failure_state(&mut self, cx: &mut Context<'_>, bytes: usize) {
        let members: BTreeMap<NodeId, ChainId> =
            self.links.values().flat_map(|link| link.members.all().map(|member| (member, link.chain))).collect();
        let health = &cx.shared.health;
        self.unreachable_since.retain(|node, _| !health.is_reachable(*node) && members.contains_key(node));
        for &node in members.keys().filter(|node| !health.is_reachable(**node)) {
            self.unreachable_since.entry(node).or_insert(cx.now.monotonic);
        }
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        self.rejoin_requests.retain(|_, (_, requested_at)| now < *requested_at + resend + resend);
        self.rejoin_backoff.retain(|_, until| now < *until);
        self.refresh_contacts(cx, &members, bytes);
    }

    /// Resets failure detection if this node was itself paused, since it cannot tell how long the others took
    /// meanwhile.
    pub(super) fn detect_local_pause(&mut self, cx: &mut Context<'_>) {
        let (now, timeout) = (cx.instant(), cx.shared.config.election_timeout);
        if self.next_check_at.take().is_none_or(|due| now < due + Duration::from_micros(timeout.as_micros() / 2)) {
            return;
        }
        sometimes!(cx, "chain: the local node was paused");
        self.reset_silence();
        self.unreachable_since.values_mut().for_each(|since| *since = now);
        for link in self.links.values_mut() {
            (link.successor_seen_at, link.flow.successor_lag) = (now, None);
        }
    }

    /// Returns the configuration change to propose, if any.
    pub(super) fn propose(&mut self, cx: &mut Context<'_>) -> Option<Change> {
        let (now, timeout) = (cx.instant(), cx.shared.config.election_timeout);
        if timeout == Duration::ZERO || self.last_proposed_at.is_some_and(|last| now < last + timeout) {
            return None;
        }
        // A node that receives nothing sees all others as failed, and its proposals might still get through. The
        // only voter need not hold back, because the others cannot exclude it.
        let is_only_voter = matches!(cx.shared.cluster.voters(), [only] if only.node == cx.shared.me);
        let may_exclude = is_only_voter || now < cx.shared.health.last_message_at() + half(timeout);
        let mut joining = self.joins();
        let (mut steps, mut backoffs) = (Vec::new(), Vec::new());
        for (&partition_ref, link) in &self.links {
            let step = match self.desired_step(cx, partition_ref, link, timeout) {
                Some(ClusterStep::Out { node }) if node != cx.shared.me && !may_exclude => None,
                Some(ClusterStep::Abort) if !may_exclude => None,
                Some(ClusterStep::WriteBoth { .. })
                    if cx.shared.config.limits.is_reached(Limit::ConcurrentJoins, joining) =>
                {
                    None
                }
                step => step,
            };
            match (&step, link.members.joins) {
                // It has missed values, and has no space for them.
                (Some(ClusterStep::Abort), Some(node)) if node == cx.shared.me && is_full(cx) => {
                    backoffs.push((node, FULL_BACKOFF_TIMEOUTS))
                }
                (Some(ClusterStep::Abort), Some(node)) => backoffs.push((node, JOIN_BACKOFF_TIMEOUTS)),
                (Some(ClusterStep::Out { node }), _)
                    if is_slow(cx, link) && link.members.successor(cx.shared.me) == Some(*node) =>
                {
                    sometimes!(cx, "chain: a member responds but is too slow");
                    cx.shared.health.on_chain_held_up(*node, now);
                }
                _ => {}
            }
            joining += usize::from(matches!(step, Some(ClusterStep::WriteBoth { .. })));
            let PartitionRef { group, id: partition } = partition_ref;
            steps.extend(step.map(|step| PartitionChange { group, partition, step }));
        }
        steps.truncate(cx.shared.config.limits.cap(Limit::ChangePartitions, steps.len()));
        for (node, timeouts) in backoffs {
            self.rejoin_backoff.insert(node, now + timeout.times(timeouts));
        }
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
            // Every update waits for a joiner.
            if is_full(cx) && link.failing_since.is_some() || blocks_other_joiner(cx, partition, link) {
                return Some(ClusterStep::Abort);
            }
            return link.is_join_durable().then_some(ClusterStep::UseNew);
        }
        if link.failing_since.is_some_and(|since| now >= since + timeout || is_full(cx))
            || cx.shared.must_rebuild(partition)
            || has_wrong_head_clock(cx, partition, link)
            || link.is_head_behind(me)
        {
            return (serving.len() > 1).then_some(ClusterStep::Out { node: me });
        }
        if let Some(node) = self.member_to_exclude(cx, partition, link, timeout) {
            return Some(if *joins == Some(node) { ClusterStep::Abort } else { ClusterStep::Out { node } });
        }
        if link.flow.is_reordering {
            let is_drained = link.stage == LinkState::Open && link.committed == link.last_sequence();
            return (is_drained && link.members.head() == Some(me)).then_some(ClusterStep::UseNew);
        }
        let rejoin_request =
            self.rejoin_requests.get(&partition).filter(|_| joins.is_none() && serving.last() == Some(&me));
        let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
        let is_out = |node: NodeId| replicas.replica_on(node).is_some_and(|replica| !replica.counted);
        let is_welcome = |node: NodeId| {
            !must_leave(cx, partition, node)
                && !is_kept_out_by_link(cx, partition, node)
                && (!self.is_backing_off(cx, node) || is_short(cx, partition))
        };
        let (node, _) = *rejoin_request.filter(|(node, _)| is_out(*node) && is_welcome(*node))?;
        if replicas.stage() != Move::Settled {
            return None;
        }
        let others = replicas.old_replicas().map(|replica| replica.node).filter(|replica| *replica != node);
        Some(ClusterStep::WriteBoth { replicas: others.chain([node]).collect() })
    }

    /// Returns another member whose exclusion this serving one should propose.
    fn member_to_exclude(
        &self,
        cx: &Context<'_>,
        partition: PartitionRef,
        link: &Link,
        timeout: Duration,
    ) -> Option<NodeId> {
        let (now, me, serving) = (cx.instant(), cx.shared.me, &link.members.serving);
        if must_not_blame(cx.shared, serving) {
            // An aborted join costs the chain no member.
            return link.members.joins.filter(|joiner| must_leave(cx, partition, *joiner));
        }
        if let Some(member) = link.members.all().find(|member| must_leave(cx, partition, *member)) {
            return Some(member);
        }
        // A slow member can seem silent, and the chain may not be able to spare it.
        let can_spare = can_spare_slow_member(cx, partition);
        let grace = |node: NodeId| {
            if can_spare || link.members.joins == Some(node) {
                Duration::ZERO
            } else {
                cx.shared.health.reply_delay(node)
            }
        };
        // A stopped process stays connected, so check for silence as well as unreachability.
        let has_failed = |node: &NodeId| {
            self.unreachable_since.get(node).is_some_and(|since| now >= *since + timeout)
                || self.has_stayed_silent(cx, *node, grace(*node))
        };
        let is_judge = |node: &&NodeId| !has_failed(node) && (**node == me || cx.shared.health.is_preferred(**node));
        if serving.iter().find(is_judge) == Some(&me)
            && let Some(failed) = link.members.all().find(has_failed)
        {
            return Some(failed);
        }
        // A member that has lost several others is more likely to be the faulty one.
        if let Some(failed) = link.members.all().find(|node| self.has_stayed_silent(cx, *node, timeout + grace(*node)))
            && link.members.all().filter(has_failed).count() == 1
        {
            return Some(failed);
        }
        // The successor does not respond, although it may be connected.
        let is_waiting =
            link.stored > link.committed && !matches!(link.stage, LinkState::Verifying | LinkState::Comparing(_));
        let next = link.members.successor(me).filter(|_| is_waiting);
        next.filter(|next| {
            is_silent(cx, link, grace(*next)) || is_slow(cx, link) && (can_spare || link.members.joins == Some(*next))
        })
    }
}

/// Returns whether a joiner cannot load its rows while another replica waits for its turn. A chain that is too short
/// sends no updates, so no member would notice.
fn blocks_other_joiner(cx: &Context<'_>, partition: PartitionRef, link: &Link) -> bool {
    let mut replicas = cx.shared.cluster.replicas(partition.group, partition.id).old_replicas();
    link.stage == LinkState::Damaged && replicas.any(|replica| !replica.counted && replica.node != cx.shared.me)
}

/// Returns whether the successor responds but takes far too long for an update. A silent one counts as failed instead,
/// and is readmitted as soon as it returns.
fn is_slow(cx: &Context<'_>, link: &Link) -> bool {
    let Some((_, since)) = link.flow.successor_lag else { return false };
    let allowed = (SuccessorTimeouts::of(cx, link).silence + link.flow.write_time).times(SLOW_TIMEOUTS);
    cx.instant() >= since + allowed && !is_silent(cx, link, Duration::ZERO)
}

fn is_silent(cx: &Context<'_>, link: &Link, grace: Duration) -> bool {
    cx.instant() >= link.successor_seen_at + SuccessorTimeouts::of(cx, link).silence + grace
}
