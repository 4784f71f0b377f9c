//! What the changes of the cluster did: the newest that this process has seen.
//!
//! Two pages of the land register, side by side. A change is told by what differs between the cluster before and after it, so one that
//! did not fit shows as what it was, nothing; and a node that has missed many tells of them as one.
//!
//! Keyspaces with other numbers of copies, and chains, have partitions of their own: each counts here by itself.
//!
//! State: at most [`CHANGES_MAX`] changes, in memory. Steps of partitions, which come by the hundred, do not push out who came and went.

use crate::observe::eviction::most_dispensable;
use quorate_core::cluster::{ClusterState, Home, Replicas, Stage};
use quorate_core::types::id::NodeId;
use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Mutex, PoisonError};

/// So many changes are kept: about what it takes to replace a member of a cluster with 256 partitions.
pub const CHANGES_MAX: usize = 256;

/// The newest changes, the oldest first.
#[derive(Debug, Default)]
pub struct Epochs(Mutex<VecDeque<EpochChange>>);

/// What one change did, or several in a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EpochChange {
    /// When this node began to act by it, as the log writes times.
    pub time: String,
    /// The epoch before.
    pub after: u64,
    /// The epoch since.
    pub epoch: u64,
    /// The term of the configuration log, if a new leader has begun one with it.
    pub term: Option<u64>,
    /// Who came or goes, by name.
    pub members: Vec<(String, MemberChange)>,
    /// Who votes since, if those are others than before.
    pub voters: Option<Vec<String>>,
    /// What became of partitions.
    pub steps: Steps,
}

/// What became of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// It was let in for the first time.
    Joined,
    /// It has its place again, in a new life.
    Replaced,
    /// It hands over what it keeps.
    Leaving,
    /// It will not come back.
    Lost,
    /// It is no member any more.
    Left,
}

/// What became of partitions, counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Steps {
    /// Partitions that began to move to other members.
    pub moves_begun: u64,
    /// Partitions that have reached them.
    pub moves_done: u64,
    /// Partitions that stay where they were after all.
    pub moves_aborted: u64,
    /// Copies that count no more: they were lost, or left out of their chain.
    pub copies_out: u64,
    /// Copies that began to catch up with their chain.
    pub copies_joining: u64,
    /// Copies that have come to count.
    pub copies_counted: u64,
}

impl Epochs {
    /// Keeps a change.
    pub fn push(&self, change: EpochChange) {
        let mut changes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        changes.push_back(change);
        if changes.len() > CHANGES_MAX {
            let at = most_dispensable(&changes, EpochChange::concerns_members);
            changes.remove(at);
        }
    }

    /// All that are kept.
    pub fn changes(&self) -> Vec<EpochChange> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

impl EpochChange {
    /// What has led from one state of the cluster to a later one.
    pub fn between(before: &ClusterState, after: &ClusterState, time: String, name: impl Fn(NodeId) -> String) -> Self {
        assert!(before.epoch() < after.epoch());
        let nodes: BTreeSet<NodeId> = before.members().chain(after.members()).map(|member| member.id).collect();
        let members = nodes
            .into_iter()
            .filter_map(|node| MemberChange::of(node, before, after).map(|became| (name(node), became)));
        let voters = || after.voters().iter().map(|voter| name(voter.node)).collect();
        let steps =
            after.changed_places().map(|(group, at)| Steps::of(before.replicas(group, at), after.replicas(group, at)));
        let term = after.last_read().term;
        Self {
            time,
            after: before.epoch().0,
            epoch: after.epoch().0,
            term: (term != before.last_read().term).then_some(term.0),
            members: members.collect(),
            voters: (after.voters() != before.voters()).then(voters),
            steps: steps.fold(Steps::default(), Steps::plus),
        }
    }

    /// Whether it changes who is a member, or who votes.
    pub fn concerns_members(&self) -> bool {
        !self.members.is_empty() || self.voters.is_some()
    }

