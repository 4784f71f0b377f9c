//! Quorum coordinator: sends a client request to the key's replicas, counts their responses, replies once, and repairs
//! lagging replicas.
//!
//! A request usually has one or two *phases*. Each sends a message to the replicas of the key and tallies their responses:
//!
//! | request | first phase | second phase |
//! |---|---|---|
//! | get | query the records of a quorum (see `partial_reads`) | write back the result, unless enough replicas have it |
//! | put, delete (`lww`) | store with a local timestamp | store above it, if a replica has reported a newer version |
//! | put, delete (`register`) | query the highest version | store with a higher version |
//! | put (`siblings`) | assign a dot on this replica alone | store the resulting record (see `dots`) |
//! | retry with a version | store with that version | |
//! | expire | query the current record | store it with a new expiry time |
//! | remove | query the current record | store a deletion, and count the replicas' votes (see `removal`) |
//!
//! If this node cannot assign a version in time, it forwards the write to a replica, which coordinates it (see
//! `forward`). A put or delete of an `lww` key that is known to have a version far ahead of the local clock also
//! queries first (see `future_versions`).
//!
//! `lww` and `register` share one code path; their differences are in the keyspace's `Rules`. A response counts only
//! for the phase that requested it. Requests to silent replicas are resent until the deadline. A write that may have
//! reached a replica is never reported as failed: its outcome is `Stored` or `Unknown`, and `Unknown` carries the
//! version so that a retry can reuse it.
//!
//! A phase belongs to one epoch of its partition. When the partition's replicas change, every open phase restarts in
//! the new epoch, within the same request and with the version already chosen. Clients never see epochs.
//!
//! State: requests in flight, requests waiting for a timestamp lease, and the versions chosen for operation ids. All of
//! it is lost in a crash. After the reply a request lingers to find out which replicas lag (see `resends`).
//!
//! Sources: Attiya, Bar-Noy, Dolev, *Sharing Memory Robustly* (JACM 1995); Lynch, Shvartsman, *Robust emulation of
//! shared memory* (FTCS 1997); DeCandia et al., *Dynamo* (SOSP 2007), section 4.5.

mod admission;
mod dots;
mod expire;
mod forward;
mod forwarded;
mod full_disks;
mod future_versions;
mod hedging;
mod late_acks;
mod limited;
mod old_values;
mod operations;
mod overload;
mod partial_reads;
mod pending;
mod phase;
mod quorum_check;
mod read;
mod removal;
mod removal_votes;
mod repair_budget;
mod resends;
mod sloppy;
mod slots;
mod write;

use crate::cluster::PartitionConfig;
use crate::cluster::quorum::{Tally, Verdict};
use crate::io::effect::{ClientResponse, CoordinatorNotice, Outcome, PhaseKind, Unavailable};
use crate::io::input::{Command, KeyRequest, Lifetime};
use crate::io::message::{QueryDetail, ReplicaRefusal, ReplicaReply, Round, Sender, Shipment};
use crate::io::timers::CoordinatorTimer;
use crate::state::context::{Context, NodeState};
use crate::types::coverage::sometimes;
use crate::types::id::{CallId, Epoch, GroupId, NodeId, PartitionId, RequestId, StoreToken};
use crate::types::limits::Limit;
use crate::types::version::{CausalContext, Summary, Version};
pub(crate) use partial_reads::PartialReads;
pub(crate) use pending::Caller;

