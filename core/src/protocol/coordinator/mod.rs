//! The life of a client's request: ask the homes, count, answer once, repair what lagged.
//!
//! A good clerk: takes the order, asks enough people to be sure, gives one answer, and afterwards tidies up what the
//! slow ones missed. Every request is a sequence of at most two *phases*, each a question to all homes of the key and a
//! tally of their answers:
//!
//! | request            | first phase                    | second phase                                     |
//! |--------------------|--------------------------------|--------------------------------------------------|
//! | get                | query: who holds what          | write back what was found, unless enough hold it |
//! | put, delete (lww)  | store, under a stamp of ours   |                                                  |
//! | put, delete (reg.) | query: the highest tag         | store, under a tag above it                      |
//! | put (siblings)     | mint, at this home alone       | store what came of it: see `mint.rs`             |
//! | retry with version | store, under that version      |                                                  |
//! | expire             | query: what there is           | store it again, with another end                 |
//!
//! Where this node can name no version in time a home coordinates the write in its place: see `forward.rs`.
//! A put or delete of an `lww` key of which a version far ahead of our clock is known asks first as well: see far.rs.
//!
//! One code path serves `lww` and `register`; what sets them apart stands in [`crate::keyspace`]. An answer counts only for the phase it was asked in. Homes that stay silent are
//! asked again until the deadline. A write that may have reached a home is never called failed: its end is `Stored` or
//! `Unknown`, and `Unknown` carries the version, which a retry may present.
//!
//! A phase belongs to one epoch of its partition. When the homes of the partition change, every open phase begins anew
//! under the new epoch, within the same request and under the version that was chosen: clients never see an epoch.
//!
//! State: requests in flight, requests that wait for a lease of stamps, and the versions chosen for operation ids.
//! Nothing survives a crash. After the answer a request lingers until silent homes would be asked again, to see who lags.
//!
//! Sources: Attiya, Bar-Noy, Dolev, *Sharing Memory Robustly* (JACM 1995); Lynch, Shvartsman, *Robust emulation of
//! shared memory* (FTCS 1997); DeCandia et al., *Dynamo* (SOSP 2007), section 4.5.

mod admission;
mod dots;
mod expire;
mod forward;
mod forwarded;
mod future_versions;
mod hedging;
mod late_acks;
mod operations;
mod pending;
mod phase;
mod read;
mod repair_budget;
mod sloppy;
mod slots;
mod write;

use crate::cluster::PartitionConfig;
use crate::cluster::quorum::{Tally, Verdict};
use crate::io::effect::{ClientResponse, CoordinatorNotice, Outcome, PhaseKind, Unavailable};
use crate::io::input::{ClientRequest, Command, Lifetime};
use crate::io::message::{ReplicaRefusal, ReplicaReply, Round, Sender, Wanted};
use crate::io::timers::CoordinatorTimer;
use crate::state::context::{Context, NodeState};
use crate::types::coverage::{Marks, marks, sometimes};
use crate::types::id::{CallId, Epoch, GroupId, NodeId, PartitionId, RequestId, StoreToken};
use crate::types::keyspace::Need;
use crate::types::version::{CausalContext, Summary, Version};
pub(crate) use forward::Caller;

use admission::Load;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use forwarded::Taken;
use future_versions::FarVersions;
use hedging::Pace;
use operations::{Attempt, Known, Operations};
use pending::{Goal, Pending, Phase, Query, Write};
use phase::Whom;
use repair_budget::Budget;
use serde::{Deserialize, Serialize};
use slots::Slots;

/// The most answered requests that linger, each with the value it read. Above that, whoever answers a read late is
/// left to the next read.
const LINGERING_MAX: usize = 1_024;

/// The same for answered writes, which keep no value: of any more whoever is silent counts as having missed them at once.
const TRAILING_MAX: usize = 4_096;

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Coordinator {
    started: u64,
    /// Open requests, and answered ones that linger.
    in_flight: Slots<Pending>,
    /// How many of them linger.
    lingering: usize,
    /// Bytes of the writes among them.
    written_bytes: usize,
    /// Requests that need a version while none may be given out, in order of arrival.
    awaiting_stamp: Vec<RequestId>,
    operations: Operations,
    /// Puts that our storage is making events of their keys, and the version of each.
    minting: BTreeMap<StoreToken, (RequestId, Version)>,
    /// Writes that are coordinated here for other nodes.
    taken: Taken,
    far: FarVersions,
    pace: Pace,
    budget: Budget,
}

