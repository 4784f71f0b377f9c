//! The host's interface to a node: constructors, the input handler and read-only queries.

use crate::effects::Effects;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use quorate_node::cluster::{ClusterState, ClusterVersion};
use quorate_node::io::message::Sender;
use quorate_node::types::config::{BootstrapConfig, Config};
use quorate_node::types::id::{EntryId, GroupId, Key, LogPosition, NodeId, PartitionId, Term};
use quorate_node::types::row::RowValue;
use quorate_node::types::time::{Duration, Instant, Now};
use quorate_node::types::version::Hlc;
use quorate_node::v2::host::Input;
use quorate_node::v2::storage::DurableState;
use quorate_node::{GcStatus, IdentityStatus};
use serde::{Deserialize, Serialize};

/// The highest version that the released types can express.
const VERSION_MAX: ClusterVersion = ClusterVersion(2);

/// A cluster node, which may be serving, joining or fenced. [`Node::handle`] is the only way to change it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Node {
    inner: quorate_node::Node,
}

pub(crate) mod internal {
    use super::{Effects, Input, Node, Now};

    /// Like [`Node::handle`], without the limit on the disk version: the recorded node may have had a later one.
    pub fn replay_input(node: &mut Node, now: Now, input: Input, effects: &mut Effects) {
        node.handle_internal(now, input.into(), effects);
    }

    /// Wraps a node.
    pub const fn wrap_node(inner: quorate_node::Node) -> Node {
        Node { inner }
    }

    /// Borrows the node inside.
    pub const fn inner_node(node: &Node) -> &quorate_node::Node {
        &node.inner
    }

    /// Returns the node inside.
    pub fn unwrap_node(node: Node) -> quorate_node::Node {
        node.inner
    }
}

impl Node {
    /// Creates a bootstrap member of a new cluster, on an empty disk. It starts serving once every member has durably
    /// recorded it. `seed` determines all its random choices.
    ///
    /// # Panics
    /// If the bootstrap configuration does not list `me`. The host must validate its configuration first.
    pub fn bootstrap(me: NodeId, bootstrap: BootstrapConfig, config: Config, seed: u64) -> Self {
        internal::wrap_node(quorate_node::Node::bootstrap(me, bootstrap, config, seed))
    }

    /// Creates a node that joins a running cluster on an empty disk, either as a new member or after losing its disk.
    /// It generates an incarnation and requests admission, and does not serve until a committed change admits it.
    /// `seed` must differ from that of every earlier incarnation.
    pub fn join(me: NodeId, bootstrap: BootstrapConfig, config: Config, seed: u64) -> Self {
        internal::wrap_node(quorate_node::Node::join(me, bootstrap, config, seed))
    }

    /// Creates a fenced node, for a disk that has lost acknowledged state. The node has no incarnation, sends nothing
    /// to its peers and writes nothing until the operator gives it an empty disk.
    pub fn fenced() -> Self {
        internal::wrap_node(quorate_node::Node::fenced())
    }

    /// Recovers a node from its durable state. `recovered` is the end of its log. All volatile state starts empty, as
    /// after a crash.
    ///
    /// # Panics
    /// If the durable state has no identity. Such a disk is empty, and the host must decide whether to bootstrap or
    /// join.
    pub fn recover(config: Config, seed: u64, durable: &DurableState, recovered: LogPosition) -> Self {
        internal::wrap_node(quorate_node::Node::recover(config, seed, &durable.clone().into(), recovered))
    }

    /// Sets the cluster version that the disk's format allows. Report a later raise with [`Input::disk_version_raised`].
    #[must_use]
    pub fn with_disk_version(self, version: ClusterVersion) -> Self {
        Self { inner: self.inner.with_disk_version(version.min(VERSION_MAX)) }
    }

    /// Handles one input at time `now` and appends the resulting effects to `effects`.
    ///
    /// # Panics
    /// If monotonic time goes backwards or an invariant of the node is violated, since continuing would be unsafe.
    pub fn handle(&mut self, now: Now, input: Input, effects: &mut Effects) {
        let mut input = quorate_node::Input::from(input);
        if let quorate_node::Input::DiskVersionRaised(version) = &mut input {
            *version = VERSION_MAX.min(*version);
        }
        self.handle_internal(now, input, effects);
    }

    fn handle_internal(&mut self, now: Now, mut input: quorate_node::Input, effects: &mut Effects) {
        if let quorate_node::Input::Stored { token, .. } = &mut input {
            *token = self.inner.token_of_released((*token).into());
        }
        self.inner.handle(now, input, &mut effects.internal);
        effects.released.extend(effects.internal.drain().map(Into::into));
    }

    /// Returns the highest cluster version whose rows this node may store.
    pub fn disk_version(&self) -> ClusterVersion {
        self.inner.disk_version()
    }

    /// Returns the version to which the host must raise the disk's format before this node can follow the cluster.
    pub fn wanted_disk_version(&self) -> Option<ClusterVersion> {
        let wanted = self.inner.wanted_disk_version()?.min(VERSION_MAX);
        (wanted > self.disk_version()).then_some(wanted)
    }

