//! What the status and `can-stop` claim: the availability of each keyspace at its own default levels, which may need
//! more or fewer replicas than a majority.
//!
//! The host says which members it reaches. The simulator tests each claim with requests (`world/phases/outages.rs`).

use super::{ClusterState, ReplicaSlot, Stage};
use crate::types::id::{GroupId, NodeId, PartitionId, PartitionRef};
use crate::types::keyspace::{Keyspace, Levels, Regional};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// What a node knows to stand in the way of writes, beyond unreachable members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteLimits {
    /// The members that have no space for values.
    pub full_disks: Vec<NodeId>,
    /// The members whose disk is much slower than those of a majority.
    pub faulty_disks: Vec<NodeId>,
    /// The members whose disk has failed, or completes no write within the request timeout.
    pub broken_disks: Vec<NodeId>,
    /// The members whose links a majority finds slow, which may include the node itself.
    pub slow_links: Vec<NodeId>,
    /// The members that have stalled again and again, each with the seconds until it counts again if it stalls no more.
    pub stalling: Vec<(NodeId, u64)>,
    /// The slow members whose round trip takes the whole request timeout.
    pub useless_links: Vec<NodeId>,
    /// Whether clients should avoid the node because of its own disk.
    pub is_disk_avoided: bool,
    /// See [`crate::types::config::Config::chain_members_min`].
    pub chain_members_min: u8,
}

/// The partitions in which a keyspace's requests fail at its default levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Availability {
    /// The number of partitions in which reads fail.
    pub unreadable: u64,
    /// The number of partitions in which writes fail.
    pub unwritable: u64,
    /// The number of additional members that may fail, in any combination, without a request failing.
    pub failures_tolerated: u64,
}

/// The availability of one keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyspaceHealth {
    /// With escapes for bytes that are not printable ASCII.
    pub prefix: String,
    /// The requests that fail.
    pub availability: Availability,
    /// Whether requests fail in a partition that has a majority of its replicas in every keyspace.
    pub fails_despite_majority: bool,
}

/// The replicas that a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quorum {
    Majority { is_sloppy: bool },
    Count { replicas: u8, is_sloppy: bool },
    Regional { level: Regional, is_sloppy: bool },
    Chain { members_min: u8 },
}

/// The replicas of a partition in one region.
#[derive(Default)]
pub(super) struct RegionCounts {
    all: usize,
    in_sync: usize,
    serving: usize,
}

/// The members that one node can reach.
#[derive(Clone)]
struct Reachable<'a> {
    state: &'a ClusterState,
    members: BTreeSet<NodeId>,
    count_by_region: BTreeMap<&'a str, usize>,
    /// The number of further failures that can leave Raft without a majority, or 0 if it has none.
    voter_margin: usize,
}

/// Rates every keyspace, given the reachable members. A slow member serves requests, but is no reserve for a failure.
pub fn keyspace_health(
    state: &ClusterState,
    is_reachable: impl Fn(NodeId) -> bool,
    limits: &WriteLimits,
) -> Vec<KeyspaceHealth> {
    let mut all = rate_keyspaces(state, &is_reachable, limits);
    let without_slow = limits.without_slow_members();
    if without_slow != *limits {
        for (keyspace, cautious) in all.iter_mut().zip(rate_keyspaces(state, &is_reachable, &without_slow)) {
            keyspace.availability.failures_tolerated = cautious.availability.failures_tolerated;
        }
    }
    all
}

