//! The host's interface to a node: constructors, the input handler and read-only queries.

use crate::cluster::ClusterState;
use crate::io::effect::{BlankReason, Effects, IdentityNotice, Unavailable};
use crate::io::input::Input;
use crate::io::message::Sender;
use crate::io::storage_op::{DurableState, IdentityRecord, IdentityStage, Leases};
use crate::io::timers::{
    ChainTimer, ConfigLogTimer, ExpiryTimer, HintTimer, IdentityTimer, LossTimer, MembershipTimer, RefillTimer,
    RepairTimer, Timers, VacateTimer,
};
use crate::protocol::anti_entropy::Repair;
use crate::protocol::chain::Chain;
use crate::protocol::cleanup::Vacate;
use crate::protocol::config_apply::Configuration;
use crate::protocol::coordinator::Coordinator;
use crate::protocol::data_loss::Losses;
use crate::protocol::hints::Hints;
use crate::protocol::identity::{Identity, Standing};
use crate::protocol::raft::ConfigLog;
use crate::protocol::rebuild::Refill;
use crate::protocol::replica::Replica;
use crate::protocol::swim::Membership;
use crate::protocol::ttl::Expiry;
use crate::router::Protocols;
use crate::state::clock_skew::Walls;
use crate::state::context::{Context, NodeState};
use crate::state::lease_guard::LeaseGuard;
use crate::state::merkle::Hashes;
use crate::state::next_expiry::FirstEnds;
use crate::state::reachability::Liveness;
use crate::state::read_lease::Lease;
use crate::state::timestamps::Stamps;
use crate::types::config::{Config, Founding};
use crate::types::id::{Boot, EntryId, GroupId, Incarnation, Key, LogPosition, NodeId, PartitionId, Term};
use crate::types::row::RowValue;
use crate::types::time::{Duration, Instant, Now};
use crate::types::version::Hlc;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

