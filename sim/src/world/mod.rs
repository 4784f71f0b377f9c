//! The simulator's event loop: takes the earliest event, dispatches it, and carries out its effects.
//!
//! ```text
//! while let Some(event) = queue.pop() {
//!     node.accept(clock.of(node, now), event.input, &mut effects);
//!     for effect in effects.drain() { perform(effect) }       // network, disk, clients: each has its own random stream
//!     wake_at(node.next_deadline());
//! }
//! ```
//!
//! The state consists of the machines and their network, the clients, the faults, the phase, the shared [`Context`]
//! (the event queue and the oracles), and the digest. All of it is plain data: if it is cloned or serialized between
//! two events, the copy continues exactly as the original would. No component depends on the loop, and each row of the
//! table may use only the rows above it.
//!
//! | file | contents |
//! |---|---|
//! | rollback_detection.rs | which peers would notice that a node's disk was restored from an older copy |
//! | event.rs, queue.rs | the event types and the event queue |
//! | load.rs | the counters of inputs and of traffic between regions |
//! | network/ | the latency, loss and duplication of each message |
//! | machine/ | the machines: clocks, disks, the tree below each WAL, and the processes |
//! | stored_records.rs | the records that are stored during an application test |
//! | frontend_calls.rs | the calls of a run whose requests come from the server's front end |
//! | context.rs | the state that all components share |
//! | step.rs, delivery.rs, heartbeats.rs | handling one input on one node, message delivery, and peer reachability |
//! | store_ops.rs, notices.rs | the storage operations and the notices that result from a step |
//! | faults.rs, links.rs | the effect of each planned fault on machines and links |
//! | clients/ | the clients: their requests and their handling of responses |
//! | frontend.rs | the inputs of a front end, in place of those clients |
//! | triggers.rs | the operations and faults that start at a transition of a node |
//! | damage.rs | what unreadable rows may delay, until their node is restarted |
//! | value_damage.rs | unreadable values, which their node must repair while it runs |
//! | operator.rs | the simulated operator, who repairs members with damaged disks |
//! | operations/ | the operator of a plan with operator steps, who gives `quorate cluster` commands |
//! | service.rs | the configuration service: admits nodes, replaces replicas and notifies nodes |
//! | recorded_settings.rs | the settings of a machine that the Raft log keeps |
//! | finalization.rs | the step to cluster version 4, in plans without operator steps |
//! | probes/ | inspections of the nodes' state, such as data that an idle cluster must clean up |
//! | phases/ | the phases of a run: faults, then healing, then quiescence |
//! | mod.rs | the event loop |

mod activities;
mod clients;
mod context;
mod damage;
mod delivery;
mod event;
mod faults;
mod finalization;
pub(crate) mod frontend;
pub(crate) mod frontend_calls;
mod heartbeats;
mod links;
mod load;
pub(crate) mod machine;
pub(crate) mod network;
mod notices;
mod operations;
mod operator;
mod phases;
mod probes;
mod queue;
mod recorded_settings;
mod rollback_detection;
mod service;
mod step;
mod store_ops;
mod stored_records;
mod triggers;
mod value_damage;

pub(crate) use clients::Clients;
pub(crate) use context::Context;
pub(crate) use event::{Event, ScanStep};
pub use load::Load;
pub(crate) use machine::hosts::Hosts;
pub(crate) use phases::Phase;

use crate::bootstrap::{bootstrap_config_of, config_of};
use crate::digest::Digest;
use crate::exemption::Exemption;
use crate::keys::Keys;
use crate::layout::Layout;
use context::NodeOutput;
use faults::Faults;
use probes::backlog::BacklogProbe;
use quorate_traces::{Checkpoint, Plan};
use serde::{Deserialize, Serialize};
use service::ConfigService;
use std::sync::Arc;

/// Returns the number of events between two digest checkpoints. Each checkpoint includes one node's state.
fn checkpoint_interval(events: u64) -> u64 {
    if events < LONG_RUN_EVENTS { 1_024 } else { 4_096 }
}

/// Returns the number of events between two full scans of a node's state. The nodes are scanned in turn.
fn scan_interval(events: u64) -> u64 {
    if events < LONG_RUN_EVENTS { 64 } else { 1_024 }
}

/// The event count from which a run counts as long and is scanned less often. Its nodes hold more data, so each scan
/// costs more, and there are still many scans.
const LONG_RUN_EVENTS: u64 = 32_768;

