//! Methods that released programs call on the types which `quorate-core` re-exports, and that this workspace does not.
#![allow(missing_docs)]

use crate::cluster::ClusterVersion;
use crate::cluster::placement::Placement;
use crate::cluster::quorum::{Tally, Target};
use crate::cluster::{AdmittedIncarnation, ChainMembers, ClusterState, KeyLocation, ReplicaSlot, Replicas};
use crate::io::storage_op::LostRows;
use crate::operator::{self, Instruction, NodeView, Refusal, ServingEvidence};
use crate::storage::wal::{Batch, Disk, DiskError, Log, Prepare};
use crate::types::chain_update::{Attempt, Edit, Forgotten};
use crate::types::config::BootstrapConfig;
use crate::types::coverage::Reached;
use crate::types::dedup::{ClientChanges, Clients};
use crate::types::id::{ClusterId, EntryId, Epoch, GroupId, Key, NodeId, PartitionId};
use crate::types::keyspace::Keyspace;
use crate::types::shared::Shared;
use crate::types::time::WallTime;
use crate::types::version::{
    Actor, Content, Expiry, Hlc, HybridClock, Put, PutResult, Record, Siblings, Summary, Version,
};
use crate::v2::chain::ChainMessage;
use crate::v2::cluster::{Change, PartitionConfig};
use crate::v2::message::{Message, ReplicaRequest};
use crate::v2::update::Update;
use crate::wire::Hello;
use serde::{Deserialize, Serialize};

/// The host's part in carrying out an instruction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Action {
    /// Deliver `Input::Propose`.
    Propose(Change),
    /// Set the data aside, and restart as a joining node.
    Rejoin,
    /// Raise the disk format durably, unless it is already that high.
    RaiseDiskVersion(ClusterVersion),
}

impl NodeView {
    /// Returns the action that carries out an instruction.
    ///
    /// # Errors
    /// A [`Refusal`] if the instruction is invalid or unsafe as far as this node knows.
    pub fn decide(&self, instruction: &Instruction) -> Result<Action, Refusal> {
        Ok(match self.action_for(instruction)? {
            operator::Action::Propose(change) => Action::Propose(change.into()),
            operator::Action::Rejoin => Action::Rejoin,
            operator::Action::RaiseDiskVersion(version) => Action::RaiseDiskVersion(version),
        })
    }
}

impl ServingEvidence {
    /// Records a message from the peer.
    pub fn on_message(&mut self, message: &Message) {
        operator::record_message(self, &message.clone().into());
    }
}

#[doc(hidden)]
impl ClusterState {
    #[deprecated(note = "renamed to `accept_data_loss`")]
    pub fn accepting_loss(&self, is_up: impl Fn(NodeId) -> bool) -> Option<Change> {
        self.accept_data_loss(is_up)
    }

    #[deprecated(note = "renamed to `BOOTSTRAP_EPOCH`")]
    pub const FOUNDED: Epoch = Self::BOOTSTRAP_EPOCH;

    #[deprecated(note = "renamed to `bootstrapped`")]
    pub fn founded(bootstrap: BootstrapConfig) -> Self {
        Self::bootstrapped(bootstrap)
    }

    #[deprecated(note = "renamed to `bootstrap`")]
    pub fn founding(&self) -> &BootstrapConfig {
        self.bootstrap()
    }

    #[deprecated(note = "renamed to `last_applied`")]
    pub fn last_read(&self) -> EntryId {
        self.last_applied()
    }

    #[deprecated(note = "renamed to `without_learned`")]
    pub fn settled(&self) -> Self {
        self.without_learned()
    }

    #[deprecated(note = "renamed to `is_member`")]
    pub fn names(&self, node: NodeId) -> bool {
        self.is_member(node)
    }

    #[deprecated(note = "renamed to `admitted_incarnation`")]
    pub fn life(&self, node: NodeId) -> Option<AdmittedIncarnation> {
        self.admitted_incarnation(node)
    }

