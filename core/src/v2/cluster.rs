//! The released configuration changes and metadata rows.
//!
//! | payload | envelope | a build of version 1 would see |
//! |---|---|---|
//! | `Extension` | a move of partition 65,535, with one node id per byte | an invalid change, which has no effect |
//! | layout | the row of node 0, with the bytes in hexadecimal as its address | a former member |
//! | GC floor | a last slot of the old replica set, for node 0, with the floor as its generation | an invalid row |
//! | recovery epoch | the same, in a `counted` slot before it | an invalid row |

use super::carrier;
use super::mirror::{each, mirror, serde_as};
use crate::cluster::{
    self as new, AdmittedIncarnation, Amendment, ChangeError, ClusterRows, ClusterState, ClusterVersion, Fence,
    LayoutRow, MemberRow, MemberStage, ReplicaSlot, Replicas, Stage, Voter, Voters,
};
use crate::types::codec;
use crate::types::config::Member;
use crate::types::id::{EntryId, Epoch, GroupId, Incarnation, NodeId, PartitionId, PartitionRef, Term};
use crate::types::version::Hlc;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const CARRIER_PARTITION: PartitionId = PartitionId(u16::MAX);

/// Marks the generation of an envelope slot. No epoch or timestamp has this bit.
const ENVELOPE_BIT: u64 = 1 << 63;

/// The command in a Raft log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A no-op entry.
    Nothing,
    /// Admits a node, for the first time or with a new incarnation. It is assigned no new partitions. Any replicas that
    /// it had are considered lost, and remain out of sync until a [`Step::Count`].
    Admit {
        /// The member's id and failure domains.
        member: Member,
        /// The member's peer address, in the host's format. Empty if the host's configuration supplies it.
        address: String,
        /// The incarnation that requested admission.
        incarnation: Incarnation,
    },
    /// Removes a member that holds no replicas.
    Remove {
        /// The node.
        node: NodeId,
    },
    /// Applies steps to partitions, all or nothing. Also carries an amendment; see [`Amendment::into_change`].
    Partitions(Vec<PartitionChange>),
    /// Sets the Raft voters, sorted by id. Exactly one voter must be added or removed.
    Voters(Vec<Voter>),
    /// Starts removing a member: other nodes take over its replicas, and then it is removed.
    Leave {
        /// The node.
        node: NodeId,
        /// Whether the member will never come back. If so, its replicas are considered lost and no node waits for its
        /// data.
        is_lost: bool,
    },
    /// Makes this node the only voter, until it adds others, after a majority of the voters has been lost permanently.
    /// This bypasses consensus: the node issues it on an operator's command, at an epoch far above all earlier ones.
    Alone(Voter),
}

mirror! {
    enum Change = new::Change {
        Nothing,
        Admit { member, address, incarnation },
        Remove { node },
        Voters(inner),
        Leave { node, is_lost },
        Alone(inner),
    }
    from_released {
        Old::Partitions(steps) => bytes_of_change(&steps).and_then(|bytes| carrier::open(&bytes)).unwrap_or_else(|| open_steps(steps)),
    }
    to_released {
        change if carrier::is_later_change(&change) => change_of_bytes(&carrier::seal(&change)),
        New::Partitions(steps) => Old::Partitions(each(steps)),
        New::Amend { planned_at, amendment } => Extension::Amend { planned_at, amendment }.seal(),
        New::ConfirmPrefix { node, round, is_empty } => Extension::Confirm { node, round, is_empty }.seal(),
        New::RaiseFloors(fences) => Extension::Fence(fences).seal(),
        New::CountInRegion { .. } | New::SetChainMinimum { .. } | New::MarkDefaultCounts(_) =>
            unreachable!("the carrier takes the changes of later versions"),
    }
}

/// A step for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionChange {
    /// The partition's placement group.
    pub group: GroupId,
    /// The partition.
    pub partition: PartitionId,
    /// The step to apply.
    pub step: Step,
}

