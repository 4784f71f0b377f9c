//! The state machine of one RESP connection: turns input bytes into calls, and responses into output bytes.
//!
//! The session parses requests, looks each up in the command table, and executes it once the limits allow. Above
//! [`SessionLimits::in_flight_max`] requests, or [`SessionLimits::in_flight_bytes_max`] bytes of requests, expected
//! replies and unwritten replies, the next request waits in the read buffer and the host stops reading. The same
//! happens if the node as a whole is busy and this connection already has a request in flight, so an overloaded node
//! slows down before it rejects anything.
//!
//! A large request is read only once the node's budget has memory for it. A client that reads none of a backlog of
//! replies is disconnected after the client timeout, or sooner while others wait for that memory.
//!
//! State: the request being received and when it started. Accepted requests belong to the `Exchange`, except for a
//! `Listing`, which runs alone.

use super::command::{Action, Command};
use super::commands;
use super::decode::{ARG_BYTES_MAX, Bounds, Decoder, Malformed, Progress, Request, SLICE_SHARE};
use super::endpoint::{Endpoint, SessionLimits};
use super::exchange::{Access, CallContext, Close, CloseReason, CombinedWrites, Exchange, HostCall, ListingResult};
use super::listing::{Answer, Listing};
use super::login::Authentication;
use super::output::Output;
use super::registry::Arrival;
use super::script_request::ScriptReply;
use super::tracker::Tracker;
use super::unsupported::Unsupported;
use crate::security::{Remote, Right, User};
use crate::service::ServiceError;
use crate::service::memory::{SLOWEST_BYTES_PER_SECOND, SMALL_BYTES, STALL_TIME_MAX};
use bytes::{Buf, BytesMut};
use quorate_core::io::effect::ClientResponse;
use quorate_core::types::time::{Duration, Instant, Now};
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;

/// Size of the read buffer while requests are small.
const READ_BUFFER_BYTES: usize = 16 << 10;
/// Minimum free buffer space that is worth a read call.
const READ_SPACE_MIN: usize = 4 << 10;
/// Idle time after which a connection's read buffer is freed.
const FREE_BUFFER_AFTER: Duration = Duration::from_secs(5);

/// The state of one RESP connection.
#[derive(Debug)]
pub(crate) struct Session {
    exchange: Exchange,
    listing: Option<Box<Listing>>,
    tracker: Tracker,
    input: BytesMut,
    /// The size of the allocation behind `input`.
    input_allocated: usize,
    /// Bytes at the start of `input` that the statistics already include.
    input_counted: usize,
    /// Lower bound on the bytes that the current request still needs.
    bytes_wanted: usize,
    decoder: Decoder,
    /// Whether a complete request is waiting for capacity or for earlier requests.
    is_blocked: bool,
    connected_at: Instant,
    last_request_at: Instant,
    request_since: Option<Instant>,
    /// When the client stopped reading a large backlog of replies, and how many bytes had been written by then.
    stalled_since: Option<(Instant, u64)>,
}

impl Session {
    /// Creates the session of a newly accepted connection. `connection` is the host's id for it.
    pub(crate) fn new(endpoint: Rc<Endpoint>, remote: Remote, connection: u64, arrival: Arrival, now: Now) -> Self {
        let connection = endpoint.registry.add(connection, arrival, now.monotonic);
        let auth = Authentication::new(Arc::clone(&endpoint.security), remote);
        let exchange = Exchange::new(endpoint, connection, auth);
        Self {
            tracker: Tracker::new(&exchange),
            exchange,
            listing: None,
            input: BytesMut::new(),
            input_allocated: 0,
            input_counted: 0,
            bytes_wanted: 1,
            decoder: Decoder::default(),
            is_blocked: false,
            connected_at: now.monotonic,
            last_request_at: now.monotonic,
            request_since: None,
            stalled_since: None,
        }
    }

