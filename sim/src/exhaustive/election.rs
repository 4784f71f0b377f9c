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

use super::fingerprint::look;
use super::voter::{Happening, Said, Voter};
use super::{Explored, Limits, Space, follow};
use crate::oracle::Property;
use bytes::Bytes;
use quorate_core::io::message::{Body, ConfigLogMessage, Message, Sender};
use quorate_core::types::config::{Founding, Member};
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
    follow(&mut Elections::new(scope), limits)
}

#[derive(Clone)]
struct State {
    /// The state of each voter, as an index into [`Elections::voters`].
    voters: Vec<u32>,
    /// Every output emitted so far, as sorted indexes into [`Elections::emitted`].
    said: Rc<Vec<u32>>,
    /// The combined fingerprint of those outputs.
    said_looks: u64,
    crashes: u8,
}

struct Elections {
    scope: Scope,
    /// The sender identity of each node after bootstrap.
    founders: Vec<(NodeId, Sender)>,
    founded: State,
    voters: Numbered<Voter>,
    said: Numbered<Said>,
    /// Pairs of outputs that must not both occur in one schedule, with a description.
    contradictions: Vec<(u32, u32, String)>,
    /// The outputs that report a committed entry, with that entry.
    decided: Vec<(u32, EntryId)>,
    outcomes: BTreeMap<(u32, Happening), Outcome>,
}

/// A voter's next state and the outputs it emits on the way, as indexes.
type Outcome = Rc<(u32, Vec<u32>)>;

/// An interner that stores one value per fingerprint.
struct Numbered<T> {
    all: Vec<T>,
    by_look: BTreeMap<u64, u32>,
}

impl<T> Numbered<T> {
    fn new() -> Self {
        Self { all: Vec::new(), by_look: BTreeMap::new() }
    }

    /// Returns the index of the value with this fingerprint, and `true` if it was newly inserted.
    fn number(&mut self, look: u64, thing: T) -> (u32, bool) {
        if let Some(&number) = self.by_look.get(&look) {
            return (number, false);
        }
        let number = self.all.len() as u32;
        self.by_look.insert(look, number);
        self.all.push(thing);
        (number, true)
    }
}

impl Elections {
    fn new(scope: Scope) -> Self {
        let ids = || (1..=scope.voters).map(NodeId);
        let members = ids().map(|id| Member::new(id, "z", "r")).collect();
        let keyspace = Keyspace::new(Bytes::new(), Mode::Lww, [1, 1, 1]);
        let founding = Founding::checked(ClusterId(1), members, 16, 1, vec![keyspace])
            .expect("the bootstrap configuration is valid");
        let mut all: Vec<Voter> = ids().map(|id| Voter::found(id, founding.clone())).collect();
        let mut said: VecDeque<Said> = all.iter_mut().flat_map(Voter::wait).collect();
        while let Some(Said::Word { from, to, message }) = said.pop_front() {
            said.extend(all[to.0 as usize - 1].hear(from, message));
        }
        let founders = ids().zip(all.iter().map(Voter::sender)).collect();
        let mut voters = Numbered::new();
        let numbers = all.into_iter().map(|voter| voters.number(voter.look(), voter).0).collect();
        Self {
            scope,
            founders,
            founded: State { voters: numbers, said: Rc::default(), said_looks: 0, crashes: 0 },
            voters,
            said: Numbered::new(),
            contradictions: Vec::new(),
            decided: Vec::new(),
            outcomes: BTreeMap::new(),
        }
    }

    fn voter(&self, state: &State, at: usize) -> &Voter {
        &self.voters.all[state.voters[at] as usize]
    }

    fn outcome(&mut self, voter: u32, happening: Happening) -> Outcome {
        if let Some(known) = self.outcomes.get(&(voter, happening)) {
            return known.clone();
        }
        let (after, said) = self.met(&self.voters.all[voter as usize], happening);
        let said = said.into_iter().map(|said| self.note(said)).collect();
        let outcome = Rc::new((self.voters.number(after.look(), after).0, said));
        self.outcomes.insert((voter, happening), outcome.clone());
        outcome
    }

    /// Applies an event to a copy of `voter`. Returns the new voter and its outputs.
    fn met(&self, voter: &Voter, happening: Happening) -> (Voter, Vec<Said>) {
        let mut after = voter.clone();
        let mut said = match happening {
            Happening::Hears(word) => match &self.said.all[word as usize] {
                Said::Word { from, message, .. } => after.hear(*from, message.clone()),
                Said::Leads { .. } | Said::Decided { .. } => {
                    unreachable!("only messages are delivered; other outputs are for the checker")
                }
            },
            Happening::Writes => after.write(),
            Happening::Waits => after.wait(),
            Happening::Stops => after.stop(),
            Happening::Starts => after.start(),
        };
        if !self.scope.trials {
            if happening == Happening::Waits {
                said.extend(after.be_encouraged(&self.founders));
            }
            said.retain(|said| !is_trial(said));
        }
        (after, said)
    }

