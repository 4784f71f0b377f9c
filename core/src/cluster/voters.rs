//! The Raft voter set: a few members, spread over as many failure domains as possible.
//!
//! The spread limits the number of voters that one failure can take down. The initial set is derived from the bootstrap
//! configuration. Later sets are committed like any other change and add or remove one voter at a time, so that
//! majorities of the old and the new set intersect.
//!
//! A voter is a specific incarnation of a node. A node that rejoins without its disk has forgotten its vote, and must
//! be added again.

use super::{ChangeError, ClusterRow, ClusterState};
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
    pub life: Epoch,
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
    const FOUNDERS: usize = 5;

    /// Returns the initial voter set.
    pub(super) fn founded(members: &[Member]) -> Self {
        let mut chosen: Vec<&Member> = Vec::new();
        while chosen.len() < committee(members.len(), Self::FOUNDERS) {
            chosen.push(next(members.iter(), &chosen).expect("there are at least as many members as voters"));
        }
        let mut all: Vec<Voter> =
            chosen.iter().map(|member| Voter { node: member.id, life: ClusterState::FOUNDED }).collect();
        all.sort_unstable();
        Self { epoch: ClusterState::FOUNDED, all }
    }
}

/// Returns the number of voters for a cluster size. It is odd: an even number tolerates no more failures than the odd
/// one below it, and needs a larger majority.
fn committee(members: usize, most: usize) -> usize {
    let most = members.min(most);
    most - usize::from(most.is_multiple_of(2) && most > 0)
}

/// Returns the member that shares a region, zone or rack with the fewest of those already chosen.
fn next<'a>(members: impl Iterator<Item = &'a Member>, chosen: &[&Member]) -> Option<&'a Member> {
    let near = |member: &Member| {
        let same = |is: &dyn Fn(&Member) -> bool| chosen.iter().filter(|other| is(other)).count();
        let in_region = |other: &Member| other.region == member.region;
        let in_zone = |other: &Member| in_region(other) && other.zone == member.zone;
        let in_rack = |other: &Member| in_zone(other) && other.rack == member.rack;
        (same(&in_region), same(&in_zone), same(&in_rack), member.id)
    };
    members.filter(|member| chosen.iter().all(|other| other.id != member.id)).min_by_key(|member| near(member))
}

impl ClusterState {
    /// Returns the current voters.
    pub fn voters(&self) -> &[Voter] {
        self.rows.voters.as_ref().map_or(&self.base.voters.all, |voters| &voters.all)
    }

    /// Returns the voter identity of a member's current incarnation, or `None` for a non-member.
    pub fn as_voter(&self, node: NodeId) -> Option<Voter> {
        let life = self.life(node).map_or(Self::FOUNDED, |life| life.admitted);
        self.names(node).then_some(Voter { node, life })
    }

    /// Returns the next single-voter step toward a set of at most `voters_max` current members, or `None` if none is
    /// needed. The `leader` is never removed, and only members that are up are added.
    pub fn next_voters(&self, most: usize, keeper: NodeId, is_there: impl Fn(NodeId) -> bool) -> Option<Vec<Voter>> {
        let voters = self.voters();
        let staying = || self.members().filter(|member| !self.is_leaving(member.id));
        let wanted = committee(staying().count(), most);
        let is_over = |voter: &Voter| self.as_voter(voter.node) != Some(*voter);
        // Do not remove a live voter if the remaining live ones would not be a majority.
        let speaks = |voter: &Voter| !is_over(voter) && (voter.node == keeper || is_there(voter.node));
        let others = voters.iter().filter(|voter| speaks(voter)).count().saturating_sub(1);
        let may_go = |voter: &Voter| voter.node != keeper && (!speaks(voter) || 2 * others > voters.len() - 1);
        let mut all = voters.to_vec();
        // Remove obsolete incarnations first: they count toward every majority but never vote.
        if let Some(at) = voters.iter().position(is_over).filter(|_| voters.len() > 1) {
            all.remove(at);
            return Some(all);
        }
        // Add before removing, or too few voters might be left in between.
        let stay = voters.iter().filter(|voter| !self.is_leaving(voter.node)).count();
        let chosen: Vec<&Member> =
            self.members().filter(|member| voters.iter().any(|voter| voter.node == member.id)).collect();
        let there = staying().filter(|member| is_there(member.id));
        let comes = if stay < wanted { next(there, &chosen) } else { None };
        let Some(comes) = comes.and_then(|member| self.as_voter(member.id)) else {
            let leaves = voters.iter().position(|voter| self.is_leaving(voter.node) && may_go(voter));
            // A leaving leader is an extra voter: compare only the staying ones with the target size.
            let last = || voters.iter().rposition(may_go).filter(|_| stay > wanted);
            all.remove(leaves.or_else(last)?);
            return Some(all);
        };
        all.push(comes);
        all.sort_unstable();
        Some(all)
    }

    /// Returns the row that makes one member the only voter, after the others have been lost.
    pub(super) fn left_alone(&self, epoch: Epoch, voter: Voter) -> Result<Vec<ClusterRow>, ChangeError> {
        match self.as_voter(voter.node) == Some(voter) {
            true => Ok([ClusterRow::Voters(Voters { epoch, all: [voter].into() })].into()),
            false => Err(ChangeError::Voters),
        }
    }