    /// Returns the buffer into which the host reads, with free space reserved. A large value gets a buffer that holds
    /// only that value, so that it is never copied.
    pub(crate) fn read_buffer(&mut self) -> &mut BytesMut {
        let free = self.input.capacity() - self.input.len();
        // Do not grow a buffer that a large value nearly fills: that would copy the value.
        if free < self.bytes_wanted || (free < READ_SPACE_MIN && self.input.len() < READ_BUFFER_BYTES) {
            self.input.reserve(self.bytes_wanted.max(READ_BUFFER_BYTES));
            self.set_input_allocated(self.input.capacity());
        }
        &mut self.input
    }

    fn set_input_allocated(&mut self, bytes: usize) {
        self.input_allocated = bytes;
        self.exchange.input_bytes = if bytes > SMALL_BYTES { bytes } else { 0 };
        self.exchange.update_buffer_usage();
    }

    /// Frees a large read buffer that is no longer needed, or enlarges it for a large request if there is memory.
    fn resize_input(&mut self) {
        let needed = self.input.len() + self.bytes_wanted;
        if self.input_allocated > 2 * READ_BUFFER_BYTES && needed <= READ_BUFFER_BYTES {
            self.input = BytesMut::from(&self.input[..]);
            self.set_input_allocated(self.input.capacity());
        } else if needed > self.input.capacity().max(SMALL_BYTES / 2) && self.wants_input() {
            self.is_blocked = !self.exchange.can_allocate(2 * needed);
            if !self.is_blocked {
                self.read_buffer();
            }
        }
    }

    /// Returns whether the session is blocked until the budget has memory and, if so, whether it holds a large request.
    pub(crate) fn memory_wait(&self) -> Option<bool> {
        self.exchange.waits_for_memory.then(|| self.exchange.holds_large_request())
    }

    /// Returns the address of a client that is being disconnected because it does not read its replies.
    pub(crate) fn stalled_peer(&self) -> Option<&str> {
        (self.close() == Close::Now(CloseReason::OutputFull)).then_some(&self.exchange.connection.arrival.peer)
    }

    /// Returns whether the host should read. False while a request is blocked, and once the connection is closing.
    pub(crate) fn wants_input(&self) -> bool {
        !self.is_blocked && self.exchange.close == Close::No
    }

    /// Returns whether a complete request is blocked. [`Self::execute_requests`] may accept it after a response
    /// arrives or output is written.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Returns whether and when the host should close the connection.
    pub(crate) fn close(&self) -> Close {
        self.exchange.close
    }

    /// Tells the session that some output has been written.
    pub(crate) fn wrote(&mut self) {
        self.exchange.output.shrink();
        self.exchange.update_buffer_usage();
        self.tracker.on_output(&self.exchange);
    }

    /// Returns the output that is waiting to be written.
    pub(crate) fn output(&mut self) -> &mut Output {
        &mut self.exchange.output
    }

    /// Returns the sequence numbers of the in-flight calls, which the host must cancel at the node if the connection is
    /// lost.
    pub(crate) fn waiting_calls(&self) -> Vec<u64> {
        let mut calls = self.exchange.waiting_calls();
        calls.extend(self.listing.iter().flat_map(|listing| listing.waiting_calls()));
        calls
    }

