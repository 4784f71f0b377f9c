//! The query phase, and the completion of reads: hedging, write-back and background read repair.
//!
//! A read returns the join of the replicas' records. It answers immediately only if a read quorum already has that
//! whole result, since every later quorum read then intersects those replicas. Otherwise the result is first written
//! back until a quorum has it. Without the write-back, two successive reads could return a new value and then an old
//! one.

use super::pending::PendingRequest;
use super::resends::is_remote;
use super::resends::reply_timeout;
use super::{Coordinator, Phase, Query, RequestKind, Write};
use crate::cluster::quorum::{Tally, Verdict};
use crate::io::effect::{ClientResponse, CoordinatorNotice, Outcome, PhaseKind};
use crate::io::input::Lifetime;
use crate::io::message::{Body, Found, HintTargets, QueryDetail, ReplicaRequest, Round, Route, TimestampRule};
use crate::io::timers::CoordinatorTimer;
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::NodeId;
use crate::types::keyspace::Versions;
use crate::types::limits::Limit;
use crate::types::time::{Duration, Instant};
use crate::types::version::{CausalContext, Content, Hlc, Record, Summary};
use alloc::vec::Vec;
use smallvec::SmallVec;

impl Coordinator {
    /// Starts a query phase that asks all replicas for the same kind of response.
    pub(super) fn begin_query(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, wanted: QueryDetail) {
        let tally = Self::new_tally(cx, pending);
        self.begin_phase(cx, pending, Phase::Query(Query::new(tally, wanted, cx.instant())));
    }

    /// Starts a read. The nearest replica returns the record and the others return summaries, which usually match it.
    pub(super) fn begin_read(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, needs_values: bool) {
        let tally = Self::new_tally(cx, pending);
        let spares = self.partial_reads.choose_spares(cx, pending, &tally);
        let asked = || tally.unanswered_among(!spares).map(|target| target.node);
        let distance = |node: &NodeId| (!cx.shared.health.is_reachable(*node), is_remote(cx, *node));
        let nearest = asked().find(|node| *node == cx.shared.me).or_else(|| asked().min_by_key(distance));
        let value_source = nearest.filter(|_| tally.targets().len() > 1);

        let wanted = if needs_values { QueryDetail::Record } else { QueryDetail::Metadata };
        let query = Query { value_source, spares, ..Query::new(tally, wanted, cx.instant()) };
        self.begin_phase(cx, pending, Phase::Query(query));
        // The request has already failed if too few replicas are in sync.
        if pending.is_finished() {
            return;
        }

        let hedge_delay = self.hedging.p95(cx.shared.config.resend_interval);
        let delay = match value_source {
            None => pending.resend_interval(cx),
            Some(_) if spares == 0 => hedge_delay,
            // The spares need time even within a short timeout.
            Some(_) => hedge_delay.min(Duration::from_micros(pending.deadline.since(cx.instant()).as_micros() / 4)),
        };
        pending.set_timer(cx, cx.instant() + delay);
    }

    /// Hedges a read whose value is later than the usual latency, by asking one other replica for it. A slow read thus
    /// costs one more message and one more value. If that does not help before the resend interval ends, all replicas
    /// are asked. Returns true if it sent a request, or if it is too early for a resend.
    pub(super) fn hedge(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) -> bool {
        let resend = pending.resend_interval(cx);
        let Phase::Query(query) = &pending.phase else { return false };
        let resend_at = query.sent_at + resend;
        if query.tally.verdict() == Verdict::Reached {
            let other = query
                .up_to_date_nodes()
                .find(|&replica| Some(replica) != query.value_source && query.tally.is_replica(replica));
            if let Some(other) = other.filter(|_| cx.instant() < resend_at && query.hedge_target.is_none()) {
                self.send_hedge(cx, pending, other);
                pending.set_timer(cx, resend_at);
                return true;
            }
            sometimes!(cx, "coordinator: a late value is requested from all replicas");
            let wanted = query.wanted;
            self.hedging.record(resend, resend);
            self.requery_all(cx, pending, wanted);
            return true;
        }
        if query.spares != 0 {
            self.ask_spares(cx, pending);
            // A resend that is due now would blame the spares too.
            pending.set_timer(cx, if cx.instant() < resend_at { resend_at } else { cx.instant() + resend });
            return true;
        }

        let is_early = query.value_source.is_some() && cx.instant() < resend_at;
        if is_early {
            pending.set_timer(cx, resend_at);
        }
        is_early
    }