use admission::Load;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use forwarded::ForwardedWrites;
use future_versions::FutureVersions;
use hedging::LatencyEstimate;
use operations::{Operations, PriorAttempt, RetryAction};
use pending::{PendingRequest, Phase, Query, RequestKind, Write};
use phase::Recipients;
use removal::RemovalQueues;
use repair_budget::RepairBudget;
use serde::{Deserialize, Serialize};
use slots::Slots;

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Coordinator {
    request_counter: u64,
    /// Open requests, and answered ones that still linger.
    in_flight: Slots<PendingRequest>,
    /// Number of lingering requests in `in_flight`.
    lingering: usize,
    /// Total bytes of the writes in `in_flight`.
    write_bytes: usize,
    /// Requests waiting until a version can be issued, in arrival order.
    awaiting_timestamp: Vec<RequestId>,
    operations: Operations,
    /// Puts whose dot assignment is being written to local storage, each with its version.
    assigning_dots: BTreeMap<StoreToken, (RequestId, Version)>,
    /// Writes that other nodes have forwarded to this coordinator.
    forwarded: ForwardedWrites,
    future_versions: FutureVersions,
    hedging: LatencyEstimate,
    repair_budget: RepairBudget,
    removals: RemovalQueues,
    /// Saved by itself, after its setting.
    #[serde(skip)]
    pub(crate) partial_reads: PartialReads,
}

/// An epoch mismatch revealed by a replica's reply, for the router to act on.
pub(crate) enum EpochMismatch {
    None,
    /// The replica has a newer partition configuration.
    ReplicaAhead(Box<PartitionConfig>),
    /// The replica has an older partition configuration.
    ReplicaBehind(GroupId, PartitionId),
}

impl Coordinator {
    /// Creates a coordinator that numbers its requests from `request_counter`.
    pub(crate) fn new(request_counter: u64) -> Self {
        Self { request_counter, ..Self::default() }
    }

    /// Handles a client request. If this node may not serve clients, `allowed` holds the reason.
    pub(crate) fn on_client(
        &mut self,
        cx: &mut Context<'_>,
        call: Caller,
        client_request: KeyRequest,
        allowed: Result<(), Unavailable>,
    ) {
        match allowed {
            Ok(()) => self.start(cx, call, client_request),
            Err(reason) => self.reject(cx, call, &client_request, reason),
        }
    }

    /// Returns the current load, for admission control.
    pub(crate) fn load(&self, shared: &NodeState) -> Load {
        Load { requests: self.len(), bytes: self.write_bytes + shared.store_bytes_waiting }
    }

    fn reject(&mut self, cx: &mut Context<'_>, call: Caller, client_request: &KeyRequest, reason: Unavailable) {
        let attempted = self.earlier_attempt_version(client_request);
        sometimes!(cx, attempted.is_some(), "coordinator: a rejected retry is reported as unknown");
        self.respond(cx, call, admission::rejection(Outcome::Unavailable(reason), attempted));
    }

    fn start(&mut self, cx: &mut Context<'_>, call: Caller, client_request: KeyRequest) {
        let attempted = self.earlier_attempt_version(&client_request);
        let needs_values = !matches!(client_request.command, Command::GetMetadata { .. });
        let mut admitted = match admission::admit(cx, client_request, attempted, &self.load(cx.shared)) {
            Ok(admitted) => admitted,
            Err(response) => return self.respond(cx, call, response),
        };
        if !limited::restrict(cx, &mut admitted) {
            return self.respond(
                cx,
                call,
                admission::rejection(Outcome::Unavailable(Unavailable::Starting), attempted),
            );
        }
        let attempt = match self.look_up_operation(cx, call, &admitted) {
            RetryAction::New => admitted.presented.map(PriorAttempt::Chosen),
            RetryAction::Attempted(attempt) => Some(attempt),
            RetryAction::Handled => return,
        };
        if let Err(reason) = quorum_check::check_replicas(cx, call, &admitted, attempt.is_some()) {
            return self.respond(cx, call, admission::rejection(Outcome::Unavailable(reason), attempted));
        }

        if cx.shared.health.knows_backlog() && overload::would_wait_too_long(cx, &admitted) {
            sometimes!(cx, "coordinator: a write is refused because the send queues are full");
            return self.respond(cx, call, admission::rejection(Outcome::OVERLOADED, attempted));
        }

        let mut pending = self.open(cx, call, admitted);
        self.begin_first_phase(cx, &mut pending, attempt, needs_values);
        self.put_back(pending);
    }

