//! Write forwarding: a write for which this node cannot assign a version is coordinated by one of the key's replicas,
//! the *delegate*.
//!
//! A node cannot assign a version if its disk is faulty, rejects a lease extension or takes half of the request's timeout
//! for it, if its wall clock is untrusted, or if its restart hold lasts longer than that timeout. The write would then fail
//! although any replica could assign one. With three replicas, forwarding adds a second round trip to an `lww` write, and
//! a third round trip and two messages (twelve instead of ten) to a register write; and while the delegate is silent, no
//! other node may be asked.
//!
//! In a `siblings` keyspace only replicas assign dots (see `dots`), so every other node forwards its writes. A removal is
//! forwarded to the key's first replica (see `removal`).
//!
//! The delegate coordinates the write as if it came from its own client and replies to the forwarding node, so each
//! call still gets one reply from the node that it was sent to. While the delegate is silent, the request is resent to
//! the *same* boot of the same node, which deduplicates it (see `forwarded`). Only a definite reply that the write was
//! not done allows trying another replica, and finally the local clock. If the delegate never replies or its connection
//! is lost, the outcome is indeterminate. A forwarded write is not forwarded again.
//!
//! State: each request records its delegate and the replicas that declined. Writes forwarded by peers are tracked in
//! `forwarded`.

use super::forwarded::ForwardStatus;
use super::pending::{Caller, Delegate, PendingRequest, Purpose};
use super::{Coordinator, Phase, RequestKind, Write, sloppy};
use crate::cluster::ReplicaSlot;
use crate::io::effect::{ClientResponse, CoordinatorNotice, Outcome, RequestRefusal, Unavailable};
use crate::io::input::{Command, KeyRequest, Lifetime};
use crate::io::message::{Body, ForwardMessage, ForwardOutcome, QueryDetail};
use crate::state::context::{Context, NodeState};
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, PartitionRef, RequestId};
use crate::types::keyspace::Versions;
use crate::types::version::{CausalContext, Content, Hlc, Version};
use alloc::boxed::Box;

impl Coordinator {
    /// Starts a write that has no version yet. It queries the replicas first if its version depends on theirs, and
    /// otherwise uses the local clock.
    pub(super) fn begin_write(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let RequestKind::Write(write) = &pending.kind else { unreachable!("only writes get a version") };
        match &write.purpose {
            Purpose::Plain => {}
            Purpose::PutAt(version) => return self.begin_put_at(cx, pending, **version),
            Purpose::Removal(_) => return self.begin_removal(cx, pending),
        }
        let &Write { versions, keeps_ttl, has_future_context, has_queried, ref content, ref seen, .. } = write;
        let floor = seen.newest();
        let is_blind_delete = *content == Content::Tombstone && seen.is_absent() && !has_queried;
        // All writes above a floor that is ahead of the clock would get the same timestamp.
        let is_floor_ahead = pending.gc_floor(cx) > Hlc::of_wall_clock(cx.now.wall);
        let has_future_version = has_future_context
            || is_floor_ahead
            || cx.shared.timestamps.is_behind_earlier_timestamps(cx.now.wall)
            || self.future_versions.get(&pending.key).is_some();
        match versions {
            _ if keeps_ttl => self.begin_query(cx, pending, QueryDetail::Record),
            Versions::Quorum | Versions::Head => self.begin_query(cx, pending, QueryDetail::Summary),
            Versions::Clock if has_future_version => {
                sometimes!(cx, "forward: a write queries first because of a future version");
                self.begin_query(cx, pending, QueryDetail::Summary);
            }
            Versions::Replica if is_blind_delete => {
                sometimes!(cx, "forward: a delete without context queries first");
                self.begin_query(cx, pending, QueryDetail::Summary);
            }
            Versions::Clock | Versions::Replica => self.choose_version(cx, pending, floor),
        }
    }

    /// Forwards a write for which this node cannot assign a version in time. Without a delegate, it fails with `reason`.
    pub(super) fn forward(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, reason: Unavailable) {
        let Some(delegate) = self.choose_delegate(cx, pending) else { return self.fail(cx, pending, reason) };
        let RequestKind::Write(write) = &pending.kind else { unreachable!("only writes are forwarded") };
        if !write.declined_by.is_empty() && !cx.shared.health.is_reachable(delegate.replica) {
            // Trying an unreachable node would only turn a definite failure into an unknown outcome.
            return self.fail(cx, pending, reason);
        }
        sometimes!(cx, !write.declined_by.is_empty(), "forward: a second delegate is tried");
        self.forward_to(cx, pending, delegate);
    }