/// A whole simulated cluster, run in one thread.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct World {
    pub(crate) cx: Context,
    pub(crate) clients: Clients,
    pub(crate) hosts: Hosts,
    pub(crate) faults: Faults,
    pub(crate) service: ConfigService,
    pub(crate) phase: Phase,
    backlog: Option<BacklogProbe>,
    pub(crate) digest: Digest,
    pub(crate) events: u64,
    pub(crate) checkpoints: Vec<Checkpoint>,
    /// Whether the digest is disabled. Used only to measure what it costs.
    #[serde(skip)]
    pub(crate) is_digest_disabled: bool,
    /// A reusable buffer for serializing a node at a checkpoint. Empty between checkpoints.
    #[serde(skip)]
    checkpoint_buffer: Vec<u8>,
}

impl World {
    /// Builds the cluster of `plan` and queues everything that the plan schedules.
    pub(crate) fn new(plan: &Plan) -> Result<Self, String> {
        let cluster = &plan.shape.cluster;
        Layout::check(plan)?;
        if let Some(outage) = plan.outages.iter().find(|outage| !(1..=cluster.machines()).contains(&outage.n.0)) {
            return Err(format!("outage.n is {}, but must be one of n1 to n{}", outage.n, cluster.machines()));
        }
        plan.strict.iter().try_for_each(|name| Exemption::parse_strict(name).map(drop))?;
        plan.fixed_limits()?;
        frontend::check(plan)?;
        let bootstrap = bootstrap_config_of(plan)?;
        let config = config_of(plan)?;
        let keys = Keys::from_plan(plan, &bootstrap)?;
        let mut cx = Context::new(&Arc::new(plan.clone()), keys);
        let mut world = Self {
            clients: Clients::new(&cx),
            service: ConfigService::new(&cx, &bootstrap),
            hosts: Hosts::new(&mut cx, plan, bootstrap, config),
            faults: Faults::default(),
            phase: Phase::default(),
            backlog: None,
            digest: Digest::default(),
            events: 0,
            checkpoints: Vec::new(),
            is_digest_disabled: false,
            checkpoint_buffer: Vec::new(),
            cx,
        };
        world.service.operations = operations::Operations::new(&mut world.cx, plan)?;
        world.backlog = BacklogProbe::new(&world.cx, world.hosts.gc_delay);
        world.clients.scans.check(plan)?;
        finalization::prepare(&mut world.cx, plan)?;
        world.schedule_plan();
        world.hosts.start_all(&mut world.cx);
        world.hosts.report_conditions(&mut world.cx);
        world.route_outputs();
        Ok(world)
    }

    fn schedule_plan(&mut self) {
        let Self { cx, clients, hosts, faults, service, .. } = self;
        clients.schedule(cx);
        frontend::schedule_next(cx);
        service.schedule(cx);
        (0..cx.plan.faults.len()).for_each(|fault| faults.schedule(cx, fault));
        cx.schedule_at(cx.plan.shape.phases.heal_at, 0, Event::Heal);
        if heartbeats::needs_heartbeats(&cx.plan) || hosts.triggers.iter().any(|trigger| trigger.fault.is_some()) {
            cx.schedule_at(0, 0, Event::CheckReachability { count: 0 });
        }
    }

    /// Runs until a property is violated, the run finishes, or `events_max` events have been processed.
    pub(crate) fn run(&mut self, events_max: u64) {
        while !self.is_over() && self.events < events_max {
            if !self.step() {
                return;
            }
        }
    }

    /// Returns whether the run has finished or violated a property.
    pub(crate) fn is_over(&self) -> bool {
        self.cx.has_violation() || self.phase.is_over()
    }

    /// Processes the next event. Returns `false` if there is none.
    pub(crate) fn step(&mut self) -> bool {
        let Some((at, event)) = self.cx.queue.pop() else { return false };
        assert!(at >= self.cx.now, "simulated time must not run backwards");
        self.cx.now = at;
        self.events += 1;
        if !self.is_digest_disabled {
            let identity = event.identity(&self.cx.plan.faults);
            self.digest.fold(at, identity);
            self.digest.fold(self.events, event.content());
        }
        if let Some(event) = self.hosts.admit(&mut self.cx, event) {
            let is_fault = matches!(
                event,
                Event::FaultBegins { .. } | Event::FaultEnds { .. } | Event::Flap { .. } | Event::Resume { .. }
            );
            self.dispatch(event);
            let is_start_or_stop = |output: &_| matches!(output, NodeOutput::Reset { .. } | NodeOutput::Started { .. });
            if is_fault || self.cx.outputs.iter().any(is_start_or_stop) {
                self.hosts.report_conditions(&mut self.cx);
            }
            let epoch = self.service.cluster.epoch();
            self.route_outputs();
            if (is_fault || epoch != self.service.cluster.epoch())
                && self.hosts.is_lost_chain_exempt(&mut self.cx, &self.service.cluster)
            {
                self.phase = Phase::Over { complete: false };
            }
        }
        let scan_interval = scan_interval(self.events);
        if self.events.is_multiple_of(scan_interval) {
            let scan_number = self.events / scan_interval;
            let node = scan_number as usize % self.hosts.len();
            if let Some(running) = self.hosts.all[node].running() {
                running.node.check_invariants();
            }
            self.hosts.check_merkle_hashes(&mut self.cx, node, scan_number / self.hosts.len() as u64);
            probes::garbage::measure_hints(&mut self.cx, &self.hosts, node);
            // GC pauses once the run has healed.
            if let Some(backlog) = self.backlog.as_mut().filter(|_| !self.phase.is_healed()) {
                backlog.check(&mut self.cx, &self.hosts, node);
            }
        }
        self.cx.change_priorities(self.events);
        if self.events.is_multiple_of(checkpoint_interval(self.events)) && !self.is_digest_disabled {
            self.checkpoint();
        }
        true
    }