/// What an answer tells, besides what it answers.
pub(crate) enum Heard {
    Nothing,
    /// The home knows more of the partition's homes.
    Newer(PartitionConfig),
    /// The home knows less.
    Behind(GroupId, PartitionId),
}

impl Coordinator {
    /// Its requests count from here.
    pub(crate) fn new(started: u64) -> Self {
        Self { started, ..Self::default() }
    }

    /// A client asks for something. `allowed` says why this node may not even begin, if it may not.
    pub(crate) fn on_client(
        &mut self,
        cx: &mut Context<'_>,
        call: Caller,
        asked: ClientRequest,
        allowed: Result<(), Unavailable>,
    ) {
        match allowed {
            Ok(()) => self.start(cx, call, asked),
            Err(why) => self.turn_away(cx, call, &asked, why),
        }
    }

    /// What this coordinator is busy with.
    pub(crate) fn load(&self, shared: &NodeState) -> Load {
        Load { requests: self.len(), bytes: self.written_bytes + shared.store_bytes_waiting }
    }

    fn turn_away(&mut self, cx: &mut Context<'_>, call: Caller, asked: &ClientRequest, why: Unavailable) {
        let attempted = self.attempted(asked);
        sometimes!(cx, attempted.is_some(), "coordinator: a retry is turned away and called unknown");
        self.respond(cx, call, admission::rejection(Outcome::Unavailable(why), attempted));
    }

    fn start(&mut self, cx: &mut Context<'_>, call: Caller, asked: ClientRequest) {
        let attempted = self.attempted(&asked);
        let admitted = match admission::admit(cx, asked, attempted, &self.load(cx.shared)) {
            Ok(admitted) => admitted,
            Err(response) => return self.respond(cx, call, response),
        };
        let attempt = match self.recognise(cx, call, &admitted) {
            Known::New => admitted.presented.map(Attempt::Chosen),
            Known::Attempted(attempt) => Some(attempt),
            Known::Handled => return,
        };
        let (place, need) = ((admitted.group, admitted.partition), admitted.need);
        let NodeState { cluster, liveness, me, .. } = &mut *cx.shared;
        let replicas = cluster.replicas(place.0, place.1);
        if let Need::Homes(need) = need
            && !replicas.can_reach(need)
        {
            sometimes!(cx, "coordinator: too few copies count");
            let why = Unavailable::TooManyRefusals { have: 0, need };
            return self.respond(cx, call, admission::rejection(Outcome::Unavailable(why), attempted));
        }
        let is_home = replicas.home(*me).is_some();
        let is_read = matches!(admitted.goal, Goal::Get { .. });
        let tally = || cluster.tally(place, need, *me, is_read).expect("seen when it was admitted");
        if let Err((have, must)) = liveness.worth_asking(place, tally, cx.now.monotonic)
            && !(admitted.is_sloppy && sloppy::is_worth_asking(cx, place, need, is_read))
        {
            let why = Unavailable::Silent { have, need: must };
            return self.respond(cx, call, admission::rejection(Outcome::Unavailable(why), attempted));
        }
        let slot = self.in_flight.vacant();
        self.started += 1;
        let Sender { incarnation, boot, .. } = cx.shared.sender;
        let request = RequestId { incarnation, boot, counter: self.started, slot: slot as u32 };
        cx.account(|| match call {
            Caller::Client(call) => CoordinatorNotice::Begun { call, request },
            Caller::Node { once, .. } => CoordinatorNotice::TakenOver { once, request },
        });
        if let Some(id) = &admitted.id {
            self.operations.begin(id.clone(), request, &admitted.key, admitted.goal.content());
        }
        if !is_home {
            sometimes!(cx, "coordinator: no copy of its own");
        }
        let pending = Pending {
            request,
            calls: alloc::vec![call],
            id: admitted.id,
            key: admitted.key,
            group: admitted.group,
            partition: admitted.partition,
            // Each phase names its own.
            epoch: Epoch(0),
            need: admitted.need,
            is_sloppy: admitted.is_sloppy,
            hints: 0,
            deadline: cx.instant() + admitted.timeout,
            goal: admitted.goal,
            // Replaced before this input ends, by the first phase.
            phase: Phase::AwaitStamp { floor: Version::ABSENT },
            phase_number: 0,
        };
        self.written_bytes += pending.written_bytes();
        self.in_flight.insert(pending);
        self.arm(cx, request);
        let is_full = self.in_flight.len() == cx.shared.config.in_flight_max;
        sometimes!(cx, is_full, "coordinator: the last slot is taken");
        match (&mut self.in_flight[slot].goal, attempt) {
            (Goal::Get { .. }, _) => self.read(cx, request),
            (Goal::Expire { .. }, _) => self.query(cx, request, Wanted::Record),
            (Goal::Write(write), Some(Attempt::Chosen(version))) => {
                let is_far = write.bound.is_some_and(|bound| version.hlc > bound);
                let keeps_end = write.lasts == Lifetime::AsBefore;
                if is_far || keeps_end {
                    write.presented = Some(version);
                    self.query(cx, request, if keeps_end { Wanted::Record } else { Wanted::Summary });
                } else {
                    self.store_chosen(cx, request, version);
                }
            }
            (Goal::Write(_), Some(Attempt::Forwarded(delegate))) => self.forward_to(cx, request, delegate),
            (Goal::Write(_), Some(Attempt::Lost)) => {
                self.answer(cx, request, admission::rejection(Outcome::Unknown, None));
                self.end(cx, request);
            }
            (Goal::Write(_), None) => self.begin_write(cx, request),
        }
    }

