//! The client-facing view of the cluster, shared by all of a node's endpoints regardless of protocol.
//!
//! The host keeps it up to date through `Cluster::set_members`, [`Cluster::set_state`], `Cluster::set_peers` and
//! `Cluster::set_stats`. Endpoints read it to find a key's replicas, the reachable members and the state of this
//! node. It lives in an `Rc` on the node's thread, contains no protocol code and makes no decisions.

mod cluster_clients;
mod host_names;
mod member_changes;
mod node_state;
mod regions;
mod topology;
mod versions;

pub use topology::{ClusterView, KeyPlacement, MemberView};

use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use quorate_core::IdentityStatus;
use quorate_core::cluster::availability::{WriteLimits, keyspace_health};
use quorate_core::cluster::{ClusterState, ClusterVersion};
use quorate_core::types::id::{Key, NodeId};
use quorate_core::types::keyspace::Versions;
use tokio::sync::{Notify, watch};

use crate::cluster_identity::ClusterIdentity;
use crate::observe::health::{Health, MemberHealth, PartitionHealth};
use crate::observe::impairments::Impairments;
use crate::observe::metrics::Metrics;
use crate::peer::{PeerLinkStats, PeerState};
use member_changes::PendingJoin;

/// Node statistics that only the host knows and that clients can query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeStats {
    /// The number of keys with a value on this node.
    pub keys: u64,
    /// Process uptime, in seconds.
    pub uptime_seconds: u64,
    /// Whether the node is serving: all of its peers have recognized it.
    pub is_ready: bool,
}

/// The current cluster view, peer reachability and node state, shared by a node's endpoints.
#[derive(Debug)]
pub struct Cluster {
    view: RefCell<ClusterView>,
    /// The other members that are currently unreachable.
    unreachable: RefCell<BTreeSet<NodeId>>,
    /// The last reported connection stats for each other member.
    peer_stats: RefCell<BTreeMap<NodeId, PeerLinkStats>>,
    /// The members that bootstrap is still waiting for.
    awaited: RefCell<Vec<NodeId>>,
    write_limits: RefCell<WriteLimits>,
    /// Pending join and rejoin requests.
    pending_joins: RefCell<BTreeMap<NodeId, PendingJoin>>,
    /// This node's membership state, which determines whether it may serve requests.
    standing: watch::Sender<IdentityStatus>,
    /// Signals that the operator has asked this node to rejoin as a new incarnation.
    rejoin_requested: Notify,
    /// The addresses of the host names in the members' client addresses.
    resolved: RefCell<BTreeMap<String, IpAddr>>,
    /// The highest cluster version that each connected node supports.
    supported_versions: RefCell<BTreeMap<NodeId, ClusterVersion>>,
    /// The port for cluster clients that each node announced when it last connected.
    cluster_ports: RefCell<BTreeMap<NodeId, Option<u16>>>,
    requested_disk_version: Cell<ClusterVersion>,
    partitions: Cell<PartitionHealth>,
    stats: Cell<NodeStats>,
    /// Publishes the view to other threads.
    published_view: watch::Sender<Arc<ClusterView>>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
}

impl Cluster {
    /// Creates the shared state. Every member is assumed reachable until the host reports otherwise.
    pub fn new(view: ClusterView, metrics: Arc<Metrics>) -> Self {
        metrics.name_keyspaces(&view.keyspaces_by_number());
        let cluster = Self {
            published_view: watch::Sender::new(Arc::new(view.clone())),
            view: RefCell::new(view),
            unreachable: RefCell::default(),
            peer_stats: RefCell::default(),
            awaited: RefCell::default(),
            pending_joins: RefCell::default(),
            standing: watch::Sender::new(IdentityStatus::Starting),
            rejoin_requested: Notify::new(),
            resolved: RefCell::default(),
            supported_versions: RefCell::default(),
            cluster_ports: RefCell::default(),
            requested_disk_version: Cell::new(ClusterVersion::OLDEST_SERVED),
            write_limits: RefCell::default(),
            partitions: Cell::default(),
            stats: Cell::default(),
            metrics,
        };
        cluster.update_health();
        cluster
    }

