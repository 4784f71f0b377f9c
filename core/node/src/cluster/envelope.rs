//! Envelopes: the encoding of version 2 log entries and rows inside the released [`Change`] and [`ClusterRow`].
//!
//! Programs match those enums exhaustively, so they cannot gain a variant. An envelope is a value that version 1 never
//! produces, with a postcard payload:
//!
//! | payload | carrier | a build of version 1 would see |
//! |---|---|---|
//! | [`Extension`] | a move of partition 65,535, with one node id per byte | an invalid change, which has no effect |
//! | [`Layout`] | the row of node 0, with the bytes in hexadecimal as its address | a former member |
//!
//! No other module knows these encodings. New entries are appended to [`Extension`].

use super::amendment::Amendment;
use super::floor::Fence;
use super::layout::{ClusterVersion, Layout};
use super::{
    AdmittedIncarnation, Change, ClusterRow, ClusterRows, ClusterState, MemberRow, MemberStage, PartitionChange, Step,
};
use crate::types::codec;
use crate::types::config::Member;
use crate::types::id::{Epoch, GroupId, Incarnation, NodeId, PartitionId};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

const CARRIER_PARTITION: PartitionId = PartitionId(u16::MAX);

/// The content of a change of cluster version 2.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Extension {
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
}

impl Extension {
    pub(crate) fn into_change(self) -> Change {
        let homes = codec::encode(&self).iter().map(|byte| NodeId(u32::from(*byte))).collect();
        let step = Step::WriteBoth { homes };
        Change::Partitions([PartitionChange { group: GroupId(0), partition: CARRIER_PARTITION, step }].into())
    }
}

impl Amendment {
    /// Returns the change to propose. It is void if the members or the layout change after epoch `planned_at`.
    pub fn into_change(self, planned_at: Epoch) -> Change {
        Extension::Amend { planned_at, amendment: self }.into_change()
    }
}

impl Change {
    /// Returns the lowest cluster version that understands this change.
    pub fn version(&self) -> ClusterVersion {
        if self.payload().is_some() { ClusterVersion(2) } else { ClusterVersion::INITIAL }
    }

    pub(crate) fn extension(&self) -> Option<Extension> {
        let bytes: Option<Vec<u8>> = self.payload()?.iter().map(|byte| u8::try_from(byte.0).ok()).collect();
        postcard::from_bytes(&bytes?).ok()
    }

    fn payload(&self) -> Option<&[NodeId]> {
        let Self::Partitions(steps) = self else { return None };
        match &steps[..] {
            [PartitionChange { partition: CARRIER_PARTITION, step: Step::WriteBoth { homes }, .. }] => Some(homes),
            _ => None,
        }
    }
}

impl ClusterRow {
    /// Returns the lowest cluster version that understands this row.
    pub fn version(&self) -> ClusterVersion {
        if matches!(self, Self::Member(row) if row.is_envelope()) { ClusterVersion(2) } else { ClusterVersion::INITIAL }
    }
}

impl ClusterRows {
    pub(super) fn layout_row(&self) -> Option<&MemberRow> {
        self.members.get(&ClusterState::RESERVED_NODE).filter(|row| row.is_envelope())
    }
}

impl ClusterState {
    /// The id that no member of a cluster of version 2 can have.
    pub(super) const RESERVED_NODE: NodeId = NodeId(0);
}

impl MemberRow {
    /// Returns whether this row carries the layout. No node is admitted with incarnation 0.
    pub(crate) fn is_envelope(&self) -> bool {
        (self.member.id, self.life.incarnation, self.stage)
            == (ClusterState::RESERVED_NODE, Incarnation(0), MemberStage::Left)
            && self.life.admitted > ClusterState::BOOTSTRAP_EPOCH
    }

    /// Decodes the layout in an envelope. Returns `None` if it is malformed.
    pub(super) fn layout(&self) -> Option<Layout> {
        let digit = |character: u8| char::from(character).to_digit(16);
        let (pairs, _) = self.address.as_bytes().as_chunks::<2>();
        let bytes: Option<Vec<u8>> =
            pairs.iter().map(|&[high, low]| Some((digit(high)? << 4 | digit(low)?) as u8)).collect();
        postcard::from_bytes(&bytes?).ok().filter(Layout::is_well_formed)
    }
}

impl Layout {
    /// Returns the row of this layout. It supersedes those of earlier epochs.
    pub(super) fn to_row(&self, epoch: Epoch) -> ClusterRow {
        ClusterRow::Member(MemberRow {
            member: Member::new(ClusterState::RESERVED_NODE, "", ""),
            address: alloc::format!("{:x}", codec::encode(self)),
            life: AdmittedIncarnation { admitted: epoch, incarnation: Incarnation(0) },
            stage: MemberStage::Left,
        })
    }
}

#[cfg(test)]
mod tests;