mirror!(struct PartitionChange { group, partition, step } = new::PartitionChange);

/// A change to the replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Starts a move. Requests now go to both the old and the new replica set, and need a quorum in each.
    WriteBoth {
        /// The new replica set in order of preference: distinct members, as many as in the old set. From cluster
        /// version 2 on, it can also be the old set with one member more or less.
        homes: Vec<NodeId>,
    },
    /// Completes the move: the new replica set replaces the old one.
    UseNew,
    /// Aborts the move: the old replica set stays.
    Abort,
    /// Marks a replica that has caught up as in sync.
    Count {
        /// The replica's node.
        node: NodeId,
        /// The replica's generation. A copy that was lost in the meantime has a different one.
        life: Epoch,
    },
    /// Marks a replica as out of sync, so that the others continue without it. Used for an unresponsive chain member,
    /// and for a replica that has lost data.
    Out {
        /// The replica's node.
        node: NodeId,
    },
}

mirror! {
    enum Step = new::Step {
        WriteBoth { homes } => WriteBoth { replicas: homes },
        UseNew,
        Abort,
        Count { node, life } => Count { node, generation: life },
        Out { node },
    }
}

/// A Raft log entry, committed or not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The term in which it was appended.
    pub term: Term,
    /// The last epoch that its proposer had applied.
    pub known: Epoch,
    /// The change.
    pub change: Change,
}

mirror!(struct Entry { term, known, change } = new::Entry);

/// The content of a change of cluster version 2.
#[derive(Serialize, Deserialize)]
pub(super) enum Extension {
    Amend {
        planned_at: Epoch,
        amendment: Amendment,
    },
    /// A member has searched its rows for keys of the reserved keyspace.
    Confirm {
        node: NodeId,
        round: Epoch,
        is_empty: bool,
    },
    /// The host has raised the disk format. This is an input only, and never enters the log.
    DiskRaised(ClusterVersion),
    /// A step of tombstone GC.
    Fence(Vec<Fence>),
    /// The host reports whether the disk is full. An input only.
    DiskFull(bool),
    /// The host reports that the disk has failed. An input only.
    DiskFailed,
    /// The carrier of an input that the released types cannot express. An input only.
    Input(bytes::Bytes),
}

impl Extension {
    pub(super) fn seal(self) -> Change {
        change_of_bytes(&codec::encode(&self))
    }

    pub(super) fn open(steps: &[PartitionChange]) -> Option<Self> {
        postcard::from_bytes(&bytes_of_change(steps)?).ok()
    }

    fn into_change(self) -> Option<new::Change> {
        match self {
            Self::Amend { planned_at, amendment } => Some(new::Change::Amend { planned_at, amendment }),
            Self::Confirm { node, round, is_empty } => Some(new::Change::ConfirmPrefix { node, round, is_empty }),
            Self::Fence(fences) => Some(new::Change::RaiseFloors(fences)),
            Self::DiskRaised(_) | Self::DiskFull(_) | Self::DiskFailed | Self::Input(_) => None,
        }
    }
}

/// Returns the change of version 1 or 2 that has these steps.
pub(super) fn open_steps(steps: Vec<PartitionChange>) -> new::Change {
    Extension::open(&steps).and_then(Extension::into_change).unwrap_or_else(|| new::Change::Partitions(each(steps)))
}

fn change_of_bytes(bytes: &[u8]) -> Change {
    let step = Step::WriteBoth { homes: bytes.iter().map(|byte| NodeId(u32::from(*byte))).collect() };
    Change::Partitions([PartitionChange { group: GroupId(0), partition: CARRIER_PARTITION, step }].into())
}

fn bytes_of_change(steps: &[PartitionChange]) -> Option<Vec<u8>> {
    payload(steps)?.iter().map(|byte| u8::try_from(byte.0).ok()).collect()
}

