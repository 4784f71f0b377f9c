//! Rebalancing: starts and aborts partition moves, until every member holds replicas in proportion to its weight.
//!
//! `planner.rs` chooses the moves. A cluster whose members and layout never changed moves nothing.
//!
//! The plan is a pure function of the cluster metadata and of which members are up.

use super::move_slots::MoveSlots;
use super::planner::Planner;
use super::{Change, ClusterState, PartitionChange, PartitionConfig, ReplicaSlot, Replicas, Stage, Step};
use crate::types::config::Member;
use crate::types::id::PartitionRef;
use crate::types::id::{GroupId, NodeId};
use crate::types::keyspace::{Keyspace, Versions};
use alloc::vec::Vec;

/// The members that the Raft leader treats differently from others that are up or down.
#[derive(Default)]
pub(crate) struct Impaired {
    /// Those that have been down for too long. Their replicas are restored on other members.
    pub(crate) abandoned: Vec<NodeId>,
    /// Those with a full disk, which receive no replicas.
    pub(crate) full: Vec<NodeId>,
    /// Those with a slow disk or link. They serve as sources, and receive only the replicas that no other member can take.
    pub(crate) slow: Vec<NodeId>,
}

/// Returns how many replicas must stream all their data before a rebuilt one is in sync. With majority writes, the
/// sources must intersect every majority. If one replica can acknowledge a write alone, all remaining in-sync replicas
/// are needed.
pub(crate) fn sources_needed(keyspace: &Keyspace, replica_count: usize, in_sync_count: usize) -> usize {
    match keyspace.rules().versions {
        Versions::Quorum => replica_count - replica_count / 2,
        Versions::Clock | Versions::Replica => in_sync_count.max(1),
        Versions::Head => 1,
    }
}

impl ClusterState {
    /// Returns the next change toward equal shares and drained leaving members, or `None` if there is nothing to do. A
    /// member takes part in at most `moves_max` moves at a time. Only members that are up receive replicas.
    ///
    /// The moves to a target that `may_return` are kept, if requests can do without it.
    pub(crate) fn next_moves_with_grace(
        &self,
        moves_max: usize,
        is_up: impl Fn(NodeId) -> bool,
        may_return: impl Fn(NodeId) -> bool,
        impaired: &Impaired,
    ) -> Option<Change> {
        let Impaired { abandoned, full, slow } = impaired;
        if moves_max == 0 {
            return None;
        }
        let is_due = |node: &NodeId| !self.is_rebalancing_paused() && self.is_region_up(*node, &is_up);
        let to_restore: Vec<NodeId> = abandoned.iter().copied().filter(is_due).collect();
        if to_restore.is_empty() && self.has_bootstrap_placement() {
            return None;
        }
        let moving = self.rows.partitions.values().filter(|config| config.stage() == Stage::WriteBoth);
        let mut aborts = Vec::new();
        let mut slots = MoveSlots::new(moves_max);
        for config in moving {
            // A move that is waiting for a source that is down does not count against the limit.
            let is_stalled = !self.has_sources_up(config, abandoned, &is_up);
            if !is_stalled {
                slots.take(config.replicas().replicas().map(|replica| replica.node));
            }
            // Abort a move whose target is gone, full or down, since quorums depend on it. Another target will be chosen.
            let is_gone = |replica: ReplicaSlot| {
                let is_awaited = || may_return(replica.node) && self.has_quorums_without(config, replica.node, &is_up);
                !self.is_member(replica.node)
                    || self.is_draining(replica.node)
                    || full.contains(&replica.node)
                    || !(is_up(replica.node) || is_awaited())
            };
            // A smaller set may have no quorum without one of its replicas, while the old set still has.
            let can_stream = |replica: ReplicaSlot| !replica.counted || is_up(replica.node);
            let is_weakened = config.replicas().is_shrinking() && !config.replicas().new_replicas().all(can_stream);
            // Also abort a move with several targets: a target reports completion, and it cannot know about the others.
            if is_weakened
                || self.delays_repair(config, is_stalled, &to_restore)
                || config.replicas().move_targets().any(is_gone)
                || self.has_needless_slow_target(config, impaired, &to_restore, &is_up)
                || config.replicas().move_targets().count() > 1
            {
                let (group, partition) = (config.group, config.partition);
                aborts.push(PartitionChange { group, partition, step: Step::Abort });
            }
        }
        if !aborts.is_empty() {
            aborts.truncate(moves_max);
            return Some(Change::Partitions(aborts));
        }
        let mut steps = Vec::new();
        for (group, _) in self.groups().filter(|_| !self.is_rebalancing_paused()) {
            Planner::new(self, group, &is_up)
                .without(&to_restore)
                .with_full_disks(full)
                .with_slow_members(slow)
                .plan(moves_max, &mut slots, &mut steps);
        }
        if !steps.is_empty() {
            return Some(Change::Partitions(steps));
        }
        // Only lost members are removed here. A live one proposes its own removal, because it may still hold fallback
        // writes.
        let mut lost = self.rows.members.keys().filter(|node| self.is_lost(**node) && self.has_handed_over(**node));
        lost.next().map(|&node| Change::Remove { node })
    }

