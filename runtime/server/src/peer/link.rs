//! A pair of nodes: the connection between them, and what waits to be written on it.
//!
//! State per peer: where it is reached; the outbox; the stream of the current connection, by its number; the waker of the
//! task that reads it. The task reads, and waits for a full socket to take more; all other writing is done once per turn
//! by whoever ends the turn ([`Peers::flush`]).
//!
//! Peers come and go while the node runs ([`Peers::set_members`]). A message for somebody who is no peer is counted and
//! dropped, as one for a peer without a connection is.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::BytesMut;
use quorate_console::{info, warn};
use quorate_core::io::message::{Body, HintMessage, Message};
use quorate_core::io::wire::{Decoder, FrameError, Heartbeat, Limits, Names};
use quorate_core::types::config::Founding;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::{Duration, Instant, WallTime};
use tokio::sync::Notify;

use super::liveness::{PeerFigures, PeerState, Pulse, SILENT_AFTER};
use super::{Outbox, PeerCounters};
use crate::stream::Stream;

/// What peer connections ask of the node's host.
pub trait PeerHost: 'static {
    /// Access to the links.
    fn peers<R>(&self, access: impl FnOnce(&mut Peers) -> R) -> R;
    /// A peer said something. The messages are taken out.
    fn heard(&self, from: NodeId, messages: &mut Vec<Message>);
    /// A connection that was up is gone, or was replaced.
    fn lost(&self, peer: NodeId);
    /// A connection is up, or a peer that was silent speaks again.
    fn connected(&self, peer: NodeId);
    /// A heartbeat came. If it can be told how old its reading of the peer's wall is at most: that age, and the reading.
    fn on_heartbeat(&self, peer: NodeId, wall: Option<(Duration, WallTime)>);
}

/// All links of one node.
#[derive(Debug)]
pub struct Peers {
    me: NodeId,
    founding: Founding,
    names: Names,
    outbox_bytes_max: usize,
    links: BTreeMap<NodeId, Link>,
    /// Links with something new to write.
    dirty: Vec<NodeId>,
    /// Connections and links so far: the numbers that tell a new one from one before it.
    numbers: u64,
    counters: PeerCounters,
    /// What strangers are told who want to know the cluster.
    invitation: Vec<u8>,
    changed: Rc<Notify>,
    /// No connection is taken any more.
    is_closed: bool,
    /// Where the clock of the heartbeats begins.
    begun: std::time::Instant,
}

/// One peer.
#[derive(Debug)]
struct Link {
    /// Tells a peer that was removed and added again from itself before.
    number: u64,
    address: String,
    outbox: Outbox,
    connection: Option<Connection>,
    /// Beats without a connection.
    away: u8,
    is_dirty: bool,
    /// What it says of itself while it asks to be let in.
    applicant: String,
    /// It is no member: there is a link as long as it is connected.
    is_guest: bool,
}

impl Link {
    fn new(number: u64, address: &str, outbox: Outbox) -> Self {
        let (address, applicant) = (address.to_owned(), String::new());
        Self { number, address, outbox, connection: None, away: 0, is_dirty: false, applicant, is_guest: false }
    }
}

#[derive(Debug)]
struct Connection {
    /// Tells a replaced connection's task that it is over.
    number: u64,
    stream: Stream,
    /// The socket took no more; the reading task waits for it.
    is_blocked: bool,
    reader: Option<Waker>,
    pulse: Pulse,
}

impl Peers {
    /// No links yet. Each will hold at most `outbox_bytes_max` bytes.
    pub fn new(me: NodeId, founding: Founding, outbox_bytes_max: usize) -> Self {
        Self {
            me,
            founding,
            names: Names::default(),
            outbox_bytes_max,
            links: BTreeMap::new(),
            dirty: Vec::new(),
            numbers: 0,
            counters: PeerCounters::default(),
            invitation: Vec::new(),
            changed: Rc::default(),
            is_closed: false,
            begun: std::time::Instant::now(),
        }
    }

    /// Each link holds at most so many bytes from now on.
    pub fn set_outbox_bytes_max(&mut self, bytes_max: usize) {
        self.outbox_bytes_max = bytes_max;
        self.links.values_mut().for_each(|link| link.outbox.set_bytes_max(bytes_max));
    }

