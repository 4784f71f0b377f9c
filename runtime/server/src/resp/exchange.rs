//! One connection's side towards the node: the requests under way, and the replies in the order of the requests.
//!
//! A counter clerk who takes slips as they are pushed over, sends each to the back room at once, and hands the parcels
//! out in the order of the slips. What reads slips off the line is the session; what knows a single command is its
//! handler. Both act through this.
//!
//! State: one slot per request that has no reply yet, which keys they read and write, the replies not yet written, and
//! who the client said it is. How long an answer will be is not known when a read is sent off: a new connection is taken
//! to read large values, so that only a few reads leave at once; each answer corrects that guess.

use super::client::{Client, ConnectionLevels};
use super::contexts::Contexts;
use super::decode::Request;
use super::endpoint::{Endpoint, SessionLimits};
use super::errors::{self, Asked};
use super::output::Output;
use super::pipeline::{self, Join, JoinKind, KeyMarks, Part, Shape, Slot, State};
use super::render;
use super::reply::Writer;
use crate::observe::metrics::Op;
use bytes::Bytes;
use bytes::BytesMut;
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal};
use quorate_core::io::input::{ClientRequest, Command};
use quorate_core::types::config::Config;
use quorate_core::types::id::{Key, NodeId};
use quorate_core::types::keyspace::{Consistency, Keyspace, Levels, Versions};
use quorate_core::types::time::Now;
use quorate_core::types::version::CausalContext;
use std::collections::VecDeque;
use std::mem;
use std::rc::Rc;

/// Beside a value, a reply has a header and ends.
const REPLY_OVERHEAD: usize = 64;

/// One request of a session.
#[derive(Debug, PartialEq, Eq)]
pub struct SessionCall {
    /// Unique on its connection, never reused: the second half of the core's `CallId`.
    pub sequence: u64,
    /// What the client asks.
    pub request: CallRequest,
}

/// Whom a session asks, and for what.
#[derive(Debug, PartialEq, Eq)]
pub enum CallRequest {
    /// The node. Its answer must come back through `Session::complete`.
    Node(ClientRequest),
    /// The host, which keys are here; the answer comes back through `Session::listed`.
    Keys(Wanted),
    /// The host, which homes have missed something of a key; the answer comes back the same way.
    Missed(Key),
}

/// Which keys somebody wants to be told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// 0 to begin, and then what the last answer said.
    pub cursor: u64,
    /// About so many at a time.
    pub count: usize,
    /// Only names that fit.
    pub pattern: Bytes,
    /// Only keys of which this node is the first home that can be reached: then all nodes together tell each key once.
    pub own: bool,
}

/// An answer of the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listed {
    /// Some of them.
    Keys {
        /// Where to go on; 0 at the end.
        cursor: u64,
        /// Their names.
        keys: Vec<Bytes>,
    },
    /// The homes of which this node has noted that they have missed something of the key.
    Missed(Vec<NodeId>),
    /// Something that this node keeps cannot be read.
    Unreadable,
}

/// What the host should do with the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Close {
    /// Keep it open.
    No,
    /// Answer what was taken, write all of it, then close. No further input is taken.
    AfterOutput,
    /// Close without writing: the client does not take its answers, or did not finish what it began in time.
    Now(CloseReason),
}

/// Why a connection is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// More answers waited than [`SessionLimits::output_bytes_max`], or many for too long.
    OutputFull,
    /// It did not authenticate in time.
    AuthenticationTimeout,
    /// A request that had begun did not end in time.
    RequestTimeout,
    /// Nothing came for longer than the configured idle time.
    Idle,
}

/// The moment in which a request is taken, and where its calls go.
#[derive(Debug)]
pub(super) struct Turn<'a> {
    pub(super) now: Now,
    pub(super) calls: &'a mut Vec<SessionCall>,
}

/// What a command does with its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
    ReadThenWrite,
}