fn payload(steps: &[PartitionChange]) -> Option<&[NodeId]> {
    match steps {
        [PartitionChange { partition: CARRIER_PARTITION, step: Step::WriteBoth { homes }, .. }] => Some(homes),
        _ => None,
    }
}

impl Change {
    /// Returns the lowest cluster version that understands this change.
    pub fn version(&self) -> ClusterVersion {
        let is_envelope = matches!(self, Self::Partitions(steps) if payload(steps).is_some());
        ClusterVersion::needed_if(is_envelope).max(new::Change::from(self.clone()).min_version())
    }
}

impl Amendment {
    /// Returns the change to propose. It is void if the members or the layout change after epoch `planned_at`.
    pub fn into_change(self, planned_at: Epoch) -> Change {
        Extension::Amend { planned_at, amendment: self }.seal()
    }
}

/// The self-contained replica configuration of a partition, as one node sends it to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionConfig {
    /// The partition's placement group.
    pub group: GroupId,
    /// The partition.
    pub partition: PartitionId,
    /// The epoch of the change that produced this configuration. The partition's data messages carry it.
    pub epoch: Epoch,
    /// The replicas in order of preference; during a move, the old set. In rows and messages, the recovery epoch and
    /// the GC floor may follow them; [`Self::replicas`] leaves those out.
    pub old: Vec<ReplicaSlot>,
    /// The new replica set during a move; empty otherwise.
    pub new: Vec<ReplicaSlot>,
}

impl PartitionConfig {
    /// Returns the move stage.
    pub fn stage(&self) -> Stage {
        if self.new.is_empty() { Stage::Settled } else { Stage::WriteBoth }
    }

    /// Returns a borrowed view of the replicas.
    pub fn replicas(&self) -> Replicas<'_> {
        let (old, gc_floor, recovered_at) = self.open();
        Replicas::of_slots(self.epoch, [old, &self.new], gc_floor, recovered_at)
    }

    /// Returns whether the configuration is well-formed: `n` distinct replicas on each side, and no generation newer
    /// than its epoch.
    pub fn is_valid(&self, n: u8) -> bool {
        new::PartitionConfig::from(self.clone()).is_valid(n)
    }

    /// Returns the old replica set, the GC floor and the recovery epoch.
    fn open(&self) -> (&[ReplicaSlot], Hlc, Option<Epoch>) {
        let (old, floor) = split_envelope(&self.old, false);
        let (old, recovered_at) = split_envelope(old, true);
        (old, Hlc::from_ticks(floor).unwrap_or(Hlc::ZERO), (recovered_at > 0).then_some(Epoch(recovered_at)))
    }
}

/// Splits off the last slot if it is an envelope with this `counted` flag. Returns the others, and its value or zero.
fn split_envelope(slots: &[ReplicaSlot], counted: bool) -> (&[ReplicaSlot], u64) {
    let split = slots.split_last().filter(|(last, _)| {
        last.node == ClusterState::RESERVED_NODE && last.generation.0 >= ENVELOPE_BIT && last.counted == counted
    });
    split.map_or((slots, 0), |(last, others)| (others, last.generation.0 ^ ENVELOPE_BIT))
}

impl From<PartitionConfig> for new::PartitionConfig {
    fn from(config: PartitionConfig) -> Self {
        let (old, gc_floor, recovered_at) = config.open();
        let replicas = old.len();
        let PartitionConfig { group, partition, epoch, mut old, new } = config;
        old.truncate(replicas);
        Self { group, partition, epoch, old, new, gc_floor, recovered_at }
    }
}

