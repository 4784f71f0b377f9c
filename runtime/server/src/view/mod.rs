//! The cluster as its clients see it: what every front door of a node shares, whatever protocol it speaks.
//!
//! A departures board. The host keeps it up to date ([`Cluster::set_members`], [`Cluster::set_reachable`],
//! [`Cluster::set_peers`], [`Cluster::set_figures`]); whoever talks to clients reads from it: where keys live, which members can be reached, how
//! this node fares. It lives on the node's thread, in an `Rc`. Nothing here knows a protocol or decides anything.

mod node_state;

use crate::join_request::Applicant;
use crate::observe::health::{Health, MemberHealth, PartitionHealth};
use crate::observe::metrics::Metrics;
use crate::peer::{Invitation, PeerFigures, PeerState};
use quorate_core::Standing;
use quorate_core::cluster::{ChainMembers, Change, ChangeError, ClusterRow, ClusterState, Home, Place};
use quorate_core::config::Founding;
use quorate_core::id::{EntryId, Epoch, GroupId, Incarnation, Key, NodeId, PartitionId};
use quorate_core::keyspace::{Keyspace, Levels, Rules, Versions};
use quorate_core::placement::{SLOTS, partition_of_slot, slot};
use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

/// One member as clients are told of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// Its number.
    pub id: NodeId,
    /// Its name, as the configuration gives it.
    pub name: String,
    /// Host of its client address: what `CLUSTER SLOTS` announces.
    pub host: String,
    /// Port of its client address.
    pub port: u16,
    /// Where other members reach it, as `host:port`.
    pub peer: String,
    /// Port of its peer address: the "bus port" of `CLUSTER NODES`.
    pub peer_port: u16,
    /// Where its health can be asked for, as `host:port`; empty where nobody has said.
    pub admin: String,
}

impl MemberView {
    /// A member as a change of the cluster names it: `NAME PEER CLIENT ADMIN`, addresses as `host:port`, the last one `-` where it is
    /// not known, or missing. `None` when that is not how the address reads.
    pub fn from_address(id: NodeId, address: &str) -> Option<Self> {
        let mut words = address.split(' ');
        let (name, peer, client) = (words.next()?, words.next()?, words.next()?);
        let admin = words.next().filter(|admin| *admin != "-").unwrap_or_default();
        let (host, port) = client.rsplit_once(':')?;
        let (_, peer_port) = peer.rsplit_once(':')?;
        if name.is_empty() || host.is_empty() || words.next().is_some() {
            return None;
        }
        Some(Self {
            id,
            name: name.to_owned(),
            host: host.to_owned(),
            port: port.parse().ok()?,
            peer: peer.to_owned(),
            peer_port: peer_port.parse().ok()?,
            admin: admin.to_owned(),
        })
    }

    /// The same, as it stands in a change.
    pub fn address(&self) -> String {
        let Self { name, host, port, peer, admin, .. } = self;
        format!("{name} {peer} {host}:{port} {}", if admin.is_empty() { "-" } else { admin })
    }
}

/// Where a key lives.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyPlace<'a> {
    /// What is promised of it.
    pub keyspace: &'a Keyspace,
    /// Its slot, as cluster-aware clients reckon.
    pub slot: u16,
    /// Its partition.
    pub partition: PartitionId,
    /// The change of the cluster that gave the partition these homes.
    pub epoch: Epoch,
    /// Who keeps it, whoever is asked first first.
    pub homes: Vec<NodeId>,
    /// Who may stand in for them.
    pub stand_ins: Vec<NodeId>,
    /// Where they are a chain, who of them is where in it.
    pub chain: Option<ChainMembers>,
}

impl KeyPlace<'_> {
    /// What a home does in a chain: `head`, `serves`, `joins` or `out`.
    pub fn role(&self, home: NodeId) -> Option<&'static str> {
        let chain = self.chain.as_ref()?;
        Some(match chain.serving.iter().position(|member| *member == home) {
            Some(0) => "head",
            Some(_) => "serves",
            None if chain.joins == Some(home) => "joins",
            None => "out",
        })
    }
}

/// Members and placement of one moment.
#[derive(Clone, Debug)]
pub struct ClusterView {
    me: usize,
    name: String,
    state: ClusterState,
    members: Vec<MemberView>,
    hex_ids: Vec<String>,
}

