//! Per-peer link state: the connection to each peer and the messages queued for it.
//!
//! State per peer: its address, its outbox, the stream and number of the current connection, and the waker of the task
//! that reads it. That task reads, and resumes writing when a full socket becomes writable. All other writes happen
//! once per event loop iteration, in [`Peers::flush`].
//!
//! Peers are added and removed at runtime ([`Peers::set_members`]). A message for a node that is not a peer is counted
//! and dropped, like one for a disconnected peer.

mod authentication;
mod cluster_identity;
mod relocation;
mod versions;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::BytesMut;
use quorate_console::{info, warn};
use quorate_core::io::message as released;
use quorate_node::io::message::{Body, HintMessage, Message};
use quorate_node::operator::ServingEvidence;
use quorate_node::operator::record_message;
use quorate_node::types::config::BootstrapConfig;
use quorate_node::types::id::{Incarnation, NodeId};
use quorate_node::types::time::{Duration, Instant, WallTime};
use quorate_node::wire::{Decoder, FrameError, Heartbeat, Limits, Names};
use tokio::sync::Notify;

use super::dns_name::DnsNameHash;
use super::handshake::Established;
use super::liveness::{ConnectionLiveness, PeerLinkStats, PeerState, SILENT_AFTER};
use super::queue_budget::QueueBudget;
use super::trust::PeerCredentials;
use super::{Outbox, PeerCounters};
use crate::cluster_identity::ClusterIdentity;
use crate::security::Security;
use crate::stream::Stream;

/// Heartbeat intervals without a connection after which a peer is not merely reconnecting.
const OUT_OF_REACH_AFTER: u8 = 2;

/// The callbacks that peer connections need from the node's host.
pub trait PeerHost: 'static {
    /// Gives `access` exclusive access to the links.
    fn peers<R>(&self, access: impl FnOnce(&mut Peers) -> R) -> R;
    /// Delivers messages received from a peer, draining `messages`.
    fn heard(&self, from: NodeId, messages: &mut Vec<released::Message>);
    /// Internal: like [`Self::heard`], without the conversion. Only this crate's host overrides it.
    #[doc(hidden)]
    fn heard_internal(&self, from: NodeId, messages: &mut Vec<Message>) {
        self.heard(from, &mut messages.drain(..).map(Into::into).collect());
    }
    /// Reports that an established connection was closed or replaced.
    fn lost(&self, peer: NodeId);
    /// Reports that a connection was established, or that a silent peer is responding again.
    fn connected(&self, peer: NodeId);
    /// Reports a heartbeat. If the age of the peer's wall-clock reading can be bounded, also passes that bound and the
    /// reading.
    fn on_heartbeat(&self, peer: NodeId, wall_clock: Option<(Duration, WallTime)>);
}

/// The links from one node to all of its peers.
#[derive(Debug)]
pub struct Peers {
    me: NodeId,
    bootstrap: BootstrapConfig,
    cluster_identity: ClusterIdentity,
    dns_name: Option<DnsNameHash>,
    names: Names,
    security: AssertUnwindSafe<Arc<Security>>,
    /// The name of each member, which its certificate must bear.
    member_names: BTreeMap<NodeId, String>,
    /// The nodes that were removed. They may connect, so that they can read of their removal.
    former_members: BTreeSet<NodeId>,
    /// Whether this node is being removed.
    is_leaving: bool,
    versions: versions::Versions,
    relocation: relocation::Relocation,
    /// The port of this node's listener for cluster clients.
    cluster_port: Option<u16>,
    outbox_bytes_max: usize,
    queue_budget: Arc<QueueBudget>,
    links: BTreeMap<NodeId, Link>,
    /// Peers with newly queued output.
    dirty: Vec<NodeId>,
    /// The last number assigned to a link or connection. The numbers distinguish a new one from its predecessor.
    last_number: u64,
    counters: PeerCounters,
    /// The encoded invitation sent to nodes that request the member list.
    invitation: Vec<u8>,
    changed: Rc<Notify>,
    /// Whether new connections are refused.
    is_closed: bool,
    /// Origin of the heartbeat clock.
    started_at: std::time::Instant,
}

