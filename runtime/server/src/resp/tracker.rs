//! Reports the activity of one connection to the node's statistics, slow log and registry of connections.
//!
//! A command is timed from its start until its reply is ready to be sent. One that needs no call takes no time.
//!
//! State: the commands in flight, and the start of their keys in one buffer, so that a command allocates nothing.

use super::command::{Action, Command};
use super::decode::Request;
use super::endpoint::Endpoint;
use super::exchange::Exchange;
use super::registry::{Connection, Identity};
use super::slowlog::{SlowCommand, Slowlog};
use super::stats::add;
use super::{commands, pipeline};
use quorate_core::io::effect::Outcome;
use quorate_core::types::time::{Instant, Now};
use std::collections::VecDeque;
use std::rc::Rc;

#[derive(Debug)]
pub(super) struct Tracker {
    endpoint: Rc<Endpoint>,
    connection: Rc<Connection>,
    in_flight: VecDeque<Started>,
    keys: VecDeque<u8>,
    /// Bytes of output that have been counted.
    written: u64,
}

#[derive(Debug)]
struct Started {
    command: &'static Command,
    at: Instant,
    /// The pipeline slot of its reply.
    slot: u64,
    key_bytes: usize,
    arguments: usize,
}

impl Drop for Tracker {
    fn drop(&mut self) {
        self.endpoint.registry.remove(self.connection.id);
    }
}

impl Tracker {
    pub(super) fn new(exchange: &Exchange) -> Self {
        add(&exchange.endpoint.stats.connections, 1);
        let (endpoint, connection) = (Rc::clone(&exchange.endpoint), Rc::clone(&exchange.connection));
        let tracker = Self { endpoint, connection, in_flight: VecDeque::new(), keys: VecDeque::new(), written: 0 };
        tracker.publish_identity(exchange);
        tracker
    }

    /// Records a command that has just been executed. `slot` is that of its reply, unless the reply is complete.
    pub(super) fn on_executed(
        &mut self,
        exchange: &Exchange,
        now: Now,
        (command, request): (&'static Command, &Request<'_>),
        slot: Option<u64>,
    ) {
        if matches!(command.action, Action::Connection(_) | Action::Handshake(_)) {
            self.publish_identity(exchange);
        }
        let key = command.key_positions(request).next().map_or(&[][..], |position| request.arg(position));
        let (key_bytes, arguments) = (key.len(), request.len() - 1);
        let started = Started { command, at: now.monotonic, slot: slot.unwrap_or_default(), key_bytes, arguments };
        let key = &key[..started.recorded_bytes()];
        if slot.is_some() {
            self.keys.extend(key);
            self.in_flight.push_back(started);
        } else {
            self.finish(now, &started, || key.to_vec());
        }
    }

    /// Counts the outcome of a call as a hit or a miss if it belongs to a read command.
    pub(super) fn on_outcome(&self, sequence: u64, outcome: &Outcome) {
        let counter = match outcome {
            Outcome::Values(_) => &self.endpoint.stats.hits,
            Outcome::Missing => &self.endpoint.stats.misses,
            _ => return,
        };
        let (slot, _) = pipeline::slot_and_part(sequence);
        let found = match self.in_flight.front() {
            Some(oldest) if oldest.slot == slot => Ok(0),
            _ => self.in_flight.binary_search_by_key(&slot, |started| started.slot),
        };
        if found.is_ok_and(|at| matches!(self.in_flight[at].command.action, Action::Read(_))) {
            add(counter, 1);
        }
    }

    /// Finishes the commands whose slots precede `slot`.
    pub(super) fn finish_before(&mut self, now: Now, slot: u64) {
        while let Some(started) = self.in_flight.pop_front_if(|started| started.slot < slot) {
            self.finish(now, &started, || self.keys.range(..started.recorded_bytes()).copied().collect());
            self.keys.drain(..started.recorded_bytes());
        }
    }

    fn finish(&self, now: Now, started: &Started, key: impl FnOnce() -> Vec<u8>) {
        let &Started { command, at, key_bytes, arguments, .. } = started;
        let (name, took) = (command.name, now.monotonic.since(at));
        self.endpoint.stats.record(commands::row_of(command), name, took.as_micros());
        if self.endpoint.slowlog.accepts(took) {
            self.endpoint.slowlog.push(SlowCommand {
                finished_at: now.wall,
                took,
                name,
                key: key(),
                key_bytes,
                arguments,
                peer: self.connection.arrival.peer.clone(),
                client_name: self.connection.identity.borrow().name.clone(),
            });
        }
    }

    /// Records that `received` more bytes of input have been parsed, of which `buffered` remain in the read buffer.
    pub(super) fn on_input(&mut self, exchange: &Exchange, received: usize, buffered: usize) {
        add(&self.endpoint.stats.input_bytes, received as u64);
        self.connection.input_bytes.set(buffered);
        self.connection.queued.set(exchange.client.transaction.queue.as_ref().map(|queue| queue.commands.len()));
        self.on_output(exchange);
    }

    pub(super) fn on_output(&mut self, exchange: &Exchange) {
        let written = exchange.output.written();
        add(&self.endpoint.stats.output_bytes, written - std::mem::replace(&mut self.written, written));
        self.connection.output_bytes.set(exchange.output.len());
    }

    pub(super) fn publish_identity(&self, Exchange { client, auth, .. }: &Exchange) {
        self.connection.identity.replace(Identity {
            user: auth.user().map_or_default(|user| user.name.clone()),
            name: client.name.clone(),
            lib_name: client.lib_name.clone(),
            lib_version: client.lib_version.clone(),
            protocol: client.protocol.number(),
        });
    }
}

impl Started {
    fn recorded_bytes(&self) -> usize {
        self.key_bytes.min(Slowlog::KEY_BYTES_MAX)
    }
}
