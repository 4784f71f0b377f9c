//! Sequential consistency for register and text keys: one total order that respects every client's program order.
//!
//! The property is not local and is NP-complete to check, so this is a budgeted search. Reads are applied as soon as
//! they are legal. A write may replace another only after all readers of the other have been applied, which leaves few
//! choices.

use super::relation::Relation;
use super::topological::Node;
use super::{LevelViolation, STATES_MAX};
use crate::history::value::{FastMap, FastSet};
use crate::history::{KeyId, OperationId};
use crate::linearizable::search::Clock;
use crate::model::read_groups::NONE;
use crate::options::Options;

struct State {
    /// Each session's position.
    next: Vec<usize>,
    /// The last write applied to each key.
    last_write: FastMap<KeyId, Node>,
    /// Readers not yet applied: per write here, and per key for the initial value.
    pending_readers: Vec<u32>,
    pending_initial_readers: FastMap<KeyId, u32>,
}

/// Checks the whole history. Returns `None` if the budget ran out.
pub(crate) fn check_sequential(
    relation: &Relation<'_>,
    options: &Options,
) -> Option<Result<Vec<OperationId>, LevelViolation>> {
    if let Some(conflict) = &relation.append_conflict {
        return Some(Err(conflict.clone()));
    }
    let clock = Clock::from_options(options);
    let mut sessions: Vec<Vec<Node>> = vec![Vec::new(); relation.sessions];
    let mut state = State {
        next: vec![0; relation.sessions],
        last_write: FastMap::default(),
        pending_readers: vec![0; relation.nodes.len()],
        pending_initial_readers: FastMap::default(),
    };
    for node in 0..relation.nodes.len() {
        sessions[relation.session[node] as usize].push(node as Node);
        match relation.preceding_write[node] {
            Some(NONE) => *state.pending_initial_readers.entry(relation.key[node]).or_default() += 1,
            Some(observed) => state.pending_readers[observed as usize] += 1,
            None => {}
        }
    }
    let mut search =
        Search { relation, sessions, state, seen: FastSet::default(), applied: Vec::new(), remaining: 0, states: 0 };
    search.remaining = relation.nodes.len();
    search.run(&clock)
}

/// A memoization key: each session's position and each key's last write.
type VisitedKey = (Vec<usize>, Vec<(KeyId, Node)>);

struct Search<'a> {
    relation: &'a Relation<'a>,
    sessions: Vec<Vec<Node>>,
    state: State,
    seen: FastSet<VisitedKey>,
    /// The nodes applied so far, each with its key's previous last write.
    applied: Vec<(Node, Option<Node>)>,
    remaining: usize,
    states: u64,
}