/// The link to one peer.
#[derive(Debug)]
struct Link {
    /// Distinguishes this link from an earlier one to the same peer, if the peer was removed and added again.
    number: u64,
    address: String,
    outbox: Outbox,
    connection: Option<Connection>,
    /// Heartbeat intervals without a connection.
    disconnected_ticks: u8,
    is_dirty: bool,
    /// The peer's description of itself, if it is requesting admission.
    join_request: String,
    /// Whether the peer is a non-member. Its link exists only while it is connected.
    is_non_member: bool,
    /// Why the peer was refused the last time, unless a connection has been established since.
    refusal: Option<String>,
    evidence: ServingEvidence,
}

impl Link {
    fn new(number: u64, address: &str, outbox: Outbox) -> Self {
        let (address, join_request) = (address.to_owned(), String::new());
        Self {
            number,
            address,
            outbox,
            connection: None,
            disconnected_ticks: 0,
            is_dirty: false,
            join_request,
            is_non_member: false,
            refusal: None,
            evidence: ServingEvidence::default(),
        }
    }
}

#[derive(Debug)]
struct Connection {
    /// Lets the task of a replaced connection detect that it is obsolete.
    number: u64,
    stream: Stream,
    /// The socket's send buffer is full; the reading task waits for it to become writable.
    is_blocked: bool,
    reader: Option<Waker>,
    liveness: ConnectionLiveness,
    credentials: AssertUnwindSafe<PeerCredentials>,
    /// The number of consecutive reviews that the credentials have failed.
    failed_reviews: u8,
}

impl Peers {
    /// Announces the port for cluster clients in all later hellos.
    pub(crate) fn set_cluster_port(&mut self, port: Option<u16>) {
        self.cluster_port = port;
    }

    /// Returns the port for cluster clients that a connected peer has announced.
    pub(crate) fn cluster_port_of(&self, peer: NodeId) -> Option<u16> {
        self.credentials(peer)?.announcement.cluster_port
    }

    /// Creates an empty set of links. Each link will queue at most `outbox_bytes_max` bytes.
    pub fn new(me: NodeId, bootstrap: BootstrapConfig, outbox_bytes_max: usize) -> Self {
        Self {
            me,
            bootstrap,
            cluster_identity: ClusterIdentity::UNKNOWN,
            dns_name: None,
            names: Names::default(),
            security: AssertUnwindSafe(Security::with_password(None)),
            member_names: BTreeMap::new(),
            former_members: BTreeSet::new(),
            is_leaving: false,
            versions: versions::Versions::default(),
            relocation: relocation::Relocation::default(),
            cluster_port: None,
            outbox_bytes_max,
            queue_budget: Arc::default(),
            links: BTreeMap::new(),
            dirty: Vec::new(),
            last_number: 0,
            counters: PeerCounters::default(),
            invitation: Vec::new(),
            changed: Rc::default(),
            is_closed: false,
            started_at: std::time::Instant::now(),
        }
    }

    /// Sets the maximum number of bytes queued per link.
    pub fn set_outbox_bytes_max(&mut self, bytes_max: usize) {
        self.outbox_bytes_max = bytes_max;
        self.links.values_mut().for_each(|link| link.outbox.set_bytes_max(bytes_max));
    }

    /// Sets the node and cluster names that are sent in the handshake.
    pub fn with_names(self, names: Names) -> Self {
        Self { names, ..self }
    }

    /// Returns the names of this node and its cluster.
    pub(super) fn names(&self) -> &Names {
        &self.names
    }