fn rate_keyspaces(
    state: &ClusterState,
    is_reachable: impl Fn(NodeId) -> bool,
    limits: &WriteLimits,
) -> Vec<KeyspaceHealth> {
    let is_reachable = |member: NodeId| is_reachable(member) && !limits.useless_links.contains(&member);
    let members: BTreeSet<NodeId> = state.members().map(|member| member.id).filter(|id| is_reachable(*id)).collect();
    let mut count_by_region = BTreeMap::new();
    for region in members.iter().filter_map(|member| state.region(*member)) {
        *count_by_region.entry(region).or_default() += 1;
    }
    let voter_margin = working_voters(state, is_reachable, limits).saturating_sub(state.voters().len() / 2);
    let reachable = Reachable { state, members, count_by_region, voter_margin };
    let mut writable = reachable.clone();
    writable.members.retain(|member| !limits.affects(*member));
    let has_bad_disks = writable.members.len() < reachable.members.len();

    let mut all = Vec::new();
    for (group, _) in state.groups() {
        // This runs on every change of the cluster, and most keyspaces of a group share one quorum.
        let mut known: Vec<((Quorum, bool), Vec<usize>)> = Vec::new();
        for keyspace in state.keyspaces_of(group) {
            let needs = [(keyspace.r, 1, false), (keyspace.w, limits.chain_members_min.max(1), has_bad_disks)];
            let [reads, writes] = needs.map(|(count, members_min, needs_disk)| {
                let quorum =
                    if state.is_chain(group) { Quorum::Chain { members_min } } else { Quorum::of(keyspace, count) };
                known.iter().position(|(other, _)| *other == (quorum, needs_disk)).unwrap_or_else(|| {
                    let members = if needs_disk { &writable } else { &reachable };
                    known.push(((quorum, needs_disk), members.margins(group, quorum)));
                    known.len() - 1
                })
            });
            all.push(reachable.rate(keyspace, [&known[reads].1, &known[writes].1]));
        }
    }
    all
}

/// Describes what would fail without `node`, given the other members that serve. It is safe to stop if nothing would.
/// The `limits` are those that `node` knows.
pub fn failures_without(
    state: &ClusterState,
    node: NodeId,
    is_serving: impl Fn(NodeId) -> bool,
    limits: &WriteLimits,
) -> Vec<String> {
    let remains = |member: NodeId| member != node && is_serving(member);

    // Writes that fail on bad disks do not depend on a node that stores none, and it may have to stop to be repaired.
    let without_disks = WriteLimits { chain_members_min: limits.chain_members_min, ..WriteLimits::default() };
    let is_broken = limits.broken_disks.contains(&node);
    let limits = &limits.without_slow_members();
    let for_values = if is_broken || limits.full_disks.contains(&node) { &without_disks } else { limits };
    let for_votes = if is_broken { &without_disks } else { limits };

    let mut failures = Vec::from_iter(rate_keyspaces(state, remains, for_values).into_iter().filter_map(|keyspace| {
        let failures = keyspace.availability.describe_failures(state.partitions().into())?;
        Some(format!("in keyspace \"{}\" {failures}", keyspace.prefix))
    }));

    let voters = state.voters().len();
    let left = working_voters(state, remains, for_votes);
    if 2 * left <= voters {
        failures.push(format!("{left} of {voters} Raft voters remain, which is no majority"));
    }
    failures
}

/// Counts the voters that can store an entry. A full disk still can.
fn working_voters(state: &ClusterState, is_reachable: impl Fn(NodeId) -> bool, limits: &WriteLimits) -> usize {
    let current = state.voters().iter().filter(|voter| state.as_voter(voter.node) == Some(**voter));
    current.filter(|voter| is_reachable(voter.node) && !limits.is_unusable(voter.node)).count()
}

impl WriteLimits {
    /// Returns whether no write can be expected of a member in time, for its disk or its link.
    pub fn is_unusable(&self, member: NodeId) -> bool {
        self.broken_disks.contains(&member) || self.useless_links.contains(&member)
    }

    /// Returns whether a member's disk or link is slow, it keeps stalling, or worse.
    pub fn is_degraded(&self, member: NodeId) -> bool {
        self.faulty_disks.contains(&member)
            || self.slow_links.contains(&member)
            || self.is_stalling(member)
            || self.is_unusable(member)
    }

    /// Returns whether a member has stalled again and again.
    pub fn is_stalling(&self, member: NodeId) -> bool {
        self.stalling.iter().any(|(stalling, _)| *stalling == member)
    }

    fn affects(&self, member: NodeId) -> bool {
        self.full_disks.contains(&member) || self.broken_disks.contains(&member)
    }