    #[deprecated(note = "renamed to `is_unchanged_since_bootstrap`")]
    pub fn is_as_founded(&self) -> bool {
        self.is_unchanged_since_bootstrap()
    }

    #[deprecated(note = "renamed to `changed_partitions`")]
    pub fn changed_places(&self) -> impl Iterator<Item = (GroupId, PartitionId)> + '_ {
        self.changed_partitions()
    }

    #[deprecated(note = "renamed to `all_partitions`")]
    pub fn places(&self) -> impl Iterator<Item = (GroupId, PartitionId)> + '_ {
        self.all_partitions()
    }

    #[deprecated(note = "renamed to `locate`")]
    pub fn place(&self, key: &Key) -> Option<KeyLocation<'_>> {
        self.locate(key)
    }

    #[deprecated(note = "renamed to `has_partition`")]
    pub fn could_name(&self, group: GroupId, partition: PartitionId) -> bool {
        self.has_partition(group, partition)
    }

    #[deprecated(note = "renamed to `is_valid_config`")]
    pub fn could_be(&self, config: &PartitionConfig) -> bool {
        self.is_valid_config(config)
    }

    #[deprecated(note = "renamed to `has_local_replica`")]
    pub fn is_local_to(&self, (group, partition): (GroupId, PartitionId), coordinator: NodeId) -> bool {
        self.has_local_replica((group, partition), coordinator)
    }
}

#[doc(hidden)]
impl ChainMembers {
    #[deprecated(note = "renamed to `successor`")]
    pub fn behind(&self, node: NodeId) -> Option<NodeId> {
        self.successor(node)
    }

    #[deprecated(note = "renamed to `predecessor`")]
    pub fn before(&self, node: NodeId) -> Option<NodeId> {
        self.predecessor(node)
    }
}

#[doc(hidden)]
impl PartitionConfig {
    #[deprecated(note = "renamed to `is_valid`")]
    pub fn is_sound(&self, n: u8) -> bool {
        self.is_valid(n)
    }
}

#[doc(hidden)]
impl<'a> Replicas<'a> {
    #[deprecated(note = "renamed to `old_replicas`")]
    pub fn old_homes(self) -> impl Iterator<Item = ReplicaSlot> + 'a {
        self.old_replicas()
    }

    #[deprecated(note = "renamed to `new_replicas`")]
    pub fn new_homes(self) -> impl Iterator<Item = ReplicaSlot> + 'a {
        self.new_replicas()
    }

    #[deprecated(note = "renamed to `replicas`")]
    pub fn homes(self) -> impl Iterator<Item = ReplicaSlot> + 'a {
        self.replicas()
    }

    #[deprecated(note = "renamed to `replica_on`")]
    pub fn home(self, node: NodeId) -> Option<ReplicaSlot> {
        self.replica_on(node)
    }

    #[deprecated(note = "renamed to `move_targets`")]
    pub fn newcomers(self) -> impl Iterator<Item = ReplicaSlot> + 'a {
        self.move_targets()
    }

    #[deprecated(note = "renamed to `needs_rebuild`")]
    pub fn is_filled_later(self, node: NodeId) -> bool {
        self.needs_rebuild(node)
    }

    #[deprecated(note = "renamed to `can_reach_quorum`")]
    pub fn can_reach(self, needed: u8) -> bool {
        self.can_reach_quorum(needed)
    }
}

#[doc(hidden)]
impl Placement {
    #[deprecated(note = "renamed to `replicas`")]
    pub fn homes(&self, partition: PartitionId) -> &[NodeId] {
        self.replicas(partition)
    }
}

#[doc(hidden)]
impl Target {
    #[deprecated(note = "renamed to `replica`")]
    pub fn home(node: NodeId) -> Self {
        Self::replica(node)
    }
}

#[doc(hidden)]
impl Tally {
    #[deprecated(note = "renamed to `simple`")]
    pub fn plain(needed: u8, replicas: &[NodeId]) -> Self {
        Self::simple(needed, replicas)
    }