impl Search<'_> {
    /// Runs an iterative depth-first search. Each frame holds the sessions still to try and the number of nodes applied
    /// before it.
    fn run(&mut self, clock: &Clock) -> Option<Result<Vec<OperationId>, LevelViolation>> {
        let mut frames: Vec<(Vec<u32>, usize)> = Vec::new();
        self.apply_reads();
        frames.push((self.choices(), self.applied.len()));
        let mut farthest = (0, Vec::new());
        loop {
            if self.remaining == 0 {
                let order = self.applied.iter().map(|(node, _)| self.relation.nodes[*node as usize]);
                return Some(Ok(order.collect()));
            }
            self.states += 1;
            let bytes = self.seen.len() * (self.relation.sessions * 8 + 64);
            if self.states > STATES_MAX
                || self.states.is_multiple_of(256) && clock.exhausted_limit(self.states, bytes).is_some()
            {
                return None;
            }
            let (choices, checkpoint) = frames.last_mut().expect("the search returns when the last frame is popped");
            let checkpoint = *checkpoint;
            let choice = choices.pop();
            self.undo(checkpoint);
            let Some(session) = choice else {
                if self.applied.len() >= farthest.0 {
                    let stuck = (0..self.sessions.len()).filter_map(|session| self.next_of(session as u32));
                    farthest = (self.applied.len(), stuck.take(8).collect());
                }
                frames.pop();
                if frames.is_empty() {
                    let description =
                        "no total order respects every client's program order; the longest attempt stopped before \
                         these operations"
                            .to_string();
                    return Some(Err(self.relation.violation(description, &farthest.1)));
                }
                continue;
            };
            self.apply_next(session);
            self.apply_reads();
            let mut last_write: Vec<(KeyId, Node)> =
                self.state.last_write.iter().map(|(key, node)| (*key, *node)).collect();
            last_write.sort_unstable();
            if self.seen.insert((self.state.next.clone(), last_write)) {
                let choices = self.choices();
                frames.push((choices, self.applied.len()));
            }
        }
    }

    fn next_of(&self, session: u32) -> Option<Node> {
        self.sessions[session as usize].get(self.state.next[session as usize]).copied()
    }

    /// Returns whether the node may be applied next.
    fn is_legal(&self, node: Node) -> bool {
        let at = node as usize;
        let key = self.relation.key[at];
        // An operation with an unknown outcome has its own session, but must follow its client's earlier operations.
        let before = self.relation.previous[at];
        if before != NONE {
            let session = self.relation.session[before as usize] as usize;
            if self.state.next[session] < self.relation.index[before as usize] as usize {
                return false;
            }
        }
        let last_write = self.state.last_write.get(&key).copied().unwrap_or(NONE);
        if self.relation.preceding_write[at].is_some_and(|observed| observed != last_write) {
            return false;
        }
        // A swap is itself one of the readers of the write it replaces.
        let own = u32::from(self.relation.preceding_write[at].is_some());
        let pending = if last_write == NONE {
            self.state.pending_initial_readers.get(&key).copied().unwrap_or(0)
        } else {
            self.state.pending_readers[last_write as usize]
        };
        !self.relation.is_write[at] || pending == own
    }

    fn choices(&self) -> Vec<u32> {
        let legal = |session: &u32| self.next_of(*session).is_some_and(|node| self.is_legal(node));
        let mut choices: Vec<u32> = (0..self.sessions.len() as u32).filter(legal).collect();
        // Choices are popped from the end, so put the earliest invocation last.
        choices.sort_by_key(|session| std::cmp::Reverse(self.next_of(*session)));
        choices
    }

    fn apply_reads(&mut self) {
        let mut progressed = true;
        while std::mem::take(&mut progressed) {
            for session in 0..self.sessions.len() as u32 {
                while let Some(node) = self.next_of(session)
                    && !self.relation.is_write[node as usize]
                    && self.is_legal(node)
                {
                    self.apply_next(session);
                    progressed = true;
                }
            }
        }
    }

    fn pending_readers_mut(&mut self, node: Node) -> Option<&mut u32> {
        match self.relation.preceding_write[node as usize]? {
            NONE => self.state.pending_initial_readers.get_mut(&self.relation.key[node as usize]),
            observed => Some(&mut self.state.pending_readers[observed as usize]),
        }
    }

    fn apply_next(&mut self, session: u32) {
        let node = self.next_of(session).expect("the chosen session has a next node");
        let key = self.relation.key[node as usize];
        let before = self.state.last_write.get(&key).copied();
        if let Some(pending) = self.pending_readers_mut(node) {
            *pending -= 1;
        }
        if self.relation.is_write[node as usize] {
            self.state.last_write.insert(key, node);
        }
        self.state.next[session as usize] += 1;
        self.applied.push((node, before));
        self.remaining -= 1;
    }

    fn undo(&mut self, checkpoint: usize) {
        while self.applied.len() > checkpoint {
            let (node, before) = self.applied.pop().expect("more than `checkpoint` nodes are applied");
            let key = self.relation.key[node as usize];
            match before {
                Some(before) => self.state.last_write.insert(key, before),
                None => self.state.last_write.remove(&key),
            };
            if let Some(pending) = self.pending_readers_mut(node) {
                *pending += 1;
            }
            self.state.next[self.relation.session[node as usize] as usize] -= 1;
            self.remaining += 1;
        }
    }
}
