//! One turn of the event loop: feeds inputs to the node, executes its effects, writes to sockets and commits the log.

use std::sync::atomic::Ordering;

use quorate_core::io::effect::{ClientResponse, Effect, Notice};
use quorate_core::io::input::Input;
use quorate_core::io::storage_op::StoreOutcome;
use quorate_core::types::id::{CallId, Owner, StoreToken};
use quorate_core::types::time::{Duration, Instant};
use quorate_storage::Failure;
use tokio::sync::Notify;

use super::callers::{Caller, ConnectionId};
use super::{Driver, traffic};
use crate::observe::metrics::Direction;
use crate::resp::{CallRequest, SessionCall};

/// Idle time after which a commit marker is appended to the WAL, so that corruption of its newest records is detected
/// as data loss.
const MARK_AFTER: Duration = Duration::from_millis(10);

impl Driver {
    /// Begins an iteration unless one is in progress: reads the wall clock, and schedules the iteration's end behind
    /// all tasks that are ready now.
    pub(super) fn begin_turn(&mut self, wakeup: &Notify) {
        if !self.in_turn {
            self.in_turn = true;
            self.clock.read_wall();
            self.now = self.clock.now();
            self.turn_began = self.now.monotonic;
            wakeup.notify_one();
        }
    }

    /// Tells the client sessions how many more requests they may submit.
    pub(super) fn make_room(&self) {
        let requests = if self.node.has_room() { self.pace.requests() } else { 0 };
        self.clients.set_room(requests.saturating_sub(self.node.in_flight()));
        self.clients.set_sender(self.node.sender());
    }

    /// Delivers one input to the node. All inputs go through this function. The clock is read at delivery, so the node
    /// acts on the current time even if the iteration began long ago or the process was paused.
    pub(super) fn feed(&mut self, input: Input) {
        if self.failed {
            return;
        }
        self.inputs += 1;
        self.now = self.clock.now();
        if let Input::Message { from, message } = &input {
            self.questions.on_message(*from, &message.body, self.now.monotonic, &self.cluster);
            traffic::count(&message.body, Direction::In, self.peers.me(), self.node.cluster(), &self.cluster.metrics);
        }
        match &mut self.recorder {
            Some(recorder) if recorder.is_on() => {
                self.node.handle(self.now, input.clone(), &mut self.effects);
                recorder.note(self.now, input, &self.effects);
            }
            Some(_) | None => self.node.handle(self.now, input, &mut self.effects),
        }
        self.carry_out();
    }

    fn carry_out(&mut self) {
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain() {
            match effect {
                Effect::Send { to, message } => {
                    self.questions.on_send(to, &message.body, self.now.monotonic, &self.cluster);
                    traffic::count(&message.body, Direction::Out, to, self.node.cluster(), &self.cluster.metrics);
                    self.peers.send(to, &message);
                }
                Effect::Reply { call, response } => self.answer(call, response),
                Effect::Store { token, op } => {
                    if let Some(outcome) = self.engine.submit(token, op) {
                        self.ended_at_once.push_back((token, outcome));
                    }
                }
                Effect::Notice(notice) => {
                    match &notice {
                        Notice::Configuration(notice) => self.configured(notice),
                        Notice::Identity(notice) => self.identified(*notice),
                        _ => {}
                    }
                    self.told.notice(notice, self.now, &self.cluster);
                }
            }
        }
        self.effects = effects;
    }

    /// Delivers a response to the client that made the call.
    fn answer(&mut self, call: CallId, response: ClientResponse) {
        match Caller::of(call) {
            Caller::Resp(id) => {
                let mut calls = Vec::new();
                self.clients.complete(self.now, id, call.sequence, response, &mut calls);
                self.ask_further(id, calls);
            }
        }
    }

    fn ask_further(&mut self, id: ConnectionId, calls: impl IntoIterator<Item = SessionCall>) {
        let name = |SessionCall { sequence, request }| (Caller::Resp(id).call(sequence), request);
        self.further.extend(calls.into_iter().map(name));
    }