    /// Returns whether the sources that a move needs are up.
    fn has_sources_up(&self, config: &PartitionConfig, abandoned: &[NodeId], is_up: impl Fn(NodeId) -> bool) -> bool {
        let (partition, replicas) = (PartitionRef::new(config.group, config.partition), config.replicas());
        let skipped = self.skipped_source(config.group, replicas, |node| abandoned.contains(&node));
        let is_ready = |replica: ReplicaSlot| !replica.counted || is_up(replica.node) || Some(replica.node) == skipped;
        let vacant = replicas.move_targets().next().and_then(|target| self.replaced_in_region(replicas, target.node));
        let regional = || self.regional_sources(partition, replicas, vacant?);
        replicas.old_replicas().all(is_ready) || regional().is_some_and(|sources| sources.into_iter().all(&is_up))
    }

    /// Returns whether a move must give way, because a moving partition can neither rebuild a replica nor restore one.
    fn delays_repair(&self, config: &PartitionConfig, is_stalled: bool, to_restore: &[NodeId]) -> bool {
        let (group, replicas) = (config.group, config.replicas());
        let replaced = replicas.replaced();
        let awaits_restore = |replica: ReplicaSlot| {
            replica.counted
                && to_restore.contains(&replica.node)
                && Some(replica) != replaced
                && self.can_restore_without(group, replicas, replica.node)
        };
        // A target that has lost its copy counts toward no quorum, so the new set is weaker than the old one.
        let has_lost_copy = replicas.move_targets().any(|target| !target.counted)
            || is_stalled && replicas.old_replicas().any(|replica| !replica.counted);
        let is_optional = !self.is_chain(group) && replaced.is_some_and(|replica| replica.counted);
        is_optional && has_lost_copy || replicas.old_replicas().any(awaits_restore)
    }

    /// Returns whether requests wait for the slow target of a move, although the move is optional or another member could
    /// take the replica. A target that no quorum needs may stay, since the stream itself can be what slows its disk.
    fn has_needless_slow_target(
        &self,
        config: &PartitionConfig,
        Impaired { full, slow, .. }: &Impaired,
        to_restore: &[NodeId],
        is_up: impl Fn(NodeId) -> bool,
    ) -> bool {
        let (replicas, is_fast) = (config.replicas(), |node| is_up(node) && !slow.contains(&node));
        let Some(ReplicaSlot { node: target, .. }) = replicas.move_targets().find(|it| slow.contains(&it.node)) else {
            return false;
        };
        let source = replicas.replaced().map(|replica| replica.node);
        let is_alternative = |member: &Member| {
            is_fast(member.id)
                && !full.contains(&member.id)
                && !self.is_draining(member.id)
                && replicas.replica_on(member.id).is_none()
                && self.region(member.id) == self.region(target)
                && source.is_none_or(|source| self.restore_objection(config.group, replicas, source, member).is_none())
        };

        let is_optional = source.is_some_and(|source| !self.is_draining(source) && !to_restore.contains(&source));
        !self.has_quorums_without(config, target, &is_up) && (is_optional || self.members().any(is_alternative))
    }