    #[deprecated(note = "renamed to `add_fallback`")]
    pub fn stand_in(&mut self, node: NodeId, replica: NodeId) -> bool {
        self.add_fallback(node, replica)
    }

    #[deprecated(note = "renamed to `is_target`")]
    pub fn asks(&self, node: NodeId) -> bool {
        self.is_target(node)
    }

    #[deprecated(note = "renamed to `is_replica`")]
    pub fn is_home(&self, node: NodeId) -> bool {
        self.is_replica(node)
    }

    #[deprecated(note = "renamed to `counts_toward_quorum`")]
    pub fn counts(&self, node: NodeId) -> bool {
        self.counts_toward_quorum(node)
    }

    #[deprecated(note = "renamed to `unanswered`")]
    pub fn silent(&self) -> impl Iterator<Item = Target> + '_ {
        self.unanswered()
    }
}

#[doc(hidden)]
impl Reached {
    #[deprecated(note = "renamed to `names`")]
    pub fn words(self) -> impl Iterator<Item = &'static str> {
        self.names()
    }
}

#[doc(hidden)]
impl ChainMessage {
    #[deprecated(note = "renamed to `proves_sender_receives`")]
    pub fn shows_hearing(&self) -> bool {
        self.proves_sender_receives()
    }
}

#[doc(hidden)]
impl ReplicaRequest {
    #[deprecated(note = "renamed to `address_to_fallback`")]
    pub fn ask_of_hints(&mut self, missing: impl Iterator<Item = NodeId>) {
        self.address_to_fallback(missing)
    }
}

#[doc(hidden)]
impl LostRows {
    #[deprecated(note = "renamed to `overlaps`")]
    pub fn touch(&self, (group, partition): (GroupId, PartitionId)) -> bool {
        self.overlaps((group, partition))
    }
}

#[doc(hidden)]
impl Hello {
    #[deprecated(note = "renamed to `anonymous`")]
    pub fn of_nobody(cluster: ClusterId) -> Self {
        Self::anonymous(cluster)
    }

    #[deprecated(note = "renamed to `is_anonymous`")]
    pub fn is_of_nobody(&self) -> bool {
        self.is_anonymous()
    }
}

#[doc(hidden)]
impl Prepare {
    #[deprecated(note = "renamed to `execute`")]
    pub fn carry_out<D: Disk + ?Sized>(&self, disk: &mut D) -> Result<(), DiskError> {
        self.execute(disk)
    }
}

#[doc(hidden)]
impl Batch {
    #[deprecated(note = "renamed to `allocates_segment`")]
    pub fn makes_segment(&self) -> bool {
        self.allocates_segment()
    }
}

#[doc(hidden)]
impl Log {
    #[deprecated(note = "renamed to `is_commit_marker_due`")]
    pub fn mark_due(&self) -> bool {
        self.is_commit_marker_due()
    }

    #[deprecated(note = "renamed to `seal_commit_marker`")]
    pub fn seal_mark(&mut self) -> Option<Batch> {
        self.seal_commit_marker()
    }

    #[deprecated(note = "renamed to `on_space_available`")]
    pub fn has_room_again(&mut self) {
        self.on_space_available()
    }
}

#[doc(hidden)]
impl Update {
    #[deprecated(note = "renamed to `sequence`")]
    pub fn place(&self) -> u64 {
        self.sequence()
    }
}

#[doc(hidden)]
impl Attempt {
    #[deprecated(note = "renamed to `unconditional`")]
    pub const fn plain(then: Edit) -> Self {
        Self::unconditional(then)
    }

    #[deprecated(note = "renamed to `needs_read`")]
    pub fn looks(&self) -> bool {
        self.needs_read()
    }

    #[deprecated(note = "renamed to `evaluate`")]
    pub fn on(&self, current: Option<&(Version, Content)>, bytes_max: usize) -> Option<Content> {
        self.evaluate(current, bytes_max)
    }
}

