//! History of the most recent configuration changes that this process has seen.
//!
//! Each change is described by the difference between the cluster states before and after it. A change that was
//! rejected therefore shows as "nothing changed", and a node that missed several changes reports them as one.
//!
//! Keyspaces with different replication factors, and chain keyspaces, have their own partitions, which are counted
//! separately.
//!
//! State: at most `CHANGES_MAX` changes, in memory. Partition steps, which come by the hundred, do not evict
//! membership changes or amendments.

use crate::observe::eviction::eviction_index;
use quorate_core::cluster::{ClusterState, ReplicaSlot, Replicas, Stage};
use quorate_core::types::id::NodeId;
use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Mutex, PoisonError};

/// Maximum number of changes kept: about as many as it takes to replace a member in a cluster with 256 partitions.
pub(crate) const CHANGES_MAX: usize = 256;

/// The most recent configuration changes, oldest first.
#[derive(Debug, Default)]
pub struct EpochHistory(Mutex<VecDeque<EpochChange>>);

/// The effect of one configuration change, or of several consecutive ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EpochChange {
    /// The time at which this node applied the change, in the log's timestamp format.
    pub time: String,
    /// The epoch before the change.
    pub after: u64,
    /// The epoch after the change.
    pub epoch: u64,
    /// The new Raft term, if a new leader began its term with this change.
    pub term: Option<u64>,
    /// The membership changes, by member name.
    pub members: Vec<(String, MemberChange)>,
    /// The new voter set, if it changed.
    pub voters: Option<Vec<String>>,
    /// A description of each changed setting: the cluster version, an address, a weight or a keyspace.
    pub amendments: Vec<String>,
    /// The partition changes.
    pub steps: PartitionSteps,
}

/// A change to one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// The member was admitted for the first time.
    Joined,
    /// The member rejoined as a new incarnation.
    Replaced,
    /// The member is leaving and is handing over its partitions.
    Leaving,
    /// The member was declared permanently lost.
    Lost,
    /// The member was removed.
    Left,
}

/// Counts of the partition and replica changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionSteps {
    /// Partitions that started moving to other members.
    pub moves_begun: u64,
    /// Partitions whose move completed.
    pub moves_done: u64,
    /// Partitions whose move was aborted.
    pub moves_aborted: u64,
    /// Replicas that went out of sync because they were lost or removed from their chain.
    pub copies_out: u64,
    /// Replicas that started catching up with their chain.
    pub copies_joining: u64,
    /// Replicas that became in sync.
    pub copies_counted: u64,
}

impl EpochHistory {
    /// Records a change, evicting an older one if the history is full.
    pub fn push(&self, change: EpochChange) {
        let mut changes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        changes.push_back(change);
        if changes.len() > CHANGES_MAX {
            let at = eviction_index(&changes, EpochChange::is_notable);
            changes.remove(at);
        }
    }

    /// Returns the recorded changes, oldest first.
    pub fn changes(&self) -> Vec<EpochChange> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

impl EpochChange {
    /// Computes the difference between a cluster state and a later one, except for its amendments.
    pub fn between(before: &ClusterState, after: &ClusterState, time: String, name: impl Fn(NodeId) -> String) -> Self {
        assert!(before.epoch() < after.epoch());
        let nodes: BTreeSet<NodeId> = before.members().chain(after.members()).map(|member| member.id).collect();
        let members = nodes
            .into_iter()
            .filter_map(|node| MemberChange::of(node, before, after).map(|change| (name(node), change)));
        let voters = || after.voters().iter().map(|voter| name(voter.node)).collect();
        let steps = after
            .changed_partitions()
            .map(|(group, at)| PartitionSteps::of(before.replicas(group, at), after.replicas(group, at)));
        let term = after.last_applied().term;
        Self {
            time,
            after: before.epoch().0,
            epoch: after.epoch().0,
            term: (term != before.last_applied().term).then_some(term.0),
            members: members.collect(),
            voters: (after.voters() != before.voters()).then(voters),
            amendments: Vec::new(),
            steps: steps.fold(PartitionSteps::default(), PartitionSteps::plus),
        }
    }

