//! What is said of whom, which word is newer, and how often it is passed on.
//!
//! Words about a node compare by its rank first: by its life, its boot, and how often that boot has denied that it is gone. So who
//! has restarted, or denied something, outranks whatever was said of him before; of one rank the worse word holds.

use crate::types::id::NodeId;
use crate::types::member_state::{Presence, Rank, Rumour};
use crate::types::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Others who shorten the time of a suspect, each by less.
pub(super) const CONFIRMATIONS: usize = 3;
/// What is left of the longest time beyond the shortest, in thousandths: the logarithm of how many suspect him.
const SHARES: [u64; CONFIRMATIONS + 1] = [1_000, 500, 208, 0];
/// So many words travel on a question or an answer.
const TOLD_TOGETHER: usize = 16;
/// How often a word is passed on, for each power of ten of members and once more: of a hundred members who each tell eleven others
/// one misses it in six hundred times.
const TOLD_TIMES: u64 = 4;

/// What is known of a node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Known {
    pub(super) rank: Rank,
    pub(super) presence: Presence,
    /// How often that was passed on.
    told: u32,
}

/// Since when a node is suspected, and by whom.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Suspicion {
    pub(super) since: Instant,
    by: BTreeSet<NodeId>,
    /// How often this node has asked him since.
    asked: u32,
}

impl Suspicion {
    pub(super) fn new(since: Instant, by: NodeId) -> Self {
        Self { since, by: BTreeSet::from([by]), asked: 0 }
    }

    /// Somebody has found it out as well. True if that shortens the time.
    fn confirm(&mut self, by: NodeId) -> bool {
        self.by.len() <= CONFIRMATIONS && self.by.insert(by)
    }

    /// One of those who suspect him, each in turn.
    fn named(&self, turn: u32) -> NodeId {
        *self.by.iter().nth(turn as usize % self.by.len()).expect("somebody suspects him")
    }

    /// How much of the time is left that a suspect gets while nobody else suspects him, in thousandths.
    pub(super) fn share(&self) -> u64 {
        SHARES[(self.by.len() - 1).min(CONFIRMATIONS)]
    }
}

/// The decimal logarithm of how many members there are, in thousandths.
pub(super) fn magnitude(members: usize) -> u64 {
    u64::from(members.max(1).ilog2()) * 301
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Rumours {
    known: BTreeMap<NodeId, Known>,
    /// Those that were not passed on often enough yet.
    fresh: BTreeSet<NodeId>,
    pub(super) suspects: BTreeMap<NodeId, Suspicion>,
}

impl Rumours {
    pub(super) fn of(&self, node: NodeId) -> Known {
        self.known.get(&node).copied().unwrap_or_default()
    }

    /// Takes in a word. True if it is newer than what was known.
    pub(super) fn learn(&mut self, rumour: Rumour) -> bool {
        let known = self.of(rumour.of);
        if (rumour.rank, rumour.presence) <= (known.rank, known.presence) {
            // Whoever says something old has not heard what is newer: the answer to him tells that, however often it was told.
            if (rumour.rank, rumour.presence) < (known.rank, known.presence) {
                self.fresh.insert(rumour.of);
            }
            return false;
        }
        self.say(rumour);
        self.suspects.remove(&rumour.of);
        true
    }

    /// Takes in who else suspects somebody. True if that was not known and shortens his time.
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

    /// Passes a word on, however often that was done before.
    pub(super) fn say(&mut self, Rumour { of, rank, presence, .. }: Rumour) {
        self.known.insert(of, Known { rank, presence, told: 0 });
        self.fresh.insert(of);
    }

    /// A suspect is silent again: that is told once more. The word that he is down may have passed this node by, and comes back then.
    pub(super) fn still_suspects(&mut self, node: NodeId) {
        if self.suspects.contains_key(&node) {
            self.fresh.insert(node);
        }
    }

    /// Which suspect to ask next: the one whom this node has asked least since, and of those the first.
    pub(super) fn next_suspect(&mut self) -> Option<NodeId> {
        let first = self.suspects.iter_mut().min_by_key(|(_, suspicion)| (suspicion.asked, suspicion.since));
        let (&node, suspicion) = first?;
        suspicion.asked += 1;
        Some(node)
    }

    /// Whether there is something that was not passed on often enough.
    pub(super) fn has_news(&self) -> bool {
        !self.fresh.is_empty()
    }

    /// What to tell a node next: first what is said of itself, if that is bad; then what was told least often.
    pub(super) fn pick(&mut self, me: NodeId, members: usize, to: NodeId) -> Vec<Rumour> {
        let accused = Some(to).filter(|&node| self.of(node).presence != Presence::Alive);
        let mut fresh: Vec<(u32, NodeId)> = self.fresh.iter().map(|&node| (self.known[&node].told, node)).collect();
        fresh.sort_unstable();
        let others = fresh.into_iter().map(|(_, node)| node).filter(|&node| Some(node) != accused);
        let picked: Vec<NodeId> = accused.into_iter().chain(others).take(TOLD_TOGETHER).collect();
        let enough = TOLD_TIMES * (1_000 + magnitude(members)) / 1_000;
        let tell = |of: NodeId| {
            let known = self.known.get_mut(&of).expect("something is said of him");
            known.told += 1;
            if u64::from(known.told) >= enough {
                self.fresh.remove(&of);
            }
            self.word(me, of)
        };
        picked.into_iter().map(tell).collect()
    }

    /// What is said of a node, without counting how often.
    pub(super) fn word(&self, me: NodeId, of: NodeId) -> Rumour {
        let Known { rank, presence, told } = self.of(of);
        let by = self.suspects.get(&of).map_or(me, |suspicion| suspicion.named(told));
        Rumour { of, rank, presence, by }
    }
}
