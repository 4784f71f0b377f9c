//! Raft on slow and faulty disks.
//!
//! A vote takes two writes in a row, and an entry is acknowledged only after one. On slow disks, fixed timeouts would end
//! every election and depose every leader. Elections therefore wait for the measured write time, and a follower answers
//! its leader while an entry is still being written.
//!
//! A leader with a faulty disk can still send heartbeats, but applies no change. It steps down if the others can do better.

use super::Raft;
use crate::io::message::{Body, ConfigLogMessage};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::NodeId;
use crate::types::time::{Duration, Instant};

/// A write matters to the timeouts of Raft from this fraction of the election timeout on, as a divisor.
const SLOW_WRITE_DIVISOR: u64 = 8;
/// The writes of a candidate and a voter, each of which may wait for another.
const WRITES_PER_ELECTION: u64 = 4;

impl Raft {
    /// Returns whether this node's disk is faulty, and a majority of the voters has better ones.
    pub(super) fn should_yield(&self, cx: &Context<'_>) -> bool {
        let shared = &*cx.shared;
        let is_better = |node| {
            node != shared.me && shared.reachability.is_healthy(node) && shared.faulty_disks.is_better_than_local(node)
        };
        shared.has_faulty_disk() && self.is_majority(shared, is_better)
    }

    /// Tells the leader at once that it is heard, if only a slow write of entries would hold up the reply. Returns
    /// whether it did. A voter with a faulty disk stays silent, so that it is replaced.
    pub(super) fn acknowledge_early(&self, cx: &mut Context<'_>, leader: NodeId, sent: Instant) -> bool {
        let is_held_up = !self.log.is_durable() && self.log.is_vote_durable() && slow_write_time(cx).is_some();
        // The answer promises not to vote for a while, so it must not overtake a vote.
        let has_vote =
            || self.deferred.iter().any(|(_, it)| matches!(it, ConfigLogMessage::Vote { is_given: true, .. }));
        if !is_held_up || has_vote() || cx.shared.has_faulty_disk() {
            return false;
        }
        sometimes!(cx, "follower: the leader is answered during a slow write");
        cx.send(leader, Body::ConfigLog(ConfigLogMessage::Heard { term: self.term(), sent }));
        true
    }
}

/// Returns the time that the disks add to an election.
pub(super) fn election_write_time(cx: &Context<'_>) -> Duration {
    // The last write may have met a hang of any length.
    let longest = cx.shared.config.request_timeout.times(2);
    slow_write_time(cx).map_or(Duration::ZERO, |time| time.min(longest).times(WRITES_PER_ELECTION))
}

fn slow_write_time(cx: &Context<'_>) -> Option<Duration> {
    let time = cx.shared.write_times.estimate(cx.instant());
    (time.times(SLOW_WRITE_DIVISOR) >= cx.shared.config.election_timeout).then_some(time)
}