    /// Returns whether the new replica set of a move meets every majority and default level without `target`.
    fn has_quorums_without(&self, config: &PartitionConfig, target: NodeId, is_up: impl Fn(NodeId) -> bool) -> bool {
        let (group, new) = (config.group, &config.new);
        let has_spare =
            |keyspace: &Keyspace| usize::from(keyspace.n) == new.len() && keyspace.r.max(keyspace.w) < keyspace.n;
        // A chain waits for its joining member. A regional level needs a majority in the target's region.
        !self.is_chain(group)
            && new.iter().all(|replica| replica.counted && (replica.node == target || is_up(replica.node)))
            && new.iter().filter(|replica| self.region(replica.node) == self.region(target)).count() >= 3
            && self.keyspaces_of(group).all(has_spare)
    }

    /// Returns the target of each move.
    pub(crate) fn move_targets(&self) -> impl Iterator<Item = NodeId> {
        self.rows.partitions.values().flat_map(|config| config.replicas().move_targets()).map(|target| target.node)
    }

    /// Returns whether enough replicas are in sync to rebuild a lost one.
    pub(crate) fn can_rebuild(&self, group: GroupId, replicas: Replicas<'_>) -> bool {
        let (all, in_sync_count) =
            (replicas.old_replicas().count(), replicas.old_replicas().filter(|replica| replica.counted).count());
        let needed = self.keyspaces_of(group).map(|keyspace| sources_needed(keyspace, all, in_sync_count));
        in_sync_count >= needed.max().unwrap_or(1)
    }

    /// Returns whether a member is a replica of any partition, on either side of a move.
    pub(super) fn is_replica(&self, node: NodeId) -> bool {
        self.each_partition()
            .any(|PartitionRef { group, id: partition }| self.replicas(group, partition).replica_on(node).is_some())
    }

    /// Returns whether no partition moves, and none would if all members were up and the rebalancer were running.
    pub fn is_balanced(&self) -> bool {
        self.moves().next().is_none() && self.ideal_moves(1).is_empty()
    }

    /// Returns the next moves if all members were up and in sync. No move may be in progress.
    pub(super) fn ideal_moves(&self, moves_max: usize) -> Vec<PartitionChange> {
        let mut steps = Vec::new();
        for (group, _) in self.groups().filter(|_| !self.has_bootstrap_placement()) {
            Planner::ideal(self, group).plan(moves_max, &mut MoveSlots::new(usize::MAX), &mut steps);
        }
        steps
    }

    /// Returns the partitions that are moving. A chain member that rejoins its own chain is no move.
    pub(super) fn moves(&self) -> impl Iterator<Item = &PartitionConfig> {
        let is_move = |replicas: Replicas<'_>| replicas.is_shrinking() || replicas.move_targets().next().is_some();
        self.rows.partitions.values().filter(move |config| is_move(config.replicas()))
    }

    /// Returns whether a member must give up all its replicas.
    pub(super) fn is_draining(&self, node: NodeId) -> bool {
        self.is_leaving(node) || self.weight(node) == 0
    }

    /// Returns whether nothing that affects placement has changed since bootstrap. An exclusion from a chain does not:
    /// it comes with a fault, which is the worst time to begin optional moves.
    fn has_bootstrap_placement(&self) -> bool {
        let has_bootstrap_nodes = |config: &PartitionConfig| {
            let initial = self.bootstrap_replicas(config.group, config.partition);
            config.replicas().replicas().all(|replica| initial.replica_on(replica.node).is_some())
        };
        let layout = self.layout();
        self.member_rows().next().is_none()
            && self.rows.partitions.values().all(has_bootstrap_nodes)
            && layout.weights.is_empty()
            && !layout.was_resized
    }
}