    fn send_hedge(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, other: NodeId) {
        sometimes!(cx, "coordinator: a late value is requested from a second replica");
        let round = pending.round();
        let within = pending.deadline.since(cx.instant());
        let key = pending.key.clone();
        let Phase::Query(query) = &mut pending.phase else {
            unreachable!("the caller has checked that the request is in its query phase")
        };
        query.hedge_target = Some(other);
        let message = ReplicaRequest::Query { round, within, key, wanted: query.wanted, of_hints: false };
        cx.send(other, Body::Replica(message));
    }

    /// Restarts the query phase, asking every replica for the full response.
    pub(super) fn requery_all(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, wanted: QueryDetail) {
        self.begin_query(cx, pending, wanted);
        // The request has already failed if too few replicas are still in sync.
        if !pending.is_finished() {
            self.arm_timer(cx, pending);
        }
    }

    pub(super) fn on_found(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, from: NodeId, found: &Found) {
        match &mut pending.phase {
            Phase::Query(query) => {
                let summary = found.summary();
                let must_return_record = query.wanted != QueryDetail::Summary
                    && query.value_source.is_none_or(|value_source| value_source == from);
                if must_return_record && matches!(found, Found::Summary(_)) && !summary.is_absent() {
                    // The replica has a record but sent only its summary, which does not answer this query.
                    return;
                }
                self.partial_reads.on_reply(cx, query, from);
                if cx.effects.traces_requests() {
                    query.record_coverage(cx, from, &summary);
                }
                if let Found::Record(record) = found
                    && (pending.is_sloppy || pending.unverified.is_some())
                    && query.tally.is_replica(from)
                {
                    query.from_replicas.extend(record.value_versions());
                }
                if query.add(from, summary, found) == Verdict::Reached {
                    self.on_query_quorum(cx, pending);
                }
            }
            Phase::AwaitLateReads { read, tally } => {
                let late = found.summary();
                let answered = read.summary();
                sometimes!(
                    cx,
                    !answered.covers(&late),
                    "coordinator: a newer version is reported after the read was answered"
                );
                let lagging = (!late.covers(&answered) && tally.is_replica(from)).then(|| read.clone());
                tally.ack(from);
                let all_answered = tally.unanswered().next().is_none();
                if let Some(record) = lagging {
                    self.repair_in_background(cx, pending, from, record);
                }
                if all_answered {
                    self.finish(cx, pending);
                }
            }
            _ => {
                sometimes!(cx, "coordinator: a query response arrives after its phase");
            }
        }
    }