    /// Mixes one node's whole state into the digest. The nodes take turns.
    fn checkpoint(&mut self) {
        let step = self.events;
        let node = (step / checkpoint_interval(step)) as usize % self.hosts.len();
        if let Some(running) = self.hosts.all[node].running() {
            let mut state =
                quorate_core::node::saved::encode(&running.node, std::mem::take(&mut self.checkpoint_buffer));
            self.digest.fold(node as u64, xxhash_rust::xxh3::xxh3_64(&state));
            state.clear();
            self.checkpoint_buffer = state;
        }
        self.checkpoints.push(Checkpoint { step, digest: self.digest.value() });
    }

    /// Dispatches an event to the component that handles it.
    fn dispatch(&mut self, event: Event) {
        let Self { cx, clients, hosts, faults, service, phase, .. } = self;
        match event {
            Event::Deliver { name, bytes, flipped, repeated, background } => {
                *hosts.in_flight.counter_mut(background) -= 1;
                hosts.deliver(cx, name, bytes, flipped, repeated);
            }
            Event::Wake { node, .. } => hosts.wake(cx, node as usize),
            Event::Sync { node, .. } => hosts.sync_batch(cx, node as usize),
            Event::Idle { node, .. } => hosts.write_commit_marker(cx, node as usize),
            Event::Prepared { node, .. } => hosts.on_segment_prepared(cx, node as usize),
            Event::Flushed { node, position, .. } => hosts.flushed(cx, node as usize, position),
            Event::Scrubbed { node, .. } => hosts.report_lost_rows(cx, node as usize),
            Event::Read { node, token, .. } => hosts.complete_read(cx, node as usize, token),
            Event::Restart { node, generation } => hosts.restart(cx, node as usize, generation),
            Event::Resume { node } => hosts.resume(cx, node as usize),
            Event::FaultBegins { fault } => faults.begin(cx, hosts, fault as usize),
            Event::FaultEnds { fault } => faults.finish(cx, hosts, fault as usize),
            Event::Flap { fault, cut } => faults.flap(cx, hosts, fault as usize, cut),
            Event::BackUp { fault } => faults.back_up(cx, hosts, fault as usize),
            Event::Op { op } => clients.op_due(cx, hosts, op.index),
            Event::CallArrives { call } => {
                if let Some(input) = clients.on_call_arrived(cx, hosts, call.index) {
                    hosts.load.on_input(call.node);
                    hosts.feed_input(cx, call.node as usize, input);
                }
            }
            Event::CallReturns { call, result: response } => clients.on_call_result(cx, hosts, call.index, response),
            Event::ClientTimeout { call } => clients.on_timeout(cx, hosts, call.index),
            Event::ClientGone { call } => {
                if let Some(input) = clients.on_client_gone(cx, hosts, call.index) {
                    hosts.feed_input(cx, call.node as usize, input);
                }
            }
            Event::Retry { op } => clients.retry(cx, hosts, op.index),
            Event::Scan { scan, request, step, .. } => {
                if let Some((node, input)) = clients.scans.on_step(cx, hosts, scan, request, step) {
                    hosts.feed_input(cx, node, input);
                }
            }
            Event::ServiceStep => service.step(cx, clients, hosts),
            Event::Finalize => finalization::attempt(cx, hosts, service),
            Event::Notify { node } => {
                if let Some(input) = service.notify(cx, hosts, node as usize) {
                    hosts.feed_input(cx, node as usize, input);
                }
            }
            Event::Closed { node, peer, .. } => hosts.on_closed(cx, node as usize, peer as usize),
            Event::CheckReachability { count } => hosts.check_reachability(cx, count),
            Event::Triggered { .. } | Event::TriggerEnds { .. } if phase.is_healed() => {}
            Event::Triggered { node, partition, ops, fault } => {
                triggers::start(cx, (clients, hosts), (node, partition), ops, fault)
            }
            Event::TriggerEnds { node, fault, micros } => triggers::end(hosts, node, fault, micros),
            Event::FrontendInput { index, node } => frontend::on_input(cx, hosts, index, node as usize),
            Event::FrontendEnd { .. } => {
                frontend::on_end(cx);
                *phase = Phase::Over { complete: false };
            }
            // The front end's clients decide when such a run ends.
            Event::Heal if cx.frontend.is_some() => faults.heal(cx, hosts),
            Event::Heal => phase.heal(cx, faults, hosts),
            Event::CheckDone => phase.advance(cx, clients, hosts, service),
        }
    }

