//! The cluster as its clients see it: what every front door of a node shares, whatever protocol it speaks.
//!
//! A departures board. The host keeps it up to date ([`Cluster::set_members`], [`Cluster::set_reachable`],
//! [`Cluster::set_peers`], [`Cluster::set_figures`]); whoever talks to clients reads from it: where keys live, which members can be reached, how
//! this node fares. It lives on the node's thread, in an `Rc`. Nothing here knows a protocol or decides anything.

mod member_changes;
mod node_state;
mod topology;

pub use topology::{ClusterView, KeyPlace, MemberView};

use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::Standing;
use quorate_core::cluster::ClusterState;
use quorate_core::types::id::{Key, NodeId};
use quorate_core::types::keyspace::Versions;
use tokio::sync::{Notify, watch};

use crate::observe::health::{Health, MemberHealth, PartitionHealth};
use crate::observe::metrics::Metrics;
use crate::peer::{PeerFigures, PeerState};
use member_changes::Asking;

/// What only the host knows of this node, and clients may ask for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// How many keys with a value this node holds.
    pub keys: u64,
    /// How long the process has run, in seconds.
    pub uptime_seconds: u64,
    /// Whether the node counts: all its peers know it.
    pub is_ready: bool,
}

/// See the module's page.
#[derive(Debug)]
pub struct Cluster {
    view: RefCell<ClusterView>,
    /// Members other than this node that cannot be reached.
    unreachable: RefCell<BTreeSet<NodeId>>,
    /// The way to each of them, as last told.
    ways: RefCell<BTreeMap<NodeId, PeerFigures>>,
    /// Whom the founding waits for.
    awaited: RefCell<Vec<NodeId>>,
    /// Who asks for a place in the cluster.
    asking: RefCell<BTreeMap<NodeId, Asking>>,
    /// What this node may do.
    standing: watch::Sender<Standing>,
    /// Its operator wants it to begin a new life.
    rejoins: Notify,
    partitions: Cell<PartitionHealth>,
    figures: Cell<Figures>,
    /// The view as threads beside the node's see it.
    shown: watch::Sender<Arc<ClusterView>>,
    /// Where all that happens here is counted.
    pub metrics: Arc<Metrics>,
}

impl Cluster {
    /// A cluster where every member is taken to be reachable until the host says otherwise.
    pub fn new(view: ClusterView, metrics: Arc<Metrics>) -> Self {
        metrics.name_keyspaces(view.founding().keyspaces());
        let cluster = Self {
            shown: watch::Sender::new(Arc::new(view.clone())),
            view: RefCell::new(view),
            unreachable: RefCell::default(),
            ways: RefCell::default(),
            awaited: RefCell::default(),
            asking: RefCell::default(),
            standing: watch::Sender::new(Standing::Starting),
            rejoins: Notify::new(),
            partitions: Cell::default(),
            figures: Cell::default(),
            metrics,
        };
        cluster.count_reachable();
        cluster
    }

