//! Unattended recovery: restores the replicas of an *abandoned* member, one that has been down, or has had a broken
//! disk, for `down_after`.
//!
//! A restore is an ordinary move. The member's replica stays in sync in the old set until the move ends, so it counts as
//! soon as the member returns. Only the sources differ: the target may do without the member, if it has itself seen it
//! down for that long, has read every other replica, and [`ClusterState::can_restore_without`] holds.
//!
//! Every write at a default level is on a second replica too, so the target then holds all that it replaces. If that
//! second disk is lost first, its replica is out of sync and the partition waits for the member. Any change of the
//! partition voids a [`super::Step::UseNew`] in flight. `core/tests/models/restore.rs` checks this rule.
//!
//! A write that this member alone has acknowledged, as at `one`, is lost with the move, unless it has a hint for it.
//!
//! Chains need no such rule: they exclude a member that is down, and each serving member has every write.
//!
//! No restore gives a failure domain a majority of a partition's replicas. The outage of one domain would otherwise make
//! the cluster depend on another. The restore then waits, unless an operator removes or drains the member.

use super::spread::gained_majority;
use super::{ClusterState, DomainKind, ReplicaSlot, Replicas};
use crate::types::config::Member;
use crate::types::id::{GroupId, NodeId, PartitionRef};
use crate::types::keyspace::{Consistency, Keyspace, Need, Regional};
use alloc::vec::Vec;

impl Replicas<'_> {
    /// Returns the replica that a move replaces, if it replaces exactly one.
    pub(super) fn replaced(self) -> Option<ReplicaSlot> {
        let mut departing = self.old_replicas().filter(|old| self.new_replicas().all(|new| new.node != old.node));
        let (first, second) = (departing.next(), departing.next());
        first.filter(|_| second.is_none() && self.move_targets().count() == 1)
    }
}

impl ClusterState {
    /// Returns whether the other replicas hold every write that `node` has acknowledged at a default level.
    pub(super) fn can_restore_without(&self, group: GroupId, replicas: Replicas<'_>, node: NodeId) -> bool {
        let local_count = replicas.old_replicas().filter(|it| self.region(it.node) == self.region(node)).count();
        // That includes the target of a move, or the move would end with one replica fewer in sync.
        let are_others_in_sync = replicas.replicas().all(|replica| replica.node == node || replica.counted);
        !self.is_chain(group)
            && replicas.size() > 1
            && are_others_in_sync
            && self.keyspaces_of(group).all(|keyspace| is_written_twice(keyspace, local_count))
    }

    /// Returns the abandoned member whose data the target of a move need not read, if there is one.
    pub(crate) fn skipped_source(
        &self,
        group: GroupId,
        replicas: Replicas<'_>,
        is_abandoned: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let node = replicas.replaced()?.node;
        (is_abandoned(node) && self.can_restore_without(group, replicas, node)).then_some(node)
    }

    /// Returns the domain that would gain a majority of the replicas, if `to` took the place of the abandoned `from`.
    pub(super) fn restore_objection(
        &self,
        group: GroupId,
        replicas: Replicas<'_>,
        from: NodeId,
        to: &Member,
    ) -> Option<DomainKind> {
        let from = self.known_member(from).filter(|_| !self.is_draining(from))?;
        // With a count for each region, a local level needs a majority of that count.
        let is_regional = !self.layout().groups[usize::from(group.0)].regions.is_empty();
        let holders = replicas.old_replicas().filter_map(|replica| self.known_member(replica.node));
        let set: Vec<&Member> = holders.filter(|member| !is_regional || member.region == from.region).collect();
        gained_majority(set.iter().copied().filter(|member| member.id != from.id), set.len(), from, to)
    }

    /// Returns a member and the kind of its domain, if a voter that is down stays one because of that domain's majority.
    pub fn voter_kept_by(&self, down: NodeId, is_up: impl Fn(NodeId) -> bool) -> Option<(&Member, DomainKind)> {
        self.voters()
            .iter()
            .find(|voter| voter.node == down)
            .and_then(|_| unanimous(self.voter_successors(down, is_up)))
    }

    /// Like [`Self::voter_kept_by`], for any replica that `down_after` would restore.
    pub fn replica_kept_by(&self, down: NodeId, is_up: impl Fn(NodeId) -> bool) -> Option<(&Member, DomainKind)> {
        let is_local = |member: &&Member| self.region(member.id) == self.region(down);
        let targets: Vec<&Member> =
            self.members().filter(is_local).filter(|it| is_up(it.id) && !self.is_draining(it.id)).collect();
        self.each_partition().find_map(|PartitionRef { group, id }| {
            let replicas = self.replicas(group, id);
            replicas.replica_on(down)?;
            let spare = targets.iter().copied().filter(|member| replicas.replica_on(member.id).is_none());
            unanimous(spare.map(|to| (to, self.restore_objection(group, replicas, down, to))))
        })
    }

    /// Returns whether most members of a node's region are up. If not, that is more likely a network partition or an
    /// outage of the region, and moving all its data would help nothing.
    pub(super) fn is_region_up(&self, node: NodeId, is_up: impl Fn(NodeId) -> bool) -> bool {
        let region = || self.members().filter(|member| Some(&member.region[..]) == self.region(node));
        2 * region().filter(|member| is_up(member.id)).count() > region().count()
    }
}

/// Returns the first objection, if there is one to each candidate.
fn unanimous<'a>(mut all: impl Iterator<Item = (&'a Member, Option<DomainKind>)>) -> Option<(&'a Member, DomainKind)> {
    let (member, objection) = all.next()?;
    objection.filter(|_| all.all(|(_, other)| other.is_some())).map(|kind| (member, kind))
}

/// Returns whether a write at the default level that a replica acknowledges is on another replica too. `local_count` is
/// the number of replicas in the region of the first.
fn is_written_twice(keyspace: &Keyspace, local_count: usize) -> bool {
    match keyspace.need(Consistency::Keyspace, false) {
        // The second copy may be on a fallback replica, which no target reads.
        _ if keyspace.sloppy => false,
        Ok(Need::Replicas(count)) => count > 1,
        Ok(Need::Regional(Regional::LocalQuorum)) => local_count > 1,
        Ok(Need::Regional(Regional::EachQuorum)) => true,
        Ok(Need::Regional(Regional::LocalOne)) | Err(_) => false,
    }
}
