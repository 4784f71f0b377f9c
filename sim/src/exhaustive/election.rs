//! Model of the Raft configuration log: explores every order in which voters time out, receive messages, write, crash
//! and restart.
//!
//! A message, once sent, may be delivered at any time, any number of times, or never, so the schedules include every
//! delay, loss and duplication. Storage operations may complete at any time, in order. A step is a timeout, a delivery,
//! a completed storage operation, a crash or a restart.
//!
//! Time and timer jitter are not modelled (see `Voter`). The identity handshake after a restart takes no step. Voters
//! differ only in their IDs, so symmetry is broken by requiring that the first voter act first, and the second before
//! the third.
//!
//! The voters are real core nodes. A voter's next action depends only on its own state, so each transition is computed
//! once per voter fingerprint, and a cluster state is just a few numbers.

use super::fingerprint::fingerprint;
use super::voter::{Voter, VoterEvent, VoterOutput};
use super::{Explored, Limits, StateSpace, search_breadth_first};
use crate::oracle::Property;
use bytes::Bytes;
use quorate_core::io::message::{Body, ConfigLogMessage, Message, Sender};
use quorate_core::types::config::{BootstrapConfig, Member};
use quorate_core::types::id::{ClusterId, EntryId, NodeId};
use quorate_core::types::keyspace::{Keyspace, Mode};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

/// The bounds of the model.
#[derive(Clone, Copy, Debug)]
pub struct Scope {
    /// The number of nodes, all of them voters.
    pub voters: u32,
    /// The highest term in which a node may become a candidate.
    pub terms: u64,
    /// The maximum number of crashes.
    pub crashes: u8,
    /// Whether candidates run a real pre-vote. If `false`, every pre-vote is granted immediately. Safety must not
    /// depend on this.
    pub trials: bool,
    /// Whether the initial state has a leader, elected by the second voter, that no other node knows about yet.
    pub is_led: bool,
}

/// Explores every schedule within `scope`, breadth first.
pub fn explore(scope: Scope, limits: Limits) -> Explored {
    search_breadth_first(&mut Elections::new(scope), limits)
}

#[derive(Clone)]
struct State {
    /// The state of each voter, as an index into [`Elections::voters`].
    voters: Vec<u32>,
    /// Every output emitted so far, as sorted indexes into [`Elections::emitted`].
    emitted: Rc<Vec<u32>>,
    /// The combined fingerprint of those outputs.
    emitted_fingerprint: u64,
    crashes: u8,
}

struct Elections {
    scope: Scope,
    /// The sender identity of each node after bootstrap.
    senders: Vec<(NodeId, Sender)>,
    bootstrapped: State,
    voters: Interner<Voter>,
    emitted: Interner<VoterOutput>,
    /// Pairs of outputs that must not both occur in one schedule, with a description.
    contradictions: Vec<(u32, u32, String)>,
    /// The outputs that report a committed entry, with that entry.
    committed: Vec<(u32, EntryId)>,
    transitions: BTreeMap<(u32, VoterEvent), Transition>,
}

/// A voter's next state and the outputs it emits on the way, as indexes.
type Transition = Rc<(u32, Vec<u32>)>;

/// An interner that stores one value per fingerprint.
struct Interner<T> {
    all: Vec<T>,
    by_fingerprint: BTreeMap<u64, u32>,
}

impl<T> Interner<T> {
    fn new() -> Self {
        Self { all: Vec::new(), by_fingerprint: BTreeMap::new() }
    }

    /// Returns the index of the value with this fingerprint, and `true` if it was newly inserted.
    fn intern(&mut self, fingerprint: u64, value: T) -> (u32, bool) {
        if let Some(&number) = self.by_fingerprint.get(&fingerprint) {
            return (number, false);
        }
        let number = self.all.len() as u32;
        self.by_fingerprint.insert(fingerprint, number);
        self.all.push(value);
        (number, true)
    }
}

