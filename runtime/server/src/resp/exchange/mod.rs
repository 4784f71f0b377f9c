//! The request pipeline of one connection: tracks in-flight requests and writes their replies in request order.
//!
//! By default, a request is accepted only once all earlier ones have been answered. If the connection's requests may
//! overlap, they go to the node as soon as they are accepted, unless they wait for an earlier read of their key, and may
//! complete in any order. The session parses requests and the handlers implement individual commands; both work through
//! this type.
//!
//! State: one slot per unanswered request, the keys that those requests read and write, the unwritten replies, and the
//! client's identity. The size of a read's reply is unknown when the read is sent. A new connection is therefore
//! assumed to read large values, which allows only a few concurrent reads, and each reply corrects the estimate.

mod combine;
mod memory;
mod multi_key;
mod read_order;

pub(super) use combine::CombinedWrites;
pub(crate) use memory::usage;

use super::client::{Client, ConnectionLevels};
use super::contexts::ContextCache;
use super::decode::Request;
use super::endpoint::{Endpoint, SessionLimits};
use super::listing_command::ListingCommand;
use super::login::Authentication;
use super::output::Output;
use super::pipeline::{self, KeyMarks, MARKS_KEPT, ReplyShape, SECOND_STEP, Slot, State};
use super::registry::Connection;
use super::render;
use super::reply::Writer;
use super::script_request::ScriptRequest;
use crate::observe::metrics::Op;
use crate::service::outcome::{self, RequestContext};
use bytes::{Bytes, BytesMut};
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal};
use quorate_core::io::input;
use quorate_core::io::input::{Command, KeyRequest};
use quorate_core::types::config::Config;
use quorate_core::types::id::{Key, NodeId};
use quorate_core::types::keyspace::{Consistency, Keyspace, Levels, Mode};
use quorate_core::types::time::Now;
use quorate_core::types::version::CausalContext;
use read_order::ReadOrder;
use std::collections::VecDeque;
use std::mem;
use std::rc::Rc;

/// Allowance for the header and line endings of a reply, in addition to its value.
const REPLY_OVERHEAD: usize = 64;

/// The error for [`ListingResult::Unreadable`].
pub(super) const UNREADABLE: &str =
    "ERR some keys on this node cannot be read; use another node, and see quorate cluster status";

/// One call from a session to the node or the host.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HostCall {
    /// Unique within its connection and never reused; the second half of the core's `CallId`.
    pub(crate) sequence: u64,
    /// The request.
    pub(crate) request: HostRequest,
}

/// The target and content of a session's call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HostRequest {
    /// A request to the node. Its response must be returned through `Session::on_response`.
    Node(input::Request),
    /// A request to the host for a page of local keys. The result is returned through `Session::finish_listing`.
    Keys(ScanRequest),
    /// A request to the host for the replicas that missed a write of this key. The result is returned the same way.
    Missed(Key),
    /// A script for the host to run. Its reply is returned through `Session::finish_script`.
    Script(ScriptRequest),
}

/// The parameters of a `SCAN`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanRequest {
    /// 0 to start, then the cursor from the previous reply.
    pub cursor: u64,
    /// Approximate number of keys per page.
    pub count: usize,
    /// The glob pattern that keys must match.
    pub pattern: Bytes,
    /// Whether to list only the keys for which this node is the first reachable replica, so that each key is listed by
    /// exactly one node.
    pub own: bool,
}

/// The result of a call to the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ListingResult {
    /// A page of keys.
    Keys {
        /// The cursor for the next page; 0 at the end.
        cursor: u64,
        /// The keys.
        keys: Vec<Bytes>,
    },
    /// The replicas for which this node holds a hint for the key.
    Missed(Vec<NodeId>),
    /// Some of this node's data could not be read.
    Unreadable,
}

/// What the host should do with the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Close {
    /// Keep it open.
    No,
    /// Answer the accepted requests, write all output, then close. No further input is read.
    AfterOutput,
    /// Close without writing: the client is not reading its replies, or has timed out.
    Now(CloseReason),
}

/// The reason why a connection is closed immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseReason {
    /// The client has left a backlog of replies unread for too long.
    OutputFull,
    /// The client did not authenticate in time.
    AuthenticationTimeout,
    /// The client did not finish a request in time.
    RequestTimeout,
    /// The client sent nothing for longer than the idle timeout.
    Idle,
}

/// The context in which a request is handled: the current time, and the list that collects its calls.
#[derive(Debug)]
pub(super) struct CallContext<'a> {
    pub(super) now: Now,
    pub(super) calls: &'a mut Vec<HostCall>,
}

