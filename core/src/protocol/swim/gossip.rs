//! SWIM rumours: the latest rumour about each member, rumour precedence, and retransmit counts.
//!
//! Rumours about a node are ordered first by rank: the epoch in which its incarnation was admitted, its boot, and the
//! number of suspicions that this boot has refuted. A restart or a refutation therefore outranks every earlier rumour.
//! At equal rank, the worse state wins.

use crate::state::context::NodeState;
use crate::types::id::NodeId;
use crate::types::limits::Limit;
use crate::types::member_state::{MemberState, Rank, Rumour};
use crate::types::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Maximum number of confirmations that shorten a suspicion timeout. Each has less effect than the one before.
pub(super) const CONFIRMATIONS: usize = 3;
/// The remaining fraction, in thousandths, of the span between the shortest and the longest suspicion timeout, by
/// number of confirmations. It falls logarithmically.
const EXTRA_TIME_FRACTIONS: [u64; CONFIRMATIONS + 1] = [1_000, 500, 208, 0];
/// A rumour is retransmitted this many times, multiplied by one plus the decimal logarithm of the cluster size. With a
/// hundred members that each send it to eleven others, a member misses it about once in six hundred times.
const RETRANSMIT_FACTOR: u64 = 4;

/// The latest rumour about a node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct KnownRumour {
    pub(super) rank: Rank,
    pub(super) presence: MemberState,
    /// Number of times the rumour has been sent.
    transmit_count: u32,
}

/// When a suspicion started, and the nodes that have raised it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Suspicion {
    pub(super) since: Instant,
    accusers: BTreeSet<NodeId>,
    /// Number of times this node has probed the suspect since then.
    probe_count: u32,
}

impl Suspicion {
    pub(super) fn new(since: Instant, by: NodeId) -> Self {
        Self { since, accusers: BTreeSet::from([by]), probe_count: 0 }
    }

    /// Records an independent confirmation. Returns whether it shortens the timeout.
    fn confirm(&mut self, by: NodeId) -> bool {
        self.accusers.len() <= CONFIRMATIONS && self.accusers.insert(by)
    }

    /// Returns one of the accusers, rotating through them as `turn` increases.
    fn accuser(&self, turn: u32) -> NodeId {
        *self.accusers.iter().nth(turn as usize % self.accusers.len()).expect("a suspicion has at least one accuser")
    }

    /// Returns the remaining fraction, in thousandths, of the extra time that an unconfirmed suspicion gets.
    pub(super) fn extra_time_fraction(&self) -> u64 {
        EXTRA_TIME_FRACTIONS[(self.accusers.len() - 1).min(CONFIRMATIONS)]
    }
}

/// Returns the approximate decimal logarithm of the cluster size, in thousandths.
pub(super) fn log10_thousandths(members: usize) -> u64 {
    u64::from(members.max(1).ilog2()) * 301
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Rumours {
    known: BTreeMap<NodeId, KnownRumour>,
    /// Nodes whose rumours still have to be retransmitted.
    pending: BTreeSet<NodeId>,
    pub(super) suspects: BTreeMap<NodeId, Suspicion>,
}

impl Rumours {
    pub(super) fn get(&self, node: NodeId) -> KnownRumour {
        self.known.get(&node).copied().unwrap_or_default()
    }

    /// Applies a rumour. Returns whether it is newer than the known one.
    pub(super) fn learn(&mut self, rumour: Rumour) -> bool {
        let known = self.get(rumour.of);
        if (rumour.rank, rumour.presence) <= (known.rank, known.presence) {
            // The sender of a stale rumour has missed the newer one. Include that in the reply, even if its retransmit
            // limit was reached.
            if (rumour.rank, rumour.presence) < (known.rank, known.presence) {
                self.pending.insert(rumour.of);
            }
            return false;
        }
        self.publish(rumour);
        self.suspects.remove(&rumour.of);
        true
    }

    /// Records another accuser of a suspect. Returns whether the accuser is new and shortens the timeout.
    pub(super) fn confirm(&mut self, rumour: Rumour) -> bool {
        let known = self.get(rumour.of);
        let is_same = (rumour.rank, rumour.presence) == (known.rank, known.presence);
        let is_new = is_same && self.suspects.get_mut(&rumour.of).is_some_and(|suspicion| suspicion.confirm(rumour.by));
        if is_new {
            self.publish(rumour);
        }
        is_new
    }

    /// Stores a rumour and queues it for gossip, resetting its retransmit count.
    pub(super) fn publish(&mut self, Rumour { of, rank, presence, .. }: Rumour) {
        self.known.insert(of, KnownRumour { rank, presence, transmit_count: 0 });
        self.pending.insert(of);
    }

    /// Gossips a suspicion once more after the suspect missed another probe. If this node missed the rumour that the
    /// suspect is down, the reply will carry it.
    pub(super) fn repeat_suspicion(&mut self, node: NodeId) {
        if self.suspects.contains_key(&node) {
            self.pending.insert(node);
        }
    }

    /// Returns the next suspect to probe: the one probed least often since it was suspected, and among those the
    /// oldest.
    pub(super) fn next_suspect(&mut self) -> Option<NodeId> {
        let first = self.suspects.iter_mut().min_by_key(|(_, suspicion)| (suspicion.probe_count, suspicion.since));
        let (&node, suspicion) = first?;
        suspicion.probe_count += 1;
        Some(node)
    }

    /// Returns whether any rumour still has to be retransmitted.
    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Selects the rumours to piggyback on a message to `to`: first any accusation of `to` itself and this node's own
    /// refutation, then those sent least often.
    pub(super) fn select_for(&mut self, shared: &NodeState, to: NodeId) -> Vec<Rumour> {
        let (me, members) = (shared.me, shared.cluster.members_len());
        let accused = Some(to).filter(|&node| self.get(node).presence != MemberState::Alive);
        let mut candidates: Vec<(u32, NodeId)> =
            self.pending.iter().map(|&node| (self.known[&node].transmit_count, node)).collect();
        candidates.sort_unstable();
        // No other node can start a refutation, so it must not wait behind a burst of other rumours.
        let refutation = Some(me).filter(|me| self.pending.contains(me));
        let urgent = [accused, refutation];
        let others = candidates.into_iter().map(|(_, node)| node).filter(|&node| !urgent.contains(&Some(node)));
        let picked: Vec<NodeId> = shared.config.limits.take(Limit::Rumours, urgent.into_iter().flatten().chain(others));
        let retransmit_limit = RETRANSMIT_FACTOR * (1_000 + log10_thousandths(members)) / 1_000;
        let transmit = |of: NodeId| {
            let known = self.known.get_mut(&of).expect("a selected node has a rumour");
            known.transmit_count += 1;
            if u64::from(known.transmit_count) >= retransmit_limit {
                self.pending.remove(&of);
            }
            self.rumour_about(me, of)
        };
        picked.into_iter().map(transmit).collect()
    }

    /// Returns the current rumour about a node, without counting it as sent.
    pub(super) fn rumour_about(&self, me: NodeId, of: NodeId) -> Rumour {
        let KnownRumour { rank, presence, transmit_count } = self.get(of);
        let by = self.suspects.get(&of).map_or(me, |suspicion| suspicion.accuser(transmit_count));
        Rumour { of, rank, presence, by }
    }
}
