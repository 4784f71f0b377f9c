//! An immutable snapshot of the cluster's members and placement, with the addresses that clients use.

use std::collections::BTreeMap;

use quorate_core::cluster::placement::{SLOTS, partition_of_slot, slot};
use quorate_core::cluster::{ChainMembers, ClusterState, KeyLocation, ReplicaSlot};
use quorate_core::operator::first_unused_id;
use quorate_core::types::config::BootstrapConfig;
use quorate_core::types::id::{Epoch, GroupId, Key, NodeId, PartitionId};
use quorate_core::types::keyspace::{Keyspace, Levels, Rules, Versions};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::cluster_identity::ClusterIdentity;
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
        let mut fields = address.split(' ');
        let (name, peer, client) = (fields.next()?, fields.next()?, fields.next()?);
        let admin = fields.next().filter(|admin| *admin != "-").unwrap_or_default();
        let (host, port) = client.rsplit_once(':')?;
        let (_, peer_port) = peer.rsplit_once(':')?;
        if name.is_empty() || host.is_empty() || fields.next().is_some() {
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

    /// Returns the client address as `host:port`, without the brackets that an IPv6 host may have.
    pub(crate) fn client(&self) -> String {
        format!("{}:{}", self.host.trim_matches(['[', ']']), self.port)
    }

    /// Formats the address string stored in a configuration change; the inverse of [`Self::from_address`].
    pub fn address(&self) -> String {
        let Self { name, host, port, peer, admin, .. } = self;
        format!("{name} {peer} {host}:{port} {}", if admin.is_empty() { "-" } else { admin })
    }
}

/// The placement of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyPlacement<'a> {
    /// The key's keyspace, which determines its consistency guarantees.
    pub keyspace: &'a Keyspace,
    /// The key's Redis Cluster hash slot.
    pub slot: u16,
    /// The key's partition.
    pub partition: PartitionId,
    /// The epoch of the configuration change that assigned this replica set.
    pub epoch: Epoch,
    /// The key's replicas, in preference order.
    pub replicas: Vec<NodeId>,
    /// The fallback replicas for a sloppy quorum. Empty if the keyspace uses strict quorums.
    pub fallbacks: Vec<NodeId>,
    /// The members' positions in the chain, if the keyspace uses chain replication.
    pub chain: Option<ChainMembers>,
}

