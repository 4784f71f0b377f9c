//! The host's interface to a node: constructors, settings and read-only queries. `inputs` has the input handlers.

mod inputs;
pub mod saved;

use crate::cluster::availability::WriteLimits;
use crate::cluster::{ClusterState, ClusterVersion};
use crate::io::effect::FenceReason;
use crate::io::message::{Sender, Slowness};
use crate::io::storage_op::{DurableState, IdentityRecord, IdentityStage, Leases};
use crate::io::timers::{
    ChainTimer, CleanupTimer, ConfigLogTimer, ExpiryTimer, HintTimer, IdentityTimer, LossTimer, MembershipTimer,
    RebuildTimer, RepairTimer, Timers,
};
use crate::protocol::anti_entropy::Repair;
use crate::protocol::backfill::IndexBackfill;
use crate::protocol::chain::Chain;
use crate::protocol::cleanup::Cleanup;
use crate::protocol::config_apply::Configuration;
use crate::protocol::coordinator::Coordinator;
use crate::protocol::data_loss::DataLoss;
use crate::protocol::gc::{Gc, GcStatus};
use crate::protocol::hints::Hints;
use crate::protocol::identity::{Identity, IdentityStatus};
use crate::protocol::join_contacts::JoinContacts;
use crate::protocol::prefix_check::PrefixCheck;
use crate::protocol::raft::Raft;
use crate::protocol::rebuild::Rebuild;
use crate::protocol::replica::Replica;
use crate::protocol::scan::{ScanCoordinator, ScanReplica};
use crate::protocol::stream::Streams;
use crate::protocol::swim::Membership;
use crate::protocol::ttl::Expiry;
use crate::protocol::value_repair::ValueRepair;
use crate::protocol::version_gate::VersionGate;
use crate::router::Protocols;
use crate::state::clock_skew::ClockSkew;
use crate::state::context::NodeState;
use crate::state::health::{Health, Observations};
use crate::state::history::Recoveries;
use crate::state::lease_guard::LeaseGuard;
use crate::state::local_partitions::LocalPartitions;
use crate::state::merkle::MerkleHashes;
use crate::state::next_expiry::NextExpiry;
use crate::state::read_lease::{LeaseRenewals, ReadLease};
use crate::state::rebuilds::Rebuilds;
use crate::state::restart::{Restart, Service};
use crate::state::timestamps::TimestampAllocator;
use crate::state::window::StreamWindows;
use crate::types::chain_position::ChainPosition;
use crate::types::config::{BootstrapConfig, Config};
use crate::types::id::{
    Boot, EntryId, GroupId, Incarnation, Key, LogPosition, NodeId, PartitionId, PartitionRef, StoreToken, Term,
};
use crate::types::limits::Limits;
use crate::types::row::RowValue;
use crate::types::time::{ClockStatus, Duration, Instant, Now};
use crate::types::version::Hlc;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

/// A cluster node, which may be serving, joining or fenced. It changes only through its inputs; see [`Node::handle`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Node {
    now: Instant,
    role: Role,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Role {
    /// Fenced without an identity, because its disk cannot be trusted. It rejects every client request.
    Fenced { is_reported: bool },
    /// A node with an identity.
    Initialized(Box<InitializedNode>),
}

#[derive(Clone, Debug)]
struct InitializedNode {
    shared: NodeState,
    protocols: Protocols,
}

// A derived implementation is inline, and so is compiled again in every crate that clones a node.
impl Clone for Node {
    #[inline(never)]
    fn clone(&self) -> Self {
        Self { now: self.now, role: self.role.clone() }
    }
}

impl Node {
    /// Creates a bootstrap member of a new cluster, on an empty disk. It starts serving once every member has durably
    /// recorded it, and a leader has finalized the cluster version. `seed` determines all its random choices.
    ///
    /// # Panics
    /// If the bootstrap configuration does not list `me`. The host must validate its configuration first.
    pub fn bootstrap(me: NodeId, bootstrap: BootstrapConfig, config: Config, seed: u64) -> Self {
        let incarnation = Incarnation(rng_stream(seed, 0, 0).next_u64().max(1));
        Self::on_empty_disk(
            IdentityRecord { me, incarnation, bootstrap, stage: IdentityStage::Bootstrapping },
            config,
            seed,
        )
    }

