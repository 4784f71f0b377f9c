//! The simulator's event loop: takes the earliest event, dispatches it, and carries out its effects.
//!
//! ```text
//! while let Some(event) = queue.pop() {
//!     node.handle(clock.of(node, now), event.input, &mut effects);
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
//! | event.rs, queue.rs | the event types and the event queue |
//! | network/ | the latency, loss and duplication of each message |
//! | machine/ | the machines: clocks, disks, the tree below each WAL, and the processes |
//! | context.rs | the state that all components share |
//! | step.rs, delivery.rs, heartbeats.rs | handling one input on one node, message delivery, and peer reachability |
//! | faults.rs, links.rs | the effect of each planned fault on machines and links |
//! | clients/ | the clients: their requests and their handling of responses |
//! | operator.rs | the simulated operator, who repairs members with damaged disks |
//! | service.rs | the configuration service: admits nodes, replaces replicas and notifies nodes |
//! | probes/ | inspections of the nodes' state, such as data that an idle cluster must clean up |
//! | phases.rs | the phases of a run: faults, then healing, then quiescence |
//! | mod.rs | the event loop |

mod bootstrap;
mod clients;
mod context;
mod delivery;
mod event;
mod faults;
mod heartbeats;
mod links;
pub(crate) mod machine;
pub(crate) mod network;
mod operator;
mod phases;
mod probes;
mod queue;
mod rollback_detection;
mod service;
mod step;

pub(crate) use clients::Clients;
pub(crate) use context::Context;
pub(crate) use event::Event;
pub(crate) use machine::hosts::Hosts;
pub(crate) use phases::Phase;

use crate::digest::Digest;
use crate::keys::Keys;
use bootstrap::{config_of, founding_of};
use context::Said;
use faults::Faults;
use quorate_traces::{Checkpoint, Plan};
use serde::{Deserialize, Serialize};
use service::Service;
use std::sync::Arc;

/// Returns the number of events between two digest checkpoints. Each checkpoint includes one node's state.
fn checkpoint_events(events: u64) -> u64 {
    if events < LONG_EVENTS { 1_024 } else { 4_096 }
}

/// Returns the number of events between two full scans of a node's state. The nodes are scanned in turn.
fn scan_events(events: u64) -> u64 {
    if events < LONG_EVENTS { 64 } else { 1_024 }
}

/// The event count from which a run counts as long and is scanned less often. Its nodes hold more data, so each scan
/// costs more, and there are still many scans.
const LONG_EVENTS: u64 = 32_768;

/// A whole simulated cluster, run in one thread.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct World {
    pub(crate) cx: Context,
    pub(crate) clients: Clients,
    pub(crate) hosts: Hosts,
    pub(crate) faults: Faults,
    pub(crate) service: Service,
    pub(crate) phase: Phase,
    pub(crate) digest: Digest,
    pub(crate) events: u64,
    pub(crate) checkpoints: Vec<Checkpoint>,
    /// Whether the digest is disabled. Used only to measure what it costs.
    #[serde(skip)]
    pub(crate) unfolded: bool,
    /// A reusable buffer for serializing a node at a checkpoint. Empty between checkpoints.
    #[serde(skip)]
    written: Vec<u8>,
}

impl World {
    /// Builds the cluster of `plan` and queues everything that the plan schedules.
    pub(crate) fn new(plan: &Plan) -> Result<Self, String> {
        let founding = founding_of(plan)?;
        let config = config_of(&plan.shape)?;
        let keys = Keys::of(plan, &founding)?;
        let cx = Context::new(&Arc::new(plan.clone()), keys);
        let mut world = Self {
            clients: Clients::new(&cx),
            service: Service::new(&cx, &founding),
            hosts: Hosts::new(&cx, founding, config),
            faults: Faults::default(),
            phase: Phase::default(),
            digest: Digest::default(),
            events: 0,
            checkpoints: Vec::new(),
            unfolded: false,
            written: Vec::new(),
            cx,
        };
        world.schedule_plan();
        world.hosts.begin(&mut world.cx);
        world.hand_over();
        Ok(world)
    }