    /// Members and placement as they are now. Not to be kept across turns.
    pub fn view(&self) -> Ref<'_, ClusterView> {
        self.view.borrow()
    }

    /// Whether a key may have several values.
    pub fn has_siblings(&self, key: &Key) -> bool {
        let view = self.view();
        view.keyspace(key.bytes()).is_some_and(|(_, keyspace)| keyspace.rules().versions == Versions::Home)
    }

    /// The same for other threads, as it changes.
    pub fn watch(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.shown.subscribe()
    }

    /// These are the members from now on, and where they are reached. Whoever was not here before counts as unreachable.
    pub fn set_members(&self, members: Vec<MemberView>) {
        let mut view = self.view.borrow_mut();
        let before: BTreeSet<NodeId> = view.members.iter().map(|member| member.id).collect();
        let me = view.members[view.me].id;
        let now: BTreeSet<NodeId> = members.iter().map(|member| member.id).collect();
        let mut unreachable = self.unreachable.borrow_mut();
        unreachable.retain(|member| now.contains(member));
        unreachable.extend(now.difference(&before));
        *view = ClusterView::of(view.name.clone(), me, view.state.clone(), members);
        self.shown.send_replace(Arc::new(view.clone()));
        drop((view, unreachable));
        self.count_reachable();
    }

    /// The cluster is this from now on.
    pub fn set_state(&self, state: ClusterState) {
        self.view.borrow_mut().state = state;
        self.shown.send_replace(Arc::new(self.view().clone()));
        self.count_reachable();
    }

    /// Whether a member can be reached, and answers for its copies.
    pub fn is_reachable(&self, member: NodeId) -> bool {
        let view = self.view();
        if member == view.members[view.me].id {
            !self.stays_out()
        } else {
            !self.unreachable.borrow().contains(&member)
        }
    }

    /// The ways to all other members are these now: each second, and whenever one of them comes or goes. What is said of
    /// this node itself or of somebody who is no member is passed over.
    pub fn set_peers(&self, ways: impl Iterator<Item = (NodeId, PeerFigures)>) {
        let others: BTreeSet<NodeId> = {
            let view = self.view.borrow();
            let me = view.members[view.me].id;
            view.members.iter().map(|member| member.id).filter(|&id| id != me).collect()
        };
        let mut ways: BTreeMap<_, _> = ways.filter(|(peer, _)| others.contains(peer)).collect();
        for (&peer, way) in ways.iter_mut().filter(|(_, way)| way.state == PeerState::Up) {
            if self.asks_for_place(peer).is_some() {
                way.state = PeerState::Blank;
            }
        }
        let away = ways.iter().filter(|(_, way)| way.state != PeerState::Up).map(|(&peer, _)| peer).collect();
        let has_changed = self.unreachable.replace(away) != *self.unreachable.borrow();
        self.ways.replace(ways);
        if has_changed { self.count_reachable() } else { self.publish() }
    }

    /// The founding of the cluster waits for these members.
    pub fn set_awaited(&self, awaited: Vec<NodeId>) {
        if *self.awaited.borrow() != awaited {
            self.awaited.replace(awaited);
            self.publish();
        }
    }

    /// Reckons anew what follows from who can be reached.
    fn count_reachable(&self) {
        {
            let view = self.view();
            let up = view.members.iter().filter(|member| self.is_reachable(member.id)).count();
            self.metrics.set_members(up, view.members.len() - up);
            self.partitions.set(view.health(|member| self.is_reachable(member)));
        }
        self.publish();
    }

    /// Lets every door know how the cluster fares.
    fn publish(&self) {
        let (view, ways) = (self.view.borrow(), self.ways.borrow());
        let way = |id: NodeId| {
            let known = ways.get(&id).copied().unwrap_or_default();
            let state = match (self.is_reachable(id), known.state) {
                (true, _) => PeerState::Up,
                (false, state @ (PeerState::Silent | PeerState::Blank)) => state,
                (false, PeerState::Up | PeerState::Down) => PeerState::Down,
            };
            PeerFigures { state, ..known }
        };
        let me = view.members[view.me].id;
        let others = view.members.iter().filter(|member| member.id != me);
        let awaited = self.awaited.borrow();
        let awaited = view.members.iter().filter(|member| awaited.contains(&member.id));
        self.metrics.set_health(Health {
            members: others
                .map(|member| MemberHealth { name: member.name.clone(), way: way(member.id), since: None })
                .collect(),
            awaited: awaited.map(|member| format!("{} at {}", member.name, member.peer)).collect(),
            newcomers: self.newcomers(),
            partitions: self.partitions.get(),
            is_refused: self.is_refused(),
            disk: Vec::new(),
            clock: None,
        });
    }

    /// Replaces the figures.
    pub fn set_figures(&self, figures: Figures) {
        self.figures.set(figures);
    }

    /// Replaces the number of keys alone: whoever asks for it after a write must find it counted.
    pub fn set_keys(&self, keys: u64) {
        self.figures.set(Figures { keys, ..self.figures.get() });
    }

    /// The figures as last set.
    pub fn figures(&self) -> Figures {
        self.figures.get()
    }
}

/// What is wrong with this node's clock, as a person says it.
pub(crate) fn clock_doubt(ahead_micros: Option<i64>) -> String {
    match ahead_micros {
        Some(ahead) => {
            let (seconds, where_to) =
                (ahead.unsigned_abs() as f64 / 1e6, if ahead < 0 { "behind" } else { "ahead of" });
            format!("this node's clock is {seconds:.3} s {where_to} most others")
        }
        None => "no majority has confirmed this node's clock".to_owned(),
    }
}

#[cfg(test)]
mod tests;