    /// Creates a node that joins a running cluster on an empty disk, either as a new member or after losing its disk.
    /// It generates an incarnation and requests admission, and does not serve until a committed change admits it.
    /// `seed` must differ from that of every earlier incarnation.
    pub fn join(me: NodeId, bootstrap: BootstrapConfig, config: Config, seed: u64) -> Self {
        let incarnation = Incarnation(rng_stream(seed, u64::MAX, 0).next_u64().max(1));
        Self::on_empty_disk(IdentityRecord { me, incarnation, bootstrap, stage: IdentityStage::Joining }, config, seed)
    }

    fn on_empty_disk(identity: IdentityRecord, config: Config, seed: u64) -> Self {
        let boot = Boot(config.counters_from);
        let leases = Leases { sequence: config.counters_from, ..Leases::default() };
        let durable = DurableState { identity: Some(identity), boot, leases, ..DurableState::default() };
        Self::from_durable(config, seed, &durable, LogPosition(0))
    }

    /// Creates a fenced node, for a disk that has lost acknowledged state. The node has no incarnation, sends nothing
    /// to its peers and writes nothing until the operator gives it an empty disk.
    pub fn fenced() -> Self {
        Self { now: Instant::ZERO, role: Role::Fenced { is_reported: false } }
    }

    /// Recovers a node from its durable state. `recovered` is the end of its log. All volatile state starts empty, as
    /// after a crash.
    ///
    /// # Panics
    /// If the durable state has no identity. Such a disk is empty, and the host must decide whether to bootstrap or
    /// join.
    pub fn recover(config: Config, seed: u64, durable: &DurableState, recovered: LogPosition) -> Self {
        Self::from_durable(config, seed, durable, recovered)
    }

