//! Asking: whom a phase asks, under which epoch, and what becomes of it when the homes change meanwhile.
//!
//! A phase belongs to one epoch of its partition: whom it asks and how many are enough was decided under it, and only
//! answers under it count. When the homes change, what asks begins anew under the new epoch, in the same request and
//! under the version that was chosen. Without that an answer of an old home could stand for a quorum of the new ones.

use super::{Coordinator, Goal, Pending, Phase, Query, sloppy};
use crate::cluster::Stage;
use crate::cluster::quorum::{Requirement, Tally, Target, Verdict};
use crate::io::effect::Unavailable;
use crate::io::message::{Body, ReplicaRequest, Route, StampRule, Wanted};
use crate::io::timers::CoordinatorTimer;
use crate::protocol::config_apply::HomeConfigured;
use crate::protocol::region_relay;
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{GroupId, NodeId, PartitionId, RequestId};
use crate::types::keyspace::{Need, Regional};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// Who is asked, of those who have not answered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Whom {
    /// All, for the first time.
    All,
    /// All, once more.
    Silent,
    /// This one, once more.
    One(NodeId),
}

impl Coordinator {
    /// The homes of these partitions are others now: what asked under an older epoch asks anew, in the same request.
    pub(crate) fn on_reconfigured(&mut self, cx: &mut Context<'_>, partitions: &BTreeSet<(GroupId, PartitionId)>) {
        if partitions.is_empty() {
            return;
        }
        let concerned = |pending: &Pending| partitions.contains(&(pending.group, pending.partition));
        let stale = self.in_flight.iter().filter(|(_, pending)| concerned(pending));
        let stale: Vec<RequestId> = stale.map(|(_, pending)| pending.request).collect();
        for request in stale {
            self.begin_anew(cx, request);
        }
    }

    fn begin_anew(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("seen by the caller");
        match &pending.phase {
            Phase::Query(query) => {
                sometimes!(cx, "coordinator: a question begins anew under a new epoch");
                let wanted = query.wanted;
                self.query(cx, request, wanted);
            }
            Phase::Store { record, write_back, .. } => {
                sometimes!(cx, "coordinator: a store begins anew under a new epoch");
                let (record, write_back) = (record.clone(), *write_back);
                let tally = Self::tally(cx, pending);
                self.begin(cx, request, Phase::Store { tally, record, write_back });
            }
            // It asks nobody yet, and takes the epoch of its time when it does.
            Phase::AwaitStamp { .. } | Phase::Mint => {}
            // Whoever coordinates it learns of the change as well.
            Phase::Forwarded(_) => {}
            Phase::Linger { .. } => self.end(cx, request),
            Phase::Trail { .. } => self.let_go(cx, request),
        }
    }

    /// A home that was behind acts under our epoch now: it is asked again at once.
    pub(crate) fn on_home_configured(&mut self, cx: &mut Context<'_>, told: &HomeConfigured) {
        let concerned = |pending: &Pending| (pending.group, pending.partition) == (told.group, told.partition);
        let open = self.in_flight.iter().filter(|(_, pending)| concerned(pending));
        let open: Vec<RequestId> = open.map(|(_, pending)| pending.request).collect();
        for request in open {
            self.ask(cx, request, Whom::One(told.home));
        }
    }

    /// The connection to a peer is gone, and any answer that was on it: who cannot do without that answer does not wait for it.
    pub(crate) fn on_peer_lost(&mut self, cx: &mut Context<'_>, peer: NodeId) {
        let waiting = self.in_flight.iter().filter(|(_, pending)| pending.silent().any(|node| node == peer));
        let waiting: Vec<RequestId> = waiting.map(|(_, pending)| pending.request).collect();
        for request in waiting {
            let pending = self.pending(request).expect("seen above");
            if matches!(pending.phase, Phase::Forwarded(_)) {
                // Nobody else may be asked: its callers hear now what they would hear at their deadline.
                sometimes!(cx, "coordinator: a write was forwarded to somebody who is lost");
                let need = pending.need.at_least();
                self.fail(cx, request, Unavailable::TimedOut { have: 0, need });
            } else if sloppy::replace_lost(cx, pending) {
                self.ask(cx, request, Whom::Silent);
            }
        }
    }

    /// A fresh count for the next phase: whom it asks, and what is enough, under the partition's present epoch.
    pub(super) fn tally(cx: &mut Context<'_>, pending: &mut Pending) -> Tally {
        let replicas = cx.shared.cluster.replicas(pending.group, pending.partition);
        pending.epoch = replicas.epoch;
        if matches!(pending.goal, Goal::Get { own_only: true, .. }) {
            return Tally::plain(1, &[cx.shared.me]);
        }
        // One answer is enough and the copy is our own: nobody else need be asked.
        // Who has seen something may have to ask beyond those who would be enough.
        let is_read = matches!(pending.goal, Goal::Get { known: None, own_failed: false, .. });
        let own = || replicas.home(cx.shared.me).is_some_and(|home| home.counted);
        let is_one = matches!(pending.need, Need::Homes(1) | Need::Regional(Regional::LocalOne));
        if is_read && is_one && replicas.stage() == Stage::Settled && own() {
            sometimes!(cx, "coordinator: asks itself alone");
            return Tally::plain(1, &[cx.shared.me]);
        }
        let (place, me) = ((pending.group, pending.partition), cx.shared.me);
        let mut tally = match cx.shared.cluster.tally(place, pending.need, me, is_read) {
            Some(tally) => tally,
            None => {
                // Its last homes here have moved away: nobody is left whose answer would be enough.
                let homes: Vec<NodeId> = replicas.homes().map(|home| home.node).collect();
                sometimes!(cx, "coordinator: a region has lost its copies");
                let nobody = Requirement { set: 0, needed: 1 };
                Tally::new(homes.into_iter().map(Target::home).collect(), nobody, Vec::new())
            }
        };
        if pending.is_sloppy {
            sloppy::prepare(cx, pending, &mut tally);
        }
        tally
    }

