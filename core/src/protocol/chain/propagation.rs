//! Propagation of updates: a member accepts each in order, persists it and forwards it, and the tail commits it.

use super::checkpoint::{apply_steps, step_bytes};
use super::expiry;
use super::link::LinkState;
use super::members_min::{is_short, is_short_for_deletes};
use super::overlap::OVERLAPPED_WRITE_TIME_MIN;
use super::pending::{PendingUpdate, WriteState};
use super::timing::SuccessorTimeouts;
use super::{Chain, ReplicaInstance, StorePurpose};
use crate::io::effect::ChainNotice;
use crate::io::message::{Body, ChainMessage, ObservedValue};
use crate::io::storage_op::{Step, StoreOp};
use crate::state::context::Context;
use crate::types::chain_update::{Update, row_at, update_range};
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, Owner, PartitionRef};
use crate::types::limits::Limit;
use crate::types::non_empty::NonEmpty;
use crate::types::version::Content;
use alloc::boxed::Box;

impl Chain {
    /// Handles an update from the predecessor.
    pub(super) fn on_append(&mut self, cx: &mut Context<'_>, partition: PartitionRef, from: NodeId, update: Update) {
        let me = cx.shared.me;
        let Some(link) = self.links.get_mut(&partition) else { return };
        if !link.accepts_updates() || link.members.predecessor(me) != Some(from) {
            return;
        }
        let at = update.sequence();
        if at <= link.last_sequence() {
            if let Some(entry) = link.updates.get(&at) {
                assert!(
                    entry.update.version == update.version,
                    "all members must have the same update at a sequence number"
                );
            }
            // A duplicate means that the predecessor is waiting for a response: report progress.
            let chain = link.chain;
            let reply = match at <= link.committed {
                true => ChainMessage::Committed { of: chain, up_to: link.committed },
                false => ChainMessage::Ready { of: chain, up_to: link.last_sequence(), stored: link.stored },
            };
            return cx.send(from, Body::Chain(reply));
        }
        sometimes!(cx, at > link.last_sequence() + 1, "chain: an update arrives out of order");
        let next = link.accept_or_buffer(update, &cx.shared.config.limits);
        self.accept_in_order(cx, partition, next);
    }

    /// Accepts the predecessor's next update, and the buffered ones that follow it.
    pub(super) fn accept_in_order(&mut self, cx: &mut Context<'_>, partition: PartitionRef, mut next: Option<Update>) {
        while let Some(update) = next {
            let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
            if link.flow.early.conflicts_with(&update) {
                sometimes!(cx, "chain: an update replaces an early one");
                link.flow.early.mark_obsolete();
                link.buffer(update, &cx.shared.config.limits);
                return self.delete_obsolete(cx, partition);
            }
            self.accept_update(cx, partition, update, None);
            next = self.links.get_mut(&partition).expect("the link was found above").pop_buffered();
        }
    }

