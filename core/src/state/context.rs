//! Node state shared by all protocols, and the [`Context`] through which they access it and emit effects.

use crate::cluster::{ClusterState, ClusterVersion, PartitionConfig};
use crate::io::effect::{ClientResponse, Effect, Effects, Notice};
use crate::io::message::{Body, LinkMessage, Message, ReplicaRequest, Sender, Shipment};
use crate::io::storage_op::{Fact, Step, StoreOp, StoreOutcome};
use crate::io::timers::{Timer, Timers};
use crate::state::clock_skew::ClockSkew;
use crate::state::health::send_queues::ReadId;
use crate::state::health::{Health, faulty_disks};
use crate::state::history::{History, Recoveries};
use crate::state::lease_guard::LeaseGuard;
use crate::state::local_partitions::LocalPartitions;
use crate::state::merkle::MerkleHashes;
use crate::state::next_expiry::NextExpiry;
use crate::state::read_lease::{LeaseRenewals, ReadLease};
use crate::state::rebuilds::Rebuilds;
use crate::state::restart::Restart;
use crate::state::stragglers::StragglerDeadlines;
use crate::state::timestamps::TimestampAllocator;
use crate::state::window::{Link, StreamWindows};
use crate::types::config::Config;
use crate::types::coverage::CoveragePoint;
use crate::types::id::{
    Boot, CallId, Epoch, Incarnation, Key, LogPosition, NodeId, Owner, PartitionId, PartitionRef, RequestId, StoreToken,
};
use crate::types::non_empty::NonEmpty;
use crate::types::time::{Duration, Instant, Now};
use crate::types::version::{Actor, Hlc, Version};
use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use rand_chacha::ChaCha8Rng;
use rand_core::Rng;
use serde::{Deserialize, Serialize};

/// A smaller value costs little more than the question whether it has arrived.
const COSTLY_VALUE_BYTES_MIN: usize = 1 << 10;

/// Shared state that persists between inputs. Every protocol borrows it through [`Context`].
#[derive(Clone, Debug)]
pub(crate) struct NodeState {
    pub(crate) me: NodeId,
    pub(crate) sender: Sender,
    pub(crate) config: Config,
    /// The cluster metadata in effect on this node: members, replica sets and epochs.
    pub(crate) cluster: ClusterState,
    /// Fingerprint of the bootstrap configuration, sent in every introduction. Cached because computing it reads all
    /// members.
    pub(crate) fingerprint: u64,
    /// The incarnation and boot of each peer whose messages are accepted. Written by the identity protocol, read by the
    /// others.
    pub(crate) accepted_peers: BTreeMap<NodeId, (Incarnation, Boot)>,
    pub(crate) timestamps: TimestampAllocator,
    pub(crate) clock_skew: ClockSkew,
    /// The wall-clock trust status last reported to the host, if any.
    pub(crate) reported_trust: Option<bool>,
    pub(crate) health: Health,
    /// The read lease under which this node serves chain reads.
    pub(crate) lease: ReadLease,
    pub(crate) timers: Timers,
    pub(crate) rng: ChaCha8Rng,
    pub(crate) stores_issued: u64,
    /// Bytes of writes issued to storage and not yet completed. Updated by the replica, read by the coordinator's
    /// admission control.
    pub(crate) store_bytes_waiting: usize,
    /// Merkle hashes of this node's data.
    pub(crate) merkle: MerkleHashes,
    /// The partition whose old copy storage is deleting. Its remaining rows must not be read.
    pub(crate) clearing: Option<PartitionRef>,
    /// Partitions that have lost rows on this disk, each with the generation of the affected copy.
    pub(crate) damaged_partitions: BTreeMap<PartitionRef, Epoch>,
    pub(crate) losses: super::losses::Losses,
    /// The earliest expiry time in each partition.
    pub(crate) next_expiry: NextExpiry,
    /// Messages from this node to itself. They are handled at the end of the current input and never reach the network.
    /// A direct call would reorder the effects and their storage tokens, and recordings would no longer replay.
    pub(crate) to_self: VecDeque<ToSelf>,
    pub(crate) local_partitions: LocalPartitions,
    pub(crate) lease_guard: LeaseGuard,
    pub(crate) lease_renewals: LeaseRenewals,
    pub(crate) rebuilds: Rebuilds,
    pub(crate) recoveries: Recoveries,
    pub(crate) restart: Restart,
    pub(crate) stream_windows: StreamWindows,
    /// See `protocol/chain/faulty_disk.rs`.
    pub(crate) unstored_chains: BTreeMap<PartitionRef, PartitionConfig>,
    pub(crate) straggler_deadlines: StragglerDeadlines,
    /// The keys whose stored value awaits `protocol/value_repair.rs`.
    pub(crate) damaged_values: BTreeSet<(PartitionRef, Key)>,
    pub(crate) value_waits: super::value_waits::ValueWaits,
    /// False only in a node that release 0.5.0 or an earlier one has recorded, which served at every cluster version.
    pub(crate) needs_served_version: bool,
    /// When this node last coordinated or served a client's request.
    pub(crate) last_request_at: Option<Instant>,
}