    /// Interns an output. A new one is checked for conflicts with every earlier output of any schedule.
    fn note(&mut self, said: Said) -> u32 {
        let (number, is_new) = self.said.number(said.look(), said);
        if is_new {
            let (said, before) = self.said.all.split_last().expect("the output was just inserted");
            let contradict = |other| contradiction(said, other).or_else(|| contradiction(other, said));
            let broken = (0..).zip(before).filter_map(|(at, other)| Some((at, number, contradict(other)?)));
            self.contradictions.extend(broken);
            if let Said::Decided { change, .. } = said {
                self.decided.push((number, *change));
            }
        }
        number
    }

    /// Returns the event that delivers the newest message addressed to voter `at`.
    fn newest(&self, state: &State, at: usize) -> Happening {
        let is_to =
            |said: &&u32| matches!(&self.said.all[**said as usize], Said::Word { to, .. } if to.0 as usize == at + 1);
        Happening::Hears(*state.said.iter().rfind(is_to).expect("a message has been sent to this voter"))
    }

    /// Checks that every committed entry is still on the disks of a majority. Describes the first that is not.
    fn lost(&self, state: &State) -> Option<String> {
        let was_said = |said: &u32| state.said.binary_search(said).is_ok();
        let mut decided = self.decided.iter().filter(|(said, _)| was_said(said)).map(|(_, change)| *change);
        let keepers = |change| (0..state.voters.len()).filter(|&at| self.voter(state, at).keeps(change)).count();
        let lost = decided.find(|&change| 2 * keepers(change) <= state.voters.len())?;
        Some(format!("entry {} of term {} is committed but is not stored on a majority", lost.epoch, lost.term))
    }
}

fn is_trial(said: &Said) -> bool {
    let Said::Word { message: Message { body: Body::ConfigLog(message), .. }, .. } = said else { return false };
    matches!(message, ConfigLogMessage::RequestVote { is_trial: true, .. })
}

impl Space for Elections {
    type State = State;
    type Step = (usize, Happening);

    fn first(&mut self) -> State {
        let mut state = self.founded.clone();
        if self.scope.is_led {
            // The first voter requests votes, the second grants one, and the first receives it.
            let (waits, writes, hears) = (Some(Happening::Waits), Some(Happening::Writes), None);
            for (at, happening) in [(0, waits), (0, writes), (1, hears), (1, writes), (0, hears)] {
                let happening = happening.unwrap_or_else(|| self.newest(&state, at));
                state =
                    self.after(&state, (at, happening)).expect("every step of a fault-free election changes the state");
            }
        }
        state
    }

    fn steps(&self, state: &State) -> Vec<Self::Step> {
        let has_acted = |at: usize| state.voters[at] != self.founded.voters[at];
        let may_act = |at: &usize| *at == 0 || has_acted(*at) || has_acted(at - 1);
        let may_stop = state.crashes < self.scope.crashes;
        let prospects = |at| self.voter(state, at).prospects(self.scope.terms, may_stop);
        let alone = (0..state.voters.len()).filter(may_act);
        let alone = alone.flat_map(|at| prospects(at).into_iter().map(move |happening| (at, happening)));
        let heard = state.said.iter().filter_map(|&word| match &self.said.all[word as usize] {
            Said::Word { to, .. } => Some((to.0 as usize - 1, Happening::Hears(word))),
            Said::Leads { .. } | Said::Decided { .. } => None,
        });
        alone.chain(heard.filter(|(at, _)| may_act(at) && self.voter(state, *at).is_up())).collect()
    }

    fn after(&mut self, state: &State, step: Self::Step) -> Option<State> {
        let (mut steps, mut after) = (VecDeque::from([step]), None);
        while let Some((at, happening)) = steps.pop_front() {
            let voter = after.as_ref().unwrap_or(state).voters[at];
            let outcome = self.outcome(voter, happening);
            let (becomes, said) = &*outcome;
            if *becomes != voter {
                after.get_or_insert_with(|| state.clone()).voters[at] = *becomes;
            }
            for &said in said {
                if let Said::Word { to, message: Message { body: Body::Identity(_), .. }, .. } =
                    self.said.all[said as usize]
                {
                    steps.push_back((to.0 as usize - 1, Happening::Hears(said)));
                } else if let Err(place) = after.as_ref().unwrap_or(state).said.binary_search(&said) {
                    let after = after.get_or_insert_with(|| state.clone());
                    Rc::make_mut(&mut after.said).insert(place, said);
                    after.said_looks = after.said_looks.wrapping_add(look(&said));
                }
            }
        }
        let mut after = after?;
        after.crashes += u8::from(step.1 == Happening::Stops);
        Some(after)
    }

