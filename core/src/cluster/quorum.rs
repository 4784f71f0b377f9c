//! Quorum counting: tallies distinct responses until a quorum is reached or becomes impossible.
//!
//! A tally knows the ids of its targets: it ignores responses from other nodes and counts duplicates once. A quorum is
//! a list of requirements, each a subset of the targets and the number of acks needed from it. This covers a simple
//! majority, a joint quorum of old and new replicas during a partition move, and one quorum per region. With sloppy
//! quorums a replica's slot is filled once, by the replica or its fallback, whichever acks first.
//!
//! The module is pure and table-tested; it sends nothing and has no timers.

use crate::types::id::NodeId;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// A node that a request phase contacts, and the replica that its response counts for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The node contacted.
    pub node: NodeId,
    /// The replica that it responds for: the node itself, unless it is a fallback for an unreachable replica.
    pub stands_for: NodeId,
}

impl Target {
    /// Creates a target that is a true replica.
    pub fn replica(node: NodeId) -> Self {
        Self { node, stands_for: node }
    }
}

/// A set of targets and the number of acks needed from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requirement {
    /// Bitmap of the targets in the set, in target order.
    pub set: u32,
    /// Number of acks needed.
    pub needed: u8,
}

/// A bitmap with one bit for each target of a tally.
pub(crate) type TargetSet = u32;
pub(crate) type Targets = SmallVec<Target, 3>;

/// The responses to one request phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    targets: Targets,
    /// The first requirement is inline, because most phases have only one.
    first: Requirement,
    more: Vec<Requirement>,
    /// Bitmap with one bit per target.
    acks: u32,
    nacks: u32,
    /// Number of fallbacks. They come last in `targets`, after the replicas.
    fallback_count: u8,
}

/// The verdict given the responses so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Both outcomes are still possible.
    Pending,
    /// Every requirement is met.
    Reached,
    /// So many targets have refused that a requirement can no longer be met.
    Unreachable,
}

impl Tally {
    /// Maximum number of targets per phase: the old and new replica sets of a move, both at the maximum replication
    /// factor.
    pub(crate) const TARGETS_MAX: usize = 32;

    /// Creates a tally that needs every requirement to be met. A requirement that needs more acks than its set has
    /// targets is unreachable.
    pub fn new(targets: Vec<Target>, first: Requirement, more: Vec<Requirement>) -> Self {
        Self::of_targets(targets.into(), first, more)
    }

    #[inline]
    pub(crate) fn of_targets(targets: Targets, first: Requirement, more: Vec<Requirement>) -> Self {
        assert!(!targets.is_empty() && targets.len() <= Self::TARGETS_MAX);
        let tally = Self { targets, first, more, acks: 0, nacks: 0, fallback_count: 0 };
        for requirement in tally.requirements() {
            assert!(requirement.needed >= 1, "a requirement must need at least one ack");
            assert!(requirement.set & !tally.all_targets() == 0, "a requirement may only contain targets");
        }
        tally
    }

    /// Creates a tally that needs `needed` acks from these replicas.
    pub fn simple(needed: u8, replicas: &[NodeId]) -> Self {
        assert!(usize::from(needed) <= replicas.len(), "a quorum larger than the replica set can never be reached");
        let targets: Targets = replicas.iter().copied().map(Target::replica).collect();
        let set = low_bits(targets.len());
        Self::of_targets(targets, Requirement { set, needed }, Vec::new())
    }

    /// Adds `node` as a fallback whose ack counts for the given replica. Returns false if the tally is full, `node` is
    /// already a target, or the replica is not one.
    pub(crate) fn add_fallback(&mut self, node: NodeId, replica: NodeId) -> bool {
        if self.targets.len() == Self::TARGETS_MAX || self.is_target(node) || !self.is_target(replica) {
            return false;
        }
        self.targets.push(Target { node, stands_for: replica });
        self.fallback_count += 1;
        true
    }