    /// Delivers storage completions and follow-up calls until no new ones are produced.
    fn work_off(&mut self) {
        if !self.ended.is_empty() {
            self.cluster.set_keys(self.engine.keys());
        }
        loop {
            for (token, outcome) in std::mem::take(&mut self.ended) {
                self.stored(token, outcome);
            }
            if let Some((token, outcome)) = self.ended_at_once.pop_front() {
                self.stored(token, outcome);
            } else if let Some((call, request)) = self.further.pop_front() {
                self.ask(call, request);
            } else {
                return;
            }
        }
    }

    pub(super) fn ask(&mut self, call: CallId, request: CallRequest) {
        match request {
            CallRequest::Node(request) => self.feed(Input::Client { call, request }),
            CallRequest::Keys(wanted) => {
                let listing = self.listings.begin(call, wanted);
                self.list(listing);
            }
            CallRequest::Missed(key) => self.search(call, key),
        }
    }

    fn stored(&mut self, token: StoreToken, outcome: StoreOutcome) {
        if token.owner == Owner::Host {
            return self.listed_some(token, outcome);
        }
        let synced = self.engine.synced();
        self.feed(Input::Stored { token, outcome, synced });
    }

    /// Ends the iteration, so that all delivered inputs take effect. Returns the deadline for the end of the next
    /// iteration.
    pub(super) fn end_turn(&mut self) -> Result<Instant, Failure> {
        if !self.in_turn {
            // Woken by a deadline or by a storage thread.
            self.clock.read_wall();
            self.turn_began = self.clock.now().monotonic;
        }
        self.now = self.clock.now();
        // Inputs delivered from here on are handled below and need no new iteration.
        self.in_turn = true;
        let ended = self.finish();
        self.in_turn = false;
        self.pace.on_turn(self.clock.now().monotonic.since(self.turn_began));
        self.failed = ended.is_err();
        self.pulse.turns.fetch_add(1, Ordering::Relaxed);
        ended.map(|()| self.wake_at())
    }

    fn finish(&mut self) -> Result<(), Failure> {
        self.engine.collect(&mut self.ended)?;
        if self.node.next_deadline().is_some_and(|deadline| deadline <= self.now.monotonic) {
            self.feed(Input::Tick);
        }
        if std::mem::take(&mut self.hands_over) {
            self.feed(Input::HandOver);
        }
        if self.clients.take_comparison() {
            self.feed(Input::Compare);
        }
        if let Some(change) = self.clients.take_proposal() {
            self.feed(Input::Propose { change });
        }
        if self.now.monotonic >= self.next_housekeeping {
            self.keep_house();
        }
        let mut blocked = Vec::new();
        loop {
            self.work_off();
            self.make_room();
            if self.clients.advance_blocked(self.now, &mut blocked) {
                for (id, call) in blocked.drain(..) {
                    self.ask_further(id, [call]);
                }
                continue;
            }
            self.peers.flush();
            self.clients.write();
            self.commit()?;
            if self.ended.is_empty() && !self.clients.is_dirty() {
                break;
            }
        }
        self.mark_when_idle();
        self.leadership.observe(self.node.leader(), &self.cluster);
        Ok(())
    }

    /// Records how late the timer set for `set_for` fired.
    pub(super) fn woken_late(&mut self, set_for: Instant) {
        let now = self.clock.now().monotonic;
        self.stalls.on_lag(now, now.since(set_for), &self.cluster.metrics);
    }

    fn commit(&mut self) -> Result<(), Failure> {
        self.engine.commit(true, &mut self.ended)?;
        if !self.ended.is_empty() {
            self.now = self.clock.now();
            self.last_commit = self.now.monotonic;
        }
        Ok(())
    }

    fn mark_when_idle(&mut self) {
        if self.engine.is_syncing() {
            self.last_commit = self.now.monotonic;
        } else if self.engine.mark_due() && self.now.monotonic >= self.last_commit + MARK_AFTER {
            self.engine.mark();
            self.last_commit = self.now.monotonic;
        }
    }

    fn wake_at(&self) -> Instant {
        let mark = self.engine.mark_due().then(|| self.last_commit + MARK_AFTER);
        let deadline = self.node.next_deadline();
        let pause = self.engine.pause();
        let commit =
            (!pause.is_zero()).then(|| self.now.monotonic + Duration::from_micros(pause.as_micros() as u64 + 1));
        [mark, deadline, commit].into_iter().flatten().fold(self.next_housekeeping, Instant::min)
    }
}
