//! Choosing a version, and the store phase.
//!
//! A version is chosen once. For `lww` it comes from our clock; for a register it is the successor of the highest tag
//! that a majority reported, or of our clock if that is higher. From the moment a store message leaves, the write may
//! happen: it ends as `Stored` or `Unknown`, never as failed.

use super::{Coordinator, Goal, Phase, Write, admission, read};
use crate::cluster::quorum::Verdict;
use crate::io::effect::{ClientResponse, CoordinatorNotice, Notice, Outcome, PhaseKind, RequestRefusal, Unavailable};
use crate::io::message::StampRule;
use crate::io::timers::CoordinatorTimer;
use crate::state::clock_skew::Trust;
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{NodeId, RequestId};
use crate::types::keyspace::Versions;
use crate::types::version::{CausalContext, ClockAhead, Expiry, Hlc, Record, Summary, Version};

impl Coordinator {
    /// Chooses a version above `floor`, or waits: for a lease that covers one, or for the wall of a restarted node.
    pub(super) fn choose(&mut self, cx: &mut Context<'_>, request: RequestId, floor: Version) {
        let pending = self.pending(request).expect("only a request in flight chooses");
        let Goal::Write(Write { versions, .. }) = pending.goal else { unreachable!("only writes choose versions") };
        let actor = match versions {
            Versions::Clock | Versions::Quorum | Versions::Head => cx.actor(),
            Versions::Home => {
                let need = pending.need.at_least();
                let Some(minter) = self.minter(cx, request) else {
                    sometimes!(cx, "coordinator: a home has to mint this write");
                    return self.forward(cx, request, Unavailable::TooManyRefusals { have: 0, need });
                };
                minter
            }
        };
        // A register's tag needs no wall: a majority has just told the highest one.
        if versions != Versions::Quorum && !self.may_stamp(cx, request, floor) {
            return;
        }
        let wall = cx.stamping_wall();
        cx.renew_stamps(wall);
        let chosen = cx.shared.stamps.version(actor, wall, floor.hlc);
        match chosen {
            Some(version) => {
                assert!(version > floor, "a new version is above everything its writer has seen");
                let right_above = version.hlc == floor.hlc.successor() && !floor.is_absent();
                sometimes!(cx, right_above, "coordinator: a version right above one from a faster clock");
                let pending = self.pending(request).expect("only a request in flight chooses");
                cx.account(|| CoordinatorNotice::Chosen { request, key: pending.key.clone(), version });
                if let Goal::Write(write @ Write { bound: Some(_), .. }) = &mut pending.goal {
                    write.bound = Some(Hlc::of_wall(wall).later_by(cx.shared.config.clock_drift_max));
                    if write.has_asked && right_above {
                        // Who takes the place of a version that runs ahead runs ahead as well.
                        write.stamp = StampRule::Existing;
                    }
                }
                match versions {
                    Versions::Home => self.mint(cx, request, version),
                    Versions::Clock | Versions::Quorum | Versions::Head => self.store_chosen(cx, request, version),
                }
            }
            None => {
                sometimes!(cx, "coordinator: a write waits for a lease");
                self.await_stamp(request, floor);
            }
        }
    }

    /// Whether this node's wall may stamp a new write now. If not, the write waits, or ends before anything was stored.
    fn may_stamp(&mut self, cx: &mut Context<'_>, request: RequestId, floor: Version) -> bool {
        let deadline = self.pending(request).expect("only a request in flight is stamped").deadline;
        let at = match (cx.trust(), cx.shared.stamps.held_until(cx.instant())) {
            (Trust::Doubted(ahead_micros), _) => {
                sometimes!(cx, "coordinator: a write is refused, since this node's wall is in doubt");
                self.fail(cx, request, Unavailable::ClockDoubted { ahead_micros });
                return false;
            }
            (Trust::Unheard { until }, _) => {
                sometimes!(cx, "coordinator: a write waits until a majority has told its walls");
                until
            }
            (Trust::Trusted, Some(at)) if at >= deadline => {
                sometimes!(cx, "coordinator: a write cannot wait for the wall");
                self.forward(cx, request, Unavailable::Starting);
                return false;
            }
            (Trust::Trusted, Some(at)) => {
                sometimes!(cx, "coordinator: a write waits for the wall after a restart");
                at
            }
            (Trust::Trusted, None) => return true,
        };
        cx.shared.timers.set(CoordinatorTimer::Wall, at);
        self.await_stamp(request, floor);
        false
    }

