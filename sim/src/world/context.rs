//! The state shared by all components of the simulator: the event queue, the key table and the oracles.
//!
//! Machines, clients, faults and phases each own their state. They schedule future events in the queue and report
//! observations to the oracles. The nodes' outputs for clients are buffered here until the event loop routes them. No
//! component therefore depends on another, or on the loop.

use super::event::{CallResult, Event};
use super::frontend_calls::FrontendCalls;
use super::queue::Queue;
use crate::action::Action;
use crate::audit::{ActiveFaults, Audit, Role};
use crate::exemption::Exemption;
use crate::history::OpRecord;
use crate::keys::Keys;
use crate::layout::Layout;
use crate::oracle::{
    Observation, Oracles, PendingViolation, Property, UNDETECTED_DISK_LOSS, Violation, check_linearizable,
};
use crate::rng::{Purpose, SplitMix, Stream};
use quorate_core::cluster::ClusterState;
use quorate_core::io::effect::ClientResponse;
use quorate_core::types::id::{CallId, Epoch, Incarnation, Key, NodeId};
use quorate_traces::{FaultKind, Latency, Plan, Scheduler};
use serde::{Deserialize, Serialize};
use std::assert_matches;
use std::borrow::Cow;
use std::sync::Arc;

const FAST_SYNC: Latency = Latency::Uniform { min: 500, max: 1_000 };

/// The event queue, the oracles and their findings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Context {
    #[serde(with = "crate::as_json")]
    pub(crate) plan: Arc<Plan>,
    pub(crate) now: u64,
    pub(crate) queue: Queue<Event>,
    tie_breaker: TieBreaker,
    pub(crate) keys: Keys,
    pub(crate) layout: Layout,
    pub(crate) oracles: Oracles,
    pub(crate) violations: Vec<Violation>,
    pub(crate) audit: Audit,
    pub(crate) in_progress: ActiveFaults,
    /// `None` unless the requests come from the server's front end.
    pub(crate) frontend: Option<Box<FrontendCalls>>,
    /// The nodes' outputs for clients and the configuration service during the current event. Empty between events.
    #[serde(skip)]
    pub(crate) outputs: Vec<NodeOutput>,
    /// The actions caused by the current event, while a debugger is recording them.
    #[serde(skip)]
    pub(crate) actions: Option<Vec<Action>>,
}

/// An output of a node, or a consequence of its crash, for the clients or the configuration service.
#[derive(Clone, Debug)]
pub(crate) enum NodeOutput {
    /// The reply to a call, which is identified by its index in the call table.
    Reply { call: u32, reply: CallResult },
    /// The reply to a request of a scan.
    ScanReply { call: CallId, response: Box<ClientResponse> },
    /// All connections to the node were reset.
    Reset { node: u32 },
    /// A member received a join request from this node and incarnation.
    JoinRequest { node: NodeId, incarnation: Incarnation },
    /// A node has applied the changes up to `epoch`, resulting in `cluster`.
    Configured { node: u32, epoch: Epoch, cluster: ClusterState },
    /// A node's process has started.
    Started { node: u32 },
}

/// The state that orders simultaneous events.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct TieBreaker {
    /// The seed for breaking ties between simultaneous events.
    tie_seed: u64,
    /// The priority of each node, for the PCT scheduler.
    priorities: Vec<u32>,
    /// The number of priority change points passed so far.
    changes: usize,
}

impl Context {
    /// The calls of scans are numbered from here, above those of operations.
    pub(crate) const FIRST_SCAN_CALL: u64 = 1 << 31;

    pub(crate) fn new(plan: &Arc<Plan>, keys: Keys) -> Self {
        let shape = &plan.shape;
        let nodes = shape.cluster.machines();
        let mut tie_rng = Stream::new(shape.seed, Purpose::TieBreaks, 0);
        let tie_seed = tie_rng.next_u64();
        let priorities = (0..nodes).map(|_| tie_rng.next_u32() >> 9).collect();
        Self {
            plan: plan.clone(),
            now: 0,
            queue: Queue::default(),
            tie_breaker: TieBreaker { tie_seed, priorities, changes: 0 },
            oracles: Oracles::new(plan, &keys),
            keys,
            layout: Layout::of(plan),
            violations: Vec::new(),
            audit: Audit::of(plan),
            in_progress: ActiveFaults::of(plan),
            frontend: FrontendCalls::of(plan),
            outputs: Vec::new(),
            actions: None,
        }
    }

    /// Schedules `event` at time `at`. `node` is the node involved, which priority schedulers need.
    pub(crate) fn schedule_at(&mut self, at: u64, node: usize, event: Event) {
        let at = at.max(self.now);
        // Derive the tie-break from the event itself, so that adding or removing an event does not reorder others.
        let identity = event.identity(&self.plan.faults);
        let tie = (SplitMix(self.tie_breaker.tie_seed ^ identity ^ at.rotate_left(40)).next_u64() >> 32) as u32;
        let (at, tie) = match &self.plan.shape.scheduler {
            Scheduler::Latency | Scheduler::DelayBounded { .. } => (at, tie),
            Scheduler::Uniform { window } => (at.next_multiple_of((*window).max(1)), tie),
            Scheduler::Pct { window, .. } => {
                let priority = self.tie_breaker.priorities.get(node).copied().unwrap_or(0);
                (at.next_multiple_of((*window).max(1)), priority << 8 | tie >> 24)
            }
        };
        self.queue.push(at, tie, event);
    }