    /// This change and the next, as one.
    pub fn followed_by(self, next: Self) -> Self {
        assert_eq!(self.epoch, next.after);
        Self {
            after: self.after,
            term: next.term.or(self.term),
            members: [self.members, next.members].concat(),
            voters: next.voters.or(self.voters),
            steps: self.steps.plus(next.steps),
            ..next
        }
    }
}

impl fmt::Display for EpochChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Steps { moves_begun, moves_done, moves_aborted, copies_out, copies_joining, copies_counted } = self.steps;
        let (partitions, copies) = (["partition", "partitions"], ["copy", "copies"]);
        let counted = [
            (moves_begun, partitions, "began to move"),
            (moves_done, partitions, "finished moving"),
            (moves_aborted, partitions, "gave up moving"),
            (copies_out, copies, "ceased to count"),
            (copies_joining, copies, "began to catch up"),
            (copies_counted, copies, "came to count"),
        ];
        let steps = counted.into_iter().filter(|(count, ..)| *count > 0);
        let steps =
            steps.map(|(count, [one, many], what)| format!("{count} {} {what}", if count == 1 { one } else { many }));
        let members = self.members.iter().map(|(name, became)| format!("{name} {}", became.words()));
        let voters = self.voters.iter().map(|voters| format!("the voters are {}", voters.join(", ")));
        let term = self.term.iter().map(|term| format!("a leader began term {term}"));
        let said: Vec<String> = term.chain(members).chain(voters).chain(steps).collect();
        if said.is_empty() { f.write_str("nothing changed") } else { f.write_str(&said.join("; ")) }
    }
}

impl MemberChange {
    fn of(node: NodeId, before: &ClusterState, after: &ClusterState) -> Option<Self> {
        match (before.names(node), after.names(node)) {
            (false, _) => Some(Self::Joined),
            (true, false) => Some(Self::Left),
            _ if after.life(node) != before.life(node) => Some(Self::Replaced),
            _ if after.is_lost(node) && !before.is_lost(node) => Some(Self::Lost),
            _ if after.is_leaving(node) && !before.is_leaving(node) => Some(Self::Leaving),
            _ => None,
        }
    }

    /// Its word for programs.
    pub fn label(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Replaced => "replaced",
            Self::Leaving => "leaving",
            Self::Lost => "lost",
            Self::Left => "left",
        }
    }

    fn words(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Replaced => "got its place again",
            Self::Leaving => "is to leave",
            Self::Lost => "is given up as lost",
            Self::Left => "left",
        }
    }
}

impl Steps {
    /// Those of one partition.
    fn of(before: Replicas<'_>, after: Replicas<'_>) -> Self {
        if before.epoch == after.epoch {
            return Self::default();
        }
        let was = |home: &Home| before.old_homes().find(|was| was.node == home.node);
        let has_moved = after.old_homes().any(|home| was(&home).is_none());
        let is_out = |home: &Home| !home.counted && was(home).is_some_and(|was| was.counted);
        let is_counted = |home: &Home| home.counted && was(home).is_some_and(|was| !was.counted);
        // A chain takes a home back in by the steps of a move, with nobody new.
        let joins = before.stage() == Stage::Settled && after.stage() == Stage::WriteBoth && !is_moving(after);
        Self {
            moves_begun: u64::from(is_moving(after) && (has_moved || !is_moving(before))),
            moves_done: u64::from(has_moved),
            moves_aborted: u64::from(is_moving(before) && !is_moving(after) && !has_moved),
            copies_out: after.old_homes().filter(is_out).count() as u64,
            copies_joining: u64::from(joins),
            copies_counted: after.old_homes().filter(is_counted).count() as u64,
        }
    }

    fn plus(self, more: Self) -> Self {
        Self {
            moves_begun: self.moves_begun + more.moves_begun,
            moves_done: self.moves_done + more.moves_done,
            moves_aborted: self.moves_aborted + more.moves_aborted,
            copies_out: self.copies_out + more.copies_out,
            copies_joining: self.copies_joining + more.copies_joining,
            copies_counted: self.copies_counted + more.copies_counted,
        }
    }
}

