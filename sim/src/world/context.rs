//! What a part of the world may touch beyond itself: the agenda, what is known of keys, and those who watch.
//!
//! Machines, clients, faults and phases own their state. What they want to happen they put on the agenda as (time,
//! event), what they saw they tell the oracles, and what nodes say to clients lies here until the loop hands it over. So
//! no part needs to know the others, and none needs to know the loop.

use super::event::{Event, Heard};
use super::queue::Queue;
use crate::action::Deed;
use crate::audit::{Audit, InProgress, Role};
use crate::history::OpRecord;
use crate::keys::Keys;
use crate::oracle::{Broken, DECEIVED, Oracles, Seen, Violation, judge_linearizable};
use crate::rng::{Dice, Purpose, Stream};
use quorate_core::cluster::ClusterState;
use quorate_core::types::id::{Epoch, Incarnation, NodeId};
use quorate_traces::{FaultKind, Plan, Scheduler};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;

/// Told beside the marks, and hoped never to be: a history for which the checker found no answer in time.
const CHECKER_GAVE_UP: &str = "checker: the budget ended first";

/// What is due, who watches, and what was found.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Context {
    #[serde(with = "crate::as_json")]
    pub(crate) plan: Arc<Plan>,
    pub(crate) now: u64,
    pub(crate) queue: Queue<Event>,
    order: Order,
    pub(crate) keys: Keys,
    pub(crate) oracles: Oracles,
    pub(crate) violations: Vec<Violation>,
    pub(crate) audit: Audit,
    pub(crate) in_progress: InProgress,
    /// What nodes said to clients and to the service during this event; empty between two.
    #[serde(skip)]
    pub(crate) said: Vec<Said>,
    /// What follows from the event under way, while somebody reads along.
    #[serde(skip)]
    pub(crate) deeds: Option<Vec<Deed>>,
}

/// What a node, or its death, says to clients and to the configuration service.
#[derive(Clone, Debug)]
pub(crate) enum Said {
    /// The answer of a call, by its place in the table.
    Answer { call: u32, heard: Heard },
    /// All connections of a node break.
    Reset { node: u32 },
    /// A member was asked by a node of this life to let it in.
    AsksIn { node: NodeId, incarnation: Incarnation },
    /// A node acts under this epoch; by the changes up to it this is the cluster.
    Configured { node: u32, epoch: Epoch, cluster: ClusterState },
    /// A process of a node has begun.
    Started { node: u32 },
}

/// In which order events of one time come.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Order {
    /// What the order of events at one time follows from.
    tie_seed: u64,
    /// Priorities of nodes, where the scheduler has them.
    priorities: Vec<u32>,
    /// How many of their changes have happened.
    changes: usize,
}

impl Context {
    pub(crate) fn new(plan: &Arc<Plan>, keys: Keys) -> Self {
        let shape = &plan.shape;
        let nodes = shape.cluster.machines();
        let mut ties = Stream::new(shape.seed, Purpose::Ties, 0);
        let tie_seed = ties.word();
        let priorities = (0..nodes).map(|_| ties.half_word() >> 9).collect();
        Self {
            plan: plan.clone(),
            now: 0,
            queue: Queue::default(),
            order: Order { tie_seed, priorities, changes: 0 },
            oracles: Oracles::new(plan, keys.len()),
            keys,
            violations: Vec::new(),
            audit: Audit::of(plan),
            in_progress: InProgress::of(plan),
            said: Vec::new(),
            deeds: None,
        }
    }

    /// Something will happen at `at`; `node` is whom it concerns, for schedulers with priorities.
    pub(crate) fn at(&mut self, at: u64, node: usize, event: Event) {
        let at = at.max(self.now);
        // A tie follows from what the event is, so one event more or less changes the order of no others.
        let identity = event.identity(&self.plan.faults);
        let tie = (Dice(self.order.tie_seed ^ identity ^ at.rotate_left(40)).word() >> 32) as u32;
        let (at, tie) = match &self.plan.shape.scheduler {
            Scheduler::Latency | Scheduler::DelayBounded { .. } => (at, tie),
            Scheduler::Uniform { window } => (at.next_multiple_of((*window).max(1)), tie),
            Scheduler::Pct { window, .. } => {
                let priority = self.order.priorities.get(node).copied().unwrap_or(0);
                (at.next_multiple_of((*window).max(1)), priority << 8 | tie >> 24)
            }
        };
        self.queue.push(at, tie, event);
    }

    /// At a change point the node that goes first falls behind all others.
    pub(crate) fn change_priorities(&mut self, events: u64) {
        let Scheduler::Pct { changes, .. } = &self.plan.shape.scheduler else { return };
        let order = &mut self.order;
        if changes.get(order.changes).is_none_or(|&change| events < change) {
            return;
        }
        order.changes += 1;
        let lowest = order.priorities.iter().max().map_or(0, |highest| highest + 1);
        if let Some(first) = order.priorities.iter_mut().min() {
            *first = lowest;
        }
    }

    /// From here on ties are drawn from another seed.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.order.tie_seed = Stream::new(seed, Purpose::Ties, 0).word();
    }

    /// Something was seen. A broken promise ends the run.
    pub(crate) fn see(&mut self, seen: Seen<'_>) {
        let broken = self.oracles.see(&self.keys, seen);
        if !broken.is_empty() {
            self.find(broken);
        }
    }

    /// A node relies on a disk that has broken its word.
    pub(crate) fn deceived(&mut self, node: usize) {
        if !self.oracles.is_deceived() {
            self.mark(DECEIVED);
        }
        self.see(Seen::Deceived { node });
    }

    fn find(&mut self, broken: Vec<Broken>) {
        for Broken { property, words, key, op, other, .. } in broken {
            let key = key.map(|key| self.keys[key].name.clone());
            let ops = op.into_iter().chain(other).map(|op| self.oracles.number_of(op)).collect();
            self.violations.push(Violation { property, key, words, at: self.now, ops });
        }
    }

    /// The judge that listens does not vouch for the last answer on a key: its whole history is judged.
    pub(crate) fn judge(&mut self, history: &[OpRecord], key: u32) {
        match judge_linearizable(history, &self.keys, |judged| judged == key) {
            Ok(Some(violation)) => self.violations.push(Violation { at: self.now, ..violation }),
            Ok(None) => {}
            Err(()) => self.mark(CHECKER_GAVE_UP),
        }
    }

    /// The end of a run, where assertions are compiled in: the history as a whole is judged once more.
    pub(crate) fn judge_again(&self, history: &[OpRecord]) {
        let whole = judge_linearizable(history, &self.keys, |key| self.oracles.is_judged(&self.keys, key));
        assert!(matches!(whole, Ok(None) | Err(())), "nothing was found while it happened, but then {whole:?}");
    }

    pub(crate) fn is_broken(&self) -> bool {
        !self.violations.is_empty()
    }

    /// Tells whoever reads along; costs nothing where nobody does.
    pub(crate) fn tell(&mut self, deed: impl FnOnce(&Keys) -> Deed) {
        if let Some(deeds) = &mut self.deeds {
            deeds.push(deed(&self.keys));
        }
    }

    pub(crate) fn mattered(&mut self, kind: FaultKind) {
        self.audit.mattered(kind);
    }

    pub(crate) fn mark(&mut self, mark: impl Into<Cow<'static, str>>) {
        self.audit.mark(mark.into());
    }

    /// A node has taken a rare branch.
    pub(crate) fn mark_by(&mut self, role: Role, mark: impl Into<Cow<'static, str>>) {
        self.audit.mark_under(mark.into(), role, self.in_progress.at(self.now));
    }
}
