//! Rebalancing: plans partition moves so that every member holds an equal share of the replicas.
//!
//! Leaving members are drained first. Then a member that holds at least two more replicas than another gives one away,
//! provided that this does not worsen the spread over failure domains. A cluster whose membership never changed
//! therefore moves nothing, and a replica that has to move does so only once.
//!
//! The plan is a pure function of the cluster metadata and of which members are up.

use super::{Change, ClusterState, Home, PartitionChange, Replicas, Stage, Step};
use crate::types::config::Member;
use crate::types::id::{Epoch, GroupId, NodeId, PartitionId};
use crate::types::keyspace::{Keyspace, Versions};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;

/// Maximum number of partitions in one change, so that the change fits in a log record.
pub(crate) const COUNTED_TOGETHER: usize = 256;

/// Returns how many replicas must stream all their data before a rebuilt one is in sync. With majority writes, the
/// sources must intersect every majority. If one replica can acknowledge a write alone, all remaining in-sync replicas
/// are needed.
pub(crate) fn sources_needed(keyspace: &Keyspace, homes: usize, counted: usize) -> usize {
    match keyspace.rules().versions {
        Versions::Quorum => homes - homes / 2,
        Versions::Clock | Versions::Home => counted.max(1),
        Versions::Head => 1,
    }
}

/// A member that could hold replicas.
struct Candidate<'a> {
    member: &'a Member,
    is_there: bool,
    leaves: bool,
    /// Number of the group's replicas that it holds, or will hold once the current moves complete.
    load: usize,
}

impl Candidate<'_> {
    /// Returns whether the member can take more replicas.
    fn takes(&self) -> bool {
        self.is_there && !self.leaves
    }
}

impl ClusterState {
    /// Returns the next change toward equal shares and drained leaving members, or `None` if there is nothing to do. At
    /// most `moves_max` partitions move concurrently, and only members that are up receive replicas.
    pub fn next_moves(&self, together: usize, is_there: impl Fn(NodeId) -> bool) -> Option<Change> {
        if together == 0 || self.rows.members.is_empty() && self.rows.partitions.is_empty() {
            return None;
        }
        let moving = self.rows.partitions.values().filter(|config| config.stage() == Stage::WriteBoth);
        let (mut under_way, mut given_up) = (0, Vec::new());
        for config in moving {
            // A move that is waiting for a source that is down does not count against the limit.
            let gives = |home: Home| !home.counted || is_there(home.node);
            under_way += usize::from(config.replicas().old_homes().all(gives));
            // Abort a move whose target is gone or down: every quorum depends on it. Another target will be chosen.
            let has_gone = |home: Home| !self.names(home.node) || self.is_leaving(home.node) || !is_there(home.node);
            // Also abort a move with several targets: a target reports completion, and it cannot know about the others.
            if config.replicas().newcomers().any(has_gone) || config.replicas().newcomers().count() > 1 {
                let (group, partition) = (config.group, config.partition);
                given_up.push(PartitionChange { group, partition, step: Step::Abort });
            }
        }
        if !given_up.is_empty() {
            given_up.truncate(together);
            return Some(Change::Partitions(given_up));
        }
        let room = together.saturating_sub(under_way);
        let mut steps = Vec::new();
        for (group, _) in self.groups() {
            self.move_some(group, room, &is_there, &mut steps);
        }
        if !steps.is_empty() {
            return Some(Change::Partitions(steps));
        }
        // Only lost members are removed here. A live one proposes its own removal, because it may still hold fallback
        // writes.
        let mut lost = self.rows.members.keys().filter(|node| self.is_lost(**node) && self.has_handed_over(**node));
        lost.next().map(|&node| Change::Remove { node })
    }

    /// Returns a change that forces partitions back into service when too many replicas were lost to rebuild them. It
    /// marks one replica of each such partition as in sync, up to the size limit of a change; a move that waits for
    /// such replicas is aborted first. For an operator who accepts that acknowledged writes may be lost.
    pub fn accepting_loss(&self, is_there: impl Fn(NodeId) -> bool) -> Option<Change> {
        let stuck = self.changed_places().filter_map(|(group, partition)| {
            let replicas = self.replicas(group, partition);
            if self.can_be_filled(group, replicas) {
                return None;
            }
            let step = match replicas.stage() {
                Stage::WriteBoth => Step::Abort,
                Stage::Settled => {
                    let homes = replicas.old_homes().filter(|home| !home.counted && is_there(home.node));
                    homes
                        .max_by_key(|home| self.counted_until(*home))
                        .map(|Home { node, life, .. }| Step::Count { node, life })?
                }
            };
            Some(PartitionChange { group, partition, step })
        });
        let steps: Vec<PartitionChange> = stuck.take(COUNTED_TOGETHER).collect();
        (!steps.is_empty()).then_some(Change::Partitions(steps))
    }

