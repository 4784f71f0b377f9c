//! The loop: take the soonest event, hand it to whom it concerns, carry out what follows.
//!
//! ```text
//! while let Some(event) = queue.pop() {
//!     node.handle(clock.of(node, now), event.input, &mut effects);
//!     for effect in effects.drain() { perform(effect) }       // network, disk, clients: each draws from its own stream
//!     wake_at(node.next_deadline());
//! }
//! ```
//!
//! State: machines with their network, clients, faults, the phase, what all of them share ([`Context`]: the agenda and
//! those who watch), and the fold over everything that happened. All of it is a value: cloned or written out between two
//! events it goes on exactly as it would have. No part knows the loop, and of each other they know as little as the rows
//! below: each one may use those above it.
//!
//! | file | lives there |
//! |---|---|
//! | event.rs, queue.rs | what can happen, and what is due next |
//! | network/ | what becomes of each message |
//! | clock.rs, disk/, tree.rs, host.rs | a machine: clocks, disk, the tree below its log, the process |
//! | context.rs | what a part may touch beyond itself |
//! | hosts.rs, turn.rs, post.rs, pulse.rs, storage.rs | all machines: one input of one node, messages, who is silent, the way to the disk |
//! | faults.rs, links.rs | what each record of the schedule does, to machines and to links |
//! | clients/ | who asks what, and what they make of the answers |
//! | mending.rs | what an operator does for a member whose disk was harmed |
//! | service.rs | the configuration service: who is let in, which homes are replaced, who is told when |
//! | leftovers.rs | what has to go by itself in a cluster at rest |
//! | phases.rs | everything may go wrong; then everything is healed and must come to rest |
//! | mod.rs | the loop |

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

/// How many events between two checkpoints of the digest, each with one node's state in it.
fn checkpoint_events(events: u64) -> u64 {
    if events < LONG_EVENTS { 1_024 } else { 4_096 }
}

/// After how many events one node looks at all that it holds, each in turn.
fn scan_events(events: u64) -> u64 {
    if events < LONG_EVENTS { 64 } else { 1_024 }
}

/// From here on a run is long: its nodes hold more, so a look at all of it costs more, and there are many looks even so.
const LONG_EVENTS: u64 = 32_768;

/// A whole cluster in one thread.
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
    /// No digest is kept: only to measure what it costs.
    #[serde(skip)]
    pub(crate) unfolded: bool,
    /// Where a node is written down for a checkpoint; empty between two.
    #[serde(skip)]
    written: Vec<u8>,
}

impl World {
    /// The cluster of a plan, with everything that the plan schedules in the queue.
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

    /// Runs until something is broken, everything is done, or so many events have passed.
    pub(crate) fn run(&mut self, events_max: u64) {
        while !self.is_over() && self.events < events_max {
            if !self.step() {
                return;
            }
        }
    }

    /// Everything is done, or a promise is broken.
    pub(crate) fn is_over(&self) -> bool {
        self.cx.is_broken() || self.phase.is_over()
    }

    /// The next event. False if there is none.
    pub(crate) fn step(&mut self) -> bool {
        let Some((at, event)) = self.cx.queue.pop() else { return false };
        assert!(at >= self.cx.now, "virtual time never runs backwards");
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

    /// Folds one node's whole state in, each in turn.
    fn checkpoint(&mut self) {
        let step = self.events;
        let node = (step / checkpoint_events(step)) as usize % self.hosts.len();
        if let Some(running) = self.hosts.all[node].running() {
            let mut state = postcard::to_extend(&running.node, std::mem::take(&mut self.written)).expect("plain data");
            self.digest.fold(node as u64, xxhash_rust::xxh3::xxh3_64(&state));
            state.clear();
            self.written = state;
        }
        self.checkpoints.push(Checkpoint { step, digest: self.digest.value() });
    }

    /// Whom an event concerns, that one takes it.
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

    /// What nodes said to clients and to the service goes on its way to them.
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

    /// The end of a run: what only the whole can show.
    pub(crate) fn conclude(&mut self) {
        self.phase.conclude(&mut self.cx, &self.clients, &self.hosts, &self.service);
    }

    /// A run was loaded: its judge hears again what it heard.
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

    /// A quiet run in which the first node tells the second something every 5 ms, for ever, and each time it takes 30 ms.
    fn run_with_chatter(background: bool) -> World {
        let mut world = World::new(&draw(3, &DrawOptions::of(Scenario::Quiet))).expect("the plan fits");
        let (mut next, mut count) = (world.cx.plan.shape.phases.heal_at, 0);
        while !world.is_over() && world.step() {
            if world.cx.now < next {
                continue;
            }
            (next, count) = (world.cx.now + 5_000, count + 1);
            let sender = world.hosts.all[0].running().and_then(|running| running.node.sender()).expect("it counts");
            // Late words of an earlier boot: they are taken in, and change nothing.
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
        assert!(world.hosts.flying.background > 0, "it goes on to the end");
        let world = run_with_chatter(false);
        let broken: Vec<_> = world.cx.violations.iter().map(|violation| violation.property).collect();
        assert_eq!(broken, [crate::Property::Liveness], "messages that somebody waits for do");
    }
}
