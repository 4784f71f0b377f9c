//! The query phase, and what a read does with what it found.
//!
//! A read answers with the join of what the homes hold: at once only if as many homes as it needs have seen all of it,
//! since then every later read meets one of them. Otherwise the join is first written back until that many hold it. Without the
//! write-back two reads in a row could find a new value and then an old one.

use super::{Coordinator, Goal, LINGERING_MAX, Phase, Query, Write};
use crate::cluster::quorum::{Tally, Verdict};
use crate::io::effect::{ClientResponse, CoordinatorNotice, Outcome, PhaseKind};
use crate::io::input::Lifetime;
use crate::io::message::{Body, Found, ReplicaRequest, Round, Route, StampRule, Wanted};
use crate::io::timers::CoordinatorTimer;
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{NodeId, RequestId};
use crate::types::keyspace::Versions;
use crate::types::time::Duration;
use crate::types::version::{CausalContext, Content, Hlc, Record, Summary};
use alloc::vec::Vec;

impl Coordinator {
    /// Asks all homes what they hold.
    pub(super) fn query(&mut self, cx: &mut Context<'_>, request: RequestId, wanted: Wanted) {
        let pending = self.pending(request).expect("only a request in flight asks");
        let tally = Self::tally(cx, pending);
        self.query_of(cx, request, tally, wanted, None);
    }

    /// Reads a key: the nearest home shows what it holds, the others tell what they have seen. Mostly that is the same.
    pub(super) fn read(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight asks");
        let tally = Self::tally(cx, pending);
        let (me, cluster, liveness) = (cx.shared.me, &cx.shared.cluster, &cx.shared.liveness);
        let own = if cluster.has_regions() { cluster.region(me) } else { None };
        let distance = |node: NodeId| {
            let is_far = own.is_some() && cluster.region(node) != own;
            (node != me, !liveness.reachable(node), is_far)
        };
        let nearest = tally.targets().iter().map(|target| target.node).min_by_key(|&node| distance(node));
        let whole = nearest.filter(|_| tally.targets().len() > 1);
        self.query_of(cx, request, tally, Wanted::Record, whole);
        // Where too few copies count it has ended already.
        if whole.is_some() && self.pending(request).is_some() {
            let at = cx.instant() + self.pace.usual(cx.shared.config.resend_interval);
            cx.shared.timers.set(CoordinatorTimer::Request(request), at);
        }
    }

    /// Who was to show the value has not done so in the time that it usually takes: one other is asked for it, so that slow reads
    /// cost one message and one value more. Everybody is if that does not help before the time to ask again. True if somebody is
    /// asked now, or it is too early for that.
    pub(super) fn hedge(&mut self, cx: &mut Context<'_>, request: RequestId) -> bool {
        let resend = cx.shared.config.resend_interval;
        let pending = self.pending(request).expect("only a request in flight has a timer");
        let Phase::Query(query) = &pending.phase else { return false };
        let again = query.since + resend;
        if query.tally.verdict() == Verdict::Reached {
            let other = query.holders().find(|&home| Some(home) != query.whole && query.tally.is_home(home));
            if let Some(other) = other.filter(|_| cx.instant() < again && query.instead.is_none()) {
                self.ask_instead(cx, request, other);
                cx.shared.timers.set(CoordinatorTimer::Request(request), again);
                return true;
            }
            sometimes!(cx, "coordinator: a value is late, and everybody is asked for it");
            let wanted = query.wanted;
            self.pace.took(resend, resend);
            self.ask_everybody(cx, request, wanted);
            return true;
        }
        let is_early = query.whole.is_some() && cx.instant() < again;
        if is_early {
            cx.shared.timers.set(CoordinatorTimer::Request(request), again.min(pending.deadline));
        }
        is_early
    }

    fn ask_instead(&mut self, cx: &mut Context<'_>, request: RequestId, other: NodeId) {
        sometimes!(cx, "coordinator: a value is late, and another home is asked for it");
        let pending = self.pending(request).expect("only a request in flight asks");
        let (round, within, key) = (pending.round(), pending.deadline.since(cx.instant()), pending.key.clone());
        let Phase::Query(query) = &mut pending.phase else { unreachable!("the caller saw a query") };
        query.instead = Some(other);
        let question = ReplicaRequest::Query { round, within, key, wanted: query.wanted, of_hints: false };
        cx.send(other, Body::Replica(question));
    }