    /// What an earlier attempt of the same operation chose, if there was one that may have been carried out. A refusal
    /// of the retry then says nothing about the operation.
    pub(crate) fn attempted(&self, asked: &ClientRequest) -> Option<Version> {
        let presented = match &asked.command {
            Command::Get { .. } | Command::Expire { .. } | Command::Attempt(_) => return None,
            Command::Put { presented, .. } | Command::Delete { presented, .. } => *presented,
        };
        presented.or_else(|| self.operations.attempted(asked.id.as_ref()?))
    }

    /// Whether the operation id is known, and what follows from that.
    fn recognise(&mut self, cx: &mut Context<'_>, call: Caller, admitted: &admission::Admitted) -> Known {
        let Some(id) = &admitted.id else { return Known::New };
        match self.operations.find(id, &admitted.key, admitted.goal.content()) {
            Ok(operations::Earlier::Never) => Known::New,
            Ok(operations::Earlier::InFlight(request)) => {
                sometimes!(cx, "coordinator: a retry joined its first attempt");
                if let Caller::Client(call) = call {
                    cx.account(|| CoordinatorNotice::Joined { call, request });
                }
                let pending = &mut self.in_flight[request.slot as usize];
                assert!(pending.request == request);
                pending.calls.push(call);
                Known::Handled
            }
            Ok(operations::Earlier::Attempted(attempt)) => {
                sometimes!(cx, matches!(attempt, Attempt::Chosen(_)), "coordinator: a retry repeats the store phase");
                Known::Attempted(attempt)
            }
            Err(refused) => {
                sometimes!(cx, "coordinator: an operation id is too old to be judged");
                self.respond(cx, call, admission::rejection(Outcome::Refused(refused), None));
                Known::Handled
            }
        }
    }

