//! Request phases: choosing a phase's targets, sending to them, and restarting when the partition's epoch changes.
//!
//! A phase belongs to one epoch of its partition. Its targets and quorum are determined in that epoch, and only
//! responses from that epoch count. When the replicas change, the phase restarts in the new epoch, within the same
//! request and with the version already chosen. Otherwise a response from an old replica could count toward a quorum of
//! the new ones.

use super::{Coordinator, PendingRequest, Phase, Query, RequestKind, sloppy};
use crate::cluster::Stage;
use crate::cluster::quorum::{Requirement, Tally, Target, TargetSet, Verdict};
use crate::io::effect::{ClientResponse, CoordinatorNotice, Outcome, Unavailable};
use crate::io::message::{HintTargets, QueryDetail, ReplicaRequest, Route, Shipment, TimestampRule};
use crate::protocol::config_apply::ReplicaConfigured;
use crate::protocol::region_relay;
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::keyspace::Versions;
use crate::types::keyspace::{Need, Regional};
use crate::types::version::Record;
use crate::types::version::Version;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The recipients of a send, among the targets that have not responded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Recipients {
    /// All of them, for the first time.
    All,
    /// All of them, as a resend.
    Silent,
    /// One of them, as a resend.
    One(NodeId),
}

impl Coordinator {
    /// Restarts the open phases of requests whose partition's replicas have changed.
    pub(crate) fn on_reconfigured(&mut self, cx: &mut Context<'_>, partitions: &BTreeSet<PartitionRef>) {
        if partitions.is_empty() {
            return;
        }
        let is_affected =
            |pending: &PendingRequest| partitions.contains(&PartitionRef::new(pending.group, pending.partition));
        self.with_requests(is_affected, |this, pending| this.restart_phase(cx, pending));
    }

    fn restart_phase(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        match &pending.phase {
            Phase::Query(query) => {
                sometimes!(cx, "coordinator: a query phase restarts in a new epoch");
                let wanted = query.wanted;
                self.begin_query(cx, pending, wanted);
            }
            Phase::Store { record, write_back, .. } => {
                sometimes!(cx, "coordinator: a store phase restarts in a new epoch");
                let record = record.clone();
                let write_back = *write_back;
                self.store_or_verify(cx, pending, record, write_back);
            }
            // No phase is open; the next phase uses the epoch current at that time.
            Phase::AwaitTimestamp { .. } | Phase::AwaitLease { .. } | Phase::AssignDot => {}
            // The delegate learns of the change too.
            Phase::Forwarded(_) => {}
            Phase::AwaitLateReads { .. } => self.finish(cx, pending),
            Phase::AwaitLateAcks { .. } => self.finish_with_hints(cx, pending),
            Phase::Finished => unreachable!("a finished request has no slot"),
        }
    }

    /// Resends a partition's requests at once to a replica that has just caught up with the epoch.
    pub(crate) fn on_replica_configured(&mut self, cx: &mut Context<'_>, configured: &ReplicaConfigured) {
        let is_affected = |pending: &PendingRequest| {
            PartitionRef::new(pending.group, pending.partition)
                == PartitionRef::new(configured.group, configured.partition)
        };
        self.with_requests(is_affected, |this, pending| {
            this.send_phase(cx, pending, Recipients::One(configured.replica))
        });
    }

    /// Handles a lost connection, which also loses any responses in transit. Requests that depend on the peer stop
    /// waiting for it.
    pub(crate) fn on_peer_lost(&mut self, cx: &mut Context<'_>, peer: NodeId) {
        let is_waiting = |pending: &PendingRequest| pending.unanswered().any(|node| node == peer);
        self.with_requests(is_waiting, |this, pending| this.on_target_lost(cx, pending));
    }

    fn on_target_lost(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        if matches!(pending.phase, Phase::Forwarded(_)) {
            // The write cannot be sent to another node, so report now what the timeout would report.
            sometimes!(cx, "coordinator: the delegate of a forwarded write is lost");
            let need = pending.need.at_least();
            return self.fail(cx, pending, Unavailable::TimedOut { have: 0, need });
        }

        self.ask_spares(cx, pending);
        if sloppy::replace_lost(cx, pending) {
            self.send_phase(cx, pending, Recipients::Silent);
        }
    }

