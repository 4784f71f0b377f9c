//! The rows of the cluster's metadata.
//!
//! | payload | envelope |
//! |---|---|
//! | layout | the row of node 0, which has left, with the bytes in hexadecimal as its address |
//! | GC floor | a last slot of the old replica set, for node 0, with the floor as its generation |
//! | recovery epoch | the same, in a `counted` slot before it |

use super::mirror::{mirror, serde_as};
use crate::cluster::{
    AdmittedIncarnation, ClusterRow, ClusterRows, ClusterState, LayoutRow, MemberRow, MemberStage, PartitionConfig,
    ReplicaSlot, Voters,
};
use crate::types::config::Member;
use crate::types::id::{EntryId, Epoch, GroupId, Incarnation, NodeId, PartitionId, PartitionRef};
use crate::types::partition_map::PartitionMap;
use crate::types::version::Hlc;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Marks the generation of an envelope slot. No epoch or timestamp has this bit.
const ENVELOPE_BIT: u64 = 1 << 63;

/// A partition's configuration in rows and frames.
#[derive(Serialize, Deserialize)]
#[serde(rename = "PartitionConfig")]
pub(crate) struct StoredConfig {
    pub(crate) group: GroupId,
    pub(crate) partition: PartitionId,
    pub(crate) epoch: Epoch,
    /// The old replica set, followed by its envelopes.
    pub(crate) old: Vec<ReplicaSlot>,
    pub(crate) new: Vec<ReplicaSlot>,
}

impl From<StoredConfig> for PartitionConfig {
    fn from(StoredConfig { group, partition, epoch, mut old, new }: StoredConfig) -> Self {
        let gc_floor = take_envelope(&mut old, false).and_then(Hlc::from_ticks).unwrap_or(Hlc::ZERO);
        let recovered_at = take_envelope(&mut old, true).filter(|epoch| *epoch > 0).map(Epoch);
        Self { group, partition, epoch, old, new, gc_floor, recovered_at }
    }
}

impl From<PartitionConfig> for StoredConfig {
    fn from(config: PartitionConfig) -> Self {
        let PartitionConfig { group, partition, epoch, mut old, new, gc_floor, recovered_at } = config;
        for (value, counted) in [(recovered_at.map_or(0, |epoch| epoch.0), true), (gc_floor.as_ticks(), false)] {
            let slot =
                ReplicaSlot { node: ClusterState::RESERVED_NODE, generation: Epoch(value | ENVELOPE_BIT), counted };
            old.extend((value > 0).then_some(slot));
        }
        Self { group, partition, epoch, old, new }
    }
}

serde_as!(PartitionConfig, StoredConfig);

/// Removes the last slot if it is an envelope with this `counted` flag, and returns its value.
fn take_envelope(slots: &mut Vec<ReplicaSlot>, counted: bool) -> Option<u64> {
    let envelope = slots.pop_if(|last| {
        last.node == ClusterState::RESERVED_NODE && last.generation.0 >= ENVELOPE_BIT && last.counted == counted
    })?;
    Some(envelope.generation.0 ^ ENVELOPE_BIT)
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "ClusterRow")]
enum StoredRow {
    Partition(PartitionConfig),
    Learned(PartitionConfig),
    Member(MemberRow),
    #[serde(rename = "Read")]
    Applied(EntryId),
    Voters(Voters),
    Replaced(NodeId, Incarnation),
}

mirror! {
    enum StoredRow = ClusterRow {
        Partition(config),
        Learned(config),
        Applied(entry),
        Voters(voters),
        Replaced(node, incarnation),
    }
    from_stored {
        Stored::Member(row) => open_layout(&row).map_or(ClusterRow::Member(row), ClusterRow::Layout),
    }
    to_stored {
        ClusterRow::Member(row) => Stored::Member(row),
        ClusterRow::Layout(row) => Stored::Member(seal_layout(&row)),
    }
}

serde_as!(ClusterRow, StoredRow);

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

impl ClusterRow {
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

fn partition_number(config: &PartitionConfig) -> u32 {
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
    partitions: PartitionMap<PartitionConfig>,
    learned: BTreeMap<PartitionRef, PartitionConfig>,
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
