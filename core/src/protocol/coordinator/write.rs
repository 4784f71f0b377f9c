//! Version assignment and the store phase.
//!
//! A register's version is the successor of the highest that a majority has reported, or of the local clock if that is
//! higher. An `lww` version comes from the local clock, which may be behind that of an earlier write. The
//! acknowledgements therefore serve as the query: if one of the quorum reports a newer version, the write takes a version
//! above all of them, and is stored once more. Where write quorums meet, the first phase has met every write that was
//! acknowledged before this one began, so the second phase always ends it.
//!
//! A retry keeps the version that it presents, because a client has been promised that both attempts count as one. If
//! that version is hidden, the outcome stays unknown.
//!
//! As soon as a store message has been sent the write may take effect, so its outcome is `Stored` or `Unknown`, never a
//! failure.

use super::pending::{PendingRequest, Purpose};
use super::{Coordinator, Phase, RequestKind, Write, admission, read};
use crate::cluster::quorum::Verdict;
use crate::io::effect::{ClientResponse, CoordinatorNotice, Notice, Outcome, PhaseKind, RequestRefusal, Unavailable};
use crate::io::message::{Replaced, TimestampRule};
use crate::io::timers::CoordinatorTimer;
use crate::state::clock_skew::Trust;
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::NodeId;
use crate::types::keyspace::Versions;
use crate::types::time::Duration;
use crate::types::version::{CausalContext, ClockAhead, Expiry, Hlc, Record, Summary, Version};

impl Coordinator {
    /// Chooses a version above `floor` and the GC floor, or waits for a timestamp lease that covers one or for the end of
    /// the restart hold.
    pub(super) fn choose_version(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, floor: Version) {
        if cx.shared.health.is_own_disk_faulty() && self.avoid_faulty_disk(cx, pending) {
            return;
        }
        let RequestKind::Write(Write { versions, .. }) = pending.kind else {
            unreachable!("only writes choose versions")
        };
        let gc_floor = pending.gc_floor(cx);
        let floor = floor.max(Version { hlc: gc_floor, ..Version::ABSENT });
        let actor = match versions {
            Versions::Clock | Versions::Quorum | Versions::Head => cx.actor(),
            Versions::Replica => {
                let need = pending.need.at_least();
                let Some(dot_actor) = self.dot_actor(cx, pending) else {
                    sometimes!(cx, "coordinator: a write is forwarded so that a replica assigns its dot");
                    return self.forward(cx, pending, Unavailable::TooManyRefusals { have: 0, need });
                };
                dot_actor
            }
        };
        // A register's version does not depend on the wall clock: a majority has just reported the highest one.
        if versions != Versions::Quorum && !self.check_clock(cx, pending, floor) {
            return;
        }
        let wall_clock = cx.wall_clock_for_timestamps();
        cx.renew_timestamps(wall_clock);
        let preview = cx.shared.timestamps.preview(wall_clock);
        let (earliest, forward_at) = match pending.phase {
            // The clock may have been set back meanwhile.
            Phase::AwaitLease { earliest, forward_at, .. } => (earliest.min(preview), forward_at),
            // A delegate gets the second half of the time.
            _ => (preview, cx.instant() + Duration::from_micros(pending.deadline.since(cx.instant()).as_micros() / 2)),
        };
        let chosen = cx.shared.timestamps.next_version(actor, wall_clock, earliest, floor.hlc);
        match chosen {
            Some(version) => {
                assert!(version > floor, "a new version must be above everything that its writer has seen");
                let is_direct_successor = version.hlc == floor.hlc.successor() && !floor.is_absent();
                sometimes!(cx, is_direct_successor, "coordinator: a version directly follows one from a faster clock");
                cx.trace_request(|| CoordinatorNotice::Chosen {
                    request: pending.request,
                    key: pending.key.clone(),
                    version,
                });
                if let RequestKind::Write(write @ Write { future_bound: Some(_), .. }) = &mut pending.kind {
                    write.future_bound =
                        Some(Hlc::of_wall_clock(wall_clock).later_by(cx.shared.config.clock_drift_max));
                    if (write.has_queried || floor.hlc == gc_floor) && is_direct_successor {
                        // The successor of a future version is in the future too, so replicas must not check it against
                        // their clocks.
                        write.timestamp_rule = TimestampRule::Existing;
                    }
                }
                match versions {
                    Versions::Replica => self.assign_dot(cx, pending, version),
                    Versions::Clock | Versions::Quorum | Versions::Head => self.store_chosen(cx, pending, version),
                }
            }
            None => {
                sometimes!(cx, "coordinator: a write waits for a timestamp lease");
                self.await_timestamp(pending, Phase::AwaitLease { floor, earliest, forward_at });
            }
        }
    }

