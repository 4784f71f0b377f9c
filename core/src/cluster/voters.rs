//! Who votes on changes of the cluster: a few members, as far from each other as can be.
//!
//! A committee with a member from each office: whatever burns down takes few of them. The founders' committee follows from the
//! founding record; later ones are changes like any other, one member more or one fewer at a time, so that a majority of
//! either has somebody in common.
//!
//! A voter is a node in one of its lives: who comes back without its disk has forgotten whom it voted for, and has to be
//! chosen anew.

use super::{ChangeError, ClusterRow, ClusterState};
use crate::types::config::Member;
use crate::types::id::{Epoch, NodeId};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Who may vote: a node, in the life that this change has admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Voter {
    /// Which node.
    pub node: NodeId,
    /// The epoch that admitted its life; that of the founding for a founder's first.
    pub life: Epoch,
}

/// All voters, and since when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voters {
    /// The change that chose them.
    pub epoch: Epoch,
    /// In order of their numbers.
    pub all: Vec<Voter>,
}

impl Voters {
    /// The most voters that a cluster has: every one of them hears of every change.
    pub const LIMIT: usize = 9;
    /// Those of a founding: enough to lose two.
    const FOUNDERS: usize = 5;

    /// The founders' committee.
    pub(super) fn founded(members: &[Member]) -> Self {
        let mut chosen: Vec<&Member> = Vec::new();
        while chosen.len() < committee(members.len(), Self::FOUNDERS) {
            chosen.push(next(members.iter(), &chosen).expect("there are as many members"));
        }
        let mut all: Vec<Voter> =
            chosen.iter().map(|member| Voter { node: member.id, life: ClusterState::FOUNDED }).collect();
        all.sort_unstable();
        Self { epoch: ClusterState::FOUNDED, all }
    }
}

/// How many of so many members vote: an even number would lose as many as the odd one below it, and need more to agree.
fn committee(members: usize, most: usize) -> usize {
    let most = members.min(most);
    most - usize::from(most.is_multiple_of(2) && most > 0)
}

/// Whoever shares a region, zone or rack with the fewest of the chosen.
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
    /// Who votes on changes.
    pub fn voters(&self) -> &[Voter] {
        self.rows.voters.as_ref().map_or(&self.base.voters.all, |voters| &voters.all)
    }

    /// A member as a voter in its present life; `None` for anybody else.
    pub fn as_voter(&self, node: NodeId) -> Option<Voter> {
        let life = self.life(node).map_or(Self::FOUNDED, |life| life.admitted);
        self.names(node).then_some(Voter { node, life })
    }

    /// The next step towards a committee of members in their present lives, `most` of them at most; `None` where nothing is to be done.
    /// Whoever keeps the minutes now, `keeper`, stays; and nobody comes who is not there.
    pub fn next_voters(&self, most: usize, keeper: NodeId, is_there: impl Fn(NodeId) -> bool) -> Option<Vec<Voter>> {
        let voters = self.voters();
        let staying = || self.members().filter(|member| !self.is_leaving(member.id));
        let wanted = committee(staying().count(), most);
        let is_over = |voter: &Voter| self.as_voter(voter.node) != Some(*voter);
        // Whoever can speak is not sent away while the others could decide nothing without it.
        let speaks = |voter: &Voter| !is_over(voter) && (voter.node == keeper || is_there(voter.node));
        let others = voters.iter().filter(|voter| speaks(voter)).count().saturating_sub(1);
        let may_go = |voter: &Voter| voter.node != keeper && (!speaks(voter) || 2 * others > voters.len() - 1);
        let mut all = voters.to_vec();
        // Whoever has gone counts in every majority, and never speaks.
        if let Some(at) = voters.iter().position(is_over).filter(|_| voters.len() > 1) {
            all.remove(at);
            return Some(all);
        }
        // Whoever comes comes before somebody leaves: in between too few might be left.
        let stay = voters.iter().filter(|voter| !self.is_leaving(voter.node)).count();
        let chosen: Vec<&Member> =
            self.members().filter(|member| voters.iter().any(|voter| voter.node == member.id)).collect();
        let there = staying().filter(|member| is_there(member.id));
        let comes = if stay < wanted { next(there, &chosen) } else { None };
        let Some(comes) = comes.and_then(|member| self.as_voter(member.id)) else {
            let leaves = voters.iter().position(|voter| self.is_leaving(voter.node) && may_go(voter));
            // A leaving keeper sits beside those that stay.
            let last = || voters.iter().rposition(may_go).filter(|_| stay > wanted);
            all.remove(leaves.or_else(last)?);
            return Some(all);
        };
        all.push(comes);
        all.sort_unstable();
        Some(all)
    }

    /// One member votes alone, since the others are gone.
    pub(super) fn left_alone(&self, epoch: Epoch, voter: Voter) -> Result<Vec<ClusterRow>, ChangeError> {
        match self.as_voter(voter.node) == Some(voter) {
            true => Ok([ClusterRow::Voters(Voters { epoch, all: [voter].into() })].into()),
            false => Err(ChangeError::Voters),
        }
    }

    /// Whether these can follow the present voters.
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
        // Most stand in one region, and in one rack of it.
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
        // A new life has to be chosen anew.
        assert_eq!(read(&mut state, &admit(2, 77)), None);
        assert_eq!(settle(&mut state), [vec![1, 3], vec![1, 2, 3]]);
        assert_eq!(state.voters()[1], Voter { node: NodeId(2), life: Epoch(2) });
        // Four members lose as many as three.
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