    fn schedule_plan(&mut self) {
        let Self { cx, clients, faults, service, .. } = self;
        clients.schedule(cx);
        service.schedule(cx);
        (0..cx.plan.faults.len()).for_each(|fault| faults.schedule(cx, fault));
        cx.at(cx.plan.shape.phases.heal_at, 0, Event::Heal);
        if heartbeats::is_troubled(&cx.plan) {
            cx.at(0, 0, Event::LookAround { count: 0 });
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
        self.cx.is_broken() || self.phase.is_over()
    }

    /// Processes the next event. Returns `false` if there is none.
    pub(crate) fn step(&mut self) -> bool {
        let Some((at, event)) = self.cx.queue.pop() else { return false };
        assert!(at >= self.cx.now, "simulated time must not run backwards");
        self.cx.now = at;
        self.events += 1;
        if !self.unfolded {
            let identity = event.identity(&self.cx.plan.faults);
            self.digest.fold(at, identity);
            self.digest.fold(self.events, event.content());
        }
        if let Some(event) = self.hosts.admit(&mut self.cx, event) {
            self.happen(event);
            self.hand_over();
        }
        let scan_events = scan_events(self.events);
        if self.events.is_multiple_of(scan_events) {
            let look = self.events / scan_events;
            let node = look as usize % self.hosts.len();
            if let Some(running) = self.hosts.all[node].running() {
                running.node.check_invariants();
            }
            self.hosts.check_sums(&mut self.cx, node, look / self.hosts.len() as u64);
            probes::garbage::weigh_hints(&mut self.cx, &self.hosts, node);
        }
        self.cx.change_priorities(self.events);
        if self.events.is_multiple_of(checkpoint_events(self.events)) && !self.unfolded {
            self.checkpoint();
        }
        true
    }

    /// Mixes one node's whole state into the digest. The nodes take turns.
    fn checkpoint(&mut self) {
        let step = self.events;
        let node = (step / checkpoint_events(step)) as usize % self.hosts.len();
        if let Some(running) = self.hosts.all[node].running() {
            let mut state =
                postcard::to_extend(&running.node, std::mem::take(&mut self.written)).expect("a node is serializable");
            self.digest.fold(node as u64, xxhash_rust::xxh3::xxh3_64(&state));
            state.clear();
            self.written = state;
        }
        self.checkpoints.push(Checkpoint { step, digest: self.digest.value() });
    }

    /// Dispatches an event to the component that handles it.
    fn happen(&mut self, event: Event) {
        let Self { cx, clients, hosts, faults, service, phase, .. } = self;
        match event {
            Event::Deliver { name, bytes, flipped, repeated, background } => {
                *hosts.flying.of(background) -= 1;
                hosts.deliver(cx, name, bytes, flipped, repeated);
            }
            Event::Wake { node, .. } => hosts.wake(cx, node as usize),
            Event::Sync { node, .. } => hosts.sync(cx, node as usize),
            Event::Idle { node, .. } => hosts.idle(cx, node as usize),
            Event::Prepared { node, .. } => hosts.prepared(cx, node as usize),
            Event::Flushed { node, position, .. } => hosts.flushed(cx, node as usize, position),
            Event::Restart { node, generation } => hosts.restart(cx, node as usize, generation),
            Event::Resume { node } => hosts.resume(cx, node as usize),
            Event::Begin { fault } => faults.begin(cx, hosts, fault as usize),
            Event::Finish { fault } => faults.finish(cx, hosts, fault as usize),
            Event::Flap { fault, cut } => faults.flap(cx, hosts, fault as usize, cut),
            Event::BackUp { fault } => faults.back_up(cx, hosts, fault as usize),
            Event::Op { op } => clients.op_due(cx, hosts, op.index),
            Event::Ask { call } => {
                if let Some(input) = clients.ask(cx, hosts, call.index) {
                    hosts.feed(cx, call.node as usize, input);
                }
            }
            Event::Answer { call, heard } => clients.hear(cx, hosts, call.index, heard),
            Event::GaveUp { call } => clients.gave_up(cx, hosts, call.index),
            Event::Gone { call } => {
                if let Some(input) = clients.gone(cx, hosts, call.index) {
                    hosts.feed(cx, call.node as usize, input);
                }
            }
            Event::Again { op } => clients.again(cx, hosts, op.index),
            Event::Serve => service.serve(cx, clients, hosts),
            Event::Tell { node } => {
                if let Some(input) = service.tell(cx, hosts, node as usize) {
                    hosts.feed(cx, node as usize, input);
                }
            }
            Event::LookAround { count } => hosts.look_around(cx, count),
            Event::Heal => phase.heal(cx, faults, hosts),
            Event::Probe => phase.probe(cx, clients, hosts, service),
        }
    }

    /// Passes the nodes' pending outputs to the clients and to the configuration service.
    fn hand_over(&mut self) {
        if self.cx.said.is_empty() {
            return;
        }
        let mut said = std::mem::take(&mut self.cx.said);
        for word in said.drain(..) {
            match word {
                Said::Answer { .. } | Said::Reset { .. } => self.clients.told(&mut self.cx, word),
                Said::AsksIn { .. } | Said::Configured { .. } | Said::Started { .. } => {
                    self.service.told(&mut self.cx, word);
                }
            }
        }
        self.cx.said = said;
    }

    /// Runs the checks that need the whole run.
    pub(crate) fn conclude(&mut self) {
        self.phase.conclude(&mut self.cx, &self.clients, &self.hosts, &self.service);
    }

    /// Rebuilds the online linearizability checker after a snapshot is loaded.
    pub(crate) fn tell_judge_again(&mut self) {
        let Self { cx, clients, .. } = self;
        let mut oracles = cx.oracles.clone();
        oracles.hear_again(cx.keys.len(), |op| clients.record_of(cx, op));
        cx.oracles = oracles;
    }
}

#[cfg(test)]
mod tests {
    use super::network::{Fate, Name, kind_of};
    use super::*;
    use crate::generate::{DrawOptions, Scenario, draw};
    use quorate_core::io::message::{Body, IdentityMessage, Message};
    use quorate_core::io::wire;
    use quorate_core::types::id::{Boot, Epoch};
    use quorate_core::types::time::WallTime;
    use quorate_core::types::version::Hlc;