    /// Nobody's word was enough: all are asked once more, each for all that it holds.
    pub(super) fn ask_everybody(&mut self, cx: &mut Context<'_>, request: RequestId, wanted: Wanted) {
        self.query(cx, request, wanted);
        // Where too few copies count any more it has ended already.
        if self.pending(request).is_some() {
            self.arm(cx, request);
        }
    }

    fn query_of(
        &mut self,
        cx: &mut Context<'_>,
        request: RequestId,
        tally: Tally,
        wanted: Wanted,
        whole: Option<NodeId>,
    ) {
        let reported = Vec::with_capacity(tally.targets().len());
        let since = cx.instant();
        let query = Query { tally, wanted, whole, instead: None, since, seen: Summary::ABSENT, record: None, reported };
        self.begin(cx, request, Phase::Query(query));
    }

    pub(super) fn on_found(&mut self, cx: &mut Context<'_>, request: RequestId, from: NodeId, found: Found) {
        let pending = self.pending(request).expect("checked by the caller");
        match &mut pending.phase {
            Phase::Query(query) => {
                let summary = found.summary();
                let is_to_show = query.wanted == Wanted::Record && query.whole.is_none_or(|whole| whole == from);
                if is_to_show && matches!(found, Found::Summary(_)) && !summary.is_absent() {
                    // It has something and does not show it: that answers nothing.
                    return;
                }
                let again = query.reported.iter().any(|(home, _)| *home == from);
                sometimes!(cx, again, "coordinator: a home answers twice");
                sometimes!(cx, !again && !summary.covers(&query.seen), "coordinator: a home lags behind another");
                let newer = !query.reported.is_empty() && !query.seen.covers(&summary);
                sometimes!(cx, newer, "coordinator: a later answer is newer");
                if query.add(from, summary, found) == Verdict::Reached {
                    self.query_done(cx, request);
                }
            }
            Phase::Linger { read, tally } => {
                let (late, answered) = (found.summary(), read.summary());
                sometimes!(cx, !answered.covers(&late), "coordinator: a newer version after the answer");
                let lagging = (!late.covers(&answered) && tally.is_home(from)).then(|| read.clone());
                tally.ack(from);
                let all_answered = tally.silent().next().is_none();
                if let Some(record) = lagging {
                    self.repair_in_background(cx, request, from, record);
                }
                if all_answered {
                    self.end(cx, request);
                }
            }
            _ => {
                sometimes!(cx, "coordinator: an answer to a question that is settled");
            }
        }
    }

    /// Enough homes have spoken. Whether they have said enough is another question.
    fn query_done(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let (pace, most) = (self.pace, cx.shared.config.resend_interval);
        let pending = self.pending(request).expect("only a request in flight is done asking");
        let Phase::Query(query) = &pending.phase else { unreachable!("the caller saw a query") };
        match &mut pending.goal {
            Goal::Write(Write { versions: Versions::Home, presented: Some(version), .. }) => {
                let is_heard_of = query.seen.covers(&Summary::of_event(*version));
                if !is_heard_of && query.tally.silent().next().is_some() {
                    // The home that minted it may be the one that has not spoken yet.
                    return;
                }
            }
            Goal::Get { known: Some(known), is_behind, .. } if !query.seen.covers(known) => {
                // Others may have seen it; and when all have spoken, they are asked once more in a while.
                *is_behind = true;
                return sometimes!(cx, "coordinator: a reader has seen more than those who answered");
            }
            Goal::Get { .. } | Goal::Expire { .. } | Goal::Write(_) => {}
        }
        if let Some(whole) = query.whole {
            let took = cx.instant().since(query.since);
            if !query.record.as_ref().map_or(Summary::ABSENT, Record::summary).covers(&query.seen) {
                let patience = match query.instead {
                    Some(_) if query.record.is_none() => most,
                    Some(_) | None => pace.usual(most),
                };
                if query.tally.silent().any(|target| target.node == whole) && took < patience {
                    return sometimes!(cx, "coordinator: a read waits for the value");
                }
                // Somebody has seen more than what was shown, or it was not shown at all.
                sometimes!(cx, "coordinator: homes have not seen the same, and all are asked for values");
                return self.ask_everybody(cx, request, Wanted::Record);
            }
            self.pace.took(took, most);
        }
        self.query_answered(cx, request);
    }

