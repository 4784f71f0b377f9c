//! The state shared by all components of the simulator: the event queue, the key table and the oracles.
//!
//! Machines, clients, faults and phases each own their state. They schedule future events in the queue and report
//! observations to the oracles. The nodes' outputs for clients are buffered here until the event loop routes them. No
//! component therefore depends on another, or on the loop.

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

/// A coverage point that should never be reached: the checker ran out of budget on a history.
const CHECKER_GAVE_UP: &str = "checker: search budget exhausted";

/// The event queue, the oracles and their findings.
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
    /// The nodes' outputs for clients and the configuration service during the current event. Empty between events.
    #[serde(skip)]
    pub(crate) said: Vec<Said>,
    /// The actions caused by the current event, while a debugger is recording them.
    #[serde(skip)]
    pub(crate) deeds: Option<Vec<Deed>>,
}

/// An output of a node, or a consequence of its crash, for the clients or the configuration service.
#[derive(Clone, Debug)]
pub(crate) enum Said {
    /// The reply to a call, which is identified by its index in the call table.
    Answer { call: u32, heard: Heard },
    /// All connections to the node were reset.
    Reset { node: u32 },
    /// A member received a join request from this node and incarnation.
    AsksIn { node: NodeId, incarnation: Incarnation },
    /// A node has applied the changes up to `epoch`, resulting in `cluster`.
    Configured { node: u32, epoch: Epoch, cluster: ClusterState },
    /// A node's process has started.
    Started { node: u32 },
}

/// The state that orders simultaneous events.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Order {
    /// The seed for breaking ties between simultaneous events.
    tie_seed: u64,
    /// The priority of each node, for the PCT scheduler.
    priorities: Vec<u32>,
    /// The number of priority change points passed so far.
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

    /// Schedules `event` at time `at`. `node` is the node involved, which priority schedulers need.
    pub(crate) fn at(&mut self, at: u64, node: usize, event: Event) {
        let at = at.max(self.now);
        // Derive the tie-break from the event itself, so that adding or removing an event does not reorder others.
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

    /// At a PCT change point, demotes the node with the highest priority below all others.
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

    /// Breaks ties with another seed from now on.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.order.tie_seed = Stream::new(seed, Purpose::Ties, 0).word();
    }

    /// Reports an observation to the oracles. A violation ends the run.
    pub(crate) fn see(&mut self, seen: Seen<'_>) {
        let broken = self.oracles.see(&self.keys, seen);
        if !broken.is_empty() {
            self.find(broken);
        }
    }

    /// Records that `node` relies on a disk that has lost durable data without detection.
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

    /// Checks the full history of `key`, because the online checker could not verify its last response.
    pub(crate) fn judge(&mut self, history: &[OpRecord], key: u32) {
        match judge_linearizable(history, &self.keys, |judged| judged == key) {
            Ok(Some(violation)) => self.violations.push(Violation { at: self.now, ..violation }),
            Ok(None) => {}
            Err(()) => self.mark(CHECKER_GAVE_UP),
        }
    }

    /// Checks the full history once more at the end of a run, in builds with assertions.
    pub(crate) fn judge_again(&self, history: &[OpRecord]) {
        let whole = judge_linearizable(history, &self.keys, |key| self.oracles.is_judged(&self.keys, key));
        assert!(
            matches!(whole, Ok(None) | Err(())),
            "the online checks found nothing, but the final check returned {whole:?}"
        );
    }

    pub(crate) fn is_broken(&self) -> bool {
        !self.violations.is_empty()
    }

    /// Records an action for the debugger. `action` is not evaluated unless a debugger is recording.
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

    /// Records that a node in `role` has reached a coverage point.
    pub(crate) fn mark_by(&mut self, role: Role, mark: impl Into<Cow<'static, str>>) {
        self.audit.mark_under(mark.into(), role, self.in_progress.at(self.now));
    }
}
