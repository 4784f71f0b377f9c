//! The move planner for one placement group: chooses the next replica set of each partition that should change.
//!
//! Partitions first take the group's shape, one replica per step. A replica changes its region by growing and then
//! shrinking, so that the old region reconciles and its local quorums keep intersecting. After that, draining members
//! are emptied. A replica moves if that improves the spread over failure domains, whatever the load, or if it lowers the
//! sum of load² / weight without worsening the spread. Neither can improve forever, so rebalancing ends.

use super::layout::GroupShape;
use super::move_slots::MoveSlots;
use super::spread::{Conflicts, domain_conflicts, shared_pairs};
use super::{ClusterState, PartitionChange, ReplicaSlot, Replicas, Stage, Step};
use crate::types::config::{BootstrapConfig, Member};
use crate::types::id::PartitionRef;
use crate::types::id::{GroupId, NodeId, PartitionId};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::{Ordering, Reverse};

/// The number of moves that one plan may find and put off because their target has no free slot. Finding one takes a pass
/// over all members, and the leader plans again after every change.
const DEFERRED_MAX: usize = 64;

/// A member that could hold replicas.
struct Candidate<'a> {
    member: &'a Member,
    is_up: bool,
    is_leaving: bool,
    /// Whether it must give up all its replicas, because it is leaving or has weight 0.
    is_draining: bool,
    /// Whether it has been down for `down_after`.
    is_abandoned: bool,
    /// Whether its disk is full.
    is_full: bool,
    /// Whether its disk or link is slow.
    is_slow: bool,
    weight: u64,
    /// Number of the group's replicas that it holds, or will hold once the current moves complete.
    load: u64,
}

impl Candidate<'_> {
    /// Returns whether the member can take more replicas.
    fn can_accept(&self) -> bool {
        self.is_up && !self.is_draining && !self.is_full
    }

    /// Ranks the member as the target of a move that keeps the replicas on `others`. The lowest is best.
    fn rank_beside<'a>(&self, others: impl Iterator<Item = &'a Member>) -> (bool, Conflicts, u64, NodeId) {
        (self.is_slow, domain_conflicts(self.member, others), self.next_cost(), self.member.id)
    }

    /// Returns what the member's `nth` replica adds to load² / weight, in fixed point.
    fn cost_of(&self, nth: u64) -> u64 {
        ((2 * nth).saturating_sub(1) << 32) / self.weight.max(1)
    }

    fn next_cost(&self) -> u64 {
        self.cost_of(self.load + 1)
    }

    fn last_cost(&self) -> u64 {
        self.cost_of(self.load)
    }
}

/// Totals over the candidates, which rule out most partitions without a pass over all members.
#[derive(Default)]
struct Totals<'a> {
    load: u64,
    /// The weight of the members that can accept replicas.
    weight: u64,
    /// For each rack, the lowest cost of one more replica and a member of that rack. Cheapest first.
    racks: Vec<(u64, &'a Member)>,
}

pub(super) struct Planner<'a> {
    cluster: &'a ClusterState,
    group: GroupId,
    shape: &'a GroupShape,
    candidates: BTreeMap<NodeId, Candidate<'a>>,
    /// Whether to plan as if every rebuild had finished.
    ignores_rebuilds: bool,
    totals: Totals<'a>,
    deferred: usize,
}