impl ClusterView {
    /// The view of member `me` of a cluster as it was founded. `members`, in any order, holds everybody whose address is known.
    ///
    /// # Panics
    /// When this node is missing, or somebody stands there twice.
    pub fn new(name: String, me: NodeId, founding: Founding, members: Vec<MemberView>) -> Self {
        Self::of(name, me, ClusterState::founded(founding), members)
    }

    fn of(name: String, me: NodeId, state: ClusterState, mut members: Vec<MemberView>) -> Self {
        members.sort_by_key(|member| member.id);
        assert!(members.windows(2).all(|pair| pair[0].id < pair[1].id), "a member stands here once");
        let me = members.iter().position(|member| member.id == me).expect("this node is a member");
        let hex_ids = members.iter().map(|member| hex_id(&name, &member.name)).collect();
        Self { me, name, state, members, hex_ids }
    }

    /// The cluster's name.
    pub fn name(&self) -> &str {
        &self.name
    }
    /// The founding record.
    pub fn founding(&self) -> &Founding {
        self.state.founding()
    }
    /// The keyspace that takes a key, and its number in the founding record.
    pub fn keyspace(&self, key: &[u8]) -> Option<(usize, &Keyspace)> {
        let number = self.founding().keyspace_number(key)?;
        Some((number, &self.founding().keyspaces()[number]))
    }
    /// The keyspaces in one line: `"" lww n=3 r=2 w=2, "lin:" register n=3`.
    pub fn keyspaces(&self) -> String {
        self.founding().keyspaces().iter().map(Self::told).collect::<Vec<_>>().join(", ")
    }
    /// A keyspace in a few words.
    pub fn told(keyspace: &Keyspace) -> String {
        let Keyspace { prefix, n, r, w, sloppy, regions, level, .. } = keyspace;
        let Rules { name, levels, .. } = keyspace.rules();
        let counts = match (levels, level) {
            (Levels::Majority, _) => String::new(),
            (Levels::PerRequest, Some(level)) => format!(" {}", level.name()),
            (Levels::PerRequest, None) => format!(" r={r} w={w}"),
        };
        let within: String = regions.iter().map(|(region, copies)| format!(" {region}={copies}")).collect();
        let sloppy = if *sloppy { " sloppy" } else { "" };
        format!("\"{}\" {name} n={n}{within}{counts}{sloppy}", prefix.escape_ascii())
    }
    /// Where a key lives; `None` when no keyspace takes it.
    pub fn place(&self, key: &Key) -> Option<KeyPlace<'_>> {
        let Place { keyspace, group, partition } = self.state.place(key)?;
        let replicas = self.state.replicas(group, partition);
        let stand_ins = if keyspace.sloppy { self.state.fallbacks(group, partition) } else { Vec::new() };
        Some(KeyPlace {
            keyspace,
            slot: slot(key.bytes()),
            partition,
            epoch: replicas.epoch,
            homes: replicas.homes().map(|home| home.node).collect(),
            stand_ins,
            chain: (keyspace.rules().versions == Versions::Head).then(|| replicas.chain()),
        })
    }
    /// The member of that number, if its address is known here.
    pub fn member(&self, node: NodeId) -> Option<&MemberView> {
        self.index_of(node).map(|at| &self.members[at])
    }
    /// The region of a member.
    pub fn region_of(&self, node: NodeId) -> &str {
        self.state.region(node).unwrap_or_default()
    }
    /// Whether a member votes on changes of the cluster.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.state.as_voter(node).is_some_and(|voter| self.state.voters().contains(&voter))
    }
    /// Partitions whose copy on this node does not count, since it is not whole yet.
    pub fn refilling(&self) -> usize {
        let (state, me) = (&self.state, self.members[self.me].id);
        state.places().filter(|&(group, partition)| state.replicas(group, partition).is_filled_later(me)).count()
    }
    /// All members, in order of their numbers.
    pub fn members(&self) -> &[MemberView] {
        &self.members
    }
    /// The name of a member; its number where the configuration has none.
    pub fn name_of(&self, node: NodeId) -> String {
        let member = self.members.iter().find(|member| member.id == node);
        member.map_or_else(|| node.to_string(), |member| member.name.clone())
    }
    /// Whether a node is a member, or was one.
    pub fn has_known(&self, node: NodeId) -> bool {
        self.founding().names(node) || self.state.member_row(node).is_some()
    }
    /// Whether a member is to leave.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.state.is_leaving(node)
    }
    /// Whether a member is being removed as lost.
    pub(crate) fn is_lost(&self, node: NodeId) -> bool {
        self.state.is_lost(node)
    }
    /// What somebody is told who knows one address and wants to know the cluster.
    pub fn invitation(&self) -> Invitation {
        let known = self.state.rows().all().filter_map(|row| match row {
            ClusterRow::Member(row) => Some(row.member.id.0),
            _ => None,
        });
        let founders = self.founding().members().iter().map(|member| member.id.0);
        let last = known.chain(founders).max().unwrap_or_default();
        let members = self.members.iter().map(|member| (member.id.0, member.address()));
        Invitation { founding: self.founding().clone(), members: members.collect(), free: last + 1 }
    }
    /// How many changes of the cluster this view has seen.
    pub fn epoch(&self) -> u64 {
        self.state.epoch().0
    }
    /// This node's place in [`Self::members`].
    pub fn me(&self) -> usize {
        self.me
    }
    /// This node's name.
    pub fn own_name(&self) -> &str {
        &self.members[self.me].name
    }
    /// The id of the member at that place as `CLUSTER` commands spell it: 40 hex digits that follow from the names of
    /// cluster and member, so every node says the same without asking.
    pub fn hex_id(&self, member: usize) -> &str {
        &self.hex_ids[member]
    }
    /// The place of a member in [`Self::members`]; `None` for a home whose address is not known here yet.
    fn index_of(&self, id: NodeId) -> Option<usize> {
        self.members.binary_search_by_key(&id, |member| member.id).ok()
    }

    /// The homes of the partition that a slot lies in, of the group that keeps most copies: clients that know no
    /// keyspaces are sent there.
    fn homes_of_slot(&self, slot: u16) -> impl Iterator<Item = NodeId> + '_ {
        let partition = partition_of_slot(slot, self.state.partitions());
        self.state.replicas(GroupId(0), partition).old_homes().map(|home| home.node)
    }

    /// How the partitions fare while these members can be reached. A partition is as well as the worst off of the
    /// keyspaces that keep copies in it.
    fn health(&self, is_reachable: impl Fn(NodeId) -> bool) -> PartitionHealth {
        let mut health = PartitionHealth { failures_tolerated: u64::MAX, ..PartitionHealth::default() };
        for partition in 0..self.state.partitions() {
            let (mut is_whole, mut spare) = (true, usize::MAX);
            for (group, _) in self.state.groups() {
                let homes = self.state.replicas(group, PartitionId(partition)).old_homes();
                // A copy that was lost and is not whole yet answers for nothing.
                let answers = |home: Home| home.counted && is_reachable(home.node);
                let (all, up) = homes.fold((0, 0), |(all, up), home| (all + 1, up + usize::from(answers(home))));
                is_whole &= up == all;
                // A chain goes on with whoever is left of it.
                let needed = if self.state.is_chain(group) { 1 } else { all / 2 + 1 };
                // One more than could be spared, so that none is less than nothing to spare.
                spare = spare.min((up + 1).saturating_sub(needed));
            }
            match spare {
                0 => health.lost += 1,
                _ if is_whole => health.ok += 1,
                _ => health.quorum += 1,
            }
            let tolerated = spare.saturating_sub(1) as u64;
            if tolerated < health.failures_tolerated {
                (health.failures_tolerated, health.weakest) = (tolerated, 0);
            }
            health.weakest += u64::from(tolerated == health.failures_tolerated);
        }
        health
    }

    /// The names of the members that keep copies in each partition, whatever the keyspace; the first ones are asked first.
    pub fn homes(&self) -> Vec<Vec<&str>> {
        let homes_of = |partition| {
            let mut names: Vec<&str> = Vec::new();
            for (group, _) in self.state.groups() {
                let replicas = self.state.replicas(group, PartitionId(partition));
                for home in replicas.old_homes().filter_map(|home| self.index_of(home.node)) {
                    let name = self.members[home].name.as_str();
                    if !names.contains(&name) {
                        names.push(name);
                    }
                }
            }
            names
        };
        (0..self.state.partitions()).map(homes_of).collect()
    }

    /// Runs of slots with the same homes: `(first, last, homes)` with homes as places in [`Self::members`].
    pub fn slot_ranges(&self) -> Vec<(u16, u16, Vec<usize>)> {
        let partitions = self.state.partitions();
        let slots_each = SLOTS / partitions;
        let mut ranges: Vec<(u16, u16, Vec<usize>)> = Vec::new();
        for partition in 0..partitions {
            let first = partition * slots_each;
            let last = first + (slots_each - 1);
            let homes: Vec<usize> = self.homes_of_slot(first).filter_map(|home| self.index_of(home)).collect();
            match ranges.last_mut() {
                Some(before) if before.2 == homes => before.1 = last,
                Some(_) | None => ranges.push((first, last, homes)),
            }
        }
        ranges
    }
}