/// How a command accesses its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
    ReadThenWrite,
}

/// The information needed later to build a request's reply.
#[derive(Clone, Debug)]
pub(super) struct PendingReply {
    op: Op,
    shape: ReplyShape,
    request_context: RequestContext,
    /// The key of a single-key call that writes, or whose context is returned or remembered.
    pub(super) key: Option<Key>,
    /// The value that such a call writes; `None` for a delete.
    pub(super) value: Option<Bytes>,
    charge: usize,
}

/// The request pipeline of one connection. See the module documentation.
#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) endpoint: Rc<Endpoint>,
    pub(super) connection: Rc<Connection>,
    /// Set by a handler, and taken by the session at once.
    pub(super) requested_listing: Option<ListingCommand>,
    pub(super) client: Client,
    pub(super) auth: Authentication,
    pub(super) output: Output,
    pub(super) close: Close,
    pub(super) contexts: ContextCache,
    slots: VecDeque<Slot>,
    /// Sequence number of the first slot.
    pub(super) first_slot: u64,
    pub(super) marks: KeyMarks,
    pub(super) reads: ReadOrder,
    /// The key marks of the request being accepted.
    new_marks: Vec<u32>,
    /// Number of keys in the request being accepted.
    new_keys: usize,
    calls_in_flight: usize,
    pub(super) in_flight_bytes: usize,
    /// Bytes of finished replies that wait for earlier requests.
    pub(super) held_bytes: usize,
    /// Estimated size of the next read's reply.
    pub(super) read_bytes_estimate: usize,
    /// The size of the read buffer, while it holds a large request.
    pub(super) input_bytes: usize,
    /// Whether the last attempt to proceed found no memory.
    pub(super) waits_for_memory: bool,
    /// This connection's contribution to [`Endpoint::occupied`].
    occupied: usize,
}

impl Exchange {
    pub(super) fn new(endpoint: Rc<Endpoint>, connection: Rc<Connection>, auth: Authentication) -> Self {
        Self {
            endpoint,
            client: Client::new(connection.id),
            connection,
            requested_listing: None,
            auth,
            output: Output::default(),
            close: Close::No,
            contexts: ContextCache::default(),
            slots: VecDeque::new(),
            first_slot: 0,
            marks: KeyMarks::default(),
            reads: ReadOrder::default(),
            new_marks: Vec::new(),
            new_keys: 0,
            calls_in_flight: 0,
            in_flight_bytes: 0,
            held_bytes: 0,
            read_bytes_estimate: Config::VALUE_BYTES_LIMIT,
            input_bytes: 0,
            waits_for_memory: false,
            occupied: 0,
        }
    }

    /// Returns whether every accepted request has been answered.
    pub(super) fn is_idle(&self) -> bool {
        self.slots.is_empty() && !self.auth.is_pending()
    }

    /// Returns whether each request waits until all earlier ones have been answered.
    pub(super) fn is_ordered(&self) -> bool {
        self.endpoint.orders_pipelines && !self.client.wants_overlap
    }

    /// Returns whether listings cover only the slots of which this node is master.
    pub(super) fn is_cluster_client(&self) -> bool {
        self.connection.arrival.is_on_cluster_listener
    }

    /// Returns the number that the next slot will get.
    pub(super) fn next_slot(&self) -> u64 {
        self.first_slot + self.slots.len() as u64
    }

    /// Returns the sequence number for a call of a listing, which runs while no slot is open.
    pub(super) fn call_without_slot(&mut self) -> u64 {
        assert!(self.slots.is_empty(), "open slots have consecutive numbers");
        self.endpoint.room.set(self.endpoint.room.get().saturating_sub(1));
        self.first_slot += 1;
        pipeline::sequence(self.first_slot - 1, 0)
    }

    /// Returns the sequence numbers of the in-flight calls.
    pub(super) fn waiting_calls(&self) -> Vec<u64> {
        let mut calls = Vec::new();
        for (slot, number) in self.slots.iter().zip(self.first_slot..) {
            match &slot.state {
                State::Waiting => calls.push(pipeline::sequence(number, 0)),
                State::Joining(join) => {
                    let parts =
                        join.waiting_parts().map(|(part, is_second)| part + usize::from(is_second) * SECOND_STEP);
                    calls.extend(parts.map(|part| pipeline::sequence(number, part)));
                }
                State::Answered(..) | State::Encoded(_) => {}
            }
        }
        let unsent = self.reads.unsent();
        calls.retain(|call| !unsent.contains(call));
        calls
    }

