//! This node's view of which members are reachable. It guides routing and never affects correctness.
//!
//! If too many of a request's replicas are known to be unreachable, the request is not sent: it fails immediately, with
//! a definite outcome. Because the view may be stale, an occasional request is sent anyway as a probe. That
//! stops once the failure detector has declared those replicas down, because its pings notice their return.
//!
//! The transport reports peers that go silent or come back, and every message shows that its sender is reachable. A
//! member is assumed to be reachable unless known otherwise. No quorum, acknowledgement or version depends on this
//! view. A wrong view costs either a rejection that correctly says that nothing was done, or a timeout.
//!
//! State: the members that are silent, slow or down, and the last probe time of each partition (all empty while every
//! member is reachable); and the time of the last message from any peer.

use crate::cluster::quorum::{Tally, Verdict};
use crate::types::id::{NodeId, PartitionRef};
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Interval at which one request is sent to a partition although its replicas are unreachable. The delay is too short
/// for a person to notice, and 100 partitions cost at most 1,000 messages per second.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Reachability {
    silent: BTreeSet<NodeId>,
    /// Members that missed a request's deadline or were down, and have sent nothing since. They may be partitioned
    /// away, which the transport takes seconds to detect.
    slow: BTreeSet<NodeId>,
    /// Members that the failure detector has declared down. They may be connected and still not respond.
    down: BTreeSet<NodeId>,
    /// The time of the last probe request to each partition with unreachable replicas.
    last_probe: BTreeMap<PartitionRef, Instant>,
    last_message_at: Instant,
}

impl Reachability {
    /// Records that the transport has lost contact with a member.
    pub(super) fn mark_unreachable(&mut self, member: NodeId) {
        self.silent.insert(member);
    }

    /// Records that a member did not respond in time.
    pub(super) fn mark_slow(&mut self, member: NodeId) {
        self.slow.insert(member);
    }

    /// Records a message from a member.
    pub(super) fn on_message(&mut self, member: NodeId, now: Instant) {
        self.last_message_at = now;
        self.mark_reachable(member);
    }

    /// Returns the time of the last message from any peer. A node that receives nothing cannot tell which peers are up.
    pub(super) fn last_message_at(&self) -> Instant {
        self.last_message_at
    }

    /// Records evidence that a member is reachable.
    pub(super) fn mark_reachable(&mut self, member: NodeId) {
        if !self.slow.is_empty() {
            self.slow.remove(&member);
        }
        if !self.silent.is_empty() && self.silent.remove(&member) {
            // Partitions that were unreachable may be reachable now.
            self.last_probe.clear();
        }
    }

    /// Records that the failure detector has declared a member down, or alive again. A refuted suspicion changes
    /// nothing: it shows that the member runs, not that this node's link to it works.
    pub(super) fn on_member_state(&mut self, member: NodeId, is_down: bool) {
        if is_down {
            self.mark_unreachable(member);
            self.down.insert(member);
        } else if self.down.remove(&member) {
            self.mark_reachable(member);
            // The news may have come through others, so other members are preferred until this one sends something.
            self.mark_slow(member);
        }
    }

    /// Returns whether a member is reachable and not declared down, as a node chosen to hold data should be.
    pub(super) fn is_healthy(&self, member: NodeId) -> bool {
        self.is_reachable(member) && !self.down.contains(&member)
    }

    /// Returns the members that the failure detector has declared down.
    pub(super) fn down_members(&self) -> impl Iterator<Item = NodeId> {
        self.down.iter().copied()
    }

    /// Returns 0 for a responsive member, 1 for a slow one and 2 for an unreachable one. Callers that must pick a
    /// member prefer the lowest.
    pub(super) fn suspicion(&self, member: NodeId) -> u8 {
        if !self.is_reachable(member) { 2 } else { u8::from(self.slow.contains(&member)) }
    }

    /// Returns whether a member is assumed to be reachable.
    pub(super) fn is_reachable(&self, member: NodeId) -> bool {
        !self.silent.contains(&member)
    }

    /// Checks whether enough of a partition's replicas are reachable to send a request. If not, returns how many could
    /// respond and how many must. One request per `PROBE_INTERVAL` passes regardless, unless too many replicas have
    /// been declared down.
    pub(super) fn check_quorum_reachable(
        &mut self,
        partition: PartitionRef,
        tally: impl FnOnce() -> Tally,
        is_connected: impl Fn(NodeId) -> bool,
        now: Instant,
    ) -> Result<(), (u8, u8)> {
        if self.silent.is_empty() {
            return Ok(());
        }
        let mut tally = tally();
        if ack_all(&mut tally, |node| self.may_answer(node, &is_connected)) == Verdict::Reached {
            return Ok(());
        }
        let progress = tally.progress();
        if ack_all(&mut tally, |node| !self.down.contains(&node)) != Verdict::Reached {
            return Err(progress);
        }
        match self.last_probe.get(&partition) {
            Some(&last) if now < last + PROBE_INTERVAL => Err(progress),
            Some(_) | None => {
                self.last_probe.insert(partition, now);
                Ok(())
            }
        }
    }

    /// Like [`Self::check_quorum_reachable`], without probes. The `disconnected` members do not count, even if their
    /// messages arrive.
    pub(super) fn check_quorum_connected(
        &self,
        mut tally: Tally,
        is_connected: impl Fn(NodeId) -> bool,
        disconnected: &BTreeSet<NodeId>,
    ) -> Result<(), (u8, u8)> {
        let may_answer = |node| self.may_answer(node, &is_connected) && !disconnected.contains(&node);
        let is_lacking = tally.missing().any(|node| !may_answer(node));
        if is_lacking && ack_all(&mut tally, may_answer) != Verdict::Reached { Err(tally.progress()) } else { Ok(()) }
    }

    /// A member that answers this node's heartbeats may have been declared down by others, which could not reach it.
    fn may_answer(&self, member: NodeId, is_connected: impl Fn(NodeId) -> bool) -> bool {
        self.is_reachable(member) || self.down.contains(&member) && is_connected(member)
    }
}

/// Counts an acknowledgement from each missing replica that satisfies the predicate.
fn ack_all(tally: &mut Tally, may_answer: impl Fn(NodeId) -> bool) -> Verdict {
    let nodes: Vec<NodeId> = tally.missing().filter(|&node| may_answer(node)).collect();
    nodes.into_iter().fold(tally.verdict(), |_, node| tally.ack(node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuted_suspicion_does_not_restore_a_cut_link() {
        let (mut reachability, member) = (Reachability::default(), NodeId(2));
        reachability.mark_unreachable(member);
        reachability.on_member_state(member, false);
        assert!(!reachability.is_reachable(member));
        reachability.on_member_state(member, true);
        reachability.on_member_state(member, false);
        assert!(reachability.is_healthy(member));
        assert_eq!(reachability.suspicion(member), 1);
        reachability.on_message(member, Instant::ZERO);
        assert_eq!(reachability.suspicion(member), 0);
    }
}