    /// What this node and its cluster are called, as strangers are told.
    pub fn with_names(self, names: Names) -> Self {
        Self { names, ..self }
    }

    /// What this node and its cluster are called.
    pub(super) fn names(&self) -> &Names {
        &self.names
    }

    /// These are the members from now on, each with the `host:port` where peers reach it; this node may be among them.
    /// Who is new can be called and may call; who is missing is hung up on and refused; who has moved is called at its new
    /// address. Returns the peers that lost a connection by it.
    pub fn set_members<'a>(&mut self, members: impl IntoIterator<Item = (NodeId, &'a str)>) -> Vec<NodeId> {
        let me = self.me;
        let members: BTreeMap<NodeId, &str> = members.into_iter().filter(|&(id, _)| id != me).collect();
        let mut lost = Vec::new();
        let mut hang_up = |peer, connection: Connection| {
            connection.wake();
            lost.push(peer);
        };
        self.links.retain(|peer, link| {
            let Some(&address) = members.get(peer) else {
                if link.is_guest {
                    return true;
                }
                link.connection.take().into_iter().for_each(|connection| hang_up(*peer, connection));
                return false;
            };
            link.is_guest = false;
            if link.address != address {
                address.clone_into(&mut link.address);
                link.outbox.clear();
                link.connection.take().into_iter().for_each(|connection| hang_up(*peer, connection));
            }
            true
        });
        self.counters.lost += lost.len() as u64;
        for (peer, address) in members {
            let (cluster, bytes_max, number) = (self.founding.cluster(), self.outbox_bytes_max, self.numbers + 1);
            self.links.entry(peer).or_insert_with(|| {
                self.numbers = number;
                Link::new(number, address, Outbox::new(cluster, bytes_max))
            });
        }
        self.changed.notify_one();
        lost
    }

    /// Hangs up on everybody, for good.
    pub fn close(&mut self) {
        self.is_closed = true;
        for link in self.links.values_mut() {
            link.outbox.clear();
            link.connection.take().inspect(Connection::wake);
        }
    }

    /// Whether a node is a peer.
    pub fn knows(&self, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| !link.is_guest)
    }

    /// This node asks to be let in, and says this of itself; or it does so no more. Whoever has no place is called by nobody, so
    /// it calls everybody.
    pub fn set_applicant(&mut self, applicant: String) {
        if self.names.applicant != applicant {
            self.names.applicant = applicant;
            self.changed.notify_one();
        }
    }

    /// Somebody calls who asks to be let in, or for its place. False if a node with that number is connected already.
    pub(super) fn let_apply(&mut self, peer: NodeId, applicant: &str) -> bool {
        if self.is_connected(peer) {
            return false;
        }
        let (cluster, bytes_max, number) = (self.founding.cluster(), self.outbox_bytes_max, self.numbers + 1);
        let link = self.links.entry(peer).or_insert_with(|| {
            self.numbers = number;
            Link { is_guest: true, ..Link::new(number, "", Outbox::new(cluster, bytes_max)) }
        });
        applicant.clone_into(&mut link.applicant);
        true
    }

    /// What a node said of itself when it asked to be let in; empty for all others.
    pub fn applicant(&self, peer: NodeId) -> &str {
        self.links.get(&peer).map_or("", |link| &link.applicant)
    }

    /// What strangers are told who want to know the cluster.
    pub fn set_invitation(&mut self, invitation: Vec<u8>) {
        self.invitation = invitation;
    }

    /// The names of the nodes that are connected and wait to be admitted, by the id that each asks for.
    pub(super) fn newcomers(&self) -> BTreeMap<u32, &str> {
        let guests = self.links.iter().filter(|(_, link)| link.is_guest);
        guests.filter_map(|(id, link)| Some((id.0, link.applicant.split(' ').next()?))).collect()
    }

    pub(super) fn invitation(&self) -> &[u8] {
        &self.invitation
    }

    /// Notified whenever [`Self::set_members`] was called.
    pub(super) fn changed(&self) -> Rc<Notify> {
        Rc::clone(&self.changed)
    }

    /// The peers that this node calls, each with the number of its link: of a pair, the lower number calls.
    pub(super) fn called(&self) -> BTreeMap<NodeId, u64> {
        let from = if self.names.applicant.is_empty() { self.me } else { NodeId(0) };
        let members = self.links.range(from..).filter(|(_, link)| !link.is_guest);
        members.map(|(&peer, link)| (peer, link.number)).collect()
    }

    /// Whether a peer calls this node as well, and may have done so.
    pub(super) fn has_called(&self, peer: NodeId) -> bool {
        peer < self.me && self.links.get(&peer).is_some_and(|link| link.connection.is_some())
    }

    /// Where a peer is reached.
    pub(super) fn address(&self, peer: NodeId) -> Option<String> {
        self.links.get(&peer).map(|link| link.address.clone())
    }

    /// This node.
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// The founding record by which peers are judged.
    pub fn founding(&self) -> &Founding {
        &self.founding
    }

    /// Queues a message; it leaves with the next [`Self::flush`]. Lost where there is no connection or no room.
    pub fn send(&mut self, to: NodeId, message: &Message) {
        let Some(link) = self.links.get_mut(&to).filter(|link| link.connection.is_some()) else {
            self.counters.unreachable += 1;
            return;
        };
        self.counters.sent += 1;
        let bytes = link.outbox.push(message);
        match message.body {
            Body::Repair(_) => self.counters.repair_bytes += bytes as u64,
            Body::Hint(HintMessage::Bring { .. }) => self.counters.brought_bytes += bytes as u64,
            _ => {}
        }
        if !link.is_dirty {
            link.is_dirty = true;
            self.dirty.push(to);
        }
    }

    /// Writes what was queued since the last time, one vectored write for each socket that takes it.
    pub fn flush(&mut self) {
        while let Some(peer) = self.dirty.pop() {
            // It may have gone since.
            let Some(link) = self.links.get_mut(&peer) else { continue };
            link.is_dirty = false;
            link.write();
        }
    }

    /// Whether a connection to the peer is up, and the peer speaks.
    pub fn is_connected(&self, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| link.state() == PeerState::Up)
    }

    /// To be called each second: sends every peer a heartbeat, and returns those of which not a byte has come for
    /// [`SILENT_AFTER`] beats now, and whether they are connected.
    pub fn beat(&mut self) -> Vec<(NodeId, PeerState)> {
        let connected = self.links.iter().filter(|(_, link)| link.connection.is_some()).map(|(&peer, _)| peer);
        let connected: Vec<NodeId> = connected.collect();
        connected.iter().for_each(|&peer| self.send_heartbeat(peer));
        let mut silent = Vec::new();
        for (&peer, link) in &mut self.links {
            let has_fallen_silent = if let Some(connection) = &mut link.connection {
                connection.pulse.beat()
            } else {
                link.away = link.away.saturating_add(1);
                link.away == SILENT_AFTER
            };
            if has_fallen_silent {
                silent.push((peer, link.state()));
            }
        }
        silent
    }

    fn send_heartbeat(&mut self, peer: NodeId) {
        let (now, wall) = (self.now(), SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
        let Some(link) = self.links.get_mut(&peer) else { return };
        let Some(connection) = &link.connection else { return };
        let wall = WallTime::from_micros(wall.as_micros() as u64);
        link.outbox.push_heartbeat(&connection.pulse.heartbeat(now, wall));
        if !link.is_dirty {
            link.is_dirty = true;
            self.dirty.push(peer);
        }
    }

    /// The way to each peer, in order of their numbers.
    pub fn figures(&self) -> impl Iterator<Item = (NodeId, PeerFigures)> + '_ {
        self.links.iter().filter(|(_, link)| !link.is_guest).map(|(&peer, link)| {
            let round_trip = link.connection.as_ref().and_then(|connection| connection.pulse.round_trip());
            let (queued_bytes, dropped) = (link.outbox.len() as u64, link.outbox.dropped());
            (peer, PeerFigures { state: link.state(), round_trip, queued_bytes, dropped })
        })
    }

    fn now(&self) -> Instant {
        Instant::from_micros(self.begun.elapsed().as_micros() as u64)
    }

    /// Bytes came, and so many whole messages in them. True when they end a silence.
    fn heard(&mut self, peer: NodeId, number: u64, messages: usize) -> bool {
        self.counters.received += messages as u64;
        let connection = self.link(peer, number).and_then(|link| link.connection.as_mut());
        connection.is_some_and(|connection| connection.pulse.heard())
    }

    /// A heartbeat came. Returns what the peer's wall showed, and how long ago at most, if that is known.
    fn on_heartbeat(&mut self, peer: NodeId, number: u64, heartbeat: &Heartbeat) -> Option<(Duration, WallTime)> {
        let now = self.now();
        let connection = self.link(peer, number)?.connection.as_mut()?;
        if connection.pulse.on_heartbeat(now, heartbeat) {
            self.send_heartbeat(peer);
        }
        Some((heartbeat.round_trip(now)?, heartbeat.wall))
    }

    /// Figures so far.
    pub fn counters(&self) -> PeerCounters {
        let dropped = self.links.values().map(|link| link.outbox.dropped()).sum();
        PeerCounters { dropped, ..self.counters }
    }

    /// Bytes that wait for all peers.
    pub fn bytes_waiting(&self) -> usize {
        self.links.values().map(|link| link.outbox.len()).sum()
    }

    pub(super) fn count(&mut self, count: impl FnOnce(&mut PeerCounters)) {
        count(&mut self.counters);
    }

    /// A new connection becomes the current one. Returns its number, and whether it replaced another; nothing for
    /// somebody who is no peer any more.
    fn attach(&mut self, peer: NodeId, stream: Stream) -> Option<(u64, bool)> {
        let link = self.links.get_mut(&peer).filter(|_| !self.is_closed)?;
        self.numbers += 1;
        self.counters.connected += 1;
        link.outbox.clear();
        link.away = 0;
        let connection =
            Connection { number: self.numbers, stream, is_blocked: false, reader: None, pulse: Pulse::default() };
        let replaced = link.connection.replace(connection);
        if let Some(replaced) = &replaced {
            replaced.wake();
            self.counters.lost += 1;
        }
        self.send_heartbeat(peer);
        Some((self.numbers, replaced.is_some()))
    }

    /// The connection of that number is over. False when it was so before: replaced, or its peer has gone.
    fn detach(&mut self, peer: NodeId, number: u64) -> bool {
        let Some(link) = self.link(peer, number) else { return false };
        link.connection = None;
        link.outbox.clear();
        if link.is_guest {
            self.links.remove(&peer);
        }
        self.counters.lost += 1;
        true
    }

    /// Lets the task of a connection wait for its socket where it must.
    fn poll_writing(&mut self, peer: NodeId, number: u64, cx: &mut Context<'_>) -> Result<(), End> {
        let Link { outbox, connection, .. } = self.link(peer, number).ok_or(End::Replaced)?;
        let Some(connection) = connection else { return Err(End::Replaced) };
        if connection.reader.as_ref().is_none_or(|reader| !reader.will_wake(cx.waker())) {
            connection.reader = Some(cx.waker().clone());
        }
        while connection.is_blocked {
            let Poll::Ready(ready) = connection.stream.poll_writable(cx) else { break };
            ready?;
            connection.is_blocked = !outbox.write(|slices| connection.stream.try_write(slices))?;
        }
        Ok(())
    }

    /// Reads once. The peer's end is an end as well.
    fn poll_reading(
        &mut self,
        peer: NodeId,
        number: u64,
        cx: &mut Context<'_>,
        buffer: &mut BytesMut,
    ) -> Result<Poll<usize>, End> {
        let link = self.link(peer, number).ok_or(End::Replaced)?;
        let connection = link.connection.as_mut().ok_or(End::Replaced)?;
        match connection.stream.poll_read(cx, buffer) {
            Poll::Pending => Ok(Poll::Pending),
            Poll::Ready(Ok(0)) => Err(End::Closed),
            Poll::Ready(Ok(bytes)) => Ok(Poll::Ready(bytes)),
            Poll::Ready(Err(error)) => Err(error.into()),
        }
    }

    /// The link whose current connection has that number.
    fn link(&mut self, peer: NodeId, number: u64) -> Option<&mut Link> {
        let is_current = |link: &&mut Link| link.connection.as_ref().is_some_and(|current| current.number == number);
        self.links.get_mut(&peer).filter(is_current)
    }
}