    /// Handles a query that has reached its quorum. It may still need to wait for a value or for more responses.
    fn on_query_quorum(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let estimator = self.hedging;
        let max_wait = cx.shared.config.resend_interval;
        let Phase::Query(query) = &pending.phase else {
            unreachable!("the caller has checked that the request is in its query phase")
        };
        if pending.unverified.is_some() {
            return self.on_verification_quorum(cx, pending);
        }
        let gc_floor = || cx.shared.cluster.gc_floor(pending.group, pending.partition);
        match &mut pending.kind {
            RequestKind::Write(Write { versions: Versions::Replica, presented: Some(version), .. }) => {
                let is_found = query.seen.covers(&Summary::of_event(*version));
                if !is_found && query.tally.unanswered().next().is_some() {
                    // The replica that assigned the dot may not have responded yet.
                    return;
                }
            }
            RequestKind::Get { client_context: Some(client_context), is_behind, .. }
                if !query.seen.covers(client_context)
                    && !query.may_lack_purged(client_context, gc_floor(), pending.is_sloppy) =>
            {
                // Other replicas may cover the context. If none does, the query is resent later.
                *is_behind = true;
                return sometimes!(cx, "coordinator: a quorum does not cover a read's causal context");
            }
            RequestKind::Get { .. } | RequestKind::Expire { .. } | RequestKind::Write(_) => {}
        }
        if let Some(value_source) = query.value_source {
            let elapsed = cx.instant().since(query.sent_at);
            if !query.record.as_ref().map_or(Summary::ABSENT, Record::summary).covers(&query.seen) {
                let timeout = match query.hedge_target {
                    Some(_) if query.record.is_none() => max_wait,
                    Some(_) | None => estimator.p95(max_wait),
                };
                if query.tally.unanswered().any(|target| target.node == value_source) && elapsed < timeout {
                    return sometimes!(cx, "coordinator: a read waits for the value");
                }
                // A summary is newer than the returned record, or no record was returned.
                sometimes!(cx, "coordinator: summaries differ and all replicas are asked for values");
                let wanted = query.wanted;
                return self.requery_all(cx, pending, wanted);
            }
            self.hedging.record(elapsed, max_wait);
        }
        self.on_query_complete(cx, pending);
    }

    /// Continues the request with the complete result of its query phase.
    fn on_query_complete(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let Phase::Query(query) = &pending.phase else {
            unreachable!("the caller has checked that the request is in its query phase")
        };
        Self::emit_phase_done(cx, pending, &query.tally, PhaseKind::Query, &query.seen);
        let newest = query.seen.newest();
        if let RequestKind::Write(Write { lifetime: Lifetime::AsBefore, .. }) = &pending.kind {
            self.inherit_lifetime(cx, pending);
        }
        if pending.removal().is_some() && !self.on_removal_queried(cx, pending) {
            return;
        }
        let Phase::Query(query) = &pending.phase else { unreachable!("checked above") };
        match &mut pending.kind {
            RequestKind::Expire { after } => {
                let after = *after;
                self.update_expiry(cx, pending, after);
            }
            RequestKind::Write(write) => {
                let client_version = write.seen.newest();
                sometimes!(
                    cx,
                    newest < client_version,
                    "coordinator: a writer's context is newer than the quorum's result"
                );
                match write.versions {
                    Versions::Clock => {
                        pending.hints = query.tally.hints();
                        return self.supersede_reported(cx, pending, newest);
                    }
                    Versions::Quorum | Versions::Head => {}
                    Versions::Replica if write.presented.is_some() => {
                        let version = write.presented.expect("checked by the match guard");
                        return self.on_retry_lookup_done(cx, pending, version);
                    }
                    Versions::Replica => {
                        if write.content == Content::Tombstone {
                            // A delete without a context removes everything that the query found.
                            write.seen = query.seen.clone();
                        }
                        write.has_queried = true;
                    }
                }
                self.choose_version(cx, pending, newest.max(client_version));
            }
            RequestKind::Get { blocking_repair, .. } => {
                let is_on_quorum = query.tally.is_met_by(query.up_to_date_nodes());
                let may_lack_values = query.may_lack_values();
                let blocking_repair = *blocking_repair && pending.may_store_result(cx);
                if newest.hlc > Hlc::of_wall_clock(cx.now.wall).later_by(cx.shared.config.clock_drift_max) {
                    self.record_future_version(cx, pending, newest);
                }
                if is_on_quorum || !blocking_repair {
                    self.answer_read(cx, pending);
                } else if may_lack_values {
                    self.requery_all(cx, pending, QueryDetail::Record);
                } else {
                    self.write_back(cx, pending);
                }
            }
        }
    }