/// A cluster node, which may be serving, joining or fenced. [`Node::handle`] is the only way to change it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Node {
    now: Instant,
    role: Role,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Role {
    /// Fenced without an identity, because its disk cannot be trusted. It rejects every client request.
    ShutOut { told: bool },
    /// A node with an identity.
    Named(Box<Named>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Named {
    shared: NodeState,
    protocols: Protocols,
    /// Last, so that node recordings without it still open.
    #[serde(default, deserialize_with = "LeaseGuard::deserialize_if_present")]
    lease_guard: LeaseGuard,
}

impl Node {
    /// Creates a bootstrap member of a new cluster, on an empty disk. It starts serving once every member has durably
    /// recorded it. `seed` determines all its random choices.
    ///
    /// # Panics
    /// If the bootstrap configuration does not list `me`. The host must validate its configuration first.
    pub fn found(me: NodeId, founding: Founding, config: Config, seed: u64) -> Self {
        let incarnation = Incarnation(stream(seed, 0, 0).next_u64().max(1));
        Self::begun(IdentityRecord { me, incarnation, founding, stage: IdentityStage::Founding }, config, seed)
    }

    /// Creates a node that joins a running cluster on an empty disk, either as a new member or after losing its disk.
    /// It generates an incarnation and requests admission, and does not serve until a committed change admits it.
    /// `seed` must differ from that of every earlier incarnation.
    pub fn blank(me: NodeId, founding: Founding, config: Config, seed: u64) -> Self {
        let incarnation = Incarnation(stream(seed, u64::MAX, 0).next_u64().max(1));
        Self::begun(IdentityRecord { me, incarnation, founding, stage: IdentityStage::Joining }, config, seed)
    }

    fn begun(identity: IdentityRecord, config: Config, seed: u64) -> Self {
        let boot = Boot(config.counters_from);
        let leases = Leases { sequence: config.counters_from, ..Leases::default() };
        let durable = DurableState { identity: Some(identity), boot, leases, ..DurableState::default() };
        Self::named(config, seed, &durable, LogPosition(0))
    }

    /// Creates a fenced node, for a disk that has lost acknowledged state. The node has no incarnation, sends nothing
    /// to its peers and writes nothing until the operator gives it an empty disk.
    pub fn shut_out() -> Self {
        Self { now: Instant::ZERO, role: Role::ShutOut { told: false } }
    }

    /// Recovers a node from its durable state. `recovered` is the end of its log. All volatile state starts empty, as
    /// after a crash.
    ///
    /// # Panics
    /// If the durable state has no identity. Such a disk is empty, and the host must decide whether to bootstrap or
    /// join.
    pub fn recover(config: Config, seed: u64, durable: &DurableState, recovered: LogPosition) -> Self {
        Self::named(config, seed, durable, recovered)
    }

    fn named(config: Config, seed: u64, durable: &DurableState, recovered: LogPosition) -> Self {
        let record = durable.identity.as_ref().expect("the durable state must contain an identity");
        let founding = record.founding.clone();
        assert!(
            record.stage != IdentityStage::Founding || founding.names(record.me),
            "a bootstrap member must be listed in the bootstrap configuration"
        );
        let (boot, counters_from) = (Boot(durable.boot.0 + 1), config.counters_from);
        let is_new = durable.boot == Boot(counters_from);
        let incarnation = record.incarnation;
        // Boots that never served acknowledged nothing, so peers need not track their writes.
        let position = if durable.lineage.is_over() { recovered } else { durable.lineage.since };
        let fingerprint = founding.fingerprint();
        let mut cluster = ClusterState::recover(founding, durable.cluster.clone());
        if record.stage != IdentityStage::Joining {
            cluster.age(config.epochs_from);
        }
        let mut shared = NodeState {
            me: record.me,
            sender: Sender { incarnation, boot, position },
            config,
            fingerprint,
            cluster,
            accepted: BTreeMap::new(),
            stamps: Stamps::recover(durable.leases),
            walls: Walls::default(),
            trust_told: None,
            liveness: Liveness::default(),
            lease: Lease::default(),
            timers: Timers::default(),
            rng: stream(seed, incarnation.0, boot.0),
            stores_issued: counters_from,
            store_bytes_waiting: 0,
            // The hash seed is the same on all members and unknown outside the cluster.
            hashes: Hashes::new(fingerprint, is_new),
            clearing: None,
            lost: BTreeMap::new(),
            first_ends: FirstEnds::default(),
            to_self: VecDeque::new(),
        };
        // The first tick, whenever it comes, starts this boot.
        shared.timers.set(IdentityTimer::Introduce, Instant::ZERO);
        if shared.config.repair_interval > Duration::ZERO {
            shared.timers.set(RepairTimer::Round, Instant::ZERO);
        }
        if shared.config.probe_interval > Duration::ZERO {
            shared.timers.set(MembershipTimer::Probe, Instant::ZERO);
        }
        if shared.config.election_timeout > Duration::ZERO {
            shared.timers.set(ConfigLogTimer::Election, Instant::ZERO);
        }
        if !durable.hints.is_empty() {
            shared.timers.set(HintTimer::Look, Instant::ZERO);
        }
        if !is_new {
            shared.timers.set(ExpiryTimer::Look, Instant::ZERO);
        }
        let losses = Losses::recover(&mut shared, &durable.lost);
        if losses.has_some() {
            shared.timers.set(LossTimer::Look, Instant::ZERO);
        }
        let refill = Refill::recover(&shared);
        if refill.len() > 0 {
            shared.timers.set(RefillTimer::Look, Instant::ZERO);
        }
        let vacate = Vacate::recover(&shared);
        if vacate.has_work(&shared) {
            shared.timers.set(VacateTimer::Look, Instant::ZERO);
        }
        let chain = Chain::recover(&shared, counters_from);
        if chain.has_work() {
            shared.timers.set(ChainTimer::Look, Instant::ZERO);
        }
        let expiry = Expiry::recover(shared.cluster.places().filter(|_| !is_new));
        let protocols = Protocols {
            identity: Identity::recover(durable, recovered),
            configuration: Configuration::default(),
            config_log: ConfigLog::recover(durable, shared.cluster.last_read()),
            membership: Membership::default(),
            coordinator: Coordinator::new(counters_from),
            replica: Replica::default(),
            hints: Hints::recover(durable, shared.sender.boot),
            repair: Repair::default(),
            refill,
            vacate,
            expiry,
            chain,
            losses,
        };
        Self {
            now: Instant::ZERO,
            role: Role::Named(Box::new(Named { shared, protocols, lease_guard: LeaseGuard::new() })),
        }
    }

    /// Handles one input at time `now` and appends the resulting effects to `effects`.
    ///
    /// # Panics
    /// If monotonic time goes backwards or an invariant of the node is violated, since continuing would be unsafe.
    pub fn handle(&mut self, now: Now, input: Input, effects: &mut Effects) {
        assert!(now.monotonic >= self.now, "monotonic time must not go backwards");
        self.now = now.monotonic;
        match &mut self.role {
            Role::Named(named) => named.handle(now, input, effects),
            Role::ShutOut { told } => blank(told, input, effects),
        }
    }

    /// Returns when the host should next deliver [`Input::Tick`]. Early or extra ticks are harmless.
    pub fn next_deadline(&self) -> Option<Instant> {
        match &self.role {
            Role::Named(named) => named.shared.timers.next_deadline(),
            Role::ShutOut { told } => (!told).then_some(self.now),
        }
    }

    /// Checks all invariants that hold between inputs. Constant-time checks already run after every input; this one
    /// also visits every open request and peer, so a host should call it as often as it can afford.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn check_invariants(&self) {
        if let Role::Named(named) = &self.role {
            named.protocols.coordinator.scan(&named.shared);
            named.protocols.chain.scan();
            named.protocols.identity.scan(&named.shared);
            named.protocols.repair.scan(&named.shared);
        }
    }

    /// Returns the node's membership status, which determines whether it may serve.
    pub fn standing(&self) -> Standing {
        match &self.role {
            Role::Named(named) => named.protocols.identity.standing(),
            Role::ShutOut { .. } => Standing::Blank(BlankReason::NoIdentity),
        }
    }

    /// Returns whether this node is still waiting for a committed change to admit it.
    pub fn asks_in(&self) -> bool {
        match &self.role {
            Role::Named(named) => named.protocols.identity.asks_in(),
            Role::ShutOut { .. } => false,
        }
    }

    /// Returns the members that have not yet durably recorded this node. Its bootstrap completes when there are none.
    pub fn awaited(&self) -> Vec<NodeId> {
        match &self.role {
            Role::Named(named) => named.protocols.identity.awaited(&named.shared),
            Role::ShutOut { .. } => Vec::new(),
        }
    }

    /// Returns the incarnation and boot that this node sends in its messages, or `None` if it has no identity.
    pub fn sender(&self) -> Option<Sender> {
        match &self.role {
            Role::Named(named) => Some(named.shared.sender),
            Role::ShutOut { .. } => None,
        }
    }

    /// Returns the cluster metadata in effect on this node (members, replica sets, epochs), or `None` if it has no
    /// identity.
    pub fn cluster(&self) -> Option<&ClusterState> {
        match &self.role {
            Role::Named(named) => Some(&named.shared.cluster),
            Role::ShutOut { .. } => None,
        }
    }

    /// Returns the current Raft term and leader, as far as this node knows.
    pub fn leader(&self) -> (Term, Option<NodeId>) {
        match &self.role {
            Role::Named(named) => named.protocols.config_log.leader(&named.shared),
            Role::ShutOut { .. } => (Term(0), None),
        }
    }

    /// Returns the id of this node's last Raft log entry, committed or not, or `None` if it has no identity.
    pub fn last_entry(&self) -> Option<EntryId> {
        match &self.role {
            Role::Named(named) => Some(named.protocols.config_log.last_entry()),
            Role::ShutOut { .. } => None,
        }
    }

    /// Returns whether this node is the Raft leader and another voter could take over. See [`Input::HandOver`].
    pub fn leads_others(&self) -> bool {
        match &self.role {
            Role::Named(named) => named.protocols.config_log.leads_others(&named.shared),
            Role::ShutOut { .. } => false,
        }
    }

    /// Returns the members whose [`Config::lease`] or [`Config::election_timeout`] differs from this node's, or that
    /// run release 0.1.0. No read lease is granted to such a member, or to any member while it is a voter.
    pub fn members_with_other_lease_settings(&self) -> Vec<NodeId> {
        match &self.role {
            Role::Named(named) => {
                named.lease_guard.mismatched().filter(|peer| named.shared.cluster.names(*peer)).collect()
            }
            Role::ShutOut { .. } => Vec::new(),
        }
    }

    /// Returns the highest timestamp that this node's HLC has reached, for oracles and metrics.
    pub fn clock(&self) -> Option<Hlc> {
        match &self.role {
            Role::Named(named) => Some(named.shared.stamps.clock()),
            Role::ShutOut { .. } => None,
        }
    }

    /// Changes [`Config::waiting_bytes_max`] at run time. The value must be in that setting's range.
    pub fn set_waiting_bytes_max(&mut self, bytes_max: usize) {
        assert!(
            (1..=1 << 40).contains(&bytes_max),
            "`waiting_bytes_max` must be 1 byte to 1 TiB; the host validates it"
        );
        if let Role::Named(named) = &mut self.role {
            named.shared.config.waiting_bytes_max = bytes_max;
        }
    }

    /// Returns whether a host that can apply backpressure should submit more writes. It turns false well before
    /// [`Config::waiting_bytes_max`] causes `Overloaded` replies.
    pub fn has_room(&self) -> bool {
        match &self.role {
            Role::Named(named) => named.protocols.coordinator.load(&named.shared).has_room(&named.shared.config),
            // Requests are rejected immediately, so none accumulate.
            Role::ShutOut { .. } => true,
        }
    }

    /// Returns the replicas that this node holds hints for, each with its number of affected partitions.
    pub fn hints(&self) -> BTreeMap<NodeId, usize> {
        match &self.role {
            Role::Named(named) => named.protocols.hints.waiting(),
            Role::ShutOut { .. } => BTreeMap::new(),
        }
    }

    /// Returns the bytes used by hints, and the start time of the oldest backlog.
    pub fn hint_room(&self) -> (usize, Option<Hlc>) {
        match &self.role {
            Role::Named(named) => named.protocols.hints.room(),
            Role::ShutOut { .. } => (0, None),
        }
    }

    /// Returns the number of partitions whose local replica is out of sync and being rebuilt.
    pub fn refilling(&self) -> usize {
        match &self.role {
            Role::Named(named) => named.protocols.refill.len() + named.protocols.chain.out(),
            Role::ShutOut { .. } => 0,
        }
    }

    /// Returns the partitions that had lost rows when the disk was opened, and whose loss has not been written off yet.
    pub fn lost(&self) -> impl Iterator<Item = (GroupId, PartitionId)> + '_ {
        let named = if let Role::Named(named) = &self.role { Some(named) } else { None };
        named.into_iter().flat_map(|named| named.shared.lost.keys().copied())
    }

    /// Returns the changes that a scan of this node's stored rows of a partition would miss: chain updates that are
    /// still in the chain's log. Each key maps to whether it exists. Call it before the scan, since updates move to the
    /// rows at any time.
    ///
    /// Returns `None` unless this node holds an in-sync replica of the partition.
    pub fn unapplied_keys(&self, group: GroupId, partition: PartitionId) -> Option<BTreeMap<Key, bool>> {
        let Role::Named(named) = &self.role else { return None };
        let (shared, place) = (&named.shared, (group, partition));
        let is_in_sync = self.standing() == Standing::Member
            && shared.cluster.could_name(group, partition)
            && shared
                .cluster
                .replicas(group, partition)
                .old_homes()
                .any(|replica| replica.node == shared.me && replica.counted)
            && !shared.lost.contains_key(&place);
        match is_in_sync {
            true if shared.cluster.is_chain(group) => named.protocols.chain.unapplied_keys(place),
            true => Some(BTreeMap::new()),
            false => None,
        }
    }

    /// Returns the peers that anti-entropy found to be fully in sync with this node, each with the time of that
    /// comparison.
    pub fn equal(&self) -> BTreeMap<NodeId, Instant> {
        match &self.role {
            Role::Named(named) => named.protocols.repair.equal().clone(),
            Role::ShutOut { .. } => BTreeMap::new(),
        }
    }

    /// Returns a partition's in-memory Merkle root and the root recomputed from `rows`, for callers that can read the
    /// disk. Returns `None` while the root is incomplete or a write is in flight.
    pub fn sums<'a>(
        &self,
        place: (GroupId, PartitionId),
        rows: impl Iterator<Item = (&'a Bytes, &'a RowValue)>,
    ) -> Option<(u64, u64)> {
        let Role::Named(named) = &self.role else { return None };
        let hashes = &named.shared.hashes;
        // Chain partitions have no Merkle hashes.
        if named.shared.cluster.is_chain(place.0) {
            return None;
        }
        let root = hashes.settled_root(place)?;
        Some((root, rows.fold(0, |sum, (key, value)| sum ^ hashes.number(key, value).1)))
    }

    /// Returns whether background work remains for acknowledged writes: a replica may still turn out to have missed
    /// one, or a chain update has not been applied to the data rows yet.
    pub fn is_trailing(&self) -> bool {
        match &self.role {
            Role::Named(named) => named.protocols.coordinator.is_trailing() || named.protocols.chain.is_settling(),
            Role::ShutOut { .. } => false,
        }
    }

    /// Returns the number of client requests in progress.
    pub fn in_flight(&self) -> usize {
        match &self.role {
            Role::Named(named) => named.protocols.coordinator.len() + named.protocols.chain.open_requests(),
            Role::ShutOut { .. } => 0,
        }
    }
}