    /// Executes every complete request that the limits allow, and appends the resulting calls to `calls`.
    pub(crate) fn execute_requests(&mut self, now: Now, calls: &mut Vec<HostCall>) {
        self.exchange.waits_for_memory = false;
        if self.exchange.close != Close::No {
            self.is_blocked = !self.exchange.advance_multi_key(calls);
            return;
        }
        // Move both out of `self`: a request borrows them while its execution mutates the rest of the session.
        let mut input = mem::take(&mut self.input);
        let mut decoder = mem::take(&mut self.decoder);
        let mut turn = CallContext { now, calls };
        let mut consumed = 0;
        let received = input.len() - self.input_counted;
        let mut has_accepted = false;
        let mut combined = CombinedWrites::default();
        self.is_blocked = false;
        if self.exchange.auth.refresh() {
            self.close_if_refused();
        }
        while self.exchange.close == Close::No && !self.close_if_killed() {
            if let Some(mut requests) = self.exchange.client.transaction.replay.take() {
                requests.extend_from_slice(&input[consumed..]);
                self.set_input_allocated(requests.capacity());
                (input, consumed) = (requests, 0);
            }
            // The result of a login determines the limits of the next request, and that of a batch which request is
            // the next, so do not even parse it yet.
            if self.exchange.auth.is_pending()
                || self.exchange.client.transaction.fallback.is_some()
                || !self.advance_listing(&mut turn)
                || !self.exchange.advance_multi_key(turn.calls)
            {
                (self.is_blocked, self.bytes_wanted) = (true, 1);
                break;
            }
            let progress = decoder.step(&input[consumed..], self.bounds());
            let frame_bytes = match progress {
                Ok(Progress::Complete { frame_bytes }) => frame_bytes,
                Ok(Progress::Incomplete { bytes_needed }) => {
                    self.bytes_wanted = bytes_needed - (input.len() - consumed);
                    break;
                }
                Ok(Progress::Skip { bytes }) => {
                    consumed += bytes;
                    continue;
                }
                Ok(Progress::Skipped { bytes }) => {
                    if !self.exchange.can_accept(false) {
                        self.is_blocked = true;
                        self.bytes_wanted = 1;
                        break;
                    }
                    combined.close(&mut self.exchange, &mut turn);
                    self.reject_oversized(decoder.has_too_many_args());
                    (self.last_request_at, has_accepted) = (now.monotonic, true);
                    consumed += bytes;
                    decoder.take();
                    continue;
                }
                Err(malformed) => {
                    self.reject_malformed(malformed);
                    break;
                }
            };
            let frame = &input[consumed..consumed + frame_bytes];
            let request = decoder.request(frame);
            let command = request.arg_if(0).and_then(commands::lookup);
            if self.combine(&mut combined, &turn, command, &request) {
                consumed += frame_bytes;
                decoder.take();
                continue;
            }
            combined.close(&mut self.exchange, &mut turn);
            if !self.can_accept(command, &request) {
                self.is_blocked = true;
                self.bytes_wanted = 1;
                break;
            }
            self.last_request_at = now.monotonic;
            has_accepted = true;
            let (call, slot) = (turn.calls.len(), self.exchange.next_slot());
            if frame_bytes * SLICE_SHARE < self.input_allocated {
                self.execute_tracked(&mut turn, command, &request);
                consumed += frame_bytes;
            } else {
                input.advance(consumed);
                consumed = 0;
                let frame = input.split_to(frame_bytes).freeze();
                let request = decoder.shared_request(&frame, self.input_allocated);
                self.execute_tracked(&mut turn, command, &request);
            }
            decoder.take();
            if turn.calls.len() == call + 1 {
                combined.open(call, slot);
            }
        }
        combined.close(&mut self.exchange, &mut turn);
        input.advance(consumed);
        if self.exchange.close != Close::No {
            // The remaining input will never be parsed.
            input = BytesMut::new();
            self.set_input_allocated(0);
            self.is_blocked = self.exchange.unsent_join().is_some();
        }
        self.tracker.on_input(&self.exchange, received, input.len());
        (self.input_counted, self.input, self.decoder) = (input.len(), input, decoder);
        self.resize_input();
        let has_begun = !self.is_blocked && (!self.input.is_empty() || self.decoder.is_within_request());
        let began = self.request_since.filter(|_| !has_accepted).unwrap_or(now.monotonic);
        self.request_since = has_begun.then_some(began);
    }