impl From<new::PartitionConfig> for PartitionConfig {
    fn from(config: new::PartitionConfig) -> Self {
        let new::PartitionConfig { group, partition, epoch, mut old, new, gc_floor, recovered_at } = config;
        for (value, counted) in [(recovered_at.map_or(0, |epoch| epoch.0), true), (gc_floor.as_ticks(), false)] {
            let slot =
                ReplicaSlot { node: ClusterState::RESERVED_NODE, generation: Epoch(value | ENVELOPE_BIT), counted };
            old.extend((value > 0).then_some(slot));
        }
        Self { group, partition, epoch, old, new }
    }
}

serde_as!(new::PartitionConfig, PartitionConfig);

/// One row of [`ClusterRows`]: the unit in which metadata is persisted and transferred.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterRow {
    /// A partition's replicas, and the epoch from which they apply.
    Partition(PartitionConfig),
    /// A partition's configuration learned from a peer, ahead of the change that produces it.
    Learned(PartitionConfig),
    /// A member that joined, rejoined or left.
    Member(MemberRow),
    /// The last applied change.
    Read(EntryId),
    /// The Raft voter set.
    Voters(Voters),
    /// An incarnation that was admitted and later replaced. A copy of its disk may still request admission, and is
    /// always rejected. A node that a forced recovery has left behind also records its own incarnation here.
    Replaced(NodeId, Incarnation),
}

mirror! {
    enum ClusterRow = new::ClusterRow {
        Partition(inner),
        Learned(inner),
        Read(inner) => Applied(inner),
        Voters(inner),
        Replaced(first, second),
    }
    from_released {
        Old::Member(row) => open_layout(&row).map_or(New::Member(row), New::Layout),
    }
    to_released {
        New::Member(row) => Old::Member(row),
        New::Layout(row) => Old::Member(seal_layout(&row)),
    }
}

serde_as!(new::ClusterRow, ClusterRow);

impl ClusterRow {
    /// Returns the lowest cluster version that understands this row.
    pub fn version(&self) -> ClusterVersion {
        match self {
            Self::Member(row) if is_layout(row) => open_layout(row).map_or(ClusterVersion(2), |row| row.min_version()),
            _ => ClusterVersion::INITIAL,
        }
    }
}

fn is_layout(row: &MemberRow) -> bool {
    !row.is_valid() && row.stage == MemberStage::Left
}

fn open_layout(row: &MemberRow) -> Option<LayoutRow> {
    let digit = |character: u8| char::from(character).to_digit(16);
    let (pairs, _) = is_layout(row).then_some(row.address.as_bytes().as_chunks::<2>())?;
    let bytes: Option<Vec<u8>> =
        pairs.iter().map(|&[high, low]| Some((digit(high)? << 4 | digit(low)?) as u8)).collect();
    LayoutRow::decode(row.admission.admitted, &bytes?)
}

fn seal_layout(row: &LayoutRow) -> MemberRow {
    MemberRow {
        member: Member::new(ClusterState::RESERVED_NODE, "", ""),
        address: alloc::format!("{:x}", row.layout.encode()),
        admission: AdmittedIncarnation { admitted: row.epoch, incarnation: Incarnation(0) },
        stage: MemberStage::Left,
    }
}

impl new::ClusterRow {
    /// Returns the row's key on disk. A later row about the same subject overwrites it.
    pub(crate) fn row_key(&self) -> Bytes {
        let (kind, number) = match self {
            Self::Partition(config) => (&b"partition"[..], partition_number(config)),
            Self::Learned(config) => (&b"learned"[..], partition_number(config)),
            Self::Member(row) => (&b"member"[..], row.member.id.0),
            Self::Layout(_) => (&b"member"[..], ClusterState::RESERVED_NODE.0),
            Self::Applied(_) => (&b"epoch"[..], 0),
            Self::Voters(_) => (&b"voters"[..], 0),
            Self::Replaced(node, _) => (&b"replaced"[..], node.0),
        };
        match self {
            Self::Replaced(_, incarnation) => {
                [kind, &number.to_be_bytes(), &incarnation.0.to_be_bytes()].concat().into()
            }
            _ => [kind, &number.to_be_bytes()].concat().into(),
        }
    }
}