impl Link {
    fn state(&self) -> PeerState {
        match &self.connection {
            None => PeerState::Down,
            Some(connection) if connection.pulse.is_silent() => PeerState::Silent,
            Some(_) => PeerState::Up,
        }
    }

    fn write(&mut self) {
        let Self { outbox, connection, .. } = self;
        let Some(connection) = connection.as_mut().filter(|connection| !connection.is_blocked) else { return };
        match outbox.write(|slices| connection.stream.try_write(slices)) {
            Ok(true) => {}
            // The reading task waits for the socket; an error will reach it as well, and it is the one that cleans up.
            Ok(false) | Err(_) => {
                connection.is_blocked = true;
                connection.wake();
            }
        }
    }
}

impl Connection {
    fn wake(&self) {
        if let Some(reader) = &self.reader {
            reader.wake_by_ref();
        }
    }
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
enum End {
    #[error("the peer closed it")]
    Closed,
    #[error("a newer connection replaced it, or its peer is no member any more")]
    Replaced,
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the peer sent what no node sends: {0}")]
    Malformed(FrameError),
}

/// Bytes that one turn reads from one peer at most.
const READ_BYTES: usize = 64 << 10;

/// Serves a connection whose hellos fit, until it ends. `buffer` holds what came behind the hello.
pub(super) async fn serve<H: PeerHost>(host: &H, peer: NodeId, stream: Stream, buffer: BytesMut) {
    // Gone while the hellos were exchanged.
    let Some((number, replaced)) = host.peers(|peers| peers.attach(peer, stream)) else { return };
    if replaced {
        host.lost(peer);
    }
    info!(ev = "peer.up", peer = %peer, "connected");
    host.connected(peer);
    let end = read(host, peer, number, buffer).await;
    if matches!(end, End::Malformed(_)) {
        host.peers(|peers| peers.count(|counters| counters.malformed += 1));
        warn!(ev = "peer.malformed", peer = %peer, "closed: {end}");
    }
    if host.peers(|peers| peers.detach(peer, number)) {
        info!(ev = "peer.down", peer = %peer, "disconnected: {end}");
        host.lost(peer);
    }
}

async fn read<H: PeerHost>(host: &H, peer: NodeId, number: u64, mut buffer: BytesMut) -> End {
    let cluster = host.peers(|peers| peers.founding.cluster());
    let mut decoder = Decoder::new(cluster, Limits::default());
    let mut messages = Vec::new();
    // What came together with the hello.
    let first = Cell::new(!buffer.is_empty());
    let mut step = |cx: &mut Context<'_>| -> Result<(), End> {
        host.peers(|peers| peers.poll_writing(peer, number, cx))?;
        if first.replace(false) {
            take(host, (peer, number), &mut decoder, &mut buffer, &mut messages)?;
        }
        loop {
            // Once what was read has been let go of, this finds the same memory again.
            buffer.reserve(READ_BYTES);
            let room = buffer.capacity() - buffer.len();
            let read = host.peers(|peers| peers.poll_reading(peer, number, cx, &mut buffer))?;
            let Poll::Ready(bytes) = read else { return Ok(()) };
            take(host, (peer, number), &mut decoder, &mut buffer, &mut messages)?;
            if bytes == room {
                // There is more, but others have their turn first.
                cx.waker().wake_by_ref();
                return Ok(());
            }
            // A read that left room has emptied the socket; the next one only asks to be woken.
        }
    };
    poll_fn(|cx| match step(cx) {
        Ok(()) => Poll::Pending,
        Err(end) => Poll::Ready(end),
    })
    .await
}

fn take<H: PeerHost>(
    host: &H,
    (peer, number): (NodeId, u64),
    decoder: &mut Decoder,
    buffer: &mut BytesMut,
    messages: &mut Vec<Message>,
) -> Result<(), End> {
    let malformed = loop {
        match decoder.next(buffer) {
            Ok(Some(message)) => messages.push(message),
            Ok(None) => break None,
            Err(error) => break Some(End::Malformed(error)),
        }
    };
    if host.peers(|peers| peers.heard(peer, number, messages.len())) {
        info!(ev = "peer.up", peer = %peer, "it speaks again");
        host.connected(peer);
    }
    if let Some(heartbeat) = decoder.take_heartbeat() {
        host.on_heartbeat(peer, host.peers(|peers| peers.on_heartbeat(peer, number, &heartbeat)));
    }
    // What came whole before the damage was said all the same.
    if !messages.is_empty() {
        host.heard(peer, messages);
    }
    malformed.map_or(Ok(()), Err)
}