    /// At a PCT change point, demotes the node with the highest priority below all others.
    pub(crate) fn change_priorities(&mut self, events: u64) {
        let Scheduler::Pct { changes, .. } = &self.plan.shape.scheduler else { return };
        let tie_breaker = &mut self.tie_breaker;
        if changes.get(tie_breaker.changes).is_none_or(|&change| events < change) {
            return;
        }
        tie_breaker.changes += 1;
        let lowest = tie_breaker.priorities.iter().max().map_or(0, |highest| highest + 1);
        if let Some(first) = tie_breaker.priorities.iter_mut().min() {
            *first = lowest;
        }
    }

    /// See [`quorate_traces::ExperimentPlan::allows_overload`].
    pub(crate) fn allows_overload(&self) -> bool {
        self.oracles.findings.is_some()
    }

    /// Returns the time of a sync. Nodes probe a slow disk without end, so an experiment could never become idle with one.
    pub(crate) fn sync_latency(&self) -> &Latency {
        let shape = &self.plan.shape;
        if self.allows_overload() && self.now >= shape.phases.heal_at { &FAST_SYNC } else { &shape.disk.sync }
    }

    /// Breaks ties with another seed from now on.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.tie_breaker.tie_seed = Stream::new(seed, Purpose::TieBreaks, 0).next_u64();
    }

    /// Returns whether the oracles follow the run. If not, the key table is empty.
    pub(crate) fn has_oracles(&self) -> bool {
        self.frontend.as_ref().is_none_or(|calls| calls.has_node_oracles)
    }

    /// Adds a key of a front end's request to the key table, unless it is there or belongs to no keyspace.
    pub(crate) fn add_key(&mut self, key: &Key, cluster: &ClusterState) {
        if self.has_oracles() && self.keys.add(key, cluster) {
            self.oracles.on_key_added();
        }
    }

    /// Reports an observation to the oracles. A violation ends the run.
    pub(crate) fn observe(&mut self, observation: Observation<'_>) {
        if !self.has_oracles() {
            return;
        }
        let found = self.oracles.observe(&self.keys, observation);
        if !found.is_empty() {
            self.record_violations(found);
        }
    }

    /// Records that a probe has checked a property.
    pub(crate) fn mark_checked(&mut self, property: Property) {
        self.observe(Observation::Checked(property));
    }

    /// Counts a fault or a check that is left out. Returns false if the plan has turned the exemption off.
    pub(crate) fn is_exempt(&mut self, exemption: Exemption) -> bool {
        self.oracles.exemptions.apply(exemption)
    }

    /// Records that `node` relies on a disk that has lost durable data without detection. `compares_chains` says whether
    /// it must find out what its chains lack.
    pub(crate) fn on_undetected_disk_loss(&mut self, node: usize, compares_chains: bool) {
        if !self.oracles.has_undetected_rollback() {
            self.hit_coverage_point(UNDETECTED_DISK_LOSS);
        }
        let has_leases = self.plan.shape.timeouts.lease > 0;
        self.observe(Observation::UndetectedDiskLoss { node, has_leases, compares_chains });
    }

    fn record_violations(&mut self, found: Vec<PendingViolation>) {
        for PendingViolation { property, message, key, op, other, .. } in found {
            let key = key.map(|key| self.keys[key].name.clone());
            let ops = op.into_iter().chain(other).map(|op| self.oracles.number_of(op)).collect();
            self.violations.push(Violation { property, key, words: message, at: self.now, ops });
        }
    }

    /// Checks the full history of the `wanted` keys, whose responses the online checker has not all verified.
    pub(crate) fn check_history(&mut self, history: &[OpRecord], wanted: impl Fn(u32) -> bool) {
        let history = &self.oracles.purges.without_outdated_tombstones(history);
        match check_linearizable(history, &self.oracles.replaced_versions(), &self.keys, wanted) {
            Ok(Some(violation)) => self.violations.push(Violation { at: self.now, ..violation }),
            Ok(None) => {}
            Err(()) => {
                if !self.is_exempt(Exemption::SearchBudget) {
                    let (property, at) = (Property::Linearizable, self.now);
                    let words = "the search for an order of the operations has used up its budget".to_owned();
                    self.violations.push(Violation { property, key: None, words, at, ops: Vec::new() });
                }
            }
        }
    }

    /// Checks the full history once more at the end of a run, in builds with assertions.
    pub(crate) fn recheck_history(&self, history: &[OpRecord]) {
        let history = &self.oracles.purges.without_outdated_tombstones(history);
        let result = check_linearizable(history, &self.oracles.replaced_versions(), &self.keys, |key| {
            self.oracles.must_be_linearizable(&self.keys, key)
        });
        assert_matches!(
            result,
            Ok(None) | Err(()),
            "the online checks found nothing, but the final check returned {result:?}"
        );
    }

    pub(crate) fn has_violation(&self) -> bool {
        !self.violations.is_empty()
    }

    /// Records an action for the debugger. `action` is not evaluated unless a debugger is recording.
    pub(crate) fn record_action(&mut self, action: impl FnOnce(&Keys) -> Action) {
        if let Some(actions) = &mut self.actions {
            actions.push(action(&self.keys));
        }
    }

    pub(crate) fn fault_had_effect(&mut self, kind: FaultKind) {
        self.audit.mattered(kind);
    }

    /// Records a coverage point. The build script lists those that are named by a literal, and a sweep must reach them.
    pub(crate) fn hit_coverage_point(&mut self, point: &'static str) {
        self.count_event(point);
    }

    /// Counts an event that is reported with the coverage points, but that a sweep need not reach.
    pub(crate) fn count_event(&mut self, event: impl Into<Cow<'static, str>>) {
        self.audit.record_hit(event.into());
    }

    /// Records that a node in `role` has reached a coverage point.
    pub(crate) fn hit_coverage_point_as(&mut self, role: Role, point: impl Into<Cow<'static, str>>) {
        self.audit.record_hit_in_situation(point.into(), role, self.in_progress.active_at(self.now));
    }
}