    /// Replaces the member list. Each member comes with its advertised `host:port`; the list may include this node.
    ///
    /// New members can be dialed and may connect. Removed members are disconnected. A member whose address
    /// changed is dialed at the new one. Returns the peers whose connection was closed as a result.
    pub fn set_members<'a>(&mut self, members: impl IntoIterator<Item = (NodeId, &'a str)>) -> Vec<NodeId> {
        let me = self.me;
        let members: BTreeMap<NodeId, &str> = members.into_iter().filter(|&(id, _)| id != me).collect();
        let mut lost = Vec::new();
        let mut disconnect = |peer, connection: Connection| {
            connection.wake();
            lost.push(peer);
        };
        self.links.retain(|peer, link| {
            let Some(&address) = members.get(peer) else {
                if link.is_non_member {
                    return true;
                }
                link.connection.take().into_iter().for_each(|connection| disconnect(*peer, connection));
                return false;
            };
            link.is_non_member = false;
            if link.address != address && link.moved_to() != Some(address) {
                link.outbox.clear();
                link.connection.take().into_iter().for_each(|connection| disconnect(*peer, connection));
            }
            address.clone_into(&mut link.address);
            true
        });
        self.counters.lost += lost.len() as u64;
        for (peer, address) in members {
            let (cluster, bytes_max, number) = (self.bootstrap.cluster(), self.outbox_bytes_max, self.last_number + 1);
            self.links.entry(peer).or_insert_with(|| {
                self.last_number = number;
                Link::new(number, address, Outbox::new(cluster, bytes_max, &self.queue_budget))
            });
        }
        self.changed.notify_one();
        lost
    }

    /// Closes all connections and refuses new ones permanently.
    pub fn close(&mut self) {
        self.is_closed = true;
        for link in self.links.values_mut() {
            link.outbox.clear();
            link.connection.take().inspect(Connection::wake);
        }
    }

    /// Returns whether `peer` is a known member.
    pub fn is_known_member(&self, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| !link.is_non_member)
    }

    pub(crate) fn set_former_members(&mut self, former_members: BTreeSet<NodeId>) {
        self.former_members = former_members;
    }

    pub(crate) fn set_leaving(&mut self, is_leaving: bool) {
        self.is_leaving = is_leaving;
    }

    pub(super) fn is_former_member(&self, peer: NodeId) -> bool {
        self.former_members.contains(&peer)
    }

    /// Sets the description that this node sends to request admission; an empty string ends the request. No member
    /// dials a node that has not been admitted, so such a node dials all members itself.
    pub fn set_join_request(&mut self, join_request: String) {
        self.names.applicant = join_request;
    }

    /// Registers a connecting node that requests admission or readmission, or a former member, which has no request.
    pub(super) fn register_outsider(&mut self, peer: NodeId, join_request: &str) {
        let (cluster, bytes_max, number) = (self.bootstrap.cluster(), self.outbox_bytes_max, self.last_number + 1);
        let link = self.links.entry(peer).or_insert_with(|| {
            self.last_number = number;
            Link { is_non_member: true, ..Link::new(number, "", Outbox::new(cluster, bytes_max, &self.queue_budget)) }
        });
        join_request.clone_into(&mut link.join_request);
    }

    /// Returns the description that `peer` sent with its join request, or an empty string if it sent none.
    pub fn join_request(&self, peer: NodeId) -> &str {
        self.links.get(&peer).map_or("", |link| &link.join_request)
    }

    /// The encoded invitation sent to nodes that request the member list.
    pub fn set_invitation(&mut self, invitation: Vec<u8>) {
        self.invitation = invitation;
    }

    /// Returns the names of the connected nodes that await admission, keyed by the id that each requests.
    pub(super) fn newcomers(&self) -> BTreeMap<u32, &str> {
        let non_members = self.links.iter().filter(|(_, link)| link.is_non_member);
        non_members.filter_map(|(id, link)| Some((id.0, link.join_request.split(' ').next()?))).collect()
    }

    pub(super) fn invitation(&self) -> &[u8] {
        &self.invitation
    }

    /// Returns the `Notify` that fires whenever [`Self::set_members`] is called.
    pub(super) fn changed(&self) -> Rc<Notify> {
        Rc::clone(&self.changed)
    }

    /// Returns the members that this node may have to dial, each with its link number.
    pub(super) fn dial_targets(&self) -> BTreeMap<NodeId, u64> {
        let members = self.links.iter().filter(|(_, link)| !link.is_non_member);
        members.map(|(&peer, link)| (peer, link.number)).collect()
    }

    /// Returns whether to dial a peer with a lower id, which normally dials this node. No member dials a node that
    /// awaits admission or was removed. A node suspects the latter if it is leaving or reaches no majority.
    pub(super) fn should_dial_lower(&self, peer: NodeId) -> bool {
        let Some(link) = self.links.get(&peer).filter(|link| link.connection.is_none()) else { return false };
        let members = || self.links.values().filter(|link| !link.is_non_member);
        let has_majority =
            || 2 * (members().filter(|link| link.connection.is_some()).count() + 1) > members().count() + 1;
        !self.names.applicant.is_empty()
            || self.should_announce_move(peer)
            || self.is_out_of_reach(peer) && link.refusal.is_none() && (self.is_leaving || !has_majority())
    }

    /// Returns whether `peer` has been disconnected for longer than a reconnection takes.
    pub(super) fn is_out_of_reach(&self, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| link.disconnected_ticks >= OUT_OF_REACH_AFTER)
    }

    /// Returns the address of a peer.
    pub(super) fn address(&self, peer: NodeId) -> Option<String> {
        self.links.get(&peer).map(|link| link.address.clone())
    }

    /// Returns this node's id.
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// Returns the bootstrap configuration against which peers' hellos are checked.
    pub fn bootstrap(&self) -> &BootstrapConfig {
        &self.bootstrap
    }

    /// Queues a message for the next [`Self::flush`]. It is dropped if the peer is disconnected or its outbox is full.
    pub fn send(&mut self, to: NodeId, message: &released::Message) {
        self.enqueue(to, &message.clone().into());
    }

    /// Like [`Self::send`], for this crate's driver.
    pub(crate) fn enqueue(&mut self, to: NodeId, message: &Message) {
        let Some(link) = self.links.get_mut(&to).filter(|link| link.connection.is_some()) else {
            self.counters.unreachable += 1;
            return;
        };
        self.counters.sent += 1;
        let bytes = if self.versions.allows_batch_frames() {
            link.outbox.push_batched(message)
        } else {
            link.outbox.push(message)
        };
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

    /// Writes the queued messages, with one vectored write for each writable socket.
    pub fn flush(&mut self) {
        while let Some(peer) = self.dirty.pop() {
            // The peer may have been removed since its message was queued.
            let Some(link) = self.links.get_mut(&peer) else { continue };
            link.is_dirty = false;
            link.write();
        }
    }

    /// Returns whether the peer is connected and not silent.
    pub fn is_connected(&self, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| link.state() == PeerState::Up)
    }

    /// Sends a heartbeat to every connected peer. Must be called once per second.
    ///
    /// Returns the peers that have just reached [`SILENT_AFTER`] intervals without sending a byte, each with its
    /// connection state.
    pub fn send_heartbeats(&mut self) -> Vec<(NodeId, PeerState)> {
        let connected = self.links.iter().filter(|(_, link)| link.connection.is_some()).map(|(&peer, _)| peer);
        let connected: Vec<NodeId> = connected.collect();
        connected.iter().for_each(|&peer| self.send_heartbeat(peer));
        let mut silent = Vec::new();
        for (&peer, link) in &mut self.links {
            let has_fallen_silent = if let Some(connection) = &mut link.connection {
                connection.liveness.tick()
            } else {
                link.disconnected_ticks = link.disconnected_ticks.saturating_add(1);
                link.disconnected_ticks == SILENT_AFTER
            };
            if has_fallen_silent {
                silent.push((peer, link.state()));
            }
        }
        silent
    }

    fn send_heartbeat(&mut self, peer: NodeId) {
        let (now, wall_clock) = (self.now(), SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
        let Some(link) = self.links.get_mut(&peer) else { return };
        let Some(connection) = &link.connection else { return };
        let wall_clock = WallTime::from_micros(wall_clock.as_micros() as u64);
        link.outbox.push_heartbeat(&connection.liveness.heartbeat(now, wall_clock));
        if !link.is_dirty {
            link.is_dirty = true;
            self.dirty.push(peer);
        }
    }

    /// Returns the statistics of the link to each member, ordered by id.
    pub fn link_stats(&self) -> impl Iterator<Item = (NodeId, PeerLinkStats)> + '_ {
        self.links.iter().filter(|(_, link)| !link.is_non_member).map(|(&peer, link)| {
            let round_trip = link.connection.as_ref().and_then(|connection| connection.liveness.round_trip());
            let (queued_bytes, dropped) = (link.outbox.len() as u64, link.outbox.dropped());
            (peer, PeerLinkStats { state: link.state(), round_trip, queued_bytes, dropped })
        })
    }

    /// Returns the connected peers whose messages prove that they serve.
    pub(crate) fn serving_peers(&self) -> Vec<(NodeId, Incarnation)> {
        let connected = self.links.iter().filter(|(_, link)| link.state() == PeerState::Up);
        connected.filter_map(|(&peer, link)| Some((peer, link.evidence.serving_incarnation()?))).collect()
    }

    fn now(&self) -> Instant {
        Instant::from_micros(self.started_at.elapsed().as_micros() as u64)
    }

    /// Records that bytes arrived, containing these complete messages. Returns true if the peer was silent before.
    fn on_bytes_received(&mut self, peer: NodeId, number: u64, messages: &[Message]) -> bool {
        self.counters.received += messages.len() as u64;
        let Some(link) = self.link(peer, number) else { return false };
        messages.iter().for_each(|message| record_message(&mut link.evidence, message));
        link.connection.as_mut().is_some_and(|connection| connection.liveness.on_bytes_received())
    }

    /// Records a heartbeat. Returns an upper bound on the age of the peer's wall-clock reading, and the reading, if the
    /// bound is known.
    fn on_heartbeat(&mut self, peer: NodeId, number: u64, heartbeat: &Heartbeat) -> Option<(Duration, WallTime)> {
        let now = self.now();
        let connection = self.link(peer, number)?.connection.as_mut()?;
        if connection.liveness.on_heartbeat(now, heartbeat) {
            self.send_heartbeat(peer);
        }
        Some((heartbeat.round_trip(now)?, heartbeat.wall))
    }

    /// Returns the traffic counters.
    pub fn counters(&self) -> PeerCounters {
        let dropped = self.links.values().map(|link| link.outbox.dropped()).sum();
        PeerCounters { dropped, ..self.counters }
    }

    /// Returns the total bytes queued for all peers.
    pub fn bytes_waiting(&self) -> usize {
        self.links.values().map(|link| link.outbox.len()).sum()
    }

    pub(super) fn count(&mut self, count: impl FnOnce(&mut PeerCounters)) {
        count(&mut self.counters);
    }

    /// Makes a new connection the current one. Returns its number and the stream that it replaced, or `None` if the
    /// node is no longer a peer.
    fn attach(&mut self, peer: NodeId, stream: Stream, credentials: PeerCredentials) -> Option<(u64, Option<Stream>)> {
        let link = self.links.get_mut(&peer).filter(|_| !self.is_closed)?;
        self.last_number += 1;
        self.counters.connected += 1;
        link.outbox.clear();
        (link.disconnected_ticks, link.refusal) = (0, None);
        link.evidence.on_connected();
        let connection = Connection {
            number: self.last_number,
            stream,
            is_blocked: false,
            reader: None,
            liveness: ConnectionLiveness::default(),
            credentials: AssertUnwindSafe(credentials),
            failed_reviews: 0,
        };
        let replaced = link.connection.replace(connection);
        if let Some(replaced) = &replaced {
            replaced.wake();
            self.counters.lost += 1;
        }
        self.send_heartbeat(peer);
        Some((self.last_number, replaced.map(|replaced| replaced.stream)))
    }

    /// Removes the connection with this number. Returns false if it was already gone, because it was replaced or its
    /// peer was removed.
    fn detach(&mut self, peer: NodeId, number: u64) -> bool {
        let Some(link) = self.link(peer, number) else { return false };
        link.connection = None;
        link.outbox.clear();
        if link.is_non_member {
            self.links.remove(&peer);
        }
        self.counters.lost += 1;
        true
    }

    /// Registers the connection task's waker, and resumes a blocked write if the socket is writable.
    fn poll_writing(&mut self, peer: NodeId, number: u64, cx: &mut Context<'_>) -> Result<(), CloseCause> {
        let Link { outbox, connection, .. } = self.link(peer, number).ok_or(CloseCause::Replaced)?;
        let Some(connection) = connection else { return Err(CloseCause::Replaced) };
        if connection.failed_reviews > authentication::GRACE_REVIEWS {
            return Err(CloseCause::Distrusted);
        }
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

    /// Reads once. End of stream is returned as an error.
    fn poll_reading(
        &mut self,
        peer: NodeId,
        number: u64,
        cx: &mut Context<'_>,
        buffer: &mut BytesMut,
    ) -> Result<Poll<usize>, CloseCause> {
        let link = self.link(peer, number).ok_or(CloseCause::Replaced)?;
        let connection = link.connection.as_mut().ok_or(CloseCause::Replaced)?;
        match connection.stream.poll_read(cx, buffer) {
            Poll::Pending => Ok(Poll::Pending),
            Poll::Ready(Ok(0)) => Err(CloseCause::Closed),
            Poll::Ready(Ok(bytes)) => Ok(Poll::Ready(bytes)),
            Poll::Ready(Err(error)) => Err(error.into()),
        }
    }

    /// Returns the link to `peer` if its current connection has this number.
    fn link(&mut self, peer: NodeId, number: u64) -> Option<&mut Link> {
        let is_current = |link: &&mut Link| link.connection.as_ref().is_some_and(|current| current.number == number);
        self.links.get_mut(&peer).filter(is_current)
    }
}

