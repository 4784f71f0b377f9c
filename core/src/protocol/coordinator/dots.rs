//! Dot assignment: a put to a `siblings` key becomes a durable event on one replica before any other node sees it.
//!
//! The replica assigns the put's version, and its own storage records the put as an event of the key
//! (`Siblings::apply_put`). The resulting record is sent to the other replicas only once that is durable. If it were sent
//! earlier, a crash could lose the event locally, and the replica's next event would appear to supersede it: a node
//! that received both would drop the first.
//!
//! Each put is exactly one event. A put issued to storage cannot be cancelled, so its request is kept until storage
//! completes, regardless of the client's timeout, and its version is not revealed before then. If storage definitely
//! rejects it, another replica may assign the dot.
//!
//! Sources: riak_kv#679 (a lost event whose counter was reused), #1046 and #1188 (sibling explosion from one put that
//! several replicas had assigned dots to).

use super::pending::PendingRequest;
use super::{Coordinator, Phase, RequestKind, sloppy};
use crate::cluster::quorum::{Tally, Verdict};
use crate::io::effect::{ClientResponse, CoordinatorNotice, Outcome, RequestRefusal, Unavailable};
use crate::io::message::{QueryDetail, Replaced};
use crate::io::storage_op::{Step, StepOutcome, StoreError, StoreOp, StoreOutcome};
use crate::state::context::{Context, FallbackRecord, ToSelf};
use crate::state::restart::Service;
use crate::types::coverage::sometimes;
use crate::types::id::{Incarnation, NodeId, Owner, PartitionRef, RequestId, StoreToken};
use crate::types::non_empty::NonEmpty;
use crate::types::row::{RowKind, RowRange};
use crate::types::version::{Actor, Put, Record, Siblings, Summary, Version};
use alloc::boxed::Box;
use alloc::vec::Vec;

use super::admission::rejection;

impl Coordinator {
    /// Returns the actor that assigns dots for the request's partition on this node: the local replica if it is in
    /// sync, or the node itself if it acts as a fallback because no replica is reachable.
    pub(super) fn dot_actor(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) -> Option<Actor> {
        let partition = PartitionRef::new(pending.group, pending.partition);
        let actor = match cx.shared.cluster.replicas(pending.group, pending.partition).replica_on(cx.shared.me) {
            Some(_) if !cx.is_screened(partition) => None,
            Some(replica) => cx
                .shared
                .cluster
                .counts_in_region(partition, replica)
                .then(|| cx.actor().for_generation(replica.generation)),
            None => {
                let is_fallback = sloppy::is_local_fallback(cx, pending);
                sometimes!(cx, is_fallback, "dots: a fallback assigns a dot because no replica is reachable");
                is_fallback.then(|| cx.actor())
            }
        }?;
        // Another region may know that this disk has forgotten dots that it had assigned.
        let salt = if cx.shared.restart.limited == Service::Region { cx.shared.restart.boot_nonce } else { 0 };
        Some(Actor { incarnation: Incarnation(actor.incarnation.0 ^ salt), ..actor })
    }

    /// Stores a put that has its version. On a fallback, hints for the replicas must be written with it.
    pub(super) fn assign_dot(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, version: Version) {
        let partition = PartitionRef::new(pending.group, pending.partition);
        let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
        pending.epoch = replicas.epoch;
        pending.phase = Phase::AssignDot;
        if replicas.replica_on(cx.shared.me).is_some() {
            return self.store_put_locally(cx, pending, version, Vec::new());
        }
        let replicas = replicas.replicas().map(|replica| replica.node).collect();
        let fallback =
            FallbackRecord { partition, key: pending.key.clone(), bytes: pending.write_bytes(), targets: replicas };
        cx.shared.to_self.push_back(ToSelf::AssignDot { request: pending.request, version, fallback });
    }

