//! Passes batches of inputs to the node, and executes their effects.

use quorate_core::io::effect::{Effect, Notice};
use quorate_core::io::input::Input;
use quorate_core::io::message::{Body, Message};
use quorate_core::io::storage_op::StoreOutcome;
use quorate_core::types::id::{Key, NodeId, Owner, PartitionRef, StoreToken};
use quorate_core::types::row::Row;

use super::{Driver, traffic};
use crate::observe::metrics::Direction;
use crate::recorder::Recorder;

/// Effects are executed in groups of about this size, which still fit in the CPU's first cache. A message or a
/// completion usually has one effect.
const PENDING_EFFECTS_MAX: usize = 48;

impl Driver {
    /// Delivers one input to the node, and executes its effects.
    pub(super) fn feed(&mut self, input: Input) {
        self.feed_all([input], Self::accept);
    }

    /// Passes each item to `deliver`, which calls [`Self::accept`], and executes the effects. The items must exist
    /// already: the clock is read once, so that the node acts on a time after their arrival, even if the iteration began
    /// long ago or the process was paused.
    pub(super) fn feed_all<T>(&mut self, items: impl IntoIterator<Item = T>, mut deliver: impl FnMut(&mut Self, T)) {
        self.now = self.clock.now();
        for item in items {
            deliver(self, item);
            if self.effects.as_slice().len() >= PENDING_EFFECTS_MAX {
                self.execute_effects();
            }
        }
        self.execute_effects();
    }

    /// Delivers the messages of one peer, and executes their effects.
    pub(super) fn feed_messages(&mut self, from: NodeId, messages: &mut Vec<Message>) {
        self.now = self.clock.now();
        for Message { body, .. } in &*messages {
            match body {
                Body::Replica(_) => {}
                Body::ReplicaReply(_) => {
                    self.replica_requests.on_message(from, body, self.now.monotonic, &self.cluster)
                }
                other => {
                    traffic::count(other, Direction::In, self.peers.me(), self.node.cluster(), &self.cluster.metrics)
                }
            }
        }
        if !self.accepts_groups() {
            return self
                .feed_all(messages.drain(..), |driver, message| driver.accept(Input::Message { from, message }));
        }
        self.inputs += messages.len() as u64;
        let mut messages = messages.drain(..);
        while messages.len() > 0 {
            self.node.accept_messages(self.now, from, messages.by_ref().take(PENDING_EFFECTS_MAX), &mut self.effects);
            self.execute_effects();
        }
    }

    /// Reports the damaged values and the lost rows that the engine has found since the last call.
    pub(super) fn feed_damage(&mut self) {
        let lost = self.engine.take_lost_rows();
        if !lost.is_empty() {
            self.feed(Input::RowsLost(lost));
        }
        for Row { range, key } in self.engine.take_damaged_values() {
            // No replica could return a row without a valid key.
            let Ok(key) = Key::new(key) else { continue };
            self.feed(Input::ValueDamaged { partition: PartitionRef::new(range.group, range.partition), key });
        }
    }

    /// Delivers storage completions, and executes their effects.
    pub(super) fn feed_completions(&mut self, completions: Vec<(StoreToken, StoreOutcome)>) {
        // Otherwise the node would take a read that failed on such a value for a loss of rows.
        self.feed_damage();

        let synced = self.engine.synced();
        if !self.accepts_groups() || completions.iter().any(|(token, _)| token.owner == Owner::Host) {
            return self.feed_all(completions, |driver, (token, outcome)| match token.owner {
                Owner::Host => driver.frontend.on_read(&driver.node, driver.now, token, outcome),
                _ => driver.accept(Input::Stored { token, outcome, synced }),
            });
        }
        self.now = self.clock.now();
        self.inputs += completions.len() as u64;
        let mut completions = completions.into_iter();
        while completions.len() > 0 {
            let group = completions.by_ref().take(PENDING_EFFECTS_MAX);
            self.node.accept_completions(self.now, synced, group, &mut self.effects);
            self.execute_effects();
        }
    }

    /// Returns whether inputs may bypass [`Self::accept`]. A recording needs the effects of each input.
    fn accepts_groups(&self) -> bool {
        !self.failed && !self.recorder.as_ref().is_some_and(Recorder::is_active)
    }

    /// Passes one input to the node.
    // A separate call would copy the input once more.
    #[inline(always)]
    pub(super) fn accept(&mut self, input: Input) {
        if self.failed {
            return;
        }
        self.inputs += 1;
        match &mut self.recorder {
            Some(recorder) if recorder.is_active() => {
                let earlier_effects = self.effects.as_slice().len();
                self.node.accept(self.now, input.clone(), &mut self.effects);
                recorder.record_step(self.now, input, &self.effects.as_slice()[earlier_effects..]);
            }
            Some(_) | None => self.node.accept(self.now, input, &mut self.effects),
        }
    }

    fn execute_effects(&mut self) {
        let mut effects = std::mem::take(&mut self.effects);
        self.engine.warm_cpu_cache(effects.as_slice());
        effects.drain_in_place(|effect| match effect {
            Effect::Send { to, message } => self.send(*to, message),
            other => self.execute(other.take()),
        });
        self.effects = effects;
    }

    #[inline(always)]
    fn send(&mut self, to: NodeId, message: &Message) {
        match &message.body {
            Body::Replica(_) => self.replica_requests.on_send(to, &message.body, self.now.monotonic, &self.cluster),
            Body::ReplicaReply(_) => {}
            other => traffic::count(other, Direction::Out, to, self.node.cluster(), &self.cluster.metrics),
        }
        self.peers.send(to, message, self.now.monotonic);
    }

    #[inline(always)]
    fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::Send { .. } => unreachable!("a message is sent in place"),
            Effect::Reply { call, response } => self.deliver_response(call, response),
            Effect::Store { token, mut op } => {
                if token.owner == Owner::Identity {
                    self.known_admissions.on_store(&op);
                }
                self.frontend.endpoint.restored_puts.raise_limits(&mut op);
                if let Some(outcome) = self.engine.submit(token, op) {
                    self.immediate_completions.push((token, outcome));
                }
            }
            Effect::Notice(notice) => {
                match &notice {
                    Notice::Configuration(notice) => self.on_configuration_notice(notice),
                    Notice::Identity(notice) => self.on_identity_notice(*notice),
                    Notice::Clock(_) => self.publish_clock_status(),
                    _ => {}
                }
                self.notice_logger.on_notice(notice, self.now, &self.cluster);
            }
        }
    }
}