fn hex_id(cluster: &str, member: &str) -> String {
    let text = format!("{cluster}\0{member}");
    format!("{:032x}{:08x}", xxh3_128(text.as_bytes()), xxh3_64(text.as_bytes()) as u32)
}

/// A node that has no place asks for one every eight seconds at least; one that was not heard for so long asks no more.
const ASKS_FOR: Duration = Duration::from_secs(20);

/// Somebody who asks for a place in the cluster.
#[derive(Clone, Debug)]
struct Asking {
    incarnation: Incarnation,
    /// What it says of itself; nothing where it calls as the member whose place it wants.
    card: Option<Applicant>,
    heard: Instant,
}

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

    /// A node asks for a place in the cluster, and says this of itself. True if that is news.
    pub fn asks_in(&self, node: NodeId, incarnation: Incarnation, card: &str) -> bool {
        let asking = Asking { incarnation, card: Applicant::read(card), heard: Instant::now() };
        let before = self.asking.borrow_mut().insert(node, asking);
        let is_news = before.is_none_or(|before| before.incarnation != incarnation);
        if is_news {
            self.publish();
        }
        is_news
    }

    /// The connection to a node is gone: whoever comes under its number next may be another, and has to ask itself.
    pub fn asks_no_more(&self, node: NodeId) {
        self.asking.borrow_mut().remove(&node);
    }

    /// Whoever asks for a place now, and does not have it.
    fn asks_for_place(&self, node: NodeId) -> Option<Asking> {
        let asking = self.asking.borrow().get(&node)?.clone();
        let view = self.view();
        let has_it = view.state.life(node).is_some_and(|life| life.incarnation == asking.incarnation);
        (!has_it && asking.heard.elapsed() < ASKS_FOR).then_some(asking)
    }

    /// Those of whom asks for a place that nobody ever had.
    fn newcomers(&self) -> Vec<Applicant> {
        let asking: Vec<NodeId> = self.asking.borrow().keys().copied().collect();
        let new = asking.into_iter().filter(|&node| self.view().index_of(node).is_none());
        new.filter_map(|node| self.asks_for_place(node)?.card).collect()
    }

    /// The change that lets somebody of that name in: a new member, or one that lost its data and asks for its place. `None`
    /// while nobody of that name asks.
    pub fn admitting(&self, name: &str) -> Option<Change> {
        let asking: Vec<NodeId> = self.asking.borrow().keys().copied().collect();
        asking.into_iter().find_map(|node| {
            let Asking { incarnation, card, .. } = self.asks_for_place(node)?;
            let view = self.view();
            let known = view.member(node);
            let called = known.map(|known| &known.name).or(card.as_ref().map(|card| &card.name));
            if called.is_none_or(|called| called != name) {
                return None;
            }
            // A newcomer that was offered the same id as a member that joined before it is not that member.
            if !view.founding().names(node) && card.as_ref().is_some_and(|card| card.name != name) {
                return None;
            }
            // It may have come back on another machine.
            let address = match (&card, known) {
                (Some(card), Some(known)) if card.peer == known.peer => None,
                (card, _) => card.as_ref().map(Applicant::address),
            };
            let before = || view.state.member_row(node).map(|row| row.address.clone()).unwrap_or_default();
            let member = view.state.members().find(|member| member.id == node).cloned();
            let member = member.or_else(|| card.as_ref().map(|card| card.member(node)))?;
            Some(Change::Admit { member, address: address.unwrap_or_else(before), incarnation })
        })
    }

    /// What this node's operator wants who has lost too much: that it decides alone, or that copies count which can never be proven
    /// whole. `None` where nothing of the kind is needed.
    pub fn recovering(&self, copies: bool) -> Option<Change> {
        let view = self.view();
        match copies {
            true => view.state.accepting_loss(|node| self.is_reachable(node)),
            false => view.state.as_voter(view.members[view.me].id).map(Change::Alone),
        }
    }

    /// The change by which a member leaves; why not, if it cannot. `is_lost`: it will not come back, and nobody waits for it.
    pub fn removing(&self, name: &str, is_lost: bool) -> Result<Change, String> {
        let view = self.view();
        let member = view.members.iter().find(|member| member.name == name);
        let Some(node) = member.map(|member| member.id) else { return Err(format!("no member is called '{name}'")) };
        if is_lost && self.is_reachable(node) && !view.is_lost(node) {
            return Err(format!(
                "{name} is running, so it is not lost; nothing was changed. Remove it without LOST, or stop it first"
            ));
        }
        let change = Change::Leave { node, is_lost };
        let next = EntryId { epoch: view.state.epoch().next(), ..view.state.last_read() };
        match view.state.rows_of(next, view.state.epoch(), &change).1 {
            None | Some(ChangeError::Leaving { .. }) => Ok(change),
            Some(error) => Err(error.to_string()),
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
mod tests {
    use super::*;
    use quorate_core::config::Member;
    use quorate_core::id::{ClusterId, EntryId, Term};
    use quorate_core::keyspace::{Keyspace, Mode};

    fn member(id: u32) -> MemberView {
        let (name, host, peer) = (format!("n{id}"), "127.0.0.1".to_owned(), format!("127.0.0.1:{}", 8000 + id));
        MemberView {
            id: NodeId(id),
            name,
            host,
            port: 7000 + id as u16,
            peer,
            peer_port: 8000 + id as u16,
            admin: String::new(),
        }
    }

    fn cluster() -> Cluster {
        let domain = |id: u32| Member::new(NodeId(id), "z", format!("r{id}"));
        let keyspace = Keyspace::new("".into(), Mode::Lww, [3, 2, 2]);
        let founding = Founding::checked(ClusterId(1), [1, 2, 3].map(domain).to_vec(), 16, 3, vec![keyspace]).unwrap();
        let view = ClusterView::new("test".to_owned(), NodeId(1), founding, [3, 1, 2].map(member).to_vec());
        Cluster::new(view, Arc::new(Metrics::new("0", "0", "0")))
    }

    fn tell(cluster: &Cluster, ways: &[(u32, PeerState)]) {
        let way = |&(id, state)| (NodeId(id), PeerFigures { state, ..PeerFigures::default() });
        cluster.set_peers(ways.iter().map(way));
    }

    fn counted(cluster: &Cluster) -> (String, String) {
        let text = cluster.metrics.encode();
        let value = |name: &str| text.lines().find(|line| line.starts_with(name)).unwrap().to_owned();
        (value("quorate_cluster_members{state=\"down\"}"), value("quorate_cluster_failures_tolerated "))
    }

    #[test]
    fn members_come_and_go_and_who_is_new_has_not_been_reached_yet() {
        let cluster = cluster();
        assert!([1, 2, 3].iter().all(|&id| cluster.is_reachable(NodeId(id))));
        tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Silent)]);
        cluster.set_members([1, 2, 3, 9].map(member).to_vec());
        assert!(cluster.is_reachable(NodeId(2)) && !cluster.is_reachable(NodeId(3)));
        assert!(!cluster.is_reachable(NodeId(9)));
        assert_eq!(counted(&cluster).0, "quorate_cluster_members{state=\"down\"} 2");
        tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Down), (9, PeerState::Up)]);
        assert_eq!(cluster.view().members()[3].port, 7009);
        cluster.set_members([1, 2, 3].map(member).to_vec());
        tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Down), (9, PeerState::Down)]);
        assert_eq!(counted(&cluster).0, "quorate_cluster_members{state=\"down\"} 1", "a stranger is not counted");
        assert_eq!(counted(&cluster).1, "quorate_cluster_failures_tolerated 0");
    }

    #[test]
    fn a_partition_is_as_well_as_its_worst_keyspace() {
        let cluster = cluster();
        let lost = |cluster: &Cluster| cluster.metrics.health().partitions.lost;
        tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Silent)]);
        assert_eq!((lost(&cluster), counted(&cluster).0.ends_with(" 1")), (0, true));
        tell(&cluster, &[(2, PeerState::Down), (3, PeerState::Silent)]);
        assert_eq!(lost(&cluster), 16);
        assert_eq!(cluster.metrics.health().unreachable(), "n2 (down), n3 (silent)");
        tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Up)]);
        assert_eq!((lost(&cluster), cluster.metrics.health().trouble()), (0, None));
    }

    #[test]
    fn a_member_that_is_away_weakens_the_partitions_that_it_keeps() {
        let members = (1..=5).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
        let keyspace = Keyspace::new("".into(), Mode::Lww, [3, 2, 2]);
        let founding = Founding::checked(ClusterId(1), members, 16, 3, vec![keyspace]).unwrap();
        let view = ClusterView::new("test".to_owned(), NodeId(1), founding, (1..=5).map(member).collect());
        let spared = |health: PartitionHealth| (health.failures_tolerated, health.weakest);
        assert_eq!(spared(view.health(|_| true)), (1, 16));
        let kept = view.homes().iter().filter(|homes| homes.contains(&"n5")).count() as u64;
        assert!(kept < 16);
        assert_eq!(spared(view.health(|node| node != NodeId(5))), (0, kept));
    }

    #[test]
    fn a_copy_that_is_not_whole_yet_answers_for_nothing() {
        let cluster = cluster();
        tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Up)]);
        assert_eq!(cluster.metrics.health().partitions.ok, 16);
        let mut state = cluster.view().state.clone();
        let member = Member::new(NodeId(3), "z", "r3".to_owned());
        let change = Change::Admit { member, address: String::new(), incarnation: Incarnation(77) };
        let entry = EntryId { term: Term(1), epoch: Epoch(state.epoch().0 + 1) };
        let (rows, error) = state.rows_of(entry, state.epoch(), &change);
        assert_eq!(error, None);
        rows.into_iter().for_each(|row| state.learn(row));
        cluster.set_state(state);
        let PartitionHealth { ok, quorum, failures_tolerated, .. } = cluster.metrics.health().partitions;
        assert_eq!((ok, quorum, failures_tolerated), (0, 16, 0));
    }

    #[test]
    fn an_address_names_a_member_or_nobody() {
        let view = MemberView::from_address(NodeId(4), "n4 10.0.0.4:7000 cache.example:6379").unwrap();
        assert_eq!((view.name.as_str(), view.host.as_str(), view.port), ("n4", "cache.example", 6379));
        assert_eq!((view.peer.as_str(), view.peer_port), ("10.0.0.4:7000", 7000));
        for wrong in
            ["", "n4", "n4 10.0.0.4:7000", "n4 10.0.0.4 h:1", "n4 a:1 b:2 c:3 d:4", "n4 a:1 :2", "n4 a:1 b:99999"]
        {
            assert_eq!(MemberView::from_address(NodeId(4), wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_member_is_not_taken_for_one_that_has_asked_for_its_place_and_is_gone() {
        let cluster = cluster();
        cluster.asks_in(NodeId(3), Incarnation(77), "");
        tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Up)]);
        assert_eq!(cluster.metrics.health().unreachable(), "n3 (blank)");
        cluster.asks_no_more(NodeId(3));
        tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Up)]);
        assert!(cluster.is_reachable(NodeId(3)) && cluster.admitting("n3").is_none());
    }

    #[test]
    fn a_node_reaches_itself_unless_it_stays_out() {
        let cluster = cluster();
        tell(&cluster, &[(1, PeerState::Down)]);
        assert!(cluster.is_reachable(NodeId(1)));
        cluster.set_standing(Standing::Joining);
        assert!(!cluster.is_reachable(NodeId(1)));
        assert_eq!(counted(&cluster).1, "quorate_cluster_failures_tolerated 0");
    }
}