    /// Continues on a fallback with the hint steps, or forwards the put if the hint quota is exhausted.
    pub(crate) fn assign_dot_as_fallback(
        &mut self,
        cx: &mut Context<'_>,
        request: RequestId,
        version: Version,
        hint_steps: Option<Vec<Step>>,
    ) {
        let handled = self.with_request(request, |this, pending| match hint_steps {
            Some(hint_steps) => this.store_put_locally(cx, pending, version, hint_steps),
            None => this.withdraw_and_forward(cx, pending, version),
        });
        handled.expect("the request has asked for the hints in this input");
    }

    /// Issues a put to local storage, atomically with the steps in `more`.
    fn store_put_locally(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut PendingRequest,
        version: Version,
        more: Vec<Step>,
    ) {
        let RequestKind::Write(write) = &pending.kind else { unreachable!("only writes are assigned a dot") };
        let expires_at = Self::expiry_time(cx, write.lifetime);
        let config = &cx.shared.config;
        let is_replica =
            cx.shared.cluster.replicas(pending.group, pending.partition).replica_on(cx.shared.me).is_some();
        // During a move, up to twice as many replicas may assign dots.
        let wanted = cx.shared.cluster.keyspace(&pending.key).map_or(1, |keyspace| keyspace.n);
        let replica_count = u32::from(wanted.max(cx.shared.cluster.replicas(pending.group, pending.partition).size()));
        let put = Put {
            version,
            content: write.content.clone(),
            ends: expires_at,
            seen: write.seen.clone(),
            values_max: config.siblings_max,
            bytes_max: config.record_bytes_max / (2 * replica_count),
            is_alone: !is_replica,
        };
        let kind = if is_replica { RowKind::Data } else { RowKind::Hint };
        let group = pending.group;
        let partition = pending.partition;
        let row = RowRange { kind, group, partition }.row(pending.key.bytes().clone());
        let steps = NonEmpty { first: Step::AssignDot { row, put: Box::new(put) }, more };
        let token = cx.store(Owner::Coordinator, StoreOp::Apply { steps });
        self.assigning_dots.insert(token, (pending.request, version));
    }

    /// Forwards a put that this node has no space for and has stored nothing of.
    fn withdraw_and_forward(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, version: Version) {
        cx.trace_request(|| CoordinatorNotice::Withdrawn { request: pending.request, version });
        let need = pending.need.at_least();
        pending.phase = Phase::AwaitTimestamp { floor: Version::ABSENT };
        self.forward(cx, pending, Unavailable::TooManyRefusals { have: 0, need });
    }

    /// Handles completion of a dot assignment in local storage.
    pub(crate) fn on_dot_assigned(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let (request, version) =
            self.assigning_dots.remove(&token).expect("each storage operation completes exactly once");
        self.with_request(request, |this, pending| this.on_put_stored(cx, pending, version, outcome))
            .expect("a request is kept while its put is in storage");
    }

    fn on_put_stored(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut PendingRequest,
        version: Version,
        outcome: StoreOutcome,
    ) {
        let assigned = match outcome {
            StoreOutcome::Applied { done: NonEmpty { first: StepOutcome::Minted(assigned), .. }, .. } => *assigned,
            StoreOutcome::Failed { error: StoreError::Full } => {
                sometimes!(cx, "dots: the disk is full");
                return self.withdraw_and_forward(cx, pending, version);
            }
            // The put is in the log and may still appear after a restart.
            StoreOutcome::Failed { error: StoreError::Corrupt | StoreError::Io } => {
                sometimes!(cx, "dots: a storage error leaves a put's outcome unknown");
                let need = pending.need.at_least();
                return self.fail(cx, pending, Unavailable::TooManyRefusals { have: 0, need });
            }
            other => unreachable!("a dot assignment cannot have the outcome {other:?}"),
        };
        if let Some(removal) = pending.removal().filter(|_| assigned.seen.is_some()) {
            removal.on_stored(cx.shared.me, Some(&Replaced { summary: assigned.old, is_value: false }), true);
        }
        match assigned.seen {
            Some(seen) => self.replicate_put(cx, pending, assigned.record, (version, seen)),
            None => {
                sometimes!(cx, "dots: a key has too many siblings");
                cx.trace_request(|| CoordinatorNotice::Withdrawn { request: pending.request, version });
                let values = assigned.record.values().len();
                let refusal = Outcome::Refused(RequestRefusal::TooManySiblings { values });
                self.answer(cx, pending, rejection(refusal, None));
                self.finish(cx, pending);
            }
        }
    }