    /// Returns whether the local wall clock may timestamp a new write now. If not, the write has been queued, forwarded
    /// or failed, with nothing stored.
    fn check_clock(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, floor: Version) -> bool {
        let deadline = pending.deadline;
        let at = match (cx.wall_clock_trust(), cx.shared.timestamps.held_until(cx.instant())) {
            (Trust::Untrusted(ahead_micros), _) => {
                self.avoid_untrusted_clock(cx, pending, Unavailable::ClockDoubted { ahead_micros });
                return false;
            }
            (Trust::AwaitingPeers { until }, _) => {
                sometimes!(cx, "coordinator: a write waits for clock readings from a majority");
                until
            }
            (Trust::Trusted, Some(at)) if at >= deadline => {
                sometimes!(cx, "coordinator: the restart hold outlasts a write's deadline");
                self.forward(cx, pending, Unavailable::Starting);
                return false;
            }
            (Trust::Trusted, Some(at)) => {
                sometimes!(cx, "coordinator: a write waits for the restart hold to end");
                at
            }
            (Trust::Trusted, None) => return true,
        };
        cx.shared.timers.set(CoordinatorTimer::Wall, at);
        self.await_timestamp(pending, Phase::AwaitTimestamp { floor });
        false
    }

    /// Continues an `lww` write once a quorum has reported its versions. The write supersedes the highest known one.
    pub(super) fn supersede_reported(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, reported: Version) {
        let key = pending.key.clone();
        let highest = self.future_versions.get(&key).map_or(reported, |recorded| recorded.max(reported));
        let bound = Hlc::of_wall_clock(cx.now.wall).later_by(cx.shared.config.clock_drift_max);
        if highest.hlc <= bound {
            self.future_versions.forget(&key);
        }
        let gc_floor = pending.gc_floor(cx);
        let RequestKind::Write(write) = &mut pending.kind else { unreachable!("only writes supersede a version") };
        let claimed = write.presented.unwrap_or(write.seen.newest());
        if claimed.hlc > bound.max(gc_floor) && claimed > highest {
            sometimes!(cx, "coordinator: a client presents a future version that the quorum does not have");
            let by_micros = claimed.hlc.ahead_of(cx.now.wall).as_micros();
            cx.notice(Notice::ClockRefused { peer: cx.shared.me, by_micros });
            let presented = write.presented;
            let refusal = Outcome::Refused(RequestRefusal::VersionAhead { by_micros });
            self.answer(cx, pending, admission::rejection(refusal, presented));
            return self.finish(cx, pending);
        }
        if let Some(version) = write.presented {
            write.timestamp_rule = TimestampRule::Existing;
            return self.store_chosen(cx, pending, version);
        }
        write.has_queried = true;
        let floor = highest.max(write.seen.newest());
        self.choose_version(cx, pending, floor);
    }

    /// Records a future version that a replica holds, if the key's versions are ordered by clocks.
    pub(super) fn record_future_version(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut PendingRequest,
        version: Version,
    ) {
        let key = pending.key.clone();
        let location = cx.shared.cluster.locate(&key);
        if location.is_some_and(|location| location.keyspace.rules().versions == Versions::Clock) {
            sometimes!(cx, "coordinator: a replica holds a future version");
            self.future_versions.record(&key, version, &cx.shared.config.limits);
        }
    }

    fn await_timestamp(&mut self, pending: &mut PendingRequest, phase: Phase) {
        pending.phase = phase;
        self.awaiting_timestamp.push(pending.request);
    }