    fn from_durable(config: Config, seed: u64, durable: &DurableState, recovered: LogPosition) -> Self {
        let record = durable.identity.as_ref().expect("the durable state must contain an identity");
        let bootstrap = record.bootstrap.clone();
        assert!(
            record.stage != IdentityStage::Bootstrapping || bootstrap.has_member(record.me),
            "a bootstrap member must be listed in the bootstrap configuration"
        );
        let (boot, counters_from) = (Boot(durable.boot.0 + 1), config.counters_from);
        let is_new = durable.boot == Boot(counters_from);
        let incarnation = record.incarnation;
        // Boots that never served acknowledged nothing, so peers need not track their writes.
        let position = if durable.lineage.needs_renewal() { recovered } else { durable.lineage.since };
        let fingerprint = bootstrap.fingerprint();
        let mut cluster = ClusterState::recover(bootstrap, durable.cluster.clone());
        if record.stage != IdentityStage::Joining {
            cluster.offset_epochs(config.epochs_from);
        }
        let recoveries = Recoveries::recover(durable, &config);
        let mut shared = NodeState {
            me: record.me,
            sender: Sender { incarnation, boot, position },
            health: Health::new(record.me, &config, Observations::default()),
            config,
            fingerprint,
            cluster,
            accepted_peers: BTreeMap::new(),
            timestamps: TimestampAllocator::recover(durable.leases),
            clock_skew: ClockSkew::default(),
            reported_trust: None,
            lease: ReadLease::default(),
            timers: Timers::default(),
            rng: rng_stream(seed, incarnation.0, boot.0),
            stores_issued: counters_from,
            store_bytes_waiting: 0,
            // The hash seed is the same on all members and unknown outside the cluster.
            merkle: MerkleHashes::new(fingerprint, is_new),
            clearing: None,
            damaged_partitions: BTreeMap::new(),
            losses: Default::default(),
            next_expiry: NextExpiry::default(),
            to_self: VecDeque::new(),
            local_partitions: LocalPartitions::default(),
            lease_guard: LeaseGuard::new(),
            lease_renewals: LeaseRenewals::default(),
            rebuilds: Rebuilds::default(),
            recoveries,
            restart: Restart::recover(durable),
            stream_windows: StreamWindows::new(),
            unstored_chains: BTreeMap::new(),
            straggler_deadlines: BTreeMap::new(),
            damaged_values: Default::default(),
            last_request_at: None,
            value_waits: Default::default(),
            needs_served_version: true,
        };
        // The first tick, whenever it comes, starts this boot.
        shared.timers.set(IdentityTimer::Introduce, Instant::ZERO);
        if shared.config.repair_interval > Duration::ZERO {
            shared.timers.set(RepairTimer::Round, Instant::ZERO);
        }
        shared.timers.set(MembershipTimer::Probe, Instant::ZERO);
        if shared.config.election_timeout > Duration::ZERO {
            shared.timers.set(ConfigLogTimer::Election, Instant::ZERO);
        }
        if !durable.hints.is_empty() {
            shared.timers.set(HintTimer::Look, Instant::ZERO);
        }
        if !is_new {
            shared.timers.set(ExpiryTimer::Look, Instant::ZERO);
        }
        let data_loss = DataLoss::recover(&mut shared, &durable.lost);
        if data_loss.has_losses() {
            shared.timers.set(LossTimer::Look, Instant::ZERO);
        }
        let rebuild = Rebuild::recover(&shared);
        if rebuild.len() > 0 {
            shared.timers.set(RebuildTimer::Look, Instant::ZERO);
        }
        let cleanup = Cleanup::recover(&shared);
        if cleanup.has_work(&shared) {
            shared.timers.set(CleanupTimer::Look, Instant::ZERO);
        }
        let chain = Chain::recover(&shared, counters_from);
        if chain.has_work() {
            shared.timers.set(ChainTimer::Look, Instant::ZERO);
        }
        let expiry = Expiry::recover(shared.cluster.each_partition().filter(|_| !is_new));
        let protocols = Protocols {
            identity: Identity::recover(durable, recovered),
            configuration: Configuration::default(),
            config_log: Raft::recover(durable, shared.cluster.last_applied(), &shared.recoveries),
            membership: Membership::default(),
            coordinator: Coordinator::new(counters_from),
            replica: Replica::default(),
            hints: Hints::recover(durable, shared.sender.boot),
            repair: Repair::default(),
            rebuild,
            cleanup,
            expiry,
            chain,
            data_loss,
            version_gate: VersionGate::recover(&shared.cluster),
            prefix_check: PrefixCheck::recover(&shared),
            join_contacts: JoinContacts::default(),
            scan_coordinator: ScanCoordinator::default(),
            scan_replica: ScanReplica::default(),
            backfill: IndexBackfill::default(),
            gc: Gc::recover(&shared),
            streams: Streams::recover(&shared),
            value_repair: ValueRepair::default(),
            range_repair: Default::default(),
        };
        protocols.update_timers(&mut shared);
        Self { now: Instant::ZERO, role: Role::Initialized(Box::new(InitializedNode { shared, protocols })) }
    }

    /// Starts from metadata in which `version` has been finalized since bootstrap, so that the cluster serves without an
    /// entry in the log. This is for a host without Raft, and for tests. No disk records it: the host must pass the same
    /// version at every start of every node, from the first on.
    #[must_use]
    pub fn with_bootstrap_version(mut self, version: ClusterVersion) -> Self {
        if let Role::Initialized(node) = &mut self.role {
            node.shared.cluster.assume_finalized(version);
        }
        self.with_disk_version(version)
    }

    /// Sets the cluster version that the disk's format allows, if that is above [`ClusterVersion::OLDEST_SERVED`]. The host
    /// raises an older disk to that version before it starts the node. Report a later raise with
    /// [`crate::Input::DiskVersionRaised`].
    #[must_use]
    pub fn with_disk_version(mut self, version: ClusterVersion) -> Self {
        if let Role::Initialized(node) = &mut self.role {
            node.protocols.version_gate.on_disk_raised(version);
        }
        self
    }

    /// Returns the highest cluster version whose rows this node may store.
    pub fn disk_version(&self) -> ClusterVersion {
        match &self.role {
            Role::Initialized(node) => node.protocols.version_gate.disk_version(),
            Role::Fenced { .. } => ClusterVersion::OLDEST_SERVED,
        }
    }

    /// Returns the version to which the host must raise the disk's format before this node can follow the cluster.
    pub fn wanted_disk_version(&self) -> Option<ClusterVersion> {
        match &self.role {
            Role::Initialized(node) => node.protocols.version_gate.wanted_disk_version(),
            Role::Fenced { .. } => None,
        }
    }