    /// Adds a request to the writes before it, if it can share their call. Returns whether it has.
    fn combine(
        &mut self,
        combined: &mut CombinedWrites,
        turn: &CallContext<'_>,
        command: Option<&'static Command>,
        request: &Request<'_>,
    ) -> bool {
        let Some(command) = command.filter(|it| it.keys == commands::ONE_KEY && it.accepts_arg_count(request.len()))
        else {
            return false;
        };
        // An invalid request gets its error when it runs alone.
        let parse = || commands::parse_step(command.name, request, turn.now.wall).ok().flatten();
        let Some(slot) = combined.add(&mut self.exchange, turn.calls, request, parse) else { return false };
        self.exchange.connection.last_command.set((command.name, turn.now.monotonic));
        self.tracker.on_executed(&self.exchange, turn.now, (command, request), Some(slot));
        true
    }

    fn execute_tracked(
        &mut self,
        turn: &mut CallContext<'_>,
        command: Option<&'static Command>,
        request: &Request<'_>,
    ) {
        let (slot, calls_before) = (self.exchange.next_slot(), turn.calls.len());
        if let Some(command) = command {
            self.exchange.connection.last_command.set((command.name, turn.now.monotonic));
        }
        let has_run = execute(&mut self.exchange, turn, command, request);
        self.listing = self.exchange.requested_listing.take().map(|command| Box::new(Listing::new(command)));
        if let Some(command) = command.filter(|_| has_run) {
            let is_in_flight = self.listing.is_some() || turn.calls.len() > calls_before;
            self.tracker.on_executed(&self.exchange, turn.now, (command, request), is_in_flight.then_some(slot));
        }
    }

    /// Continues the listing, if there is one. Returns whether the next request may start.
    fn advance_listing(&mut self, turn: &mut CallContext<'_>) -> bool {
        if self.listing.take_if(|listing| listing.advance(&mut self.exchange, turn.calls)).is_some() {
            self.last_request_at = turn.now.monotonic;
            self.tracker.finish_before(turn.now, u64::MAX);
        }
        self.listing.is_none()
    }

    /// Starts to close the connection if `CLIENT KILL` has named it, and returns whether it has.
    pub(crate) fn close_if_killed(&mut self) -> bool {
        let is_killed = self.exchange.connection.is_killed.get();
        if is_killed && self.exchange.close == Close::No {
            self.exchange.close = Close::AfterOutput;
        }
        is_killed
    }

    /// Starts to close the connection if the TLS settings no longer allow it, and returns whether it has.
    fn close_if_refused(&mut self) -> bool {
        let Err(error) = self.exchange.auth.check_connection() else { return false };
        self.exchange.error(error);
        self.exchange.close = Close::AfterOutput;
        true
    }

    pub(crate) fn user(&self) -> Option<Arc<User>> {
        self.exchange.auth.shared_user().cloned()
    }

    /// Returns whether a login is waiting for [`Self::poll_login`].
    pub(crate) fn has_pending_login(&self) -> bool {
        self.exchange.auth.is_pending()
    }

    /// Makes progress on a pending login. Returns true once it has been answered, so that requests can go on.
    pub(crate) fn poll_login(&mut self, cx: &mut Context<'_>) -> bool {
        let result = self.exchange.auth.poll(cx);
        let Some(result) = result else { return false };
        commands::finish_login(&mut self.exchange, result);
        self.tracker.publish_identity(&self.exchange);
        true
    }

    /// Completes a call with the node's response, and may append follow-up calls. Must be called once per call.
    pub(crate) fn on_response(&mut self, now: Now, sequence: u64, response: ClientResponse, calls: &mut Vec<HostCall>) {
        if let Some(answer) = self.listing.as_mut().and_then(|listing| listing.claim(sequence)) {
            *answer = Some(Answer::Node(response));
            return;
        }
        let mut turn = CallContext { now, calls };
        for follower in self.exchange.reads.take_followers(sequence) {
            self.tracker.on_outcome(follower, &response.outcome);
            self.exchange.complete(&mut turn, follower, response.clone());
        }
        self.tracker.on_outcome(sequence, &response.outcome);
        self.exchange.complete(&mut turn, sequence, response);
        self.exchange.send_next_read(sequence, turn.calls);
        self.tracker.finish_before(now, self.exchange.first_slot);
    }

