//! The serialized form of a configuration change: the released variants, followed by those of later cluster versions.

use super::carrier;
use super::cluster::{Change, PartitionChange, open_steps};
use super::mirror::{mirror, serde_as};
use crate::cluster::{self as new, Voter};
use crate::types::config::Member;
use crate::types::id::{Epoch, GroupId, Incarnation, NodeId, PartitionRef};
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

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

mirror! {
    enum Change = StoredChange {
        Nothing,
        Admit { member, address, incarnation },
        Remove { node },
        Partitions(inner),
        Voters(inner),
        Leave { node, is_lost },
        Alone(inner),
    }
    to_released {
        New::CountInRegion { .. } | New::SetChainMinimum { .. } | New::MarkDefaultCounts(_) =>
            unreachable!("the caller converts the changes of later versions"),
    }
}

impl From<new::Change> for StoredChange {
    fn from(change: new::Change) -> Self {
        match change {
            new::Change::CountInRegion { node, generations } => Self::CountInRegion { node, generations },
            new::Change::SetChainMinimum { node, members } => Self::SetChainMinimum { node, members },
            new::Change::MarkDefaultCounts(groups) => Self::MarkDefaultCounts(groups),
            released => {
                assert!(!carrier::is_later_change(&released), "a change of a later version needs its own stored form");
                Change::from(released).into()
            }
        }
    }
}

impl From<StoredChange> for new::Change {
    fn from(change: StoredChange) -> Self {
        match change {
            StoredChange::CountInRegion { node, generations } => Self::CountInRegion { node, generations },
            StoredChange::SetChainMinimum { node, members } => Self::SetChainMinimum { node, members },
            StoredChange::MarkDefaultCounts(groups) => Self::MarkDefaultCounts(groups),
            // Stored bytes never hold a carrier, so none is opened.
            StoredChange::Partitions(steps) => open_steps(steps),
            released => Change::from(released).into(),
        }
    }
}

serde_as!(new::Change, StoredChange);