    /// Returns the epoch at which a replica went out of sync, if it still has its data from then. Returns `None` if the
    /// node has rejoined with an empty disk.
    fn counted_until(&self, home: Home) -> Option<Epoch> {
        self.life(home.node).is_none_or(|life| life.admitted < home.life).then_some(home.life)
    }

    /// Returns whether enough replicas are in sync to rebuild a lost one.
    fn can_be_filled(&self, group: GroupId, replicas: Replicas<'_>) -> bool {
        let (all, counted) = (replicas.old_homes().count(), replicas.old_homes().filter(|home| home.counted).count());
        let needed = self.keyspaces_of(group).map(|keyspace| sources_needed(keyspace, all, counted));
        counted >= needed.max().unwrap_or(1)
    }

    /// Returns whether a member is a replica of any partition, on either side of a move.
    pub(super) fn is_home(&self, node: NodeId) -> bool {
        self.places().any(|(group, partition)| self.replicas(group, partition).home(node).is_some())
    }

    fn move_some(
        &self,
        group: GroupId,
        room: usize,
        is_there: &impl Fn(NodeId) -> bool,
        steps: &mut Vec<PartitionChange>,
    ) {
        let mut candidates: BTreeMap<NodeId, Candidate<'_>> = BTreeMap::new();
        for member in self.members() {
            let (is_there, leaves) = (is_there(member.id), self.is_leaving(member.id));
            candidates.insert(member.id, Candidate { member, is_there, leaves, load: 0 });
        }
        let at = |partition| self.settled_by_changes(group, PartitionId(partition));
        for partition in 0..self.partitions() {
            let replicas = at(partition);
            let moves = replicas.stage() == Stage::WriteBoth;
            let stays = replicas.old_homes().filter(|_| !moves);
            for home in stays.chain(replicas.new_homes()) {
                candidates.entry(home.node).and_modify(|candidate| candidate.load += 1);
            }
        }
        // Fast path: almost always the group is balanced, and the partitions need no second pass.
        let Some(least) = candidates.values().filter(|one| one.takes()).map(|one| one.load).min() else { return };
        if !candidates.values().any(|one| one.load > 0 && one.leaves || one.load >= least + 2) {
            return;
        }
        // Prefer moves to the least loaded members, so that a replica does not have to move twice.
        let before = steps.len();
        for to_the_least in [true, false] {
            for partition in 0..self.partitions() {
                if steps.len() >= room || !to_the_least && steps.len() > before {
                    return;
                }
                if let Some(homes) = self.better(group, at(partition), &mut candidates, to_the_least) {
                    let step = Step::WriteBoth { homes };
                    steps.push(PartitionChange { group, partition: PartitionId(partition), step });
                }
            }
        }
    }

    /// Returns the partition's replica set with one member replaced, if that improves the balance.
    fn better(
        &self,
        group: GroupId,
        replicas: Replicas<'_>,
        candidates: &mut BTreeMap<NodeId, Candidate<'_>>,
        to_the_least: bool,
    ) -> Option<Vec<NodeId>> {
        // Every in-sync replica must be up, because it is a source. A rebuild in progress must finish first, unless its
        // member is leaving.
        let is_whole = |home: Home| {
            let of = candidates.get(&home.node);
            of.is_some_and(|one| if home.counted { one.is_there } else { one.leaves })
        };
        if replicas.stage() != Stage::Settled || !replicas.old_homes().all(is_whole) {
            return None;
        }
        let homes: Vec<&Candidate<'_>> = replicas.old_homes().filter_map(|home| candidates.get(&home.node)).collect();
        let mut by_need = homes.clone();
        by_need.sort_unstable_by_key(|one| (Reverse((one.leaves, one.load)), one.member.id));
        let is_bound = self.keyspaces_of(group).any(|keyspace| !keyspace.regions.is_empty());
        let takers = candidates.values().filter(|one| one.takes());
        let (least, share) = (takers.clone().map(|one| one.load).min()?, takers.count());
        let share = candidates.values().map(|one| one.load).sum::<usize>() / share;
        let instead = |goes: &Candidate<'_>| {
            let rest = || homes.iter().map(|one| one.member).filter(|member| member.id != goes.member.id);
            let may = |one: &&Candidate<'_>| {
                let is_new = homes.iter().all(|home| home.member.id != one.member.id);
                one.takes() && is_new && (!is_bound || one.member.region == goes.member.region)
            };
            let free = candidates.values().filter(may);
            let comes = free.min_by_key(|one| (nearness(one.member, rest()), one.load, one.member.id))?;
            let is_farther = nearness(comes.member, rest()) <= nearness(goes.member, rest());
            let is_first = comes.load == least && goes.load > share;
            let is_fairer = comes.load + 2 <= goes.load && is_farther && (is_first || !to_the_least);
            (goes.leaves || is_fairer).then_some((goes.member.id, comes.member.id))
        };
        let (goes, comes) = by_need.into_iter().find_map(instead)?;
        let homes = homes.iter().map(|one| if one.member.id == goes { comes } else { one.member.id }).collect();
        candidates.entry(goes).and_modify(|one| one.load -= 1);
        candidates.entry(comes).and_modify(|one| one.load += 1);
        Some(homes)
    }
}