    /// A quorum has told what it holds of a key of which some version runs ahead of our clock, or is said to: the new
    /// write takes the place of the highest.
    pub(super) fn supersede(&mut self, cx: &mut Context<'_>, request: RequestId, reported: Version) {
        let key = self.pending(request).expect("only a request in flight writes").key.clone();
        let highest = self.far.get(&key).map_or(reported, |far| far.max(reported));
        let bound = Hlc::of_wall(cx.now.wall).later_by(cx.shared.config.clock_drift_max);
        if highest.hlc <= bound {
            self.far.forget(&key);
        }
        let pending = self.pending(request).expect("seen above");
        let Goal::Write(write) = &mut pending.goal else { unreachable!("only writes supersede") };
        let claimed = write.presented.unwrap_or(write.seen.newest());
        if claimed.hlc > bound && claimed > highest {
            sometimes!(cx, "coordinator: a version from the future that no quorum knows");
            let by_micros = claimed.hlc.ahead_of(cx.now.wall).as_micros();
            cx.notice(Notice::ClockRefused { peer: cx.shared.me, by_micros });
            let presented = write.presented;
            let refusal = Outcome::Refused(RequestRefusal::VersionAhead { by_micros });
            self.answer(cx, request, admission::rejection(refusal, presented));
            return self.end(cx, request);
        }
        if let Some(version) = write.presented {
            write.stamp = StampRule::Existing;
            return self.store_chosen(cx, request, version);
        }
        write.has_asked = true;
        let floor = highest.max(write.seen.newest());
        self.choose(cx, request, floor);
    }

    /// A home holds a version that runs ahead of our clock: remembers it, if clocks order the key's versions.
    pub(super) fn note_far(&mut self, cx: &mut Context<'_>, request: RequestId, version: Version) {
        let key = self.pending(request).expect("only a request in flight learns").key.clone();
        let place = cx.shared.cluster.place(&key);
        if place.is_some_and(|place| place.keyspace.rules().versions == Versions::Clock) {
            sometimes!(cx, "coordinator: a home holds a version that runs ahead");
            self.far.note(&key, version);
        }
    }

    fn await_stamp(&mut self, request: RequestId, floor: Version) {
        let pending = self.pending(request).expect("only a request in flight waits");
        pending.phase = Phase::AwaitStamp { floor };
        self.awaiting_stamp.push(request);
    }

    /// A lease has ended, one way or the other, or more is known of the wall: whoever waited tries again.
    pub(crate) fn on_stamps(&mut self, cx: &mut Context<'_>, durable: bool) {
        let waiting = core::mem::take(&mut self.awaiting_stamp);
        for request in waiting {
            let pending = self.pending(request).expect("a request that ends stops waiting");
            let Phase::AwaitStamp { floor } = pending.phase else { unreachable!("it waits for a lease") };
            if durable {
                sometimes!(cx, "coordinator: a write goes on with its lease");
                self.choose(cx, request, floor);
            } else {
                let need = pending.need.at_least();
                self.forward(cx, request, Unavailable::TooManyRefusals { have: 0, need });
            }
        }
    }