    /// Writes the query's result back to the replicas that lack part of it, until a quorum has it. Replicas that
    /// already have it count as acks.
    fn write_back(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let Phase::Query(query) = &pending.phase else { unreachable!("a write-back follows a query") };
        let record = query.record.clone();
        let hints = query.tally.hints();
        let record = record.expect("replicas can only disagree if one of them has a record");
        sometimes!(cx, record.is_deleted(), "coordinator: a read writes back a tombstone");
        sometimes!(cx, !record.is_deleted(), "coordinator: a read writes back a value");
        // This is still the query's epoch: a change would have restarted the query.
        let up_to_date: Vec<NodeId> = query.up_to_date_nodes().collect();
        pending.hints = hints;
        let mut tally = Self::new_tally(cx, pending);
        for replica in up_to_date {
            tally.ack(replica);
        }
        self.begin_phase(cx, pending, Phase::Store { tally, record, write_back: true });
    }

    fn answer_read(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let Phase::Query(query) = &pending.phase else {
            unreachable!("a read without write-back is answered from its query phase")
        };
        let record = &query.record;
        // A replica that responded late and lacks what its fallback holds still counts as substituted.
        let hints = query.tally.hints().max(query.tally.hints_among(query.up_to_date_nodes()));
        let response = read_response(cx, record.as_ref(), pending.kind.is_newest_only(), (&query.tally, hints));
        let is_replica = |node: NodeId| query.tally.is_replica(node);
        let lagging_replica = |(replica, summary): &(NodeId, Summary)| {
            (!summary.covers(&query.seen) && is_replica(*replica)).then_some(*replica)
        };
        let laggards: Vec<_> = query.reported.iter().filter_map(lagging_replica).collect();

        let found_deleted = response.outcome == Outcome::Missing && record.is_some();
        sometimes!(cx, found_deleted, "coordinator: a read finds a tombstone");
        let may_repair = record.is_some() && pending.may_store_result(cx) && !query.may_lack_values();
        // The spares are not worth asking if all others have answered alike. During a move, one may still be missing.
        let has_all_answers = query.tally.unanswered_among(!query.spares).next().is_none();
        let is_settled = query.spares != 0 && has_all_answers && laggards.is_empty();

        self.answer(cx, pending, response);
        if may_repair && !is_settled {
            self.linger(cx, pending, &laggards);
        } else {
            self.finish(cx, pending);
        }
    }

    /// Repairs the replicas known to lag, and keeps the request briefly to catch others that respond late.
    fn linger(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, laggards: &[NodeId]) {
        self.ask_spares(cx, pending);
        let Phase::Query(Query { record: Some(read), tally, .. }) = &pending.phase else {
            unreachable!("only a query that has found a record lingers")
        };
        for &replica in laggards {
            self.repair_in_background(cx, pending, replica, read.clone());
        }
        let all_answered = tally.unanswered().next().is_none();
        sometimes!(cx, all_answered, "coordinator: all replicas responded before the read was answered");
        if all_answered || cx.shared.config.limits.is_reached(Limit::LingeringReads, self.lingering) {
            return self.finish(cx, pending);
        }
        self.lingering += 1;
        let until = cx.instant() + reply_timeout(cx, tally.missing(), 0);
        pending.phase = Phase::AwaitLateReads { read: read.clone(), tally: tally.clone() };
        cx.shared.timers.set(CoordinatorTimer::Request(pending.request), until);
    }

