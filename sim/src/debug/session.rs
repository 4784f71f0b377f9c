//! Debugger sessions: a run that can be stepped, saved, resumed elsewhere, or branched.
//!
//! Between two events the world is plain data. [`Session::save`] serializes it, and [`Session::load`] continues in
//! another process exactly as the first would have: run(0..T) has the same digest as run(0..S), save, load, run(S..T).
//! Stepping backward means restoring an earlier state and running forward.
//!
//! A branch is a session that has been edited, either with a new random seed or with one specific change.

use super::edit::{Edit, EditAt};
use super::event_info::EventInfo;
use crate::action::{Action, describe_fields, mentions_key};
use crate::keys::KeyInfo;
use crate::oracle::{Observation, Violation};
use crate::report::Report;
use crate::run::{build_report, catch_panic};
use crate::world::{Event, World};
use quorate_core::storage::store::Tree;
use quorate_core::types::id::NodeId;
use quorate_core::types::version::Version;
use quorate_traces::words::span;
use quorate_traces::{Directive, FaultRecord, MessageName, Plan};
use std::sync::Arc;

/// How far a write has propagated to one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Propagation {
    /// The replica holds the write or a newer one.
    Held,
    /// A message that carries the write is in flight to the replica.
    InFlight,
    Nowhere,
}

/// A run in progress.
#[derive(Clone, Debug)]
pub struct Session {
    pub(super) world: Box<World>,
    /// The edits by which this run departs from its plan, in order. A snapshot needs them to repeat the run in another
    /// build.
    pub(super) edits: Vec<EditAt>,
}

impl Session {
    /// Starts a run of `plan`.
    ///
    /// # Errors
    /// Returns a message if the plan is inconsistent.
    pub fn new(plan: &Plan) -> Result<Self, String> {
        let world = catch_panic(plan.shape.seed, || World::new(plan)).map_err(|violation| violation.words)??;
        Ok(Self { world: Box::new(world), edits: Vec::new() })
    }

    /// Returns whether the run was reseeded or changed, so that its plan alone does not reproduce it.
    pub fn is_edited(&self) -> bool {
        !self.edits.is_empty()
    }

    /// Stops updating the digest. Used only to measure what the digest costs.
    pub fn disable_digest(&mut self) {
        self.world.is_digest_disabled = true;
    }

    /// Returns the number of messages delivered so far.
    pub fn deliveries(&self) -> u64 {
        self.world.hosts.deliveries
    }

    /// Processes the next event. Returns `false` if the run has ended. A panic counts as a violation and ends the run.
    pub fn step(&mut self) -> bool {
        let before = self.world.events;
        self.run_to_event(before + 1);
        self.world.events > before
    }

    /// Runs until `events` events have been processed in total, or the run ends.
    pub fn run_to_event(&mut self, events: u64) {
        let world = &mut *self.world;
        if let Err(violation) = catch_panic(world.cx.plan.shape.seed, || world.run(events)) {
            world.cx.violations.push(Violation { at: world.cx.now, ..*violation });
        }
    }

    /// Returns the number of events processed so far.
    pub fn events(&self) -> u64 {
        self.world.events
    }

    /// Returns the simulated time, in microseconds.
    pub fn now(&self) -> u64 {
        self.world.cx.now
    }

    /// Returns the digest of the run so far.
    pub fn digest(&self) -> u64 {
        self.world.digest.value()
    }

    /// Describes the next event, or returns `None` if the run has ended.
    pub fn next_event(&self) -> Option<EventInfo> {
        let is_over = self.world.is_over();
        let (at, event) = self.world.cx.queue.peek().filter(|_| !is_over)?;
        Some(EventInfo::of(&self.world, at, event))
    }

    /// Starts or stops recording the actions that events cause. Returns the actions recorded so far.
    pub(super) fn record_actions(&mut self, is_enabled: bool) -> Vec<Action> {
        std::mem::replace(&mut self.world.cx.actions, is_enabled.then(Vec::new)).unwrap_or_default()
    }

    /// Returns the time of the next event.
    pub fn next_at(&self) -> Option<u64> {
        let is_over = self.world.is_over();
        self.world.cx.queue.peek().filter(|_| !is_over).map(|(at, _)| at)
    }

    /// Returns the violations found so far.
    pub fn violations(&self) -> &[Violation] {
        &self.world.cx.violations
    }

    /// Returns the total hits of the coverage points whose names contain `pattern`.
    pub(crate) fn coverage_hits_matching(&self, pattern: &str) -> u64 {
        self.world
            .cx
            .audit
            .coverage_points()
            .iter()
            .filter(|(point, _)| point.contains(pattern))
            .map(|(_, count)| count)
            .sum()
    }

    /// Returns the plan, including the faults and directives added during the session.
    pub fn plan(&self) -> &Plan {
        &self.world.cx.plan
    }

    /// Returns a node's complete state as pretty-printed text, or `None` while it is down.
    pub fn node(&self, node: NodeId) -> Option<String> {
        let host = self.world.hosts.all.get(node.0.checked_sub(1)? as usize)?;
        host.running().map(|running| format!("{:#?}", running.node))
    }