/// Returns how many of `others` share the member's region, zone and rack.
fn nearness<'a>(member: &Member, others: impl Iterator<Item = &'a Member>) -> [usize; 3] {
    let mut shared = [0; 3];
    for other in others.filter(|other| other.region == member.region) {
        let is_in_zone = other.zone == member.zone;
        let is_in_rack = is_in_zone && other.rack == member.rack;
        [true, is_in_zone, is_in_rack].into_iter().zip(&mut shared).for_each(|(is, level)| *level += usize::from(is));
    }
    shared
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::config::Founding;
    use crate::types::id::{ClusterId, EntryId, Incarnation, Term};
    use crate::types::keyspace::Mode;
    use alloc::collections::BTreeSet;
    use alloc::format;
    use alloc::string::{String, ToString};
    use bytes::Bytes;

    fn member(id: u32, racks: u32) -> Member {
        Member::new(NodeId(id), "z", format!("r{}", id % racks))
    }

    fn founded(members: u32, racks: u32, copies: &[u8]) -> ClusterState {
        let keyspace = |&n: &u8| Keyspace::new(Bytes::from(n.to_string()), Mode::Register, [n, n / 2 + 1, n / 2 + 1]);
        let most = *copies.iter().max().unwrap();
        let members = (1..=members).map(|id| member(id, racks)).collect();
        let keyspaces = copies.iter().map(keyspace).collect();
        ClusterState::founded(Founding::checked(ClusterId(1), members, 64, most, keyspaces).unwrap())
    }

    fn read(state: &mut ClusterState, change: &Change) {
        let next = EntryId { term: Term(0), epoch: state.epoch().next() };
        let (rows, error) = state.rows_of(next, state.epoch(), change);
        assert_eq!(error, None, "{change:?}");
        rows.into_iter().for_each(|row| state.learn(row));
    }

    /// Applies every proposed change and completes each move. Returns the number of replicas moved.
    fn settle(state: &mut ClusterState) -> usize {
        let mut moved = 0;
        let keeper = |state: &ClusterState| {
            let mut voters = state.voters().iter().map(|voter| voter.node);
            voters.find(|&node| !state.is_leaving(node)).unwrap()
        };
        while let Some(all) = state.next_voters(5, keeper(state), |_| true) {
            read(state, &Change::Voters(all));
        }
        while let Some(change) = state.next_moves(16, |_| true) {
            read(state, &change);
            let Change::Partitions(steps) = change else { continue };
            if steps[0].step == Step::Abort {
                continue;
            }
            moved += steps.len();
            let done = |change: &PartitionChange| PartitionChange { step: Step::UseNew, ..change.clone() };
            read(state, &Change::Partitions(steps.iter().map(done).collect()));
            assert!(moved < 1_000, "rebalancing terminates");
        }
        moved
    }

    fn loads(state: &ClusterState, group: GroupId) -> BTreeMap<u32, usize> {
        let mut loads = BTreeMap::new();
        for partition in 0..state.partitions() {
            let homes: Vec<Home> = state.replicas(group, PartitionId(partition)).old_homes().collect();
            let distinct: BTreeSet<NodeId> = homes.iter().map(|home| home.node).collect();
            assert_eq!(distinct.len(), homes.len());
            homes.iter().for_each(|home| *loads.entry(home.node.0).or_default() += 1);
        }
        loads
    }

    fn admit(state: &mut ClusterState, id: u32, racks: u32) {
        let change = Change::Admit { member: member(id, racks), address: String::new(), incarnation: Incarnation(9) };
        read(state, &change);
    }

    #[test]
    fn who_comes_gets_its_share_and_no_copy_moves_that_need_not() {
        let mut state = founded(3, 9, &[3, 2]);
        assert_eq!(state.next_moves(16, |_| true), None, "an unchanged cluster moves nothing");
        for id in 4..=6 {
            admit(&mut state, id, 9);
            let moved = settle(&mut state);
            let ideal = 64 * 5 / id as usize;
            assert!(moved <= ideal + 2, "moved {moved} replicas for n{id}; the minimum is {ideal}");
            for group in [GroupId(0), GroupId(1)] {
                let loads = loads(&state, group);
                let (most, least) = (loads.values().max().unwrap(), loads.values().min().unwrap());
                assert!((loads.len(), most - least <= 1) == (id as usize, true), "n{id}: {loads:?}");
            }
        }
    }

    #[test]
    fn who_leaves_is_emptied_and_goes() {
        let mut state = founded(5, 9, &[3]);
        read(&mut state, &Change::Leave { node: NodeId(2), is_lost: false });
        assert!(state.names(NodeId(2)) && state.is_leaving(NodeId(2)));
        while let Some(change) = state.next_moves(64, |_| true) {
            read(&mut state, &change);
            let Change::Partitions(steps) = change else { continue };
            let done = steps.into_iter().map(|change| PartitionChange { step: Step::UseNew, ..change });
            read(&mut state, &Change::Partitions(done.collect()));
        }
        assert!(!state.has_handed_over(NodeId(2)), "a voter cannot be removed");
        settle(&mut state);
        assert!(state.names(NodeId(2)) && state.has_handed_over(NodeId(2)), "a live member proposes its own removal");
        read(&mut state, &Change::Remove { node: NodeId(2) });
        assert!(!state.names(NodeId(2)) && state.members_len() == 4);
        let loads = loads(&state, GroupId(0));
        assert!(loads.len() == 4 && loads.values().all(|load| load.abs_diff(48) <= 1), "{loads:?}");
        // Three replicas need three members.
        read(&mut state, &Change::Leave { node: NodeId(1), is_lost: true });
        settle(&mut state);
        let last = Change::Leave { node: NodeId(3), is_lost: false };
        let next = EntryId { term: Term(0), epoch: state.epoch().next() };
        assert_eq!(state.rows_of(next, state.epoch(), &last).1, Some(super::super::ChangeError::TooFewMembers));
    }

    #[test]
    fn who_does_not_come_back_while_it_leaves_can_be_given_up() {
        let mut state = founded(5, 9, &[3]);
        let leave = |is_lost| Change::Leave { node: NodeId(5), is_lost };
        read(&mut state, &leave(false));
        settle(&mut state);
        assert!(state.names(NodeId(5)) && !state.is_lost(NodeId(5)));
        read(&mut state, &leave(true));
        settle(&mut state);
        assert!(!state.names(NodeId(5)));
    }

    #[test]
    fn copies_stay_in_different_racks_where_they_were() {
        let mut state = founded(6, 3, &[3]);
        admit(&mut state, 7, 3);
        settle(&mut state);
        for partition in 0..64 {
            let homes = state.replicas(GroupId(0), PartitionId(partition)).old_homes();
            let racks: BTreeSet<u32> = homes.map(|home| home.node.0 % 3).collect();
            assert_eq!(racks.len(), 3);
        }
        let loads = loads(&state, GroupId(0));
        assert!(loads[&7] >= 20, "expected about a third of a rack's share: {loads:?}");
    }

    #[test]
    fn nobody_is_given_anything_who_is_not_there() {
        let mut state = founded(3, 9, &[3]);
        admit(&mut state, 4, 9);
        assert_eq!(state.next_moves(16, |node| node != NodeId(4)), None);
        let change = state.next_moves(16, |_| true).unwrap();
        read(&mut state, &change);
        assert_eq!(state.next_moves(16, |_| true), None, "the limit on concurrent moves is reached");
        // The target is lost before any move completes, so the partitions stay with their replicas.
        read(&mut state, &Change::Leave { node: NodeId(4), is_lost: true });
        settle(&mut state);
        assert_eq!((state.names(NodeId(4)), loads(&state, GroupId(0)).len()), (false, 3));
    }
}