    /// Forwards a write whose timestamp lease is overdue. Without a reachable delegate, it keeps waiting.
    pub(super) fn forward_waiting(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        if let Some(delegate) = self.choose_delegate(cx, pending)
            && cx.shared.health.is_reachable(delegate.replica)
        {
            sometimes!(cx, "forward: a write gives up waiting for a slow disk");
            self.awaiting_timestamp.retain(|&waiting| waiting != pending.request);
            self.forward_to(cx, pending, delegate);
        }
    }

    /// Forwards a write to a replica with a better disk, or fails one that needs the failed local disk. Returns false if
    /// this node should coordinate it all the same.
    pub(super) fn avoid_faulty_disk(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) -> bool {
        if let Some(delegate) = self.choose_delegate(cx, pending)
            && cx.shared.health.is_reachable(delegate.replica)
            && cx.shared.health.has_better_disk(delegate.replica)
            && (cx.shared.health.is_own_disk_broken() || !cx.shared.health.is_link_slow(delegate.replica))
        {
            sometimes!(cx, "forward: a node with a faulty disk forwards a write");
            self.forward_to(cx, pending, delegate);
            return true;
        }

        let needs_dot = matches!(pending.kind, RequestKind::Write(Write { versions: Versions::Replica, .. }));
        if !needs_dot || !cx.shared.health.has_disk_failed() {
            return false;
        }
        let need = pending.need.at_least();
        self.fail(cx, pending, Unavailable::TooManyRefusals { have: 0, need });
        true
    }

    /// Forwards a write that needs a timestamp. Without a reachable delegate, it fails with `reason`.
    pub(super) fn avoid_untrusted_clock(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut PendingRequest,
        reason: Unavailable,
    ) {
        match self.choose_delegate(cx, pending) {
            Some(delegate) if cx.shared.health.is_reachable(delegate.replica) => {
                sometimes!(cx, "forward: a node with an untrusted clock forwards a write");
                self.forward_to(cx, pending, delegate);
            }
            Some(_) | None => {
                sometimes!(cx, "coordinator: a write is rejected because the local wall clock is untrusted");
                self.fail(cx, pending, reason);
            }
        }
    }

    /// Returns a node that is in sync, has an accepted boot, and has not declined before. There is none for a write that
    /// was itself forwarded here, or that has been stored under a first version.
    fn choose_delegate(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) -> Option<Delegate> {
        let RequestKind::Write(write) = &pending.kind else { unreachable!("only writes are forwarded") };
        if write.sent.is_some() {
            return None;
        }
        let replicas = cx.shared.cluster.replicas(pending.group, pending.partition);
        let is_eligible = |replica: &ReplicaSlot| {
            cx.shared.cluster.counts_in_region(PartitionRef::new(pending.group, pending.partition), *replica)
                && !pending.is_forwarded()
                && !write.declined_by.contains(&replica.node)
        };
        let is_eligible_fallback = |node: &NodeId| !pending.is_forwarded() && !write.declined_by.contains(node);
        let fallbacks = sloppy::fallbacks_if_isolated(cx, pending)
            .filter(|node| is_eligible_fallback(node) && *node != cx.shared.me);
        // For a local level, the coordinator's region determines which replicas count.
        let local_region = cx.shared.cluster.region(cx.shared.me);
        let is_local = |node: &NodeId| cx.shared.cluster.region(*node) == local_region;
        let replicas = replicas.replicas().filter(is_eligible).map(|replica| replica.node);
        let delegates =
            fallbacks.chain(replicas).filter(|node| !pending.need.is_local() || is_local(node)).filter_map(|node| {
                let &(incarnation, boot) = cx.shared.accepted_peers.get(&node)?;
                Some(Delegate { replica: node, incarnation, boot, origin: pending.request })
            });
        delegates.min_by_key(|delegate| (delegate_rank(cx.shared, delegate.replica), !is_local(&delegate.replica)))
    }

    /// Returns the first of the healthiest replicas, on which nodes with the same view agree. Returns `None` if that is
    /// this node, or if the request should stay here for another reason.
    pub(super) fn first_replica(&self, cx: &Context<'_>, pending: &PendingRequest) -> Option<Delegate> {
        let RequestKind::Write(write) = &pending.kind else { unreachable!("only writes are forwarded") };
        let NodeState { cluster, health, accepted_peers, me, .. } = &*cx.shared;
        let partition = PartitionRef::new(pending.group, pending.partition);
        let is_eligible = |slot: &ReplicaSlot| {
            cluster.counts_in_region(partition, *slot)
                && !write.declined_by.contains(&slot.node)
                && (!pending.need.is_local() || cx.shared.is_in_region(slot.node))
                && (slot.node == *me || accepted_peers.contains_key(&slot.node))
        };
        let replicas = cluster.replicas(partition.group, partition.id).replicas().filter(is_eligible);
        let replica = replicas.map(|slot| slot.node).min_by_key(|node| delegate_rank(cx.shared, *node))?;
        if replica == *me || pending.is_forwarded() || !health.is_reachable(replica) {
            return None;
        }

        let (incarnation, boot) = accepted_peers[&replica];
        Some(Delegate { replica, incarnation, boot, origin: pending.request })
    }