fn partition_number(config: &new::PartitionConfig) -> u32 {
    u32::from(config.group.0) << 16 | u32::from(config.partition.0)
}

/// The serialized form of [`ClusterRows`].
#[derive(Serialize, Deserialize)]
#[serde(rename = "ClusterRows")]
struct StoredRows {
    read: EntryId,
    voters: Option<Voters>,
    members: BTreeMap<NodeId, MemberRow>,
    replaced: BTreeSet<(NodeId, Incarnation)>,
    partitions: crate::types::partition_map::PartitionMap<new::PartitionConfig>,
    learned: BTreeMap<PartitionRef, new::PartitionConfig>,
}

impl From<ClusterRows> for StoredRows {
    fn from(rows: ClusterRows) -> Self {
        let ClusterRows { last_applied, voters, layout, mut members, replaced, partitions, learned } = rows;
        members.extend(layout.map(|row| (ClusterState::RESERVED_NODE, seal_layout(&row))));
        Self { read: last_applied, voters, members, replaced, partitions, learned }
    }
}

impl From<StoredRows> for ClusterRows {
    fn from(StoredRows { read, voters, mut members, replaced, partitions, learned }: StoredRows) -> Self {
        let layout = members.get(&ClusterState::RESERVED_NODE).and_then(open_layout);
        if layout.is_some() {
            members.remove(&ClusterState::RESERVED_NODE);
        }
        Self { last_applied: read, voters, layout, members, replaced, partitions, learned }
    }
}

serde_as!(ClusterRows, StoredRows);

impl ClusterRows {
    /// Merges a row. A row older than the current one is ignored.
    pub fn learn(&mut self, row: ClusterRow) {
        self.merge_row(row.into());
    }

    /// Returns a snapshot: all rows except those learned from peers. Merging them reproduces the metadata without
    /// replaying the changes. The applied index comes last.
    pub fn all(&self) -> impl Iterator<Item = ClusterRow> + '_ {
        self.snapshot().map(ClusterRow::from)
    }
}

impl ClusterState {
    /// Returns the rows that the change at `entry` produces, ending with the applied index. If the change is invalid,
    /// that is the only row, and the error is returned too. `known` is the last epoch that the proposer had applied.
    ///
    /// # Panics
    /// If `entry` is not at the next epoch. Changes must be applied in order.
    pub fn rows_of(&self, entry: EntryId, known: Epoch, change: &Change) -> (Vec<ClusterRow>, Option<ChangeError>) {
        let (rows, error) = self.rows_for(entry, known, &change.clone().into());
        (each(rows), error)
    }

    /// Merges a row; see [`ClusterRows::learn`].
    pub fn learn(&mut self, row: ClusterRow) {
        self.merge_row(row.into());
    }

    /// Returns a partition's configuration as an owned value, without its GC floor.
    pub fn partition_config(&self, group: GroupId, partition: PartitionId) -> PartitionConfig {
        new::PartitionConfig { gc_floor: Hlc::ZERO, recovered_at: None, ..self.config_of(group, partition) }.into()
    }

    /// Returns whether a partition configuration from a peer is valid for this cluster.
    pub fn is_valid_config(&self, config: &PartitionConfig) -> bool {
        self.accepts_config(&config.clone().into())
    }

    /// Returns the rebalancer's next change, with at most `moves_max` moves in progress, or `None` if it has no work.
    pub fn next_moves(&self, moves_max: usize, is_up: impl Fn(NodeId) -> bool) -> Option<Change> {
        self.plan_moves(moves_max, is_up).map(Change::from)
    }

    /// Returns the change that puts partitions which cannot be rebuilt back into service, with the data that is left.
    pub fn accept_data_loss(&self, is_up: impl Fn(NodeId) -> bool) -> Option<Change> {
        self.plan_data_loss(is_up).map(Change::from)
    }
}