    /// Accepts and persists the next update. The same write may apply committed updates to the data rows.
    pub(super) fn accept_update(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        update: Update,
        requester: Option<(NodeId, Option<ObservedValue>)>,
    ) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        self.unapplied_bytes += update.bytes();
        if let Some(expires_at) = update.expires_at().filter(|_| link.members.head() == Some(cx.shared.me)) {
            expiry::schedule_sweep(cx, partition, expires_at);
        }
        let at = update.sequence();
        if link.committed == link.last_sequence() {
            (link.successor_seen_at, link.resend_at) = (cx.instant(), cx.instant() + cx.shared.config.resend_interval);
        }
        link.append(update, requester);
        if link.members.head() == Some(cx.shared.me) {
            Self::send_early(cx, link, at);
        }
        match link.flow.early.updates.remove(&at).filter(|early| early.disk != WriteState::Failed) {
            None => self.write(cx, partition, at),
            Some(PendingUpdate { disk, sent_at, .. }) => {
                let entry = link.updates.get_mut(&at).expect("the update was just appended");
                (entry.disk, entry.sent_at) = (disk, sent_at);
                if disk == WriteState::Durable {
                    sometimes!(cx, "chain: an update is already durable when it arrives");
                    self.forward_durable(cx, partition);
                }
            }
        }
        self.schedule_check_if_needed(cx);
    }

    pub(super) fn write(&mut self, cx: &mut Context<'_>, partition: PartitionRef, at: u64) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let row = row_at(update_range(partition.group, partition.id), at);
        let entry = link.entry_mut(at).expect("only an accepted or early update is written");
        entry.sent_at = cx.instant();
        let value = entry.update.encode();
        let mut steps = NonEmpty::one(Step::Put { row, value });
        if link.should_apply(&cx.shared.config.limits) {
            steps.more = apply_steps(cx, link, step_bytes(&steps.first)).unwrap_or_default();
        }
        let has_checkpoint = !steps.more.is_empty();
        cx.shared.restart.on_write();
        let token = cx.store(Owner::Chain, StoreOp::Apply { steps });
        self.in_flight.insert(
            token,
            (ReplicaInstance { partition, instance: link.instance }, StorePurpose::Update { at, has_checkpoint }),
        );
    }

    /// Handles completion of an update's write, successful or not.
    pub(super) fn on_written(&mut self, cx: &mut Context<'_>, partition: PartitionRef, at: u64, is_durable: bool) {
        let Some(link) = self.links.get_mut(&partition).filter(|link| link.stage != LinkState::Damaged) else { return };
        let entry = link.entry_mut(at).expect("an update cannot commit before it is durable here");
        entry.disk = if is_durable { WriteState::Durable } else { WriteState::Failed };
        if is_durable {
            link.flow.write_time = cx.instant().since(entry.sent_at);
            link.flow.is_disk_fast = link.flow.write_time < OVERLAPPED_WRITE_TIME_MIN;
        }
        if at > link.last_sequence() {
            // An early update is written again, if need be, when it is accepted.
            return self.delete_obsolete(cx, partition);
        }
        if !is_durable {
            sometimes!(cx, "chain: writing an update fails");
            link.failing_since.get_or_insert(cx.instant());
            return;
        }
        self.forward_durable(cx, partition);
    }

    /// Advances the durable end of the log after an update has become durable, and forwards the updates that it passes.
    fn forward_durable(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let from = link.stored;
        if from == link.committed {
            // The successor's time runs from here, however long the local write took.
            (link.successor_seen_at, link.resend_at) = (cx.instant(), cx.instant() + cx.shared.config.resend_interval);
        }
        while link.updates.get(&(link.stored + 1)).is_some_and(|entry| entry.disk == WriteState::Durable) {
            link.stored += 1;
        }
        if link.stored == link.last_sequence() {
            link.failing_since = None;
        }
        self.forward(cx, partition, from);
    }

    /// Forwards the durable updates after sequence number `from` to the successor. On the tail, commits them instead.
    pub(super) fn forward(&mut self, cx: &mut Context<'_>, partition: PartitionRef, from: u64) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let (chain, me, up_to) = (link.chain, cx.shared.me, link.stored);
        let Some(next) = link.members.successor(me) else {
            if link.members.all().next_back() == Some(me) && up_to > link.committed {
                cx.trace_request(|| ChainNotice::Committed { of: chain, up_to });
                let others = link.members.all().filter(|member| *member != me);
                others.for_each(|member| cx.send(member, Body::Chain(ChainMessage::Committed { of: chain, up_to })));
                self.commit(cx, partition, up_to);
            }
            return;
        };
        if from >= up_to {
            return;
        }
        let mut bytes = 0;
        for (at, PendingUpdate { update, sent_at, .. }) in link.updates.range_mut(from + 1..=up_to) {
            // The commit of these, or a report of the successor's progress, triggers the next burst.
            if cx.shared.config.limits.is_exceeded(Limit::BurstBytes, bytes) {
                break;
            }
            bytes += update.bytes();
            (link.sent_up_to, *sent_at) = (*at, cx.instant());
            cx.send(next, Body::Chain(ChainMessage::Append { of: chain, update: Box::new(update.clone()) }));
        }
    }

    /// Handles the tail's notification that all updates up to `up_to` are committed.
    pub(super) fn on_committed(&mut self, cx: &mut Context<'_>, partition: PartitionRef, from: NodeId, up_to: u64) {
        let Some(link) = self.links.get_mut(&partition) else { return };
        // Never commit beyond the local log, which may have lost updates undetected.
        let up_to = up_to.min(link.stored);
        if up_to > link.committed && matches!(link.stage, LinkState::Open | LinkState::Joining(_)) {
            let ends_burst = link.stage == LinkState::Open && up_to == link.sent_up_to && up_to < link.stored;
            self.commit(cx, partition, up_to);
            if ends_burst {
                sometimes!(cx, "chain: a commit starts the next burst of updates");
                self.forward(cx, partition, up_to);
            }
        } else if Some(from) == link.members.successor(cx.shared.me) {
            // A commit records this itself, once it has measured the silence before it.
            link.successor_seen_at = cx.instant();
        }
    }

    /// Marks all updates up to `up_to` as committed, and answers the requests waiting for them.
    fn commit(&mut self, cx: &mut Context<'_>, partition: PartitionRef, up_to: u64) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let from = core::mem::replace(&mut link.committed, up_to);
        // A commit after a long silence may be that of the one update that has probed the successor. If it postponed the
        // resend, a successor that has lost many would get one per probe.
        let silence = cx.instant().since(core::mem::replace(&mut link.successor_seen_at, cx.instant()));
        if silence < SuccessorTimeouts::of(cx, link).probe || cx.shared.config.election_timeout.as_micros() == 0 {
            link.resend_at = cx.instant() + cx.shared.config.resend_interval;
        }
        let is_short = is_short(cx, partition);
        for (_, entry) in link.updates.range_mut(from + 1..=up_to) {
            match entry.update.content {
                Some(Content::Value(_)) if is_short => sometimes!(cx, "chain: an update commits on too few members"),
                Some(Content::Tombstone) if is_short && is_short_for_deletes(cx, partition) => {}
                Some(_) | None => Self::reply_committed(cx, entry),
            }
        }
        self.announce_deletions(cx, partition, from);
        self.wake_readers(cx, partition);
        self.apply_expired(cx, partition);
    }
}