    pub(super) fn forward_to(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, delegate: Delegate) {
        // Two nodes that forward removals to each other must not wait for each other's turn.
        self.removals.remove(&pending.key, pending.request);
        (pending.phase, pending.sent_at) = (Phase::Forwarded(delegate), cx.instant());
        cx.trace_request(|| CoordinatorNotice::Forwarded { request: pending.request, request_id: delegate.origin });
        self.send_to_delegate(cx, pending);
        self.extend_timer(cx, pending);
    }

    /// Sends or resends the write to its delegate.
    pub(super) fn send_to_delegate(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let (Phase::Forwarded(delegate), RequestKind::Write(write)) = (&pending.phase, &pending.kind) else {
            unreachable!("the request is a forwarded write")
        };
        let Delegate { replica, incarnation, boot, origin } = *delegate;
        let (request, request_id, key, is_sloppy) = (pending.request, origin, pending.key.clone(), pending.is_sloppy);
        let within = pending.deadline.since(cx.instant());
        let seen = Box::new(write.seen.clone());
        let need = pending.scaling.to_forwarded(pending.need);
        let message = match &write.purpose {
            Purpose::Removal(removal) if removal.is_exact => {
                ForwardMessage::Remove { request, incarnation, boot, within, key, seen, need, is_sloppy }
            }
            Purpose::Removal(_) | Purpose::Plain | Purpose::PutAt(_) => {
                let content = write.content.clone();
                let ttl = match write.lifetime {
                    Lifetime::For(ttl) => Some(ttl),
                    Lifetime::Forever | Lifetime::AsBefore => None,
                };
                ForwardMessage::Write {
                    request,
                    request_id,
                    incarnation,
                    boot,
                    within,
                    key,
                    content,
                    ttl,
                    seen,
                    need,
                    is_sloppy,
                }
            }
        };
        cx.send(replica, Body::Forward(message));
    }

    /// Returns whether a forwarded write is in progress, and its outcome will go to `request`.
    pub(crate) fn is_coordinating(&self, from: NodeId, request: RequestId, origin: RequestId) -> bool {
        self.forwarded.waiting_request(from, origin) == Some(request)
    }

    pub(crate) fn on_forward(&mut self, cx: &mut Context<'_>, from: NodeId, message: ForwardMessage, is_serving: bool) {
        let request_for = |key, within, consistency, command| KeyRequest {
            id: None,
            key,
            timeout: Some(within),
            consistency,
            command,
        };
        let (request, origin, addressee, client_request) = match message {
            ForwardMessage::Write {
                request,
                request_id,
                incarnation,
                boot,
                within,
                key,
                content,
                ttl,
                seen,
                need,
                is_sloppy,
            } => {
                let context = Some(CausalContext::of(*seen));
                let command = match content {
                    Content::Value(value) => {
                        let ttl = ttl.map_or(Lifetime::Forever, Lifetime::For);
                        Command::Put { value, ttl, context, presented: None }
                    }
                    Content::Tombstone => Command::Delete { context, presented: None },
                };
                (
                    request,
                    request_id,
                    (incarnation, boot),
                    request_for(key, within, need.consistency(is_sloppy), command),
                )
            }
            ForwardMessage::Remove { request, incarnation, boot, within, key, seen, need, is_sloppy } => {
                let command = Command::Remove { context: Some(CausalContext::of(*seen)) };
                (request, request, (incarnation, boot), request_for(key, within, need.consistency(is_sloppy), command))
            }
            ForwardMessage::Ended { request, end } => {
                // A late reply to a request that has finished needs no action.
                self.with_request(request, |this, pending| this.on_forwarded_end(cx, from, pending, end));
                return;
            }
        };

        if addressee != (cx.shared.sender.incarnation, cx.shared.sender.boot) {
            sometimes!(cx, "forward: a write is addressed to an earlier boot");
            let end = ForwardOutcome::Unknown { version: Version::ABSENT };
            return cx.send(from, Body::Forward(ForwardMessage::Ended { request, end }));
        }
        match self.forwarded.register(from, origin, request) {
            ForwardStatus::New => {
                let allowed = is_serving.ok_or(Unavailable::Starting);
                self.on_client(cx, Caller::Node { node: from, origin }, client_request, allowed);
            }
            ForwardStatus::InProgress => sometimes!(cx, "forward: a duplicate arrives for a write in progress"),
            ForwardStatus::Finished(end) => {
                sometimes!(cx, "forward: a duplicate arrives for a finished write");
                cx.send(from, Body::Forward(ForwardMessage::Ended { request, end }));
            }
        }
    }

