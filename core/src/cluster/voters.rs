//! The Raft voter set: a few members, spread over as many failure domains as possible.
//!
//! The spread limits the number of voters that one failure can take down. The initial set is derived from the bootstrap
//! configuration. Later sets are committed like any other change and add or remove one voter at a time, so that
//! majorities of the old and the new set intersect. The leader swaps voters when that spreads them more evenly over the
//! regions, zones and racks, and replaces a voter that stays silent. It waits if every successor would give a domain the
//! majority.
//!
//! A voter is a specific incarnation of a node. A node that rejoins without its disk has forgotten its vote, and must
//! be added again.

use super::spread::{domain_conflicts, gained_majority, shared_pairs};
use super::{ChangeError, ClusterRow, ClusterState, DomainKind};
use crate::types::config::Member;
use crate::types::id::{Epoch, NodeId};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A Raft voter: one incarnation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Voter {
    /// The node.
    pub node: NodeId,
    /// The epoch at which the incarnation was admitted; the bootstrap epoch for a bootstrap member's first incarnation.
    #[serde(rename = "life")]
    pub admitted: Epoch,
}

/// The voter set and the epoch from which it applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voters {
    /// The epoch of the change that set these voters.
    pub epoch: Epoch,
    /// The voters, sorted by id.
    pub all: Vec<Voter>,
}

impl Voters {
    /// Maximum number of voters. Every change is replicated to all of them.
    pub const LIMIT: usize = 9;
    /// Maximum number of voters at bootstrap: enough to tolerate two failures.
    const BOOTSTRAP_VOTERS_MAX: usize = 5;

    /// Returns the initial voter set.
    pub(super) fn bootstrapped(members: &[Member]) -> Self {
        let mut chosen: Vec<&Member> = Vec::new();
        while chosen.len() < voter_count(members.len(), Self::BOOTSTRAP_VOTERS_MAX) {
            chosen.push(next_voter(members.iter(), &chosen).expect("there are at least as many members as voters"));
        }
        let mut all: Vec<Voter> =
            chosen.iter().map(|member| Voter { node: member.id, admitted: ClusterState::BOOTSTRAP_EPOCH }).collect();
        all.sort_unstable();
        Self { epoch: ClusterState::BOOTSTRAP_EPOCH, all }
    }
}

/// Returns the number of voters for a cluster size. It is odd: an even number tolerates no more failures than the odd
/// one below it, and needs a larger majority.
fn voter_count(members: usize, voters_max: usize) -> usize {
    let voters_max = members.min(voters_max);
    voters_max - usize::from(voters_max.is_multiple_of(2) && voters_max > 0)
}

/// Returns the member that shares a region, zone or rack with the fewest of those already chosen.
fn next_voter<'a>(members: impl Iterator<Item = &'a Member>, chosen: &[&Member]) -> Option<&'a Member> {
    let spare = members.filter(|member| chosen.iter().all(|other| other.id != member.id));
    spare.min_by_key(|member| (domain_conflicts(member, chosen.iter().copied()), member.id))
}

