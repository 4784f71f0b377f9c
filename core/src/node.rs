//! One member of the cluster as its host sees it: how it begins, the one way to change it, and what it can be asked.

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

/// One member of the cluster, or a node that stays out. [`Node::handle`] is the only way to change it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Node {
    now: Instant,
    role: Role,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Role {
    /// Shut out: its disk cannot be trusted, so it has no life. It says so to whoever asks.
    ShutOut { told: bool },
    /// With one.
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
    /// A member named by the founding record of a new cluster, on an empty disk. It counts once every member has
    /// remembered it. `seed` feeds every random choice it will ever make.
    ///
    /// # Panics
    /// When the founding record does not name `me`: the host checks its configuration first.
    pub fn found(me: NodeId, founding: Founding, config: Config, seed: u64) -> Self {
        let incarnation = Incarnation(stream(seed, 0, 0).next_u64().max(1));
        Self::begun(IdentityRecord { me, incarnation, founding, stage: IdentityStage::Founding }, config, seed)
    }

    /// A node on an empty disk that founds nothing: new to a running cluster, or back without its disk. It draws a life
    /// and asks to be let in with it; until a committed change says so it counts for nothing. `seed` must be another
    /// than that of any life before.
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

    /// A node whose disk cannot be trusted: acknowledged state is lost. It has no life, says nothing to its peers and
    /// writes nothing, until its operator has given it an empty disk.
    pub fn shut_out() -> Self {
        Self { now: Instant::ZERO, role: Role::ShutOut { told: false } }
    }

    /// A node as its durable state left it. `recovered` is where its log ends. Volatile state starts empty: that is what
    /// a crash is.
    ///
    /// # Panics
    /// When the durable state holds no identity: such a disk is empty, and the host knows whether to found.
    pub fn recover(config: Config, seed: u64, durable: &DurableState, recovered: LogPosition) -> Self {
        Self::named(config, seed, durable, recovered)
    }

    fn named(config: Config, seed: u64, durable: &DurableState, recovered: LogPosition) -> Self {
        let record = durable.identity.as_ref().expect("a named node has an identity");
        let founding = record.founding.clone();
        assert!(record.stage != IdentityStage::Founding || founding.names(record.me), "founders are named");
        let (boot, counters_from) = (Boot(durable.boot.0 + 1), config.counters_from);
        let is_new = durable.boot == Boot(counters_from);
        let incarnation = record.incarnation;
        // What boots have written that never counted is no promise, so peers need not remember it.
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
            // The seed is the same for all members, and not known outside.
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

    /// Takes one input at time `now` and appends what must happen next to `effects`.
    ///
    /// # Panics
    /// When monotonic time runs backwards, or when an invariant of the node is broken: then going on would do harm.
    pub fn handle(&mut self, now: Now, input: Input, effects: &mut Effects) {
        assert!(now.monotonic >= self.now, "monotonic time never runs backwards");
        self.now = now.monotonic;
        match &mut self.role {
            Role::Named(named) => named.handle(now, input, effects),
            Role::ShutOut { told } => blank(told, input, effects),
        }
    }

    /// When the host should next pass [`Input::Tick`]; earlier or extra ticks are harmless.
    pub fn next_deadline(&self) -> Option<Instant> {
        match &self.role {
            Role::Named(named) => named.shared.timers.next_deadline(),
            Role::ShutOut { told } => (!told).then_some(self.now),
        }
    }

    /// Checks everything that must be true between two inputs. What costs the same however much is going on is checked
    /// after every input anyway; this also looks at every open request and peer, so a host calls it as often as it can
    /// afford.
    ///
    /// # Panics
    /// When something is not true.
    pub fn check_invariants(&self) {
        if let Role::Named(named) = &self.role {
            named.protocols.coordinator.scan(&named.shared);
            named.protocols.chain.scan();
            named.protocols.identity.scan(&named.shared);
            named.protocols.repair.scan(&named.shared);
        }
    }

    /// What this node may do.
    pub fn standing(&self) -> Standing {
        match &self.role {
            Role::Named(named) => named.protocols.identity.standing(),
            Role::ShutOut { .. } => Standing::Blank(BlankReason::NoIdentity),
        }
    }

    /// Whether no change has let this node in yet.
    pub fn asks_in(&self) -> bool {
        match &self.role {
            Role::Named(named) => named.protocols.identity.asks_in(),
            Role::ShutOut { .. } => false,
        }
    }

    /// Whom the founding of this node waits for: every member must have remembered it once.
    pub fn awaited(&self) -> Vec<NodeId> {
        match &self.role {
            Role::Named(named) => named.protocols.identity.awaited(&named.shared),
            Role::ShutOut { .. } => Vec::new(),
        }
    }

    /// The life and boot that this node speaks as; `None` for a node without identity.
    pub fn sender(&self) -> Option<Sender> {
        match &self.role {
            Role::Named(named) => Some(named.shared.sender),
            Role::ShutOut { .. } => None,
        }
    }

    /// What this node acts under: members, homes, epochs; `None` for a node that is shut out.
    pub fn cluster(&self) -> Option<&ClusterState> {
        match &self.role {
            Role::Named(named) => Some(&named.shared.cluster),
            Role::ShutOut { .. } => None,
        }
    }

    /// Who leads the configuration log, as far as this node knows, and since which election.
    pub fn leader(&self) -> (Term, Option<NodeId>) {
        match &self.role {
            Role::Named(named) => named.protocols.config_log.leader(&named.shared),
            Role::ShutOut { .. } => (Term(0), None),
        }
    }

    /// The last entry that this node has of the configuration log, decided or not; `None` for a node that is shut out.
    pub fn last_entry(&self) -> Option<EntryId> {
        match &self.role {
            Role::Named(named) => Some(named.protocols.config_log.last_entry()),
            Role::ShutOut { .. } => None,
        }
    }

    /// Whether this node leads the configuration log and others could: see [`Input::HandOver`].
    pub fn leads_others(&self) -> bool {
        match &self.role {
            Role::Named(named) => named.protocols.config_log.leads_others(&named.shared),
            Role::ShutOut { .. } => false,
        }
    }

    /// Members whose [`Config::lease`] or [`Config::election_timeout`] differs from this node's, or that run release
    /// 0.1.0. No read lease is granted to such a member, or to any member while it is a voter.
    pub fn members_with_other_lease_settings(&self) -> Vec<NodeId> {
        match &self.role {
            Role::Named(named) => {
                named.lease_guard.mismatched().filter(|peer| named.shared.cluster.names(*peer)).collect()
            }
            Role::ShutOut { .. } => Vec::new(),
        }
    }

    /// The largest stamp that this node's clock has shown, for oracles and metrics.
    pub fn clock(&self) -> Option<Hlc> {
        match &self.role {
            Role::Named(named) => Some(named.shared.stamps.clock()),
            Role::ShutOut { .. } => None,
        }
    }

    /// From now on so many bytes of writes may wait here: see [`Config::waiting_bytes_max`], whose range it keeps.
    pub fn set_waiting_bytes_max(&mut self, bytes_max: usize) {
        assert!((1..=1 << 40).contains(&bytes_max), "the host has checked its configuration");
        if let Role::Named(named) = &mut self.role {
            named.shared.config.waiting_bytes_max = bytes_max;
        }
    }

    /// Whether a host that can hold its clients back should bring more writes: long before anybody is answered
    /// `Overloaded` for [`Config::waiting_bytes_max`].
    pub fn has_room(&self) -> bool {
        match &self.role {
            Role::Named(named) => named.protocols.coordinator.load(&named.shared).has_room(&named.shared.config),
            // They are refused at once.
            Role::ShutOut { .. } => true,
        }
    }

    /// Homes that have missed something which this node keeps for them, and of how many partitions.
    pub fn hints(&self) -> BTreeMap<NodeId, usize> {
        match &self.role {
            Role::Named(named) => named.protocols.hints.waiting(),
            Role::ShutOut { .. } => BTreeMap::new(),
        }
    }

    /// Bytes of what is kept for them, and since when the one waits that has waited longest.
    pub fn hint_room(&self) -> (usize, Option<Hlc>) {
        match &self.role {
            Role::Named(named) => named.protocols.hints.room(),
            Role::ShutOut { .. } => (0, None),
        }
    }

    /// Partitions whose copy here does not count yet: it was lost, and is being brought back.
    pub fn refilling(&self) -> usize {
        match &self.role {
            Role::Named(named) => named.protocols.refill.len() + named.protocols.chain.out(),
            Role::ShutOut { .. } => 0,
        }
    }

    /// Partitions of which this disk had lost something when it was opened, and which it still refuses.
    pub fn lost(&self) -> impl Iterator<Item = (GroupId, PartitionId)> + '_ {
        let named = if let Role::Named(named) = &self.role { Some(named) } else { None };
        named.into_iter().flat_map(|named| named.shared.lost.keys().copied())
    }

    /// The changes that a scan of this node's stored rows of a partition would miss: chain updates that are still in the
    /// chain's log. Each key maps to whether it exists. Call it before the scan, since updates move to the rows at any time.
    ///
    /// `None` unless this node holds an in-sync replica of the partition.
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

    /// Homes with which this node was found to hold the same of everything, and when that was.
    pub fn equal(&self) -> BTreeMap<NodeId, Instant> {
        match &self.role {
            Role::Named(named) => named.protocols.repair.equal().clone(),
            Role::ShutOut { .. } => BTreeMap::new(),
        }
    }

    /// What this node says that it holds of a partition, and what these rows of it come to; absent while that is not settled.
    /// For whoever knows the disk.
    pub fn sums<'a>(
        &self,
        place: (GroupId, PartitionId),
        rows: impl Iterator<Item = (&'a Bytes, &'a RowValue)>,
    ) -> Option<(u64, u64)> {
        let Role::Named(named) = &self.role else { return None };
        let hashes = &named.shared.hashes;
        // Chains compare nothing.
        if named.shared.cluster.is_chain(place.0) {
            return None;
        }
        let root = hashes.settled_root(place)?;
        Some((root, rows.fold(0, |sum, (key, value)| sum ^ hashes.number(key, value).1)))
    }

    /// Whether some home may yet turn out to have missed a write that was answered here, or what a chain has ordered is not among
    /// the data yet.
    pub fn is_trailing(&self) -> bool {
        match &self.role {
            Role::Named(named) => named.protocols.coordinator.is_trailing() || named.protocols.chain.is_settling(),
            Role::ShutOut { .. } => false,
        }
    }

    /// Client requests that this node works on.
    pub fn in_flight(&self) -> usize {
        match &self.role {
            Role::Named(named) => named.protocols.coordinator.len() + named.protocols.chain.open_requests(),
            Role::ShutOut { .. } => 0,
        }
    }
}

/// A generator of its own for each life and boot, so that a recovered node does not redraw its past.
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
        // What we said to ourselves is heard before the input ends.
        while let Some(said) = cx.shared.to_self.pop_front() {
            protocols.on_said(cx, said);
        }
        // In a large cluster its tables are the largest part of a node, and no other input changes what it asserts.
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