    /// Returns the current members and placement. Do not hold the borrow across event loop iterations.
    pub fn view(&self) -> Ref<'_, ClusterView> {
        self.view.borrow()
    }

    /// Returns whether `key` is in a keyspace that keeps siblings.
    pub fn has_siblings(&self, key: &Key) -> bool {
        let view = self.view();
        view.keyspace(key.bytes()).is_some_and(|(_, keyspace)| keyspace.rules().versions == Versions::Replica)
    }

    /// Returns a receiver through which other threads can follow the view.
    pub fn watch(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.published_view.subscribe()
    }

    /// Replaces the members and their addresses. New members start as unreachable.
    pub(crate) fn set_members(&self, members: Vec<MemberView>) {
        let mut view = self.view.borrow_mut();
        let before: BTreeSet<NodeId> = view.members.iter().map(|member| member.id).collect();
        let me = view.members[view.me].id;
        let now: BTreeSet<NodeId> = members.iter().map(|member| member.id).collect();
        let mut unreachable = self.unreachable.borrow_mut();
        unreachable.retain(|member| now.contains(member));
        unreachable.extend(now.difference(&before));
        view.set_members(me, members);
        self.published_view.send_replace(Arc::new(view.clone()));
        drop((view, unreachable));
        self.update_health();
    }

    /// Replaces the cluster state.
    pub fn set_state(&self, state: ClusterState) {
        if self.view.borrow_mut().set_state(state) {
            self.metrics.name_keyspaces(&self.view().keyspaces_by_number());
        }
        self.published_view.send_replace(Arc::new(self.view().clone()));
        self.update_health();
    }

    pub(crate) fn set_identity(&self, identity: ClusterIdentity) {
        self.view.borrow_mut().identity = identity;
        self.published_view.send_replace(Arc::new(self.view().clone()));
    }

    /// Returns whether a member is reachable and serving its replicas.
    pub(crate) fn is_reachable(&self, member: NodeId) -> bool {
        let view = self.view();
        if member == view.members[view.me].id {
            !self.is_fenced_or_joining()
        } else {
            !self.unreachable.borrow().contains(&member)
        }
    }

    /// Replaces the connection stats of all other members.
    ///
    /// The host calls this every second and whenever a peer connects or disconnects. Entries for this node and for
    /// non-members are ignored.
    pub(crate) fn set_peers(&self, peer_stats: impl Iterator<Item = (NodeId, PeerLinkStats)>) {
        let others: BTreeSet<NodeId> = {
            let view = self.view.borrow();
            let me = view.members[view.me].id;
            view.members.iter().map(|member| member.id).filter(|&id| id != me).collect()
        };
        let mut peer_stats: BTreeMap<_, _> = peer_stats.filter(|(peer, _)| others.contains(peer)).collect();
        for (&peer, stats) in peer_stats.iter_mut().filter(|(_, stats)| stats.state == PeerState::Up) {
            if self.pending_join(peer).is_some() {
                stats.state = PeerState::Blank;
            }
        }
        let unreachable =
            peer_stats.iter().filter(|(_, stats)| stats.state != PeerState::Up).map(|(&peer, _)| peer).collect();
        let has_changed = self.unreachable.replace(unreachable) != *self.unreachable.borrow();
        self.peer_stats.replace(peer_stats);
        if has_changed { self.update_health() } else { self.publish() }
    }

    /// Forgets what a node announced on a connection that has closed.
    pub(crate) fn on_disconnected(&self, node: NodeId) {
        self.clear_join_request(node);
        self.set_supported_version(node, None);
    }

    /// Sets the members that bootstrap is still waiting for.
    pub(crate) fn set_awaited(&self, awaited: Vec<NodeId>) {
        if *self.awaited.borrow() != awaited {
            self.awaited.replace(awaited);
            self.publish();
        }
    }

    pub(crate) fn set_write_limits(&self, limits: WriteLimits) {
        if *self.write_limits.borrow() != limits {
            let view = self.view();
            self.metrics
                .set_impairments(Impairments::new(&limits, view.members[view.me].id, |member| view.name_of(member)));
            self.write_limits.replace(limits);
            self.update_health();
        }
    }

    /// Recomputes the member counts and partition health after a change in reachability.
    fn update_health(&self) {
        {
            let view = self.view();
            let up = view.members.iter().filter(|member| self.is_reachable(member.id)).count();
            self.metrics.set_members(up, view.members.len() - up);
            let limits = self.write_limits.borrow();
            let mut health = view.health(|member| self.is_reachable(member) && !limits.is_degraded(member));
            // A slow member is no reserve for a failure, but still serves the requests that need it.
            if health.lost > 0 {
                let lost = view.health(|member| self.is_reachable(member) && !limits.is_unusable(member)).lost;
                (health.quorum, health.lost) = (health.quorum + health.lost - lost, lost);
            }
            self.partitions.set(health);
            self.metrics.set_keyspace_health(keyspace_health(
                view.state(),
                |member| self.is_reachable(member),
                &limits,
            ));
        }
        self.publish();
    }

    /// Publishes the current health report to all endpoints.
    fn publish(&self) {
        let (view, peer_stats) = (self.view.borrow(), self.peer_stats.borrow());
        let stats_of = |id: NodeId| {
            let known = peer_stats.get(&id).copied().unwrap_or_default();
            let state = match (self.is_reachable(id), known.state) {
                (true, _) => PeerState::Up,
                (false, state @ (PeerState::Silent | PeerState::Blank)) => state,
                (false, PeerState::Up | PeerState::Down) => PeerState::Down,
            };
            PeerLinkStats { state, ..known }
        };
        let me = view.members[view.me].id;
        let others = view.members.iter().filter(|member| member.id != me);
        let awaited = self.awaited.borrow();
        let awaited = view.members.iter().filter(|member| awaited.contains(&member.id));
        self.metrics.set_health(Health {
            members: others
                .map(|member| MemberHealth { name: member.name.clone(), way: stats_of(member.id), since: None })
                .collect(),
            awaited: awaited.map(|member| format!("{} at {}", member.name, member.peer)).collect(),
            newcomers: self.newcomers(),
            partitions: self.partitions.get(),
            is_refused: self.is_refused(),
            is_finalizing: self.standing() == IdentityStatus::Finalizing,
            disk: Vec::new(),
            clock: None,
        });
    }

    /// Replaces the node statistics.
    pub(crate) fn set_stats(&self, stats: NodeStats) {
        self.stats.set(stats);
    }

    /// Updates only the key count, so that a client that queries it after a write sees the write counted.
    pub(crate) fn set_keys(&self, keys: u64) {
        self.stats.set(NodeStats { keys, ..self.stats.get() });
    }

    /// Returns the most recent node statistics.
    pub fn stats(&self) -> NodeStats {
        self.stats.get()
    }
}

/// Describes why this node's clock is not trusted, for use in messages.
pub(crate) fn describe_clock_problem(ahead_micros: Option<i64>) -> String {
    match ahead_micros {
        Some(ahead) => {
            let (seconds, direction) =
                (ahead.unsigned_abs() as f64 / 1e6, if ahead < 0 { "behind" } else { "ahead of" });
            format!("this node's clock is {seconds:.3} s {direction} most other members")
        }
        None => "no majority has confirmed this node's clock".to_owned(),
    }
}

#[cfg(test)]
mod tests;