#[cfg(test)]
impl ClusterState {
    /// Plans the moves of a cluster whose members are either healthy or down for good.
    pub(super) fn plan_moves(&self, moves_max: usize, is_up: impl Fn(NodeId) -> bool) -> Option<Change> {
        self.next_moves_with_grace(moves_max, is_up, |_| false, &Impaired::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::config::BootstrapConfig;
    use crate::types::id::{ClusterId, EntryId, Incarnation, PartitionId, Term};
    use crate::types::keyspace::Mode;
    use alloc::collections::BTreeMap;
    use alloc::collections::BTreeSet;
    use alloc::format;
    use alloc::string::{String, ToString};
    use bytes::Bytes;

    fn member(id: u32, racks: u32) -> Member {
        Member::new(NodeId(id), "z", format!("r{}", id % racks))
    }

    fn bootstrapped(members: u32, racks: u32, copies: &[u8]) -> ClusterState {
        let keyspace = |&n: &u8| Keyspace::new(Bytes::from(n.to_string()), Mode::Register, [n, n / 2 + 1, n / 2 + 1]);
        let highest = *copies.iter().max().unwrap();
        let members = (1..=members).map(|id| member(id, racks)).collect();
        let keyspaces = copies.iter().map(keyspace).collect();
        ClusterState::bootstrapped(BootstrapConfig::checked(ClusterId(1), members, 64, highest, keyspaces).unwrap())
    }

    fn apply(state: &mut ClusterState, change: &Change) {
        let next = EntryId { term: Term(0), epoch: state.epoch().next() };
        let (rows, error) = state.rows_for(next, state.epoch(), change);
        assert_eq!(error, None, "{change:?}");
        rows.into_iter().for_each(|row| state.merge_row(row));
    }

    /// Applies every proposed change and completes each move. Returns the number of replicas moved.
    fn rebalance(state: &mut ClusterState) -> usize {
        let mut moved = 0;
        let leader = |state: &ClusterState| {
            let mut voters = state.voters().iter().map(|voter| voter.node);
            voters.find(|&node| !state.is_leaving(node)).unwrap()
        };
        while let Some(all) = state.next_voters(5, leader(state), |_| true) {
            apply(state, &Change::Voters(all));
        }
        while let Some(change) = state.plan_moves(16, |_| true) {
            apply(state, &change);
            let Change::Partitions(steps) = change else { continue };
            if steps[0].step == Step::Abort {
                continue;
            }
            moved += steps.len();
            let done = |change: &PartitionChange| PartitionChange { step: Step::UseNew, ..change.clone() };
            apply(state, &Change::Partitions(steps.iter().map(done).collect()));
            assert!(moved < 1_000, "rebalancing terminates");
        }
        moved
    }

    fn loads(state: &ClusterState, group: GroupId) -> BTreeMap<u32, usize> {
        let mut loads = BTreeMap::new();
        for partition in 0..state.partitions() {
            let replicas: Vec<ReplicaSlot> = state.replicas(group, PartitionId(partition)).old_replicas().collect();
            let distinct: BTreeSet<NodeId> = replicas.iter().map(|replica| replica.node).collect();
            assert_eq!(distinct.len(), replicas.len());
            replicas.iter().for_each(|replica| *loads.entry(replica.node.0).or_default() += 1);
        }
        loads
    }

    fn admit(state: &mut ClusterState, id: u32, racks: u32) {
        let change = Change::Admit { member: member(id, racks), address: String::new(), incarnation: Incarnation(9) };
        apply(state, &change);
    }

    #[test]
    fn new_member_gets_its_share_with_minimal_movement() {
        let mut state = bootstrapped(3, 9, &[3, 2]);
        assert_eq!(state.plan_moves(16, |_| true), None, "an unchanged cluster moves nothing");
        for id in 4..=6 {
            admit(&mut state, id, 9);
            let moved = rebalance(&mut state);
            let ideal = 64 * 5 / id as usize;
            assert!(moved <= ideal + 2, "moved {moved} replicas for n{id}; the minimum is {ideal}");
            for group in [GroupId(0), GroupId(1)] {
                let loads = loads(&state, group);
                let (highest, least) = (loads.values().max().unwrap(), loads.values().min().unwrap());
                assert!((loads.len(), highest - least <= 1) == (id as usize, true), "n{id}: {loads:?}");
            }
        }
    }

    #[test]
    fn leaving_member_is_drained_and_removed() {
        let mut state = bootstrapped(5, 9, &[3]);
        apply(&mut state, &Change::Leave { node: NodeId(2), is_lost: false });
        assert!(state.is_member(NodeId(2)) && state.is_leaving(NodeId(2)));
        while let Some(change) = state.plan_moves(64, |_| true) {
            apply(&mut state, &change);
            let Change::Partitions(steps) = change else { continue };
            let done = steps.into_iter().map(|change| PartitionChange { step: Step::UseNew, ..change });
            apply(&mut state, &Change::Partitions(done.collect()));
        }
        assert!(!state.has_handed_over(NodeId(2)), "a voter cannot be removed");
        rebalance(&mut state);
        assert!(
            state.is_member(NodeId(2)) && state.has_handed_over(NodeId(2)),
            "a live member proposes its own removal"
        );
        apply(&mut state, &Change::Remove { node: NodeId(2) });
        assert!(!state.is_member(NodeId(2)) && state.members_len() == 4);
        let loads = loads(&state, GroupId(0));
        assert!(loads.len() == 4 && loads.values().all(|load| load.abs_diff(48) <= 1), "{loads:?}");
        // Three replicas need three members.
        apply(&mut state, &Change::Leave { node: NodeId(1), is_lost: true });
        rebalance(&mut state);
        let last = Change::Leave { node: NodeId(3), is_lost: false };
        let next = EntryId { term: Term(0), epoch: state.epoch().next() };
        assert_eq!(state.rows_for(next, state.epoch(), &last).1, Some(super::super::ChangeError::TooFewMembers));
    }

    #[test]
    fn leaving_member_can_be_declared_lost() {
        let mut state = bootstrapped(5, 9, &[3]);
        let leave = |is_lost| Change::Leave { node: NodeId(5), is_lost };
        apply(&mut state, &leave(false));
        rebalance(&mut state);
        assert!(state.is_member(NodeId(5)) && !state.is_lost(NodeId(5)));
        apply(&mut state, &leave(true));
        rebalance(&mut state);
        assert!(!state.is_member(NodeId(5)));
    }

    #[test]
    fn moves_keep_replicas_in_distinct_racks() {
        let mut state = bootstrapped(6, 3, &[3]);
        admit(&mut state, 7, 3);
        rebalance(&mut state);
        for partition in 0..64 {
            let replicas = state.replicas(GroupId(0), PartitionId(partition)).old_replicas();
            let racks: BTreeSet<u32> = replicas.map(|replica| replica.node.0 % 3).collect();
            assert_eq!(racks.len(), 3);
        }
        let loads = loads(&state, GroupId(0));
        assert!(loads[&7] >= 20, "expected about a third of a rack's share: {loads:?}");
    }

    #[test]
    fn member_that_is_down_receives_no_replicas() {
        let mut state = bootstrapped(3, 9, &[3]);
        admit(&mut state, 4, 9);
        assert_eq!(state.plan_moves(16, |node| node != NodeId(4)), None);
        let change = state.plan_moves(16, |_| true).unwrap();
        apply(&mut state, &change);
        assert_eq!(state.plan_moves(16, |_| true), None, "the limit on concurrent moves is reached");
        // The target is lost before any move completes, so the partitions stay with their replicas.
        apply(&mut state, &Change::Leave { node: NodeId(4), is_lost: true });
        rebalance(&mut state);
        assert_eq!((state.is_member(NodeId(4)), loads(&state, GroupId(0)).len()), (false, 3));
    }
}
