//! Client connections: sockets around sessions.
//!
//! One long-lived task per connection reads, once per turn, and lets the session take what is whole; whoever ends the
//! turn writes, once per turn and connection. Between the two stand only the node and this table.
//!
//! State per connection: the session, the stream, the waker of the task, and why the task waits
//! (the socket takes no more; the session wants no input before something was answered; the client will send no more).

use std::io::{self, IoSlice};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Buf;
use quorate_core::cluster::Change;
use quorate_core::io::effect::ClientResponse;
use quorate_core::io::message::Sender;
use quorate_core::types::id::ClientId;
use quorate_core::types::time::{Instant, Now};
use slab::Slab;

use super::callers::ConnectionId;
use crate::resp::{Close, Endpoint, Listed, Session, SessionCall, SessionLimits};
use crate::stream::Stream;

/// Pieces of output that one write offers.
const PIECES_MAX: usize = 32;

/// All client connections of a node.
#[derive(Debug)]
pub(super) struct Clients {
    endpoint: Rc<Endpoint>,
    table: Slab<Client>,
    /// Makes connection numbers unique where places in the table are not.
    generation: u64,
    /// Connections with something to write, or with a request that may have room now.
    dirty: Vec<usize>,
    is_draining: bool,
}

#[derive(Debug)]
struct Client {
    id: ConnectionId,
    session: Session,
    stream: Stream,
    task: Option<Waker>,
    /// The socket took no more; the task waits for it.
    is_blocked: bool,
    /// The task does not read until the session wants input again.
    is_paused: bool,
    is_dirty: bool,
    /// The client sends no more, but may still take its answers.
    has_ended: bool,
    /// The socket is of no use any more.
    is_broken: bool,
}

impl Clients {
    pub(super) fn new(endpoint: Rc<Endpoint>) -> Self {
        Self { endpoint, table: Slab::new(), generation: 0, dirty: Vec::new(), is_draining: false }
    }

    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    /// What each connection may ask from now on.
    pub(super) fn set_limits(&self, limits: SessionLimits) {
        self.endpoint.limits.set(limits);
    }

    /// The node has room for so many more requests.
    pub(super) fn set_room(&self, requests: usize) {
        self.endpoint.room.set(requests);
    }

    /// As whom this node speaks: its clients' names begin with that.
    pub(super) fn set_sender(&self, sender: Option<Sender>) {
        let of = |client: ClientId| (client.incarnation, client.boot);
        let speaks = sender.map(|Sender { incarnation, boot, .. }| (incarnation, boot));
        if self.endpoint.last_client.get().map(of) != speaks {
            let none = speaks.map(|(incarnation, boot)| ClientId { incarnation, boot, number: 0 });
            self.endpoint.last_client.set(none);
        }
    }

    /// Whether somebody has asked since the last time that copies be compared.
    pub(super) fn take_comparison(&self) -> bool {
        self.endpoint.wants_comparison.take()
    }

    /// What somebody wants the cluster to decide, if that was asked since the last time.
    pub(super) fn take_proposal(&self) -> Option<Change> {
        self.endpoint.proposes.take()
    }

    /// A new connection.
    pub(super) fn add(&mut self, stream: Stream, peer: String, now: Now) -> ConnectionId {
        self.generation += 1;
        let place = self.table.vacant_entry();
        let id = ConnectionId::new(self.generation, place.key());
        let session = Session::new(Rc::clone(&self.endpoint), id.number(), peer, now);
        place.insert(Client {
            id,
            session,
            stream,
            task: None,
            is_blocked: false,
            is_paused: false,
            is_dirty: false,
            has_ended: false,
            is_broken: false,
        });
        self.endpoint.cluster.metrics.client_came();
        id
    }

    /// The connection is over; returns the calls that nobody waits for any more, and the stream if it is still of use.
    pub(super) fn remove(&mut self, id: ConnectionId) -> (Vec<u64>, Option<Stream>) {
        let place = self.place(id).expect("a connection's task ends once");
        let client = self.table.remove(place);
        self.endpoint.cluster.metrics.client_went();
        (client.session.waiting_calls(), (!client.is_broken).then_some(client.stream))
    }

    /// The answer of a call. A connection that is gone takes none.
    pub(super) fn complete(
        &mut self,
        now: Now,
        id: ConnectionId,
        sequence: u64,
        response: ClientResponse,
        calls: &mut Vec<SessionCall>,
    ) {
        let Some(place) = self.place(id) else { return };
        self.table[place].session.complete(now, sequence, response, calls);
        self.mark(place);
    }

    /// The answer of a call about keys.
    pub(super) fn listed(&mut self, id: ConnectionId, sequence: u64, listed: Result<Listed, String>) {
        let Some(place) = self.place(id) else { return };
        self.table[place].session.finish_listing(sequence, listed);
        self.mark(place);
    }