    /// Returns a new tally for the next phase, with the targets and quorum of the partition's current epoch.
    pub(super) fn new_tally(cx: &mut Context<'_>, pending: &mut PendingRequest) -> Tally {
        let replicas = cx.shared.cluster.replicas(pending.group, pending.partition);
        pending.epoch = replicas.epoch;
        if matches!(pending.kind, RequestKind::Get { is_local_only: true, .. }) {
            return Tally::simple(1, &[cx.shared.me]);
        }
        // A read that needs one response and has a local in-sync replica contacts no other node. A read with a causal
        // context is excluded, because it may need more than the minimum number of replicas.
        let is_read = matches!(pending.kind, RequestKind::Get { client_context: None, has_local_failed: false, .. });
        let has_local_replica = || replicas.replica_on(cx.shared.me).is_some_and(|replica| replica.counted);
        let need = pending.scaling.resolve(pending.need, replicas.size());
        let is_one = matches!(need, Need::Replicas(1) | Need::Regional(Regional::LocalOne));
        if is_read && is_one && replicas.stage() == Stage::Settled && has_local_replica() {
            sometimes!(cx, "coordinator: a read uses only the local replica");
            return Tally::simple(1, &[cx.shared.me]);
        }
        let partition = PartitionRef::new(pending.group, pending.partition);
        let me = cx.shared.me;
        let mut tally = match cx.shared.cluster.scaled_tally(partition, (pending.need, pending.scaling), me, is_read) {
            Some(tally) => tally,
            None => {
                // The region's last replicas have moved away, so the level can no longer be met.
                let replicas: Vec<NodeId> = replicas.replicas().map(|replica| replica.node).collect();
                sometimes!(cx, "coordinator: the local region has lost its replicas");
                let unsatisfiable = Requirement { set: 0, needed: 1 };
                Tally::new(replicas.into_iter().map(Target::replica).collect(), unsatisfiable, Vec::new())
            }
        };
        if pending.is_sloppy {
            sloppy::add_initial_fallbacks(cx, pending, &mut tally);
        }
        tally
    }

    /// Widens a local-only read to the other replicas after the local one has failed or hung. Returns false if the
    /// request is not such a read.
    pub(super) fn widen_local_read(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) -> bool {
        let me = cx.shared.me;
        let (
            RequestKind::Get { has_local_failed: has_local_failed @ false, is_local_only: false, .. },
            Phase::Query(query),
        ) = (&mut pending.kind, &pending.phase)
        else {
            return false;
        };
        if !matches!(query.tally.targets(), [Target { node, .. }] if *node == me) {
            return false;
        }
        *has_local_failed = true;
        let wanted = query.wanted;
        sometimes!(cx, "coordinator: a failed local read falls back to other replicas");
        self.requery_all(cx, pending, wanted);
        true
    }

    /// Starts a phase: increments the phase number and sends to all targets.
    // Inlined, the caller builds the phase in place.
    #[inline(always)]
    pub(super) fn begin_phase(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, phase: Phase) {
        pending.phase = phase;
        self.on_phase_begun(cx, pending);
    }

