//! Configuration changes in the Raft log.
//!
//! A change of cluster version 2 is stored as a move of partition 65,535, with one node id for each byte of its
//! [`Extension`]. The changes of later versions have variants of their own.

use super::mirror::{mirror, serde_as};
use crate::cluster::{Amendment, Change, Fence, PartitionChange, Step, Voter};
use crate::types::codec;
use crate::types::config::Member;
use crate::types::id::{Epoch, GroupId, Incarnation, NodeId, PartitionId, PartitionRef};
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

const ENVELOPE_PARTITION: PartitionId = PartitionId(u16::MAX);

#[derive(Serialize, Deserialize)]
#[serde(rename = "Change")]
enum StoredChange {
    Nothing,
    Admit { member: Member, address: String, incarnation: Incarnation },
    Remove { node: NodeId },
    Partitions(Vec<PartitionChange>),
    Voters(Vec<Voter>),
    Leave { node: NodeId, is_lost: bool },
    Alone(Voter),
    CountInRegion { node: NodeId, generations: Vec<(PartitionRef, Epoch)> },
    SetChainMinimum { node: NodeId, members: u8 },
    MarkDefaultCounts(Vec<GroupId>),
}

/// The content of a change of cluster version 2.
#[derive(Serialize, Deserialize)]
enum Extension {
    Amend {
        planned_at: Epoch,
        amendment: Amendment,
    },
    Confirm {
        node: NodeId,
        round: Epoch,
        is_empty: bool,
    },
    /// Keeps the number of the next variant. Only node recordings have this one, and those after the next.
    Input,
    Fence(Vec<Fence>),
}

mirror! {
    enum StoredChange = Change {
        Nothing,
        Admit { member, address, incarnation },
        Remove { node },
        Voters(voters),
        Leave { node, is_lost },
        Alone(voter),
        CountInRegion { node, generations },
        SetChainMinimum { node, members },
        MarkDefaultCounts(groups),
    }
    from_stored {
        Stored::Partitions(steps) => open(&steps).unwrap_or(Change::Partitions(steps)),
    }
    to_stored {
        Change::Partitions(steps) => Stored::Partitions(steps),
        Change::Amend { planned_at, amendment } => seal(&Extension::Amend { planned_at, amendment }),
        Change::ConfirmPrefix { node, round, is_empty } => seal(&Extension::Confirm { node, round, is_empty }),
        Change::RaiseFloors(fences) => seal(&Extension::Fence(fences)),
    }
}

serde_as!(Change, StoredChange);

fn seal(extension: &Extension) -> StoredChange {
    let step = Step::WriteBoth { replicas: codec::encode(extension).iter().map(|&byte| NodeId(byte.into())).collect() };
    StoredChange::Partitions([PartitionChange { group: GroupId(0), partition: ENVELOPE_PARTITION, step }].into())
}

fn open(steps: &[PartitionChange]) -> Option<Change> {
    match postcard::from_bytes(&enveloped_bytes(steps)?).ok()? {
        Extension::Amend { planned_at, amendment } => Some(Change::Amend { planned_at, amendment }),
        Extension::Confirm { node, round, is_empty } => Some(Change::ConfirmPrefix { node, round, is_empty }),
        Extension::Fence(fences) => Some(Change::RaiseFloors(fences)),
        Extension::Input => None,
    }
}

/// Returns the content of a change with these steps, if it is an envelope.
pub fn enveloped_bytes(steps: &[PartitionChange]) -> Option<Vec<u8>> {
    let [PartitionChange { partition: ENVELOPE_PARTITION, step: Step::WriteBoth { replicas }, .. }] = steps else {
        return None;
    };
    replicas.iter().map(|byte| u8::try_from(byte.0).ok()).collect()
}
