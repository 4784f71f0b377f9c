//! Counting distinct answers until there are enough, or until there can never be.
//!
//! A tally knows the nodes that were asked, by name: an answer from anybody else counts for nothing, and an answer given
//! twice counts once. What is *enough* is a list of requirements, each a set of those nodes and how many of it must say
//! yes: one majority, or one of the old and one of the new homes while a partition moves, or one in each region, are the
//! same thing. Where others may stand in for a home, the home's place is filled once by whoever says yes first. Pure and
//! table-tested; it sends nothing and waits for nothing.

use crate::types::id::NodeId;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Whom a phase asks, and whose place that answer takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// Who is asked.
    pub node: NodeId,
    /// The home that it answers for: itself, unless it stands in for one that is away.
    pub stands_for: NodeId,
}

impl Target {
    /// A home that answers for itself.
    pub fn home(node: NodeId) -> Self {
        Self { node, stands_for: node }
    }
}

/// So many of these must say yes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requirement {
    /// One bit for each target, in their order.
    pub set: u32,
    /// How many of them.
    pub needed: u8,
}

/// Answers of the targets of one phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    targets: Vec<Target>,
    /// Most phases have one requirement, so the first one takes no room of its own.
    first: Requirement,
    more: Vec<Requirement>,
    /// One bit a target.
    acks: u32,
    nacks: u32,
    /// How many of the targets, the last ones, stand in for homes before them.
    stand_ins: u8,
}

/// What the answers so far mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Both outcomes are still possible.
    Pending,
    /// Each requirement is met.
    Reached,
    /// So many said no that some requirement can never be met.
    Unreachable,
}

impl Tally {
    /// The most targets of one phase: both sides of a move, each with as many homes as there may be.
    pub const TARGETS_MAX: usize = 32;

    /// Waits until every requirement is met. One that asks for more than its set can never be.
    pub fn new(targets: Vec<Target>, first: Requirement, more: Vec<Requirement>) -> Self {
        assert!(!targets.is_empty() && targets.len() <= Self::TARGETS_MAX);
        let tally = Self { targets, first, more, acks: 0, nacks: 0, stand_ins: 0 };
        for requirement in tally.requirements() {
            assert!(requirement.needed >= 1, "what needs nobody is not asked");
            assert!(requirement.set & !tally.all() == 0, "a set has nobody who is not asked");
        }
        tally
    }

    /// Waits for `needed` of these homes.
    pub fn plain(needed: u8, homes: &[NodeId]) -> Self {
        assert!(usize::from(needed) <= homes.len(), "a quorum larger than the set can never be reached");
        let targets: Vec<Target> = homes.iter().copied().map(Target::home).collect();
        let set = bits(targets.len());
        Self::new(targets, Requirement { set, needed }, Vec::new())
    }

    /// One more is asked, whose yes counts as that of a home. False if there is no room, or it is asked already.
    pub fn stand_in(&mut self, node: NodeId, home: NodeId) -> bool {
        if self.targets.len() == Self::TARGETS_MAX || self.asks(node) || !self.asks(home) {
            return false;
        }
        self.targets.push(Target { node, stands_for: home });
        self.stand_ins += 1;
        true
    }