    /// Reserves a slot for an admitted request, and returns the request's state.
    fn open(&mut self, cx: &mut Context<'_>, call: Caller, admitted: admission::Admitted) -> Box<PendingRequest> {
        self.request_counter += 1;
        let Sender { incarnation, boot, .. } = cx.shared.sender;
        let request = RequestId { incarnation, boot, counter: self.request_counter, slot: self.in_flight.reserve() };
        cx.trace_request(|| match call {
            Caller::Client(call) => CoordinatorNotice::Begun { call, request },
            Caller::Node { origin, .. } => CoordinatorNotice::TakenOver { request_id: origin, request },
        });
        if let Some(id) = &admitted.id {
            self.operations.begin(id.clone(), request, &admitted.key, admitted.kind.write_hash());
        }
        let pending = Box::new(PendingRequest {
            request,
            callers: [call].into(),
            id: admitted.id,
            key: admitted.key,
            group: admitted.group,
            partition: admitted.partition,
            // Each phase sets its own epoch.
            epoch: Epoch(0),
            need: admitted.need,
            scaling: admitted.scaling,
            is_sloppy: admitted.is_sloppy,
            hints: 0,
            deadline: cx.instant() + admitted.timeout,
            kind: admitted.kind,
            // A placeholder; the first phase replaces it within this input.
            phase: Phase::AwaitTimestamp { floor: Version::ABSENT },
            phase_number: 0,
            unverified: None,
            was_resent: false,
            sent_at: cx.instant(),
        });
        self.write_bytes += pending.write_bytes();
        let is_full = self.in_flight.len() == cx.shared.config.in_flight_max;
        sometimes!(cx, is_full, "coordinator: the in-flight limit is reached");
        pending
    }

    fn begin_first_phase(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut PendingRequest,
        attempt: Option<PriorAttempt>,
        needs_values: bool,
    ) {
        // A read sets its own timer, for the hedge.
        if !matches!(pending.kind, RequestKind::Get { .. }) {
            pending.set_timer(cx, cx.instant() + cx.shared.config.resend_interval);
        }

        match (&mut pending.kind, attempt) {
            (RequestKind::Get { .. }, _) => self.begin_read(cx, pending, needs_values),
            (RequestKind::Expire { .. }, _) => self.begin_query(cx, pending, QueryDetail::Record),
            (RequestKind::Write(write), Some(PriorAttempt::Chosen(version) | PriorAttempt::Final(version))) => {
                write.is_version_final = matches!(attempt, Some(PriorAttempt::Final(_)));
                let is_far_future = write.future_bound.is_some_and(|bound| version.hlc > bound);
                write.presented = Some(version);
                if write.keeps_ttl {
                    self.begin_query(cx, pending, QueryDetail::Record);
                } else if is_far_future {
                    self.begin_query(cx, pending, QueryDetail::Summary);
                } else {
                    self.store_chosen(cx, pending, version);
                }
            }
            (RequestKind::Write(_), Some(PriorAttempt::Forwarded(delegate))) => self.forward_to(cx, pending, delegate),
            (RequestKind::Write(_), Some(PriorAttempt::Lost)) => {
                self.answer(cx, pending, admission::rejection(Outcome::Unknown, None));
                self.finish(cx, pending);
            }
            (RequestKind::Write(_), None) => self.begin_write(cx, pending),
        }
    }

    /// Returns the version chosen by an earlier attempt of the same operation that may have taken effect. If there is
    /// one, rejecting the retry does not mean that the operation failed.
    pub(crate) fn earlier_attempt_version(&self, client_request: &KeyRequest) -> Option<Version> {
        let KeyRequest { id, key, command, .. } = client_request;
        let (presented, value, lifetime) = match command {
            Command::Get { .. }
            | Command::GetMetadata { .. }
            | Command::Expire { .. }
            | Command::Attempt(_)
            | Command::Transaction(_)
            | Command::Remove { .. }
            | Command::PutAt { .. } => {
                return None;
            }
            Command::Put { presented, value, ttl, .. } => (*presented, Some(&value[..]), *ttl),
            Command::Delete { presented, .. } => (*presented, None, Lifetime::Forever),
        };
        presented.or_else(|| self.operations.attempt_version(id.as_ref()?, key, pending::write_hash(value, lifetime)))
    }