    /// Runs a fault-free plan in which the first node sends the second a message every 5 ms, forever, with a latency of
    /// 30 ms.
    fn run_with_chatter(background: bool) -> World {
        let mut world = World::new(&draw(3, &DrawOptions::of(Scenario::Quiet))).expect("the plan is valid");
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
            let name = Name { from: 0, to: 1, kind: kind_of(&body), count: 1_000_000 + count };
            let clock = Hlc::of_wall(WallTime::from_micros(0));
            let message = Message { sender, clock, epoch: Epoch(1), body };
            let bytes = wire::encode(world.hosts.founding.cluster(), 0, &message).into_bytes();
            let fate = Fate { first: Some(world.cx.now + 30_000), ..Fate::default() };
            world.hosts.launch(&mut world.cx, name, fate, bytes, background);
        }
        world.conclude();
        world
    }

    #[test]
    fn what_goes_on_for_ever_does_not_keep_a_run_from_settling() {
        let world = run_with_chatter(true);
        assert_eq!((world.phase, world.cx.violations), (Phase::Over { complete: true }, vec![]));
        assert!(world.hosts.flying.background > 0, "background traffic continues to the end");
        let world = run_with_chatter(false);
        let broken: Vec<_> = world.cx.violations.iter().map(|violation| violation.property).collect();
        assert_eq!(broken, [crate::Property::Liveness], "endless foreground traffic prevents the run from settling");
    }
}