    /// Each of those who stand in, as their bit and that of their home.
    fn substitutes(&self) -> impl Iterator<Item = (u32, u32)> + '_ {
        let homes = self.targets.len() - usize::from(self.stand_ins);
        self.targets[homes..].iter().enumerate().map(move |(at, target)| {
            let home = self.bit(target.stands_for).expect("it stands in for somebody who is asked");
            (1 << (homes + at), home)
        })
    }

    /// The homes for which somebody has said yes.
    fn filled(&self, acks: u32) -> u32 {
        self.substitutes().filter(|(bit, _)| acks & bit != 0).fold(acks, |filled, (_, home)| filled | home)
    }

    /// The homes for which nobody will say yes any more.
    fn closed(&self) -> u32 {
        self.substitutes().filter(|(bit, _)| self.nacks & bit == 0).fold(self.nacks, |closed, (_, home)| closed & !home)
    }

    fn all(&self) -> u32 {
        bits(self.targets.len())
    }

    fn requirements(&self) -> impl Iterator<Item = &Requirement> {
        core::iter::once(&self.first).chain(&self.more)
    }

    fn bit(&self, from: NodeId) -> Option<u32> {
        self.targets.iter().position(|target| target.node == from).map(|at| 1 << at)
    }

    /// A target said yes. A later yes overrides an earlier no: it has done it after all.
    pub fn ack(&mut self, from: NodeId) -> Verdict {
        if let Some(bit) = self.bit(from) {
            self.acks |= bit;
            self.nacks &= !bit;
        }
        self.verdict()
    }

    /// A target said no. A no after a yes is late and changes nothing.
    pub fn nack(&mut self, from: NodeId) -> Verdict {
        if let Some(bit) = self.bit(from) {
            self.nacks |= bit & !self.acks;
        }
        self.verdict()
    }

    /// What the answers so far mean.
    pub fn verdict(&self) -> Verdict {
        let mut verdict = Verdict::Reached;
        // Nearly always nobody stands in for anybody.
        let (filled, closed) =
            if self.stand_ins == 0 { (self.acks, self.nacks) } else { (self.filled(self.acks), self.closed()) };
        for Requirement { set, needed } in self.requirements() {
            if ((set & !closed).count_ones()) < u32::from(*needed) {
                return Verdict::Unreachable;
            }
            if (set & filled).count_ones() < u32::from(*needed) {
                verdict = Verdict::Pending;
            }
        }
        verdict
    }

    /// Whether these nodes alone would meet every requirement.
    pub fn is_met_by(&self, nodes: impl Iterator<Item = NodeId>) -> bool {
        let acks = self.filled(self.bits_of(nodes));
        self.requirements().all(|Requirement { set, needed }| (set & acks).count_ones() >= u32::from(*needed))
    }

    /// Whether a node is one of those that were asked.
    pub fn asks(&self, node: NodeId) -> bool {
        self.bit(node).is_some()
    }

    /// Whether a node was asked as a home.
    pub fn is_home(&self, node: NodeId) -> bool {
        self.targets.iter().any(|target| target.node == node && target.stands_for == node)
    }

    /// Whether a node's answer counts towards a requirement.
    pub fn counts(&self, node: NodeId) -> bool {
        self.bit(node).is_some_and(|bit| self.requirements().any(|requirement| requirement.set & bit != 0))
    }

    /// Targets that have said nothing yet, in order.
    pub fn silent(&self) -> impl Iterator<Item = Target> + '_ {
        self.having(!(self.acks | self.nacks))
    }

    /// Homes that have not said yes, in order.
    pub fn missing(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.having(!self.acks).filter(|target| target.node == target.stands_for).map(|target| target.node)
    }

    /// Homes that have not said yes and for which nobody stands in, in order.
    pub fn unfilled(&self) -> impl Iterator<Item = NodeId> + '_ {
        let taken = self.substitutes().fold(0, |taken, (_, home)| taken | home);
        self.missing().filter(move |&home| self.bit(home).is_some_and(|bit| taken & bit == 0))
    }

    /// For how many homes others have said yes that have not done so themselves.
    pub fn hints(&self) -> u8 {
        self.hints_of(self.acks)
    }

    /// For how many homes only others are among these nodes.
    pub fn hints_among(&self, nodes: impl Iterator<Item = NodeId>) -> u8 {
        self.hints_of(self.bits_of(nodes))
    }

    fn hints_of(&self, acks: u32) -> u8 {
        let hinted = self.substitutes().filter(|(bit, home)| acks & bit != 0 && acks & home == 0);
        hinted.fold(0, |homes, (_, home)| homes | home).count_ones() as u8
    }

    fn bits_of(&self, nodes: impl Iterator<Item = NodeId>) -> u32 {
        nodes.filter_map(|node| self.bit(node)).fold(0, |bits, bit| bits | bit)
    }

    /// Targets that said yes and count, in order.
    pub fn acked(&self) -> impl Iterator<Item = NodeId> + '_ {
        let counting = self.requirements().fold(0, |bits, requirement| bits | requirement.set);
        self.having(self.acks & counting).map(|target| target.node)
    }

    fn having(&self, bits: u32) -> impl Iterator<Item = Target> + '_ {
        self.targets.iter().enumerate().filter(move |(at, _)| bits & (1 << at) != 0).map(|(_, &target)| target)
    }

    /// How many said yes and count.
    pub fn acks(&self) -> u8 {
        self.acked().count() as u8
    }

    /// Of the first requirement that is not met, or else the first: how many of it said yes, and how many must.
    pub fn progress(&self) -> (u8, u8) {
        let filled = self.filled(self.acks);
        let have = |requirement: &Requirement| (requirement.set & filled).count_ones() as u8;
        let unmet = self.requirements().find(|requirement| have(requirement) < requirement.needed);
        let requirement = unmet.unwrap_or(&self.first);
        (have(requirement), requirement.needed)
    }

    /// Who was asked, in order of preference.
    pub fn targets(&self) -> &[Target] {
        &self.targets
    }
}