impl Elections {
    fn new(scope: Scope) -> Self {
        let ids = || (1..=scope.voters).map(NodeId);
        let members = ids().map(|id| Member::new(id, "z", "r")).collect();
        let keyspace = Keyspace::new(Bytes::new(), Mode::Lww, [1, 1, 1]);
        let bootstrap = BootstrapConfig::checked(ClusterId(1), members, 16, 1, vec![keyspace])
            .expect("the bootstrap configuration is valid");
        let mut all: Vec<Voter> = ids().map(|id| Voter::bootstrap(id, bootstrap.clone())).collect();
        let mut emitted: VecDeque<VoterOutput> = all.iter_mut().flat_map(Voter::time_out).collect();
        while let Some(VoterOutput::Message { from, to, message }) = emitted.pop_front() {
            emitted.extend(all[to.0 as usize - 1].deliver(from, message));
        }
        let senders = ids().zip(all.iter().map(Voter::sender)).collect();
        let mut voters = Interner::new();
        let numbers = all.into_iter().map(|voter| voters.intern(voter.fingerprint(), voter).0).collect();
        Self {
            scope,
            senders,
            bootstrapped: State { voters: numbers, emitted: Rc::default(), emitted_fingerprint: 0, crashes: 0 },
            voters,
            emitted: Interner::new(),
            contradictions: Vec::new(),
            committed: Vec::new(),
            transitions: BTreeMap::new(),
        }
    }

    fn voter(&self, state: &State, at: usize) -> &Voter {
        &self.voters.all[state.voters[at] as usize]
    }

    fn transition(&mut self, voter: u32, event: VoterEvent) -> Transition {
        if let Some(known) = self.transitions.get(&(voter, event)) {
            return known.clone();
        }
        let (after, emitted) = self.apply_event(&self.voters.all[voter as usize], event);
        let emitted = emitted.into_iter().map(|emitted| self.intern_output(emitted)).collect();
        let transition = Rc::new((self.voters.intern(after.fingerprint(), after).0, emitted));
        self.transitions.insert((voter, event), transition.clone());
        transition
    }

    /// Applies an event to a copy of `voter`. Returns the new voter and its outputs.
    fn apply_event(&self, voter: &Voter, event: VoterEvent) -> (Voter, Vec<VoterOutput>) {
        let mut after = voter.clone();
        let mut emitted = match event {
            VoterEvent::Deliver(message_index) => match &self.emitted.all[message_index as usize] {
                VoterOutput::Message { from, message, .. } => after.deliver(*from, message.clone()),
                VoterOutput::Elected { .. } | VoterOutput::Committed { .. } => {
                    unreachable!("only messages are delivered; other outputs are for the checker")
                }
            },
            VoterEvent::CompleteStore => after.complete_store(),
            VoterEvent::Timeout => after.time_out(),
            VoterEvent::Crash => after.crash(),
            VoterEvent::Restart => after.restart(),
        };
        if !self.scope.trials {
            if event == VoterEvent::Timeout {
                emitted.extend(after.grant_pre_votes(&self.senders));
            }
            emitted.retain(|emitted| !is_pre_vote_request(emitted));
        }
        (after, emitted)
    }

    /// Interns an output. A new one is checked for conflicts with every earlier output of any schedule.
    fn intern_output(&mut self, output: VoterOutput) -> u32 {
        let (number, is_new) = self.emitted.intern(output.fingerprint(), output);
        if is_new {
            let (output, before) = self.emitted.all.split_last().expect("the output was just inserted");
            let contradict = |other| contradiction(output, other).or_else(|| contradiction(other, output));
            let conflicts = (0..).zip(before).filter_map(|(at, other)| Some((at, number, contradict(other)?)));
            self.contradictions.extend(conflicts);
            if let VoterOutput::Committed { change, .. } = output {
                self.committed.push((number, *change));
            }
        }
        number
    }

    /// Returns the event that delivers the newest message addressed to voter `at`.
    fn newest_delivery(&self, state: &State, at: usize) -> VoterEvent {
        let is_to = |emitted: &&u32| matches!(&self.emitted.all[**emitted as usize], VoterOutput::Message { to, .. } if to.0 as usize == at + 1);
        VoterEvent::Deliver(*state.emitted.iter().rfind(is_to).expect("a message has been sent to this voter"))
    }

    /// Checks that every committed entry is still on the disks of a majority. Describes the first that is not.
    fn find_lost_commit(&self, state: &State) -> Option<String> {
        let was_emitted = |emitted: &u32| state.emitted.binary_search(emitted).is_ok();
        let mut committed =
            self.committed.iter().filter(|(emitted, _)| was_emitted(emitted)).map(|(_, change)| *change);
        let holders = |change| (0..state.voters.len()).filter(|&at| self.voter(state, at).has_stored(change)).count();
        let lost = committed.find(|&change| 2 * holders(change) <= state.voters.len())?;
        Some(format!("entry {} of term {} is committed but is not stored on a majority", lost.epoch, lost.term))
    }
}