    /// Sends one repair and awaits no ack. If it is lost, the next read tries again.
    fn repair_in_background(
        &mut self,
        cx: &mut Context<'_>,
        pending: &PendingRequest,
        replica: NodeId,
        record: Record,
    ) {
        if !self.repair_budget.try_spend(cx.instant(), record.value_bytes(), &cx.shared.config.limits) {
            return;
        }
        cx.notice(CoordinatorNotice::RepairedInBackground);
        // Phases are numbered from 1, so the reply to phase 0 is ignored.
        let round = Round { request: pending.request, phase: 0, epoch: pending.epoch };
        let key = pending.key.clone();
        let timestamp = TimestampRule::Existing;
        let within = Duration::ZERO;
        let keep_for = HintTargets::NONE;
        cx.send(
            replica,
            Body::Replica(ReplicaRequest::Store {
                round,
                within,
                key,
                record,
                stamp: timestamp,
                keep_for,
                route: Route::Direct,
            }),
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
    let now = if record.and_then(Record::earliest_expiry).is_some() { cx.ttl_now() } else { Hlc::ZERO };
    let values = record.and_then(|record| record.values(now));
    let has_expired = values.is_none() && record.is_some_and(|record| !record.is_deleted());
    sometimes!(cx, has_expired, "coordinator: a read finds an expired value");
    let seen = record.map_or(Summary::ABSENT, Record::summary);
    let version = seen.newest();
    let newest_context = record.filter(|_| newest_only).and_then(|record| record.context_of_newest_value(now));
    let context = CausalContext::of(newest_context.unwrap_or(seen));
    let ttl = record.and_then(|record| record.newest_value_expiry(now)).map(|expires_at| expires_at.ttl_at(now));
    let has_siblings = values.as_ref().is_some_and(|values| values.count() > 1);
    let ttl_max =
        record.filter(|_| has_siblings).and_then(Record::last_expiry).map(|expires_at| expires_at.ttl_at(now));
    let outcome = values.map_or(Outcome::Missing, Outcome::Values);
    let mut via = Vec::with_capacity(tally.targets().len());
    via.extend(tally.acked());
    ClientResponse { outcome, version, context, acks: via.len() as u8, via, hints, superseded: None, ttl, ttl_max }
}

impl Query {
    /// Creates a query that asks every target for the same kind of response.
    pub(super) fn new(tally: Tally, wanted: QueryDetail, sent_at: Instant) -> Self {
        Self {
            tally,
            wanted,
            value_source: None,
            hedge_target: None,
            sent_at,
            seen: Summary::ABSENT,
            record: None,
            reported: SmallVec::new(),
            from_replicas: Vec::new(),
            spares: 0,
            has_asked_spares: false,
        }
    }

    fn record_coverage(&self, cx: &mut Context<'_>, from: NodeId, summary: &Summary) {
        let is_duplicate = self.reported.iter().any(|(replica, _)| *replica == from);
        let is_newer = !self.reported.is_empty() && !self.seen.covers(summary);

        sometimes!(cx, is_duplicate, "coordinator: a replica responds twice");
        sometimes!(cx, !is_duplicate && !summary.covers(&self.seen), "coordinator: a replica lags behind another");
        sometimes!(cx, is_newer, "coordinator: a later response has a newer version");
    }

    /// Returns whether a replica may have left out a value. Such a result must not be stored.
    fn may_lack_values(&self) -> bool {
        self.wanted == QueryDetail::Metadata && self.record.as_ref().is_some_and(Record::has_empty_value)
    }

    fn add(&mut self, from: NodeId, summary: Summary, found: &Found) -> Verdict {
        let existing = self.reported.iter().position(|(replica, _)| *replica == from);
        let is_hedge_response = self.hedge_target == Some(from) && matches!(found, Found::Record(_));
        if existing.is_some() && !is_hedge_response {
            return self.tally.verdict();
        }
        self.seen.join(&summary);
        match existing {
            // The replica may have received newer writes since its first response.
            Some(at) => self.reported[at].1 = summary,
            None => self.reported.push((from, summary)),
        }
        if let Found::Record(incoming) = found {
            self.record = Some(Record::joined(self.record.take(), incoming.clone()));
        }
        self.tally.ack(from)
    }

    /// Returns the responders whose summary covers the query's whole result.
    pub(super) fn up_to_date_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.reported.iter().filter(|(_, summary)| summary.covers(&self.seen)).map(|&(replica, _)| replica)
    }
}