#[doc(hidden)]
impl BootstrapConfig {
    #[deprecated(note = "renamed to `has_member`")]
    pub fn names(&self, node: NodeId) -> bool {
        self.has_member(node)
    }
}

#[doc(hidden)]
impl Clients {
    #[deprecated(note = "renamed to `changes_for`")]
    pub fn after<'a>(&self, updates: impl Iterator<Item = &'a Update>, forgotten: &mut Forgotten) -> ClientChanges {
        self.changes_for(updates, forgotten)
    }

    #[deprecated(note = "renamed to `apply`")]
    pub fn take(&mut self, changes: ClientChanges) {
        self.apply(changes)
    }

    #[deprecated(note = "renamed to `load_row`")]
    pub fn read(&mut self, key: &[u8], value: &[u8]) -> bool {
        self.load_row(key, value)
    }
}

#[doc(hidden)]
impl Keyspace {
    #[deprecated(note = "renamed to `matches_key`")]
    pub fn takes(&self, key: &[u8]) -> bool {
        self.matches_key(key)
    }
}

#[doc(hidden)]
impl<T: Clone> Shared<T> {
    #[deprecated(note = "renamed to `make_mut`")]
    pub fn change(&mut self) -> &mut T {
        self.make_mut()
    }
}

#[doc(hidden)]
impl Hlc {
    #[deprecated(note = "renamed to `of_wall_clock`")]
    pub const fn of_wall(wall_clock: WallTime) -> Self {
        Self::of_wall_clock(wall_clock)
    }
}

#[doc(hidden)]
impl HybridClock {
    #[deprecated(note = "renamed to `observed`")]
    pub fn heard(&self) -> Hlc {
        self.observed()
    }

    #[deprecated(note = "renamed to `timestamp`")]
    pub fn stamp(&mut self, wall_clock: WallTime, floor: Hlc) -> Option<Hlc> {
        self.timestamp(wall_clock, floor)
    }
}

#[doc(hidden)]
impl Actor {
    #[deprecated(note = "renamed to `for_generation`")]
    pub fn of_copy(self, generation: Epoch) -> Self {
        self.for_generation(generation)
    }
}

#[doc(hidden)]
impl Record {
    #[deprecated(note = "renamed to `versioned`")]
    pub const fn stamped(version: Version, content: Content) -> Self {
        Self::versioned(version, content)
    }

    #[deprecated(note = "renamed to `with_expiry`")]
    pub fn ending(self, expiry: Option<Expiry>) -> Self {
        self.with_expiry(expiry)
    }

    #[deprecated(note = "renamed to `context_of_newest_value`")]
    pub fn seen_with_newest(&self, at: Hlc) -> Option<Summary> {
        self.context_of_newest_value(at)
    }

    #[deprecated(note = "renamed to `newest_value_expiry`")]
    pub fn newest_ends(&self, at: Hlc) -> Option<Hlc> {
        self.newest_value_expiry(at)
    }

    #[deprecated(note = "renamed to `earliest_expiry`")]
    pub fn ends(&self) -> Option<Hlc> {
        self.earliest_expiry()
    }

    #[deprecated(note = "renamed to `without_expired`")]
    pub fn without_ended(self, by: Hlc) -> Self {
        self.without_expired(by)
    }
}

#[doc(hidden)]
impl Siblings {
    #[deprecated(note = "renamed to `apply_put`")]
    pub fn mint(stored: Option<Self>, put: &Put) -> Option<PutResult> {
        Self::apply_put(stored, put)
    }

    #[deprecated(note = "renamed to `context_after_write`")]
    pub fn seen_by(&self, writer: Version, before: &Summary) -> Summary {
        self.context_after_write(writer, before)
    }

    #[deprecated(note = "renamed to `earliest_expiry`")]
    pub fn ends(&self) -> Option<Hlc> {
        self.earliest_expiry()
    }
}