fn is_pre_vote_request(output: &VoterOutput) -> bool {
    let VoterOutput::Message { message: Message { body: Body::ConfigLog(message), .. }, .. } = output else {
        return false;
    };
    matches!(message, ConfigLogMessage::RequestVote { pre_vote: true, .. })
}

impl StateSpace for Elections {
    type State = State;
    type Step = (usize, VoterEvent);

    fn initial_state(&mut self) -> State {
        let mut state = self.bootstrapped.clone();
        if self.scope.is_led {
            // The first voter requests votes, the second grants one, and the first receives it.
            let (timeout, writes, delivery) = (Some(VoterEvent::Timeout), Some(VoterEvent::CompleteStore), None);
            for (at, event) in [(0, timeout), (0, writes), (1, delivery), (1, writes), (0, delivery)] {
                let event = event.unwrap_or_else(|| self.newest_delivery(&state, at));
                state =
                    self.successor(&state, (at, event)).expect("every step of a fault-free election changes the state");
            }
        }
        state
    }

    fn enabled_steps(&self, state: &State) -> Vec<Self::Step> {
        let has_acted = |at: usize| state.voters[at] != self.bootstrapped.voters[at];
        let may_act = |at: &usize| *at == 0 || has_acted(*at) || has_acted(at - 1);
        let may_stop = state.crashes < self.scope.crashes;
        let local_events = |at| self.voter(state, at).local_events(self.scope.terms, may_stop);
        let local = (0..state.voters.len()).filter(may_act);
        let local = local.flat_map(|at| local_events(at).into_iter().map(move |event| (at, event)));
        let deliveries =
            state.emitted.iter().filter_map(|&message_index| match &self.emitted.all[message_index as usize] {
                VoterOutput::Message { to, .. } => Some((to.0 as usize - 1, VoterEvent::Deliver(message_index))),
                VoterOutput::Elected { .. } | VoterOutput::Committed { .. } => None,
            });
        local.chain(deliveries.filter(|(at, _)| may_act(at) && self.voter(state, *at).is_up())).collect()
    }

    fn successor(&mut self, state: &State, step: Self::Step) -> Option<State> {
        let (mut steps, mut after) = (VecDeque::from([step]), None);
        while let Some((at, event)) = steps.pop_front() {
            let voter = after.as_ref().unwrap_or(state).voters[at];
            let transition = self.transition(voter, event);
            let (next_voter, emitted) = &*transition;
            if *next_voter != voter {
                after.get_or_insert_with(|| state.clone()).voters[at] = *next_voter;
            }
            for &emitted in emitted {
                if let VoterOutput::Message { to, message: Message { body: Body::Identity(_), .. }, .. } =
                    self.emitted.all[emitted as usize]
                {
                    steps.push_back((to.0 as usize - 1, VoterEvent::Deliver(emitted)));
                } else if let Err(position) = after.as_ref().unwrap_or(state).emitted.binary_search(&emitted) {
                    let after = after.get_or_insert_with(|| state.clone());
                    Rc::make_mut(&mut after.emitted).insert(position, emitted);
                    after.emitted_fingerprint = after.emitted_fingerprint.wrapping_add(fingerprint(&emitted));
                }
            }
        }
        let mut after = after?;
        after.crashes += u8::from(step.1 == VoterEvent::Crash);
        Some(after)
    }

    fn fingerprint(&self, state: &State) -> u64 {
        fingerprint(&(&state.voters, state.emitted_fingerprint, state.crashes))
    }

    fn check(&self, state: &State) -> Option<(Property, String)> {
        let was_emitted = |emitted: &u32| state.emitted.binary_search(emitted).is_ok();
        let mut contradictions = self.contradictions.iter().filter(|(a, b, _)| was_emitted(a) && was_emitted(b));
        let message =
            contradictions.next().map(|(.., message)| message.clone()).or_else(|| self.find_lost_commit(state))?;
        Some((Property::OneOrder, message))
    }