    /// Returns when the host should next deliver [`crate::Input::Tick`]. Early or extra ticks are harmless.
    pub fn next_deadline(&self) -> Option<Instant> {
        match &self.role {
            Role::Initialized(node) => node.shared.timers.next_deadline(),
            Role::Fenced { is_reported } => (!is_reported).then_some(self.now),
        }
    }

    /// Checks all invariants that hold between inputs. Cheap checks already run after every batch; this one
    /// also visits every open request and peer, so a host should call it as often as it can afford.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn check_invariants(&self) {
        if let Role::Initialized(node) = &self.role {
            node.protocols.coordinator.check_all_invariants(&node.shared);
            node.protocols.chain.check_all_invariants();
            node.protocols.identity.scan(&node.shared);
            node.protocols.repair.check_invariants(&node.shared);
            node.protocols.scan_coordinator.check_invariants(&node.shared);
            node.protocols.scan_replica.check_invariants(&node.shared.config.limits);
            node.protocols.gc.check_invariants();
            node.protocols.streams.check_invariants(&node.shared.config.limits);
            node.shared.local_partitions.check_invariants(&node.shared.cluster, node.shared.me);
        }
    }

    /// Returns the node's membership status, which determines whether it may serve.
    pub fn standing(&self) -> IdentityStatus {
        match &self.role {
            Role::Initialized(node) => node.protocols.identity.status(),
            Role::Fenced { .. } => IdentityStatus::Blank(FenceReason::NoIdentity),
        }
    }

    /// Returns the requests that this node serves. A restarted node may serve some before it is a `Member` again.
    pub fn service(&self) -> Service {
        match (&self.role, self.standing()) {
            (_, IdentityStatus::Member) => Service::Full,
            (Role::Initialized(node), IdentityStatus::Returning) => node.shared.restart.limited,
            _ => Service::None,
        }
    }

    /// Returns the members that have not confirmed this node's restart. Empty once it serves all requests.
    pub fn unconfirmed_members(&self) -> Vec<NodeId> {
        match &self.role {
            Role::Initialized(node) => node.protocols.identity.unconfirmed_members(&node.shared).collect(),
            Role::Fenced { .. } => Vec::new(),
        }
    }

    /// Returns whether a write of the peers' log positions is in progress. See [`crate::Input::Stopping`].
    pub fn is_saving_positions(&self) -> bool {
        matches!(&self.role, Role::Initialized(node) if node.protocols.identity.is_saving_positions())
    }

    /// Returns the members that are known to have a full disk, including this node.
    pub fn full_disks(&self) -> Vec<NodeId> {
        match &self.role {
            Role::Initialized(node) => node.shared.health.full_disks().collect(),
            Role::Fenced { .. } => Vec::new(),
        }
    }

    /// Returns what this node knows to stand in the way of writes, for the status.
    pub fn write_limits(&self) -> WriteLimits {
        let Role::Initialized(node) = &self.role else { return WriteLimits::default() };
        let shared = &node.shared;
        let mut limits = WriteLimits {
            full_disks: self.full_disks(),
            broken_disks: shared.health.broken_disks().collect(),
            is_disk_avoided: shared.health.is_disk_avoided(),
            chain_members_min: crate::cluster::chain_members_min(&shared.cluster, shared.config.chain_members_min),
            ..WriteLimits::default()
        };
        for (member, slowness) in shared.health.slow_members() {
            match slowness {
                Slowness::Disk => limits.faulty_disks.push(member),
                Slowness::Link => limits.slow_links.push(member),
                Slowness::Stalls(time) => limits.stalling.push((member, time.as_micros().div_ceil(1_000_000))),
            }
            limits.useless_links.extend(shared.health.is_link_useless(member).then_some(member));
        }
        limits
    }

    /// Returns the members that this node's own requests avoid, for a slow or broken disk, a slow link or their stalls.
    /// Unlike in [`Self::write_limits`], no majority need agree. Some may be listed twice.
    #[inline]
    pub fn avoided_members(&self) -> Vec<NodeId> {
        let Role::Initialized(node) = &self.role else { return Vec::new() };
        node.shared.health.avoided_members().collect()
    }

    /// Returns those of [`Self::avoided_members`] whose disk is broken, or much slower than this node's.
    pub fn faulty_disks(&self) -> Vec<NodeId> {
        let Role::Initialized(node) = &self.role else { return Vec::new() };
        let health = &node.shared.health;
        health
            .avoided_members()
            .filter(|member| health.has_faulty_disk(*member) || !health.can_store(*member))
            .collect()
    }

    /// Returns the storage reads whose request has timed out. The host may fail them instead of executing them.
    pub fn expired_reads(&self) -> Vec<StoreToken> {
        match &self.role {
            Role::Initialized(node) => node.protocols.replica.expired_reads(self.now).collect(),
            Role::Fenced { .. } => Vec::new(),
        }
    }

    /// Returns whether this node is still waiting for a committed change to admit it.
    pub fn is_awaiting_admission(&self) -> bool {
        match &self.role {
            Role::Initialized(node) => node.protocols.identity.is_joining(),
            Role::Fenced { .. } => false,
        }
    }

    /// Returns the members that have not yet durably recorded this node. Its bootstrap completes when there are none.
    pub fn awaited_members(&self) -> Vec<NodeId> {
        match &self.role {
            Role::Initialized(node) => node.protocols.identity.pending_bootstrap_members(&node.shared),
            Role::Fenced { .. } => Vec::new(),
        }
    }

    /// Returns the incarnation and boot that this node sends in its messages, or `None` if it has no identity.
    pub fn sender(&self) -> Option<Sender> {
        match &self.role {
            Role::Initialized(node) => Some(node.shared.sender),
            Role::Fenced { .. } => None,
        }
    }

    /// Returns the cluster metadata in effect on this node (members, replica sets, epochs), or `None` if it has no
    /// identity.
    pub fn cluster(&self) -> Option<&ClusterState> {
        match &self.role {
            Role::Initialized(node) => Some(&node.shared.cluster),
            Role::Fenced { .. } => None,
        }
    }

    /// Returns the current Raft term and leader, as far as this node knows.
    pub fn leader(&self) -> (Term, Option<NodeId>) {
        match &self.role {
            Role::Initialized(node) => node.protocols.config_log.leader(&node.shared),
            Role::Fenced { .. } => (Term(0), None),
        }
    }

    /// Returns the id of this node's last Raft log entry, committed or not, or `None` if it has no identity.
    pub fn last_entry(&self) -> Option<EntryId> {
        match &self.role {
            Role::Initialized(node) => Some(node.protocols.config_log.last_entry()),
            Role::Fenced { .. } => None,
        }
    }

    /// Returns the voters of a change that this node has logged but not applied, or none. Elections already use them.
    pub fn pending_voters(&self) -> Vec<NodeId> {
        match &self.role {
            Role::Initialized(node) => node.protocols.config_log.pending_voters(&node.shared),
            Role::Fenced { .. } => Vec::new(),
        }
    }

    /// Returns whether this node is the Raft leader and another voter could take over. See [`crate::Input::HandOver`].
    pub fn can_transfer_leadership(&self) -> bool {
        match &self.role {
            Role::Initialized(node) => node.protocols.config_log.can_transfer_leadership(&node.shared),
            Role::Fenced { .. } => false,
        }
    }

    /// Returns the members whose [`Config::lease`] or [`Config::election_timeout`] differs from this node's. No read
    /// lease is granted to such a member, or to any member while it is a voter.
    pub fn members_with_other_lease_settings(&self) -> Vec<NodeId> {
        match &self.role {
            Role::Initialized(node) => {
                node.shared.lease_guard.mismatched().filter(|peer| node.shared.cluster.is_member(*peer)).collect()
            }
            Role::Fenced { .. } => Vec::new(),
        }
    }

    /// Returns the highest timestamp that this node's HLC has reached, for oracles and metrics.
    pub fn clock(&self) -> Option<Hlc> {
        match &self.role {
            Role::Initialized(node) => Some(node.shared.timestamps.clock()),
            Role::Fenced { .. } => None,
        }
    }

    /// Changes [`Config::waiting_bytes_max`] at run time. The value must be in that setting's range.
    pub fn set_waiting_bytes_max(&mut self, bytes_max: usize) {
        assert!(
            (1..=1 << 40).contains(&bytes_max),
            "`waiting_bytes_max` must be 1 byte to 1 TiB; the host validates it"
        );
        if let Role::Initialized(node) = &mut self.role {
            node.shared.config.waiting_bytes_max = bytes_max;
        }
    }

    /// Changes [`Config::gc_delay`] at run time.
    pub fn set_gc_delay(&mut self, delay: Duration) {
        if let Role::Initialized(node) = &mut self.role {
            node.shared.config.gc_delay = delay;
            node.protocols.gc.on_delay_changed();
            node.protocols.update_timers(&mut node.shared);
        }
    }

    /// Changes [`Config::limits`] at run time. A host that has loaded a saved node shares their crossings with it again.
    pub fn set_limits(&mut self, limits: Limits) {
        if let Role::Initialized(node) = &mut self.role {
            node.shared.config.limits = limits;
        }
    }

    /// Returns the node's settings, unless it has no identity.
    pub fn config(&self) -> Option<&Config> {
        let Role::Initialized(node) = &self.role else { return None };
        Some(&node.shared.config)
    }

    /// Returns the bytes of keys and values that streams have sent and received since this node started.
    pub fn streamed_bytes(&self) -> (u64, u64) {
        let Role::Initialized(node) = &self.role else { return (0, 0) };
        (node.protocols.streams.source.sent_bytes, node.protocols.streams.target.received_bytes)
    }

    /// Returns how long the oldest expired value has been waiting for its removal, as of each partition's last sweep.
    pub fn expiry_lag(&self) -> Duration {
        let Role::Initialized(node) = &self.role else { return Duration::ZERO };
        node.protocols.expiry.lag()
    }

    /// Returns the keys whose stored value is damaged, and has not been repaired yet.
    pub fn damaged_values(&self) -> impl Iterator<Item = &Key> {
        let node = if let Role::Initialized(node) = &self.role { Some(node) } else { None };
        node.into_iter().flat_map(|node| &node.shared.damaged_values).map(|(_, key)| key)
    }

    /// Returns the progress of tombstone GC.
    pub fn gc_status(&self) -> GcStatus {
        match &self.role {
            Role::Initialized(node) => node.protocols.gc.status(&node.shared),
            Role::Fenced { .. } => GcStatus::default(),
        }
    }

    /// Returns whether a host that can apply backpressure should submit more writes. It turns false well before
    /// [`Config::waiting_bytes_max`] causes `Overloaded` replies.
    pub fn has_capacity(&self) -> bool {
        match &self.role {
            Role::Initialized(node) => node.protocols.coordinator.load(&node.shared).has_capacity(&node.shared.config),
            // Requests are rejected immediately, so none accumulate.
            Role::Fenced { .. } => true,
        }
    }

    /// Returns the replicas that this node holds hints for, each with its number of affected partitions.
    pub fn hints(&self) -> BTreeMap<NodeId, usize> {
        match &self.role {
            Role::Initialized(node) => node.protocols.hints.partitions_by_replica(),
            Role::Fenced { .. } => BTreeMap::new(),
        }
    }

    /// Returns the bytes used by hints, and the start time of the oldest backlog.
    pub fn hint_usage(&self) -> (usize, Option<Hlc>) {
        match &self.role {
            Role::Initialized(node) => node.protocols.hints.usage(),
            Role::Fenced { .. } => (0, None),
        }
    }

    /// Returns the number of partitions whose local replica is out of sync and being rebuilt.
    pub fn rebuilding_partitions(&self) -> usize {
        match &self.role {
            Role::Initialized(node) => node.protocols.rebuild.len() + node.protocols.chain.out_of_sync_partitions(),
            Role::Fenced { .. } => 0,
        }
    }

    /// Returns the partitions that have lost rows, and whose loss has not been written off yet.
    pub fn damaged_partitions(&self) -> impl Iterator<Item = PartitionRef> + '_ {
        let node = if let Role::Initialized(node) = &self.role { Some(node) } else { None };
        node.into_iter().flat_map(|node| node.shared.damaged_partitions.keys().copied())
    }

    /// Returns the rows that this node has lost, and that no other in-sync replica can read either.
    pub fn lost_keys(&self) -> impl Iterator<Item = &crate::types::span::Span> {
        let node = if let Role::Initialized(node) = &self.role { Some(node) } else { None };
        node.into_iter().flat_map(|node| node.shared.losses.spans_without_copy())
    }

    /// Returns the changes that a scan of this node's stored rows of a partition would miss: chain updates that are
    /// still in the chain's log. Each key maps to whether it exists. Call it before the scan, since updates move to the
    /// rows at any time.
    ///
    /// Returns `None` unless this node holds an in-sync replica of the partition.
    pub fn unapplied_keys(&self, group: GroupId, partition: PartitionId) -> Option<BTreeMap<Key, bool>> {
        let Role::Initialized(node) = &self.role else { return None };
        let (shared, partition_ref) = (&node.shared, PartitionRef::new(group, partition));
        let is_in_sync = self.standing() == IdentityStatus::Member
            && shared.cluster.has_partition(group, partition)
            && shared.is_in_sync(partition_ref)
            && !shared.damaged_partitions.contains_key(&partition_ref);
        match is_in_sync {
            true if shared.cluster.is_chain(group) => node.protocols.chain.unapplied_keys(partition_ref),
            true => Some(BTreeMap::new()),
            false => None,
        }
    }

    /// Returns what the node knows about its wall clock at `now`. That changes only with time, with the membership, and
    /// with the inputs that cause a clock notice.
    pub fn clock_status(&self, now: Now) -> ClockStatus {
        let Role::Initialized(node) = &self.role else { return ClockStatus::Unconfirmed };
        node.shared.clock_status(now, node.shared.restart.regional_clock)
    }

    /// Returns how far the chain of `key` is known here to have committed, or `None` if it is not a chain key.
    pub fn chain_position(&self, key: &Key) -> Option<ChainPosition> {
        let Role::Initialized(node) = &self.role else { return None };
        node.protocols.chain.position(&node.shared.cluster, key)
    }

    /// Returns the peers that anti-entropy found to be fully in sync with this node, each with the time of that
    /// comparison.
    pub fn in_sync_peers(&self) -> BTreeMap<NodeId, Instant> {
        match &self.role {
            Role::Initialized(node) => node.protocols.repair.in_sync_peers().clone(),
            Role::Fenced { .. } => BTreeMap::new(),
        }
    }

    /// Returns a partition's in-memory Merkle root and the root recomputed from `rows`, for callers that can read the
    /// disk. Returns `None` while the root is incomplete or a write is in flight.
    pub fn merkle_roots<'a>(
        &self,
        partition: PartitionRef,
        rows: impl Iterator<Item = (&'a Bytes, &'a RowValue)>,
    ) -> Option<(u64, u64)> {
        let Role::Initialized(node) = &self.role else { return None };
        let hashes = &node.shared.merkle;
        // Chain partitions have no Merkle hashes.
        if node.shared.cluster.is_chain(partition.group) {
            return None;
        }
        let root = hashes.settled_root(partition)?;
        Some((root, rows.fold(0, |hash, (key, value)| hash ^ hashes.leaf_and_entry_hash(key, value).1)))
    }

    /// Returns whether background work remains for acknowledged writes: a replica may still turn out to have missed
    /// one, or a chain update has not been applied to the data rows yet.
    pub fn has_background_writes(&self) -> bool {
        match &self.role {
            Role::Initialized(node) => {
                node.protocols.coordinator.has_unacked_writes() || node.protocols.chain.has_unapplied_updates()
            }
            Role::Fenced { .. } => false,
        }
    }

    /// Returns the number of client requests in progress.
    pub fn in_flight(&self) -> usize {
        match &self.role {
            Role::Initialized(node) => {
                let Protocols { coordinator, chain, scan_coordinator, .. } = &node.protocols;
                coordinator.len() + chain.open_requests() + scan_coordinator.len()
            }
            Role::Fenced { .. } => 0,
        }
    }
}

/// Returns a separate RNG stream for each incarnation and boot, so that a recovered node does not repeat earlier random
/// values.
fn rng_stream(seed: u64, incarnation: u64, boot: u64) -> ChaCha8Rng {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(incarnation ^ boot.rotate_left(32));
    rng
}
