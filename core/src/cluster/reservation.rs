//! Adding a keyspace: the rounds of confirmations between the reservation of its prefix and its activation.
//!
//! A new prefix takes keys away from the enclosing keyspace, so none of them may be stored.
//!
//! 1. Every member searches its rows. Requests continue, so naming a prefix that is in use disturbs no client.
//! 2. The prefix is *fenced*: a member that has applied this neither serves nor stores its keys. Every member searches
//!    again. All members are needed, not only replicas, since any of them may coordinate a request or hold a hint.
//! 3. The last confirmation activates the keyspace, in a new placement group. Its partitions start at that epoch, so
//!    that delayed messages for the enclosing keyspace are stale.
//!
//! A member that finds a key or a tombstone cancels the reservation. A change of members restarts the round.

use super::layout::{GroupShape, Layout, Reservation};
use super::placement::Placement;
use super::{ClusterRow, ClusterState, KeyLocation, PartitionConfig, ReplicaSlot};
use crate::types::config::Member;
use crate::types::id::{Epoch, GroupId, Key, NodeId, PartitionRef};
use crate::types::keyspace::{Keyspace, Versions};
use crate::types::version::Record;
use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Reverse;

impl ClusterState {
    /// Returns the keyspace that is being added, if any.
    pub fn reservation(&self) -> Option<&Reservation> {
        self.layout().reservation.as_ref()
    }

    /// Returns the members whose confirmation the reservation waits for.
    pub fn unconfirmed_members(&self) -> Vec<NodeId> {
        let is_awaited = |node: &NodeId| self.reservation().is_some_and(|open| !open.confirmed.contains(node));
        self.members().map(|member| member.id).filter(is_awaited).collect()
    }

    /// Returns the last prefix whose reservation was cancelled because it holds keys, and the epoch of that.
    pub fn occupied_prefix(&self) -> Option<(&Bytes, Epoch)> {
        self.layout().occupied_prefix.as_ref().map(|(prefix, epoch)| (prefix, *epoch))
    }

    /// Returns whether a key would belong to the keyspace that is being added.
    pub(crate) fn is_reserved(&self, key: &[u8]) -> bool {
        self.reservation().is_some_and(|Reservation { keyspace: reserved, .. }| {
            let is_shorter = |at: usize| self.keyspaces()[at].prefix.len() < reserved.prefix.len();
            reserved.matches_key(key) && self.keyspace_number(key).is_none_or(is_shorter)
        })
    }

    /// Returns whether a key must be neither served nor stored, because other nodes may have activated its keyspace.
    pub(crate) fn is_fenced(&self, key: &Key) -> bool {
        self.reservation().is_some_and(Reservation::is_fenced) && self.is_reserved(key.bytes())
    }

    /// Like [`Self::locate`], but returns `None` for a fenced key.
    pub(crate) fn locate_served(&self, key: &Key) -> Option<KeyLocation<'_>> {
        let (keyspace, group) = self.served_keyspace(key)?;
        Some(KeyLocation { keyspace, group, partition: self.partition_of(key) })
    }

    /// Returns a key's keyspace and its group, or `None` if the key has none or is fenced.
    #[inline]
    pub(crate) fn served_keyspace(&self, key: &Key) -> Option<(&Keyspace, GroupId)> {
        let number = self.keyspace_number(key.bytes()).filter(|_| !self.is_fenced(key))?;
        let (_, group) = self.layout().keyspaces[number];
        Some((&self.keyspaces()[number], group))
    }

    /// Returns whether a record from a peer may be stored in a partition: its key is served there, in its mode.
    pub(crate) fn is_record_of(&self, partition: PartitionRef, key: &Key, record: &Record) -> bool {
        self.locate_served(key).is_some_and(|location| {
            PartitionRef::new(location.group, location.partition) == partition
                && matches!(record, Record::Siblings(_)) == (location.keyspace.rules().versions == Versions::Replica)
        })
    }

    /// Returns the group of the keyspace that encloses the reserved prefix.
    pub(crate) fn enclosing_group(&self) -> Option<GroupId> {
        let at = self.keyspace_number(&self.reservation()?.keyspace.prefix)?;
        Some(self.layout().keyspaces[at].1)
    }

    pub(super) fn confirmation_rows(
        &self,
        epoch: Epoch,
        node: NodeId,
        round: Epoch,
        is_empty: bool,
    ) -> Option<Vec<ClusterRow>> {
        let mut layout = self.layout().clone();
        let open = layout.reservation.as_mut().filter(|open| open.round == round && self.is_member(node))?;
        if !open.confirmed.insert(node) {
            return None;
        }
        let is_complete = open.confirmed.len() == self.members_len();
        if !is_empty {
            layout.occupied_prefix = Some((open.keyspace.prefix.clone(), epoch));
            layout.reservation = None;
        } else if is_complete && open.is_fenced && !self.has_enclosing_chain_changed(round) {
            return Some(self.activation_rows(epoch, &open.keyspace));
        } else if is_complete {
            open.is_fenced = true;
            open.start_round(epoch);
        }
        Some([layout.into_row(epoch)].into())
    }

    /// A chain member cannot refuse its predecessor's updates, so only the head's confirmation is final, and only if
    /// it was the head throughout the round.
    fn has_enclosing_chain_changed(&self, since: Epoch) -> bool {
        self.enclosing_group().filter(|group| self.is_chain(*group)).is_some_and(|group| {
            self.partitions_in(group).any(|partition| self.applied_replicas(group, partition.id).epoch > since)
        })
    }

    /// Returns the rows that add a keyspace and its group. The layout comes first, since it defines the group.
    pub(super) fn activation_rows(&self, epoch: Epoch, keyspace: &Keyspace) -> Vec<ClusterRow> {
        let mut layout = Layout { changed_at: epoch, reservation: None, ..self.layout().clone() };
        let group = GroupId(layout.groups.len() as u8);
        layout.groups.push(GroupShape::of(keyspace));
        let enclosing = self.keyspace_number(&keyspace.prefix).map(|at| self.group_of_keyspace(at));
        layout.inherit_count_origin(group, enclosing);
        layout.keyspaces.push((keyspace.clone(), group));
        layout.keyspaces.sort_by_key(|(keyspace, _)| (Reverse(keyspace.prefix.len()), keyspace.prefix.clone()));
        let holders: Vec<Member> = self.members().filter(|member| !self.is_draining(member.id)).cloned().collect();
        let placement = Placement::of(&holders, self.partitions(), keyspace.n, &keyspace.regions);
        // Keys under the prefix may have been purged, and their new versions must be higher.
        let is_chain = GroupShape::of(keyspace).is_chain;
        let floor = self.highest_floor(is_chain);
        layout.initial_floors.extend(is_chain.then_some((group, floor)));
        let partitions = self.partitions_in(group).map(|PartitionRef { id: partition, .. }| {
            let slot = |&node: &NodeId| ReplicaSlot { node, generation: epoch, counted: true };
            let old = placement.replicas(partition).iter().map(slot).collect();
            ClusterRow::Partition(PartitionConfig {
                group,
                partition,
                epoch,
                old,
                new: Vec::new(),
                gc_floor: floor,
                recovered_at: None,
            })
        });
        [layout.into_row(epoch)].into_iter().chain(partitions).collect()
    }
}