/// What the reply of a request will need.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    op: Op,
    shape: Shape,
    asked: Asked,
    /// Of a single call whose context is told or remembered, or which writes.
    pub(super) key: Option<Key>,
    /// What that writes, unless it deletes.
    pub(super) value: Option<Bytes>,
    charge: usize,
}

/// See the module's page.
#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) endpoint: Rc<Endpoint>,
    pub(super) client: Client,
    pub(super) output: Output,
    pub(super) close: Close,
    pub(super) contexts: Contexts,
    slots: VecDeque<Slot>,
    /// The number of the first slot.
    first_slot: u64,
    pub(super) marks: KeyMarks,
    /// The marks of the request being taken.
    new_marks: Vec<u32>,
    /// How many keys it names.
    new_keys: usize,
    calls_open: usize,
    pub(super) in_flight_bytes: usize,
    /// Bytes of values that are answered and wait for those before them.
    pub(super) held_bytes: usize,
    /// How many bytes the next read's answer is taken to have.
    pub(super) read_charge: usize,
    /// What of [`Endpoint::occupied`] is this connection's.
    occupied: usize,
}

/// A connection that has not taken so much of its answers yet has a reader all the same.
const UNREAD_BYTES: usize = 64 << 10;

impl Drop for Exchange {
    fn drop(&mut self) {
        let all = &self.endpoint.occupied;
        all.set(all.get() - self.occupied);
    }
}

impl Exchange {
    pub(super) fn new(endpoint: Rc<Endpoint>, connection: u64, peer: String, now: Now) -> Self {
        let client = Client::new(connection, peer, endpoint.password.is_none(), now.monotonic);
        Self {
            endpoint,
            client,
            output: Output::default(),
            close: Close::No,
            contexts: Contexts::default(),
            slots: VecDeque::new(),
            first_slot: 0,
            marks: KeyMarks::default(),
            new_marks: Vec::new(),
            new_keys: 0,
            calls_open: 0,
            in_flight_bytes: 0,
            held_bytes: 0,
            read_charge: Config::VALUE_BYTES_LIMIT,
            occupied: 0,
        }
    }

    /// Whether every request that was taken has its reply.
    pub(super) fn is_idle(&self) -> bool {
        self.slots.is_empty()
    }

    /// The calls that are at the node.
    pub(super) fn waiting_calls(&self) -> Vec<u64> {
        let mut calls = Vec::new();
        for (slot, number) in self.slots.iter().zip(self.first_slot..) {
            match &slot.state {
                State::Waiting => calls.push(pipeline::sequence(number, 0)),
                State::Joining(join) => {
                    for (part, state) in join.parts.iter().enumerate() {
                        match state {
                            Part::Open(_) => calls.push(pipeline::sequence(number, part)),
                            Part::OpenAgain(..) => calls.push(pipeline::sequence(number, part + pipeline::SECOND_STEP)),
                            Part::Missing | Part::Done | Part::Value(_) | Part::Failed => {}
                        }
                    }
                }
                State::Answered(..) | State::Written(_) => {}
            }
        }
        calls
    }

    /// Whether a request without keys may be taken now: `after_all` when it must come after all that came before.
    pub(super) fn has_room(&mut self, after_all: bool) -> bool {
        self.begin();
        if self.is_output_full() {
            return false;
        }
        if after_all { self.slots.is_empty() } else { self.slots.len() < self.limits().in_flight_max }
    }

