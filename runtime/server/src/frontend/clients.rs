//! Client connections: connects sockets to RESP sessions.
//!
//! Each connection has one long-lived task, which reads once per event loop iteration and lets the session parse the
//! complete requests. The end of the iteration writes once per connection. Only the node and this table sit between the
//! two.
//!
//! State per connection: the session, the stream, the task's waker, and the reason why the task is waiting (the socket
//! is not writable, the session accepts no input until something is answered, or the client has closed its sending
//! side).

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Buf;
use quorate_core::io::effect::ClientResponse;
use quorate_core::io::message::Sender;
use quorate_core::types::id::ClientId;
use quorate_core::types::time::{Instant, Now};
use quorate_core::{Input, Node};
use slab::Slab;

use super::callers::ConnectionId;
use super::transport::Transport;
use crate::resp::{self, Arrival, Close, Endpoint, HostCall, ListingResult, ScriptReply, Session, SessionLimits};
use crate::security::{Remote, User};
use crate::service::memory;

/// Maximum number of buffers in one vectored write.
const IO_SLICES_MAX: usize = 32;

/// All client connections of a node.
#[derive(Debug)]
pub(crate) struct Clients<T> {
    endpoint: Rc<Endpoint>,
    table: Slab<Client<T>>,
    /// Makes connection ids unique although table slots are reused.
    generation: u64,
    /// Slots of connections that have output to write, or a blocked request that may now proceed.
    dirty: Vec<usize>,
    /// The connections that wait for memory. Those that hold a large request come first, because they free some.
    waiting: VecDeque<ConnectionId>,
    is_draining: bool,
}

#[derive(Debug)]
struct Client<T> {
    id: ConnectionId,
    session: Session,
    stream: T,
    task: Option<Waker>,
    /// The socket's send buffer is full; the task waits for it to become writable.
    is_blocked: bool,
    /// The task does not read until the session wants input again.
    is_paused: bool,
    is_dirty: bool,
    /// The connection is in `waiting`.
    is_waiting: bool,
    /// The client has closed its sending side, but may still read replies.
    is_read_closed: bool,
    /// The socket has failed.
    is_broken: bool,
}