/// Returns a separate RNG stream for each incarnation and boot, so that a recovered node does not repeat earlier random
/// values.
fn stream(seed: u64, incarnation: u64, boot: u64) -> ChaCha8Rng {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(incarnation ^ boot.rotate_left(32));
    rng
}

fn blank(told: &mut bool, input: Input, effects: &mut Effects) {
    if !core::mem::replace(told, true) {
        effects.push(crate::Effect::Notice(IdentityNotice::Blank(BlankReason::NoIdentity).into()));
    }
    if let Input::Client { call, .. } = input {
        let outcome = crate::io::effect::Outcome::Unavailable(Unavailable::Blank);
        let response = crate::io::effect::ClientResponse::of(outcome, Default::default());
        effects.push(crate::Effect::Reply { call, response });
    }
}

impl Named {
    fn handle(&mut self, now: Now, input: Input, effects: &mut Effects) {
        let Self { shared, protocols, lease_guard } = self;
        shared.stamps.look_at_wall(now, &shared.config);
        shared.walls.begin(now);
        let concerns_identity = Identity::is_concerned_by(&input);
        let cx = &mut Context { now, shared, lease_guard, effects };
        protocols.on_input(cx, input);
        // Handle messages to this node itself within the same input.
        while let Some(said) = cx.shared.to_self.pop_front() {
            protocols.on_said(cx, said);
        }
        // The identity tables are the largest part of a node in a big cluster, and no other input affects their
        // invariants.
        if concerns_identity {
            protocols.identity.invariants(shared);
        }
        protocols.configuration.invariants(shared);
        protocols.config_log.invariants();
        protocols.membership.invariants(shared);
        protocols.coordinator.invariants(shared);
        protocols.replica.invariants(shared);
        protocols.hints.invariants(shared);
        protocols.refill.invariants(shared);
        protocols.vacate.invariants(shared);
        protocols.losses.invariants(shared);
        protocols.chain.invariants(shared);
        shared.stamps.invariants();
    }
}
