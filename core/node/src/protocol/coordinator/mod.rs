//! Quorum coordinator: sends a client request to the key's replicas, counts their responses, replies once, and repairs
//! lagging replicas.
//!
//! A request has at most two *phases*. Each sends a message to the replicas of the key and tallies their responses:
//!
//! | request | first phase | second phase |
//! |---|---|---|
//! | get | query the replicas' records | write back the result, unless enough replicas have it |
//! | put, delete (`lww`) | store with a local timestamp | |
//! | put, delete (`register`) | query the highest version | store with a higher version |
//! | put (`siblings`) | assign a dot on this replica alone | store the resulting record (see `dots`) |
//! | retry with a version | store with that version | |
//! | expire | query the current record | store it with a new expiry time |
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
mod pending;
mod phase;
mod queued_values;
mod read;
mod repair_budget;
mod resends;
mod sloppy;
mod slots;
mod write;
mod write_order;

use crate::cluster::PartitionConfig;
use crate::cluster::quorum::{Tally, Verdict};
use crate::io::effect::{ClientResponse, CoordinatorNotice, Outcome, PhaseKind, Unavailable};
use crate::io::input::{Command, KeyRequest, Lifetime};
use crate::io::message::{QueryDetail, ReplicaRefusal, ReplicaReply, Round, Sender};
use crate::io::timers::CoordinatorTimer;
use crate::state::context::{Context, NodeState};
use crate::types::coverage::sometimes;
use crate::types::id::PartitionRef;
use crate::types::id::{CallId, Epoch, GroupId, NodeId, PartitionId, RequestId, StoreToken};
use crate::types::keyspace::Need;
use crate::types::version::{CausalContext, Summary, Version};
pub(crate) use forward::Caller;

use admission::Load;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use forwarded::ForwardedWrites;
use future_versions::FutureVersions;
use hedging::LatencyEstimate;
use operations::{Operations, PriorAttempt, RetryAction};
use pending::{PendingRequest, Phase, Query, RequestKind, Write};
use phase::Recipients;
use repair_budget::RepairBudget;
use serde::{Deserialize, Serialize};
use slots::Slots;
use write_order::WriteOrder;

/// Limit on lingering requests for answered reads, each of which keeps its value. Beyond it, a replica that responds
/// late is left for the next read to repair.
const LINGERING_READS_MAX: usize = 1_024;

/// The corresponding limit for answered writes, which keep no value. Beyond it, a silent replica is immediately treated
/// as having missed the write.
const LINGERING_WRITES_MAX: usize = 4_096;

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
    write_order: WriteOrder,
}

