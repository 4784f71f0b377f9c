//! An immutable snapshot of the cluster's members and placement, with the addresses that clients use.

use quorate_core::cluster::placement::{SLOTS, partition_of_slot, slot};
use quorate_core::cluster::{ChainMembers, ClusterRow, ClusterState, Home, Place};
use quorate_core::types::config::Founding;
use quorate_core::types::id::{Epoch, GroupId, Key, NodeId, PartitionId};
use quorate_core::types::keyspace::{Keyspace, Levels, Rules, Versions};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::observe::health::PartitionHealth;
use crate::peer::Invitation;

/// A member's name and addresses, as announced to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// The member's node ID.
    pub id: NodeId,
    /// The member's name from the configuration.
    pub name: String,
    /// Host of the client address, as announced by `CLUSTER SLOTS`.
    pub host: String,
    /// Port of the client address.
    pub port: u16,
    /// The address for connections from other members, as `host:port`.
    pub peer: String,
    /// Port of the peer address, reported as the "bus port" in `CLUSTER NODES`.
    pub peer_port: u16,
    /// The address of the admin endpoint, as `host:port`. Empty if unknown.
    pub admin: String,
}

impl MemberView {
    /// Parses the address string stored in a configuration change: `NAME PEER CLIENT ADMIN`.
    ///
    /// Each address is `host:port`. `ADMIN` may be omitted, or `-` if unknown. Returns `None` if the string is
    /// malformed.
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

    /// Formats the address string stored in a configuration change; the inverse of [`Self::from_address`].
    pub fn address(&self) -> String {
        let Self { name, host, port, peer, admin, .. } = self;
        format!("{name} {peer} {host}:{port} {}", if admin.is_empty() { "-" } else { admin })
    }
}

/// The placement of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyPlace<'a> {
    /// The key's keyspace, which determines its consistency guarantees.
    pub keyspace: &'a Keyspace,
    /// The key's Redis Cluster hash slot.
    pub slot: u16,
    /// The key's partition.
    pub partition: PartitionId,
    /// The epoch of the configuration change that assigned this replica set.
    pub epoch: Epoch,
    /// The key's replicas, in preference order.
    pub homes: Vec<NodeId>,
    /// The fallback replicas for a sloppy quorum. Empty if the keyspace uses strict quorums.
    pub stand_ins: Vec<NodeId>,
    /// The members' positions in the chain, if the keyspace uses chain replication.
    pub chain: Option<ChainMembers>,
}

impl KeyPlace<'_> {
    /// Returns a replica's role in the chain (`head`, `serves`, `joins` or `out`), or `None` if the key has no chain.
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

/// A snapshot of the cluster's members and placement.
#[derive(Clone, Debug)]
pub struct ClusterView {
    pub(super) me: usize,
    pub(super) name: String,
    pub(super) state: ClusterState,
    pub(super) members: Vec<MemberView>,
    hex_ids: Vec<String>,
}

impl ClusterView {
    /// Creates the view of member `me` for a newly bootstrapped cluster. `members` lists, in any order, every member
    /// whose address is known.
    ///
    /// # Panics
    /// If `me` is not in `members`, or a member is listed twice.
    pub fn new(name: String, me: NodeId, founding: Founding, members: Vec<MemberView>) -> Self {
        Self::of(name, me, ClusterState::founded(founding), members)
    }

    pub(super) fn of(name: String, me: NodeId, state: ClusterState, mut members: Vec<MemberView>) -> Self {
        members.sort_by_key(|member| member.id);
        assert!(members.windows(2).all(|pair| pair[0].id < pair[1].id), "member IDs must be unique");
        let me = members.iter().position(|member| member.id == me).expect("this node is a member");
        let hex_ids = members.iter().map(|member| hex_id(&name, &member.name)).collect();
        Self { me, name, state, members, hex_ids }
    }