    /// Returns the bit of each fallback, paired with the bit of its replica.
    fn fallback_bits(&self) -> impl Iterator<Item = (u32, u32)> + '_ {
        let replicas = self.targets.len() - usize::from(self.fallback_count);
        self.targets[replicas..].iter().enumerate().map(move |(at, target)| {
            let replica = self.bit(target.stands_for).expect("a fallback's replica is a target");
            (1 << (replicas + at), replica)
        })
    }

    /// Returns the bitmap of replica slots acked by the replica or a fallback.
    fn filled_slots(&self, acks: u32) -> u32 {
        self.fallback_bits().filter(|(bit, _)| acks & bit != 0).fold(acks, |filled, (_, replica)| filled | replica)
    }

    /// Returns the bitmap of replica slots that can no longer be acked.
    fn failed_slots(&self) -> u32 {
        self.fallback_bits()
            .filter(|(bit, _)| self.nacks & bit == 0)
            .fold(self.nacks, |closed, (_, replica)| closed & !replica)
    }

    fn all_targets(&self) -> u32 {
        low_bits(self.targets.len())
    }

    fn requirements(&self) -> impl Iterator<Item = &Requirement> {
        core::iter::once(&self.first).chain(&self.more)
    }

    fn bit(&self, from: NodeId) -> Option<u32> {
        self.targets.iter().position(|target| target.node == from).map(|at| 1 << at)
    }

    /// Records an ack. It overrides an earlier nack, since the target has done the work after all.
    pub fn ack(&mut self, from: NodeId) -> Verdict {
        if let Some(bit) = self.bit(from) {
            self.acks |= bit;
            self.nacks &= !bit;
        }
        self.verdict()
    }

    /// Records a nack. A nack that follows an ack is stale and is ignored.
    pub(crate) fn nack(&mut self, from: NodeId) -> Verdict {
        if let Some(bit) = self.bit(from) {
            self.nacks |= bit & !self.acks;
        }
        self.verdict()
    }

    /// The verdict given the responses so far.
    pub fn verdict(&self) -> Verdict {
        // Fast path: there are almost never any fallbacks.
        let (filled, closed) = if self.fallback_count == 0 {
            (self.acks, self.nacks)
        } else {
            (self.filled_slots(self.acks), self.failed_slots())
        };
        if !self.is_met_by_set(!closed) {
            Verdict::Unreachable
        } else if self.is_met_by_set(filled) {
            Verdict::Reached
        } else {
            Verdict::Pending
        }
    }

    #[inline]
    fn is_met_by_set(&self, acks: TargetSet) -> bool {
        self.first.is_met_by(acks) && self.more.iter().all(|requirement| requirement.is_met_by(acks))
    }

    /// Returns the targets that a quorum of the cheapest ones leaves out. There are none if the quorum needs a target
    /// without a cost.
    pub(crate) fn spares(&self, cost: impl Fn(NodeId) -> Option<u32>) -> TargetSet {
        let targets = self.targets();
        let mut costs = [u32::MAX; Self::TARGETS_MAX];
        let mut usable: TargetSet = 0;
        for (at, target) in targets.iter().enumerate() {
            if let Some(cost) = cost(target.node) {
                costs[at] = cost;
                usable |= 1 << at;
            }
        }

        let mut chosen = 0;
        for requirement in self.requirements() {
            while !requirement.is_met_by(chosen) {
                let candidates = positions(requirement.set & usable & !chosen);
                let Some(cheapest) = candidates.min_by_key(|at| costs[*at]) else { return 0 };
                chosen |= 1 << cheapest;
            }
        }
        self.all_targets() & !chosen
    }

    /// Returns whether acks from these nodes alone would meet every requirement.
    pub fn is_met_by(&self, nodes: impl Iterator<Item = NodeId>) -> bool {
        self.is_met_by_set(self.filled_slots(self.bits_of(nodes)))
    }

    /// Returns whether a node is a target.
    pub fn is_target(&self, node: NodeId) -> bool {
        self.bit(node).is_some()
    }

    /// Returns whether a node is a target as a true replica, not as a fallback.
    pub fn is_replica(&self, node: NodeId) -> bool {
        self.targets.iter().any(|target| target.node == node && target.stands_for == node)
    }

    /// Returns whether a node's response counts toward a requirement.
    pub(crate) fn counts_toward_quorum(&self, node: NodeId) -> bool {
        self.bit(node).is_some_and(|bit| self.requirements().any(|requirement| requirement.set & bit != 0))
    }

    /// Returns the targets that have not responded yet, in order.
    pub fn unanswered(&self) -> impl Iterator<Item = Target> + '_ {
        self.unanswered_among(TargetSet::MAX)
    }

    pub(crate) fn unanswered_among(&self, set: TargetSet) -> impl Iterator<Item = Target> + '_ {
        self.targets_in(set & !(self.acks | self.nacks))
    }

    /// Returns the replicas that have not acked, in order.
    pub fn missing(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.targets_in(!self.acks).filter(|target| target.node == target.stands_for).map(|target| target.node)
    }

    /// Returns the replicas that have not acked and have no fallback, in order.
    pub(crate) fn unfilled(&self) -> impl Iterator<Item = NodeId> + '_ {
        let taken = self.fallback_bits().fold(0, |taken, (_, replica)| taken | replica);
        self.missing().filter(move |&replica| self.bit(replica).is_some_and(|bit| taken & bit == 0))
    }

    /// Returns the number of replica slots acked only by a fallback.
    pub fn hints(&self) -> u8 {
        if self.fallback_count == 0 { 0 } else { self.hinted_slots(self.acks) }
    }

    /// Returns the number of replica slots that these nodes cover only through a fallback.
    pub(crate) fn hints_among(&self, nodes: impl Iterator<Item = NodeId>) -> u8 {
        if self.fallback_count == 0 { 0 } else { self.hinted_slots(self.bits_of(nodes)) }
    }

    fn hinted_slots(&self, acks: u32) -> u8 {
        let hinted = self.fallback_bits().filter(|(bit, replica)| acks & bit != 0 && acks & replica == 0);
        hinted.fold(0, |replicas, (_, replica)| replicas | replica).count_ones() as u8
    }

    pub(crate) fn set_of(&self, is_included: impl Fn(Target) -> bool) -> TargetSet {
        self.targets.iter().enumerate().fold(0, |set, (at, target)| set | u32::from(is_included(*target)) << at)
    }

    fn bits_of(&self, nodes: impl Iterator<Item = NodeId>) -> u32 {
        nodes.filter_map(|node| self.bit(node)).fold(0, |low_bits, bit| low_bits | bit)
    }

    /// Returns the targets that have acked and belong to a requirement, in order.
    pub fn acked(&self) -> impl Iterator<Item = NodeId> + '_ {
        let counting = self.requirements().fold(0, |low_bits, requirement| low_bits | requirement.set);
        self.targets_in(self.acks & counting).map(|target| target.node)
    }

    fn targets_in(&self, set: TargetSet) -> impl Iterator<Item = Target> + '_ {
        let targets = self.targets();
        positions(set).map_while(|at| targets.get(at).copied())
    }

    /// Returns the number of acks from targets that belong to a requirement.
    pub fn acks(&self) -> u8 {
        self.acked().count() as u8
    }

    /// Returns the acks received and needed for the first unmet requirement, or for the first one if all are met.
    pub fn progress(&self) -> (u8, u8) {
        let filled = self.filled_slots(self.acks);
        let have = |requirement: &Requirement| (requirement.set & filled).count_ones() as u8;
        let unmet = self.requirements().find(|requirement| have(requirement) < requirement.needed);
        let requirement = unmet.unwrap_or(&self.first);
        (have(requirement), requirement.needed)
    }

    /// Returns the targets in order of preference.
    pub fn targets(&self) -> &[Target] {
        &self.targets
    }
}