    /// It is known what there is: goes on with what the request is for.
    fn query_answered(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight is done asking");
        let Phase::Query(query) = &pending.phase else { unreachable!("the caller saw a query") };
        Self::notice_done(cx, pending, &query.tally, PhaseKind::Query, query.seen.clone());
        let newest = query.seen.newest();
        if let Goal::Write(Write { lasts: Lifetime::AsBefore, .. }) = &pending.goal {
            self.lasts_as_before(cx, request);
        }
        let pending = self.pending(request).expect("seen above");
        let Phase::Query(query) = &pending.phase else { unreachable!("seen above") };
        match &mut pending.goal {
            Goal::Expire { after } => {
                let after = *after;
                self.ends_anew(cx, request, after);
            }
            Goal::Write(write) => {
                let known = write.seen.newest();
                sometimes!(cx, newest < known, "coordinator: a writer has seen more than a majority");
                match write.versions {
                    Versions::Clock => return self.supersede(cx, request, newest),
                    Versions::Quorum | Versions::Head => {}
                    Versions::Home if write.presented.is_some() => {
                        let version = write.presented.expect("seen just now");
                        return self.found_again(cx, request, version);
                    }
                    Versions::Home => {
                        if write.content == Content::Tombstone {
                            // What there is to delete.
                            write.seen = query.seen.clone();
                        }
                        write.has_asked = true;
                    }
                }
                self.choose(cx, request, newest.max(known));
            }
            Goal::Get { blocking_repair, .. } => {
                let agreed = query.tally.is_met_by(query.holders());
                let blocking_repair = *blocking_repair;
                if newest.hlc > Hlc::of_wall(cx.now.wall).later_by(cx.shared.config.clock_drift_max) {
                    self.note_far(cx, request, newest);
                }
                if agreed || !blocking_repair {
                    self.answer_read(cx, request);
                } else {
                    self.write_back(cx, request);
                }
            }
        }
    }

    /// Stores what was found on the homes that lack some of it, until enough hold it. Those that have seen it all count.
    fn write_back(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight writes back");
        let Phase::Query(query) = &pending.phase else { unreachable!("a write-back follows a query") };
        let (record, hints) = (query.record.clone(), query.tally.hints());
        let record = record.expect("a mismatch means that some home holds something");
        sometimes!(cx, record.is_deleted(), "coordinator: a read writes a deletion back");
        sometimes!(cx, !record.is_deleted(), "coordinator: a read writes back");
        // Under the epoch of the query: had it changed, the query would have begun anew.
        let holders: Vec<NodeId> = query.holders().collect();
        pending.hints = hints;
        let mut tally = Self::tally(cx, pending);
        for home in holders {
            tally.ack(home);
        }
        self.begin(cx, request, Phase::Store { tally, record, write_back: true });
    }

    fn answer_read(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight is answered");
        let Phase::Query(query) = &pending.phase else { unreachable!("this read needed no write-back") };
        let record = query.record.clone();
        // A home that answers late, and lacks what those who stand in for it hold, has not taken back its place.
        let hints = query.tally.hints().max(query.tally.hints_among(query.holders()));
        let response = read_response(cx, record.as_ref(), pending.goal.shows_newest(), (&query.tally, hints));
        let is_home = |node: NodeId| query.tally.is_home(node);
        let lags =
            |(home, summary): &(NodeId, Summary)| (!summary.covers(&query.seen) && is_home(*home)).then_some(*home);
        let laggards: Vec<_> = query.reported.iter().filter_map(lags).collect();
        let tally = query.tally.clone();
        let found_deleted = response.outcome == Outcome::Missing && record.is_some();
        sometimes!(cx, found_deleted, "coordinator: a read finds a deletion");
        self.answer(cx, request, response);
        match record {
            Some(record) => self.linger(cx, request, record, tally, &laggards),
            None => self.end(cx, request),
        }
    }