    /// A home answered.
    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, reply: ReplicaReply) -> Heard {
        let round = reply.round();
        let Round { request, phase, epoch } = round;
        let Sender { incarnation, boot, .. } = cx.shared.sender;
        if (request.incarnation, request.boot) != (incarnation, boot) {
            sometimes!(cx, "coordinator: an answer to an earlier boot");
            return Heard::Nothing;
        }
        if let ReplicaReply::Refused { refusal: ReplicaRefusal::StaleEpoch { config }, .. } = reply {
            sometimes!(cx, "coordinator: a home knows a newer epoch");
            return Heard::Newer(config);
        }
        let Some(pending) = self.pending(request) else { return Heard::Nothing };
        let asks = match &pending.phase {
            Phase::Query(Query { tally, .. })
            | Phase::Store { tally, .. }
            | Phase::Linger { tally, .. }
            | Phase::Trail { tally, .. } => tally.asks(from),
            Phase::AwaitStamp { .. } | Phase::Mint | Phase::Forwarded(_) => true,
        };
        if !asks {
            return Heard::Nothing;
        }
        if (pending.phase_number, pending.epoch) != (phase, epoch) {
            sometimes!(cx, "coordinator: an answer to an earlier phase");
            return Heard::Nothing;
        }
        match reply {
            ReplicaReply::Found { found, .. } => self.on_found(cx, request, from, found),
            ReplicaReply::Stored { held, .. } => self.on_stored(cx, request, from, held),
            ReplicaReply::Refused { refusal: ReplicaRefusal::Behind { .. }, .. } => {
                sometimes!(cx, "coordinator: a home knows an older epoch");
                return Heard::Behind(pending.group, pending.partition);
            }
            ReplicaReply::Refused { .. } => self.on_refused(cx, request, from),
        }
        Heard::Nothing
    }

    fn on_refused(&mut self, cx: &mut Context<'_>, request: RequestId, from: NodeId) {
        let pending = self.pending(request).expect("checked by the caller");
        if matches!(pending.phase, Phase::Trail { .. }) {
            return self.trail_heard(cx, request, from, None);
        }
        let (Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. }) = &mut pending.phase else { return };
        if tally.nack(from) != Verdict::Unreachable {
            return sometimes!(cx, "coordinator: refused by some, but enough may still agree");
        }
        if self.ask_beyond_own(cx, request) {
            return;
        }
        if self.replace_silent(cx, request) {
            return self.ask(cx, request, Whom::Silent);
        }
        let pending = self.pending(request).expect("seen above");
        let (Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. }) = &pending.phase else { return };
        sometimes!(cx, "coordinator: too many refusals");
        let (have, need) = tally.progress();
        self.fail(cx, request, Unavailable::TooManyRefusals { have, need });
    }

    /// The request cannot succeed. What the client is told depends on whether anything may have been stored.
    fn fail(&mut self, cx: &mut Context<'_>, request: RequestId, why: Unavailable) {
        let pending = self.pending(request).expect("only a request in flight fails");
        let (outcome, version, acks) = match (&pending.goal, &pending.phase) {
            (goal @ (Goal::Write(_) | Goal::Expire { .. }), Phase::Store { tally, record, .. }) => {
                sometimes!(cx, "coordinator: a write ends as unknown");
                (Outcome::Unknown, goal.written(record.summary()).0, tally.acks())
            }
            // Tried again: an earlier attempt may have been carried out, whatever this one comes to.
            (Goal::Write(Write { presented: Some(version), .. }), Phase::Query(_)) => {
                sometimes!(cx, "coordinator: a retry fails before it stored anything");
                (Outcome::Unknown, *version, 0)
            }
            (_, Phase::Query(Query { seen, tally, .. })) => {
                let is_read = matches!(pending.goal, Goal::Get { .. });
                sometimes!(cx, is_read, "coordinator: a read fails while it asks");
                sometimes!(cx, !is_read, "coordinator: a write fails before it stored anything");
                (Outcome::Unavailable(why), seen.newest(), tally.acks())
            }
            (Goal::Get { .. }, Phase::Store { record, tally, .. }) => {
                sometimes!(cx, "coordinator: a read fails in its write-back");
                (Outcome::Unavailable(why), record.summary().newest(), tally.acks())
            }
            (_, Phase::Forwarded(_)) => {
                sometimes!(cx, "coordinator: what became of a forwarded write is not known");
                (Outcome::Unknown, Version::ABSENT, 0)
            }
            (_, Phase::Mint) => (Outcome::Unknown, Version::ABSENT, 0),
            (_, Phase::AwaitStamp { .. }) => {
                sometimes!(cx, "coordinator: a write fails before it stored anything");
                (Outcome::Unavailable(why), Version::ABSENT, 0)
            }
            (_, Phase::Linger { .. } | Phase::Trail { .. }) => unreachable!("an answered request cannot fail"),
        };
        let (context, superseded) = (CausalContext::EMPTY, pending.goal.superseded());
        let is_write = !matches!(pending.goal, Goal::Get { .. });
        self.answer(cx, request, ClientResponse { context, acks, superseded, ..ClientResponse::of(outcome, version) });
        if is_write {
            // Some homes may have it: then the others get it too.
            self.let_go(cx, request);
        } else {
            self.end(cx, request);
        }
    }

    /// Gives every waiting call its one answer.
    fn answer(&mut self, cx: &mut Context<'_>, request: RequestId, response: ClientResponse) {
        let pending = self.pending(request).expect("only a request in flight is answered");
        let calls = core::mem::take(&mut pending.calls);
        sometimes!(cx, calls.is_empty(), "coordinator: done, and nobody waits any more");
        sometimes!(cx, calls.len() > 1, "coordinator: one answer for several calls");
        for call in calls {
            self.respond(cx, call, response.clone());
        }
        let pending = self.pending(request).expect("seen above");
        if let Some(id) = pending.id.clone() {
            let attempt = match (&response.outcome, &pending.phase) {
                (Outcome::Unknown, Phase::Forwarded(delegate)) if response.version.is_absent() => {
                    Some(Attempt::Forwarded(*delegate))
                }
                (Outcome::Unknown, _) if response.version.is_absent() => Some(Attempt::Lost),
                (Outcome::Stored | Outcome::Unknown, _) => Some(Attempt::Chosen(response.version)),
                _ => None,
            };
            let limit = cx.shared.config.remembered_operations_max;
            sometimes!(cx, attempt.is_none(), "coordinator: an operation id is free again");
            let forgets = self.operations.end(&id, attempt, limit);
            sometimes!(cx, forgets, "coordinator: the oldest operation id is forgotten");
        }
    }

    /// Forgets a request.
    fn end(&mut self, cx: &mut Context<'_>, request: RequestId) {
        self.take_out(cx, request);
    }

    /// Forgets a request, and hands over what was known of it.
    fn take_out(&mut self, cx: &mut Context<'_>, request: RequestId) -> Pending {
        let pending = self.in_flight.remove(request.slot as usize);
        assert!(pending.request == request && pending.calls.is_empty(), "a request ends after its answer");
        self.lingering -= usize::from(pending.is_answered());
        self.written_bytes -= pending.written_bytes();
        self.awaiting_stamp.retain(|&waiting| waiting != request);
        cx.shared.timers.cancel(CoordinatorTimer::Request(request));
        pending
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, timer: CoordinatorTimer) {
        match timer {
            CoordinatorTimer::Wall => self.on_stamps(cx, true),
            CoordinatorTimer::Request(request) => self.on_request_due(cx, request),
        }
    }

    /// The time has come to ask again, or to give up.
    fn on_request_due(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("a finished request leaves no timer");
        if matches!(pending.phase, Phase::Linger { .. }) {
            sometimes!(cx, "coordinator: the last homes were not waited for");
            return self.end(cx, request);
        }
        if matches!(pending.phase, Phase::Trail { .. }) {
            sometimes!(cx, "coordinator: a home stays silent after the answer to a write");
            return self.let_go(cx, request);
        }
        if matches!(pending.phase, Phase::Mint) {
            if cx.instant() >= pending.deadline {
                self.tell_unminted(cx, request);
            }
            let again = cx.instant() + cx.shared.config.resend_interval;
            return cx.shared.timers.set(CoordinatorTimer::Request(request), again);
        }
        if cx.instant() >= pending.deadline {
            if matches!(pending.goal, Goal::Get { is_behind: true, .. }) {
                sometimes!(cx, "coordinator: nobody has seen what a reader has");
                return self.fail(cx, request, Unavailable::Behind);
            }
            let (have, need) = match &pending.phase {
                Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. } => tally.progress(),
                _ => (0, pending.need.at_least()),
            };
            sometimes!(cx, "coordinator: a request timed out");
            return self.fail(cx, request, Unavailable::TimedOut { have, need });
        }
        if self.ask_beyond_own(cx, request) || self.hedge(cx, request) {
            return;
        }
        let pending = self.pending(request).expect("seen above");
        pending.silent().for_each(|node| cx.shared.liveness.late(node));
        match &pending.phase {
            Phase::Query(_) => sometimes!(cx, "coordinator: silent homes are asked again"),
            Phase::Store { write_back: true, .. } => sometimes!(cx, "coordinator: a write-back is sent again"),
            Phase::Store { write_back: false, .. } => sometimes!(cx, "coordinator: a write is sent again"),
            Phase::AwaitStamp { .. } => sometimes!(cx, "coordinator: still waiting for a lease"),
            Phase::Forwarded(_) => {
                sometimes!(cx, "coordinator: a write is forwarded again");
                self.ask_delegate(cx, request);
            }
            Phase::Mint | Phase::Linger { .. } | Phase::Trail { .. } => unreachable!("seen above"),
        }
        self.replace_silent(cx, request);
        self.ask(cx, request, Whom::Silent);
        self.arm(cx, request);
    }

    /// Nobody waits for this call any more. Writes go on: they may have happened already.
    pub(crate) fn on_client_gone(&mut self, cx: &mut Context<'_>, call: CallId) {
        let abandoned = self.in_flight.iter_mut().find_map(|(_, pending)| {
            let at = pending.calls.iter().position(|&waiting| waiting == Caller::Client(call))?;
            pending.calls.remove(at);
            let is_get = matches!(pending.goal, Goal::Get { .. });
            Some((pending.request, is_get, pending.calls.is_empty()))
        });
        let Some((request, is_get, nobody_waits)) = abandoned else {
            return sometimes!(cx, "coordinator: a client went away after its answer");
        };
        sometimes!(cx, !nobody_waits, "coordinator: one of several callers went away");
        sometimes!(cx, nobody_waits && !is_get, "coordinator: a write goes on without its client");
        if nobody_waits && is_get {
            sometimes!(cx, "coordinator: a read is given up with its client");
            self.end(cx, request);
        }
    }

    fn pending(&mut self, request: RequestId) -> Option<&mut Pending> {
        self.in_flight.get_mut(request.slot as usize).filter(|pending| pending.request == request)
    }

    fn notice_done(cx: &mut Context<'_>, pending: &Pending, tally: &Tally, phase: PhaseKind, summary: Summary) {
        let notice = || {
            let (request, key) = (pending.request, pending.key.clone());
            CoordinatorNotice::PhaseDone { request, key, phase, summary, homes: tally.acked().collect() }
        };
        match phase {
            // A repair is worth counting for everybody.
            PhaseKind::WriteBack => cx.notice(notice()),
            PhaseKind::Query | PhaseKind::Store => cx.account(notice),
        }
    }

    /// How many requests wait for their answer.
    pub(crate) fn len(&self) -> usize {
        self.in_flight.len() - self.lingering
    }

    /// Whether some home has not acknowledged a write that was answered.
    pub(crate) fn is_trailing(&self) -> bool {
        self.in_flight.iter().any(|(_, pending)| matches!(pending.phase, Phase::Trail { .. }))
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        assert!(self.len() <= shared.config.in_flight_max && self.lingering <= TRAILING_MAX);
        let is_woken = || shared.stamps.is_renewing() || shared.timers.is_set(CoordinatorTimer::Wall);
        assert!(self.awaiting_stamp.is_empty() || is_woken(), "whoever waits for a stamp will be woken");
    }

    /// Looks at every open request.
    pub(crate) fn scan(&self, shared: &NodeState) {
        for (slot, pending) in self.in_flight.iter() {
            assert!(pending.request.slot as usize == slot);
            assert!(shared.timers.is_set(CoordinatorTimer::Request(pending.request)), "each open request will end");
        }
        let lingering = self.in_flight.iter().filter(|(_, pending)| pending.is_answered());
        assert!(lingering.count() == self.lingering);
        assert!(self.in_flight.iter().map(|(_, pending)| pending.written_bytes()).sum::<usize>() == self.written_bytes);
    }
}