    /// Passes the nodes' pending outputs to the clients and to the configuration service.
    fn route_outputs(&mut self) {
        if self.cx.outputs.is_empty() {
            return;
        }
        let mut outputs = std::mem::take(&mut self.cx.outputs);
        for output in outputs.drain(..) {
            match output {
                NodeOutput::Reply { .. } | NodeOutput::ScanReply { .. } | NodeOutput::Reset { .. } => {
                    self.clients.on_node_output(&mut self.cx, output)
                }
                NodeOutput::JoinRequest { .. } | NodeOutput::Configured { .. } | NodeOutput::Started { .. } => {
                    self.service.on_node_output(&mut self.cx, &self.hosts, output);
                }
            }
        }
        self.cx.outputs = outputs;
    }

    /// Runs the checks that need the whole run.
    pub(crate) fn run_final_checks(&mut self) {
        self.clients.check_deferred_histories(&mut self.cx);
        self.phase.run_final_checks(&mut self.cx, &self.clients, &self.hosts, &self.service);
    }

    /// Restores what a snapshot does not hold: the shared limits, and the online linearizability checker.
    pub(crate) fn on_loaded(&mut self) {
        self.hosts.all.iter_mut().for_each(machine::host::Host::share_limits);
        let Self { cx, clients, .. } = self;
        let mut oracles = cx.oracles.clone();
        oracles.rebuild_online_checker(cx.keys.len(), |op| clients.record_of(cx, op));
        cx.oracles = oracles;
    }
}

#[cfg(test)]
mod tests {
    use super::network::{DeliveryOutcome, MessageId, kind_of};
    use super::*;
    use crate::generate::{GenerateOptions, Scenario, generate};
    use quorate_core::io::message::{Body, IdentityMessage, Message};
    use quorate_core::types::id::{Boot, Epoch};
    use quorate_core::types::time::WallTime;
    use quorate_core::types::version::Hlc;
    use quorate_core::wire;

    /// Runs a fault-free plan in which the first node sends the second a message every 5 ms, forever, with a latency of
    /// 30 ms.
    fn run_with_chatter(background: bool) -> World {
        let mut world = World::new(&generate(3, &GenerateOptions::of(Scenario::Quiet))).expect("the plan is valid");
        let (mut next, mut count) = (world.cx.plan.shape.phases.heal_at, 0);
        while !world.is_over() && world.step() {
            if world.cx.now < next {
                continue;
            }
            (next, count) = (world.cx.now + 5_000, count + 1);
            let sender = world.hosts.all[0]
                .running()
                .and_then(|running| running.node.sender())
                .expect("the node is a running member");
            // A late message from an earlier boot, which is accepted and changes nothing.
            let body = Body::Identity(IdentityMessage::Stranger { boot: Boot(0) });
            let name = MessageId { from: 0, to: 1, kind: kind_of(&body), count: 1_000_000 + count };
            let clock = Hlc::of_wall_clock(WallTime::from_micros(0));
            let message = Message { sender, clock, epoch: Epoch(1), body };
            let bytes = wire::encode(world.hosts.bootstrap.cluster(), 0, &message).into_bytes();
            let fate = DeliveryOutcome { first: Some(world.cx.now + 30_000), ..DeliveryOutcome::default() };
            world.hosts.schedule_delivery(&mut world.cx, name, fate, bytes, background);
        }
        world.run_final_checks();
        world
    }

    #[test]
    #[ignore = "slow"]
    fn background_traffic_does_not_prevent_quiescence() {
        let world = run_with_chatter(true);
        assert_eq!((world.phase, world.cx.violations), (Phase::Over { complete: true }, vec![]));
        assert!(world.hosts.in_flight.background > 0, "background traffic continues to the end");
        let world = run_with_chatter(false);
        let violated: Vec<_> = world.cx.violations.iter().map(|violation| violation.property).collect();
        assert_eq!(violated, [crate::Property::Liveness], "endless foreground traffic prevents the run from settling");
    }
}