    /// Looks up the request's operation id. A retry of a request in flight is joined to it.
    fn look_up_operation(&mut self, cx: &mut Context<'_>, call: Caller, admitted: &admission::Admitted) -> RetryAction {
        let Some(id) = &admitted.id else { return RetryAction::New };
        match self.operations.find(id, &admitted.key, admitted.kind.write_hash()) {
            Ok(operations::OperationStatus::Unseen) => RetryAction::New,
            Ok(operations::OperationStatus::InFlight(request)) => {
                sometimes!(cx, "coordinator: a retry joined its first attempt");
                if let Caller::Client(call) = call {
                    cx.trace_request(|| CoordinatorNotice::Joined { call, request });
                }
                self.with_request(request, |_, pending| pending.callers.push(call))
                    .expect("the operation is in flight");
                RetryAction::Handled
            }
            Ok(operations::OperationStatus::Attempted(attempt)) => {
                sometimes!(
                    cx,
                    matches!(attempt, PriorAttempt::Chosen(_) | PriorAttempt::Final(_)),
                    "coordinator: a retry repeats the store phase"
                );
                RetryAction::Attempted(attempt)
            }
            Err(refused) => {
                sometimes!(cx, "coordinator: an operation id is rejected");
                self.respond(cx, call, admission::rejection(Outcome::Refused(refused), None));
                RetryAction::Handled
            }
        }
    }

