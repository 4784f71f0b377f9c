//! A run that can be walked through: step by step, saved and gone on with elsewhere, or led into another future.
//!
//! Between two events a world is a value. [`Session::save`] writes it down, and [`Session::load`] goes on in another
//! process exactly as the first would have: run(0..T) equals run(0..S), save, load, run(S..T), by digest. Stepping
//! backwards is loading an earlier one and walking forward.
//!
//! A branch is a session that is told something new: chance drawn from another seed, or one thing changed.

use super::edit::{Edit, EditAt};
use super::moment::Moment;
use crate::action::{Deed, brief, names};
use crate::keys::KeyFacts;
use crate::oracle::{Seen, Violation};
use crate::report::Report;
use crate::run::{caught, finish};
use crate::world::{Event, World};
use quorate_core::storage::store::Tree;
use quorate_core::types::id::NodeId;
use quorate_core::types::version::Version;
use quorate_traces::words::span;
use quorate_traces::{Directive, FaultRecord, MessageName, Plan};
use std::sync::Arc;

/// How far something written has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// It is held, or something newer.
    Held,
    /// A message that brings it is under way.
    OnItsWay,
    Nowhere,
}

/// A run in progress.
#[derive(Clone, Debug)]
pub struct Session {
    pub(super) world: Box<World>,
    /// How this run departs from its plan, in order. A snapshot needs it to repeat the run in another build.
    pub(super) edits: Vec<EditAt>,
}

impl Session {
    /// The beginning of a plan's run.
    ///
    /// # Errors
    /// The plan contradicts itself; in words.
    pub fn new(plan: &Plan) -> Result<Self, String> {
        let world = caught(plan.shape.seed, || World::new(plan)).map_err(|violation| violation.words)??;
        Ok(Self { world: Box::new(world), edits: Vec::new() })
    }

    /// Keeps no digest from here on: only to measure what it costs.
    pub fn unfold(&mut self) {
        self.world.unfolded = true;
    }

    /// How many messages have arrived.
    pub fn deliveries(&self) -> u64 {
        self.world.hosts.deliveries
    }

    /// The next event happens. False if the run is over. A panic is a broken promise, and ends it.
    pub fn step(&mut self) -> bool {
        let before = self.world.events;
        self.walk_to(before + 1);
        self.world.events > before
    }

    /// Walks on until so many events have happened in all, or the run is over.
    pub fn walk_to(&mut self, events: u64) {
        let world = &mut *self.world;
        if let Err(violation) = caught(world.cx.plan.shape.seed, || world.run(events)) {
            world.cx.violations.push(Violation { at: world.cx.now, ..*violation });
        }
    }

    /// How many events have happened.
    pub fn events(&self) -> u64 {
        self.world.events
    }

    /// The virtual time, in microseconds.
    pub fn now(&self) -> u64 {
        self.world.cx.now
    }

    /// The fold over everything that has happened.
    pub fn digest(&self) -> u64 {
        self.world.digest.value()
    }

    /// What happens next; `None` if nothing does.
    pub fn next_moment(&self) -> Option<Moment> {
        let over = self.world.is_over();
        let (at, event) = self.world.cx.queue.peek().filter(|_| !over)?;
        Some(Moment::of(&self.world, at, event))
    }

    /// From now on what follows from events is noted, or no longer; returns what was.
    pub(super) fn read_along(&mut self, reads: bool) -> Vec<Deed> {
        std::mem::replace(&mut self.world.cx.deeds, reads.then(Vec::new)).unwrap_or_default()
    }

    /// When the next event happens.
    pub fn next_at(&self) -> Option<u64> {
        let over = self.world.is_over();
        self.world.cx.queue.peek().filter(|_| !over).map(|(at, _)| at)
    }

    /// The promises that are broken so far.
    pub fn violations(&self) -> &[Violation] {
        &self.world.cx.violations
    }

    /// How often marks whose words contain these have been reached.
    pub(crate) fn marks_like(&self, words: &str) -> u64 {
        self.world.cx.audit.marks().iter().filter(|(mark, _)| mark.contains(words)).map(|(_, count)| count).sum()
    }

    /// The plan, with what was added on the way.
    pub fn plan(&self) -> &Plan {
        &self.world.cx.plan
    }

    /// One node's whole state, in words; `None` while it is down.
    pub fn node(&self, node: NodeId) -> Option<String> {
        let host = self.world.hosts.all.get(node.0.checked_sub(1)? as usize)?;
        host.running().map(|running| format!("{:#?}", running.node))
    }

    /// What each node has on its disk of a key, a line each, and what is on its way that names it; `None` where no
    /// operation of the plan has this key.
    pub fn key(&self, name: &str) -> Option<Vec<String>> {
        let World { cx, hosts, .. } = &*self.world;
        let row = self.facts(name)?.row();
        let mut lines = Vec::new();
        for (at, host) in hosts.all.iter().enumerate() {
            let state = if host.running().is_some() { "" } else { ", and is down" };
            let held = match host.tree().get(&row) {
                Ok(Some(value)) => brief(&value.record()),
                Ok(None) => "nothing".to_owned(),
                Err(_) => "what cannot be read".to_owned(),
            };
            lines.push(format!("n{} holds {held}{state}", at + 1));
        }
        for (at, event) in cx.queue.clone().extract(|event| matches!(event, Event::Deliver { .. })) {
            let moment = Moment::of(&self.world, at, &event);
            if names(&moment.words, name) {
                lines.push(format!("on its way, until {}: {}", span(at as i64), moment.words));
            }
        }
        Some(lines)
    }