impl NodeState {
    /// Moves the repair of a key forward, if its value is damaged, because a request needs it.
    #[inline]
    pub(crate) fn on_key_requested(&mut self, partition: PartitionRef, key: &Key) {
        if !self.damaged_values.is_empty() && self.damaged_values.contains(&(partition, key.clone())) {
            self.value_waits.request((partition, key.clone()));
        }
    }

    /// Returns whether an epoch is in the same history of the configuration log as the applied changes.
    pub(crate) fn is_own_history(&self, epoch: Epoch) -> bool {
        History::of(epoch, &self.config) == History::of(self.cluster.epoch(), &self.config)
    }

    /// Returns the nodes that must hear of a bad disk. A member may count on a serving node that has not accepted it,
    /// because accepting a new boot takes a write.
    pub(crate) fn disk_report_targets(&self, is_serving: bool) -> Vec<NodeId> {
        let members = self.cluster.members().map(|member| member.id);
        let unaccepted =
            members.filter(|node| is_serving && *node != self.me && !self.accepted_peers.contains_key(node));
        self.accepted_peers.keys().copied().chain(unaccepted).collect()
    }

    /// Returns whether this node has an in-sync replica of a partition.
    pub(crate) fn is_in_sync(&self, PartitionRef { group, id: partition }: PartitionRef) -> bool {
        self.cluster.replicas(group, partition).old_replicas().any(|replica| replica.node == self.me && replica.counted)
    }

    /// Returns whether a node is in this node's region.
    pub(crate) fn is_in_region(&self, node: NodeId) -> bool {
        self.cluster.region(node) == self.cluster.region(self.me)
    }

    /// Returns whether this node may not serve before the leader has finalized a later cluster version.
    pub(crate) fn awaits_finalization(&self) -> bool {
        self.needs_served_version && !self.cluster.has_served_version()
    }

    /// Returns whether a rebuild must wait for a partition's Merkle hashes. Without them, the sources would send
    /// everything that has just been streamed.
    pub(crate) fn awaits_hashes(&self, partition: PartitionRef) -> bool {
        self.merkle.needs_scan(partition)
    }

    /// Returns the generation of the local replica if it is new, and may have kept values whose tombstones are purged.
    pub(crate) fn generation_to_screen(&self, PartitionRef { group, id: partition }: PartitionRef) -> Option<Epoch> {
        let replicas = self.cluster.replicas(group, partition);
        let is_at_risk =
            replicas.floor() > Hlc::ZERO && replicas.needs_rebuild(self.me) && !self.cluster.is_chain(group);
        is_at_risk.then(|| replicas.pending_transfer(self.me))?
    }
}

/// A message from a node to itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ToSelf {
    /// An ordinary message, of the kind also sent to peers.
    Message(Body),
    /// A put that this node assigns a dot to as a fallback for all its replicas. The hints must be written in the same
    /// storage operation.
    AssignDot { request: RequestId, version: Version, fallback: FallbackRecord },
    /// A request for the local replica, with the partition of its key.
    Request { partition: PartitionId, request: ReplicaRequest },
}

/// A record to hold as a fallback for replicas that missed it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FallbackRecord {
    pub(crate) partition: PartitionRef,
    pub(crate) key: Key,
    /// Size of the record's values.
    pub(crate) bytes: usize,
    pub(crate) targets: Vec<NodeId>,
}