    /// Must precede [`Self::on_response`] for a `WATCH` of a missing key to notice writes whose tombstone is purged.
    pub(crate) fn record_watch_position(&mut self, node: &quorate_core::Node) {
        self.exchange.client.transaction.record_position(node);
    }

    /// Completes a call to the host with its result, or with an error reply.
    pub(crate) fn finish_listing(&mut self, sequence: u64, listed: Result<ListingResult, String>) {
        match self.listing.as_mut().and_then(|listing| listing.claim(sequence)) {
            Some(answer) => *answer = Some(Answer::Host(listed)),
            None => self.exchange.complete_listing(sequence, listed),
        }
    }

    /// Completes a script, or a transaction with scripts.
    pub(crate) fn finish_script(&mut self, sequence: u64, reply: ScriptReply) {
        let encoded = self.exchange.client.transaction.on_script_reply(reply);
        self.exchange.complete_encoded(sequence, encoded);
    }

    /// Tells a client that has sent `Q.GOAWAY` that no further request will be executed, once all others are answered.
    /// Returns whether it has.
    pub(crate) fn send_goaway(&mut self) -> bool {
        let is_due = self.exchange.client.wants_goaway && self.exchange.close == Close::No && self.owes_nothing();
        if is_due {
            self.exchange.error("TRYAGAIN this node is stopping; nothing was done, use another node");
            self.exchange.close = Close::AfterOutput;
        }
        is_due
    }

    /// Records the duration of the commands that the host has completed.
    pub(crate) fn record_finished(&mut self, now: Now) {
        if self.listing.is_none() {
            self.tracker.finish_before(now, self.exchange.first_slot);
        }
    }

    /// Checks the timeouts, which may close the connection. Must be called about once per second.
    pub(crate) fn on_tick(&mut self, now: Instant) {
        if self.exchange.close != Close::No {
            return self.check_closing_timeout(now);
        }
        self.exchange.auth.refresh();
        if self.close_if_refused() {
            return;
        }
        let Exchange { output, auth, .. } = &self.exchange;
        let limits = self.exchange.limits();
        // Extend the timeout by the time that the bytes received so far would take at the minimum rate.
        let received = (self.input.len() + self.decoder.skipped()) as u64;
        let allowance = Duration::from_micros(received * 1_000_000 / SLOWEST_BYTES_PER_SECOND);
        let stall_max = Duration::from_micros(STALL_TIME_MAX.as_micros() as u64).min(limits.stall_timeout);
        let is_exhausted = self.exchange.usage().is_exhausted();
        let timeout = |holds_memory: bool| if holds_memory && is_exhausted { stall_max } else { limits.stall_timeout };
        let request_timeout = timeout(self.exchange.input_bytes > 0) + allowance;
        let is_stuck = self.request_since.is_some_and(|since| now.since(since) > request_timeout);
        let (written, is_backlog) = (output.written(), self.exchange.is_backlog(output.len()));
        self.stalled_since = match self.stalled_since {
            _ if !is_backlog => None,
            Some((since, before)) if before == written => Some((since, before)),
            Some(_) | None => Some((now, written)),
        };
        let is_unread = self.stalled_since.is_some_and(|(since, _)| now.since(since) > timeout(true));
        let reason = if is_unread {
            CloseReason::OutputFull
        } else if auth.user().is_none() && now.since(self.connected_at) > limits.stall_timeout {
            CloseReason::AuthenticationTimeout
        } else if is_stuck {
            CloseReason::RequestTimeout
        } else if limits.idle > Duration::ZERO
            && self.exchange.is_idle()
            && self.listing.is_none()
            && now.since(self.last_request_at) > limits.idle
        {
            CloseReason::Idle
        } else {
            if self.input.is_empty() && now.since(self.last_request_at) > FREE_BUFFER_AFTER {
                // Free the buffer of an idle connection.
                self.input = BytesMut::new();
                self.set_input_allocated(0);
            }
            return;
        };
        self.exchange.close = match reason {
            CloseReason::OutputFull => Close::Now(reason),
            _ if self.owes_nothing() => Close::Now(reason),
            // First reply to the requests that were already executed.
            _ => Close::AfterOutput,
        };
    }

