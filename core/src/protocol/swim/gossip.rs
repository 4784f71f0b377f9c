//! SWIM rumours: the latest rumour about each member, rumour precedence, and retransmit counts.
//!
//! Rumours about a node are ordered first by rank: the epoch in which its incarnation was admitted, its boot, and the
//! number of suspicions that this boot has refuted. A restart or a refutation therefore outranks every earlier rumour.
//! At equal rank, the worse state wins.

use crate::types::id::NodeId;
use crate::types::member_state::{Presence, Rank, Rumour};
use crate::types::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Maximum number of confirmations that shorten a suspicion timeout. Each has less effect than the one before.
pub(super) const CONFIRMATIONS: usize = 3;
/// The remaining fraction, in thousandths, of the span between the shortest and the longest suspicion timeout, by
/// number of confirmations. It falls logarithmically.
const SHARES: [u64; CONFIRMATIONS + 1] = [1_000, 500, 208, 0];
/// Maximum number of rumours piggybacked on one ping or ack.
const TOLD_TOGETHER: usize = 16;
/// A rumour is retransmitted this many times, multiplied by one plus the decimal logarithm of the cluster size. With a
/// hundred members that each send it to eleven others, a member misses it about once in six hundred times.
const TOLD_TIMES: u64 = 4;

/// The latest rumour about a node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Known {
    pub(super) rank: Rank,
    pub(super) presence: Presence,
    /// Number of times the rumour has been sent.
    told: u32,
}

/// When a suspicion started, and the nodes that have raised it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Suspicion {
    pub(super) since: Instant,
    by: BTreeSet<NodeId>,
    /// Number of times this node has probed the suspect since then.
    asked: u32,
}

impl Suspicion {
    pub(super) fn new(since: Instant, by: NodeId) -> Self {
        Self { since, by: BTreeSet::from([by]), asked: 0 }
    }

    /// Records an independent confirmation. Returns whether it shortens the timeout.
    fn confirm(&mut self, by: NodeId) -> bool {
        self.by.len() <= CONFIRMATIONS && self.by.insert(by)
    }

    /// Returns one of the accusers, rotating through them as `turn` increases.
    fn named(&self, turn: u32) -> NodeId {
        *self.by.iter().nth(turn as usize % self.by.len()).expect("a suspicion has at least one accuser")
    }

    /// Returns the remaining fraction, in thousandths, of the extra time that an unconfirmed suspicion gets.
    pub(super) fn share(&self) -> u64 {
        SHARES[(self.by.len() - 1).min(CONFIRMATIONS)]
    }
}

/// Returns the approximate decimal logarithm of the cluster size, in thousandths.
pub(super) fn magnitude(members: usize) -> u64 {
    u64::from(members.max(1).ilog2()) * 301
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Rumours {
    known: BTreeMap<NodeId, Known>,
    /// Nodes whose rumours still have to be retransmitted.
    fresh: BTreeSet<NodeId>,
    pub(super) suspects: BTreeMap<NodeId, Suspicion>,
}

impl Rumours {
    pub(super) fn of(&self, node: NodeId) -> Known {
        self.known.get(&node).copied().unwrap_or_default()
    }

    /// Applies a rumour. Returns whether it is newer than the known one.
    pub(super) fn learn(&mut self, rumour: Rumour) -> bool {
        let known = self.of(rumour.of);
        if (rumour.rank, rumour.presence) <= (known.rank, known.presence) {
            // The sender of a stale rumour has missed the newer one. Include that in the reply, even if its retransmit
            // limit was reached.
            if (rumour.rank, rumour.presence) < (known.rank, known.presence) {
                self.fresh.insert(rumour.of);
            }
            return false;
        }
        self.say(rumour);
        self.suspects.remove(&rumour.of);
        true
    }

    /// Records another accuser of a suspect. Returns whether the accuser is new and shortens the timeout.
    pub(super) fn confirm(&mut self, rumour: Rumour) -> bool {
        let known = self.of(rumour.of);
        let is_same = (rumour.rank, rumour.presence) == (known.rank, known.presence);
        let is_news =
            is_same && self.suspects.get_mut(&rumour.of).is_some_and(|suspicion| suspicion.confirm(rumour.by));
        if is_news {
            self.say(rumour);
        }
        is_news
    }

    /// Stores a rumour and queues it for gossip, resetting its retransmit count.
    pub(super) fn say(&mut self, Rumour { of, rank, presence, .. }: Rumour) {
        self.known.insert(of, Known { rank, presence, told: 0 });
        self.fresh.insert(of);
    }

    /// Gossips a suspicion once more after the suspect missed another probe. If this node missed the rumour that the
    /// suspect is down, the reply will carry it.
    pub(super) fn still_suspects(&mut self, node: NodeId) {
        if self.suspects.contains_key(&node) {
            self.fresh.insert(node);
        }
    }

    /// Returns the next suspect to probe: the one probed least often since it was suspected, and among those the
    /// oldest.
    pub(super) fn next_suspect(&mut self) -> Option<NodeId> {
        let first = self.suspects.iter_mut().min_by_key(|(_, suspicion)| (suspicion.asked, suspicion.since));
        let (&node, suspicion) = first?;
        suspicion.asked += 1;
        Some(node)
    }

    /// Returns whether any rumour still has to be retransmitted.
    pub(super) fn has_news(&self) -> bool {
        !self.fresh.is_empty()
    }

    /// Selects the rumours to piggyback on a message to `to`: first any accusation of `to` itself, then those sent
    /// least often.
    pub(super) fn pick(&mut self, me: NodeId, members: usize, to: NodeId) -> Vec<Rumour> {
        let accused = Some(to).filter(|&node| self.of(node).presence != Presence::Alive);
        let mut fresh: Vec<(u32, NodeId)> = self.fresh.iter().map(|&node| (self.known[&node].told, node)).collect();
        fresh.sort_unstable();
        let others = fresh.into_iter().map(|(_, node)| node).filter(|&node| Some(node) != accused);
        let picked: Vec<NodeId> = accused.into_iter().chain(others).take(TOLD_TOGETHER).collect();
        let enough = TOLD_TIMES * (1_000 + magnitude(members)) / 1_000;
        let tell = |of: NodeId| {
            let known = self.known.get_mut(&of).expect("a selected node has a rumour");
            known.told += 1;
            if u64::from(known.told) >= enough {
                self.fresh.remove(&of);
            }
            self.word(me, of)
        };
        picked.into_iter().map(tell).collect()
    }

    /// Returns the current rumour about a node, without counting it as sent.
    pub(super) fn word(&self, me: NodeId, of: NodeId) -> Rumour {
        let Known { rank, presence, told } = self.of(of);
        let by = self.suspects.get(&of).map_or(me, |suspicion| suspicion.named(told));
        Rumour { of, rank, presence, by }
    }
}
