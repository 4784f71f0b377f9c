//! The chain head: assigns each write a sequence number and evaluates its condition.
//!
//! Requests are sequenced in the order in which the head accepts them, and a result is never re-evaluated. A request
//! that depends on the key's current value waits for that read, and later requests for the same key queue behind it.
//! Requests for other keys proceed.
//!
//! A retry is matched to its earlier update, on this head or any later one, because updates propagate down the chain. A
//! request that is older than the retained stubs may have been applied, and is not applied again.

use super::expiry::observe;
use super::full_disk::{is_full, lacks_space};
use super::link::{Link, LinkState, WriteRequest};
use super::members_min::is_short_for;
use super::pending::PendingUpdate;
use super::read::stored_state;
use super::retries::{RequestStatus, hashes_requests};
use super::watch::version_without_record;
use super::{Chain, StorePurpose, chain_id};
use crate::io::effect::ChainNotice;
use crate::io::message::{Body, ChainAnswer, ChainMessage, ObservedValue};
use crate::io::storage_op::{StoreOp, StoreOutcome};
use crate::state::clock_skew::Trust;
use crate::state::context::Context;
use crate::types::chain_update::{RequestHash, Update};
use crate::types::coverage::sometimes;
use crate::types::dedup::Verdict;
use crate::types::id::{Key, NodeId, PartitionRef};
use crate::types::limits::Limit;
use crate::types::row::Row;
use crate::types::transaction::{ChainWrite, Transaction, Written};
use crate::types::version::{Content, Expiry, VersionedValue};

impl Chain {
    /// Handles a write request from a coordinator.
    pub(super) fn on_write_request(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        key: Key,
        order: WriteRequest,
    ) {
        let me = cx.shared.me;
        let open = self.links.get_mut(&partition).filter(|link| link.stage == LinkState::Open);
        let Some(link) = open.filter(|link| link.members.head() == Some(me)) else {
            // This node is not the serving head; the coordinator will look up the head again.
            return Self::send_keepalive(cx, partition, order.from);
        };
        if is_short_for(cx, partition, &order.write) {
            // A refusal would not be final, and the result of an earlier attempt may be on too few disks.
            return Self::send_keepalive(cx, partition, order.from);
        }
        let status = link.request_status(cx, &order, &key);
        if Self::answer_if_known(cx, link, &order, status) {
            return;
        }
        if cx.shared.losses.is_beyond_repair(partition, &key) {
            // No member could apply the update to its row.
            return Self::send_keepalive(cx, partition, order.from);
        }
        let bytes = order.write.bytes() + key.bytes().len();
        let queued = || link.awaiting_read.values().map(|queue| queue.len()).sum::<usize>();
        let is_queue_full = link.is_paused() && cx.shared.config.limits.is_reached(Limit::PausedRequests, queued());
        // Updates behind one that the disk has rejected would be withdrawn with it.
        let is_blocked = link.failing_since.is_some() && is_full(cx);
        let is_over_limit =
            self.unapplied_bytes > 0 && self.unapplied_bytes + bytes > cx.shared.config.waiting_bytes_max;
        if is_over_limit || is_queue_full || is_blocked {
            // The coordinator retries, and by then there may be space.
            return Self::send_keepalive(cx, partition, order.from);
        }
        self.enqueue(cx, partition, key, order);
    }

    /// Queues a request behind the earlier ones for its key.
    pub(super) fn enqueue(&mut self, cx: &mut Context<'_>, partition: PartitionRef, key: Key, order: WriteRequest) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let queue = link.awaiting_read.entry(key.clone()).or_default();
        queue.push_back(order);
        if queue.len() == 1 {
            self.sequence_queued(cx, partition, key, None);
        }
    }

    /// Responds to a request whose id has been seen before. Returns false if the request must take its key's turn.
    fn answer_if_known(cx: &mut Context<'_>, link: &mut Link, order: &WriteRequest, status: RequestStatus) -> bool {
        match status {
            RequestStatus::New | RequestStatus::Unverified(_) => return false,
            // The other write, or the one that evicts the client or its result, may still be lost with this head.
            RequestStatus::Queued
            | RequestStatus::Reused { is_committed: false }
            | RequestStatus::ClientEvicted { is_applied: false }
            | RequestStatus::Forgotten { is_final: false } => {
                Self::send_keepalive(cx, PartitionRef::new(link.chain.group, link.chain.partition), order.from);
            }
            RequestStatus::Sequenced(verdict) => Self::on_retry(cx, link, order, verdict),
            RequestStatus::ClientEvicted { is_applied: true } => {
                sometimes!(cx, "chain: the request of an evicted client is refused");
                Self::answer(cx, order.from, order.request_id, ChainAnswer::ClientEvicted);
            }
            RequestStatus::Forgotten { is_final: true } => {
                Self::answer(cx, order.from, order.request_id, ChainAnswer::ResultForgotten);
            }
            RequestStatus::Reused { is_committed: true } => {
                Self::answer(cx, order.from, order.request_id, ChainAnswer::IdReused);
            }
            RequestStatus::Unknown => {
                Self::answer(cx, order.from, order.request_id, ChainAnswer::Unknown);
            }
        }
        true
    }