    /// Validates a new voter set against the current one and returns its row.
    pub(super) fn voted(&self, epoch: Epoch, all: &[Voter]) -> Result<Vec<ClusterRow>, ChangeError> {
        let now = self.voters();
        let is_in_order = all.windows(2).all(|pair| pair[0].node < pair[1].node);
        let goes = now.iter().filter(|voter| !all.contains(voter)).count();
        let comes: Vec<&Voter> = all.iter().filter(|voter| !now.contains(voter)).collect();
        let are_members = comes.iter().all(|voter| self.as_voter(voter.node) == Some(**voter));
        let fits = is_in_order && are_members && goes + comes.len() == 1 && (1..=Voters::LIMIT).contains(&all.len());
        match fits {
            true => Ok([ClusterRow::Voters(Voters { epoch, all: all.to_vec() })].into()),
            false => Err(ChangeError::Voters),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Change;
    use crate::types::config::Founding;
    use crate::types::id::{ClusterId, EntryId, Incarnation, Term};
    use crate::types::keyspace::{Keyspace, Mode};
    use alloc::format;
    use alloc::string::String;
    use alloc::vec;

    fn founded(members: Vec<Member>) -> ClusterState {
        let keyspace = Keyspace::new(bytes::Bytes::new(), Mode::Lww, [1, 1, 1]);
        ClusterState::founded(Founding::checked(ClusterId(1), members, 16, 1, vec![keyspace]).unwrap())
    }
    fn plain(count: u32) -> ClusterState {
        founded((1..=count).map(|id| Member::new(NodeId(id), "z", "r")).collect())
    }
    fn nodes(voters: &[Voter]) -> Vec<u32> {
        voters.iter().map(|voter| voter.node.0).collect()
    }
    fn read(state: &mut ClusterState, change: &Change) -> Option<ChangeError> {
        let at = EntryId { term: Term(1), epoch: Epoch(state.epoch().0 + 1) };
        let (rows, error) = state.rows_of(at, state.epoch(), change);
        rows.into_iter().for_each(|row| state.learn(row));
        error
    }

    #[test]
    fn an_odd_number_votes_as_far_from_each_other_as_can_be() {
        for (members, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (50, 5)] {
            assert_eq!(plain(members).voters().len(), voters, "{members} members");
        }
        // Most members are in one region, and in one rack of it.
        let place = |id: u32| match id {
            1..=6 => ("a", "z", "r1"),
            7 => ("a", "z", "r2"),
            8 => ("a", "y", "r1"),
            9 => ("b", "z", "r1"),
            _ => ("c", "z", "r1"),
        };
        let member = |id| {
            let (region, zone, rack) = place(id);
            Member { region: region.into(), ..Member::new(NodeId(id), zone, rack) }
        };
        assert_eq!(nodes(founded((1..=10).map(member).collect()).voters()), [1, 7, 8, 9, 10]);
    }

    #[test]
    fn the_committee_follows_the_members_one_step_at_a_time() {
        let mut state = plain(3);
        let settle = |state: &mut ClusterState| {
            let mut steps = Vec::new();
            while let Some(all) = state.next_voters(5, NodeId(1), |node| node != NodeId(6)) {
                steps.push(nodes(&all));
                assert_eq!(read(state, &Change::Voters(all)), None);
            }
            steps
        };
        assert_eq!(settle(&mut state), Vec::<Vec<u32>>::new());
        let admit = |id: u32, life: u64| Change::Admit {
            member: Member::new(NodeId(id), "z", "r"),
            address: String::new(),
            incarnation: Incarnation(life),
        };
        // A new incarnation must be added as a new voter.
        assert_eq!(read(&mut state, &admit(2, 77)), None);
        assert_eq!(settle(&mut state), [vec![1, 3], vec![1, 2, 3]]);
        assert_eq!(state.voters()[1], Voter { node: NodeId(2), life: Epoch(2) });
        // Four voters tolerate no more failures than three.
        assert_eq!(read(&mut state, &admit(4, 78)), None);
        assert_eq!(settle(&mut state), Vec::<Vec<u32>>::new());
        for (id, life) in [(5, 79), (6, 80), (7, 81)] {
            assert_eq!(read(&mut state, &admit(id, life)), None);
        }
        assert_eq!(settle(&mut state), [vec![1, 2, 3, 4], vec![1, 2, 3, 4, 5]]);
    }

    #[test]
    fn voters_change_one_at_a_time_and_are_members() {
        let mut state = plain(5);
        let voter = |id| Voter { node: NodeId(id), life: ClusterState::FOUNDED };
        for all in [
            vec![],
            vec![voter(1), voter(2), voter(3)],
            vec![voter(1), voter(2), voter(3), voter(4), voter(5)],
            vec![voter(1), voter(2), voter(3), voter(4), voter(6)],
            vec![voter(2), voter(1), voter(3), voter(4)],
        ] {
            let change = Change::Voters(all);
            assert_eq!(read(&mut state, &change), Some(ChangeError::Voters), "{change:?}");
        }
        assert!(!format!("{}", ChangeError::Voters).is_empty());
        assert_eq!(read(&mut state, &Change::Voters(vec![voter(1), voter(2), voter(3), voter(4)])), None);
        assert_eq!(nodes(state.voters()), [1, 2, 3, 4]);
    }
}