/// Whether a partition is on its way to a member that has not kept it before.
pub fn is_moving(replicas: Replicas<'_>) -> bool {
    replicas.newcomers().next().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::cluster::{Change, PartitionChange, Step};
    use quorate_core::types::config::{Founding, Member};
    use quorate_core::types::id::{ClusterId, EntryId, Epoch, GroupId, Incarnation, PartitionId, Term};
    use quorate_core::types::keyspace::{Keyspace, Mode};

    const PLAIN: GroupId = GroupId(0);
    const CHAINS: GroupId = GroupId(1);

    fn member(id: u32) -> Member {
        Member::new(NodeId(id), "z", format!("r{id}"))
    }

    fn founded() -> ClusterState {
        let keyspaces =
            vec![Keyspace::new("".into(), Mode::Lww, [3, 2, 2]), Keyspace::new("cas:".into(), Mode::Chain, [3, 2, 2])];
        ClusterState::founded(
            Founding::checked(ClusterId(1), [1, 2, 3].map(member).to_vec(), 16, 3, keyspaces).unwrap(),
        )
    }

    fn apply(state: &mut ClusterState, change: &Change) -> EpochChange {
        let before = state.clone();
        let (rows, _) = state.rows_of(EntryId { term: Term(1), epoch: state.epoch().next() }, state.epoch(), change);
        rows.into_iter().for_each(|row| state.learn(row));
        EpochChange::between(&before, state, String::new(), |node| node.to_string())
    }

    fn admit(id: u32) -> Change {
        Change::Admit { member: member(id), address: String::new(), incarnation: Incarnation(77) }
    }

    fn steps(group: GroupId, partitions: std::ops::Range<u16>, step: Step) -> Change {
        let change = |at| PartitionChange { group, partition: PartitionId(at), step: step.clone() };
        Change::Partitions(partitions.map(change).collect())
    }

    #[test]
    fn each_change_says_what_it_did() {
        let mut state = founded();
        let to = |homes: [u32; 3]| Step::WriteBoth { homes: homes.map(NodeId).to_vec() };
        let voters = state.voters()[..2].to_vec();
        for (change, expected) in [
            (Change::Nothing, "a leader began term 1"),
            (Change::Remove { node: NodeId(9) }, "nothing changed"),
            (admit(3), "n3 got its place again; 32 copies ceased to count"),
            (steps(PLAIN, 0..16, Step::Count { node: NodeId(3), life: Epoch(4) }), "16 copies came to count"),
            (steps(CHAINS, 0..1, to([1, 2, 3])), "1 copy began to catch up"),
            (steps(CHAINS, 0..1, Step::UseNew), "1 copy came to count"),
            (Change::Voters(voters), "the voters are n1, n2"),
            (admit(4), "n4 joined"),
            (steps(PLAIN, 0..3, to([1, 2, 4])), "3 partitions began to move"),
            (steps(PLAIN, 0..2, Step::UseNew), "2 partitions finished moving"),
            (steps(PLAIN, 2..3, Step::Abort), "1 partition gave up moving"),
            (admit(5), "n5 joined"),
            (Change::Leave { node: NodeId(5), is_lost: false }, "n5 is to leave"),
            (Change::Remove { node: NodeId(5) }, "n5 left"),
            (Change::Leave { node: NodeId(4), is_lost: true }, "n4 is given up as lost; 2 copies ceased to count"),
        ] {
            assert_eq!(apply(&mut state, &change).to_string(), expected, "{change:?}");
        }
    }

    #[test]
    fn who_came_is_remembered_however_many_steps_follow() {
        let (mut state, epochs) = (founded(), Epochs::default());
        epochs.push(apply(&mut state, &admit(4)));
        (0..2 * CHANGES_MAX).for_each(|_| epochs.push(apply(&mut state, &Change::Nothing)));
        let changes = epochs.changes();
        assert_eq!(
            (changes.len(), &changes[0].members[..]),
            (CHANGES_MAX, &[("n4".to_owned(), MemberChange::Joined)][..])
        );
        assert_eq!(changes[CHANGES_MAX - 1].epoch, state.epoch().0);
    }
}
