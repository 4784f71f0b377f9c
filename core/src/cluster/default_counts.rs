//! Default replica counts: a count that was lowered for lack of members rises to three as the cluster grows.
//!
//! The bootstrap configuration holds only the lowered count. From cluster version 4 on, an initial member whose file names
//! no count therefore marks the groups in the Raft log. The change that admits a member then also raises their count, so
//! the new member never holds the only copy of a key. A count that an operator sets ends that.

use super::layout::{ClusterVersion, CountOrigin, GroupShape, Layout};
use super::{Change, ClusterRow, ClusterState};
use crate::types::id::{Epoch, GroupId, NodeId};
use alloc::vec::Vec;
use bytes::Bytes;

/// The replica count of a cluster that has enough members, unless its operator names another.
pub const REPLICAS_DEFAULT: u8 = 3;

/// Returns the change that marks the keyspaces for which the file of `node` names no count, if that is needed. Its host
/// proposes this until it is not.
pub fn default_counts_change(cluster: &ClusterState, node: NodeId, prefixes: &[Bytes]) -> Option<Change> {
    // The file of a member that has joined does not describe the bootstrap.
    if !cluster.bootstrap().has_member(node) {
        return None;
    }

    let is_listed = |group| cluster.keyspaces_of(group).any(|keyspace| prefixes.contains(&keyspace.prefix));
    let groups = cluster.groups().map(|(group, _)| group).filter(|group| cluster.may_be_lowered(*group));
    let groups: Vec<GroupId> = groups.filter(|group| is_listed(*group)).collect();
    (!groups.is_empty()).then_some(Change::MarkDefaultCounts(groups))
}

impl ClusterState {
    pub(super) fn default_count_rows(&self, epoch: Epoch, groups: &[GroupId]) -> Option<[ClusterRow; 1]> {
        if !groups.iter().all(|group| self.may_be_lowered(*group)) {
            return None;
        }

        let mut layout = self.layout().clone();
        layout.count_origins.extend(groups.iter().map(|group| (*group, CountOrigin::Default)));
        Some([layout.into_row(epoch)])
    }

    /// Raises the default counts in the new rows of a change, as far as the members then allow.
    pub(super) fn raise_default_counts(&self, epoch: Epoch, rows: &mut [ClusterRow]) {
        let has_lowered_count = |row: &ClusterRow| match row {
            ClusterRow::Layout(row) => row.layout.default_groups().any(|(_, n)| n < REPLICAS_DEFAULT),
            _ => false,
        };
        let Some(at) = rows.iter().position(has_lowered_count) else { return };

        let mut after = self.clone();
        rows.iter().for_each(|row| after.merge_row(row.clone()));
        let holders = after.members().filter(|member| !after.is_draining(member.id));
        let wanted = holders.take(REPLICAS_DEFAULT.into()).count() as u8;

        let mut layout = after.layout().clone();
        for (group, _) in after.layout().default_groups().filter(|(_, n)| *n < wanted) {
            layout.groups[usize::from(group.0)].n = wanted;
            (layout.was_resized, layout.changed_at) = (true, epoch);
        }
        // An operator could not raise the count beyond the size limit of the metadata either.
        if after.check_growth(&layout).is_ok() {
            rows[at] = layout.into_row(epoch);
        }
    }

    /// Returns how many partitions have not reached their default count yet.
    pub(crate) fn partitions_below_default_count(&self) -> usize {
        let below = |(group, n)| self.partitions_in(group).filter(|it| self.replicas(group, it.id).size() < n).count();
        self.layout().default_groups().map(below).sum()
    }

    /// Returns whether some keys have one replica, and nothing tells whether an operator has chosen that.
    pub(crate) fn has_unconfirmed_single_copies(&self) -> bool {
        self.groups().any(|(group, _)| self.is_unconfirmed_single_copy(group))
    }

    /// Returns whether it changes anything if an operator sets the count that a group already has.
    pub(super) fn can_confirm_count(&self, group: GroupId) -> bool {
        self.layout().count_origins.get(&group) == Some(&CountOrigin::Default) || self.is_unconfirmed_single_copy(group)
    }

    fn is_unconfirmed_single_copy(&self, group: GroupId) -> bool {
        let layout = self.layout();
        // Earlier versions record only that some count has been set.
        let is_known = if self.version() < ClusterVersion(4) {
            layout.was_resized
        } else {
            layout.count_origins.contains_key(&group)
        };
        // Several initial members could have held more replicas, so there a single one was chosen.
        !is_known && self.bootstrap().members().len() == 1 && layout.groups[usize::from(group.0)].n == 1
    }

    fn may_be_lowered(&self, group: GroupId) -> bool {
        let layout = self.layout();
        let is_lowered = |shape: &GroupShape| {
            shape.n < REPLICAS_DEFAULT
                && usize::from(shape.n) == self.bootstrap().members().len()
                && shape.regions.is_empty()
        };
        self.version() >= ClusterVersion(4)
            && !layout.count_origins.contains_key(&group)
            && layout.groups.get(usize::from(group.0)).is_some_and(is_lowered)
    }
}

impl Layout {
    /// Records that an operator has set the count of a group.
    pub(super) fn name_count(&mut self, group: GroupId) {
        if self.version >= ClusterVersion(4) {
            self.count_origins.insert(group, CountOrigin::Named);
        }
    }

    /// Records the origin of an added group's count. Unless an operator names one, it is that of the enclosing keyspace.
    pub(super) fn inherit_count_origin(&mut self, added: GroupId, enclosing: Option<GroupId>) {
        let replicas = |group: GroupId| self.groups.get(usize::from(group.0)).map(|shape| (shape.n, &shape.regions));
        match enclosing.filter(|enclosing| replicas(*enclosing) == replicas(added)) {
            Some(enclosing) => {
                let origin = self.count_origins.get(&enclosing).copied();
                self.count_origins.extend(origin.map(|origin| (added, origin)));
            }
            None => self.name_count(added),
        }
    }

    /// Returns the groups with a default count, and that count.
    fn default_groups(&self) -> impl Iterator<Item = (GroupId, u8)> + '_ {
        let groups = self.count_origins.iter().filter(|(_, origin)| **origin == CountOrigin::Default);
        groups.map(|(group, _)| (*group, self.groups[usize::from(group.0)].n))
    }
}
