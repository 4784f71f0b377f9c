//! Chain membership decisions: proposals to exclude failed members and to readmit recovered ones.
//!
//! A member that does not respond for an election timeout is excluded. The proposal comes from the first live serving
//! member, or from the predecessor whose updates go unanswered. A member that responds but takes far too long per
//! update is excluded too. Exclusions go through the Raft log ([`ClusterStep::Out`]), so two members that accuse each
//! other cannot both succeed, and the minority side of a network partition cannot exclude any member.

use super::Chain;
use super::join::half;
use super::link::Link;
use crate::cluster::{COUNTED_TOGETHER, ChainMembers, Change, PartitionChange, Stage as Move, Step as ClusterStep};
use crate::io::message::{Body, ChainMessage};
use crate::state::context::Context;
use crate::state::merkle::Place;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::NodeId;
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Maximum number of a member's partitions with a join in progress. Each join briefly delays that partition's updates.
const JOIN_TOGETHER: usize = 32;

/// The confirmation round used for liveness probes. Read rounds start at 1.
pub(super) const IS_THERE: u64 = 0;

/// A member that takes this many election timeouts for one update is excluded: 1.5 s by default.
const SLOW: u64 = 5;
/// A slow member is not readmitted for this many election timeouts: 30 s by default.
const SHUNNED_SLOW: u64 = 100;

impl Chain {
    /// Updates the set of unreachable members, and expires old rejoin requests, silent heads and backoffs.
    pub(super) fn note_who_is_away(&mut self, cx: &mut Context<'_>) {
        let members: BTreeSet<NodeId> =
            self.links.values().flat_map(|link| link.members.all().collect::<Vec<_>>()).collect();
        let liveness = &cx.shared.liveness;
        self.away.retain(|node, _| !liveness.reachable(*node) && members.contains(node));
        for node in members.into_iter().filter(|node| !liveness.reachable(*node)) {
            self.away.entry(node).or_insert(cx.now.monotonic);
        }
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        self.knocks.retain(|_, (_, heard)| now < *heard + resend + resend);
        self.mute.retain(|_, (_, last)| now < *last + resend + resend);
        self.shunned.retain(|_, until| now < *until);
    }

    /// Records that a head has not responded.
    pub(super) fn note_silence(&mut self, cx: &Context<'_>, head: NodeId) {
        let now = cx.instant();
        self.mute.entry(head).or_insert((now, now)).1 = now;
    }

    /// Probes the head when a non-member sends a confirmation request, which is how it reports that the head is silent.
    pub(super) fn hear_doubt(&mut self, cx: &mut Context<'_>, place: Place, from: NodeId) {
        let Some(link) = self.links.get(&place) else { return };
        let is_outside = link.members.all().all(|member| member != from);
        if let Some(head) = link.members.head().filter(|head| is_outside && *head != cx.shared.me) {
            sometimes!(cx, "chain: a non-member suspects the head");
            let question = ChainMessage::Confirm { of: link.of, round: IS_THERE };
            self.note_silence(cx, head);
            cx.send(head, Body::Chain(question));
        }
    }

    /// Resets failure detection if this node was itself paused, since it cannot tell how long the others took
    /// meanwhile.
    pub(super) fn note_delay(&mut self, cx: &mut Context<'_>) {
        let (now, patience) = (cx.instant(), cx.shared.config.election_timeout);
        if self.due.take().is_none_or(|due| now < due + Duration::from_micros(patience.as_micros() / 2)) {
            return;
        }
        sometimes!(cx, "chain: the local node was paused");
        self.mute.clear();
        self.away.values_mut().for_each(|since| *since = now);
        for link in self.links.values_mut() {
            (link.heard, link.lags) = (now, None);
        }
    }