/// Returns the member that improves the spread most if it takes the place of one of those chosen.
fn better_voter<'a>(members: impl Iterator<Item = &'a Member> + Clone, chosen: &[&'a Member]) -> Option<&'a Member> {
    let swap = |at: usize| {
        let mut rest = chosen.to_vec();
        rest.remove(at);
        let successor = next_voter(members.clone(), &rest)?;
        Some((shared_pairs(rest.iter().copied().chain([successor])), successor))
    };
    let (pairs, successor) = (0..chosen.len()).filter_map(swap).min_by_key(|(pairs, member)| (*pairs, member.id))?;
    (pairs < shared_pairs(chosen.iter().copied())).then_some(successor)
}

impl ClusterState {
    /// Returns the current voters.
    pub fn voters(&self) -> &[Voter] {
        self.rows.voters.as_ref().map_or(&self.base.voters.all, |voters| &voters.all)
    }

    /// Returns the voter identity of a member's current incarnation, or `None` for a non-member.
    pub fn as_voter(&self, node: NodeId) -> Option<Voter> {
        let admitted = self.admitted_incarnation(node).map_or(Self::BOOTSTRAP_EPOCH, |admitted| admitted.admitted);
        self.is_member(node).then_some(Voter { node, admitted })
    }

    /// Returns the next single-voter step toward a set of at most `voters_max` current members, or `None` if none is
    /// needed. The `leader` is never removed, and only members that are up are added.
    /// A member that `is_slow` is added only to fill a vacancy that no other can.
    pub(crate) fn next_voters_avoiding(
        &self,
        voters_max: usize,
        leader: NodeId,
        is_up: impl Fn(NodeId) -> bool,
        is_slow: impl Fn(NodeId) -> bool,
    ) -> Option<Vec<Voter>> {
        let voters = self.voters();
        let staying = || self.members().filter(|member| !self.is_leaving(member.id));
        let target_count = voter_count(staying().count(), voters_max);
        let is_obsolete = |voter: &Voter| self.as_voter(voter.node) != Some(*voter);
        // Do not remove a live voter if the remaining live ones would not be a majority.
        let is_live = |voter: &Voter| !is_obsolete(voter) && (voter.node == leader || is_up(voter.node));
        let live_count = voters.iter().filter(|voter| is_live(voter)).count();
        let live_after_removal = live_count.saturating_sub(1);
        let is_removable =
            |voter: &Voter| voter.node != leader && (!is_live(voter) || 2 * live_after_removal > voters.len() - 1);
        let mut all = voters.to_vec();
        // Remove obsolete incarnations first: they count toward every majority but never vote.
        if let Some(at) = voters.iter().position(is_obsolete).filter(|_| voters.len() > 1) {
            all.remove(at);
            return Some(all);
        }

        // Add before removing, or too few voters might be left in between.
        let (chosen, others): (Vec<&Member>, Vec<&Member>) =
            staying().partition(|member| voters.iter().any(|voter| voter.node == member.id));
        let (spare, absent): (Vec<&Member>, Vec<&Member>) = others.into_iter().partition(|member| is_up(member.id));
        let is_fast = |member: &&Member| !is_slow(member.id);
        // A swap is optional, so the larger set must have a majority even if the new voter never answers.
        let fast_count = voters.iter().filter(|voter| is_live(voter) && !is_slow(voter.node)).count();
        let may_swap =
            voters.len() == target_count && voters.len() < Voters::LIMIT && 2 * fast_count > voters.len() + 1;
        let addition = if chosen.len() < target_count {
            // The vacancy may be that of a member that is down.
            let is_harmless = |to: &&Member| {
                let keeps_spread =
                    |from: &&Member| gained_majority(chosen.iter().copied(), target_count, from, to).is_none();
                absent.is_empty() || absent.iter().any(keeps_spread)
            };
            let harmless = || spare.iter().copied().filter(is_harmless);
            next_voter(harmless().filter(is_fast), &chosen).or_else(|| next_voter(harmless(), &chosen))
        } else if may_swap && !spare.is_empty() {
            better_voter(spare.iter().copied().filter(is_fast), &chosen)
        } else {
            None
        };
        if let Some(addition) = addition.and_then(|member| self.as_voter(member.id)) {
            all.push(addition);
            all.sort_unstable();
            return Some(all);
        }

        let leaving = voters.iter().position(|voter| self.is_leaving(voter.node) && is_removable(voter));
        let conflicts = |voter: &Voter| {
            let member = chosen.iter().find(|member| member.id == voter.node)?;
            (voter.node != leader).then(|| domain_conflicts(member, chosen.iter().copied()))
        };
        // Any voter of an even set can go once a majority has caught up. Removing another sooner could undo a swap.
        let is_due = |at: &usize| {
            !voters.len().is_multiple_of(2) || voters.iter().all(|other| conflicts(other) <= conflicts(&voters[*at]))
        };
        // A leaving leader is an extra voter: compare only the staying ones with the target size.
        let removable = (0..voters.len()).filter(|&at| chosen.len() > target_count && is_removable(&voters[at]));
        let surplus = || removable.max_by_key(|&at| conflicts(&voters[at])).filter(is_due);
        all.remove(leaving.or_else(surplus)?);
        Some(all)
    }

    /// Returns the voters without one that `is_dead`, if a member that is up can take its place in the next step.
    ///
    /// Removing first keeps the majority within the voters that are known to answer. Adding first would raise it, and
    /// depend on a member that has not yet shown that it can vote.
    pub(crate) fn without_dead_voter(
        &self,
        is_dead: impl Fn(NodeId) -> bool,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Option<Vec<Voter>> {
        let mut dead = self.voters().iter().filter(|voter| is_dead(voter.node));
        dead.find_map(|voter| self.without_replaceable_voter(voter.node, &is_up))
    }

    fn without_replaceable_voter(&self, dead: NodeId, is_up: impl Fn(NodeId) -> bool) -> Option<Vec<Voter>> {
        let others = self.voters().iter().copied().filter(|voter| voter.node != dead);
        self.voter_successors(dead, is_up).any(|(_, gained)| gained.is_none()).then(|| others.collect())
    }

    /// Returns the members that could vote in the place of `dead`, each with the domain that would gain the majority.
    pub(super) fn voter_successors(
        &self,
        dead: NodeId,
        is_up: impl Fn(NodeId) -> bool,
    ) -> impl Iterator<Item = (&Member, Option<DomainKind>)> {
        let votes = |member: &Member| self.voters().iter().any(|voter| voter.node == member.id);
        let rest: Vec<&Member> = self.members().filter(|member| member.id != dead && votes(member)).collect();
        let from = self.members().find(|member| member.id == dead);

        let spare = self.members().filter(move |it| !votes(it) && !self.is_leaving(it.id) && is_up(it.id));
        spare.map(move |to| {
            (to, from.and_then(|from| gained_majority(rest.iter().copied(), self.voters().len(), from, to)))
        })
    }

    /// Returns the row that makes one member the only voter, after the others have been lost.
    pub(super) fn sole_voter_rows(&self, epoch: Epoch, voter: Voter) -> Result<Vec<ClusterRow>, ChangeError> {
        match self.as_voter(voter.node) == Some(voter) {
            true => Ok([ClusterRow::Voters(Voters { epoch, all: [voter].into() })].into()),
            false => Err(ChangeError::Voters),
        }
    }

    /// Validates a new voter set against the current one and returns its row.
    pub(super) fn voter_rows(&self, epoch: Epoch, all: &[Voter]) -> Result<Vec<ClusterRow>, ChangeError> {
        let current = self.voters();
        let is_in_order = all.array_windows().all(|[a, b]| a.node < b.node);
        let removed = current.iter().filter(|voter| !all.contains(voter)).count();
        let added: Vec<&Voter> = all.iter().filter(|voter| !current.contains(voter)).collect();
        let are_members = added.iter().all(|voter| self.as_voter(voter.node) == Some(**voter));
        let is_valid =
            is_in_order && are_members && removed + added.len() == 1 && (1..=Voters::LIMIT).contains(&all.len());
        match is_valid {
            true => Ok([ClusterRow::Voters(Voters { epoch, all: all.to_vec() })].into()),
            false => Err(ChangeError::Voters),
        }
    }
}

#[cfg(test)]
impl ClusterState {
    /// Plans the voters of a cluster without slow members.
    pub(super) fn next_voters(
        &self,
        voters_max: usize,
        leader: NodeId,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Option<Vec<Voter>> {
        self.next_voters_avoiding(voters_max, leader, is_up, |_| false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Change;
    use crate::types::config::BootstrapConfig;
    use crate::types::id::{ClusterId, EntryId, Incarnation, Term};
    use crate::types::keyspace::{Keyspace, Mode};
    use alloc::format;
    use alloc::string::String;
    use alloc::vec;

    fn bootstrapped(members: Vec<Member>) -> ClusterState {
        let keyspace = Keyspace::new(bytes::Bytes::new(), Mode::Lww, [1, 1, 1]);
        ClusterState::bootstrapped(BootstrapConfig::checked(ClusterId(1), members, 16, 1, vec![keyspace]).unwrap())
    }
    fn single_rack(count: u32) -> ClusterState {
        bootstrapped((1..=count).map(|id| Member::new(NodeId(id), "z", "r")).collect())
    }
    fn nodes(voters: &[Voter]) -> Vec<u32> {
        voters.iter().map(|voter| voter.node.0).collect()
    }
    fn apply(state: &mut ClusterState, change: &Change) -> Option<ChangeError> {
        let at = EntryId { term: Term(1), epoch: Epoch(state.epoch().0 + 1) };
        let (rows, error) = state.rows_for(at, state.epoch(), change);
        rows.into_iter().for_each(|row| state.merge_row(row));
        error
    }

    #[test]
    fn voter_count_is_odd_and_spread_over_failure_domains() {
        for (members, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (50, 5)] {
            assert_eq!(single_rack(members).voters().len(), voters, "{members} members");
        }
        // Most members are in one region, and in one rack of it.
        let domains = |id: u32| match id {
            1..=6 => ("a", "z", "r1"),
            7 => ("a", "z", "r2"),
            8 => ("a", "y", "r1"),
            9 => ("b", "z", "r1"),
            _ => ("c", "z", "r1"),
        };
        let member = |id| {
            let (region, zone, rack) = domains(id);
            Member { region: region.into(), ..Member::new(NodeId(id), zone, rack) }
        };
        assert_eq!(nodes(bootstrapped((1..=10).map(member).collect()).voters()), [1, 7, 8, 9, 10]);
    }

    #[test]
    fn voter_set_follows_membership_one_step_at_a_time() {
        let mut state = single_rack(3);
        let settle = |state: &mut ClusterState| {
            let mut steps = Vec::new();
            while let Some(all) = state.next_voters(5, NodeId(1), |node| node != NodeId(6)) {
                steps.push(nodes(&all));
                assert_eq!(apply(state, &Change::Voters(all)), None);
            }
            steps
        };
        assert_eq!(settle(&mut state), Vec::<Vec<u32>>::new());
        let admit = |id: u32, incarnation: u64| Change::Admit {
            member: Member::new(NodeId(id), "z", "r"),
            address: String::new(),
            incarnation: Incarnation(incarnation),
        };
        // A new incarnation must be added as a new voter.
        assert_eq!(apply(&mut state, &admit(2, 77)), None);
        assert_eq!(settle(&mut state), [vec![1, 3], vec![1, 2, 3]]);
        assert_eq!(state.voters()[1], Voter { node: NodeId(2), admitted: Epoch(2) });
        // Four voters tolerate no more failures than three.
        assert_eq!(apply(&mut state, &admit(4, 78)), None);
        assert_eq!(settle(&mut state), Vec::<Vec<u32>>::new());
        for (id, incarnation) in [(5, 79), (6, 80), (7, 81)] {
            assert_eq!(apply(&mut state, &admit(id, incarnation)), None);
        }
        assert_eq!(settle(&mut state), [vec![1, 2, 3, 4], vec![1, 2, 3, 4, 5]]);
    }

    /// Admits one member for each region name, with ids from `first_id`.
    fn admit_in_regions(state: &mut ClusterState, first_id: u32, regions: &[&str]) {
        for (id, &region) in (first_id..).zip(regions) {
            let member = Member { region: region.into(), ..Member::new(NodeId(id), "z", "r") };
            let admit = Change::Admit { member, address: String::new(), incarnation: Incarnation(id.into()) };
            assert_eq!(apply(state, &admit), None);
        }
    }

    #[test]
    fn voters_spread_over_new_regions_unless_the_majority_is_narrow() {
        let mut state = single_rack(5);
        admit_in_regions(&mut state, 6, &["us", "us", "ap", "ap"]);
        assert_eq!(state.next_voters(5, NodeId(5), |node| node > NodeId(2)), None);
        assert!(state.next_voters(5, NodeId(5), |node| node != NodeId(2)).is_some());
        while let Some(all) = state.next_voters(5, NodeId(5), |_| true) {
            assert!(all.len() >= 5, "a swap adds first");
            assert_eq!(apply(&mut state, &Change::Voters(all)), None);
        }
        assert_eq!(nodes(state.voters()), [1, 5, 6, 7, 8]);
    }

    #[test]
    fn dead_voter_is_replaced_unless_a_region_would_gain_the_majority() {
        let regions = ["a", "a", "b", "b", "c", "a", "b"];
        let member = |(id, region): (u32, &str)| Member { region: region.into(), ..Member::new(NodeId(id), "z", "r") };
        let state = bootstrapped((1..).zip(regions).map(member).collect());
        assert_eq!(nodes(state.voters()), [1, 2, 3, 4, 5]);
        let without = |dead: &[u32]| {
            let is_dead = |node: NodeId| dead.contains(&node.0);
            state.without_dead_voter(is_dead, |node| !is_dead(node)).map(|all| nodes(&all))
        };
        assert_eq!(without(&[]), None);
        assert_eq!(without(&[2]), Some(vec![1, 3, 4, 5]));
        assert_eq!(without(&[5]), None, "region c has no other member");
        assert_eq!(without(&[1, 2, 6]), None, "region a is down");
        assert_eq!(without(&[1, 3, 6]), Some(vec![1, 2, 4, 5]), "only region b has a spare member");
    }

    #[test]
    fn outage_of_one_rack_or_zone_gives_no_other_the_majority() {
        for in_domain in [|id, name| Member::new(id, "z", name), |id, name| Member::new(id, name, "r")] {
            let names = ["a", "b", "c"].into_iter().cycle();
            let mut state =
                bootstrapped((1..=9).map(NodeId).zip(names).map(|(id, name)| in_domain(id, name)).collect());
            let is_up = |node: NodeId| node.0 % 3 != 1;
            let next = |state: &ClusterState| {
                state.next_voters(5, NodeId(2), is_up).or_else(|| state.without_dead_voter(|node| !is_up(node), is_up))
            };
            while let Some(all) = next(&state) {
                assert_eq!(apply(&mut state, &Change::Voters(all)), None);
            }
            assert_eq!(nodes(state.voters()), [2, 3, 4, 5, 6], "only c can take a second voter");
        }
    }

    #[test]
    fn slow_member_becomes_a_voter_only_if_no_other_can() {
        let mut state = single_rack(7);
        let four = state.voters()[..4].to_vec();
        assert_eq!(apply(&mut state, &Change::Voters(four)), None);
        let added =
            |down: u32| state.next_voters_avoiding(5, NodeId(1), |it| it.0 < down, |it| it.0 == 5).unwrap()[4].node;
        assert_eq!([added(8), added(6)], [NodeId(6), NodeId(5)]);
    }

    #[test]
    fn voter_change_must_be_single_step_and_name_members() {
        let mut state = single_rack(5);
        let voter = |id| Voter { node: NodeId(id), admitted: ClusterState::BOOTSTRAP_EPOCH };
        for all in [
            vec![],
            vec![voter(1), voter(2), voter(3)],
            vec![voter(1), voter(2), voter(3), voter(4), voter(5)],
            vec![voter(1), voter(2), voter(3), voter(4), voter(6)],
            vec![voter(2), voter(1), voter(3), voter(4)],
        ] {
            let change = Change::Voters(all);
            assert_eq!(apply(&mut state, &change), Some(ChangeError::Voters), "{change:?}");
        }
        assert!(!format!("{}", ChangeError::Voters).is_empty());
        assert_eq!(apply(&mut state, &Change::Voters(vec![voter(1), voter(2), voter(3), voter(4)])), None);
        assert_eq!(nodes(state.voters()), [1, 2, 3, 4]);
    }
}