    /// Returns whether a request without keys can be accepted now. `after_all` means that it must wait for all earlier
    /// requests even if others may overlap.
    pub(super) fn can_accept(&mut self, after_all: bool) -> bool {
        self.reset_new_marks();
        if self.is_output_full() {
            return false;
        }
        self.slots.is_empty() || !after_all && !self.is_ordered() && self.slots.len() < self.limits().in_flight_max
    }

    /// Returns whether a request on `keys` can be accepted now, and prepares their marks for [`Self::send`]. A command
    /// that both reads and writes a key marks it twice.
    pub(super) fn can_accept_keys<'a>(
        &mut self,
        access: Access,
        keys: impl Iterator<Item = &'a [u8]>,
        request: &Request<'_>,
    ) -> bool {
        self.reset_new_marks();
        if self.is_output_full() {
            return false;
        }
        // Marks are searched one by one, so a request with more keys than the limit runs alone.
        let (keys_max, is_alone) = (self.limits().in_flight_max, self.slots.is_empty());
        if !is_alone && (self.is_ordered() || self.endpoint.room.get() == 0 || self.marks.len() > 2 * keys_max) {
            return false;
        }
        let is_write = access != Access::Read;
        for key in keys {
            self.new_keys += 1;
            if !is_alone && self.calls_in_flight.max(self.slots.len()) + self.new_keys > keys_max {
                return false;
            }
            self.new_marks.push(KeyMarks::mark(key, is_write));
            if access == Access::ReadThenWrite {
                self.new_marks.push(KeyMarks::mark(key, false));
            }
            // Even an `lww` write has its final version only when it is answered.
            if is_write && !self.marks.is_empty() && self.marks.has_write(KeyMarks::mark(key, true)) {
                return false;
            }
        }
        if self.new_marks.iter().any(|&mark| self.marks.has_read_write_conflict(mark)) {
            return false;
        }
        // The keys of a multi-key request are charged as they are sent.
        let reply_bytes = if access == Access::Write { 0 } else { self.read_charge() };
        // A busy node still accepts one request at a time, so that no connection starves. Its reply triggers the next one.
        if is_alone { self.can_allocate(reply_bytes) } else { self.can_work_ahead(reply_bytes + request.bytes()) }
    }

    /// Prepares the marks of a key that the request being accepted reads and writes without naming it.
    pub(super) fn mark_key(&mut self, key: &[u8]) {
        self.new_marks.extend([KeyMarks::mark(key, true), KeyMarks::mark(key, false)]);
    }

    /// Returns whether a key is in a chain keyspace.
    pub(super) fn is_chain(&self, key: &[u8]) -> bool {
        self.endpoint.cluster.view().keyspace(key).is_some_and(|(_, keyspace)| keyspace.mode == Mode::Chain)
    }

    fn reset_new_marks(&mut self) {
        self.new_marks.clear();
        self.new_marks.shrink_to(MARKS_KEPT);
        self.new_keys = 0;
    }

    /// Returns whether too much output is unread.
    fn is_output_full(&mut self) -> bool {
        self.update_buffer_usage();
        self.is_backlog(self.output.len() + self.held_bytes)
    }

    /// Returns the reply information for the request being accepted.
    pub(super) fn pending(
        &self,
        op: Op,
        shape: ReplyShape,
        request_context: RequestContext,
        request: &Request<'_>,
    ) -> PendingReply {
        let charge = request.bytes() + if request_context.is_read { self.read_charge() } else { REPLY_OVERHEAD };
        PendingReply { op, shape, request_context, key: None, value: None, charge }
    }

    /// Sends one request to the node and opens its slot.
    pub(super) fn send(&mut self, turn: &mut CallContext<'_>, reply: PendingReply, request: KeyRequest) {
        let number = self.open_slot(turn.now, State::Waiting, reply);
        self.call(number, 0, request, turn.calls);
    }

    // Inlining saves a copy of the state.
    #[inline(always)]
    fn open_slot(&mut self, now: Now, state: State, reply: PendingReply) -> u64 {
        let number = self.next_slot();
        let marks = self.new_marks.len();
        self.marks.extend(self.new_marks.drain(..));
        self.in_flight_bytes += reply.charge;
        let PendingReply { op, shape, request_context, key, value, charge } = reply;
        let started_micros = now.monotonic.as_micros();
        let is_silent = self.client.is_reply_suppressed();
        self.slots.push_back(Slot {
            state,
            op,
            shape,
            request_context,
            key,
            value,
            started_micros,
            charge,
            marks,
            is_silent,
        });
        number
    }

    /// Returns the consistency level of a request: its own if it specifies one, otherwise the connection's default if
    /// the keyspace supports levels.
    pub(super) fn level(&self, key: &Key, requested: Consistency, is_read: bool) -> Consistency {
        let ConnectionLevels { read, write } = self.client.levels;
        let level = if is_read { read } else { write };
        if requested != Consistency::Keyspace || level == Consistency::Keyspace {
            return requested;
        }
        let view = self.endpoint.cluster.view();
        let has_levels = |(_, keyspace): (usize, &Keyspace)| keyspace.rules().levels == Levels::PerRequest;
        if view.keyspace(key.bytes()).is_some_and(has_levels) { level } else { requested }
    }

    /// Attaches the session's context, so that a read returns nothing older than what the session has seen and a write
    /// supersedes it.
    fn attach_session_context(&self, request: &mut KeyRequest) {
        let has_siblings = self.endpoint.cluster.has_siblings(&request.key);
        match &mut request.command {
            Command::Put { context, .. }
            | Command::PutAt { context, .. }
            | Command::Delete { context, .. }
            | Command::Remove { context }
                if context.is_none() && !has_siblings =>
            {
                *context = self.contexts.get(&request.key);
            }
            Command::Get { context, .. } | Command::GetMetadata { context, .. } if context.is_none() => {
                *context = self.contexts.get(&request.key)
            }
            Command::Get { .. }
            | Command::GetMetadata { .. }
            | Command::Put { .. }
            | Command::PutAt { .. }
            | Command::Delete { .. }
            | Command::Remove { .. }
            | Command::Expire { .. }
            | Command::Attempt(_)
            | Command::Transaction(_) => {}
        }
    }

    fn call(&mut self, slot: u64, part: usize, mut request: KeyRequest, calls: &mut Vec<HostCall>) {
        let is_read = request.command.is_read();
        request.consistency = self.level(&request.key, request.consistency, is_read);
        self.calls_in_flight += 1;
        let sequence = pipeline::sequence(slot, part);
        if is_read && !self.reads.try_begin(sequence, &request) {
            return self.reads.enqueue(sequence, request);
        }
        self.send_call(sequence, request, calls);
    }

    /// Sends the read that has waited for this call, if there is one. The call must have been completed.
    pub(super) fn send_next_read(&mut self, answered: u64, calls: &mut Vec<HostCall>) {
        if let Some((sequence, request)) = self.reads.on_answered(answered) {
            self.send_call(sequence, request, calls);
        }
    }

    // Inlining saves a copy of the request.
    #[inline(always)]
    fn send_call(&mut self, sequence: u64, mut request: KeyRequest, calls: &mut Vec<HostCall>) {
        if self.contexts.is_session {
            self.attach_session_context(&mut request);
        }
        self.endpoint.room.set(self.endpoint.room.get().saturating_sub(1));
        calls.push(HostCall { sequence, request: HostRequest::Node(request.into()) });
    }

    /// Sends the host a request that it answers itself.
    pub(super) fn send_to_host(
        &mut self,
        turn: &mut CallContext<'_>,
        request: &Request<'_>,
        host_request: HostRequest,
    ) {
        let reply =
            self.pending(Op::Get, ReplyShape::Joined, RequestContext::new(None, Consistency::Keyspace, true), request);
        let number = self.open_slot(turn.now, State::Waiting, reply);
        self.calls_in_flight += 1;
        turn.calls.push(HostCall { sequence: pipeline::sequence(number, 0), request: host_request });
    }

    /// Completes a call to the host with its result.
    pub(super) fn complete_listing(&mut self, sequence: u64, listed: Result<ListingResult, String>) {
        let (mut written, protocol) = (BytesMut::new(), self.client.protocol);
        let mut writer = Writer::new(&mut written, protocol);
        match listed {
            Ok(ListingResult::Keys { .. }) => panic!("only a listing asks the host for keys"),
            Ok(ListingResult::Missed(replicas)) => {
                let view = self.endpoint.cluster.view();
                writer.array(replicas.len());
                replicas.iter().for_each(|replica| writer.bulk(view.name_of(*replica).as_bytes()));
            }
            Err(error) => writer.error(&error),
            Ok(ListingResult::Unreadable) => writer.error(UNREADABLE),
        }
        self.complete_encoded(sequence, written.freeze());
    }

    /// Completes a call to the host with its encoded reply.
    pub(super) fn complete_encoded(&mut self, sequence: u64, written: Bytes) {
        let (number, _) = pipeline::slot_and_part(sequence);
        let index = usize::try_from(number - self.first_slot).expect("a slot index fits in usize");
        self.read_bytes_estimate = written.len().max(self.read_bytes_estimate / 2);
        self.calls_in_flight -= 1;
        self.held_bytes += written.len();
        let slot = self.slots.get_mut(index).expect("a call completes only while its slot is open");
        slot.state = State::Encoded(written);
        self.in_flight_bytes -= mem::take(&mut slot.charge);
        self.write_finished();
        self.update_buffer_usage();
    }

    /// Completes a call with the node's response. May append follow-up calls.
    pub(super) fn complete(&mut self, turn: &mut CallContext<'_>, sequence: u64, mut response: ClientResponse) {
        let (number, part) = pipeline::slot_and_part(sequence);
        let index = usize::try_from(number - self.first_slot).expect("a slot index fits in usize");
        self.calls_in_flight -= 1;
        let slot = self.slots.get_mut(index).expect("a call completes only while its slot is open");
        if let Outcome::Values(_) | Outcome::Missing = response.outcome {
            self.read_bytes_estimate =
                (outcome::value_bytes(&response.outcome) + REPLY_OVERHEAD).max(self.read_bytes_estimate / 2);
        }
        if let Outcome::Values(values) = &response.outcome
            && values.count() > 1
            && self.endpoint.refuses_siblings
            && slot.shows_single_value()
        {
            let refusal = RequestRefusal::TooManySiblings { values: values.count() };
            response = ClientResponse::of(Outcome::Refused(refusal), response.version);
        }
        if slot.shape == ReplyShape::Watch && !outcome::is_failure(&response.outcome) {
            self.client.transaction.on_watched(&response);
        }
        let held_before = slot.held_bytes();
        let is_session = self.contexts.is_session;
        let seen = slot.remembered_key(part, &self.endpoint.cluster, is_session);
        let seen = seen.map(|key| (key, response.context.clone()));
        let now = Now { wall: self.endpoint.clock.get().corrected(turn.now.wall), ..turn.now };
        let next = slot.on_response(now, part, response, &self.endpoint.cluster, &self.endpoint.frontend_limits);
        self.held_bytes = self.held_bytes + slot.held_bytes() - held_before;
        let freed = match &slot.state {
            _ if slot.is_finished() => slot.charge,
            State::Joining(join) if next.is_none() => (slot.charge - join.request_bytes()) / (join.in_flight + 1),
            State::Waiting | State::Answered(..) | State::Joining(_) | State::Encoded(_) => 0,
        };
        (slot.charge, self.in_flight_bytes) = (slot.charge - freed, self.in_flight_bytes - freed);
        if let Some((key, command)) = next {
            let consistency = slot.request_context.consistency;
            let request = KeyRequest { id: None, key, timeout: None, consistency, command };
            self.call(number, part + SECOND_STEP, request, turn.calls);
        }
        if let Some((key, context)) = seen.filter(|(_, context)| *context != CausalContext::EMPTY) {
            self.contexts.remember(&key, context, &self.endpoint.frontend_limits);
        }
        self.write_finished();
        self.update_buffer_usage();
    }

    /// Writes the finished replies at the front of the pipeline.
    fn write_finished(&mut self) {
        while let Some(slot) = self.slots.pop_front_if(|slot| slot.is_finished()) {
            self.first_slot += 1;
            self.marks.remove_oldest(slot.marks);
            self.held_bytes -= slot.held_bytes();
            if !slot.is_silent {
                render::write(slot, self.client.protocol, &self.endpoint, &mut self.output);
            }
        }
        self.stream_values();
    }

    /// Writes a reply that needs no call to the node, after the replies to all earlier requests.
    pub(super) fn reply(&mut self, write: impl FnOnce(&mut Writer<'_>)) {
        if self.client.is_reply_suppressed() {
            return;
        }
        let protocol = self.client.protocol;
        if self.slots.is_empty() {
            return write(&mut Writer::new(self.output.tail(), protocol));
        }
        let mut written = BytesMut::new();
        write(&mut Writer::new(&mut written, protocol));
        self.held_bytes += written.len();
        self.slots.push_back(Slot::encoded(written.freeze()));
    }

    /// Writes an error reply.
    pub(super) fn error(&mut self, text: impl std::fmt::Display) {
        self.reply(|writer| writer.error(text));
    }

    /// Counts the current command as refused, because it is not supported in this form.
    pub(super) fn count_refusal(&self, reason: &str) {
        self.endpoint.cluster.metrics.count_refused_command(self.connection.last_command.get().0, reason);
    }

    /// Like [`Self::count_refusal`], and returns `error`. It must contain no text of the client.
    pub(super) fn refuse(&self, error: &str) -> String {
        self.count_refusal(error);
        error.to_owned()
    }

    /// Returns the limits of this connection.
    pub(super) fn limits(&self) -> SessionLimits {
        self.endpoint.limits.get()
    }
}