/// A protocol's access to the node during one input: the time, the shared state and the effect buffer.
pub(crate) struct Context<'a> {
    pub(crate) now: Now,
    pub(crate) shared: &'a mut NodeState,
    pub(crate) effects: &'a mut Effects,
}

impl Context<'_> {
    /// Returns whether the node has recently seen a client's request. If not, a copy need not leave time for clients.
    pub(crate) fn has_clients(&self) -> bool {
        const IDLE_AFTER: Duration = Duration::from_millis(500);
        self.shared.last_request_at.is_some_and(|at| self.instant() < at + IDLE_AFTER)
    }

    /// Returns the members that this node has seen down, or with a broken disk, for `down_after`.
    pub(crate) fn abandoned_members(&self) -> impl Iterator<Item = NodeId> {
        let all = self.shared.health.abandoned(self.shared.config.down_after, self.instant());
        all.filter(|node| self.shared.cluster.is_member(*node))
    }

    /// Returns the monotonic clock reading.
    pub(crate) fn instant(&self) -> Instant {
        self.now.monotonic
    }

    /// Returns whether the local rows of a partition may be used; see `protocol/gc/screening.rs`.
    pub(crate) fn is_screened(&self, partition: PartitionRef) -> bool {
        self.shared
            .generation_to_screen(partition)
            .is_none_or(|generation| self.shared.rebuilds.screened.get(&partition) == Some(&generation))
    }

    /// Returns the actor id for write events created on this node.
    pub(crate) fn actor(&self) -> Actor {
        Actor { node: self.shared.me, incarnation: self.shared.sender.incarnation }
    }

    pub(crate) fn link(&self, peer: NodeId) -> Link {
        Link::new(self.shared.health.round_trip(peer), &self.shared.config)
    }

    /// Sends a message to a peer. A message to this node itself is handled within the current input.
    pub(crate) fn send(&mut self, to: NodeId, body: Body) {
        self.send_with(to, || body);
    }

    /// Returns whether a value of this size is sent to a peer again only after the peer has said that it lacks it. A late
    /// reply may have any cause, and needless copies would keep an overloaded link full.
    pub(crate) fn inquires_first(&self, peer: NodeId, bytes: usize) -> bool {
        bytes >= COSTLY_VALUE_BYTES_MIN && peer != self.shared.me && self.shared.cluster.version() >= ClusterVersion(4)
    }

    /// Asks a peer whether a value has arrived. The value must have left the send queue.
    pub(crate) fn inquire(&mut self, peer: NodeId, about: Shipment) {
        self.send(peer, Body::Link(LinkMessage::Inquire { about, at: self.instant() }));
    }

    /// Returns whether to answer a read with a value of this size. If not, the reader asks again.
    #[inline]
    pub(crate) fn admits_reply(&mut self, to: NodeId, read: ReadId, bytes: usize, within: Duration) -> bool {
        let NodeState { health, config, .. } = &mut *self.shared;
        bytes < COSTLY_VALUE_BYTES_MIN
            || health.admits_reply((to, read), (bytes, within), &config.limits, self.now.monotonic)
    }

    /// Like [`Self::send`], but builds the message in its queue. The request path uses it to save two copies.
    #[inline(always)]
    pub(crate) fn send_with(&mut self, to: NodeId, body: impl FnOnce() -> Body) {
        if to == self.shared.me {
            return self.shared.to_self.push_back(ToSelf::Message(body()));
        }

        let NodeState { sender, cluster, timestamps, .. } = &*self.shared;
        let (clock, epoch) = (timestamps.reading_for_peers(self.now.monotonic), cluster.epoch());
        let sender = match self.shared.restart.unconfirmed_position {
            Some(position) if !self.shared.is_in_region(to) => Sender { position, ..*sender },
            Some(_) | None => *sender,
        };
        self.effects.push_with(|| Effect::Send { to, message: Message { sender, clock, epoch, body: body() } });
    }

    /// Like [`Self::send_with`], for a request whose key is in `partition`. The local replica need not hash it again.
    #[inline(always)]
    pub(crate) fn send_request(
        &mut self,
        to: NodeId,
        partition: PartitionId,
        request: impl FnOnce() -> ReplicaRequest,
    ) {
        if to == self.shared.me {
            self.shared.to_self.push_back(ToSelf::Request { partition, request: request() });
        } else {
            self.send_with(to, || Body::Replica(request()));
        }
    }

    /// Issues a storage operation. The returned token comes back with the outcome.
    pub(crate) fn store(&mut self, owner: Owner, op: StoreOp) -> StoreToken {
        self.shared.stores_issued += 1;
        let token = StoreToken { owner, number: self.shared.stores_issued };
        // Chain replicas are compared by update sequence number, not by Merkle hash.
        if !matches!(owner, Owner::Chain | Owner::ChainGc | Owner::ChainValueRepair) {
            self.shared.merkle.on_issued(token, &op);
        }
        if self.shared.next_expiry.on_issued(&op) {
            self.arm_expiry_timer();
        }
        if matches!(op, StoreOp::Apply { .. }) {
            self.shared.health.on_write_issued(token, self.now.monotonic);
            self.schedule_disk_check();
        }
        self.effects.push_with(|| Effect::Store { token, op });
        token
    }

    /// Sets the timer of `protocol/health_reports.rs`, unless it is set.
    pub(crate) fn schedule_disk_check(&mut self) {
        if !self.shared.timers.is_set(Timer::DiskHealth) {
            self.shared
                .timers
                .set(Timer::DiskHealth, self.now.monotonic + faulty_disks::check_interval(&self.shared.config));
        }
    }

    /// Sets the timer for the earliest time at which an expired value may be removed.
    pub(crate) fn arm_expiry_timer(&mut self) {
        let NodeState { next_expiry, config, cluster, timers, .. } = &mut *self.shared;
        next_expiry.arm_timer(self.now, config, cluster, timers);
    }

    /// Makes a fact durable.
    pub(crate) fn persist(&mut self, owner: Owner, fact: Fact) -> StoreToken {
        self.store(owner, StoreOp::step(Step::Fact(Box::new(fact))))
    }

    /// Makes several facts durable atomically.
    pub(crate) fn persist_all(&mut self, owner: Owner, facts: impl Iterator<Item = Fact>) -> StoreToken {
        let steps = NonEmpty::of(facts.map(|fact| Step::Fact(Box::new(fact))).collect())
            .expect("there is at least one fact to persist");
        self.store(owner, StoreOp::Apply { steps })
    }

    /// Replies to a client call.
    pub(crate) fn reply(&mut self, call: CallId, response: ClientResponse) {
        self.effects.push_with(|| Effect::Reply { call, response });
    }

    /// Emits a notice for observers.
    pub(crate) fn notice(&mut self, notice: impl Into<Notice>) {
        self.effects.push_with(|| Effect::Notice(notice.into()));
    }

    /// Emits a per-request notice, if the host has enabled request tracing.
    pub(crate) fn trace_request<N: Into<Notice>>(&mut self, notice: impl FnOnce() -> N) {
        if self.effects.traces_requests() {
            self.notice(notice());
        }
    }

    /// Records that a coverage point was reached.
    pub(crate) fn sometimes(&mut self, point: CoveragePoint) {
        if self.effects.traces_requests() {
            self.notice(Notice::CoveragePoint(Cow::Borrowed(point.name)));
        }
    }

    /// Returns the next number from the node's RNG.
    pub(crate) fn random_u64(&mut self) -> u64 {
        self.shared.rng.next_u64()
    }

    /// Updates the durable log position that is advertised to peers.
    pub(crate) fn set_durable_position(&mut self, position: LogPosition) {
        let before = self.shared.sender.position;
        assert!(position >= before, "the durable log position never decreases");
        self.shared.sender.position = position;
    }
}

/// Returns whether the write of a fact succeeded.
pub(crate) fn is_durable(outcome: &StoreOutcome) -> bool {
    match outcome {
        StoreOutcome::Applied { .. } => true,
        StoreOutcome::Failed { .. } => false,
        StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } => {
            unreachable!("persisting a fact cannot return a read or scan outcome")
        }
    }
}