    /// Keeps a closing connection open for its last replies, as long as the client keeps reading them.
    fn check_closing_timeout(&mut self, now: Instant) {
        let written = self.exchange.output.written();
        self.stalled_since = match self.stalled_since {
            Some((since, before))
                if before == written && (self.exchange.is_idle() || !self.exchange.output.is_empty()) =>
            {
                Some((since, before))
            }
            Some(_) | None => Some((now, written)),
        };
        if self.stalled_since.is_some_and(|(since, _)| now.since(since) > self.exchange.limits().stall_timeout) {
            self.exchange.close = Close::Now(CloseReason::OutputFull);
        }
    }

    /// Returns whether every accepted request has been answered and all output has been written.
    pub(crate) fn owes_nothing(&self) -> bool {
        // A listing is abandoned when its connection closes.
        let is_listing = self.listing.is_some() && self.exchange.close == Close::No;
        self.exchange.is_idle() && !is_listing && self.exchange.output.is_empty()
    }

    fn bounds(&self) -> Bounds {
        let SessionLimits { frame_bytes_max, args_max, .. } = self.exchange.limits();
        if self.exchange.auth.user().is_some() {
            return Bounds { frame_bytes_max, args_max, skip_bytes_max: SessionLimits::SKIP_BYTES_MAX };
        }
        Bounds {
            frame_bytes_max: frame_bytes_max.min(SessionLimits::FRAME_BYTES_MAX_UNAUTHENTICATED),
            args_max: args_max.min(SessionLimits::ARGS_MAX_UNAUTHENTICATED),
            skip_bytes_max: 0,
        }
    }

    /// Replies to an oversized request that was skipped.
    fn reject_oversized(&mut self, has_too_many_args: bool) {
        self.exchange.client.begin_request();
        self.exchange.client.transaction.on_refusal();
        let SessionLimits { frame_bytes_max: bytes_max, args_max, batch_max, .. } = self.exchange.limits();
        match has_too_many_args {
            true => self.exchange.error(format_args!(
                "ERR at most {batch_max} keys per command (limits.max_batch), and at most {args_max} arguments; \
                 nothing was executed"
            )),
            false => self.exchange.error(format_args!(
                "ERR the request exceeds the limit of {bytes_max} bytes, or one argument that of {ARG_BYTES_MAX}; \
                 nothing was executed"
            )),
        }
    }

    fn reject_malformed(&mut self, malformed: Malformed) {
        self.exchange.error(format_args!("ERR {malformed}"));
        self.exchange.close = Close::AfterOutput;
    }

    /// Returns whether a request can be accepted now.
    fn can_accept(&mut self, command: Option<&Command>, request: &Request<'_>) -> bool {
        // The commands of a non-atomic transaction run one at a time.
        if self.exchange.client.transaction.replays_left > 0 && !self.exchange.can_accept(true) {
            return false;
        }
        let Some(command) = command else { return self.exchange.can_accept(false) };
        match command.action {
            // A command that changes the connection must wait for all earlier requests.
            Action::Connection(_) | Action::Handshake(_) => self.exchange.can_accept(true),
            Action::Immediate(_) | Action::Admin(_) => self.exchange.can_accept(false),
            Action::Read(_) | Action::Write(_) | Action::ReadThenWrite(_) | Action::Script(..) => {
                let Some(access) = command.access(request).filter(|_| command.accepts_arg_count(request.len())) else {
                    // The request is invalid and will only produce an error reply.
                    return self.exchange.can_accept(false);
                };
                // The host reads a script's key itself, so only the marks of a write keep it in order with other reads.
                let access = if matches!(command.action, Action::Script(..)) { Access::ReadThenWrite } else { access };
                let keys = command.key_positions(request).map(|position| request.arg(position));
                self.exchange.can_accept_keys(access, keys, request)
            }
        }
    }
}