marks! {
    "coordinator: a client went away after its answer",
    "coordinator: a home knows a newer epoch",
    "coordinator: a home knows an older epoch",
    "coordinator: a home stays silent after the answer to a write",
    "coordinator: a read fails in its write-back",
    "coordinator: a read fails while it asks",
    "coordinator: a read is given up with its client",
    "coordinator: a request timed out",
    "coordinator: nobody has seen what a reader has",
    "coordinator: a retry fails before it stored anything",
    "coordinator: a retry is turned away and called unknown",
    "coordinator: a retry joined its first attempt",
    "coordinator: a retry repeats the store phase",
    "coordinator: a write ends as unknown",
    "coordinator: a write fails before it stored anything",
    "coordinator: a write goes on without its client",
    "coordinator: a write is forwarded again",
    "coordinator: a write is sent again",
    "coordinator: a write-back is sent again",
    "coordinator: an answer to an earlier boot",
    "coordinator: an answer to an earlier phase",
    "coordinator: an operation id is free again",
    "coordinator: an operation id is too old to be judged",
    "coordinator: done, and nobody waits any more",
    "coordinator: no copy of its own",
    "coordinator: one answer for several calls",
    "coordinator: one of several callers went away",
    "coordinator: refused by some, but enough may still agree",
    "coordinator: silent homes are asked again",
    "coordinator: still waiting for a lease",
    "coordinator: the last homes were not waited for",
    "coordinator: the last slot is taken",
    "coordinator: the oldest operation id is forgotten",
    "coordinator: too few copies count",
    "coordinator: too many refusals",
    "coordinator: what became of a forwarded write is not known",
}

/// The tables of marks of this folder.
pub(crate) const TABLES: &[&Marks] = &[
    &MARKS,
    &admission::MARKS,
    &phase::MARKS,
    &expire::MARKS,
    &forward::MARKS,
    &dots::MARKS,
    &read::MARKS,
    &sloppy::MARKS,
    &late_acks::MARKS,
    &write::MARKS,
];
