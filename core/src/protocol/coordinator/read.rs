//! The query phase, and the completion of reads: hedging, write-back and background read repair.
//!
//! A read returns the join of the replicas' records. It answers immediately only if a read quorum already has that
//! whole result, since every later quorum read then intersects those replicas. Otherwise the result is first written
//! back until a quorum has it. Without the write-back, two successive reads could return a new value and then an old
//! one.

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
    /// Starts a query phase that asks all replicas for the same kind of response.
    pub(super) fn query(&mut self, cx: &mut Context<'_>, request: RequestId, wanted: Wanted) {
        let pending = self.pending(request).expect("only a request in flight can send");
        let tally = Self::tally(cx, pending);
        self.query_of(cx, request, tally, wanted, None);
    }

    /// Starts a read. The nearest replica returns the record and the others return summaries, which usually match it.
    pub(super) fn read(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight can send");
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
        // The request has already failed if too few replicas are in sync.
        if whole.is_some() && self.pending(request).is_some() {
            let at = cx.instant() + self.pace.usual(cx.shared.config.resend_interval);
            cx.shared.timers.set(CoordinatorTimer::Request(request), at);
        }
    }

    /// Hedges a read whose value is later than the usual latency, by asking one other replica for it. A slow read thus
    /// costs one more message and one more value. If that does not help before the resend interval ends, all replicas
    /// are asked. Returns true if it sent a request, or if it is too early for a resend.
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
            sometimes!(cx, "coordinator: a late value is requested from all replicas");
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
        sometimes!(cx, "coordinator: a late value is requested from a second replica");
        let pending = self.pending(request).expect("only a request in flight can send");
        let (round, within, key) = (pending.round(), pending.deadline.since(cx.instant()), pending.key.clone());
        let Phase::Query(query) = &mut pending.phase else {
            unreachable!("the caller has checked that the request is in its query phase")
        };
        query.instead = Some(other);
        let question = ReplicaRequest::Query { round, within, key, wanted: query.wanted, of_hints: false };
        cx.send(other, Body::Replica(question));
    }

    /// Restarts the query phase, asking every replica for the full response.
    pub(super) fn ask_everybody(&mut self, cx: &mut Context<'_>, request: RequestId, wanted: Wanted) {
        self.query(cx, request, wanted);
        // The request has already failed if too few replicas are still in sync.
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
                    // The replica has a record but sent only its summary, which does not answer this query.
                    return;
                }
                let again = query.reported.iter().any(|(home, _)| *home == from);
                sometimes!(cx, again, "coordinator: a replica responds twice");
                sometimes!(cx, !again && !summary.covers(&query.seen), "coordinator: a replica lags behind another");
                let newer = !query.reported.is_empty() && !query.seen.covers(&summary);
                sometimes!(cx, newer, "coordinator: a later response has a newer version");
                if query.add(from, summary, found) == Verdict::Reached {
                    self.query_done(cx, request);
                }
            }
            Phase::Linger { read, tally } => {
                let (late, answered) = (found.summary(), read.summary());
                sometimes!(
                    cx,
                    !answered.covers(&late),
                    "coordinator: a newer version is reported after the read was answered"
                );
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
                sometimes!(cx, "coordinator: a query response arrives after its phase");
            }
        }
    }

    /// Handles a query that has reached its quorum. It may still need to wait for a value or for more responses.
    fn query_done(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let (pace, most) = (self.pace, cx.shared.config.resend_interval);
        let pending = self.pending(request).expect("only a request in flight can finish a query");
        let Phase::Query(query) = &pending.phase else {
            unreachable!("the caller has checked that the request is in its query phase")
        };
        match &mut pending.goal {
            Goal::Write(Write { versions: Versions::Home, presented: Some(version), .. }) => {
                let is_heard_of = query.seen.covers(&Summary::of_event(*version));
                if !is_heard_of && query.tally.silent().next().is_some() {
                    // The replica that assigned the dot may not have responded yet.
                    return;
                }
            }
            Goal::Get { known: Some(known), is_behind, .. } if !query.seen.covers(known) => {
                // Other replicas may cover the context. If none does, the query is resent later.
                *is_behind = true;
                return sometimes!(cx, "coordinator: a quorum does not cover a read's causal context");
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
                // A summary is newer than the returned record, or no record was returned.
                sometimes!(cx, "coordinator: summaries differ and all replicas are asked for values");
                return self.ask_everybody(cx, request, Wanted::Record);
            }
            self.pace.took(took, most);
        }
        self.query_answered(cx, request);
    }

    /// Continues the request with the complete result of its query phase.
    fn query_answered(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight can finish a query");
        let Phase::Query(query) = &pending.phase else {
            unreachable!("the caller has checked that the request is in its query phase")
        };
        Self::notice_done(cx, pending, &query.tally, PhaseKind::Query, query.seen.clone());
        let newest = query.seen.newest();
        if let Goal::Write(Write { lasts: Lifetime::AsBefore, .. }) = &pending.goal {
            self.lasts_as_before(cx, request);
        }
        let pending = self.pending(request).expect("checked above");
        let Phase::Query(query) = &pending.phase else { unreachable!("checked above") };
        match &mut pending.goal {
            Goal::Expire { after } => {
                let after = *after;
                self.ends_anew(cx, request, after);
            }
            Goal::Write(write) => {
                let known = write.seen.newest();
                sometimes!(cx, newest < known, "coordinator: a writer's context is newer than the quorum's result");
                match write.versions {
                    Versions::Clock => return self.supersede(cx, request, newest),
                    Versions::Quorum | Versions::Head => {}
                    Versions::Home if write.presented.is_some() => {
                        let version = write.presented.expect("checked by the match guard");
                        return self.found_again(cx, request, version);
                    }
                    Versions::Home => {
                        if write.content == Content::Tombstone {
                            // A delete without a context removes everything that the query found.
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

    /// Writes the query's result back to the replicas that lack part of it, until a quorum has it. Replicas that
    /// already have it count as acks.
    fn write_back(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight can write back");
        let Phase::Query(query) = &pending.phase else { unreachable!("a write-back follows a query") };
        let (record, hints) = (query.record.clone(), query.tally.hints());
        let record = record.expect("replicas can only disagree if one of them has a record");
        sometimes!(cx, record.is_deleted(), "coordinator: a read writes back a tombstone");
        sometimes!(cx, !record.is_deleted(), "coordinator: a read writes back a value");
        // This is still the query's epoch: a change would have restarted the query.
        let holders: Vec<NodeId> = query.holders().collect();
        pending.hints = hints;
        let mut tally = Self::tally(cx, pending);
        for home in holders {
            tally.ack(home);
        }
        self.begin(cx, request, Phase::Store { tally, record, write_back: true });
    }

    fn answer_read(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight can be answered");
        let Phase::Query(query) = &pending.phase else {
            unreachable!("a read without write-back is answered from its query phase")
        };
        let record = query.record.clone();
        // A replica that responded late and lacks what its fallback holds still counts as substituted.
        let hints = query.tally.hints().max(query.tally.hints_among(query.holders()));
        let response = read_response(cx, record.as_ref(), pending.goal.shows_newest(), (&query.tally, hints));
        let is_home = |node: NodeId| query.tally.is_home(node);
        let lags =
            |(home, summary): &(NodeId, Summary)| (!summary.covers(&query.seen) && is_home(*home)).then_some(*home);
        let laggards: Vec<_> = query.reported.iter().filter_map(lags).collect();
        let tally = query.tally.clone();
        let found_deleted = response.outcome == Outcome::Missing && record.is_some();
        sometimes!(cx, found_deleted, "coordinator: a read finds a tombstone");
        self.answer(cx, request, response);
        match record {
            Some(record) => self.linger(cx, request, record, tally, &laggards),
            None => self.end(cx, request),
        }
    }

    /// Repairs the replicas known to lag, and keeps the request briefly to catch others that respond late.
    fn linger(&mut self, cx: &mut Context<'_>, request: RequestId, read: Record, tally: Tally, laggards: &[NodeId]) {
        for &home in laggards {
            self.repair_in_background(cx, request, home, read.clone());
        }
        let all_answered = tally.silent().next().is_none();
        sometimes!(cx, all_answered, "coordinator: all replicas responded before the read was answered");
        if all_answered || self.lingering >= LINGERING_MAX {
            return self.end(cx, request);
        }
        self.lingering += 1;
        let pending = self.pending(request).expect("only a request in flight can linger");
        pending.phase = Phase::Linger { read, tally };
        let until = cx.instant() + cx.shared.config.resend_interval;
        cx.shared.timers.set(CoordinatorTimer::Request(request), until);
    }

    /// Sends one repair and awaits no ack. If it is lost, the next read tries again.
    fn repair_in_background(&mut self, cx: &mut Context<'_>, request: RequestId, home: NodeId, record: Record) {
        if !self.budget.spend(cx.instant(), record.value_bytes()) {
            return;
        }
        cx.notice(CoordinatorNotice::RepairedInBackground);
        let pending = self.pending(request).expect("only a request in flight can repair");
        // Phases are numbered from 1, so the reply to phase 0 is ignored.
        let round = Round { request, phase: 0, epoch: pending.epoch };
        let (key, stamp, within) = (pending.key.clone(), StampRule::Existing, Duration::ZERO);
        let keep_for = Vec::new();
        cx.send(
            home,
            Body::Replica(ReplicaRequest::Store { round, within, key, record, stamp, keep_for, route: Route::Direct }),
        );
    }
}

/// Builds the client's response from the result of a read.
pub(super) fn read_response(
    cx: &mut Context<'_>,
    record: Option<&Record>,
    newest_only: bool,
    (tally, hints): (&Tally, u8),
) -> ClientResponse {
    // Most records have no TTL, and then the time is not needed.
    let at = if record.and_then(Record::ends).is_some() { cx.time() } else { Hlc::ZERO };
    let values = record.and_then(|record| record.values(at));
    let has_ended = values.is_none() && record.is_some_and(|record| !record.is_deleted());
    sometimes!(cx, has_ended, "coordinator: a read finds an expired value");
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
            // The replica may have received newer writes since its first response.
            Some(at) => self.reported[at].1 = summary,
            None => self.reported.push((from, summary)),
        }
        if let Found::Record(came) = found {
            self.record = Some(Record::joined(self.record.take(), came));
        }
        self.tally.ack(from)
    }

    /// Returns the responders whose summary covers the query's whole result.
    pub(super) fn holders(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.reported.iter().filter(|(_, summary)| summary.covers(&self.seen)).map(|&(home, _)| home)
    }
}

marks! {
    "coordinator: a replica responds twice",
    "coordinator: a replica lags behind another",
    "coordinator: a later response has a newer version",
    "coordinator: a newer version is reported after the read was answered",
    "coordinator: a read waits for the value",
    "coordinator: a late value is requested from a second replica",
    "coordinator: a late value is requested from all replicas",
    "coordinator: summaries differ and all replicas are asked for values",
    "coordinator: a read finds a tombstone",
    "coordinator: a read finds an expired value",
    "coordinator: a read writes back a tombstone",
    "coordinator: a read writes back a value",
    "coordinator: a quorum does not cover a read's causal context",
    "coordinator: a writer's context is newer than the quorum's result",
    "coordinator: a query response arrives after its phase",
    "coordinator: all replicas responded before the read was answered",
}