    /// A read that asked nobody but this node's own copy has no answer from it: it is damaged, or its disk hangs. Others may have
    /// one. False where that was no such read.
    pub(super) fn ask_beyond_own(&mut self, cx: &mut Context<'_>, request: RequestId) -> bool {
        let me = cx.shared.me;
        let pending = self.pending(request).expect("only a request in flight asks");
        let (Goal::Get { own_failed: own_failed @ false, own_only: false, .. }, Phase::Query(query)) =
            (&mut pending.goal, &pending.phase)
        else {
            return false;
        };
        if !matches!(query.tally.targets(), [Target { node, .. }] if *node == me) {
            return false;
        }
        *own_failed = true;
        let wanted = query.wanted;
        sometimes!(cx, "coordinator: others are asked, since the own copy does not answer");
        self.ask_everybody(cx, request, wanted);
        true
    }

    /// Begins a phase: all homes are asked, the request's phase number moves on.
    pub(super) fn begin(&mut self, cx: &mut Context<'_>, request: RequestId, phase: Phase) {
        let pending = self.pending(request).expect("only a request in flight has phases");
        pending.phase = phase;
        pending.phase_number += 1;
        if let Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. } = &pending.phase
            && tally.verdict() == Verdict::Unreachable
        {
            sometimes!(cx, "coordinator: too few copies count any more");
            let (have, need) = tally.progress();
            return self.fail(cx, request, Unavailable::TooManyRefusals { have, need });
        }
        self.ask(cx, request, Whom::All);
    }

    /// Asks those homes that have not answered this phase yet.
    ///
    /// All N homes, not only as many as needed: the slowest answers then repair themselves, and one lost message costs
    /// no retry.
    pub(super) fn ask(&mut self, cx: &mut Context<'_>, request: RequestId, whom: Whom) {
        let within = self.in_flight[request.slot as usize].deadline.since(cx.instant());
        let pending = self.pending(request).expect("only a request in flight asks");
        let round = pending.round();
        let key = pending.key.clone();
        let (tally, whole, message) = match &pending.phase {
            Phase::Query(Query { tally, wanted, whole, .. }) => {
                (tally, *whole, ReplicaRequest::Query { round, within, key, wanted: *wanted, of_hints: false })
            }
            Phase::Store { tally, record, .. } => {
                let stamp = match &pending.goal {
                    Goal::Get { .. } | Goal::Expire { .. } => StampRule::Existing,
                    Goal::Write(write) => write.stamp,
                };
                let (record, keep_for, route) = (record.clone(), Vec::new(), Route::Direct);
                (tally, None, ReplicaRequest::Store { round, within, key, record, stamp, keep_for, route })
            }
            // Nobody, or nobody any more.
            _ => return,
        };
        let is_store = matches!(message, ReplicaRequest::Store { .. });
        let mut hubs = if is_store && whom == Whom::All { region_relay::plan(cx, tally) } else { BTreeMap::new() };
        let by_others: Vec<NodeId> = hubs.values().flatten().copied().collect();
        let is_asked = |node: NodeId| !by_others.contains(&node) && !matches!(whom, Whom::One(one) if one != node);
        for target in tally.silent().filter(|target| is_asked(target.node)) {
            let mut message = message.clone();
            if target.node != target.stands_for {
                message.ask_of_hints(tally.missing());
            }
            if let (ReplicaRequest::Query { wanted, .. }, Some(whole)) = (&mut message, whole)
                && target.node != whole
            {
                *wanted = Wanted::Summary;
            }
            if let (ReplicaRequest::Store { route, .. }, Some(homes)) = (&mut message, hubs.remove(&target.node)) {
                *route = Route::HandOn(homes);
            }
            cx.send(target.node, Body::Replica(message));
        }
    }

    /// Sets the request's one timer: the next time to ask again, but not past its deadline.
    pub(super) fn arm(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight has a timer");
        let again = cx.instant() + cx.shared.config.resend_interval;
        let at = again.min(pending.deadline);
        cx.shared.timers.set(CoordinatorTimer::Request(request), at);
    }
}

marks! {
    "coordinator: a question begins anew under a new epoch",
    "coordinator: a region has lost its copies",
    "coordinator: a store begins anew under a new epoch",
    "coordinator: a write was forwarded to somebody who is lost",
    "coordinator: asks itself alone",
    "coordinator: others are asked, since the own copy does not answer",
    "coordinator: too few copies count any more",
}