    /// Describes a key: one line for each node's stored record, and one for each in-flight message that mentions it.
    /// Returns `None` if no operation of the plan uses the key.
    pub fn key(&self, name: &str) -> Option<Vec<String>> {
        let World { cx, hosts, .. } = &*self.world;
        let row = self.key_info(name)?.row();
        let mut lines = Vec::new();
        for (at, host) in hosts.all.iter().enumerate() {
            let state = if host.running().is_some() { "" } else { " (node is down)" };
            let held = match host.tree().get(&row) {
                Ok(Some(value)) => describe_fields(&value.record()),
                Ok(None) => "nothing".to_owned(),
                Err(_) => "an unreadable record".to_owned(),
            };
            lines.push(format!("n{} holds {held}{state}", at + 1));
        }
        for (at, event) in cx.queue.clone().extract(|event| matches!(event, Event::Deliver { .. })) {
            let info = EventInfo::of(&self.world, at, &event);
            if mentions_key(&info.words, name) {
                lines.push(format!("in flight until {}: {}", span(at as i64), info.words));
            }
        }
        Some(lines)
    }

    /// Returns how far a version of a key has propagated to each replica, in preference order.
    pub(crate) fn propagation_of(&self, name: &str, version: Version) -> Vec<(NodeId, Propagation)> {
        let World { cx, hosts, .. } = &*self.world;
        let Some(key) = self.key_info(name) else { return Vec::new() };
        let written = version.to_string();
        let in_flight = cx.queue.clone().extract(|event| matches!(event, Event::Deliver { .. }));
        let deliveries = in_flight.iter().map(|(at, event)| EventInfo::of(&self.world, *at, event));
        let recipients: Vec<_> =
            deliveries.filter(|info| mentions_key(&info.words, &written)).filter_map(|info| info.node).collect();
        let status_of = |replica: u32| {
            let held = hosts.all[replica as usize].tree().get(&key.row()).ok().flatten();
            let held = held.as_ref().and_then(|value| value.record()).map(|record| record.summary().newest());
            match NodeId(replica + 1) {
                node if held >= Some(version) => (node, Propagation::Held),
                node if recipients.contains(&node) => (node, Propagation::InFlight),
                node => (node, Propagation::Nowhere),
            }
        };
        key.replicas.iter().copied().map(status_of).collect()
    }

    fn key_info(&self, name: &str) -> Option<&KeyInfo> {
        let keys = &self.world.cx.keys;
        (0..keys.len()).map(|key| &keys[key]).find(|key| key.name == name)
    }

    /// Returns the number of nodes.
    pub fn nodes(&self) -> u32 {
        self.world.hosts.len() as u32
    }

    /// Returns the report of the run, checked as if it ended here.
    pub fn report(self) -> Report {
        let plan = self.world.cx.plan.clone();
        build_report(&plan, *self.world)
    }

    /// Branches the run: from here on, random choices come from another seed.
    pub fn reseed(&mut self, seed: u64) {
        self.log(Edit::Reseed(seed));
        let world = &mut *self.world;
        world.cx.reseed(seed);
        world.clients.reseed(seed);
        world.hosts.reseed(seed);
    }

    /// Branches the run by adding a fault. A fault in the past starts now.
    pub fn add_fault(&mut self, record: FaultRecord) {
        self.log(Edit::AddFault(record.clone()));
        let World { cx, faults, .. } = &mut *self.world;
        cx.observe(Observation::PlanAbandoned);
        let at = record.at.max(cx.now);
        Arc::make_mut(&mut cx.plan).faults.push(FaultRecord { at, ..record });
        faults.schedule(cx, cx.plan.faults.len() - 1);
    }

    /// Branches the run by adding a directive for a message that has not been sent yet.
    pub(crate) fn add_directive(&mut self, directive: Directive) {
        self.log(Edit::AddDirective(directive.clone()));
        self.world.cx.observe(Observation::PlanAbandoned);
        self.world.hosts.network.add_directive(&directive);
        Arc::make_mut(&mut self.world.cx.plan).directives.push(directive);
    }

    /// Returns whether a message has been sent, even if it was lost.
    pub fn has_sent(&self, message: &MessageName) -> bool {
        self.world.hosts.network.has_sent(message)
    }

    /// Branches the run by delaying an in-flight message and all its duplicates, or dropping them if `delay` is `None`.
    /// Returns `false` if the message is not in flight.
    pub(crate) fn intercept_in_flight(&mut self, message: &MessageName, delay: Option<u64>) -> bool {
        self.log(Edit::Intercept { message: message.clone(), delay_micros: delay });
        let World { cx, hosts, .. } = &mut *self.world;
        cx.observe(Observation::PlanAbandoned);
        let is_target =
            |event: &Event| matches!(event, Event::Deliver { name, .. } if name.to_trace_name() == *message);
        let extracted = cx.queue.extract(is_target);
        for (at, event) in &extracted {
            match (delay, event) {
                (Some(by), _) => cx.schedule_at(at.saturating_add(by), message.to.0 as usize - 1, event.clone()),
                (None, Event::Deliver { background, .. }) => *hosts.in_flight.counter_mut(*background) -= 1,
                (None, _) => unreachable!("only deliveries were extracted"),
            }
        }
        !extracted.is_empty()
    }

    /// Branches the run by healing all faults now.
    pub fn heal(&mut self) {
        self.log(Edit::Heal);
        let World { cx, faults, hosts, phase, .. } = &mut *self.world;
        if !phase.is_healed() {
            cx.observe(Observation::PlanAbandoned);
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
                self.intercept_in_flight(&message, delay_micros);
            }
            Edit::Heal => self.heal(),
        }
    }

    fn log(&mut self, edit: Edit) {
        self.edits.push(EditAt { event: self.events(), edit });
    }
}