    fn describe_step(&self, _: &State, (at, event): Self::Step) -> String {
        let name = NodeId(at as u32 + 1);
        match event {
            VoterEvent::Deliver(message_index) => match &self.emitted.all[message_index as usize] {
                VoterOutput::Message { from, to, message } => {
                    format!("{from}>{to}/{} arrives", message.body.kind().name())
                }
                VoterOutput::Elected { .. } | VoterOutput::Committed { .. } => {
                    unreachable!("only messages are delivered; other outputs are for the checker")
                }
            },
            VoterEvent::CompleteStore => format!("{name}'s oldest storage operation completes"),
            VoterEvent::Timeout => format!("{name} times out"),
            VoterEvent::Crash => format!("{name} crashes"),
            VoterEvent::Restart => format!("{name} restarts"),
        }
    }
}

/// Returns the voter, term and candidate if the output casts a vote.
fn vote(output: &VoterOutput) -> Option<(NodeId, u64, NodeId)> {
    let VoterOutput::Message { from, to, message: Message { body: Body::ConfigLog(message), .. } } = output else {
        return None;
    };
    match message {
        // A candidate has voted for itself.
        ConfigLogMessage::RequestVote { term, pre_vote: false, .. } => Some((*from, term.0, *from)),
        ConfigLogMessage::Vote { asked, pre_vote: false, is_given: true, .. } => Some((*from, asked.0, *to)),
        _ => None,
    }
}

/// Describes why two outputs must not both occur, if they conflict.
fn contradiction(a: &VoterOutput, b: &VoterOutput) -> Option<String> {
    match (a, b) {
        (
            VoterOutput::Elected { node, boot, term, .. },
            VoterOutput::Elected { node: other, boot: other_boot, term: other_term, .. },
        ) if term == other_term && (node, boot) != (other, other_boot) => {
            Some(format!("{node} is leader in term {term}, in which {other} was also leader"))
        }
        (VoterOutput::Committed { change, .. }, VoterOutput::Committed { change: other, .. })
            if change.epoch == other.epoch && change != other =>
        {
            let (epoch, term, other_term) = (change.epoch, change.term, other.term);
            Some(format!("entry {epoch} is committed both with term {term} and with term {other_term}"))
        }
        (VoterOutput::Elected { node, term, last, .. }, VoterOutput::Committed { change, by })
            if term > by && last < change =>
        {
            Some(format!(
                "{node} is leader in term {term} without committed entry {} of term {}",
                change.epoch, change.term
            ))
        }
        _ => {
            let ((voter, term, one), (other_voter, other_term, other)) = vote(a).zip(vote(b))?;
            let is_double_vote = (voter, term) == (other_voter, other_term) && one != other;
            is_double_vote.then(|| format!("{voter} votes for both {one} and {other} in term {term}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fingerprints ignore times and random state, so voters with equal fingerprints must also behave equally.
    #[test]
    #[ignore = "slow"]
    fn voters_with_equal_fingerprints_behave_equally() {
        let scope = Scope { voters: 3, terms: 2, crashes: 1, trials: false, is_led: false };
        let mut elections = Elections::new(scope);
        search_breadth_first(&mut elections, Limits { depth: 7, states: usize::MAX });
        let known: Vec<_> = elections.transitions.iter().map(|(from, to)| (*from, to.0)).collect();
        let mut compared = 0;
        for ((voter, event), number) in known {
            let (twin, _) = elections.apply_event(&elections.voters.all[voter as usize], event);
            let other = &elections.voters.all[number as usize];
            assert_eq!(twin.fingerprint(), other.fingerprint());
            let deliveries = (0..)
                .zip(&elections.emitted.all)
                .filter(|(_, emitted)| matches!(emitted, VoterOutput::Message { to, .. } if *to == twin.id()));
            let deliveries =
                deliveries.map(|(message_index, _)| VoterEvent::Deliver(message_index)).filter(|_| twin.is_up());
            for next in twin.local_events(scope.terms, true).into_iter().chain(deliveries) {
                let fingerprints = |voter| {
                    let (after, emitted) = elections.apply_event(voter, next);
                    (after.fingerprint(), emitted.iter().map(VoterOutput::fingerprint).collect::<Vec<_>>())
                };
                assert_eq!(fingerprints(&twin), fingerprints(other), "{next:?}");
                compared += 1;
            }
        }
        assert!(compared > 1_000);
    }
}