    /// Repairs whoever is known to lag, and stays a little to see who else does.
    fn linger(&mut self, cx: &mut Context<'_>, request: RequestId, read: Record, tally: Tally, laggards: &[NodeId]) {
        for &home in laggards {
            self.repair_in_background(cx, request, home, read.clone());
        }
        let all_answered = tally.silent().next().is_none();
        sometimes!(cx, all_answered, "coordinator: every home had answered in time");
        if all_answered || self.lingering >= LINGERING_MAX {
            return self.end(cx, request);
        }
        self.lingering += 1;
        let pending = self.pending(request).expect("only a request in flight lingers");
        pending.phase = Phase::Linger { read, tally };
        let until = cx.instant() + cx.shared.config.resend_interval;
        cx.shared.timers.set(CoordinatorTimer::Request(request), until);
    }

    /// One message, no answer awaited: the next read tries again if it is lost.
    fn repair_in_background(&mut self, cx: &mut Context<'_>, request: RequestId, home: NodeId, record: Record) {
        if !self.budget.spend(cx.instant(), record.value_bytes()) {
            return;
        }
        cx.notice(CoordinatorNotice::RepairedInBackground);
        let pending = self.pending(request).expect("only a request in flight repairs");
        // Phases count from 1: the answer counts for nothing.
        let round = Round { request, phase: 0, epoch: pending.epoch };
        let (key, stamp, within) = (pending.key.clone(), StampRule::Existing, Duration::ZERO);
        let keep_for = Vec::new();
        cx.send(
            home,
            Body::Replica(ReplicaRequest::Store { round, within, key, record, stamp, keep_for, route: Route::Direct }),
        );
    }
}

/// What a read tells its client of what it found.
pub(super) fn read_response(
    cx: &mut Context<'_>,
    record: Option<&Record>,
    newest_only: bool,
    (tally, hints): (&Tally, u8),
) -> ClientResponse {
    // Mostly nothing ends, and nobody need know the time.
    let at = if record.and_then(Record::ends).is_some() { cx.time() } else { Hlc::ZERO };
    let values = record.and_then(|record| record.values(at));
    let has_ended = values.is_none() && record.is_some_and(|record| !record.is_deleted());
    sometimes!(cx, has_ended, "coordinator: a read finds what has ended");
    let seen = record.map_or(Summary::ABSENT, Record::summary);
    let version = seen.newest();
    let shown = record.filter(|_| newest_only).and_then(|record| record.seen_with_newest(at));
    let context = CausalContext::of(shown.unwrap_or(seen));
    let lasts = record.and_then(|record| record.newest_ends(at)).map(|ends| ends.since(at));
    let outcome = values.map_or(Outcome::Missing, Outcome::Values);
    let via = tally.acked().collect();
    ClientResponse { outcome, version, context, acks: tally.acks(), via, hints, superseded: None, lasts }
}

impl Query {
    fn add(&mut self, from: NodeId, summary: Summary, found: Found) -> Verdict {
        let before = self.reported.iter().position(|(home, _)| *home == from);
        let shows = self.instead == Some(from) && matches!(found, Found::Record(_));
        if before.is_some() && !shows {
            return self.tally.verdict();
        }
        self.seen.join(&summary);
        match before {
            // It may have seen more since it was asked first, and shows that.
            Some(at) => self.reported[at].1 = summary,
            None => self.reported.push((from, summary)),
        }
        if let Found::Record(came) = found {
            self.record = Some(Record::joined(self.record.take(), came));
        }
        self.tally.ack(from)
    }

    /// The homes that have seen everything that any home has.
    pub(super) fn holders(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.reported.iter().filter(|(_, summary)| summary.covers(&self.seen)).map(|&(home, _)| home)
    }
}

marks! {
    "coordinator: a home answers twice",
    "coordinator: a home lags behind another",
    "coordinator: a later answer is newer",
    "coordinator: a newer version after the answer",
    "coordinator: a read waits for the value",
    "coordinator: a value is late, and another home is asked for it",
    "coordinator: a value is late, and everybody is asked for it",
    "coordinator: homes have not seen the same, and all are asked for values",
    "coordinator: a read finds a deletion",
    "coordinator: a read finds what has ended",
    "coordinator: a read writes a deletion back",
    "coordinator: a read writes back",
    "coordinator: a reader has seen more than those who answered",
    "coordinator: a writer has seen more than a majority",
    "coordinator: an answer to a question that is settled",
    "coordinator: every home had answered in time",
}
