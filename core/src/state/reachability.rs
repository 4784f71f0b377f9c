//! This node's view of which members are reachable. It guides routing and never affects correctness.
//!
//! If too many of a request's replicas are known to be unreachable, the request is not sent: it fails immediately, with
//! a definite outcome. Because the view may be stale, an occasional request is sent anyway as a probe.
//!
//! The transport reports peers that go silent or come back, and every message shows that its sender is reachable. A
//! member is assumed to be reachable unless known otherwise. No quorum, acknowledgement or version depends on this
//! view. A wrong view costs either a rejection that correctly says that nothing was done, or a timeout.
//!
//! State: the members that are silent, slow or down, and the last probe time of each partition (all empty while every
//! member is reachable); and the time of the last message from any peer.

use crate::cluster::quorum::{Tally, Verdict};
use crate::types::id::{GroupId, NodeId, PartitionId};
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Interval at which one request is sent to a partition although its replicas are unreachable. The delay is too short
/// for a person to notice, and 100 partitions cost at most 1,000 messages per second.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Liveness {
    silent: BTreeSet<NodeId>,
    /// Members that missed a request's deadline and have sent nothing since. They may be partitioned away, which the
    /// transport takes seconds to detect.
    late: BTreeSet<NodeId>,
    /// Members that the failure detector has declared down. They may be connected and still not respond.
    down: BTreeSet<NodeId>,
    /// The time of the last probe request to each partition with unreachable replicas.
    probed: BTreeMap<(GroupId, PartitionId), Instant>,
    last_word: Instant,
}

impl Liveness {
    /// Records that the transport has lost contact with a member.
    pub(crate) fn lost(&mut self, member: NodeId) {
        self.silent.insert(member);
    }

    /// Records that a member did not respond in time.
    pub(crate) fn late(&mut self, member: NodeId) {
        self.late.insert(member);
    }

    /// Records a message from a member.
    pub(crate) fn spoke(&mut self, member: NodeId, now: Instant) {
        self.last_word = now;
        self.heard(member);
    }

    /// Returns the time of the last message from any peer. A node that receives nothing cannot tell which peers are up.
    pub(crate) fn last_word(&self) -> Instant {
        self.last_word
    }

    /// Records evidence that a member is reachable.
    pub(crate) fn heard(&mut self, member: NodeId) {
        if !self.late.is_empty() {
            self.late.remove(&member);
        }
        if !self.silent.is_empty() && self.silent.remove(&member) {
            // Partitions that were unreachable may be reachable now.
            self.probed.clear();
        }
    }

    /// Records that the failure detector has declared a member down, or alive again.
    pub(crate) fn found(&mut self, member: NodeId, is_down: bool) {
        if is_down {
            self.lost(member);
            self.down.insert(member);
        } else {
            self.heard(member);
            self.down.remove(&member);
        }
    }

    /// Returns whether a member is reachable and not declared down, as a node chosen to hold data should be.
    pub(crate) fn does_its_work(&self, member: NodeId) -> bool {
        self.reachable(member) && !self.down.contains(&member)
    }

    /// Returns 0 for a responsive member, 1 for a slow one and 2 for an unreachable one. Callers that must pick a
    /// member prefer the lowest.
    pub(crate) fn doubt(&self, member: NodeId) -> u8 {
        if !self.reachable(member) { 2 } else { u8::from(self.late.contains(&member)) }
    }

    /// Returns whether a member is assumed to be reachable.
    pub(crate) fn reachable(&self, member: NodeId) -> bool {
        !self.silent.contains(&member)
    }

    /// Checks whether enough of a partition's replicas are reachable to send a request. If not, returns how many could
    /// respond and how many must. One request per `PROBE_INTERVAL` passes regardless.
    pub(crate) fn worth_asking(
        &mut self,
        place: (GroupId, PartitionId),
        tally: impl FnOnce() -> Tally,
        now: Instant,
    ) -> Result<(), (u8, u8)> {
        if self.silent.is_empty() {
            return Ok(());
        }
        let mut tally = tally();
        let there: Vec<NodeId> = tally.missing().filter(|&node| self.reachable(node)).collect();
        if there.into_iter().fold(tally.verdict(), |_, home| tally.ack(home)) == Verdict::Reached {
            return Ok(());
        }
        match self.probed.get(&place) {
            Some(&last) if now < last + PROBE_INTERVAL => Err(tally.progress()),
            Some(_) | None => {
                self.probed.insert(place, now);
                Ok(())
            }
        }
    }
}