    fn look(&self, state: &State) -> u64 {
        look(&(&state.voters, state.said_looks, state.crashes))
    }

    fn judge(&self, state: &State) -> Option<(Property, String)> {
        let was_said = |said: &u32| state.said.binary_search(said).is_ok();
        let mut contradictions = self.contradictions.iter().filter(|(a, b, _)| was_said(a) && was_said(b));
        let words = contradictions.next().map(|(.., words)| words.clone()).or_else(|| self.lost(state))?;
        Some((Property::OneOrder, words))
    }

    fn words(&self, _: &State, (at, happening): Self::Step) -> String {
        let name = NodeId(at as u32 + 1);
        match happening {
            Happening::Hears(word) => match &self.said.all[word as usize] {
                Said::Word { from, to, message } => format!("{from}>{to}/{} arrives", message.body.kind().name()),
                Said::Leads { .. } | Said::Decided { .. } => {
                    unreachable!("only messages are delivered; other outputs are for the checker")
                }
            },
            Happening::Writes => format!("{name}'s oldest storage operation completes"),
            Happening::Waits => format!("{name} times out"),
            Happening::Stops => format!("{name} crashes"),
            Happening::Starts => format!("{name} restarts"),
        }
    }
}

/// Returns the voter, term and candidate if the output casts a vote.
fn vote(said: &Said) -> Option<(NodeId, u64, NodeId)> {
    let Said::Word { from, to, message: Message { body: Body::ConfigLog(message), .. } } = said else { return None };
    match message {
        // A candidate has voted for itself.
        ConfigLogMessage::RequestVote { term, is_trial: false, .. } => Some((*from, term.0, *from)),
        ConfigLogMessage::Vote { asked, is_trial: false, is_given: true, .. } => Some((*from, asked.0, *to)),
        _ => None,
    }
}

/// Describes why two outputs must not both occur, if they conflict.
fn contradiction(a: &Said, b: &Said) -> Option<String> {
    match (a, b) {
        (Said::Leads { node, boot, term, .. }, Said::Leads { node: other, boot: then, term: its, .. })
            if term == its && (node, boot) != (other, then) =>
        {
            Some(format!("{node} is leader in term {term}, in which {other} was also leader"))
        }
        (Said::Decided { change, .. }, Said::Decided { change: other, .. })
            if change.epoch == other.epoch && change != other =>
        {
            let (epoch, term, its) = (change.epoch, change.term, other.term);
            Some(format!("entry {epoch} is committed both with term {term} and with term {its}"))
        }
        (Said::Leads { node, term, last, .. }, Said::Decided { change, by }) if term > by && last < change => Some(
            format!("{node} is leader in term {term} without committed entry {} of term {}", change.epoch, change.term),
        ),
        _ => {
            let ((voter, term, one), (same, its, other)) = vote(a).zip(vote(b))?;
            let is_broken = (voter, term) == (same, its) && one != other;
            is_broken.then(|| format!("{voter} votes for both {one} and {other} in term {term}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fingerprints ignore times and random state, so voters with equal fingerprints must also behave equally.
    #[test]
    fn voters_that_look_alike_do_alike() {
        let scope = Scope { voters: 3, terms: 2, crashes: 1, trials: false, is_led: false };
        let mut elections = Elections::new(scope);
        follow(&mut elections, Limits { depth: 7, states: usize::MAX });
        let known: Vec<_> = elections.outcomes.iter().map(|(from, to)| (*from, to.0)).collect();
        let mut compared = 0;
        for ((voter, happening), number) in known {
            let (twin, _) = elections.met(&elections.voters.all[voter as usize], happening);
            let other = &elections.voters.all[number as usize];
            assert_eq!(twin.look(), other.look());
            let heard = (0..)
                .zip(&elections.said.all)
                .filter(|(_, said)| matches!(said, Said::Word { to, .. } if *to == twin.id()));
            let heard = heard.map(|(word, _)| Happening::Hears(word)).filter(|_| twin.is_up());
            for next in twin.prospects(scope.terms, true).into_iter().chain(heard) {
                let looks = |voter| {
                    let (after, said) = elections.met(voter, next);
                    (after.look(), said.iter().map(Said::look).collect::<Vec<_>>())
                };
                assert_eq!(looks(&twin), looks(other), "{next:?}");
                compared += 1;
            }
        }
        assert!(compared > 1_000);
    }
}