    /// Returns the limits under which slow members count as unusable.
    fn without_slow_members(&self) -> Self {
        let mut limits = self.clone();
        limits.useless_links.extend(self.slow_links.iter().chain(self.stalling.iter().map(|(member, _)| member)));
        limits.broken_disks.extend(self.faulty_disks.iter().filter(|member| !self.broken_disks.contains(member)));
        limits
    }
}

impl Availability {
    /// Describes the requests that fail, given the number of `all` partitions. Returns `None` if none does.
    pub fn describe_failures(&self, all: u64) -> Option<String> {
        let share = |count| if count == all { format!("all {all}") } else { format!("{count} of {all}") };
        Some(match (self.unreadable, self.unwritable) {
            (0, 0) => return None,
            (0, writes) => format!("writes fail in {} partitions", share(writes)),
            (reads, 0) => format!("reads fail in {} partitions", share(reads)),
            (reads, writes) if reads == writes => format!("reads and writes fail in {} partitions", share(reads)),
            (reads, writes) => format!("reads fail in {} partitions, and writes in {writes}", share(reads)),
        })
    }
}

impl RegionCounts {
    pub(super) fn add(&mut self, is_in_sync: bool, is_up: bool) {
        self.all += 1;
        self.in_sync += usize::from(is_in_sync);
        self.serving += usize::from(is_in_sync && is_up);
    }

    /// Returns the number of fallbacks that a request needs for this region.
    pub(super) fn shortfall(&self, level: Regional) -> usize {
        self.needed(level).saturating_sub(self.serving)
    }

    /// Returns the number of further failures that can make requests fail, or 0 if they fail already.
    pub(super) fn margin(&self, level: Regional, fallbacks: usize) -> usize {
        // A fallback stands in only for a replica that is in sync.
        let fallbacks = if self.in_sync >= self.needed(level) { fallbacks } else { 0 };
        (self.serving + fallbacks + 1).saturating_sub(self.needed(level))
    }

    fn needed(&self, level: Regional) -> usize {
        match level {
            Regional::LocalOne => 1,
            Regional::LocalQuorum | Regional::EachQuorum => self.all / 2 + 1,
        }
    }
}

impl Quorum {
    fn of(keyspace: &Keyspace, count: u8) -> Self {
        let is_sloppy = keyspace.sloppy;
        match (keyspace.rules().levels, keyspace.level) {
            (Levels::Majority, _) => Self::Majority { is_sloppy },
            (Levels::PerRequest, Some(level)) => Self::Regional { level, is_sloppy },
            // While the replica count changes, a partition may have another size than N.
            (Levels::PerRequest, None) if count == keyspace.majority() => Self::Majority { is_sloppy },
            (Levels::PerRequest, None) => Self::Count { replicas: count, is_sloppy },
        }
    }
}

