//! Raft with slow disks and links.
//!
//! A vote takes a round trip and two writes in a row, and an entry is acknowledged only after a write. Fixed timeouts would
//! end every election and depose every leader that depends on a slow voter. Elections therefore wait for the measured
//! times of the fastest majority, and a follower answers its leader while an entry is still being written.
//!
//! A leader with a faulty disk can still send heartbeats, but applies changes late or never. It steps down if the others can
//! do better. A leader behind a slow link cannot tell that the fault is its own, so its followers stop listening to it.

use super::Raft;
use crate::io::message::{Body, ConfigLogMessage};
use crate::state::context::Context;
use crate::state::health::WRITES_PER_CHANGE;
use crate::types::coverage::sometimes;
use crate::types::id::NodeId;
use crate::types::time::{Duration, Instant};
use alloc::vec::Vec;

/// A write matters to the timeouts of Raft from this fraction of the election timeout on, as a divisor.
const SLOW_WRITE_DIVISOR: u64 = 8;

impl Raft {
    /// Returns whether this node's disk is faulty, and a majority of the voters has better ones.
    pub(super) fn should_yield(&self, cx: &Context<'_>) -> bool {
        let shared = &*cx.shared;
        let is_better = |node| node != shared.me && shared.health.is_up(node) && shared.health.has_better_disk(node);
        shared.health.is_own_disk_faulty() && self.is_majority(shared, is_better)
    }

    /// Returns whether a message is from a leader or candidate behind a slow link, and the other voters can do without it.
    pub(super) fn ignores_slow_sender(&self, cx: &mut Context<'_>, from: NodeId, message: &ConfigLogMessage) -> bool {
        use ConfigLogMessage::{Append, Heartbeat, RequestVote};
        let shared = &*cx.shared;
        let is_fast = |node| {
            let is_known = shared.accepted_peers.contains_key(&node) && shared.health.is_up(node);
            (node == shared.me || is_known) && shared.health.is_preferred(node) && shared.health.can_store(node)
        };
        let is_ignored = shared.health.is_link_slow(from)
            && matches!(message, Append { .. } | Heartbeat { .. } | RequestVote { .. })
            && self.is_majority(shared, is_fast);
        sometimes!(cx, is_ignored, "follower: a leader or candidate behind a slow link is ignored");
        is_ignored
    }

    /// Returns the time that slow disks and links add to an election. A slow voter that is not needed adds none.
    pub(super) fn election_delay(&self, cx: &Context<'_>) -> Duration {
        let shared = &*cx.shared;
        let can_vote = |node: &NodeId| shared.health.can_vote(*node);
        let voters = self.voters(shared);
        let mut delays: Vec<Duration> = voters
            .iter()
            .map(|voter| voter.node)
            .filter(can_vote)
            .map(|node| shared.health.reply_delay(node))
            .collect();
        delays.sort_unstable();

        // The last write may have met a hang of any length.
        let own = slow_write_time(cx).unwrap_or_default().min(shared.config.request_timeout.times(2));
        own.times(WRITES_PER_CHANGE).max(delays.get(voters.len() / 2).copied().unwrap_or_default())
    }

    /// Tells the leader at once that it is heard, if only a slow write of entries would hold up the reply. Returns
    /// whether it did. A voter with a broken disk stays silent, so that it is replaced.
    pub(super) fn acknowledge_early(&self, cx: &mut Context<'_>, leader: NodeId, sent: Instant) -> bool {
        let is_held_up = !self.log.is_durable() && self.log.is_vote_durable() && slow_write_time(cx).is_some();
        // The answer promises not to vote for a while, so it must not overtake a vote.
        let has_vote =
            || self.deferred.iter().any(|(_, it)| matches!(it, ConfigLogMessage::Vote { is_given: true, .. }));
        if !is_held_up || has_vote() || cx.shared.health.is_own_disk_faulty() && cx.shared.health.is_own_disk_broken() {
            return false;
        }
        sometimes!(cx, "follower: the leader is answered during a slow write");
        cx.send(leader, Body::ConfigLog(ConfigLogMessage::Heard { term: self.term(), sent }));
        true
    }
}

fn slow_write_time(cx: &Context<'_>) -> Option<Duration> {
    let time = cx.shared.health.write_time(cx.instant());
    (time.times(SLOW_WRITE_DIVISOR) >= cx.shared.config.election_timeout).then_some(time)
}