    /// Returns whether the change is more than partition steps or a new term.
    pub(crate) fn is_notable(&self) -> bool {
        !self.members.is_empty() || self.voters.is_some() || !self.amendments.is_empty()
    }

    /// Merges this change with the one that directly follows it.
    pub(crate) fn followed_by(self, next: Self) -> Self {
        assert_eq!(self.epoch, next.after);
        Self {
            after: self.after,
            term: next.term.or(self.term),
            members: [self.members, next.members].concat(),
            voters: next.voters.or(self.voters),
            amendments: [self.amendments, next.amendments].concat(),
            steps: self.steps.plus(next.steps),
            ..next
        }
    }
}

impl fmt::Display for EpochChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PartitionSteps { moves_begun, moves_done, moves_aborted, copies_out, copies_joining, copies_counted } =
            self.steps;
        let (partitions, copies) = (["partition", "partitions"], ["replica", "replicas"]);
        let counts = [
            (moves_begun, partitions, "started moving"),
            (moves_done, partitions, "finished moving"),
            (moves_aborted, partitions, "stopped moving (aborted)"),
            (copies_out, copies, "went out of sync"),
            (copies_joining, copies, "started catching up"),
            (copies_counted, copies, "became in sync"),
        ];
        let steps = counts.into_iter().filter(|(count, ..)| *count > 0);
        let steps =
            steps.map(|(count, [one, many], verb)| format!("{count} {} {verb}", if count == 1 { one } else { many }));
        let members = self.members.iter().map(|(name, change)| format!("{name} {}", change.describe()));
        let voters = self.voters.iter().map(|voters| format!("the voters are {}", voters.join(", ")));
        let term = self.term.iter().map(|term| format!("a new leader started term {term}"));
        let parts: Vec<String> =
            term.chain(members).chain(voters).chain(self.amendments.iter().cloned()).chain(steps).collect();
        if parts.is_empty() { f.write_str("nothing changed") } else { f.write_str(&parts.join("; ")) }
    }
}

impl MemberChange {
    fn of(node: NodeId, before: &ClusterState, after: &ClusterState) -> Option<Self> {
        match (before.is_member(node), after.is_member(node)) {
            (false, _) => Some(Self::Joined),
            (true, false) => Some(Self::Left),
            _ if after.admitted_incarnation(node) != before.admitted_incarnation(node) => Some(Self::Replaced),
            _ if after.is_lost(node) && !before.is_lost(node) => Some(Self::Lost),
            _ if after.is_leaving(node) && !before.is_leaving(node) => Some(Self::Leaving),
            _ => None,
        }
    }

    /// Returns the machine-readable name.
    pub fn label(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Replaced => "replaced",
            Self::Leaving => "leaving",
            Self::Lost => "lost",
            Self::Left => "left",
        }
    }

    fn describe(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Replaced => "rejoined",
            Self::Leaving => "is leaving",
            Self::Lost => "was declared lost",
            Self::Left => "left",
        }
    }
}