impl Link {
    fn state(&self) -> PeerState {
        match &self.connection {
            None => PeerState::Down,
            Some(connection) if connection.liveness.is_silent() => PeerState::Silent,
            Some(_) => PeerState::Up,
        }
    }

    fn write(&mut self) {
        let Self { outbox, connection, .. } = self;
        let Some(connection) = connection.as_mut().filter(|connection| !connection.is_blocked) else { return };
        match outbox.write(|slices| connection.stream.try_write(slices)) {
            Ok(true) => {}
            // Leave it to the reading task: it waits for the socket, sees any error too, and cleans up.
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

/// The reason why a connection ended.
#[derive(Debug, thiserror::Error)]
enum CloseCause {
    #[error("closed by the peer")]
    Closed,
    #[error("replaced by a newer connection, or the peer is no longer a member")]
    Replaced,
    #[error("its authentication is no longer valid")]
    Distrusted,
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("received invalid data: {0}")]
    Malformed(FrameError),
}

/// Maximum bytes read from one peer per event loop iteration.
const READ_BYTES: usize = 64 << 10;
/// How long a renewed connection stays open. The peer must not see it close before it has switched to the new one.
const RENEWED_LINGER: std::time::Duration = std::time::Duration::from_secs(2);

/// Serves a connection after a successful handshake, until it ends.
pub(super) async fn serve<H: PeerHost>(host: &H, peer: NodeId, connection: Established) {
    let Established { stream, buffer, credentials, is_renewal } = connection;
    let tls = !credentials.remote.is_plaintext();
    // The peer was removed during the handshake.
    let Some((number, replaced)) = host.peers(|peers| peers.attach(peer, stream, credentials)) else { return };
    match replaced {
        // The messages in flight on the old connection are lost, and are resent like any lost message.
        Some(old) if is_renewal => drop(tokio::task::spawn_local(async move {
            tokio::time::sleep(RENEWED_LINGER).await;
            drop(old);
        })),
        Some(_) => host.lost(peer),
        None => {}
    }
    info!(ev = "peer.up", peer = %peer, tls, "connected");
    host.connected(peer);
    let end = read_loop(host, peer, number, buffer).await;
    if matches!(end, CloseCause::Malformed(_)) {
        host.peers(|peers| peers.count(|counters| counters.malformed += 1));
        warn!(ev = "peer.malformed", peer = %peer, "closed the connection: {end}");
    }
    if host.peers(|peers| peers.detach(peer, number)) {
        info!(ev = "peer.down", peer = %peer, "disconnected: {end}");
        host.lost(peer);
    }
}

async fn read_loop<H: PeerHost>(host: &H, peer: NodeId, number: u64, mut buffer: BytesMut) -> CloseCause {
    let cluster = host.peers(|peers| peers.bootstrap.cluster());
    let mut decoder = Decoder::new(cluster, Limits::default());
    let mut messages = Vec::new();
    // Bytes that arrived together with the hello must be decoded before the first read.
    let first = Cell::new(!buffer.is_empty());
    let mut step = |cx: &mut Context<'_>| -> Result<(), CloseCause> {
        host.peers(|peers| peers.poll_writing(peer, number, cx))?;
        if first.replace(false) {
            decode_and_deliver(host, (peer, number), &mut decoder, &mut buffer, &mut messages)?;
        }
        loop {
            // This reuses the same allocation once the previously read bytes have been dropped.
            buffer.reserve(READ_BYTES);
            let capacity = buffer.capacity() - buffer.len();
            let polled = host.peers(|peers| peers.poll_reading(peer, number, cx, &mut buffer))?;
            let Poll::Ready(bytes) = polled else { return Ok(()) };
            decode_and_deliver(host, (peer, number), &mut decoder, &mut buffer, &mut messages)?;
            if bytes == capacity {
                // More data may be waiting, but yield to the other connections first.
                cx.waker().wake_by_ref();
                return Ok(());
            }
            // A short read has emptied the socket; the next read only registers the waker.
        }
    };
    poll_fn(|cx| match step(cx) {
        Ok(()) => Poll::Pending,
        Err(end) => Poll::Ready(end),
    })
    .await
}

fn decode_and_deliver<H: PeerHost>(
    host: &H,
    (peer, number): (NodeId, u64),
    decoder: &mut Decoder,
    buffer: &mut BytesMut,
    messages: &mut Vec<Message>,
) -> Result<(), CloseCause> {
    let decoded = decoder.decode_all(buffer, messages);
    if host.peers(|peers| peers.on_bytes_received(peer, number, messages)) {
        info!(ev = "peer.up", peer = %peer, "peer is responding again");
        host.connected(peer);
    }
    if let Some(heartbeat) = decoder.take_heartbeat() {
        host.on_heartbeat(peer, host.peers(|peers| peers.on_heartbeat(peer, number, &heartbeat)));
    }
    // Messages decoded before the error are valid, so deliver them.
    if !messages.is_empty() {
        host.heard_internal(peer, messages);
    }
    decoded.map_err(CloseCause::Malformed)
}
