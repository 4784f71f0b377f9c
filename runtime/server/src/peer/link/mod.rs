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
mod connection;
mod heartbeats;
mod membership;
mod relocation;
mod versions;

pub(super) use connection::serve;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use quorate_core::io::input::Input;
use quorate_core::io::message::{Body, HintMessage, Message};
use quorate_core::operator::ServingEvidence;
use quorate_core::types::config::BootstrapConfig;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::{Duration, Instant, WallTime};
use quorate_core::wire::Names;
use tokio::sync::Notify;

use super::dns_name::DnsNameHash;
use super::liveness::{ConnectionLiveness, PeerState};
use super::queue_budget::QueueBudget;
use super::trust::PeerCredentials;
use super::{Outbox, PeerCounters};
use crate::cluster_identity::ClusterIdentity;
use crate::security::Security;
use crate::stream::Stream;

/// The callbacks that peer connections need from the node's host.
pub trait PeerHost: 'static {
    /// Gives `access` exclusive access to the links.
    fn peers<R>(&self, access: impl FnOnce(&mut Peers) -> R) -> R;
    /// Delivers messages received from a peer, draining `messages`.
    fn heard(&self, from: NodeId, messages: &mut Vec<Message>);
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
    security: Arc<Security>,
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
    /// Peers whose connection has not taken all output, until their queue is reported as empty.
    backlogged: BTreeSet<NodeId>,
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
    credentials: PeerCredentials,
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
            security: Security::with_password(None),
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
            backlogged: BTreeSet::new(),
            last_number: 0,
            counters: PeerCounters::default(),
            invitation: Vec::new(),
            changed: Rc::default(),
            is_closed: false,
            started_at: std::time::Instant::now(),
        }
    }

    /// Sets the maximum number of bytes queued per link.
    pub(crate) fn set_outbox_bytes_max(&mut self, bytes_max: usize) {
        self.outbox_bytes_max = bytes_max;
        self.links.values_mut().for_each(|link| link.outbox.set_bytes_max(bytes_max));
    }

    /// Sets the node and cluster names that are sent in the handshake.
    pub(crate) fn with_names(self, names: Names) -> Self {
        Self { names, ..self }
    }

    /// Returns the names of this node and its cluster.
    pub(super) fn names(&self) -> &Names {
        &self.names
    }

    /// Closes all connections and refuses new ones permanently.
    pub fn close(&mut self) {
        self.is_closed = true;
        for link in self.links.values_mut() {
            link.outbox.clear();
            link.connection.take().inspect(Connection::wake);
        }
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
    pub fn send(&mut self, to: NodeId, message: &Message, now: Instant) {
        let Some(link) = self.links.get_mut(&to).filter(|link| link.connection.is_some()) else {
            self.counters.unreachable += 1;
            return;
        };
        self.counters.sent += 1;
        let bytes = link.outbox.push_batched(message, now);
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
            if link.connection.as_ref().is_some_and(|connection| connection.is_blocked) {
                self.backlogged.insert(peer);
            }
        }
    }

    /// Drops the queued messages that have expired, and returns the reports of the queues that have a backlog.
    pub(crate) fn report_queues(&mut self, now: Instant) -> Vec<Input> {
        let mut reports = Vec::new();
        self.backlogged.retain(|&peer| {
            let link = self.links.get_mut(&peer);
            let is_blocked =
                |link: &&mut Link| link.connection.as_ref().is_some_and(|connection| connection.is_blocked);
            let queue = link.filter(is_blocked).map(|link| link.outbox.report(now));
            reports.push(Input::PeerQueue { peer, queue: queue.unwrap_or_default() });
            queue.is_some()
        });
        reports
    }

    /// Returns whether the peer is connected and not silent.
    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| link.state() == PeerState::Up)
    }

    /// Returns the traffic counters.
    pub fn counters(&self) -> PeerCounters {
        let dropped = self.links.values().map(|link| link.outbox.dropped()).sum();
        PeerCounters { dropped, ..self.counters }
    }

    pub(super) fn count(&mut self, count: impl FnOnce(&mut PeerCounters)) {
        count(&mut self.counters);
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