impl Requirement {
    #[inline]
    fn is_met_by(self, acks: TargetSet) -> bool {
        // Most quorums are this small, and baseline x86-64 has no instruction that counts bits.
        let counted = self.set & acks;
        match self.needed {
            1 => counted != 0,
            2 => counted & counted.wrapping_sub(1) != 0,
            needed => counted.count_ones() >= u32::from(needed),
        }
    }
}

/// Returns the position of each target in a set.
fn positions(mut set: TargetSet) -> impl Iterator<Item = usize> {
    core::iter::from_fn(move || {
        let lowest = set.trailing_zeros() as usize;
        set &= set.checked_sub(1)?;
        Some(lowest)
    })
}

fn low_bits(count: usize) -> u32 {
    assert!(count <= Tally::TARGETS_MAX);
    (((1u64) << count) - 1) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a script such as `2 of 1 2 3 + 2 of 2 3 4 | ack 1, nack 2` and returns the final verdict.
    fn run_script(line: &str) -> Verdict {
        let (head, events) = line.split_once('|').unwrap();
        let numbers = |text: &str| text.split_whitespace().map(|id| NodeId(id.parse().unwrap())).collect::<Vec<_>>();
        let sides: Vec<_> = head.split('+').map(|side| side.split_once("of").unwrap()).collect();
        let mut nodes: Vec<_> = sides.iter().flat_map(|(_, set)| numbers(set)).collect();
        nodes.sort();
        nodes.dedup();
        let requirement = |(needed, set): &(&str, &str)| Requirement {
            set: numbers(set).iter().map(|node| 1 << nodes.iter().position(|known| known == node).unwrap()).sum(),
            needed: needed.trim().parse().unwrap(),
        };
        let targets = nodes.iter().copied().map(Target::replica).collect();
        let mut tally = Tally::new(targets, requirement(&sides[0]), sides[1..].iter().map(requirement).collect());
        for event in events.split(',').map(str::trim).filter(|event| !event.is_empty()) {
            let (action, node) = event.split_once(' ').unwrap();
            let node = NodeId(node.parse().unwrap());
            match action {
                "ack" => tally.ack(node),
                "nack" => tally.nack(node),
                unknown => panic!("unknown event {unknown}"),
            };
        }
        tally.verdict()
    }

    #[test]
    fn quorum_counts_only_distinct_targets() {
        use Verdict::{Pending, Reached, Unreachable};
        for (line, expected) in [
            ("2 of 1 2 3 |", Pending),
            ("2 of 1 2 3 | ack 1", Pending),
            ("2 of 1 2 3 | ack 1, ack 1", Pending),
            ("2 of 1 2 3 | ack 1, ack 9", Pending),
            ("2 of 1 2 3 | ack 1, ack 3", Reached),
            ("2 of 1 2 3 | ack 1, nack 2", Pending),
            ("2 of 1 2 3 | nack 1, nack 2", Unreachable),
            ("2 of 1 2 3 | nack 1, nack 1", Pending),
            ("2 of 1 2 3 | nack 1, nack 2, ack 2", Pending),
            ("2 of 1 2 3 | ack 1, nack 1, ack 2", Reached),
            ("1 of 1 | nack 1", Unreachable),
            ("3 of 1 2 3 | nack 2", Unreachable),
            ("3 of 1 2 3 | ack 1, ack 2, ack 3", Reached),
            // An out-of-sync replica is left out of the set, but the quorum size stays the same.
            ("2 of 1 2 | ack 1, ack 3", Pending),
            ("2 of 1 | ack 1", Unreachable),
        ] {
            assert_eq!(run_script(line), expected, "{line}");
        }
    }

    #[test]
    fn joint_quorum_needs_every_set() {
        use Verdict::{Pending, Reached, Unreachable};
        for (line, expected) in [
            ("2 of 1 2 3 + 2 of 2 3 4 | ack 1, ack 2", Pending),
            ("2 of 1 2 3 + 2 of 2 3 4 | ack 2, ack 3", Reached),
            ("2 of 1 2 3 + 2 of 2 3 4 | ack 1, ack 2, ack 4", Reached),
            ("2 of 1 2 3 + 2 of 2 3 4 | ack 2, ack 4", Pending),
            // The old set has its quorum, but the new one can never reach it.
            ("2 of 1 2 3 + 2 of 2 3 4 | ack 1, ack 2, nack 3, nack 4", Unreachable),
            ("2 of 1 2 3 + 2 of 4 5 6 | ack 1, ack 2, ack 4", Pending),
            ("2 of 1 2 3 + 2 of 4 5 6 | ack 1, ack 2, ack 4, ack 6", Reached),
            // One ack in each of three regions.
            ("1 of 1 2 + 1 of 3 4 + 1 of 5 6 | ack 1, ack 4", Pending),
            ("1 of 1 2 + 1 of 3 4 + 1 of 5 6 | ack 1, ack 4, ack 6", Reached),
            ("1 of 1 2 + 1 of 3 4 + 1 of 5 6 | ack 1, ack 4, nack 5, nack 6", Unreachable),
        ] {
            assert_eq!(run_script(line), expected, "{line}");
        }
    }

    #[test]
    fn progress_reports_the_first_unmet_requirement() {
        let targets: Vec<_> = (1..=4).map(|id| Target::replica(NodeId(id))).collect();
        let (old, new) = (Requirement { set: 0b0111, needed: 2 }, Requirement { set: 0b1110, needed: 2 });
        let mut tally = Tally::new(targets, old, alloc::vec![new]);
        assert_eq!(tally.progress(), (0, 2));
        tally.ack(NodeId(1));
        tally.ack(NodeId(2));
        assert_eq!(tally.progress(), (1, 2), "the old set has its quorum, so progress reports the new set");
        tally.ack(NodeId(4));
        assert_eq!((tally.progress(), tally.acks()), ((2, 2), 3));
        assert!(tally.is_met_by([NodeId(2), NodeId(3)].into_iter()) && !tally.is_met_by([NodeId(1)].into_iter()));
    }

    #[test]
    fn target_outside_all_requirements_is_not_counted() {
        let targets: Vec<_> = (1..=3).map(|id| Target::replica(NodeId(id))).collect();
        let mut tally = Tally::new(targets, Requirement { set: 0b011, needed: 2 }, Vec::new());
        assert_eq!(tally.unanswered().count(), 3);
        assert_eq!(tally.ack(NodeId(3)), Verdict::Pending);
        assert_eq!(tally.ack(NodeId(1)), Verdict::Pending);
        assert_eq!((tally.acks(), tally.counts_toward_quorum(NodeId(3))), (1, false));
        assert_eq!(tally.ack(NodeId(2)), Verdict::Reached);
        assert_eq!(tally.acked().collect::<Vec<_>>(), [NodeId(1), NodeId(2)]);
    }

    #[test]
    fn slot_is_filled_once_by_replica_or_fallback() {
        let (replica, fallback) = (|id: u32| NodeId(id), |id: u32| NodeId(10 + id));
        let tally = || {
            let mut tally = Tally::simple(2, &[replica(1), replica(2), replica(3)]);
            assert!(tally.add_fallback(fallback(1), replica(1)) && tally.add_fallback(fallback(2), replica(2)));
            assert!(!tally.add_fallback(fallback(1), replica(3)), "a fallback covers only one replica");
            tally
        };
        let mut both = tally();
        assert_eq!(
            (both.ack(fallback(1)), both.ack(replica(1))),
            (Verdict::Pending, Verdict::Pending),
            "a replica and its fallback fill the same slot"
        );
        assert_eq!((both.hints(), both.acks()), (0, 1));
        assert_eq!(both.ack(fallback(2)), Verdict::Reached);
        assert_eq!((both.hints(), both.acks(), both.progress()), (1, 1, (2, 2)));
        assert_eq!(
            both.hints_among([fallback(1), fallback(2)].into_iter()),
            2,
            "the replica has acked, but is not among these nodes"
        );
        assert_eq!(both.unfilled().collect::<Vec<_>>(), [replica(3)]);
        let mut refused = tally();
        for node in [replica(1), replica(2), fallback(1)] {
            assert_eq!(refused.nack(node), Verdict::Pending, "the fallback for n2 may still ack");
        }
        assert_eq!(refused.nack(fallback(2)), Verdict::Unreachable);
        assert!(tally().is_met_by([fallback(1), replica(3)].into_iter()));
    }
}