    /// Handles a retry of a request that already has a sequence number.
    fn on_retry(cx: &mut Context<'_>, link: &mut Link, order: &WriteRequest, verdict: Verdict) {
        let sequence = verdict.sequence();
        if sequence <= link.committed {
            sometimes!(cx, "chain: a request is retried after it committed");
            sometimes!(cx, order.named.is_some(), "chain: a client retries a request id that has committed");
            let answer = to_answer(verdict, None);
            return Self::answer(cx, order.from, order.request_id, answer);
        }
        let entry = link.updates.get_mut(&sequence).expect("an uncommitted update is still in memory");
        let requester = (order.from, order.request_id);
        // The same request can arrive both directly and through a relay, and only one way may lead back.
        let has_other_route = entry.requester.as_ref().is_some_and(|(first, _)| *first != order.from);
        if entry.update.request_id != order.request_id || has_other_route {
            if !entry.other_requesters.contains(&requester) {
                entry.other_requesters.push(requester);
            }
        } else if entry.requester.is_none() {
            sometimes!(cx, "chain: a retried request was sequenced by an earlier head");
            entry.requester = Some((order.from, None));
        }
        Self::send_keepalive(cx, PartitionRef::new(link.chain.group, link.chain.partition), order.from);
    }

    /// Tells a coordinator that this node is alive, and at which epoch, when there is no result to send.
    pub(super) fn send_keepalive(cx: &mut Context<'_>, partition: PartitionRef, to: NodeId) {
        cx.send(to, Body::Chain(ChainMessage::Behind { of: chain_id(&cx.shared.cluster, partition) }));
    }

