//! Raft rule oracle: checks each vote, election, append, truncation, commit and voter change against the disks.
//!
//! The rules are those of figure 2 of Ongaro and Ousterhout (2014), and of section 4.1 of Ongaro's thesis.

use super::topics::{RAFT, Topics};
use super::{Check, Subscriber, fact_in};
use crate::oracle::property::Property::{Liveness, OneOrder};
use quorate_core::cluster::{Change, ClusterRow, Entry};
use quorate_core::io::effect::{ConfigLogNotice, Notice};
use quorate_core::io::message::{Body, ConfigLogMessage};
use quorate_core::io::storage_op::{Fact, Vote};
use quorate_core::types::id::{EntryId, Epoch, NodeId, Term};
use quorate_core::types::row::RowKind;
use quorate_core::{Effect, Input};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RaftOracle {
    disks: BTreeMap<NodeId, RaftDisk>,
    /// Every entry that was sent or stored, and (`previous_terms`) the term of the entry before it.
    entries: BTreeMap<EntryId, Entry>,
    previous_terms: BTreeMap<EntryId, Term>,
    /// The term of the entry that the leader of a term has sent for an index.
    appended: BTreeMap<(Term, Epoch), Term>,
    /// The nodes that stored each uncommitted entry during its own term.
    holders: BTreeMap<EntryId, BTreeSet<NodeId>>,
    /// The latest entry, and the highest index, that a majority stored during its own term. Only a forced recovery makes
    /// them differ.
    committed: (EntryId, Epoch),
    /// The entries that a node has applied, each with a term by which it was committed.
    applied: BTreeMap<EntryId, Term>,
    /// The requests that voters have received, each with whether the candidate's log was up to date.
    requests: BTreeSet<(Ballot, bool)>,
    /// The durable votes and the granted pre-votes.
    votes: BTreeSet<Ballot>,
    leaders: BTreeMap<Term, (NodeId, Voters)>,
    /// The nodes that an operator has told to lead without an election.
    forced: BTreeSet<NodeId>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct RaftDisk {
    vote: Vote,
    applied: EntryId,
    /// The entries that follow `applied` without a gap.
    log: Vec<EntryId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Ballot {
    term: Term,
    candidate: NodeId,
    voter: NodeId,
    is_pre_vote: bool,
}

/// A node's voter set. A voter that has lost its disk counts toward the size, but has no vote.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Voters {
    pub(super) able: Vec<NodeId>,
    size: usize,
}

impl Voters {
    pub(super) fn of(check: &Check<'_>) -> Self {
        let (pending, applied) = (check.view.node.pending_voters(), check.cluster.voters());
        if !pending.is_empty() {
            return Self { size: pending.len(), able: pending };
        }
        let able = applied.iter().filter(|voter| check.cluster.as_voter(voter.node) == Some(**voter));
        Self { able: able.map(|voter| voter.node).collect(), size: applied.len() }
    }

    pub(super) fn is_majority(&self, is_included: impl Fn(NodeId) -> bool) -> bool {
        2 * self.able.iter().filter(|voter| is_included(**voter)).count() > self.size
    }
}

impl Subscriber for RaftOracle {
    const TOPICS: Topics = RAFT;

    fn needs_step(&self, _: &Check<'_>) -> bool {
        !self.holders.is_empty()
    }
}

impl RaftOracle {
    pub(super) fn entry(&self, id: EntryId) -> Option<&Entry> {
        self.entries.get(&id)
    }

    /// Reads the node's Raft state from its disk, and checks how it has changed.
    pub(super) fn read_disk(&mut self, check: &Check<'_>) {
        let stored = |fact: Fact| check.view.tree.value(&fact.row()).and_then(fact_in);
        let mut disk = RaftDisk { vote: Vote::default(), applied: check.cluster.last_applied(), log: Vec::new() };
        if let Some(Fact::Vote(vote)) = stored(Fact::Vote(disk.vote)) {
            disk.vote = vote;
            let ballot = |candidate| Ballot { term: vote.term, candidate, voter: check.id, is_pre_vote: false };
            self.votes.extend(vote.given_to.map(ballot));
        }
        if let Some(Fact::Cluster(ClusterRow::Applied(applied))) =
            stored(Fact::Cluster(ClusterRow::Applied(disk.applied)))
        {
            disk.applied = applied;
        }
        for fact in check.view.tree.of_kind(RowKind::Config).filter_map(|(.., value)| fact_in(value)) {
            let Fact::Entry { epoch, entry } = fact else { continue };
            let id = EntryId { term: entry.term, epoch };
            if epoch == disk.last().epoch.next() {
                // A committed entry may be applied before the entries that conflict with it are deleted.
                self.on_entry(check, id, &entry, disk.log.last().map(|previous| previous.term));
                disk.log.push(id);
            }
            if id > self.committed.0 && disk.vote.term <= id.term {
                self.holders.entry(id).or_default().insert(check.id);
            }
        }
        self.advance_commit(check);
        self.on_applied(check, disk.applied);
        if let Some(before) = self.disks.insert(check.id, disk.clone()) {
            self.check_disk_change(check, &before, &disk);
        }
    }

    /// Forgets the Raft state of a disk that was replaced or rolled back.
    pub(super) fn forget_disk(&mut self, node: NodeId) {
        self.disks.remove(&node);
    }

    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        if let Some(Input::Propose { change: Change::Alone(_) }) = check.input {
            self.forced.insert(check.id);
        }
        if let Some((candidate, &Body::ConfigLog(ConfigLogMessage::RequestVote { term, last, pre_vote, .. }))) =
            check.received()
        {
            let ballot = Ballot { term, candidate, voter: check.id, is_pre_vote: pre_vote };
            self.requests.insert((ballot, Some(last) >= check.view.node.last_entry()));
        }
        if let Some((voter, &Body::ConfigLog(ConfigLogMessage::Vote { term, .. }))) = check.received()
            && check.is_admitted_message()
        {
            check.require(Liveness, None, check.view.node.leader().0 >= term, || {
                format!("ignores term {term} in a vote of {voter}")
            });
        }
        for effect in check.effects {
            if let &Effect::Notice(Notice::ConfigLog(ConfigLogNotice::Leads { term, last })) = effect {
                self.on_elected(check, term, last);
            }
        }
        self.advance_commit(check);
        for (to, body) in check.sent() {
            if let Body::ConfigLog(message) = body {
                self.check_election_message(check, to, message);
                self.check_log_message(check, message);
            }
        }
    }

    fn check_disk_change(&self, check: &Check<'_>, before: &RaftDisk, after: &RaftDisk) {
        let (old, new) = (before.vote, after.vote);
        if old != new {
            check.require(
                OneOrder,
                None,
                new.term > old.term || new.term == old.term && old.given_to.is_none(),
                || format!("has replaced {old:?} with {new:?} on its disk"),
            );
        }
        // A lagging node can fetch a committed entry that conflicts with its log, without entering a new term.
        let has_fetched_conflict =
            before.log.iter().any(|id| id.epoch == after.applied.epoch && id.term != after.applied.term);
        for id in before.log.iter().filter(|id| id.epoch > after.applied.epoch && !after.log.contains(id)) {
            // Only the leader of another term has a conflicting entry, and none after the term of the commit.
            let is_committed = self.applied.get(id).is_some_and(|term| *term <= old.term);
            check.require(OneOrder, None, (id.term < new.term || has_fetched_conflict) && !is_committed, || {
                format!("has deleted {} in term {}, in which no entry conflicts with it", describe(*id), new.term)
            });
        }
    }

    /// Checks log matching: an index and a term identify an entry and its predecessor.
    fn on_entry(&mut self, check: &Check<'_>, id: EntryId, entry: &Entry, previous: Option<Term>) {
        if matches!(entry.change, Change::Voters(_)) && !self.entries.contains_key(&id) {
            let (committed, _) = self.committed;
            let mut uncommitted = self.entries.range(committed.min(id)..id).filter(|(other, _)| **other > committed);
            let is_alone = !uncommitted.any(|(_, other)| matches!(other.change, Change::Voters(_)));
            check.require(OneOrder, None, committed.term >= id.term && is_alone, || {
                format!("changes the voters in {}, while another change may be uncommitted", describe(id))
            });
        }
        let is_same = self.entries.entry(id).or_insert_with(|| entry.clone()) == entry
            && previous.is_none_or(|term| *self.previous_terms.entry(id).or_insert(term) == term && term <= id.term);
        check.require(OneOrder, None, is_same, || {
            format!("has {} with other contents or another predecessor", describe(id))
        });
    }

    /// Commits the entries that a majority of their leader's voters has stored.
    fn advance_commit(&mut self, check: &Check<'_>) {
        if self.holders.is_empty() {
            return;
        }
        let (term, leader) = check.view.node.leader();
        if let Some((_, voters)) = self.leaders.get_mut(&term).filter(|_| leader == Some(check.id)) {
            *voters = Voters::of(check);
        }
        for (id, holders) in &self.holders {
            if self.leaders.get(&id.term).is_some_and(|(_, voters)| voters.is_majority(|node| holders.contains(&node)))
            {
                self.committed = (*id, self.committed.1.max(id.epoch));
            }
        }
        self.holders.retain(|id, _| *id > self.committed.0);
    }

    fn on_applied(&mut self, check: &Check<'_>, id: EntryId) {
        // The state at bootstrap, and the changes of a configuration service, have no leader.
        if id.term <= Term(check.view.config.epochs_from) {
            self.committed.1 = self.committed.1.max(id.epoch);
        } else if !self.applied.contains_key(&id) {
            check.require(OneOrder, None, id <= self.committed.0 && id.epoch <= self.committed.1, || {
                format!("has applied {}, which is not committed", describe(id))
            });
            self.applied.insert(id, self.committed.0.term);
        }
    }

    fn on_elected(&mut self, check: &Check<'_>, term: Term, last: EntryId) {
        let voters = Voters::of(check);
        if self.forced.remove(&check.id) {
            // The operator gives up the entries that this node lacks.
            self.applied.range_mut(last..).for_each(|(_, committed_by)| *committed_by = Term(u64::MAX));
        } else {
            self.check_voters(check);
            check.require(OneOrder, None, self.has_votes(check, &voters, term, false), || {
                format!("leads in term {term} without the durable votes of a majority of {voters:?}")
            });
            let missing = self.applied.range(last..).find(|(id, committed_by)| **id > last && **committed_by < term);
            check.require(OneOrder, None, missing.is_none(), || {
                format!("leads in term {term}, but lacks a committed entry: its log ends with {}", describe(last))
            });
        }
        self.leaders.insert(term, (check.id, voters));
    }

    fn has_votes(&self, check: &Check<'_>, voters: &Voters, term: Term, is_pre_vote: bool) -> bool {
        // A node sends itself no message, so its own pre-vote cannot be seen.
        voters.is_majority(|voter| {
            is_pre_vote && voter == check.id
                || self.votes.contains(&Ballot { term, candidate: check.id, voter, is_pre_vote })
        })
    }

    /// Checks that the node uses the latest voter change in its log, committed or not.
    fn check_voters(&self, check: &Check<'_>) {
        let disk = &self.disks[&check.id];
        let mut changes = disk.log.iter().filter_map(|id| match &self.entries[id].change {
            Change::Voters(voters) => Some(&voters[..]),
            Change::Alone(voter) => Some(std::slice::from_ref(voter)),
            _ => None,
        });
        if let Some(voters) = changes.next_back().filter(|_| check.view.node.last_entry() == Some(disk.last())) {
            check.require(OneOrder, None, Voters::of(check).size == voters.len(), || {
                format!("ignores the voters in its log, {voters:?}")
            });
        }
    }

    fn check_election_message(&mut self, check: &Check<'_>, to: NodeId, message: &ConfigLogMessage) {
        let disk = &self.disks[&check.id];
        match *message {
            ConfigLogMessage::RequestVote { term, last, pre_vote: false, is_called: is_transfer } => {
                check.require(OneOrder, None, disk.vote == Vote { term, given_to: Some(check.id) }, || {
                    format!("is a candidate in term {term}, but its disk has {:?}", disk.vote)
                });
                // The request may have waited for the disk while committed entries arrived.
                check.require(OneOrder, None, last <= disk.last() || self.entries.contains_key(&last), || {
                    format!("asks for votes with {}, which is not in its log", describe(last))
                });
                if !is_transfer && last == disk.last() && disk.log.is_empty() {
                    check.require(Liveness, None, self.has_votes(check, &Voters::of(check), term, true), || {
                        format!("raises its term to {term} without the pre-votes of a majority")
                    });
                }
            }
            ConfigLogMessage::Vote { term, asked, pre_vote: is_pre_vote, is_given } => {
                let ballot = Ballot { term: asked, candidate: to, voter: check.id, is_pre_vote };
                if is_given {
                    check.require(OneOrder, None, self.requests.contains(&(ballot, true)) && asked >= term, || {
                        format!("votes for {to} in term {asked}, although that node's log or term is behind its own")
                    });
                    self.votes.extend(is_pre_vote.then_some(ballot));
                } else {
                    let has_voted = term == asked && disk.vote.given_to.is_some_and(|other| other != to);
                    check.require(
                        Liveness,
                        None,
                        term > asked || has_voted || self.requests.contains(&(ballot, false)),
                        || format!("denies {to} its vote in term {asked} without a reason"),
                    );
                }
            }
            _ => {}
        }
    }

    fn check_log_message(&mut self, check: &Check<'_>, message: &ConfigLogMessage) {
        match *message {
            ConfigLogMessage::Heartbeat { term, committed, .. } => self.check_commit_index(check, term, committed),
            ConfigLogMessage::Append { term, mut before, ref entries, committed } => {
                self.check_commit_index(check, term, committed);
                for entry in entries {
                    let id = EntryId { term: entry.term, epoch: before.epoch.next() };
                    self.on_entry(check, id, entry, Some(before.term));
                    self.appended.insert((term, id.epoch), id.term);
                    before = id;
                }
            }
            ConfigLogMessage::Appended { term, is_fitting: true, up_to: epoch } => {
                self.check_voters(check);
                let Some(id) = self.appended.get(&(term, epoch)).map(|&term| EntryId { term, epoch }) else { return };
                let disk = &self.disks[&check.id];
                check.require(OneOrder, None, epoch <= disk.applied.epoch || disk.log.contains(&id), || {
                    format!("acknowledges {}, which is not on its disk", describe(id))
                });
            }
            ConfigLogMessage::Entries { after, ref entries } => {
                check.require(OneOrder, None, after.0 + entries.len() as u64 <= self.committed.1.0, || {
                    "answers a fetch with entries that are not committed".to_owned()
                });
            }
            _ => {}
        }
    }

    fn check_commit_index(&self, check: &Check<'_>, term: Term, index: Epoch) {
        check.require(OneOrder, None, self.leaders.get(&term).is_some_and(|(leader, _)| *leader == check.id), || {
            format!("acts as the leader of term {term}, in which it was not elected")
        });
        check.require(OneOrder, None, index <= self.committed.1, || {
            format!("commits entry {index}, but no majority has stored it or a later one during that entry's term")
        });
    }
}

impl RaftDisk {
    fn last(&self) -> EntryId {
        self.log.last().copied().unwrap_or(self.applied)
    }
}

fn describe(EntryId { term, epoch }: EntryId) -> String {
    format!("entry {epoch} of term {term}")
}