/// Returns whether the command's handler has run.
fn execute(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    command: Option<&'static Command>,
    request: &Request<'_>,
) -> bool {
    if request.is_empty() {
        return false;
    }
    exchange.client.begin_request();
    let is_handshake = command.is_some_and(|command| matches!(command.action, Action::Handshake(_)));
    if let Some(user) = exchange.auth.shared_user() {
        exchange.contexts.set_user(user);
    } else if !is_handshake {
        exchange.error(exchange.auth.missing_login());
        return false;
    }
    let command = match check(exchange, command, request) {
        Ok(command) => command,
        Err(error) => {
            exchange.client.transaction.on_refusal();
            exchange.error(error);
            return false;
        }
    };
    if commands::queue(exchange, turn, command, request) {
        return false;
    }
    match command.action {
        Action::Read(handle) | Action::Write(handle) | Action::ReadThenWrite(handle) | Action::Script(_, handle) => {
            if let Err(text) = handle(exchange, turn, request) {
                exchange.error(text);
            }
        }
        Action::Immediate(handle) | Action::Admin(handle) | Action::Connection(handle) | Action::Handshake(handle) => {
            handle(exchange, turn, request);
        }
    }
    true
}

/// Returns the command if it exists, has a valid number of arguments and is allowed.
fn check(
    exchange: &Exchange,
    command: Option<&'static Command>,
    request: &Request<'_>,
) -> Result<&'static Command, String> {
    let command = command.ok_or_else(|| {
        let Unsupported { name, reason, error } = Unsupported::new(request.arg(0));
        exchange.endpoint.cluster.metrics.count_refused_command(name, reason);
        error
    })?;
    if !command.accepts_arg_count(request.len()) {
        return Err(format!("ERR wrong number of arguments for '{}' command", command.name));
    }
    let has_window = || {
        (exchange.client.transaction.queue.is_none() || exchange.endpoint.allows_non_atomic_multi)
            && matches!(command.name, "del" | "unlink" | "exists" | "touch" | "mget" | "mset")
    };
    let (bytes_max, args_max) = (SessionLimits::PLAIN_BYTES_MAX, SessionLimits::PLAIN_ARGS_MAX);
    if (request.bytes() > bytes_max || request.len() > args_max) && !has_window() {
        return Err(format!(
            "ERR the request exceeds the limit of {bytes_max} bytes or {args_max} arguments; nothing was executed"
        ));
    }
    authorize(exchange, command, request)?;
    Ok(command)
}

/// Checks the rights that the command table demands, for all keys before any is accessed.
fn authorize(exchange: &Exchange, command: &Command, request: &Request<'_>) -> Result<(), ServiceError> {
    let mut keys = command.key_positions(request).map(|position| request.arg(position));
    match command.action {
        Action::Read(_) => keys.try_for_each(|key| exchange.auth.authorize(Right::Read(key))),
        Action::Write(_) | Action::ReadThenWrite(_) => {
            keys.try_for_each(|key| exchange.auth.authorize(Right::Write(key)))
        }
        Action::Script(access, _) => {
            exchange.auth.authorize(Right::Scripts)?;
            keys.try_for_each(|key| {
                exchange.auth.authorize(Right::Read(key))?;
                if access == Access::Read { Ok(()) } else { exchange.auth.authorize(Right::Write(key)) }
            })
        }
        Action::Admin(_) => exchange.auth.authorize(Right::Admin),
        Action::Immediate(_) | Action::Connection(_) | Action::Handshake(_) => Ok(()),
    }
}

#[cfg(test)]
pub(super) mod tests;