    /// Handles completion of the read of a key's current value, successful or not.
    pub(super) fn on_key_read(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        key: Key,
        outcome: StoreOutcome,
    ) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        if link.stored == link.last_sequence() {
            link.failing_since = None;
        }
        match stored_state(cx, partition, outcome) {
            Ok(current) => self.sequence_queued(cx, partition, key, Some(current)),
            Err(()) => {
                // The coordinators resend these. Meanwhile they must not hold up a write that replaces the value.
                link.awaiting_read.remove(&key);
                self.check_damage(cx, partition, key);
            }
        }
    }

    /// Like [`Self::on_key_read`], for a read of the metadata. A request that needs the value may have arrived since.
    pub(super) fn on_metadata_read(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        key: Key,
        outcome: StoreOutcome,
    ) {
        match needs_value(&self.links[&partition], &key) {
            true => self.sequence_queued(cx, partition, key, None),
            false => self.on_key_read(cx, partition, key, outcome),
        }
    }

    /// Sequences the requests queued for a key, until one needs a read of the current value.
    pub(super) fn sequence_queued(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        key: Key,
        mut found: Option<Option<VersionedValue>>,
    ) {
        loop {
            let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
            let queue = link.awaiting_read.get(&key).expect("the key has queued requests");
            let Some(order) = queue.front() else {
                link.awaiting_read.remove(&key);
                return;
            };
            if link.is_paused() {
                // The queue is resumed in the next epoch, or once the early updates are deleted.
                return;
            }
            let transaction = order.write.to_transaction();
            // A request for another key may have taken the id while this one waited.
            let mut status = link.client_id_status(cx, order, &key);
            let current = link.newest(&key).map(Update::written).or(found.take());
            if (transaction.needs_read() || matches!(status, RequestStatus::Unverified(_))) && current.is_none() {
                let row = Row::data(partition.group, partition.id, key.clone());
                return match needs_value(link, &key) {
                    true => self.submit(cx, partition, StoreOp::Read { row }, StorePurpose::ReadForWrite(key)),
                    false => {
                        self.submit(cx, partition, StoreOp::ReadMetadata { row }, StorePurpose::MetadataForWrite(key))
                    }
                };
            }
            let queue = link.awaiting_read.get_mut(&key).expect("checked above");
            let order = queue.pop_front().expect("checked above");
            if is_short_for(cx, partition, &order.write) {
                // The chain has shrunk while the request waited. Its coordinator repeats it.
                found = current;
                continue;
            }
            if let (RequestStatus::Unverified(verdict), Some(current)) = (status, &current) {
                status = link.verify(cx, &order, &key, (verdict, current.as_ref()));
            }
            if Self::answer_if_known(cx, link, &order, status) {
                found = current;
                continue;
            }
            found = current.map(|current| self.expire_if_overdue(cx, partition, &key, current));
            if order.is_expiry_check() {
                continue;
            }
            if transaction.needs_clock() && cx.wall_clock_trust() != Trust::Trusted {
                // A refusal would not be final, since a duplicate may arrive later. The coordinator retries.
                sometimes!(cx, "chain: a TTL waits for a trusted wall clock");
                Self::send_keepalive(cx, partition, order.from);
                continue;
            }
            if lacks_space(cx, partition) && transaction.may_store_value() {
                // Likewise. A coordinator that has the members' reports sends no such request.
                Self::send_keepalive(cx, partition, order.from);
                continue;
            }
            self.assign_sequence(cx, partition, &key, (order, transaction), found.as_ref().and_then(Option::as_ref));
        }
    }

    /// Evaluates a request. `current` is `None` if the key was never written, or if the request does not depend on it.
    fn assign_sequence(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        key: &Key,
        (order, transaction): (WriteRequest, Transaction),
        current: Option<&VersionedValue>,
    ) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let version = Update::version_at(link.last_sequence() + 1, cx.actor(), link.chain.epoch);
        let WriteRequest { from, request_id, named, write } = order;
        let mut observation = observe(cx, current);
        // The coordinator has admitted the values by its own limit. A refusal here would read as an unmet condition.
        observation.env.value_bytes_max = observation.env.value_bytes_max.max(transaction.longest_put());
        if current.is_none() {
            observation.env.version = version_without_record(&cx.shared.cluster, partition, &transaction);
        }
        let previous = write.returns_previous().then(|| ObservedValue {
            version: observation.env.version,
            value: match write {
                ChainWrite::Transaction(_) | ChainWrite::Read => Some(observation.encode()),
                ChainWrite::Attempt(_) => observation.state.value.clone(),
            },
        });
        let written = transaction.written(observation);
        let is_met = written.is_some();
        sometimes!(cx, !is_met, "chain: a condition fails");
        cx.trace_request(|| ChainNotice::Ordered { request_id, key: key.clone(), version, is_met });
        let request_hash = (named.is_some() && hashes_requests(cx)).then(|| RequestHash::of(key, &transaction));
        let mut update = Update {
            version,
            request_id,
            named,
            request_hash,
            key: key.clone(),
            content: None,
            expiry: None,
            is_met: false,
        };
        if let Some(Written { state, is_expiry_new }) = written {
            let expiry = match state.expires_at {
                Some(expires_at) if is_expiry_new => Some(Expiry::set_by(cx.shared.me, expires_at)),
                Some(_) => current.and_then(|current| current.expiry.as_deref().copied()),
                None => None,
            };
            update = update.writing(state.value.map_or(Content::Tombstone, Content::Value), expiry);
        }
        self.accept_update(cx, partition, update, Some((from, previous)));
    }

    /// Sends a committed update's result to all coordinators waiting for it.
    pub(super) fn reply_committed(cx: &mut Context<'_>, entry: &mut PendingUpdate) {
        let verdict = Verdict::of_update(&entry.update);
        let first = entry.requester.take();
        if let Some((to, previous)) = &first {
            Self::answer(cx, *to, entry.update.request_id, to_answer(verdict, previous.clone()));
        }
        for (to, request_id) in core::mem::take(&mut entry.other_requesters) {
            let same_request = first.as_ref().filter(|_| request_id == entry.update.request_id);
            let previous = same_request.and_then(|(_, previous)| previous.clone());
            Self::answer(cx, to, request_id, to_answer(verdict, previous));
        }
    }
}

/// Returns whether a queued request may need the key's value. One with a client's id is compared with it, if it is a retry.
fn needs_value(link: &Link, key: &Key) -> bool {
    let mut from_clients = link.awaiting_read[key].iter().filter(|order| !order.is_expiry_check());
    from_clients.any(|order| order.named.is_some() || order.write.to_transaction().needs_value())
}

fn to_answer(Verdict { version, is_met }: Verdict, previous: Option<ObservedValue>) -> ChainAnswer {
    match is_met {
        true => ChainAnswer::Done { version, before: previous },
        false => ChainAnswer::Unmet { held: previous },
    }
}