    /// Returns the configuration change to propose, if any.
    pub(super) fn propose(&mut self, cx: &mut Context<'_>) -> Option<Change> {
        let (now, patience) = (cx.instant(), cx.shared.config.election_timeout);
        if patience == Duration::ZERO || self.proposed.is_some_and(|last| now < last + patience) {
            return None;
        }
        // A node that receives nothing sees all others as failed, and its proposals might still get through.
        let hears = now < cx.shared.liveness.last_word() + half(patience);
        let mut joining = self.links.values().filter(|link| link.members.joins.is_some()).count();
        let (mut steps, mut shunned) = (Vec::new(), Vec::new());
        for (&place, link) in &self.links {
            let step = match self.wanted(cx, place, link, patience) {
                Some(ClusterStep::Out { node }) if node != cx.shared.me && !hears => None,
                Some(ClusterStep::Abort) if !hears => None,
                Some(ClusterStep::WriteBoth { .. }) if joining >= JOIN_TOGETHER => None,
                step => step,
            };
            match (&step, link.members.joins) {
                (Some(ClusterStep::Abort), Some(node)) => shunned.push((node, 3)),
                // If readmitted soon, it would be just as slow.
                (Some(ClusterStep::Out { node }), _) if is_slow(link, now, patience) => {
                    sometimes!(cx, "chain: a member responds but is too slow");
                    shunned.push((*node, SHUNNED_SLOW));
                }
                _ => {}
            }
            joining += usize::from(matches!(step, Some(ClusterStep::WriteBoth { .. })));
            let (group, partition) = place;
            steps.extend(step.map(|step| PartitionChange { group, partition, step }));
        }
        steps.truncate(COUNTED_TOGETHER);
        self.shunned.extend(shunned.into_iter().map(|(node, spans)| (node, now + times(patience, spans))));
        if steps.is_empty() {
            return None;
        }
        self.proposed = Some(now);
        Some(Change::Partitions(steps))
    }

    fn wanted(&self, cx: &Context<'_>, place: Place, link: &Link, patience: Duration) -> Option<ClusterStep> {
        let (now, me) = (cx.instant(), cx.shared.me);
        let ChainMembers { serving, joins } = &link.members;
        if !serving.contains(&me) {
            return link.is_whole().then_some(ClusterStep::UseNew);
        }
        let without = |node| if *joins == Some(node) { ClusterStep::Abort } else { ClusterStep::Out { node } };
        let has_others = serving.len() > 1;
        if link.failing.is_some_and(|since| now >= since + patience) || cx.shared.lost.contains_key(&place) {
            return has_others.then_some(ClusterStep::Out { node: me });
        }
        // A stopped process stays connected, so check for silence as well as unreachability.
        let is_gone = |node: &NodeId| {
            let since = [self.away.get(node), self.mute.get(node).map(|(first, _)| first)];
            since.into_iter().flatten().any(|since| now >= *since + patience)
        };
        if serving.iter().find(|node| !is_gone(node)) == Some(&me)
            && let Some(gone) = link.members.all().find(is_gone)
        {
            return Some(without(gone));
        }
        // The successor does not respond, although it may be connected.
        let next = link.members.behind(me).filter(|_| link.stored > link.committed);
        if let Some(next) = next.filter(|_| now >= link.heard + patience || is_slow(link, now, patience)) {
            return Some(without(next));
        }
        let knocks = self.knocks.get(&place).filter(|_| joins.is_none() && serving.last() == Some(&me));
        let replicas = cx.shared.cluster.replicas(place.0, place.1);
        let is_out = |node: NodeId| replicas.home(node).is_some_and(|home| !home.counted);
        let (node, _) = *knocks.filter(|(node, _)| is_out(*node) && !self.shunned.contains_key(node))?;
        if replicas.stage() != Move::Settled {
            return None;
        }
        let others = replicas.old_homes().map(|home| home.node).filter(|home| *home != node);
        Some(ClusterStep::WriteBoth { homes: others.chain([node]).collect() })
    }
}

/// Returns whether the successor responds but takes far too long for an update. A silent one counts as failed instead,
/// and is readmitted as soon as it returns.
fn is_slow(link: &Link, now: Instant, patience: Duration) -> bool {
    let lags = link.lags.is_some_and(|(_, since)| now >= since + times(patience, SLOW));
    lags && now < link.heard + patience
}

fn times(span: Duration, count: u64) -> Duration {
    Duration::from_micros(span.as_micros() * count)
}

marks! {
    "chain: a member responds but is too slow",
    "chain: the local node was paused",
    "chain: a non-member suspects the head",
}