    /// How far a version of a key has come, home by home in their order.
    pub(crate) fn spread(&self, name: &str, version: Version) -> Vec<(NodeId, Reach)> {
        let World { cx, hosts, .. } = &*self.world;
        let Some(key) = self.facts(name) else { return Vec::new() };
        let written = version.to_string();
        let flying = cx.queue.clone().extract(|event| matches!(event, Event::Deliver { .. }));
        let bringing = flying.iter().map(|(at, event)| Moment::of(&self.world, *at, event));
        let awaiting: Vec<_> =
            bringing.filter(|moment| names(&moment.words, &written)).filter_map(|moment| moment.node).collect();
        let reach = |home: u32| {
            let held = hosts.all[home as usize].tree().get(&key.row()).ok().flatten();
            let held = held.as_ref().and_then(|value| value.record()).map(|record| record.summary().newest());
            match NodeId(home + 1) {
                node if held >= Some(version) => (node, Reach::Held),
                node if awaiting.contains(&node) => (node, Reach::OnItsWay),
                node => (node, Reach::Nowhere),
            }
        };
        key.homes.iter().copied().map(reach).collect()
    }

    fn facts(&self, name: &str) -> Option<&KeyFacts> {
        let keys = &self.world.cx.keys;
        (0..keys.len()).map(|key| &keys[key]).find(|key| key.name == name)
    }

    /// How many nodes there are.
    pub fn nodes(&self) -> u32 {
        self.world.hosts.len() as u32
    }

    /// What the run has come to, judged as if it ended here.
    pub fn report(self) -> Report {
        let plan = self.world.cx.plan.clone();
        finish(&plan, *self.world)
    }

    /// Another future: from here on chance is drawn from another seed.
    pub fn reseed(&mut self, seed: u64) {
        self.log(Edit::Reseed(seed));
        let world = &mut *self.world;
        world.cx.reseed(seed);
        world.clients.reseed(seed);
        world.hosts.reseed(seed);
    }

    /// Another future: one more fault, not before now.
    pub fn add_fault(&mut self, record: FaultRecord) {
        self.log(Edit::AddFault(record.clone()));
        let World { cx, faults, .. } = &mut *self.world;
        cx.see(Seen::Unplanned);
        let at = record.at.max(cx.now);
        Arc::make_mut(&mut cx.plan).faults.push(FaultRecord { at, ..record });
        faults.schedule(cx, cx.plan.faults.len() - 1);
    }

    /// Another future: one message that has not been sent yet fares otherwise.
    pub fn add_directive(&mut self, directive: Directive) {
        self.log(Edit::AddDirective(directive.clone()));
        self.world.cx.see(Seen::Unplanned);
        self.world.hosts.network.direct(&directive);
        Arc::make_mut(&mut self.world.cx.plan).directives.push(directive);
    }

    /// Whether a message has been sent by now, lost or not.
    pub fn has_sent(&self, message: &MessageName) -> bool {
        self.world.hosts.network.has_sent(message)
    }

    /// Another future: a message that is on its way, with all its copies, is lost or arrives later. False if it is not.
    pub(crate) fn take_flying(&mut self, message: &MessageName, later: Option<u64>) -> bool {
        self.log(Edit::Intercept { message: message.clone(), delay_micros: later });
        let World { cx, hosts, .. } = &mut *self.world;
        cx.see(Seen::Unplanned);
        let is_named = |event: &Event| matches!(event, Event::Deliver { name, .. } if name.public() == *message);
        let taken = cx.queue.extract(is_named);
        for (at, event) in &taken {
            match (later, event) {
                (Some(by), _) => cx.at(at.saturating_add(by), message.to.0 as usize - 1, event.clone()),
                (None, Event::Deliver { background, .. }) => *hosts.flying.of(*background) -= 1,
                (None, _) => unreachable!("only what is on its way was taken"),
            }
        }
        !taken.is_empty()
    }

    /// Another future: everything is healed now.
    pub fn heal(&mut self) {
        self.log(Edit::Heal);
        let World { cx, faults, hosts, phase, .. } = &mut *self.world;
        if !phase.is_healed() {
            cx.see(Seen::Unplanned);
            phase.heal(cx, faults, hosts);
        }
    }

    /// Repeats an edit that another session logged.
    pub(super) fn apply(&mut self, edit: Edit) {
        match edit {
            Edit::Reseed(seed) => self.reseed(seed),
            Edit::AddFault(record) => self.add_fault(record),
            Edit::AddDirective(directive) => self.add_directive(directive),
            Edit::Intercept { message, delay_micros } => {
                // In another build the message may not be in flight. The digest then shows the difference.
                self.take_flying(&message, delay_micros);
            }
            Edit::Heal => self.heal(),
        }
    }

    fn log(&mut self, edit: Edit) {
        self.edits.push(EditAt { event: self.events(), edit });
    }
}