    /// Returns when the host should next deliver [`Input::Tick`]. Early or extra ticks are harmless.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.inner.next_deadline()
    }

    /// Checks all invariants that hold between inputs. Constant-time checks already run after every input; this one
    /// also visits every open request and peer, so a host should call it as often as it can afford.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn check_invariants(&self) {
        self.inner.check_invariants()
    }

    /// Returns the node's membership status, which determines whether it may serve.
    pub fn standing(&self) -> IdentityStatus {
        self.inner.standing()
    }

    /// Returns whether this node is still waiting for a committed change to admit it.
    pub fn is_awaiting_admission(&self) -> bool {
        self.inner.is_awaiting_admission()
    }

    /// Returns the members that have not yet durably recorded this node. Its bootstrap completes when there are none.
    pub fn awaited_members(&self) -> Vec<NodeId> {
        self.inner.awaited_members()
    }

    /// Returns the incarnation and boot that this node sends in its messages, or `None` if it has no identity.
    pub fn sender(&self) -> Option<Sender> {
        self.inner.sender()
    }

    /// Returns the cluster metadata in effect on this node (members, replica sets, epochs), or `None` if it has no
    /// identity.
    pub fn cluster(&self) -> Option<&ClusterState> {
        self.inner.cluster()
    }

    /// Returns the current Raft term and leader, as far as this node knows.
    pub fn leader(&self) -> (Term, Option<NodeId>) {
        self.inner.leader()
    }

    /// Returns the id of this node's last Raft log entry, committed or not, or `None` if it has no identity.
    pub fn last_entry(&self) -> Option<EntryId> {
        self.inner.last_entry()
    }

    /// Returns the voters of a change that this node has logged but not applied, or none. Elections already use them.
    pub fn pending_voters(&self) -> Vec<NodeId> {
        self.inner.pending_voters()
    }

    /// Returns whether this node is the Raft leader and another voter could take over. See [`Input::HandOver`].
    pub fn can_transfer_leadership(&self) -> bool {
        self.inner.can_transfer_leadership()
    }

    /// Returns the members whose [`Config::lease`] or [`Config::election_timeout`] differs from this node's, or that
    /// run release 0.1.0. No read lease is granted to such a member, or to any member while it is a voter.
    pub fn members_with_other_lease_settings(&self) -> Vec<NodeId> {
        self.inner.members_with_other_lease_settings()
    }

    /// Returns the highest timestamp that this node's HLC has reached, for oracles and metrics.
    pub fn clock(&self) -> Option<Hlc> {
        self.inner.clock()
    }

    /// Changes [`Config::waiting_bytes_max`] at run time. The value must be in that setting's range.
    pub fn set_waiting_bytes_max(&mut self, bytes_max: usize) {
        self.inner.set_waiting_bytes_max(bytes_max)
    }

    /// Sets the age from which this node collects tombstones. At zero, which is the default, it only takes part in the
    /// rounds of other nodes. GC needs cluster version 2 and the Raft log.
    pub fn set_gc_delay(&mut self, delay: Duration) {
        self.inner.set_gc_delay(delay)
    }

    /// Limits the bytes per second that this node pulls for rebuilds and moves. Zero, the default, means no limit.
    pub fn set_rebuild_rate(&mut self, bytes_per_second: u64) {
        self.inner.set_rebuild_rate(bytes_per_second)
    }

    /// Returns the bytes of keys and values that streams have sent and received since this node started.
    pub fn streamed_bytes(&self) -> (u64, u64) {
        self.inner.streamed_bytes()
    }

    /// Returns the progress of tombstone GC.
    pub fn gc_status(&self) -> GcStatus {
        self.inner.gc_status()
    }

    /// Returns whether a host that can apply backpressure should submit more writes. It turns false well before
    /// [`Config::waiting_bytes_max`] causes `Overloaded` replies.
    pub fn has_capacity(&self) -> bool {
        self.inner.has_capacity()
    }

    /// Returns the replicas that this node holds hints for, each with its number of affected partitions.
    pub fn hints(&self) -> BTreeMap<NodeId, usize> {
        self.inner.hints()
    }

    /// Returns the bytes used by hints, and the start time of the oldest backlog.
    pub fn hint_usage(&self) -> (usize, Option<Hlc>) {
        self.inner.hint_usage()
    }

    /// Returns the number of partitions whose local replica is out of sync and being rebuilt.
    pub fn rebuilding_partitions(&self) -> usize {
        self.inner.rebuilding_partitions()
    }

    /// Returns the partitions that had lost rows when the disk was opened, and whose loss has not been written off yet.
    pub fn damaged_partitions(&self) -> impl Iterator<Item = (GroupId, PartitionId)> + '_ {
        self.inner.damaged_partitions().map(Into::into)
    }

    /// Returns the changes that a scan of this node's stored rows of a partition would miss: chain updates that are
    /// still in the chain's log. Each key maps to whether it exists. Call it before the scan, since updates move to the
    /// rows at any time.
    ///
    /// Returns `None` unless this node holds an in-sync replica of the partition.
    pub fn unapplied_keys(&self, group: GroupId, partition: PartitionId) -> Option<BTreeMap<Key, bool>> {
        self.inner.unapplied_keys(group, partition)
    }

    /// Returns the peers that anti-entropy found to be fully in sync with this node, each with the time of that
    /// comparison.
    pub fn in_sync_peers(&self) -> BTreeMap<NodeId, Instant> {
        self.inner.in_sync_peers()
    }

    /// Returns a partition's in-memory Merkle root and the root recomputed from `rows`, for callers that can read the
    /// disk. Returns `None` while the root is incomplete or a write is in flight.
    pub fn merkle_roots<'a>(
        &self,
        partition: (GroupId, PartitionId),
        rows: impl Iterator<Item = (&'a Bytes, &'a RowValue)>,
    ) -> Option<(u64, u64)> {
        self.inner.merkle_roots(partition.into(), rows)
    }

    /// Returns whether background work remains for acknowledged writes: a replica may still turn out to have missed
    /// one, or a chain update has not been applied to the data rows yet.
    pub fn has_background_writes(&self) -> bool {
        self.inner.has_background_writes()
    }

    /// Returns the number of client requests in progress.
    pub fn in_flight(&self) -> usize {
        self.inner.in_flight()
    }
}