    /// Returns the cluster's name.
    pub fn name(&self) -> &str {
        &self.name
    }
    /// Returns the bootstrap configuration.
    pub fn founding(&self) -> &Founding {
        self.state.founding()
    }
    /// Returns the keyspace of `key` and its index in the bootstrap configuration.
    pub fn keyspace(&self, key: &[u8]) -> Option<(usize, &Keyspace)> {
        let number = self.founding().keyspace_number(key)?;
        Some((number, &self.founding().keyspaces()[number]))
    }
    /// Describes all keyspaces on one line, for example `"" lww n=3 r=2 w=2, "lin:" register n=3`.
    pub fn keyspaces(&self) -> String {
        self.founding().keyspaces().iter().map(Self::told).collect::<Vec<_>>().join(", ")
    }
    /// Returns a short description of a keyspace.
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
    /// Returns the placement of `key`, or `None` if no keyspace matches it.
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
    /// Returns the member with this ID, if its address is known.
    pub fn member(&self, node: NodeId) -> Option<&MemberView> {
        self.index_of(node).map(|at| &self.members[at])
    }
    /// Returns a member's region.
    pub fn region_of(&self, node: NodeId) -> &str {
        self.state.region(node).unwrap_or_default()
    }
    /// Returns whether a member is a Raft voter.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.state.as_voter(node).is_some_and(|voter| self.state.voters().contains(&voter))
    }
    /// Returns the number of partitions whose replica on this node is not in sync yet and so does not count toward
    /// quorums.
    pub fn refilling(&self) -> usize {
        let (state, me) = (&self.state, self.members[self.me].id);
        state.places().filter(|&(group, partition)| state.replicas(group, partition).is_filled_later(me)).count()
    }
    /// Returns all members, sorted by ID.
    pub fn members(&self) -> &[MemberView] {
        &self.members
    }
    /// Returns a member's name, or its ID if the name is unknown.
    pub fn name_of(&self, node: NodeId) -> String {
        let member = self.members.iter().find(|member| member.id == node);
        member.map_or_else(|| node.to_string(), |member| member.name.clone())
    }
    /// Returns whether a node is a current or former member.
    pub fn has_known(&self, node: NodeId) -> bool {
        self.founding().names(node) || self.state.member_row(node).is_some()
    }
    /// Returns whether a member is leaving the cluster.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.state.is_leaving(node)
    }
    /// Returns whether a member is being removed as permanently lost.
    pub(crate) fn is_lost(&self, node: NodeId) -> bool {
        self.state.is_lost(node)
    }
    /// Returns the description of the cluster for a peer that knows only this node's address.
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
    /// Returns the configuration epoch of this view.
    pub fn epoch(&self) -> u64 {
        self.state.epoch().0
    }
    /// Returns this node's index in [`Self::members`].
    pub fn me(&self) -> usize {
        self.me
    }
    /// Returns this node's name.
    pub fn own_name(&self) -> &str {
        &self.members[self.me].name
    }
    /// Returns the ID that `CLUSTER` commands use for the member at index `member`.
    ///
    /// The 40 hex digits are derived from the cluster and member names, so all nodes agree without coordination.
    pub fn hex_id(&self, member: usize) -> &str {
        &self.hex_ids[member]
    }
    /// Returns a member's index in [`Self::members`], or `None` if its address is not known yet.
    pub(super) fn index_of(&self, id: NodeId) -> Option<usize> {
        self.members.binary_search_by_key(&id, |member| member.id).ok()
    }

    /// Returns the replicas of a slot's partition in the group with the highest replication factor. Clients that are
    /// unaware of keyspaces are directed to these replicas.
    fn homes_of_slot(&self, slot: u16) -> impl Iterator<Item = NodeId> + '_ {
        let partition = partition_of_slot(slot, self.state.partitions());
        self.state.replicas(GroupId(0), partition).old_homes().map(|home| home.node)
    }

    /// Computes partition health from the reachable members. A partition is rated by the least healthy keyspace that
    /// stores data in it.
    pub(super) fn health(&self, is_reachable: impl Fn(NodeId) -> bool) -> PartitionHealth {
        let mut health = PartitionHealth { failures_tolerated: u64::MAX, ..PartitionHealth::default() };
        for partition in 0..self.state.partitions() {
            let (mut is_whole, mut spare) = (true, usize::MAX);
            for (group, _) in self.state.groups() {
                let homes = self.state.replicas(group, PartitionId(partition)).old_homes();
                // A replica that is still being rebuilt does not count toward a quorum.
                let answers = |home: Home| home.counted && is_reachable(home.node);
                let (all, up) = homes.fold((0, 0), |(all, up), home| (all + 1, up + usize::from(answers(home))));
                is_whole &= up == all;
                // A chain stays available as long as one replica remains.
                let needed = if self.state.is_chain(group) { 1 } else { all / 2 + 1 };
                // The margin is the number of tolerated failures plus one, so that 0 can mean "no quorum".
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

    /// Returns the names of each partition's replicas across all keyspaces, in preference order.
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

    /// Returns the ranges of consecutive slots that share a replica set, as `(first, last, replicas)`. Replicas are
    /// indices into [`Self::members`].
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