/// An epoch mismatch revealed by a replica's reply, for the router to act on.
pub(crate) enum EpochMismatch {
    None,
    /// The replica has a newer partition configuration.
    ReplicaAhead(PartitionConfig),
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
        // A retry needs no space on the replicas that its first attempt has reached.
        if attempt.is_none() && full_disks::lacks_space(cx, &admitted) {
            let reason = Unavailable::TooManyRefusals { have: 0, need: admitted.need.at_least() };
            return self.respond(cx, call, admission::rejection(Outcome::Unavailable(reason), attempted));
        }
        let (partition, need, scaling) =
            (PartitionRef::new(admitted.group, admitted.partition), admitted.need, admitted.scaling);
        let NodeState { cluster, reachability, me, .. } = &mut *cx.shared;
        let replicas = cluster.replicas(partition.group, partition.id);
        if let Need::Homes(need) = need
            && !replicas.can_reach_quorum_by_size(|size| scaling.needed(need, size))
        {
            sometimes!(cx, "coordinator: too few replicas are in sync");
            let reason = Unavailable::TooManyRefusals { have: 0, need };
            return self.respond(cx, call, admission::rejection(Outcome::Unavailable(reason), attempted));
        }
        let is_replica = replicas.replica_on(*me).is_some();
        let is_read = matches!(admitted.goal, RequestKind::Get { .. });
        let tally = || {
            cluster
                .scaled_tally(partition, (need, scaling), *me, is_read)
                .expect("admission has checked that the level is possible")
        };
        if let Err((have, required)) = reachability.check_quorum_reachable(partition, tally, cx.now.monotonic)
            && !(admitted.is_sloppy && sloppy::is_quorum_reachable(cx, partition, (need, scaling), is_read))
        {
            let reason = Unavailable::Silent { have, need: required };
            return self.respond(cx, call, admission::rejection(Outcome::Unavailable(reason), attempted));
        }
        let slot = self.in_flight.vacant();
        self.request_counter += 1;
        let Sender { incarnation, boot, .. } = cx.shared.sender;
        let request = RequestId { incarnation, boot, counter: self.request_counter, slot: slot as u32 };
        cx.trace_request(|| match call {
            Caller::Client(call) => CoordinatorNotice::Begun { call, request },
            Caller::Node { origin, .. } => CoordinatorNotice::TakenOver { request_id: origin, request },
        });
        if let Some(id) = &admitted.id {
            self.operations.begin(id.clone(), request, &admitted.key, admitted.goal.write_hash());
        }
        if !is_replica {
            sometimes!(cx, "coordinator: the coordinator is not a replica");
        }
        let pending = PendingRequest {
            request,
            callers: alloc::vec![call],
            id: admitted.id,
            key: admitted.key,
            group: admitted.group,
            partition: admitted.partition,
            // Each phase sets its own epoch.
            epoch: Epoch(0),
            need: admitted.need,
            scaling,
            is_sloppy: admitted.is_sloppy,
            hints: 0,
            deadline: cx.instant() + admitted.timeout,
            goal: admitted.goal,
            // A placeholder; the first phase replaces it within this input.
            phase: Phase::AwaitTimestamp { floor: Version::ABSENT },
            phase_number: 0,
            unverified: None,
        };
        self.write_bytes += pending.write_bytes();
        self.in_flight.insert(pending);
        self.arm_timer(cx, request);
        let is_full = self.in_flight.len() == cx.shared.config.in_flight_max;
        sometimes!(cx, is_full, "coordinator: the in-flight limit is reached");
        match (&mut self.in_flight[slot].goal, attempt) {
            (RequestKind::Get { .. }, _) => self.begin_read(cx, request, needs_values),
            (RequestKind::Expire { .. }, _) => self.begin_query(cx, request, QueryDetail::Record),
            (RequestKind::Write(write), Some(PriorAttempt::Chosen(version))) => {
                let is_far_future = write.future_bound.is_some_and(|bound| version.hlc > bound);
                let keeps_expiry = write.lifetime == Lifetime::AsBefore;
                if is_far_future || keeps_expiry {
                    write.presented = Some(version);
                    self.begin_query(
                        cx,
                        request,
                        if keeps_expiry { QueryDetail::Record } else { QueryDetail::Summary },
                    );
                } else {
                    self.store_chosen(cx, request, version);
                }
            }
            (RequestKind::Write(_), Some(PriorAttempt::Forwarded(delegate))) => self.forward_to(cx, request, delegate),
            (RequestKind::Write(_), Some(PriorAttempt::Lost)) => {
                self.answer(cx, request, admission::rejection(Outcome::Unknown, None));
                self.finish(cx, request);
            }
            (RequestKind::Write(_), None) => self.begin_write_in_order(cx, request, call),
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
            | Command::Transaction(_) => {
                return None;
            }
            Command::Put { presented, value, ttl, .. } => (*presented, Some(&value[..]), *ttl),
            Command::Delete { presented, .. } => (*presented, None, Lifetime::Forever),
        };
        presented
            .or_else(|| self.operations.attempt_version(id.as_ref()?, key, operations::write_hash(value, lifetime)))
    }

    /// Looks up the request's operation id. A retry of a request in flight is joined to it.
    fn look_up_operation(&mut self, cx: &mut Context<'_>, call: Caller, admitted: &admission::Admitted) -> RetryAction {
        let Some(id) = &admitted.id else { return RetryAction::New };
        match self.operations.find(id, &admitted.key, admitted.goal.write_hash()) {
            Ok(operations::OperationStatus::Unseen) => RetryAction::New,
            Ok(operations::OperationStatus::InFlight(request)) => {
                sometimes!(cx, "coordinator: a retry joined its first attempt");
                if let Caller::Client(call) = call {
                    cx.trace_request(|| CoordinatorNotice::Joined { call, request });
                }
                let pending = &mut self.in_flight[request.slot as usize];
                assert!(pending.request == request);
                pending.callers.push(call);
                RetryAction::Handled
            }
            Ok(operations::OperationStatus::Attempted(attempt)) => {
                sometimes!(
                    cx,
                    matches!(attempt, PriorAttempt::Chosen(_)),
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
    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, reply: ReplicaReply) -> EpochMismatch {
        let round = reply.round();
        let Round { request, phase, epoch } = round;
        let Sender { incarnation, boot, .. } = cx.shared.sender;
        if (request.incarnation, request.boot) != (incarnation, boot) {
            sometimes!(cx, "coordinator: a reply is for an earlier boot");
            return EpochMismatch::None;
        }
        if let ReplicaReply::Refused { refusal: ReplicaRefusal::StaleEpoch { config }, .. } = reply {
            sometimes!(cx, "coordinator: a replica has a newer epoch");
            return EpochMismatch::ReplicaAhead(config);
        }
        let Some(pending) = self.pending(request) else { return EpochMismatch::None };
        let is_target = match &pending.phase {
            Phase::Query(Query { tally, .. })
            | Phase::Store { tally, .. }
            | Phase::AwaitLateReads { tally, .. }
            | Phase::AwaitLateAcks { tally, .. } => tally.is_target(from),
            Phase::AwaitTimestamp { .. } | Phase::AwaitLease { .. } | Phase::AssignDot | Phase::Forwarded(_) => true,
        };
        if !is_target {
            return EpochMismatch::None;
        }
        if (pending.phase_number, pending.epoch) != (phase, epoch) {
            sometimes!(cx, "coordinator: a reply is for an earlier phase");
            return EpochMismatch::None;
        }
        match reply {
            ReplicaReply::Found { found, .. } => self.on_found(cx, request, from, found),
            ReplicaReply::Stored { held: stored, .. } => self.on_store_ack(cx, request, from, stored),
            ReplicaReply::Refused { refusal: ReplicaRefusal::Behind { .. }, .. } => {
                sometimes!(cx, "coordinator: a replica has an older epoch");
                return EpochMismatch::ReplicaBehind(pending.group, pending.partition);
            }
            ReplicaReply::Refused { .. } => self.on_refused(cx, request, from),
        }
        EpochMismatch::None
    }

    fn on_refused(&mut self, cx: &mut Context<'_>, request: RequestId, from: NodeId) {
        let pending = self.pending(request).expect("checked by the caller");
        if matches!(pending.phase, Phase::AwaitLateAcks { .. }) {
            return self.on_late_response(cx, request, from, None);
        }
        let (Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. }) = &mut pending.phase else { return };
        if tally.nack(from) != Verdict::Unreachable {
            return sometimes!(cx, "coordinator: a replica refuses but a quorum is still possible");
        }
        if self.widen_local_read(cx, request) {
            return;
        }
        if self.replace_silent(cx, request) {
            return self.send_phase(cx, request, Recipients::Silent);
        }
        if self.query_full_replicas(cx, request) {
            return;
        }
        let pending = self.pending(request).expect("checked above");
        let (Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. }) = &pending.phase else { return };
        sometimes!(cx, "coordinator: too many refusals");
        let (have, need) = tally.progress();
        self.fail(cx, request, Unavailable::TooManyRefusals { have, need });
    }

    /// Fails a request. The outcome depends on whether anything may have been stored.
    fn fail(&mut self, cx: &mut Context<'_>, request: RequestId, reason: Unavailable) {
        let pending = self.pending(request).expect("only a request in flight can fail");
        let (outcome, version, acks) = match (&pending.goal, &pending.phase) {
            (goal @ (RequestKind::Write(_) | RequestKind::Expire { .. }), Phase::Store { tally, record, .. }) => {
                sometimes!(cx, "coordinator: a write has an unknown outcome");
                (Outcome::Unknown, goal.stored_version(record.summary()).0, tally.acks())
            }
            // The record may have been stored under an earlier epoch, or by an earlier attempt.
            (goal, _) if pending.unverified.is_some() => {
                let sent = pending.unverified.as_ref().expect("checked by the match guard").summary();
                (Outcome::Unknown, goal.stored_version(sent).0, 0)
            }
            // A retry: the earlier attempt may have taken effect, whatever happens to this one.
            (RequestKind::Write(Write { presented: Some(version), .. }), Phase::Query(_)) => {
                sometimes!(cx, "coordinator: a retry fails before it stored anything");
                (Outcome::Unknown, *version, 0)
            }
            (_, Phase::Query(Query { seen, tally, .. })) => {
                let is_read = matches!(pending.goal, RequestKind::Get { .. });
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
            (_, Phase::AwaitLateReads { .. } | Phase::AwaitLateAcks { .. }) => {
                unreachable!("an answered request cannot fail")
            }
        };
        let (context, superseded) = (CausalContext::EMPTY, pending.goal.superseded());
        let is_write = !matches!(pending.goal, RequestKind::Get { .. });
        self.answer(cx, request, ClientResponse { context, acks, superseded, ..ClientResponse::of(outcome, version) });
        if is_write {
            // Some replicas may have the write, so make sure that the others get it too.
            self.finish_with_hints(cx, request);
        } else {
            self.finish(cx, request);
        }
    }

    /// Sends the response to every call that waits for the request.
    fn answer(&mut self, cx: &mut Context<'_>, request: RequestId, response: ClientResponse) {
        let stored = if response.outcome == Outcome::Stored { response.version } else { Version::ABSENT };
        self.write_order.release(request, stored);

        let pending = self.pending(request).expect("only a request in flight can be answered");
        let calls = core::mem::take(&mut pending.callers);
        sometimes!(cx, calls.is_empty(), "coordinator: a request completes with no client waiting");
        sometimes!(cx, calls.len() > 1, "coordinator: one response goes to multiple calls");
        for call in calls {
            self.respond(cx, call, response.clone());
        }
        let pending = self.pending(request).expect("checked above");
        if let Some(id) = pending.id.clone() {
            let attempt = match (&response.outcome, &pending.phase) {
                (Outcome::Unknown, Phase::Forwarded(delegate)) if response.version.is_absent() => {
                    Some(PriorAttempt::Forwarded(*delegate))
                }
                (Outcome::Unknown, _) if response.version.is_absent() => Some(PriorAttempt::Lost),
                (Outcome::Stored | Outcome::Unknown, _) => Some(PriorAttempt::Chosen(response.version)),
                _ => None,
            };
            let limit = cx.shared.config.remembered_operations_max;
            sometimes!(cx, attempt.is_none(), "coordinator: an operation id is released");
            let has_evicted = self.operations.finish(&id, attempt, limit);
            sometimes!(cx, has_evicted, "coordinator: the oldest operation id is evicted");
        }
    }

    /// Removes a finished request.
    fn finish(&mut self, cx: &mut Context<'_>, request: RequestId) {
        self.remove_request(cx, request);
    }

    /// Removes a finished request and returns its state.
    fn remove_request(&mut self, cx: &mut Context<'_>, request: RequestId) -> PendingRequest {
        let pending = self.in_flight.remove(request.slot as usize);
        assert!(
            pending.request == request && pending.callers.is_empty(),
            "a request is removed only after it has been answered"
        );
        self.lingering -= usize::from(pending.is_answered());
        self.write_bytes -= pending.write_bytes();
        self.awaiting_timestamp.retain(|&waiting| waiting != request);
        cx.shared.timers.cancel(CoordinatorTimer::Request(request));
        pending
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, timer: CoordinatorTimer) {
        match timer {
            CoordinatorTimer::Wall => self.retry_waiting_writes(cx, true),
            CoordinatorTimer::Request(request) => self.on_request_due(cx, request),
        }
    }

    /// Handles a request's timer: resends to silent replicas, or fails the request at its deadline.
    fn on_request_due(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("a finished request has no timer");
        if matches!(pending.phase, Phase::AwaitLateReads { .. }) {
            sometimes!(cx, "coordinator: a lingering read ends before all replicas respond");
            return self.finish(cx, request);
        }
        if let Phase::AwaitLateAcks { tally, .. } = &pending.phase {
            // A hint would send the value again.
            if tally.unanswered().any(|target| queued_values::is_value_queued(cx, target.node, request)) {
                let retry_at = cx.instant() + cx.shared.config.resend_interval;
                return cx.shared.timers.set(CoordinatorTimer::Request(request), retry_at);
            }
            sometimes!(cx, "coordinator: a replica stays silent after a write is answered");
            return self.finish_with_hints(cx, request);
        }
        if matches!(pending.phase, Phase::AssignDot) {
            if cx.instant() >= pending.deadline {
                self.respond_unknown(cx, request);
            }
            let retry_at = cx.instant() + cx.shared.config.resend_interval;
            return cx.shared.timers.set(CoordinatorTimer::Request(request), retry_at);
        }
        if cx.instant() >= pending.deadline {
            if matches!(pending.goal, RequestKind::Get { is_behind: true, .. }) {
                sometimes!(cx, "coordinator: no replica covers a read's causal context");
                return self.fail(cx, request, Unavailable::Behind);
            }
            let (have, need) = match &pending.phase {
                Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. } => tally.progress(),
                _ => (0, pending.need.at_least()),
            };
            sometimes!(cx, "coordinator: a request timed out");
            return self.fail(cx, request, Unavailable::TimedOut { have, need });
        }
        if self.widen_local_read(cx, request) || self.hedge(cx, request) {
            return;
        }
        let pending = self.pending(request).expect("checked above");
        pending.unanswered().for_each(|node| cx.shared.reachability.mark_slow(node));
        match &pending.phase {
            Phase::Query(_) => sometimes!(cx, "coordinator: a query is resent to silent replicas"),
            Phase::Store { write_back: true, .. } => sometimes!(cx, "coordinator: a write-back is resent"),
            Phase::Store { write_back: false, .. } => sometimes!(cx, "coordinator: a write is resent"),
            &Phase::AwaitLease { forward_at, .. } if cx.instant() >= forward_at => self.forward_waiting(cx, request),
            Phase::AwaitTimestamp { .. } | Phase::AwaitLease { .. } => {
                sometimes!(cx, "coordinator: a write is still waiting for a timestamp lease")
            }
            Phase::Forwarded(delegate) if queued_values::is_value_queued(cx, delegate.replica, request) => {}
            Phase::Forwarded(_) => {
                sometimes!(cx, "coordinator: a write is forwarded again");
                self.send_to_delegate(cx, request);
            }
            Phase::AssignDot | Phase::AwaitLateReads { .. } | Phase::AwaitLateAcks { .. } => {
                unreachable!("checked above")
            }
        }
        self.replace_silent(cx, request);
        self.send_phase(cx, request, Recipients::Silent);
        self.arm_timer(cx, request);
    }

    /// Handles a client that stopped waiting. A write continues, because it may already have taken effect.
    pub(crate) fn on_client_gone(&mut self, cx: &mut Context<'_>, call: CallId) {
        let abandoned = self.in_flight.iter_mut().find_map(|(_, pending)| {
            let at = pending.callers.iter().position(|&waiting| waiting == Caller::Client(call))?;
            pending.callers.remove(at);
            let is_get = matches!(pending.goal, RequestKind::Get { .. });
            Some((pending.request, is_get, pending.callers.is_empty()))
        });
        let Some((request, is_get, has_no_callers)) = abandoned else {
            return sometimes!(cx, "coordinator: a client disconnects after its response");
        };
        sometimes!(cx, !has_no_callers, "coordinator: one of a request's clients disconnects");
        sometimes!(cx, has_no_callers && !is_get, "coordinator: a write continues without its client");
        if has_no_callers && is_get {
            sometimes!(cx, "coordinator: a read is cancelled when its client disconnects");
            self.finish(cx, request);
        }
    }

    fn pending(&mut self, request: RequestId) -> Option<&mut PendingRequest> {
        self.in_flight.get_mut(request.slot as usize).filter(|pending| pending.request == request)
    }

    fn emit_phase_done(
        cx: &mut Context<'_>,
        pending: &PendingRequest,
        tally: &Tally,
        phase: PhaseKind,
        summary: Summary,
    ) {
        let notice = || {
            let (request, key) = (pending.request, pending.key.clone());
            CoordinatorNotice::PhaseDone { request, key, phase, summary, replicas: tally.acked().collect() }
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
        assert!(self.len() <= shared.config.in_flight_max && self.lingering <= LINGERING_WRITES_MAX);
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