fn bits(count: usize) -> u32 {
    assert!(count <= Tally::TARGETS_MAX);
    (((1u64) << count) - 1) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a line such as `2 of 1 2 3 + 2 of 2 3 4 | ack 1, nack 2` and says what the tally thinks at its end.
    fn judge(line: &str) -> Verdict {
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
        let targets = nodes.iter().copied().map(Target::home).collect();
        let mut tally = Tally::new(targets, requirement(&sides[0]), sides[1..].iter().map(requirement).collect());
        for event in events.split(',').map(str::trim).filter(|event| !event.is_empty()) {
            let (word, node) = event.split_once(' ').unwrap();
            let node = NodeId(node.parse().unwrap());
            match word {
                "ack" => tally.ack(node),
                "nack" => tally.nack(node),
                other => panic!("no event {other}"),
            };
        }
        tally.verdict()
    }

    #[test]
    fn a_quorum_counts_distinct_homes_that_were_asked() {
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
            // A copy that does not count leaves its set one short; N stays what it is.
            ("2 of 1 2 | ack 1, ack 3", Pending),
            ("2 of 1 | ack 1", Unreachable),
        ] {
            assert_eq!(judge(line), expected, "{line}");
        }
    }

    #[test]
    fn a_joint_quorum_needs_each_of_its_sets() {
        use Verdict::{Pending, Reached, Unreachable};
        for (line, expected) in [
            ("2 of 1 2 3 + 2 of 2 3 4 | ack 1, ack 2", Pending),
            ("2 of 1 2 3 + 2 of 2 3 4 | ack 2, ack 3", Reached),
            ("2 of 1 2 3 + 2 of 2 3 4 | ack 1, ack 2, ack 4", Reached),
            ("2 of 1 2 3 + 2 of 2 3 4 | ack 2, ack 4", Pending),
            // The old side alone is complete, the new one never can be.
            ("2 of 1 2 3 + 2 of 2 3 4 | ack 1, ack 2, nack 3, nack 4", Unreachable),
            ("2 of 1 2 3 + 2 of 4 5 6 | ack 1, ack 2, ack 4", Pending),
            ("2 of 1 2 3 + 2 of 4 5 6 | ack 1, ack 2, ack 4, ack 6", Reached),
            // One in each of three regions.
            ("1 of 1 2 + 1 of 3 4 + 1 of 5 6 | ack 1, ack 4", Pending),
            ("1 of 1 2 + 1 of 3 4 + 1 of 5 6 | ack 1, ack 4, ack 6", Reached),
            ("1 of 1 2 + 1 of 3 4 + 1 of 5 6 | ack 1, ack 4, nack 5, nack 6", Unreachable),
        ] {
            assert_eq!(judge(line), expected, "{line}");
        }
    }

    #[test]
    fn progress_tells_of_what_is_missing() {
        let targets: Vec<_> = (1..=4).map(|id| Target::home(NodeId(id))).collect();
        let (old, new) = (Requirement { set: 0b0111, needed: 2 }, Requirement { set: 0b1110, needed: 2 });
        let mut tally = Tally::new(targets, old, alloc::vec![new]);
        assert_eq!(tally.progress(), (0, 2));
        tally.ack(NodeId(1));
        tally.ack(NodeId(2));
        assert_eq!(tally.progress(), (1, 2), "the old side is complete: it is the new one that lacks an answer");
        tally.ack(NodeId(4));
        assert_eq!((tally.progress(), tally.acks()), ((2, 2), 3));
        assert!(tally.is_met_by([NodeId(2), NodeId(3)].into_iter()) && !tally.is_met_by([NodeId(1)].into_iter()));
    }

    #[test]
    fn who_does_not_count_is_asked_but_never_counted() {
        let targets: Vec<_> = (1..=3).map(|id| Target::home(NodeId(id))).collect();
        let mut tally = Tally::new(targets, Requirement { set: 0b011, needed: 2 }, Vec::new());
        assert_eq!(tally.silent().count(), 3);
        assert_eq!(tally.ack(NodeId(3)), Verdict::Pending);
        assert_eq!(tally.ack(NodeId(1)), Verdict::Pending);
        assert_eq!((tally.acks(), tally.counts(NodeId(3))), (1, false));
        assert_eq!(tally.ack(NodeId(2)), Verdict::Reached);
        assert_eq!(tally.acked().collect::<Vec<_>>(), [NodeId(1), NodeId(2)]);
    }

    #[test]
    fn a_place_is_filled_by_its_home_or_by_whoever_stands_in_and_once() {
        let (home, other) = (|id: u32| NodeId(id), |id: u32| NodeId(10 + id));
        let tally = || {
            let mut tally = Tally::plain(2, &[home(1), home(2), home(3)]);
            assert!(tally.stand_in(other(1), home(1)) && tally.stand_in(other(2), home(2)));
            assert!(!tally.stand_in(other(1), home(3)), "one stands in for one");
            tally
        };
        let mut both = tally();
        assert_eq!((both.ack(other(1)), both.ack(home(1))), (Verdict::Pending, Verdict::Pending), "one place");
        assert_eq!((both.hints(), both.acks()), (0, 1));
        assert_eq!(both.ack(other(2)), Verdict::Reached);
        assert_eq!((both.hints(), both.acks(), both.progress()), (1, 1, (2, 2)));
        assert_eq!(
            both.hints_among([other(1), other(2)].into_iter()),
            2,
            "the home has said yes, but is not among these"
        );
        assert_eq!(both.unfilled().collect::<Vec<_>>(), [home(3)]);
        let mut refused = tally();
        for node in [home(1), home(2), other(1)] {
            assert_eq!(refused.nack(node), Verdict::Pending, "somebody may still stand in for n2");
        }
        assert_eq!(refused.nack(other(2)), Verdict::Unreachable);
        assert!(tally().is_met_by([other(1), home(3)].into_iter()));
    }
}