impl<T: Transport> Clients<T> {
    pub(super) fn new(endpoint: Rc<Endpoint>) -> Self {
        Self {
            endpoint,
            table: Slab::new(),
            generation: 0,
            dirty: Vec::new(),
            waiting: VecDeque::new(),
            is_draining: false,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    /// Updates the per-connection limits.
    pub(crate) fn set_limits(&self, limits: SessionLimits) {
        self.endpoint.limits.set(limits);
    }

    /// Sets how many more requests the node can accept.
    pub(super) fn set_request_quota(&self, requests: usize) {
        self.endpoint.room.set(requests);
    }

    /// Sets this node's incarnation and boot, which form the prefix of the client ids that it assigns.
    pub(super) fn set_sender(&self, sender: Option<Sender>) {
        let identity_of = |client: ClientId| (client.incarnation, client.boot);
        let identity = sender.map(|Sender { incarnation, boot, .. }| (incarnation, boot));
        if self.endpoint.last_client.get().map(identity_of) != identity {
            let initial = identity.map(|(incarnation, boot)| ClientId { incarnation, boot, number: 0 });
            self.endpoint.last_client.set(initial);
        }
    }

    pub(super) fn next_client_id(&self) -> Option<ClientId> {
        self.endpoint.next_client_id()
    }

    /// Returns what operators' commands have asked of the node since the last call.
    pub(super) fn take_inputs(&self) -> Vec<Input> {
        self.endpoint.inputs.take()
    }

    /// Registers a new connection.
    pub(crate) fn add(&mut self, stream: T, remote: Remote, arrival: Arrival, now: Now) -> ConnectionId {
        self.generation += 1;
        let slot = self.table.vacant_entry();
        let id = ConnectionId::new(self.generation, slot.key());
        let session = Session::new(Rc::clone(&self.endpoint), remote, id.number(), arrival, now);
        slot.insert(Client {
            id,
            session,
            stream,
            task: None,
            is_blocked: false,
            is_paused: false,
            is_dirty: false,
            is_waiting: false,
            is_read_closed: false,
            is_broken: false,
        });
        self.endpoint.cluster.metrics.on_client_connected();
        id
    }

    /// Removes a finished connection. Returns the calls that it abandoned, and the stream unless it has failed.
    pub(super) fn remove(&mut self, id: ConnectionId) -> (Vec<u64>, Option<T>) {
        let slot = self.slot(id).expect("a connection is removed only once");
        let client = self.table.remove(slot);
        self.endpoint.cluster.metrics.on_client_disconnected();
        if let Some(peer) = client.session.stalled_peer() {
            memory::report_stalled(Some(peer));
        }
        (client.session.waiting_calls(), (!client.is_broken).then_some(client.stream))
    }

    /// Returns the user of a connection, unless it has none or is gone.
    pub(super) fn user(&self, id: ConnectionId) -> Option<Arc<User>> {
        self.table[self.slot(id)?].session.user()
    }

    /// Passes a response to its session, or drops it if the connection is gone.
    pub(super) fn complete(
        &mut self,
        (node, now): (&Node, Now),
        id: ConnectionId,
        sequence: u64,
        response: ClientResponse,
        calls: &mut Vec<HostCall>,
    ) {
        let Some(slot) = self.slot(id) else { return };
        self.table[slot].session.record_watch_position(node);
        self.table[slot].session.on_response(now, sequence, response, calls);
        self.mark_dirty(slot);
    }

    /// Passes the result of a key listing to its session.
    pub(super) fn complete_listing(
        &mut self,
        now: Now,
        id: ConnectionId,
        sequence: u64,
        listed: Result<ListingResult, String>,
    ) {
        let Some(slot) = self.slot(id) else { return };
        self.table[slot].session.finish_listing(sequence, listed);
        self.table[slot].session.record_finished(now);
        self.mark_dirty(slot);
    }

    /// Passes the reply of a script to its session.
    pub(super) fn complete_script(&mut self, now: Now, id: ConnectionId, sequence: u64, reply: ScriptReply) {
        let Some(slot) = self.slot(id) else { return };
        self.table[slot].session.finish_script(sequence, reply);
        self.table[slot].session.record_finished(now);
        self.mark_dirty(slot);
    }

    /// Retries the requests that were blocked by backpressure. Returns true if any was submitted or answered.
    pub(super) fn advance_blocked(&mut self, now: Now, calls: &mut Vec<(ConnectionId, HostCall)>) -> bool {
        let mut progress = false;
        let mut submitted = Vec::new();
        while let Some(&id) = self.waiting.front() {
            if let Some(slot) = self.slot(id) {
                let client = &mut self.table[slot];
                client.session.execute_requests(now, &mut submitted);
                let has_submitted = !submitted.is_empty();
                progress |= has_submitted;
                calls.extend(submitted.drain(..).map(|call| (id, call)));
                if !has_submitted && client.session.memory_wait().is_some() {
                    break;
                }
                client.is_waiting = false;
                self.mark_dirty(slot);
            }
            self.waiting.pop_front();
        }
        for at in 0..self.dirty.len() {
            let Some(client) = self.table.get_mut(self.dirty[at]) else { continue };
            if !client.session.is_blocked() {
                continue;
            }
            let before = client.session.output().len();
            client.session.execute_requests(now, &mut submitted);
            progress |= !submitted.is_empty() || client.session.output().len() != before;
            calls.extend(submitted.drain(..).map(|call| (client.id, call)));
        }
        progress
    }

    /// Writes the pending output, with one vectored write for each writable socket.
    pub(super) fn write(&mut self) {
        if self.endpoint.registry.take_new_kills() {
            for (_, client) in &mut self.table {
                if client.session.close_if_killed() {
                    client.wake();
                }
            }
        }
        for slot in std::mem::take(&mut self.dirty) {
            let Some(client) = self.table.get_mut(slot) else { continue };
            client.is_dirty = false;
            let wrote = !client.is_blocked && client.write();
            if wrote {
                client.session.wrote();
            }
            if let Some(holds_request) = client.session.memory_wait().filter(|_| !client.is_waiting) {
                client.is_waiting = true;
                if holds_request { self.waiting.push_front(client.id) } else { self.waiting.push_back(client.id) }
            }
            if client.session.is_blocked() && wrote {
                // The write freed buffer space, so retry the blocked request in this iteration.
                self.mark_dirty(slot);
            } else {
                client.wake_if_due(self.is_draining);
            }
        }
    }

    /// Returns whether any connection was marked dirty since the last [`Self::write`], or can have the memory that it
    /// waits for.
    pub(super) fn has_work(&self) -> bool {
        !self.dirty.is_empty() || self.waits_for_memory() && resp::usage(&self.endpoint).has_room()
    }

    pub(super) fn waits_for_memory(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Checks the timeouts of every connection.
    pub(super) fn on_tick(&mut self, now: Instant) {
        self.endpoint.stats.on_tick(now);
        for (slot, client) in &mut self.table {
            client.session.on_tick(now);
            // A session that is closed for its certificate says why. One that waits may have come to hold a request.
            if !client.is_dirty && (!client.session.output().is_empty() || client.is_waiting) {
                client.is_dirty = true;
                self.dirty.push(slot);
            }
            client.wake_if_due(self.is_draining);
        }
    }

    /// Stops reading from all connections. Each one closes once its pending requests are answered.
    pub(crate) fn drain(&mut self) {
        self.is_draining = true;
        for (_, client) in &mut self.table {
            client.wake();
        }
    }

    /// Runs one step of a connection's task: resumes a blocked write, reads once, and parses the complete requests.
    /// Returns `Ready` when the connection is finished.
    pub(super) fn poll(
        &mut self,
        id: ConnectionId,
        now: Now,
        cx: &mut Context<'_>,
        calls: &mut Vec<HostCall>,
    ) -> Poll<()> {
        let slot = self.slot(id).expect("a connection stays in the table while its task runs");
        let is_draining = self.is_draining;
        let client = &mut self.table[slot];
        if client.task.as_ref().is_none_or(|task| !task.will_wake(cx.waker())) {
            client.task = Some(cx.waker().clone());
        }
        let mut step = client.poll_writing(cx);
        if step {
            client.session.wrote();
        }
        let mut has_input = false;
        if !client.is_finished(is_draining) && !client.is_read_closed && !is_draining {
            has_input = client.poll_reading(now, cx, calls);
            step |= has_input;
        }
        step |= client.session.poll_login(cx);
        step |= is_draining && client.session.send_goaway();
        if client.is_finished(is_draining) && !has_input {
            return Poll::Ready(());
        }
        if step {
            self.mark_dirty(slot);
        }
        Poll::Pending
    }

    fn mark_dirty(&mut self, slot: usize) {
        let client = &mut self.table[slot];
        if !client.is_dirty {
            client.is_dirty = true;
            self.dirty.push(slot);
        }
    }

    fn slot(&self, id: ConnectionId) -> Option<usize> {
        self.table.get(id.slot()).is_some_and(|client| client.id == id).then_some(id.slot())
    }
}

impl<T: Transport> Client<T> {
    /// Returns whether the connection has nothing left to do.
    fn is_finished(&mut self, is_draining: bool) -> bool {
        match self.session.close() {
            Close::Now(_) => true,
            Close::AfterOutput => self.is_broken || self.session.owes_nothing(),
            Close::No => self.is_broken || ((self.is_read_closed || is_draining) && self.session.owes_nothing()),
        }
    }

    /// Resumes a blocked write. Returns true if anything was written.
    fn poll_writing(&mut self, cx: &mut Context<'_>) -> bool {
        let mut wrote = false;
        while self.is_blocked && !self.is_broken {
            match self.stream.poll_writable(cx) {
                Poll::Ready(Ok(())) => wrote |= self.write(),
                Poll::Ready(Err(_)) => self.is_broken = true,
                Poll::Pending => break,
            }
        }
        wrote
    }

    /// Reads once. Returns true if data arrived, or the client closed the connection or failed.
    fn poll_reading(&mut self, now: Now, cx: &mut Context<'_>, calls: &mut Vec<HostCall>) -> bool {
        let mut received = false;
        loop {
            self.is_paused = !self.session.wants_input();
            if self.is_paused {
                return received;
            }
            let buffer = self.session.read_buffer();
            let capacity = buffer.capacity() - buffer.len();
            let Poll::Ready(read) = self.stream.poll_read(cx, buffer) else { return received };
            match read {
                Ok(0) => {
                    self.is_read_closed = true;
                    return true;
                }
                Err(_) => {
                    self.is_broken = true;
                    return true;
                }
                Ok(bytes) => {
                    received = true;
                    self.session.execute_requests(now, calls);
                    if bytes == capacity {
                        // More data may be waiting, but yield to the other connections first.
                        cx.waker().wake_by_ref();
                        return received;
                    }
                    // A short read has emptied the socket; the next read only registers the waker.
                }
            }
        }
    }

    /// Writes as much as the socket accepts. Returns true if anything was written.
    fn write(&mut self) -> bool {
        let mut wrote = false;
        self.is_blocked = false;
        let output = self.session.output();
        while !output.is_empty() {
            let mut slices = [IoSlice::new(&[]); IO_SLICES_MAX];
            let filled = output.chunks_vectored(&mut slices);
            match self.stream.try_write(&slices[..filled]) {
                Ok(bytes) => {
                    wrote = true;
                    output.advance(bytes);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.is_blocked = true;
                    self.wake();
                    return wrote;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => {
                    self.is_broken = true;
                    self.wake();
                    return wrote;
                }
            }
        }
        wrote
    }

    /// Wakes the task if it can read again, has a login to wait for, or the connection is finished.
    fn wake_if_due(&mut self, is_draining: bool) {
        if (self.is_paused && self.session.wants_input())
            || self.session.has_pending_login()
            || self.is_finished(is_draining)
        {
            self.wake();
        }
    }

    fn wake(&self) {
        if let Some(task) = &self.task {
            task.wake_by_ref();
        }
    }
}