    /// Stores the client's content under a version that is chosen already.
    pub(super) fn store_chosen(&mut self, cx: &mut Context<'_>, request: RequestId, version: Version) {
        let pending = self.pending(request).expect("only a request in flight stores");
        let Goal::Write(write) = &pending.goal else { unreachable!("only writes choose versions") };
        if write.versions == Versions::Home {
            return self.find_again(cx, request, version);
        }
        let (content, lasts) = (write.content.clone(), write.lasts);
        let expiry = Self::ends(cx, lasts).map(|ends| Expiry { said: version.hlc, ends: Some(ends) });
        let record = Record::stamped(version, content).ending(expiry);
        if record.is_deleted() {
            sometimes!(cx, "coordinator: a deletion is stored");
        }
        let pending = self.pending(request).expect("seen above");
        let tally = Self::tally(cx, pending);
        if let Some(id) = pending.id.clone() {
            self.operations.chose(&id, version);
        }
        self.begin(cx, request, Phase::Store { tally, record, write_back: false });
    }

    pub(super) fn on_stored(&mut self, cx: &mut Context<'_>, request: RequestId, from: NodeId, held: Summary) {
        let pending = self.pending(request).expect("checked by the caller");
        let (tally, record) = match &mut pending.phase {
            Phase::Store { tally, record, .. } => (tally, record),
            Phase::Trail { .. } => return self.trail_heard(cx, request, from, Some(&held)),
            _ => return,
        };
        let sent = record.summary();
        if !held.covers(&sent) {
            // It says that it has less than we sent: that is no acknowledgement of anything.
            return;
        }
        let newest = held.newest();
        if let Goal::Write(write @ Write { bound: Some(_), .. }) = &mut pending.goal
            && held != sent
            && write.bound < Some(newest.hlc)
        {
            // Whoever reads would see that one: this write is not what the key holds now.
            sometimes!(cx, "coordinator: a write is hidden by a version that runs ahead");
            write.superseded = Some(ClockAhead { by_micros: newest.hlc.ahead_of(cx.now.wall).as_micros() });
            self.note_far(cx, request, newest);
            return self.on_refused(cx, request, from);
        }
        sometimes!(cx, held != sent, "coordinator: an acknowledgement by a home that holds more");
        if tally.ack(from) == Verdict::Reached {
            self.store_done(cx, request);
        }
    }

    /// Enough homes have it.
    pub(super) fn store_done(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight is stored");
        let Phase::Store { tally, record, write_back } = &pending.phase else { unreachable!("it is being stored") };
        let (sent, acks, hints) = (record.summary(), tally.acks(), tally.hints());
        let (kind, response) = if *write_back {
            sometimes!(cx, "coordinator: a write-back is complete");
            let (record, hints) = (record.clone(), hints.max(pending.hints));
            (PhaseKind::WriteBack, read::read_response(cx, Some(&record), pending.goal.shows_newest(), (tally, hints)))
        } else {
            let (version, seen) = pending.goal.written(sent.clone());
            let (context, superseded) = (CausalContext::of(seen), pending.goal.superseded());
            let response = ClientResponse::of(Outcome::Stored, version);
            (PhaseKind::Store, ClientResponse { context, acks, hints, superseded, ..response })
        };
        Self::notice_done(cx, pending, tally, kind, sent.clone());
        self.answer(cx, request, response);
        match kind {
            PhaseKind::Store => self.trail(cx, request, sent),
            PhaseKind::Query | PhaseKind::WriteBack => self.end(cx, request),
        }
    }
}

marks! {
    "coordinator: a home holds a version that runs ahead",
    "coordinator: a version from the future that no quorum knows",
    "coordinator: a deletion is stored",
    "coordinator: a home has to mint this write",
    "coordinator: a version right above one from a faster clock",
    "coordinator: a write cannot wait for the wall",
    "coordinator: a write goes on with its lease",
    "coordinator: a write is hidden by a version that runs ahead",
    "coordinator: a write is refused, since this node's wall is in doubt",
    "coordinator: a write waits for a lease",
    "coordinator: a write waits for the wall after a restart",
    "coordinator: a write waits until a majority has told its walls",
    "coordinator: a write-back is complete",
    "coordinator: an acknowledgement by a home that holds more",
}