    /// Lets the requests that waited for room have it. True when one was taken or answered.
    pub(super) fn advance_blocked(&mut self, now: Now, calls: &mut Vec<(ConnectionId, SessionCall)>) -> bool {
        let mut progress = false;
        let mut taken = Vec::new();
        for at in 0..self.dirty.len() {
            let Some(client) = self.table.get_mut(self.dirty[at]) else { continue };
            if !client.session.is_blocked() {
                continue;
            }
            let before = client.session.output().len();
            client.session.advance(now, &mut taken);
            progress |= !taken.is_empty() || client.session.output().len() != before;
            calls.extend(taken.drain(..).map(|call| (client.id, call)));
        }
        progress
    }

    /// Writes what has become ready, one vectored write for each socket that takes it.
    pub(super) fn write(&mut self) {
        for place in std::mem::take(&mut self.dirty) {
            let Some(client) = self.table.get_mut(place) else { continue };
            client.is_dirty = false;
            let wrote = !client.is_blocked && client.write();
            if wrote {
                client.session.wrote();
            }
            if client.session.is_blocked() && wrote {
                // Room was made: the request that waits for it is tried once more in this turn.
                self.mark(place);
            } else {
                client.wake_if_due(self.is_draining);
            }
        }
    }

    /// Whether something was marked since the last [`Self::write`].
    pub(super) fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Looks at the time on every connection.
    pub(super) fn on_tick(&mut self, now: Instant) {
        for (_, client) in &mut self.table {
            client.session.on_tick(now);
            client.wake_if_due(self.is_draining);
        }
    }

    /// No further input is taken from anybody; connections end when what was asked is answered.
    pub(super) fn drain(&mut self) {
        self.is_draining = true;
        for (_, client) in &mut self.table {
            client.wake();
        }
    }

    /// One step of a connection's task: writes where the socket had to be waited for, reads once, and takes the
    /// requests that are whole. Ready when the connection is over.
    pub(super) fn poll(
        &mut self,
        id: ConnectionId,
        now: Now,
        cx: &mut Context<'_>,
        calls: &mut Vec<SessionCall>,
    ) -> Poll<()> {
        let place = self.place(id).expect("a connection is in the table as long as its task runs");
        let is_draining = self.is_draining;
        let client = &mut self.table[place];
        if client.task.as_ref().is_none_or(|task| !task.will_wake(cx.waker())) {
            client.task = Some(cx.waker().clone());
        }
        let mut step = client.poll_writing(cx);
        let mut has_input = false;
        if !client.is_over(is_draining) && !client.has_ended && !is_draining {
            has_input = client.poll_reading(now, cx, calls);
            step |= has_input;
        }
        if client.is_over(is_draining) && !has_input {
            return Poll::Ready(());
        }
        if step {
            self.mark(place);
        }
        Poll::Pending
    }

    fn mark(&mut self, place: usize) {
        let client = &mut self.table[place];
        if !client.is_dirty {
            client.is_dirty = true;
            self.dirty.push(place);
        }
    }

    fn place(&self, id: ConnectionId) -> Option<usize> {
        self.table.get(id.place()).is_some_and(|client| client.id == id).then_some(id.place())
    }
}

impl Client {
    /// Whether nothing is left to do on this connection.
    fn is_over(&mut self, is_draining: bool) -> bool {
        match self.session.close() {
            Close::Now(_) => true,
            Close::AfterOutput => self.is_broken || self.session.owes_nothing(),
            Close::No => self.is_broken || ((self.has_ended || is_draining) && self.session.owes_nothing()),
        }
    }

    /// True when something was written.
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

    /// Reads once. True when something came, or the client has ended.
    fn poll_reading(&mut self, now: Now, cx: &mut Context<'_>, calls: &mut Vec<SessionCall>) -> bool {
        let mut came = false;
        loop {
            self.is_paused = !self.session.wants_input();
            if self.is_paused {
                return came;
            }
            let buffer = self.session.read_buffer();
            let room = buffer.capacity() - buffer.len();
            let Poll::Ready(read) = self.stream.poll_read(cx, buffer) else { return came };
            match read {
                Ok(0) => {
                    self.has_ended = true;
                    return true;
                }
                Err(_) => {
                    self.is_broken = true;
                    return true;
                }
                Ok(bytes) => {
                    came = true;
                    self.session.advance(now, calls);
                    if bytes == room {
                        // There is more, but others have their turn first.
                        cx.waker().wake_by_ref();
                        return came;
                    }
                    // A read that left room has emptied the socket; the next one only asks to be woken.
                }
            }
        }
    }

    /// Writes as much as the socket takes. True when something was written.
    fn write(&mut self) -> bool {
        let mut wrote = false;
        self.is_blocked = false;
        let output = self.session.output();
        while !output.is_empty() {
            let mut pieces = [IoSlice::new(&[]); PIECES_MAX];
            let filled = output.chunks_vectored(&mut pieces);
            match self.stream.try_write(&pieces[..filled]) {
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

    /// The task has something to do: read again, or end.
    fn wake_if_due(&mut self, is_draining: bool) {
        if (self.is_paused && self.session.wants_input()) || self.is_over(is_draining) {
            self.wake();
        }
    }

    fn wake(&self) {
        if let Some(task) = &self.task {
            task.wake_by_ref();
        }
    }
}