impl KeyPlacement<'_> {
    /// Returns a replica's role in the chain (`head`, `serves`, `joins` or `out`), or `None` if the key has no chain.
    pub fn role(&self, replica: NodeId) -> Option<&'static str> {
        let chain = self.chain.as_ref()?;
        Some(match chain.serving.iter().position(|member| *member == replica) {
            Some(0) => "head",
            Some(_) => "serves",
            None if chain.joins == Some(replica) => "joins",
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
    pub(super) identity: ClusterIdentity,
    hex_ids: Vec<String>,
    /// The number of each of the state's keyspaces. See [`Self::keyspace`].
    keyspace_numbers: Vec<usize>,
    /// Cached, because every request checks it.
    has_handed_over: bool,
}

impl ClusterView {
    /// Creates the view of member `me` for a newly bootstrapped cluster. `members` lists, in any order, every member
    /// whose address is known.
    ///
    /// # Panics
    /// If `me` is not in `members`, or a member is listed twice.
    pub fn new(name: String, me: NodeId, bootstrap: BootstrapConfig, members: Vec<MemberView>) -> Self {
        let keyspace_numbers = (0..bootstrap.keyspaces().len()).collect();
        let state = ClusterState::bootstrapped(bootstrap);
        let mut view = Self {
            me: 0,
            name,
            state,
            members: Vec::new(),
            identity: ClusterIdentity::UNKNOWN,
            hex_ids: Vec::new(),
            keyspace_numbers,
            has_handed_over: false,
        };
        view.set_members(me, members);
        view
    }

    pub(crate) fn identity(&self) -> &ClusterIdentity {
        &self.identity
    }

    pub(super) fn set_members(&mut self, me: NodeId, mut members: Vec<MemberView>) {
        members.sort_by_key(|member| member.id);
        assert!(members.array_windows().all(|[a, b]| a.id < b.id), "member IDs must be unique");
        self.me = members.iter().position(|member| member.id == me).expect("this node is a member");
        self.hex_ids = members.iter().map(|member| hex_id(&self.name, &member.name)).collect();
        self.members = members;
    }

    /// Replaces the cluster state. Returns whether keyspaces were added.
    pub(super) fn set_state(&mut self, state: ClusterState) -> bool {
        self.has_handed_over = state.has_handed_over(self.members[self.me].id);
        let before = std::mem::replace(&mut self.state, state);
        if before.keyspaces().len() == self.state.keyspaces().len() {
            return false;
        }
        let mut unused = self.keyspace_numbers.len()..;
        let number = |keyspace: &Keyspace| {
            let known = before.keyspaces().iter().position(|known| known.prefix == keyspace.prefix);
            known.map(|at| self.keyspace_numbers[at]).or_else(|| unused.next())
        };
        self.keyspace_numbers = self.state.keyspaces().iter().filter_map(number).collect();
        true
    }

    pub(super) fn keyspaces_by_number(&self) -> Vec<Keyspace> {
        let numbered: BTreeMap<_, _> = self.keyspace_numbers.iter().zip(self.state.keyspaces()).collect();
        numbered.into_values().cloned().collect()
    }

    /// Returns the current cluster state.
    pub fn state(&self) -> &ClusterState {
        &self.state
    }
    /// Returns the cluster's name.
    pub fn name(&self) -> &str {
        &self.name
    }
    /// Returns the bootstrap configuration.
    pub fn bootstrap(&self) -> &BootstrapConfig {
        self.state.bootstrap()
    }
    /// Returns the keyspace of `key` and its number, which stays the same while the process runs. The number is the
    /// index in the bootstrap configuration; added keyspaces get the following ones.
    pub fn keyspace(&self, key: &[u8]) -> Option<(usize, &Keyspace)> {
        let at = self.state.keyspace_number(key)?;
        Some((self.keyspace_numbers[at], &self.state.keyspaces()[at]))
    }
    /// Describes all keyspaces on one line, for example `"" lww n=3 r=2 w=2, "lin:" register n=3`.
    pub fn keyspaces(&self) -> String {
        self.state.keyspaces().iter().map(Self::describe_keyspace).collect::<Vec<_>>().join(", ")
    }
    /// Returns a short description of a keyspace.
    pub fn describe_keyspace(keyspace: &Keyspace) -> String {
        let Keyspace { prefix, n, r, w, sloppy, regions, level, .. } = keyspace;
        let Rules { name, levels, .. } = keyspace.rules();
        let quorums = match (levels, level) {
            (Levels::Majority, _) => String::new(),
            (Levels::PerRequest, Some(level)) => format!(" {}", level.name()),
            (Levels::PerRequest, None) => format!(" r={r} w={w}"),
        };
        let per_region: String =
            regions.iter().map(|(region, replica_count)| format!(" {region}={replica_count}")).collect();
        let sloppy = if *sloppy { " sloppy" } else { "" };
        format!("\"{}\" {name} n={n}{per_region}{quorums}{sloppy}", prefix.escape_ascii())
    }
    /// Returns the placement of `key`, or `None` if no keyspace matches it.
    pub fn place(&self, key: &Key) -> Option<KeyPlacement<'_>> {
        let KeyLocation { keyspace, group, partition } = self.state.locate(key)?;
        let replicas = self.state.replicas(group, partition);
        let fallbacks = if keyspace.sloppy { self.state.fallbacks(group, partition) } else { Vec::new() };
        Some(KeyPlacement {
            keyspace,
            slot: slot(key.bytes()),
            partition,
            epoch: replicas.epoch,
            replicas: replicas.replicas().map(|replica| replica.node).collect(),
            fallbacks,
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
    pub(crate) fn rebuilding_count(&self) -> usize {
        self.rebuilding_counts().get(&self.members[self.me].id).copied().unwrap_or_default()
    }
    /// Returns the number of a member's replicas that do not count toward quorums. Unlike
    /// `Self::rebuilding_count`, it omits the targets of moves, whose sources still count.
    pub(crate) fn replicas_out_of_sync(&self, member: NodeId) -> usize {
        let partitions = self.state.all_partitions();
        let replicas = partitions.flat_map(|(group, partition)| self.state.replicas(group, partition).old_replicas());
        replicas.filter(|replica| replica.node == member && !replica.counted).count()
    }
    /// Returns `Self::rebuilding_count` for each member that has such replicas.
    pub(crate) fn rebuilding_counts(&self) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::new();
        for (group, partition) in self.state.all_partitions() {
            let replicas = self.state.replicas(group, partition);
            let nodes = replicas.old_replicas().chain(replicas.move_targets()).map(|replica| replica.node);
            nodes.filter(|node| replicas.needs_rebuild(*node)).for_each(|node| *counts.entry(node).or_default() += 1);
        }
        counts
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
    pub(crate) fn has_known(&self, node: NodeId) -> bool {
        self.bootstrap().has_member(node) || self.state.member_row(node).is_some()
    }
    /// Returns whether a member is leaving the cluster.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.state.is_leaving(node)
    }
    /// Returns whether this node is leaving and has nothing left to hand over, so that it may be removed at any moment.
    pub(crate) fn has_handed_over(&self) -> bool {
        self.has_handed_over
    }

    /// Returns whether a member is being removed as permanently lost.
    pub(crate) fn is_lost(&self, node: NodeId) -> bool {
        self.state.is_lost(node)
    }
    /// Returns the description of the cluster for a peer that knows only this node's address.
    pub(crate) fn invitation(&self) -> Invitation {
        let members = self.members.iter().map(|member| (member.id.0, member.address()));
        Invitation {
            bootstrap: self.bootstrap().clone(),
            members: members.collect(),
            free: first_unused_id(&self.state).0,
        }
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
    pub(crate) fn own_name(&self) -> &str {
        &self.members[self.me].name
    }
    /// Returns the ID that `CLUSTER` commands use for the member at index `member`.
    ///
    /// The 40 hex digits are derived from the cluster and member names, so all nodes agree without coordination.
    pub(crate) fn hex_id(&self, member: usize) -> &str {
        &self.hex_ids[member]
    }
    /// Returns a member's index in [`Self::members`], or `None` if its address is not known yet.
    pub(super) fn index_of(&self, id: NodeId) -> Option<usize> {
        self.members.binary_search_by_key(&id, |member| member.id).ok()
    }

    /// Returns the replicas of a slot's partition in the first group, which had the most replicas at bootstrap.
    /// Clients that are unaware of keyspaces are directed to these replicas.
    fn replicas_of_slot(&self, slot: u16) -> impl Iterator<Item = NodeId> + '_ {
        let partition = partition_of_slot(slot, self.state.partitions());
        self.state.replicas(GroupId(0), partition).old_replicas().map(|replica| replica.node)
    }

    /// Computes partition health from the reachable members. A partition is rated by the least healthy keyspace that
    /// stores data in it.
    pub(super) fn health(&self, is_reachable: impl Fn(NodeId) -> bool) -> PartitionHealth {
        let mut health = PartitionHealth { failures_tolerated: u64::MAX, ..PartitionHealth::default() };
        for partition in 0..self.state.partitions() {
            let (mut is_fully_replicated, mut margin) = (true, usize::MAX);
            for (group, _) in self.state.groups() {
                let replicas = self.state.replicas(group, PartitionId(partition)).old_replicas();
                // A replica that is still being rebuilt does not count toward a quorum.
                let is_serving = |replica: ReplicaSlot| replica.counted && is_reachable(replica.node);
                let (all, up) =
                    replicas.fold((0, 0), |(all, up), replica| (all + 1, up + usize::from(is_serving(replica))));
                is_fully_replicated &= up == all;
                // A chain stays available as long as one replica remains.
                let needed = if self.state.is_chain(group) { 1 } else { all / 2 + 1 };
                // The margin is the number of tolerated failures plus one, so that 0 can mean "no quorum".
                margin = margin.min((up + 1).saturating_sub(needed));
            }
            match margin {
                0 => health.lost += 1,
                _ if is_fully_replicated => health.ok += 1,
                _ => health.quorum += 1,
            }
            let tolerated = margin.saturating_sub(1) as u64;
            if tolerated < health.failures_tolerated {
                (health.failures_tolerated, health.weakest) = (tolerated, 0);
            }
            health.weakest += u64::from(tolerated == health.failures_tolerated);
        }
        health
    }

    /// Returns the names of each partition's replicas across all keyspaces, in preference order.
    pub fn replicas(&self) -> Vec<Vec<&str>> {
        let replicas_of = |partition| {
            let mut names: Vec<&str> = Vec::new();
            for (group, _) in self.state.groups() {
                let replicas = self.state.replicas(group, PartitionId(partition));
                for replica in replicas.old_replicas().filter_map(|replica| self.index_of(replica.node)) {
                    let name = self.members[replica].name.as_str();
                    if !names.contains(&name) {
                        names.push(name);
                    }
                }
            }
            names
        };
        (0..self.state.partitions()).map(replicas_of).collect()
    }

    /// Returns the ranges of consecutive slots that share a replica set, as `(first, last, replicas)`. Replicas are
    /// indices into [`Self::members`], and each member comes first in about the same number of slots. A member that
    /// is being drained comes first only where no other can.
    pub(crate) fn slot_ranges(&self) -> Vec<(u16, u16, Vec<usize>)> {
        self.slot_ranges_preferring(|_| true)
    }

    /// Like `Self::slot_ranges`, but the preferred replicas of a range come before the others.
    pub(super) fn slot_ranges_preferring(&self, is_preferred: impl Fn(NodeId) -> bool) -> Vec<(u16, u16, Vec<usize>)> {
        let slots_each = SLOTS / self.state.partitions();
        let firsts = (0..SLOTS).step_by(usize::from(slots_each));
        let replicas_of = |slot| self.replicas_of_slot(slot).filter_map(|replica| self.index_of(replica)).collect();
        let mut replica_sets: Vec<Vec<usize>> = firsts.clone().map(replicas_of).collect();
        let is_drained = |member: &MemberView| self.state.weight(member.id) == 0;
        let rank = |member: &MemberView| 2 * usize::from(!is_preferred(member.id)) + usize::from(is_drained(member));
        let handicap = |member| rank(member) * 2 * usize::from(SLOTS);
        balance_first_replicas(&mut replica_sets, self.members.iter().map(handicap).collect());
        let mut ranges: Vec<(u16, u16, Vec<usize>)> = Vec::new();
        for (first, mut replicas) in firsts.zip(replica_sets) {
            replicas.sort_by_key(|&replica| !is_preferred(self.members[replica].id));
            let last = first + (slots_each - 1);
            match ranges.last_mut() {
                Some(before) if before.2 == replicas => before.1 = last,
                Some(_) | None => ranges.push((first, last, replicas)),
            }
        }
        ranges
    }
}

/// Reorders replica sets until no member is first in two more of them than another replica of one of those sets.
/// Rebalancing evens out the replicas but not their order, and cluster clients send everything to the first one.
/// `loads` has the count with which each member starts.
fn balance_first_replicas(replica_sets: &mut [Vec<usize>], mut loads: Vec<usize>) {
    replica_sets.iter().filter_map(|replicas| replicas.first()).for_each(|&first| loads[first] += 1);
    let mut has_changed = true;
    // Each swap lowers the sum of the squared loads, so this ends.
    while std::mem::take(&mut has_changed) {
        for replicas in replica_sets.iter_mut() {
            let Some(least) = (0..replicas.len()).min_by_key(|&at| loads[replicas[at]]) else { continue };
            if loads[replicas[least]] + 2 <= loads[replicas[0]] {
                loads[replicas[0]] -= 1;
                loads[replicas[least]] += 1;
                replicas.swap(0, least);
                has_changed = true;
            }
        }
    }
}

fn hex_id(cluster: &str, member: &str) -> String {
    let text = format!("{cluster}\0{member}");
    format!("{:032x}{:08x}", xxh3_128(text.as_bytes()), xxh3_64(text.as_bytes()) as u32)
}