    /// Retries the writes that wait for a timestamp, after a lease write has completed or the clock's state has
    /// changed. If the lease write failed, they are forwarded.
    pub(crate) fn retry_waiting_writes(&mut self, cx: &mut Context<'_>, durable: bool) {
        for request in core::mem::take(&mut self.awaiting_timestamp) {
            self.with_request(request, |this, pending| this.retry_waiting_write(cx, pending, durable))
                .expect("a finished request is removed from the wait list");
        }
    }

    fn retry_waiting_write(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, durable: bool) {
        let (Phase::AwaitTimestamp { floor } | Phase::AwaitLease { floor, .. }) = pending.phase else {
            unreachable!("a request in the wait list is waiting for a timestamp")
        };
        if durable {
            sometimes!(cx, "coordinator: a write resumes after waiting for a timestamp");
            self.choose_version(cx, pending, floor);
        } else {
            let need = pending.need.at_least();
            self.forward(cx, pending, Unavailable::TooManyRefusals { have: 0, need });
        }
    }

    /// Starts the store phase of a write whose version has been chosen.
    pub(super) fn store_chosen(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, version: Version) {
        let RequestKind::Write(write) = &pending.kind else { unreachable!("only writes choose versions") };
        if write.versions == Versions::Replica {
            return self.begin_retry_lookup(cx, pending, version);
        }
        let content = write.content.clone();
        let lifetime = write.lifetime;
        let expiry =
            Self::expiry_time(cx, lifetime).map(|expires_at| Expiry { said: version.hlc, ends: Some(expires_at) });
        let record = Record::versioned(version, content).with_expiry(expiry);
        if record.is_deleted() {
            sometimes!(cx, "coordinator: a tombstone is stored");
        }
        if let Some(id) = &pending.id
            && (write.presented.is_some() || !pending.kind.may_be_hidden())
        {
            self.operations.set_version(id, version);
        }
        self.store_or_verify(cx, pending, record, false);
    }

    /// Starts a `Command::PutAt`, unless its version is too old to be stored.
    pub(super) fn begin_put_at(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, version: Version) {
        let floor = Version { hlc: pending.gc_floor(cx), ..Version::ABSENT };
        if version.hlc <= floor.hlc {
            self.answer(cx, pending, ClientResponse::of(Outcome::Unmet { held: None }, floor));
            return self.finish(cx, pending);
        }

        let RequestKind::Write(write) = &mut pending.kind else { unreachable!("the caller has checked the kind") };
        write.timestamp_rule = TimestampRule::Existing;
        self.store_chosen(cx, pending, version);
    }

    pub(super) fn on_store_ack(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut PendingRequest,
        from: NodeId,
        stored: &Summary,
        replaced: Option<&Replaced>,
    ) {
        let (tally, record) = match &mut pending.phase {
            Phase::Store { tally, record, .. } => (tally, record),
            Phase::AwaitLateAcks { .. } => return self.on_late_response(cx, pending, from, Some(stored)),
            _ => return,
        };
        let sent = record.summary();
        if !stored.covers(&sent) {
            // The replica's summary does not cover the write, so this is not an acknowledgement.
            return;
        }
        let verdict = tally.ack(from);

        if let RequestKind::Write(Write { purpose: Purpose::Removal(removal), versions, .. }) = &mut pending.kind
            // The replica that has assigned the dot has voted then.
            && !(*versions == Versions::Replica && from == cx.shared.me)
        {
            removal.on_stored(from, replaced, *stored == sent);
        }
        if stored.newest() > sent.newest() {
            sometimes!(cx, "coordinator: a replica with a newer record acks a write");
            self.on_newer_version(cx, pending, stored.newest());
        }
        if verdict == Verdict::Reached {
            self.on_store_quorum(cx, pending);
        }
    }

    /// Records that a replica holds a version above the one being stored.
    fn on_newer_version(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, newer: Version) {
        let RequestKind::Write(write @ Write { versions: Versions::Clock, .. }) = &mut pending.kind else { return };
        write.seen.join(&newer.into());

        if newer.hlc > Hlc::of_wall_clock(cx.wall_clock_for_timestamps()).later_by(cx.shared.config.clock_drift_max) {
            write.superseded = Some(ClockAhead { by_micros: newer.hlc.ahead_of(cx.now.wall).as_micros() });
            self.record_future_version(cx, pending, newer);
        }
    }

