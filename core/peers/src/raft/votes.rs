//! Exhaustive comparison of vote decisions in small states.
//!
//! A voter with no current leader has a term, a vote in that term, and a log. A candidate requests a vote or a pre-vote
//! with its own term and log. Both implementations must give the same answer and persist the same state.

use super::ours::QuorateVoter;
use super::{RaftVoter, theirs};
use quorate_core::IdentityStatus;
use quorate_core::cluster::{Change, Entry};
use quorate_core::io::message::{Body, ConfigLogMessage, Message};
use quorate_core::io::storage_op::{Fact, Step, StoreOp, Vote};
use quorate_core::storage::store;
use quorate_core::types::id::{EntryId, Epoch, NodeId, Term};
use quorate_core::types::time::Duration;
use quorate_core::types::version::Hlc;
use raft::eraftpb::{self, HardState, MessageType};

const TERMS: u64 = 3;
const ENTRIES: u64 = 3;

/// A voter's persistent state. The log is represented by its last entry, which is all that a vote depends on.
#[derive(Clone, Copy, Debug)]
struct Voter {
    term: u64,
    given_to: Option<u32>,
    last: LastEntry,
}

/// The term and index of the last entry, or `(0, 0)` for an empty log.
type LastEntry = (u64, u64);

#[derive(Clone, Copy, Debug)]
struct VoteRequest {
    term: u64,
    last: LastEntry,
    is_trial: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct VoteOutcome {
    is_given: bool,
    /// The persisted term afterwards.
    term: u64,
    given_to: Option<u32>,
}

/// The candidate's node ID.
const CANDIDATE: u32 = 2;

fn logs(terms: u64) -> impl Iterator<Item = LastEntry> {
    let longer = (1..=terms).flat_map(|term| (1..=ENTRIES).map(move |entries| (term, entries)));
    std::iter::once((0, 0)).chain(longer)
}

fn voters() -> impl Iterator<Item = Voter> {
    let votes = [None, Some(CANDIDATE), Some(3)];
    (1..=TERMS)
        .flat_map(move |term| logs(term).flat_map(move |last| votes.map(|given_to| Voter { term, given_to, last })))
}

fn requests() -> impl Iterator<Item = VoteRequest> {
    (1..=TERMS + 1).flat_map(|term| {
        // A candidate has no entries of the term it is campaigning in.
        logs(term - 1).flat_map(move |last| [false, true].map(|is_trial| VoteRequest { term, last, is_trial }))
    })
}

/// Returns an error if the implementations answer any request differently.
pub(super) fn compare() -> Result<(), String> {
    let bootstrapped = QuorateVoter::bootstrap_cluster(3);
    let (mut cases, mut granted, mut different) = (0, 0, 0);
    for voter in voters() {
        let ours = ours(&bootstrapped, voter);
        for request in requests() {
            let (a, b) = (ask_ours(&ours, request), ask_theirs(voter, request));
            cases += 1;
            granted += u64::from(a.is_given && b.is_given);
            if a != b {
                different += 1;
                println!("{voter:?} {request:?}: ours {a:?}, theirs {b:?}");
            }
        }
    }
    println!("votes  {cases} cases, {granted} votes granted by both, {different} answered differently");
    if different == 0 { Ok(()) } else { Err(format!("the implementations disagree on {different} vote requests")) }
}

/// Returns a cluster whose first voter has restarted with the given persistent state.
fn ours(bootstrapped: &[QuorateVoter], Voter { term, given_to, last }: Voter) -> Vec<QuorateVoter> {
    let mut all = bootstrapped.to_vec();
    let mut write = |fact| {
        all[0].disk.execute(StoreOp::step(Step::Fact(Box::new(fact))));
    };
    write(Fact::Vote(Vote { term: Term(term), given_to: given_to.map(NodeId) }));
    for at in 1..=last.1 {
        let entry = Entry { term: Term(last.0), known: Epoch(at), change: Change::Nothing };
        write(Fact::Entry { epoch: epoch(at), entry });
    }
    all[0].crash();
    all[0].start();
    QuorateVoter::settle(&mut all);
    assert_eq!(all[0].status(), Some(IdentityStatus::Member));
    // Wait out the period after a restart in which the voter assumes that a leader may still be active.
    all[0].advance_time(Duration::from_secs(1));
    all
}

/// Converts a log index to an epoch. The bootstrap configuration counts as the first entry.
fn epoch(entries: u64) -> Epoch {
    Epoch(entries + 1)
}

fn ask_ours(all: &[QuorateVoter], VoteRequest { term, last, is_trial }: VoteRequest) -> VoteOutcome {
    let mut voter = all[0].clone();
    let candidate =
        all[CANDIDATE as usize - 1].node.as_ref().and_then(|node| node.sender()).expect("the candidate is running");
    let last = EntryId { term: Term(last.0), epoch: epoch(last.1) };
    let request = ConfigLogMessage::RequestVote { term: Term(term), last, pre_vote: is_trial, is_called: false };
    let message = Message { sender: candidate, clock: Hlc::ZERO, epoch: Epoch(1), body: Body::ConfigLog(request) };
    voter.receive(CANDIDATE, message);
    voter.complete_writes();
    let is_given = voter.take_messages().iter().any(|(to, message)| {
        let is_vote = matches!(message.body, Body::ConfigLog(ConfigLogMessage::Vote { is_given: true, .. }));
        *to == CANDIDATE && is_vote
    });
    let Vote { term, given_to } = store::facts(&voter.disk).expect("the disk is intact").vote;
    VoteOutcome { is_given, term: term.0, given_to: given_to.map(|node| node.0) }
}

fn ask_theirs(Voter { term, given_to, last }: Voter, request: VoteRequest) -> VoteOutcome {
    let disk = theirs::disk(3);
    let entry = |index| eraftpb::Entry { term: last.0, index, ..Default::default() };
    disk.wl().append(&(1..=last.1).map(entry).collect::<Vec<_>>()).expect("the entries continue the log");
    disk.wl().set_hardstate(HardState { term, vote: given_to.unwrap_or(0).into(), ..Default::default() });
    let mut voter = theirs::start(1, disk);
    let mut message = eraftpb::Message { from: CANDIDATE.into(), to: 1, term: request.term, ..Default::default() };
    message.set_msg_type(match request.is_trial {
        true => MessageType::MsgRequestPreVote,
        false => MessageType::MsgRequestVote,
    });
    (message.log_term, message.index) = request.last;
    voter.step(message).expect("a vote request is accepted for processing");
    let mut ready = voter.ready();
    let sent = ready.take_messages().into_iter().chain(ready.take_persisted_messages());
    let is_vote = |kind| matches!(kind, MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse);
    let is_given = sent.into_iter().any(|message| is_vote(message.get_msg_type()) && !message.reject);
    let given_to = Some(voter.raft.vote as u32).filter(|vote| *vote != 0);
    VoteOutcome { is_given, term: voter.raft.term, given_to }
}