impl<'a> Planner<'a> {
    pub(super) fn new(cluster: &'a ClusterState, group: GroupId, is_up: impl Fn(NodeId) -> bool) -> Self {
        let candidate = |member: &'a Member| Candidate {
            member,
            is_up: is_up(member.id),
            is_leaving: cluster.is_leaving(member.id),
            is_draining: cluster.is_draining(member.id),
            is_abandoned: false,
            is_full: false,
            is_slow: false,
            weight: cluster.weight(member.id).into(),
            load: 0,
        };
        let mut candidates: BTreeMap<_, _> = cluster.members().map(|member| (member.id, candidate(member))).collect();
        for PartitionRef { id: partition, .. } in cluster.partitions_in(group) {
            let replicas = cluster.applied_replicas(group, partition);
            let remaining = replicas.old_replicas().filter(|_| replicas.stage() == Stage::Settled);
            for replica in remaining.chain(replicas.new_replicas()) {
                candidates.entry(replica.node).and_modify(|candidate| candidate.load += 1);
            }
        }
        let shape = &cluster.layout().groups[usize::from(group.0)];
        Self { cluster, group, shape, candidates, ignores_rebuilds: false, totals: Totals::default(), deferred: 0 }
    }

    /// Creates a planner that assumes every member to be up and in sync.
    pub(super) fn ideal(cluster: &'a ClusterState, group: GroupId) -> Self {
        Self { ignores_rebuilds: true, ..Self::new(cluster, group, |_| true) }
    }

    /// Treats members that have been down for too long as leaving.
    pub(super) fn without(mut self, abandoned: &[NodeId]) -> Self {
        for node in abandoned {
            if let Some(candidate) = self.candidates.get_mut(node) {
                (candidate.is_abandoned, candidate.is_leaving, candidate.is_draining) = (true, true, true);
            }
        }
        self
    }

    /// Gives no replicas to members whose disk is full.
    pub(super) fn with_full_disks(mut self, full: &[NodeId]) -> Self {
        for node in full {
            self.candidates.entry(*node).and_modify(|it| it.is_full = true);
        }
        self
    }

    /// Gives these members only the replicas that must move, and that no other member can take.
    pub(super) fn with_slow_members(mut self, slow: &[NodeId]) -> Self {
        for node in slow {
            self.candidates.entry(*node).and_modify(|it| it.is_slow = true);
        }
        self
    }

    /// Appends moves to `steps` until it has `steps_max`, or the group needs no more for now.
    pub(super) fn plan(mut self, steps_max: usize, slots: &mut MoveSlots, steps: &mut Vec<PartitionChange>) {
        self.update_totals();
        let partitions = (0..self.cluster.partitions()).map(PartitionId);
        let is_resizing = self.cluster.layout().was_resized && partitions.clone().any(|at| !self.has_shape(at));
        if is_resizing {
            for partition in partitions {
                if steps.len() >= steps_max {
                    return;
                }
                if !self.has_slots(partition, slots) {
                    continue;
                }
                // Loads are in flux, so move only what has to move anyway.
                let must_drain = || self.holders(partition).iter().any(|holder| holder.is_draining);
                let drained = || must_drain().then(|| self.improved(partition, true)).flatten();
                let nodes = self.resized(partition).or_else(drained);
                steps.extend(nodes.and_then(|nodes| self.start_move(partition, nodes, slots)));
            }
            return;
        }
        // Fast path: almost always the group is balanced, and the partitions need no second pass.
        let least = self.fast_acceptors().map(Candidate::next_cost).min().unwrap_or(u64::MAX);
        let best = self.best_spread();
        let is_uneven = self.candidates.values().any(|one| one.load > 0 && one.is_draining || one.last_cost() > least);
        if !is_uneven && !partitions.clone().any(|at| is_crowded(&self.holders(at), best)) {
            return;
        }
        // Prefer moves to the least loaded members, so that a replica does not have to move twice.
        let before = steps.len();
        for only_to_least_loaded in [true, false] {
            for partition in partitions.clone() {
                if steps.len() >= steps_max || !only_to_least_loaded && steps.len() > before {
                    return;
                }
                if !self.has_slots(partition, slots) {
                    continue;
                }
                let nodes = self.spread_out(partition, best).or_else(|| self.improved(partition, only_to_least_loaded));
                steps.extend(nodes.and_then(|nodes| self.start_move(partition, nodes, slots)));
            }
            // A better move may only be waiting for a slot.
            if slots.is_any_full() {
                return;
            }
        }
    }

    fn update_totals(&mut self) {
        let mut racks = BTreeMap::new();
        for candidate in self.fast_acceptors() {
            let Member { region, zone, rack, .. } = candidate.member;
            let (cost, _) = racks.entry((rack, zone, region)).or_insert((u64::MAX, candidate.member));
            *cost = candidate.next_cost().min(*cost);
        }
        let mut racks: Vec<_> = racks.into_values().collect();
        racks.sort_by_key(|(cost, _)| *cost);
        let load = self.candidates.values().map(|candidate| candidate.load).sum();
        self.totals = Totals { load, weight: self.fast_acceptors().map(|candidate| candidate.weight).sum(), racks };
    }

    /// Returns whether the partition's replicas have free slots, and a target with one is still worth searching for.
    fn has_slots(&self, partition: PartitionId, slots: &MoveSlots) -> bool {
        self.deferred < DEFERRED_MAX && !self.replicas(partition).old_replicas().any(|it| slots.is_full(it.node))
    }

    /// Starts a move, unless its target has no free slot. Another target would have to pass the replica on later.
    fn start_move(
        &mut self,
        partition: PartitionId,
        nodes: Vec<NodeId>,
        slots: &mut MoveSlots,
    ) -> Option<PartitionChange> {
        if nodes.iter().any(|node| slots.is_full(*node)) {
            self.deferred += 1;
            return None;
        }
        let sources = self.replicas(partition).old_replicas().map(|replica| replica.node);
        slots.take(sources.filter(|node| !nodes.contains(node)).chain(nodes.iter().copied()));
        for replica in self.replicas(partition).old_replicas() {
            self.candidates.entry(replica.node).and_modify(|candidate| candidate.load -= 1);
        }
        for node in &nodes {
            self.candidates.entry(*node).and_modify(|candidate| candidate.load += 1);
        }
        self.update_totals();
        Some(PartitionChange { group: self.group, partition, step: Step::WriteBoth { replicas: nodes } })
    }

    fn replicas(&self, partition: PartitionId) -> Replicas<'a> {
        self.cluster.applied_replicas(self.group, partition)
    }

    fn holders(&self, partition: PartitionId) -> Vec<&Candidate<'a>> {
        self.replicas(partition).old_replicas().filter_map(|replica| self.candidates.get(&replica.node)).collect()
    }

    fn acceptors(&self) -> impl Iterator<Item = &Candidate<'a>> {
        self.candidates.values().filter(|candidate| candidate.can_accept())
    }

    fn fast_acceptors(&self) -> impl Iterator<Item = &Candidate<'a>> {
        self.acceptors().filter(|candidate| !candidate.is_slow)
    }

    /// Returns whether a partition can start a move. Every in-sync replica must be up, because it is a source. A
    /// rebuild in progress must finish first, unless it is pointless.
    fn can_move(&self, partition: PartitionId) -> bool {
        let is_ready = |replica: ReplicaSlot| {
            let entry = self.candidates.get(&replica.node);
            entry.is_some_and(|candidate| if replica.counted { candidate.is_up } else { self.skips_rebuild(candidate) })
        };
        let replicas = self.replicas(partition);
        self.ignores_rebuilds
            || replicas.stage() == Stage::Settled
                && replicas.old_replicas().all(is_ready)
                && !self.cluster.is_chain_awaiting_recovery(self.group, replicas)
    }

    /// Returns whether a member's rebuild is not waited for: it gives up the replica, or cannot rejoin a chain for now.
    fn skips_rebuild(&self, candidate: &Candidate<'_>) -> bool {
        candidate.is_draining || (candidate.is_full || candidate.is_slow) && self.cluster.is_chain(self.group)
    }

    /// Returns whether a lost replica can be replaced from its own region, although other replicas are not ready.
    fn can_replace_in_region(&self, partition: PartitionId, lost: &Candidate<'_>) -> bool {
        let (replicas, partition) = (self.replicas(partition), PartitionRef::new(self.group, partition));
        let is_up = |node: &NodeId| self.candidates.get(node).is_some_and(|candidate| candidate.is_up);
        lost.is_leaving
            && replicas.stage() == Stage::Settled
            && self.cluster.regional_sources(partition, replicas, lost.member.id).is_some_and(|it| it.iter().all(is_up))
    }

    /// Returns whether the replica of an abandoned member can move, with only the others as sources.
    fn can_restore(&self, partition: PartitionId, down: &Candidate<'_>) -> bool {
        let (replicas, node) = (self.replicas(partition), down.member.id);
        down.is_abandoned
            && replicas.stage() == Stage::Settled
            && self.holders(partition).iter().all(|holder| holder.member.id == node || holder.is_up)
            && self.cluster.can_restore_without(self.group, replicas, node)
    }

    /// Compares the replicas in a member's region with that region's count, or all of them with N.
    fn fill(&self, holders: &[&Candidate<'_>], member: &Member) -> Ordering {
        if self.shape.regions.is_empty() {
            return holders.len().cmp(&usize::from(self.shape.n));
        }
        let wanted = self.shape.regions.get(&member.region).copied().unwrap_or(0);
        holders.iter().filter(|holder| holder.member.region == member.region).count().cmp(&usize::from(wanted))
    }

    fn has_shape(&self, partition: PartitionId) -> bool {
        let holders = self.holders(partition);
        holders.len() == usize::from(self.shape.n) && holders.iter().all(|one| self.fill(&holders, one.member).is_eq())
    }

    /// Returns the partition's replica set with one member more or less, if that brings it closer to its shape.
    fn resized(&self, partition: PartitionId) -> Option<Vec<NodeId>> {
        if self.has_shape(partition) || !self.can_move(partition) {
            return None;
        }
        let (replicas, holders) = (self.replicas(partition), self.holders(partition));
        let members = || holders.iter().map(|holder| holder.member);
        let nodes = members().map(|member| member.id);
        if holders.len() <= usize::from(self.shape.n.min(BootstrapConfig::RF_LIMIT - 1)) {
            let is_eligible = |one: &&Candidate<'_>| {
                replicas.replica_on(one.member.id).is_none() && self.fill(&holders, one.member).is_lt()
            };
            let target = self.acceptors().filter(is_eligible).min_by_key(|one| one.rank_beside(members()))?;
            return Some(nodes.chain([target.member.id]).collect());
        }
        let is_lost = |one: &Candidate<'_>| self.skips_rebuild(one) && replicas.needs_rebuild(one.member.id);
        let surplus = holders.iter().filter(|one| self.fill(&holders, one.member).is_gt());
        let dropped = surplus.max_by_key(|one| {
            (is_lost(one), one.is_draining, domain_conflicts(one.member, members()), one.last_cost(), one.member.id)
        })?;
        // A lost replica must be replaced before a good one is dropped, or the rest might not be a quorum.
        let is_safe = is_lost(dropped) || !holders.iter().any(|one| is_lost(one));
        is_safe.then(|| nodes.filter(|node| *node != dropped.member.id).collect())
    }

    /// Returns the spread of the best replica set among the members that are up. It rules out most partitions without a
    /// pass over all members.
    fn best_spread(&self) -> Conflicts {
        let mut chosen: Vec<&Candidate<'_>> = Vec::new();
        for _ in 0..self.shape.n {
            let members = || chosen.iter().map(|one| one.member);
            let is_eligible = |one: &&Candidate<'_>| {
                let is_new = members().all(|member| member.id != one.member.id);
                one.is_up && !one.is_draining && is_new && self.fill(&chosen, one.member).is_lt()
            };
            let eligible = self.candidates.values().filter(is_eligible);
            let next = eligible.min_by_key(|one| domain_conflicts(one.member, members()));
            chosen.extend(next);
        }
        shared_pairs(chosen.iter().map(|one| one.member))
    }

    /// Returns the partition's replica set with one member replaced, if that improves its spread.
    fn spread_out(&self, partition: PartitionId, best: Conflicts) -> Option<Vec<NodeId>> {
        let holders = self.holders(partition);
        // A replica that has to move anyway goes first, and may restore the spread by itself.
        if !is_crowded(&holders, best) || holders.iter().any(|one| one.is_draining) || !self.can_move(partition) {
            return None;
        }

        let members = || holders.iter().map(|holder| holder.member);
        let replacement = |source: &Member| {
            let conflicts = |member| domain_conflicts(member, members().filter(|other| other.id != source.id));
            let is_eligible = |one: &&Candidate<'_>| {
                let keeps_shape = self.shape.regions.is_empty() || one.member.region == source.region;
                keeps_shape && members().all(|member| member.id != one.member.id)
            };
            let offers = self.fast_acceptors().filter(is_eligible);
            let (fewest, _, target) =
                offers.map(|one| (conflicts(one.member), one.next_cost(), one.member.id)).min()?;
            (fewest < domain_conflicts(source, members())).then_some((source.id, target))
        };

        let mut sources = holders.clone();
        sources.sort_by_key(|one| Reverse((domain_conflicts(one.member, members()), one.last_cost())));
        let (source, target) = sources.into_iter().find_map(|one| replacement(one.member))?;
        Some(members().map(|member| if member.id == source { target } else { member.id }).collect())
    }

    /// Returns the partition's replica set with one member replaced, if that improves the balance.
    fn improved(&self, partition: PartitionId, only_to_least_loaded: bool) -> Option<Vec<NodeId>> {
        let (can_move, holders) = (self.can_move(partition), self.holders(partition));
        let mut by_priority = holders.clone();
        by_priority.retain(|holder| {
            can_move || self.can_replace_in_region(partition, holder) || self.can_restore(partition, holder)
        });
        by_priority.sort_unstable_by_key(|one| (Reverse((one.is_draining, one.last_cost())), one.member.id));
        let is_region_pinned = !self.shape.regions.is_empty() || !can_move;
        let least = self.totals.racks.first().map(|(cost, _)| *cost);
        let replacement = |source: &Candidate<'_>| {
            let rest = || holders.iter().map(|holder| holder.member).filter(|member| member.id != source.member.id);
            let has_surplus = source.load > self.totals.load * source.weight / self.totals.weight.max(1);
            let improves_balance = |cost: u64, target: &Member| {
                cost < source.last_cost()
                    && (Some(cost) == least && has_surplus || !only_to_least_loaded)
                    && (!is_region_pinned || target.region == source.member.region)
                    && domain_conflicts(target, rest()) <= domain_conflicts(source.member, rest())
            };
            let mut cheaper = self.totals.racks.iter().take_while(|(cost, _)| *cost < source.last_cost());
            if !source.is_draining && !cheaper.any(|&(cost, member)| improves_balance(cost, member)) {
                return None;
            }
            let is_eligible = |candidate: &&Candidate<'_>| {
                let is_new = holders.iter().all(|holder| holder.member.id != candidate.member.id);
                let objection = || {
                    self.cluster.restore_objection(
                        self.group,
                        self.replicas(partition),
                        source.member.id,
                        candidate.member,
                    )
                };
                is_new
                    && (!is_region_pinned || candidate.member.region == source.member.region)
                    && (source.is_draining || !candidate.is_slow)
                    && (!source.is_abandoned || objection().is_none())
            };
            let target = self.acceptors().filter(is_eligible).min_by_key(|one| one.rank_beside(rest()))?;
            (source.is_draining || improves_balance(target.next_cost(), target.member))
                .then_some((source.member.id, target.member.id))
        };
        let (source, target) = by_priority.into_iter().find_map(replacement)?;
        Some(holders.iter().map(|holder| if holder.member.id == source { target } else { holder.member.id }).collect())
    }
}

fn is_crowded(holders: &[&Candidate<'_>], best: Conflicts) -> bool {
    shared_pairs(holders.iter().map(|holder| holder.member)) > best
}