    fn on_forwarded_end(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        pending: &mut PendingRequest,
        end: ForwardOutcome,
    ) {
        // The request may have moved on to another delegate.
        if !matches!(&pending.phase, Phase::Forwarded(delegate) if delegate.replica == from) {
            return;
        }
        let response = match end {
            ForwardOutcome::Stored { held: stored, acks, hints } => {
                sometimes!(cx, "forward: the delegate stores the write");
                let version = stored.newest();
                let context = CausalContext::of(stored);
                let outcome = pending.removal().map_or(Outcome::Stored, |removal| removal.outcome_of_stored_forward());
                ClientResponse { context, acks, hints, ..ClientResponse::of(outcome, version) }
            }
            ForwardOutcome::NothingRemoved { held, acks, hints } => {
                let version = held.newest();
                ClientResponse {
                    context: CausalContext::of(held),
                    acks,
                    hints,
                    ..ClientResponse::of(Outcome::Missing, version)
                }
            }
            ForwardOutcome::Unknown { version } => {
                sometimes!(cx, "forward: the delegate reports an unknown outcome");
                ClientResponse::of(Outcome::Unknown, version)
            }
            ForwardOutcome::TooManySiblings { values } => {
                sometimes!(cx, "forward: the delegate reports too many siblings");
                let refusal = RequestRefusal::TooManySiblings { values: values as usize };
                ClientResponse::of(Outcome::Refused(refusal), Version::ABSENT)
            }
            ForwardOutcome::NotDone => {
                sometimes!(cx, "forward: the delegate declines");
                let RequestKind::Write(write) = &mut pending.kind else { unreachable!("only writes are forwarded") };
                write.declined_by.push(from);
                if write.keeps_ttl {
                    // The TTL may have changed meanwhile, so the next query inherits it anew.
                    write.lifetime = Lifetime::AsBefore;
                }
                // Back to the initial state: nothing was stored, so the write fails definitely if no other node can
                // take it.
                pending.phase = Phase::AwaitTimestamp { floor: write.seen.newest() };
                return self.begin_write(cx, pending);
            }
        };
        self.answer(cx, pending, response);
        self.finish(cx, pending);
    }

    /// Sends a response to a client or to the node that forwarded the write.
    pub(super) fn respond(&mut self, cx: &mut Context<'_>, caller: Caller, response: ClientResponse) {
        let (node, origin) = match caller {
            Caller::Client(call) => return cx.reply(call, response),
            Caller::Node { node, origin } => (node, origin),
        };
        let ClientResponse { outcome, version, context, acks, via: _, hints, superseded: _, ttl: _, ttl_max: _ } =
            response;
        let end = match outcome {
            Outcome::Stored => ForwardOutcome::Stored { held: context.summary().clone(), acks, hints },
            Outcome::Missing => ForwardOutcome::NothingRemoved { held: context.summary().clone(), acks, hints },
            Outcome::Unknown => ForwardOutcome::Unknown { version },
            Outcome::Refused(RequestRefusal::TooManySiblings { values }) => {
                ForwardOutcome::TooManySiblings { values: values as u32 }
            }
            Outcome::Unavailable(_) | Outcome::Overloaded { .. } | Outcome::Refused(_) => ForwardOutcome::NotDone,
            Outcome::Values(_)
            | Outcome::Changed { .. }
            | Outcome::Page(_)
            | Outcome::Evaluated { .. }
            | Outcome::Unmet { .. } => {
                unreachable!("only puts and deletes are forwarded")
            }
        };
        let limit = cx.shared.config.remembered_operations_max;
        if let Some(request) = self.forwarded.finish(node, origin, &end, limit) {
            cx.send(node, Body::Forward(ForwardMessage::Ended { request, end }));
        }
    }
}

/// Orders the candidates for a delegate. A responsive one with a fast disk and link comes first, since no other may be tried
/// while it is silent; then one with space.
fn delegate_rank(shared: &NodeState, replica: NodeId) -> impl Ord + use<> {
    let health = &shared.health;
    (
        !health.can_serve(replica),
        !shared.health.is_preferred(replica),
        health.suspicion(replica),
        health.is_deaf(replica),
        !health.has_space(replica),
    )
}