    fn on_phase_begun(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        pending.phase_number += 1;
        pending.sent_at = cx.instant();
        if let Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. } = &pending.phase
            && tally.verdict() == Verdict::Unreachable
        {
            sometimes!(cx, "coordinator: a phase cannot start because too few replicas are in sync");
            let (have, need) = tally.progress();
            return self.fail_unsent(cx, pending, Unavailable::TooManyRefusals { have, need });
        }
        self.send_phase(cx, pending, Recipients::All);
        self.extend_timer(cx, pending);
    }

    /// Fails a request whose phase cannot start. A write that has sent its version to no replica has had no effect.
    fn fail_unsent(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, reason: Unavailable) {
        let (RequestKind::Write(write), Phase::Store { record, .. }, 1) =
            (&pending.kind, &pending.phase, pending.phase_number)
        else {
            return self.fail(cx, pending, reason);
        };
        if write.versions != Versions::Clock || write.presented.is_some() || pending.unverified.is_some() {
            return self.fail(cx, pending, reason);
        }

        let (request, version) = (pending.request, record.summary().newest());
        cx.trace_request(|| CoordinatorNotice::Withdrawn { request, version });
        self.answer(cx, pending, ClientResponse::of(Outcome::Unavailable(reason), Version::ABSENT));
        self.finish(cx, pending);
    }

    /// Sends the phase's message to the targets that have not responded yet.
    pub(super) fn send_phase(&mut self, cx: &mut Context<'_>, pending: &PendingRequest, recipients: Recipients) {
        match &pending.phase {
            Phase::Query(query) => send_query(cx, pending, query, recipients),
            Phase::Store { tally, record, .. } => send_store(cx, pending, tally, record, recipients),
            // The other phases have no open messages to replicas.
            _ => {}
        }
    }
}

impl Recipients {
    /// Returns the targets to send to. It is decided before any copy is sent.
    fn select(self, cx: &Context<'_>, pending: &PendingRequest, tally: &Tally) -> TargetSet {
        let needs_resend = |Target { node, stands_for }: Target| {
            // A remote replica that the quorum does not need may just be far away. It gets a hint if it stays silent.
            let is_optional = !tally.counts_toward_quorum(node) && !cx.shared.is_in_region(node);
            // A fallback replica may be new, and then has no copy yet.
            node != stands_for || !(is_optional || pending.is_held_up(cx, node))
        };

        match self {
            Self::All => TargetSet::MAX,
            Self::Silent => tally.set_of(needs_resend),
            Self::One(only) => tally.set_of(|target| target.node == only),
        }
    }
}

fn send_query(cx: &mut Context<'_>, pending: &PendingRequest, query: &Query, recipients: Recipients) {
    let round = pending.round();
    let within = pending.deadline.since(cx.instant());

    for target in query.tally.unanswered_among(recipients.select(cx, pending, &query.tally) & !query.spares) {
        let returns_value = query.value_source.is_none_or(|source| source == target.node);
        let wanted = if returns_value { query.wanted } else { QueryDetail::Summary };
        let of_hints = target.node != target.stands_for;
        let key = pending.key.clone();
        let request = || ReplicaRequest::Query { round, within, key, wanted, of_hints };
        cx.send_request(target.node, pending.partition, request);
    }
}

/// A record goes to all N replicas, not only W: the slowest ones then stay up to date, and a lost message costs no retry.
fn send_store(cx: &mut Context<'_>, pending: &PendingRequest, tally: &Tally, record: &Record, recipients: Recipients) {
    let round = pending.round();
    let within = pending.deadline.since(cx.instant());
    let stamp = match &pending.kind {
        RequestKind::Get { .. } | RequestKind::Expire { .. } => TimestampRule::Existing,
        RequestKind::Write(write) => write.timestamp_rule,
    };

    let uses_relays = recipients == Recipients::All && cx.shared.cluster.has_regions() && !pending.was_resent;
    let mut relays = uses_relays.then(|| region_relay::plan_relays(cx, tally));
    let direct = match &relays {
        Some(relays) => tally.set_of(|target| relays.values().all(|relayed| !relayed.contains(&target.node))),
        None => recipients.select(cx, pending, tally),
    };

    for target in tally.unanswered_among(direct) {
        // The copy for a fallback replica names the replicas that are missing now.
        if recipients == Recipients::Silent
            && target.node == target.stands_for
            && cx.inquires_first(target.node, record.value_bytes())
        {
            cx.inquire(target.node, Shipment::Store(round));
            continue;
        }

        let keep_for = if target.node == target.stands_for { HintTargets::NONE } else { tally.missing().collect() };
        let route = relays.as_mut().and_then(|relays| relays.remove(&target.node)).map_or(Route::Direct, Route::HandOn);
        let key = pending.key.clone();
        let record = record.clone();
        let request = || ReplicaRequest::Store { round, within, key, record, stamp, keep_for, route };
        cx.send_request(target.node, pending.partition, request);
    }
}