impl Reachable<'_> {
    fn rate(&self, keyspace: &Keyspace, [reads, writes]: [&[usize]; 2]) -> KeyspaceHealth {
        let failing = |margins: &[usize]| margins.iter().filter(|margin| **margin == 0).count() as u64;
        let weakest = reads.iter().chain(writes).copied().fold(self.members.len(), usize::min);
        let is_failing = |partition: &u16| reads[usize::from(*partition)] == 0 || writes[usize::from(*partition)] == 0;
        KeyspaceHealth {
            prefix: keyspace.prefix.escape_ascii().to_string(),
            availability: Availability {
                unreadable: failing(reads),
                unwritable: failing(writes),
                failures_tolerated: weakest.saturating_sub(1) as u64,
            },
            fails_despite_majority: (0..self.state.partitions()).filter(is_failing).any(|it| self.has_majority(it)),
        }
    }

    /// Returns whether a partition has a majority of its replicas, or a member of its chain, in every group.
    fn has_majority(&self, partition: u16) -> bool {
        self.state.groups().all(|(group, _)| {
            let is_sloppy = false;
            let quorum = match self.state.is_chain(group) {
                true => Quorum::Count { replicas: 1, is_sloppy },
                false => Quorum::Majority { is_sloppy },
            };
            let partition = PartitionRef::new(group, PartitionId(partition));
            self.margin_among(partition, self.state.replicas(group, partition.id).old_replicas(), quorum) > 0
        })
    }

    fn margins(&self, group: GroupId, quorum: Quorum) -> Vec<usize> {
        let margin = |partition| self.margin(PartitionRef::new(group, PartitionId(partition)), quorum);
        (0..self.state.partitions()).map(margin).collect()
    }

    /// Returns the number of further failures that can make requests fail, or 0 if they fail already.
    fn margin(&self, partition: PartitionRef, quorum: Quorum) -> usize {
        let replicas = self.state.replicas(partition.group, partition.id);
        let margin = self.margin_among(partition, replicas.old_replicas(), quorum);

        // Only the Raft leader can take a failed member out of a chain, or abort a move whose new replicas have no quorum.
        match (quorum, replicas.stage()) {
            (Quorum::Chain { .. }, _) => {
                let is_whole = replicas.chain().all().all(|member| self.members.contains(&member));
                margin.min(self.voter_margin.max(is_whole.into()))
            }
            (_, Stage::WriteBoth) if self.voter_margin == 0 => {
                margin.min(self.margin_among(partition, replicas.new_replicas(), quorum))
            }
            (_, Stage::WriteBoth | Stage::Settled) => margin,
        }
    }

    /// Like [`Self::margin`], for one replica set.
    fn margin_among(&self, partition: PartitionRef, set: impl Iterator<Item = ReplicaSlot>, quorum: Quorum) -> usize {
        match quorum {
            Quorum::Majority { is_sloppy } => self.count_margin(set, |all| all / 2 + 1, is_sloppy),
            Quorum::Count { replicas, is_sloppy } => self.count_margin(set, |all| all.min(replicas.into()), is_sloppy),
            Quorum::Regional { level, is_sloppy } => self.regional_margin(partition, set, level, is_sloppy),
            Quorum::Chain { members_min } => self.count_margin(set, |all| all.min(members_min.into()), false),
        }
    }

    /// Returns the margin of a quorum whose size depends only on that of the replica set.
    fn count_margin(
        &self,
        replicas: impl Iterator<Item = ReplicaSlot>,
        needed_of: impl Fn(usize) -> usize,
        is_sloppy: bool,
    ) -> usize {
        let (mut all, mut in_sync, mut up, mut serving) = (0, 0, 0, 0);
        for replica in replicas {
            let is_up = self.members.contains(&replica.node);
            all += 1;
            in_sync += usize::from(replica.counted);
            up += usize::from(is_up);
            serving += usize::from(is_up && replica.counted);
        }

        let needed = needed_of(all);
        // A fallback stands in only for a replica that is in sync.
        let fallbacks = if is_sloppy && in_sync >= needed { self.members.len() - up } else { 0 };
        (serving + fallbacks + 1).saturating_sub(needed)
    }

    fn regional_margin(
        &self,
        partition: PartitionRef,
        replicas: impl Iterator<Item = ReplicaSlot>,
        level: Regional,
        is_sloppy: bool,
    ) -> usize {
        let mut regions: BTreeMap<&str, RegionCounts> = BTreeMap::new();
        let mut fallbacks = if is_sloppy { self.members.len() } else { 0 };
        for replica in replicas {
            let is_up = self.members.contains(&replica.node);
            let is_in_sync = replica.counted || self.state.is_in_sync_for_region(partition, replica.node);
            regions.entry(self.state.region(replica.node).unwrap_or_default()).or_default().add(is_in_sync, is_up);
            fallbacks = fallbacks.saturating_sub(usize::from(is_up));
        }
        let shortfall: usize = regions.values().map(|counts| counts.shortfall(level)).sum();
        // A request that needs several regions shares the fallbacks among them.
        let others = |counts: &RegionCounts| if level.is_local() { 0 } else { shortfall - counts.shortfall(level) };
        let margin = |counts: &RegionCounts| counts.margin(level, fallbacks.saturating_sub(others(counts)));
        // A local level fails only for the clients of a region's own members, so one of them must be left.
        let coordinators = |region: &str| self.count_by_region.get(region).copied().unwrap_or_default();
        let affected = regions.iter().filter(|(region, it)| !level.is_local() || coordinators(region) > margin(it));
        affected.map(|(_, counts)| margin(counts)).fold(regions.values().map(margin).sum(), usize::min)
    }
}