    /// Handles a replica's reply.
    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, reply: &ReplicaReply) -> EpochMismatch {
        let request = reply.round().request;
        let Sender { incarnation, boot, .. } = cx.shared.sender;
        if (request.incarnation, request.boot) != (incarnation, boot) {
            sometimes!(cx, "coordinator: a reply is for an earlier boot");
            return EpochMismatch::None;
        }
        if let ReplicaReply::Refused { refusal: ReplicaRefusal::StaleEpoch { config }, .. } = reply {
            sometimes!(cx, "coordinator: a replica has a newer epoch");
            // The request would wait until this node has stored that configuration.
            if cx.shared.health.is_own_disk_broken() {
                self.with_request(request, |this, pending| this.on_reply(cx, pending, from, reply));
            }
            return EpochMismatch::ReplicaAhead(Box::new(config.clone()));
        }

        self.with_request(request, |this, pending| this.on_reply(cx, pending, from, reply))
            .unwrap_or(EpochMismatch::None)
    }

    fn on_reply(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut PendingRequest,
        from: NodeId,
        reply: &ReplicaReply,
    ) -> EpochMismatch {
        let Round { phase, epoch, .. } = reply.round();
        let is_target = match &pending.phase {
            Phase::Query(Query { tally, .. })
            | Phase::Store { tally, .. }
            | Phase::AwaitLateReads { tally, .. }
            | Phase::AwaitLateAcks { tally, .. } => tally.is_target(from),
            Phase::AwaitTimestamp { .. } | Phase::AwaitLease { .. } | Phase::AssignDot | Phase::Forwarded(_) => true,
            Phase::Finished => unreachable!("a finished request has no slot"),
        };
        if !is_target {
            return EpochMismatch::None;
        }
        if (pending.phase_number, pending.epoch) != (phase, epoch) {
            sometimes!(cx, "coordinator: a reply is for an earlier phase");
            return EpochMismatch::None;
        }
        match reply {
            ReplicaReply::Found { found, .. } => self.on_found(cx, pending, from, found),
            ReplicaReply::Stored { held: stored, .. } => self.on_store_ack(cx, pending, from, stored, None),
            ReplicaReply::Deleted { held, replaced, .. } => self.on_store_ack(cx, pending, from, held, Some(replaced)),
            ReplicaReply::Refused { refusal: ReplicaRefusal::Behind { .. }, .. } => {
                sometimes!(cx, "coordinator: a replica has an older epoch");
                self.ask_spares(cx, pending);
                return EpochMismatch::ReplicaBehind(pending.group, pending.partition);
            }
            ReplicaReply::Refused { .. } => self.on_refused(cx, pending, from),
        }
        EpochMismatch::None
    }

    fn on_refused(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, from: NodeId) {
        if matches!(pending.phase, Phase::AwaitLateAcks { .. }) {
            return self.on_late_response(cx, pending, from, None);
        }
        let (Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. }) = &mut pending.phase else { return };
        let verdict = tally.nack(from);
        // Ask the remaining replicas even if the quorum now needs a fallback replica, which holds only hints.
        self.ask_spares(cx, pending);
        if verdict != Verdict::Unreachable {
            return sometimes!(cx, "coordinator: a replica refuses but a quorum is still possible");
        }
        if self.widen_local_read(cx, pending) {
            return;
        }
        if self.replace_silent(cx, pending) {
            return self.send_phase(cx, pending, Recipients::Silent);
        }
        if self.query_full_replicas(cx, pending) {
            return;
        }
        let (Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. }) = &pending.phase else { return };
        sometimes!(cx, "coordinator: too many refusals");
        let (have, need) = tally.progress();
        self.fail(cx, pending, Unavailable::TooManyRefusals { have, need });
    }

    /// Fails a request. The outcome depends on whether anything may have been stored.
    fn fail(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, reason: Unavailable) {
        let (outcome, version, acks) = match (&pending.kind, &pending.phase) {
            (kind @ (RequestKind::Write(_) | RequestKind::Expire { .. }), Phase::Store { tally, record, .. }) => {
                sometimes!(cx, "coordinator: a write has an unknown outcome");
                (Outcome::Unknown, kind.stored_version(record.summary()).0, tally.acks())
            }
            // The record may have been stored under an earlier epoch, or by an earlier attempt.
            (kind, _) if pending.unverified.is_some() => {
                let sent = pending.unverified.as_ref().expect("checked by the match guard").summary();
                (Outcome::Unknown, kind.stored_version(sent).0, 0)
            }
            // The write is between two store phases.
            (RequestKind::Write(Write { sent: Some(version), .. }), _) => (Outcome::Unknown, *version, 0),
            // A retry: the earlier attempt may have taken effect, whatever happens to this one.
            (RequestKind::Write(Write { presented: Some(version), .. }), Phase::Query(_)) => {
                sometimes!(cx, "coordinator: a retry fails before it stored anything");
                (Outcome::Unknown, *version, 0)
            }
            (_, Phase::Query(Query { seen, tally, .. })) => {
                let is_read = matches!(pending.kind, RequestKind::Get { .. });
                sometimes!(cx, is_read, "coordinator: a read fails in its query phase");
                sometimes!(cx, !is_read, "coordinator: a write fails before it stored anything");
                (Outcome::Unavailable(reason), seen.newest(), tally.acks())
            }
            (RequestKind::Get { .. }, Phase::Store { record, tally, .. }) => {
                sometimes!(cx, "coordinator: a read fails in its write-back");
                (Outcome::Unavailable(reason), record.summary().newest(), tally.acks())
            }
            (_, Phase::Forwarded(_)) => {
                sometimes!(cx, "coordinator: a forwarded write has an unknown outcome");
                (Outcome::Unknown, Version::ABSENT, 0)
            }
            (_, Phase::AssignDot) => (Outcome::Unknown, Version::ABSENT, 0),
            (_, Phase::AwaitTimestamp { .. } | Phase::AwaitLease { .. }) => {
                sometimes!(cx, "coordinator: a write fails before it stored anything");
                (Outcome::Unavailable(reason), Version::ABSENT, 0)
            }
            (_, Phase::AwaitLateReads { .. } | Phase::AwaitLateAcks { .. } | Phase::Finished) => {
                unreachable!("an answered request cannot fail")
            }
        };
        let context = CausalContext::EMPTY;
        let superseded = pending.kind.superseded();
        let is_write = !matches!(pending.kind, RequestKind::Get { .. });
        self.answer(cx, pending, ClientResponse { context, acks, superseded, ..ClientResponse::of(outcome, version) });
        if is_write {
            // Some replicas may have the write, so make sure that the others get it too.
            self.finish_with_hints(cx, pending);
        } else {
            self.finish(cx, pending);
        }
    }

    /// Sends the response to every call that waits for the request.
    fn answer(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, response: ClientResponse) {
        if pending.removal().is_some() {
            self.removals.remove(&pending.key, pending.request);
        }

        if let Some(id) = &pending.id {
            let attempt = match (&response.outcome, &pending.phase) {
                (Outcome::Unknown, Phase::Forwarded(delegate)) if response.version.is_absent() => {
                    Some(PriorAttempt::Forwarded(*delegate))
                }
                (Outcome::Unknown, _) if response.version.is_absent() => Some(PriorAttempt::Lost),
                (Outcome::Unknown, _) if pending.kind.may_be_hidden() => Some(PriorAttempt::Chosen(response.version)),
                (Outcome::Stored | Outcome::Unknown, _) => Some(PriorAttempt::Final(response.version)),
                _ => None,
            };
            let limit = cx.shared.config.remembered_operations_max;
            sometimes!(cx, attempt.is_none(), "coordinator: an operation id is released");
            let has_evicted = self.operations.finish(id, attempt, limit);
            sometimes!(cx, has_evicted, "coordinator: the oldest operation id is evicted");
        }

        let Some((last, earlier)) = pending.callers.split_last() else {
            return sometimes!(cx, "coordinator: a request completes with no client waiting");
        };
        sometimes!(cx, !earlier.is_empty(), "coordinator: one response goes to multiple calls");
        for call in earlier {
            self.respond(cx, *call, response.clone());
        }
        self.respond(cx, *last, response);
        pending.callers.clear();
    }

    /// Ends a request that has been answered.
    fn finish(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        assert!(pending.callers.is_empty() && !pending.is_finished(), "a request finishes once, after its answer");

        self.lingering -= usize::from(pending.is_answered());
        self.write_bytes -= pending.write_bytes();
        self.awaiting_timestamp.retain(|&waiting| waiting != pending.request);
        cx.shared.timers.cancel(CoordinatorTimer::Request(pending.request));
        pending.phase = Phase::Finished;
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, timer: CoordinatorTimer) {
        match timer {
            CoordinatorTimer::Wall => self.retry_waiting_writes(cx, true),
            CoordinatorTimer::Request(request) => self
                .with_request(request, |this, pending| this.on_request_due(cx, pending))
                .expect("a finished request has no timer"),
        }
    }

    /// Handles a request's timer: resends to silent replicas, or fails the request at its deadline.
    fn on_request_due(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        if matches!(pending.phase, Phase::AwaitLateReads { .. }) {
            sometimes!(cx, "coordinator: a lingering read ends before all replicas respond");
            return self.finish(cx, pending);
        }
        if let Phase::AwaitLateAcks { tally, .. } = &pending.phase {
            // A hint would send the value again.
            let may_wait = cx.instant() < pending.sent_at + cx.shared.config.request_timeout.times(2);
            if may_wait && tally.unanswered().any(|target| pending.is_held_up(cx, target.node)) {
                let retry_at = cx.instant() + cx.shared.config.resend_interval;
                return cx.shared.timers.set(CoordinatorTimer::Request(pending.request), retry_at);
            }
            sometimes!(cx, "coordinator: a replica stays silent after a write is answered");
            return self.finish_with_hints(cx, pending);
        }
        if matches!(pending.phase, Phase::AssignDot) {
            if cx.instant() >= pending.deadline {
                self.respond_unknown(cx, pending);
            }
            let retry_at = cx.instant() + cx.shared.config.resend_interval;
            return cx.shared.timers.set(CoordinatorTimer::Request(pending.request), retry_at);
        }
        if cx.instant() < pending.deadline
            && matches!(&pending.phase, Phase::Store { tally, .. } if tally.verdict() == Verdict::Reached)
            && pending.removal().is_some()
        {
            self.arm_timer(cx, pending);
            return self.on_removal_stored(cx, pending, false);
        }
        if cx.instant() >= pending.deadline {
            if matches!(pending.kind, RequestKind::Get { is_behind: true, .. }) {
                sometimes!(cx, "coordinator: no replica covers a read's causal context");
                return self.fail(cx, pending, Unavailable::Behind);
            }
            let (have, need) = match &pending.phase {
                Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. } => tally.progress(),
                _ => (0, pending.need.at_least()),
            };
            sometimes!(cx, "coordinator: a request timed out");
            return self.fail(cx, pending, Unavailable::TimedOut { have, need });
        }
        if self.widen_local_read(cx, pending) || self.hedge(cx, pending) {
            return;
        }
        // The wait in this node's own queue is no fault of a peer.
        let (held_up, overdue): (Vec<NodeId>, Vec<NodeId>) =
            pending.unanswered().partition(|node| pending.is_held_up(cx, *node));
        if !held_up.is_empty() && overdue.is_empty() {
            return pending.set_timer(cx, cx.instant() + cx.shared.config.resend_interval);
        }
        overdue.into_iter().for_each(|node| cx.shared.health.on_overdue(node));
        pending.was_resent = true;
        match &pending.phase {
            Phase::Query(_) => sometimes!(cx, "coordinator: a query is resent to silent replicas"),
            Phase::Store { write_back: true, .. } => sometimes!(cx, "coordinator: a write-back is resent"),
            Phase::Store { write_back: false, .. } => sometimes!(cx, "coordinator: a write is resent"),
            &Phase::AwaitLease { forward_at, .. } if cx.instant() >= forward_at => self.forward_waiting(cx, pending),
            Phase::AwaitTimestamp { .. } | Phase::AwaitLease { .. } => {
                sometimes!(cx, "coordinator: a write is still waiting for a timestamp lease")
            }
            Phase::Forwarded(delegate) if cx.inquires_first(delegate.replica, pending.write_bytes()) => {
                cx.inquire(delegate.replica, Shipment::Forward { request: pending.request, origin: delegate.origin });
            }
            Phase::Forwarded(_) => {
                sometimes!(cx, "coordinator: a write is forwarded again");
                self.send_to_delegate(cx, pending);
            }
            Phase::AssignDot | Phase::AwaitLateReads { .. } | Phase::AwaitLateAcks { .. } | Phase::Finished => {
                unreachable!("checked above")
            }
        }
        if held_up.is_empty() {
            self.replace_silent(cx, pending);
        }
        self.send_phase(cx, pending, Recipients::Silent);
        self.arm_timer(cx, pending);
    }

    /// Handles a client that stopped waiting. A write continues, because it may already have taken effect.
    pub(crate) fn on_client_gone(&mut self, cx: &mut Context<'_>, call: CallId) {
        let caller = Caller::Client(call);
        let Some((_, pending)) = self.in_flight.iter().find(|(_, pending)| pending.callers.contains(&caller)) else {
            return sometimes!(cx, "coordinator: a client disconnects after its response");
        };
        self.with_request(pending.request, |this, pending| this.remove_caller(cx, pending, caller));
    }

    fn remove_caller(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, caller: Caller) {
        pending.callers.retain(|waiting| *waiting != caller);

        let is_get = matches!(pending.kind, RequestKind::Get { .. });
        let has_no_callers = pending.callers.is_empty();
        sometimes!(cx, !has_no_callers, "coordinator: one of a request's clients disconnects");
        sometimes!(cx, has_no_callers && !is_get, "coordinator: a write continues without its client");
        if has_no_callers && is_get {
            sometimes!(cx, "coordinator: a read is cancelled when its client disconnects");
            self.finish(cx, pending);
        }
    }

    /// Runs a handler on a request, or returns `None` if the request has finished. This is the only look-up of a request.
    fn with_request<R>(
        &mut self,
        request: RequestId,
        handle: impl FnOnce(&mut Self, &mut PendingRequest) -> R,
    ) -> Option<R> {
        let mut pending = self.in_flight.take_if(request.slot, |pending| pending.request == request)?;
        let result = handle(self, &mut pending);
        self.put_back(pending);
        Some(result)
    }

    /// Runs a handler on each of the affected requests, in slot order.
    fn with_requests(
        &mut self,
        is_affected: impl Fn(&PendingRequest) -> bool,
        mut handle: impl FnMut(&mut Self, &mut PendingRequest),
    ) {
        let affected = self.in_flight.iter().filter(|(_, pending)| is_affected(pending));
        for request in affected.map(|(_, pending)| pending.request).collect::<Vec<_>>() {
            self.with_request(request, &mut handle);
        }
    }

    #[inline]
    fn put_back(&mut self, pending: Box<PendingRequest>) {
        match pending.is_finished() {
            true => self.in_flight.free(pending.request.slot),
            false => self.in_flight.put(pending.request.slot, pending),
        }
    }

    fn emit_phase_done(
        cx: &mut Context<'_>,
        pending: &PendingRequest,
        tally: &Tally,
        phase: PhaseKind,
        summary: &Summary,
    ) {
        let notice = || CoordinatorNotice::PhaseDone {
            request: pending.request,
            key: pending.key.clone(),
            phase,
            summary: summary.clone(),
            replicas: tally.acked().collect(),
        };
        match phase {
            // Read repairs are reported even when request tracing is off.
            PhaseKind::WriteBack => cx.notice(notice()),
            PhaseKind::Query | PhaseKind::Store => cx.trace_request(notice),
        }
    }

    /// Returns the number of requests that have not been answered yet.
    pub(crate) fn len(&self) -> usize {
        self.in_flight.len() - self.lingering
    }

    /// Returns whether a request for a key of the keyspace being added is in flight.
    pub(crate) fn has_reserved_keys(&self, shared: &NodeState) -> bool {
        self.in_flight.iter().any(|(_, pending)| shared.cluster.is_reserved(pending.key.bytes()))
    }

    /// Returns whether any answered write still lacks a replica's acknowledgement.
    pub(crate) fn has_unacked_writes(&self) -> bool {
        self.in_flight.iter().any(|(_, pending)| matches!(pending.phase, Phase::AwaitLateAcks { .. }))
    }

    pub(crate) fn check_invariants(&self, shared: &NodeState) {
        let lingering_max =
            shared.config.limits.get(Limit::LingeringWrites).max(shared.config.limits.get(Limit::LingeringReads));
        assert!(self.len() <= shared.config.in_flight_max && self.lingering <= lingering_max);
        let will_progress = || shared.timestamps.is_renewing() || shared.timers.is_set(CoordinatorTimer::Wall);
        assert!(
            self.awaiting_timestamp.is_empty() || will_progress(),
            "requests waiting for a timestamp need a lease renewal or a timer"
        );
    }

    /// Checks the invariants of every request in flight.
    pub(crate) fn check_all_invariants(&self, shared: &NodeState) {
        for (slot, pending) in self.in_flight.iter() {
            assert!(pending.request.slot as usize == slot);
            assert!(
                shared.timers.is_set(CoordinatorTimer::Request(pending.request)),
                "every request in flight has a timer set"
            );
        }
        let lingering = self.in_flight.iter().filter(|(_, pending)| pending.is_answered());
        assert!(lingering.count() == self.lingering);
        assert!(self.in_flight.iter().map(|(_, pending)| pending.write_bytes()).sum::<usize>() == self.write_bytes);
    }
}