    /// Replicates a put that is now durable locally, by sending the key's whole record to the other replicas.
    fn replicate_put(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut PendingRequest,
        record: Siblings,
        assigned: (Version, Summary),
    ) {
        let assigned_epoch = pending.epoch;
        let mut tally = Self::new_tally(cx, pending);
        if pending.epoch == assigned_epoch {
            tally.ack(cx.shared.me);
        } else {
            sometimes!(cx, "dots: the replicas changed during the assignment");
        }
        let is_from_replica = pending.epoch == assigned_epoch && tally.is_replica(cx.shared.me);
        self.begin_store_with_dot(cx, pending, assigned, tally, record.into(), is_from_replica);
    }

    /// Starts the store phase for a record that contains the put, sending it to the replicas that have not acked.
    fn begin_store_with_dot(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut PendingRequest,
        assigned: (Version, Summary),
        tally: Tally,
        record: Record,
        is_from_replica: bool,
    ) {
        let is_forwarded = pending.is_forwarded();
        let RequestKind::Write(write) = &mut pending.kind else { unreachable!("only writes are assigned a dot") };
        let (version, mut context) = assigned;
        // The reply to a forwarded put has one field for its version and for the newest version of its context.
        if is_forwarded && context.newest() != version {
            context = Summary::of_event(version);
            context.join(&write.seen);
        }
        write.assigned = Some(Box::new((version, context)));
        let must_verify = !is_from_replica && record.has_value_up_to(pending.gc_floor(cx));
        if let Some(id) = pending.id.clone() {
            self.operations.set_version(&id, version);
        }
        if must_verify {
            return self.store_or_verify(cx, pending, record, false);
        }
        let has_quorum = tally.verdict() == Verdict::Reached;
        self.begin_phase(cx, pending, Phase::Store { tally, record, write_back: false });
        if has_quorum {
            self.on_store_quorum(cx, pending);
        }
    }

    /// Starts the retry of a put that already has a dot. The existing event is looked up, not recreated: the retry may
    /// lack the original causal context, and without it the put would supersede nothing.
    pub(super) fn begin_retry_lookup(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, version: Version) {
        let RequestKind::Write(write) = &mut pending.kind else { unreachable!("only writes have a version") };
        write.presented = Some(version);
        self.begin_query(cx, pending, QueryDetail::Record);
    }

    /// Continues a retry after its query phase. If a replica has the put, the merged record is stored on a quorum;
    /// otherwise the outcome is unknown.
    pub(super) fn on_retry_lookup_done(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut PendingRequest,
        version: Version,
    ) {
        let Phase::Query(query) = &pending.phase else { unreachable!("the request is in its query phase") };
        let event = Summary::of_event(version);
        let found = query.record.clone().filter(|record| record.summary().covers(&event));
        let Some(Record::Siblings(record)) = found else {
            let rejection = rejection(Outcome::Unknown, Some(version));
            self.answer(cx, pending, rejection);
            return self.finish(cx, pending);
        };
        let is_from_replica = pending.may_store_result(cx);
        let holders: Vec<NodeId> = query.up_to_date_nodes().collect();
        let mut tally = Self::new_tally(cx, pending);
        for holder in holders {
            tally.ack(holder);
        }
        let RequestKind::Write(write) = &mut pending.kind else { unreachable!("only writes have a version") };
        let seen = record.context_after_write(version, &write.seen);
        self.begin_store_with_dot(cx, pending, (version, seen), tally, Record::Siblings(record), is_from_replica);
    }

    /// Replies `Unknown` to the callers of a put whose deadline passed while it was in storage. The put itself
    /// continues.
    pub(super) fn respond_unknown(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let calls = core::mem::take(&mut pending.callers);
        for call in calls {
            self.respond(cx, call, ClientResponse::of(Outcome::Unknown, Version::ABSENT));
        }
    }
}