    /// Whether a request over these keys may be taken now. Leaves their marks for [`Self::send`]; what both reads and
    /// writes a key marks it twice.
    pub(super) fn has_room_for<'a>(
        &mut self,
        access: Access,
        keys: impl Iterator<Item = &'a [u8]>,
        request: &Request<'_>,
    ) -> bool {
        self.begin();
        if self.is_output_full() {
            return false;
        }
        // One at a time is always taken: nobody starves, and the answer to it is what brings the next.
        if self.endpoint.room.get() == 0 && !self.slots.is_empty() {
            return false;
        }
        let is_write = access != Access::Read;
        for key in keys {
            self.new_keys += 1;
            self.new_marks.push(KeyMarks::mark(key, is_write));
            if access == Access::ReadThenWrite {
                self.new_marks.push(KeyMarks::mark(key, false));
            }
            if is_write && !self.marks.is_empty() && self.marks.has_write(KeyMarks::mark(key, true)) {
                // Writes of one key by one coordinator are ordered by their stamps, except where these are chosen
                // after a query, or where the second has to know what became of the first.
                let view = self.endpoint.cluster.view();
                if view.founding().keyspace(key).is_some_and(|keyspace| keyspace.rules().versions != Versions::Clock) {
                    return false;
                }
            }
        }
        if self.new_marks.iter().any(|&mark| self.marks.has_opposite(mark)) {
            return false;
        }
        let answers = if access == Access::Write { 0 } else { self.new_keys };
        let limits = self.limits();
        let bytes = self.in_flight_bytes + self.held_bytes + self.output.len();
        // A request that is more than all room there is goes alone.
        self.slots.is_empty()
            || (self.calls_open.max(self.slots.len()) + self.new_keys <= limits.in_flight_max
                && bytes.saturating_add(self.charge(answers, request)) <= limits.in_flight_bytes_max)
    }

    fn begin(&mut self) {
        self.new_marks.clear();
        self.new_keys = 0;
    }

    /// Half, so that no single reply can reach the limit at which a connection is cut off.
    fn is_output_full(&mut self) -> bool {
        self.account();
        let (limits, unread) = (self.limits(), self.output.len() + self.held_bytes);
        unread > limits.output_bytes_max / 2
            || unread > UNREAD_BYTES && self.endpoint.occupied.get() > limits.all_bytes_max
    }

    /// Notes how much this connection occupies now.
    pub(super) fn account(&mut self) {
        let (now, all) = (self.in_flight_bytes + self.held_bytes + self.output.len(), &self.endpoint.occupied);
        all.set(all.get() - self.occupied + now);
        self.occupied = now;
    }

    /// How many bytes a request and so many answers with values are taken to need.
    fn charge(&self, answers: usize, request: &Request<'_>) -> usize {
        self.read_charge.saturating_mul(answers).saturating_add(REPLY_OVERHEAD + request.bytes())
    }

    /// What the reply of the request being taken will need.
    pub(super) fn pending(&self, op: Op, shape: Shape, asked: Asked, request: &Request<'_>) -> Pending {
        let answers = if asked.is_read { self.new_keys } else { 0 };
        let charge = self.charge(answers, request);
        Pending { op, shape, asked, key: None, value: None, charge }
    }

    /// Sends one request to the node and opens its slot.
    pub(super) fn send(&mut self, turn: &mut Turn<'_>, reply: Pending, request: ClientRequest) {
        let number = self.open(turn.now, State::Waiting, reply);
        self.call(number, 0, request, turn.calls);
    }

    /// Sends the requests of several keys and opens one slot for all.
    pub(super) fn send_joined(
        &mut self,
        turn: &mut Turn<'_>,
        kind: JoinKind,
        reply: Pending,
        requests: Vec<(Key, Command)>,
    ) {
        let join = Join::new(kind, requests.iter().map(|(key, _)| Part::Open(key.clone())).collect());
        let consistency = reply.asked.consistency;
        let number = self.open(turn.now, State::Joining(Box::new(join)), reply);
        for (part, (key, command)) in requests.into_iter().enumerate() {
            let request = ClientRequest { id: None, key, timeout: None, consistency, command };
            self.call(number, part, request, turn.calls);
        }
    }

    fn open(&mut self, now: Now, state: State, reply: Pending) -> u64 {
        let number = self.first_slot + self.slots.len() as u64;
        let marks = self.new_marks.len();
        self.marks.extend(self.new_marks.drain(..));
        self.in_flight_bytes += reply.charge;
        let Pending { op, shape, asked, key, value, charge } = reply;
        let started_micros = now.monotonic.as_micros();
        let is_silent = self.client.is_silent();
        self.slots.push_back(Slot { state, op, shape, asked, key, value, started_micros, charge, marks, is_silent });
        number
    }

    /// The level of a request: what it says, or what the connection says, where the keyspace has levels.
    pub(super) fn level(&self, key: &Key, said: Consistency, is_read: bool) -> Consistency {
        let ConnectionLevels { read, write } = self.client.levels;
        let level = if is_read { read } else { write };
        if said != Consistency::Keyspace || level == Consistency::Keyspace {
            return said;
        }
        let view = self.endpoint.cluster.view();
        let has_levels = |(_, keyspace): (usize, &Keyspace)| keyspace.rules().levels == Levels::PerRequest;
        if view.keyspace(key.bytes()).is_some_and(has_levels) { level } else { said }
    }

    /// In a session no read shows less than what was seen, and a write is above it.
    fn say_what_was_seen(&self, request: &mut ClientRequest) {
        let has_siblings = self.endpoint.cluster.has_siblings(&request.key);
        match &mut request.command {
            Command::Put { context, .. } | Command::Delete { context, .. } if context.is_none() && !has_siblings => {
                *context = self.contexts.get(&request.key);
            }
            Command::Get { context, .. } if context.is_none() => *context = self.contexts.get(&request.key),
            Command::Get { .. }
            | Command::Put { .. }
            | Command::Delete { .. }
            | Command::Expire { .. }
            | Command::Attempt(_) => {}
        }
    }

    fn call(&mut self, slot: u64, part: usize, mut request: ClientRequest, calls: &mut Vec<SessionCall>) {
        let is_read = matches!(request.command, Command::Get { .. });
        request.consistency = self.level(&request.key, request.consistency, is_read);
        if self.contexts.is_session {
            self.say_what_was_seen(&mut request);
        }
        self.calls_open += 1;
        self.endpoint.room.set(self.endpoint.room.get().saturating_sub(1));
        calls.push(SessionCall { sequence: pipeline::sequence(slot, part), request: CallRequest::Node(request) });
    }

    /// Asks the host what only its storage knows.
    pub(super) fn ask_host(&mut self, turn: &mut Turn<'_>, request: &Request<'_>, asked: CallRequest) {
        let reply = self.pending(Op::Get, Shape::Joined, Asked::new(None, Consistency::Keyspace, true), request);
        let number = self.open(turn.now, State::Waiting, reply);
        self.calls_open += 1;
        turn.calls.push(SessionCall { sequence: pipeline::sequence(number, 0), request: asked });
    }

    /// Brings the answer.
    pub(super) fn listed(&mut self, sequence: u64, listed: Result<Listed, String>) {
        let (number, _) = pipeline::slot_and_part(sequence);
        let index = usize::try_from(number - self.first_slot).expect("fewer slots than bytes of memory");
        let (mut written, protocol) = (BytesMut::new(), self.client.protocol);
        let mut writer = Writer::new(&mut written, protocol);
        match listed {
            Ok(Listed::Keys { cursor, keys }) => {
                writer.array(2);
                writer.bulk(cursor.to_string().as_bytes());
                writer.array(keys.len());
                keys.iter().for_each(|key| writer.bulk(key));
            }
            Ok(Listed::Missed(homes)) => {
                let view = self.endpoint.cluster.view();
                writer.array(homes.len());
                homes.iter().for_each(|home| writer.bulk(view.name_of(*home).as_bytes()));
            }
            Err(error) => writer.error(&error),
            Ok(Listed::Unreadable) => {
                writer.error("ERR some keys of this node cannot be read; ask another, and see quorate cluster status")
            }
        }
        self.calls_open -= 1;
        self.held_bytes += written.len();
        let slot = self.slots.get_mut(index).expect("a call is answered while its request waits");
        slot.state = State::Written(written.freeze());
        self.in_flight_bytes -= mem::take(&mut slot.charge);
        self.write_finished();
        self.account();
    }

    /// Brings the answer of a call; may append further calls.
    pub(super) fn complete(&mut self, turn: &mut Turn<'_>, sequence: u64, mut response: ClientResponse) {
        let (number, part) = pipeline::slot_and_part(sequence);
        let index = usize::try_from(number - self.first_slot).expect("fewer slots than bytes of memory");
        self.calls_open -= 1;
        let slot = self.slots.get_mut(index).expect("a call is answered while its request waits");
        if let Outcome::Values(_) | Outcome::Missing = response.outcome {
            self.read_charge = (errors::value_bytes(&response.outcome) + REPLY_OVERHEAD).max(self.read_charge / 2);
        }
        if let Outcome::Values(values) = &response.outcome
            && values.count() > 1
            && self.endpoint.refuses_siblings
            && slot.shows_one()
        {
            let refusal = RequestRefusal::TooManySiblings { values: values.count() };
            response = ClientResponse::of(Outcome::Refused(refusal), response.version);
        }
        if response.hints > 0 {
            self.endpoint.cluster.metrics.answered_sloppily(&response.outcome);
        }
        let held_before = slot.held_bytes();
        let is_session = self.contexts.is_session;
        let seen = slot.remembered_key(part, &self.endpoint.cluster, is_session);
        let seen = seen.map(|key| (key, response.context.clone()));
        let next = slot.on_answer(turn.now, part, response, &self.endpoint.cluster);
        self.held_bytes += slot.held_bytes() - held_before;
        if slot.is_finished() {
            self.in_flight_bytes -= mem::take(&mut slot.charge);
        }
        if let Some(key) = next {
            // What the read found is what there is to delete.
            let context = seen.as_ref().map(|(_, context)| context.clone());
            let command = Command::Delete { context, presented: None };
            let consistency = slot.asked.consistency;
            let request = ClientRequest { id: None, key, timeout: None, consistency, command };
            self.call(number, part + pipeline::SECOND_STEP, request, turn.calls);
        }
        if let Some((key, context)) = seen.filter(|(_, context)| *context != CausalContext::EMPTY) {
            self.contexts.remember(key, context);
        }
        self.write_finished();
        self.account();
    }

    /// Writes every reply whose turn it is.
    fn write_finished(&mut self) {
        while self.slots.front().is_some_and(Slot::is_finished) {
            let slot = self.slots.pop_front().expect("it was just seen");
            self.first_slot += 1;
            self.marks.remove_oldest(slot.marks);
            self.held_bytes -= slot.held_bytes();
            if !slot.is_silent {
                render::write(slot, self.client.protocol, &self.endpoint, &mut self.output);
            }
        }
        if self.output.len() + self.held_bytes > self.limits().output_bytes_max {
            self.close = Close::Now(CloseReason::OutputFull);
        }
    }

    /// Writes a reply that needs nothing of the node, after those that came before it.
    pub(super) fn reply(&mut self, write: impl FnOnce(&mut Writer<'_>)) {
        if self.client.is_silent() {
            return;
        }
        let protocol = self.client.protocol;
        if self.slots.is_empty() {
            return write(&mut Writer::new(self.output.tail(), protocol));
        }
        let mut written = BytesMut::new();
        write(&mut Writer::new(&mut written, protocol));
        self.held_bytes += written.len();
        self.slots.push_back(Slot::written(written.freeze()));
    }

    /// Writes an error.
    pub(super) fn error(&mut self, text: impl std::fmt::Display) {
        self.reply(|writer| writer.error(text));
    }

    /// The limits of this connection.
    pub(super) fn limits(&self) -> SessionLimits {
        self.endpoint.limits.get()
    }
}