impl PartitionSteps {
    /// Computes the changes to one partition.
    fn of(before: Replicas<'_>, after: Replicas<'_>) -> Self {
        if before.epoch == after.epoch {
            return Self::default();
        }
        let previous = |replica: &ReplicaSlot| before.old_replicas().find(|previous| previous.node == replica.node);
        let has_moved = after.old_replicas().any(|replica| previous(&replica).is_none())
            || after.old_replicas().count() < before.old_replicas().count();
        let is_newly_out_of_sync =
            |replica: &ReplicaSlot| !replica.counted && previous(replica).is_some_and(|previous| previous.counted);
        let is_newly_in_sync =
            |replica: &ReplicaSlot| replica.counted && previous(replica).is_some_and(|previous| !previous.counted);
        // A replica rejoins its chain through the same steps as a move, but without a new member.
        let joins = before.stage() == Stage::Settled && after.stage() == Stage::WriteBoth && !is_moving(after);
        Self {
            moves_begun: u64::from(is_moving(after) && (has_moved || !is_moving(before))),
            moves_done: u64::from(has_moved),
            moves_aborted: u64::from(is_moving(before) && !is_moving(after) && !has_moved),
            copies_out: after.old_replicas().filter(is_newly_out_of_sync).count() as u64,
            copies_joining: u64::from(joins),
            copies_counted: after.old_replicas().filter(is_newly_in_sync).count() as u64,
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

/// Returns whether a partition is moving to a member that is not yet one of its replicas, or to fewer replicas.
pub(crate) fn is_moving(replicas: Replicas<'_>) -> bool {
    replicas.move_targets().next().is_some() || replicas.is_shrinking()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::cluster::{Change, PartitionChange, Step};
    use quorate_core::types::config::{BootstrapConfig, Member};
    use quorate_core::types::id::{ClusterId, EntryId, Epoch, GroupId, Incarnation, PartitionId, Term};
    use quorate_core::types::keyspace::{Keyspace, Mode};

    const LWW_GROUP: GroupId = GroupId(0);
    const CHAIN_GROUP: GroupId = GroupId(1);

    fn member(id: u32) -> Member {
        Member::new(NodeId(id), "z", format!("r{id}"))
    }

    fn bootstrapped_state() -> ClusterState {
        let keyspaces =
            vec![Keyspace::new("".into(), Mode::Lww, [3, 2, 2]), Keyspace::new("cas:".into(), Mode::Chain, [3, 2, 2])];
        ClusterState::bootstrapped(
            BootstrapConfig::checked(ClusterId(1), [1, 2, 3].map(member).to_vec(), 16, 3, keyspaces).unwrap(),
        )
    }

    fn apply(state: &mut ClusterState, change: &Change) -> EpochChange {
        let before = state.clone();
        let (rows, _) = state.rows_for(EntryId { term: Term(1), epoch: state.epoch().next() }, state.epoch(), change);
        rows.into_iter().for_each(|row| state.merge_row(row));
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
    fn each_change_describes_its_effect() {
        let mut state = bootstrapped_state();
        let to = |replicas: [u32; 3]| Step::WriteBoth { replicas: replicas.map(NodeId).to_vec() };
        let voters = state.voters()[..2].to_vec();
        for (change, expected) in [
            (Change::Nothing, "a new leader started term 1"),
            (Change::Remove { node: NodeId(9) }, "nothing changed"),
            (admit(3), "n3 rejoined; 32 replicas went out of sync"),
            (
                steps(LWW_GROUP, 0..16, Step::Count { node: NodeId(3), generation: Epoch(4) }),
                "16 replicas became in sync",
            ),
            (steps(CHAIN_GROUP, 0..1, to([1, 2, 3])), "1 replica started catching up"),
            (steps(CHAIN_GROUP, 0..1, Step::UseNew), "1 replica became in sync"),
            (Change::Voters(voters), "the voters are n1, n2"),
            (admit(4), "n4 joined"),
            (steps(LWW_GROUP, 0..3, to([1, 2, 4])), "3 partitions started moving"),
            (steps(LWW_GROUP, 0..2, Step::UseNew), "2 partitions finished moving"),
            (steps(LWW_GROUP, 2..3, Step::Abort), "1 partition stopped moving (aborted)"),
            (admit(5), "n5 joined"),
            (Change::Leave { node: NodeId(5), is_lost: false }, "n5 is leaving"),
            (Change::Remove { node: NodeId(5) }, "n5 left"),
            (Change::Leave { node: NodeId(4), is_lost: true }, "n4 was declared lost; 2 replicas went out of sync"),
        ] {
            assert_eq!(apply(&mut state, &change).to_string(), expected, "{change:?}");
        }
    }

    #[test]
    fn membership_change_is_not_evicted_by_other_changes() {
        let (mut state, epochs) = (bootstrapped_state(), EpochHistory::default());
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