    /// Continues a request whose store phase has reached its quorum.
    pub(super) fn on_store_quorum(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let Phase::Store { tally, record, write_back } = &pending.phase else {
            unreachable!("the request is in its store phase")
        };
        if *write_back {
            sometimes!(cx, "coordinator: a write-back completes");
            let hints = tally.hints().max(pending.hints);
            let response = read::read_response(cx, Some(record), pending.kind.is_newest_only(), (tally, hints));
            cx.shared.restart.on_write();
            Self::emit_phase_done(cx, pending, tally, PhaseKind::WriteBack, &record.summary());
            self.answer(cx, pending, response);
            return self.finish(cx, pending);
        }

        let may_be_hidden = pending.kind.may_be_hidden();
        if let RequestKind::Write(write) = &mut pending.kind {
            let version = record.summary().newest();
            match write.purpose {
                Purpose::Plain if may_be_hidden && write.seen.newest() > version => {
                    write.sent = Some(version);
                    pending.hints = tally.hints();
                    return self.on_hidden(cx, pending);
                }
                Purpose::Removal(_) => {
                    write.sent = Some(version);
                    return self.on_removal_stored(cx, pending, true);
                }
                Purpose::Plain | Purpose::PutAt(_) => {}
            }
        }
        let response = Self::write_response(pending, Outcome::Stored);
        self.acknowledge(cx, pending, response);
    }

    /// Continues an `lww` write whose quorum has reported a newer version, which may have been acknowledged before it.
    fn on_hidden(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let RequestKind::Write(write) = &mut pending.kind else { unreachable!("only a write can be hidden") };
        let newest = write.seen.newest();
        if write.presented.is_none() {
            sometimes!(cx, "coordinator: a hidden write takes a second version");
            write.superseded = None;
            return self.supersede_reported(cx, pending, newest);
        }

        // The response has no version to retry with, because no retry with it can succeed.
        sometimes!(cx, "coordinator: a retry is hidden by a newer version");
        write.superseded = Some(ClockAhead { by_micros: newest.hlc.ahead_of(cx.now.wall).as_micros() });
        let response = Self::write_response(pending, Outcome::Unknown);
        self.answer(
            cx,
            pending,
            ClientResponse { version: Version::ABSENT, context: CausalContext::EMPTY, ..response },
        );
        self.finish_with_hints(cx, pending);
    }

    /// Returns the response to a write whose store phase has reached its quorum.
    #[inline]
    pub(super) fn write_response(pending: &PendingRequest, outcome: Outcome) -> ClientResponse {
        let Phase::Store { tally, record, .. } = &pending.phase else {
            unreachable!("the request is in its store phase")
        };
        let (version, seen) = pending.kind.stored_version(record.summary());
        let version = match &pending.kind {
            RequestKind::Write(Write { purpose: Purpose::PutAt(_), seen, .. }) => version.max(seen.newest()),
            RequestKind::Write(_) | RequestKind::Get { .. } | RequestKind::Expire { .. } => version,
        };
        ClientResponse {
            context: CausalContext::of(seen),
            acks: tally.acks(),
            // A fallback replica that has stood in earlier may have hidden a newer version.
            hints: tally.hints().max(pending.hints),
            superseded: pending.kind.superseded(),
            ..ClientResponse::of(outcome, version)
        }
    }

    /// Answers a write that is on its quorum, and waits for the other replicas.
    #[inline]
    pub(super) fn acknowledge(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, response: ClientResponse) {
        let Phase::Store { tally, record, .. } = &pending.phase else {
            unreachable!("the request is in its store phase")
        };
        let sent = record.summary();
        cx.shared.restart.on_write();
        Self::emit_phase_done(cx, pending, tally, PhaseKind::Store, &sent);
        self.answer(cx, pending, response);
        self.await_late_acks(cx, pending, sent);
    }
}
