//! An immutable snapshot of the cluster's members and placement, with the addresses that clients use.

use quorate_core::cluster::placement::{SLOTS, partition_of_slot, slot};
use quorate_core::cluster::{ChainMembers, ClusterRow, ClusterState, Home, Place};
use quorate_core::types::config::Founding;
use quorate_core::types::id::{Epoch, GroupId, Key, NodeId, PartitionId};
use quorate_core::types::keyspace::{Keyspace, Levels, Rules, Versions};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::observe::health::PartitionHealth;
use crate::peer::Invitation;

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
    pub(super) me: usize,
    pub(super) name: String,
    pub(super) state: ClusterState,
    pub(super) members: Vec<MemberView>,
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

    pub(super) fn of(name: String, me: NodeId, state: ClusterState, mut members: Vec<MemberView>) -> Self {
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
    pub(super) fn index_of(&self, id: NodeId) -> Option<usize> {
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
    pub(super) fn health(&self, is_reachable: impl Fn(NodeId) -> bool) -> PartitionHealth {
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
