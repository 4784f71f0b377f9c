//! Overlapped syncs: the members of a chain write an update to their disks at the same time.
//!
//! The head sends a small update to the other serving members of its region as soon as it has sequenced it. Each stores
//! this *early update* in the update's row, but does not take it into its history: it is not read, forwarded or
//! committed. The update then passes down the chain as usual. A member that finds it equal to its early update need not
//! write it again. The commit rule is thus unchanged, and a lost early update only costs time.
//!
//! ```text
//! head     sync ──┐                         ┌─ reply
//! member   sync ··└─ Append ─┐              │
//! tail     sync ·············└─ Append ─ Committed
//! ```
//!
//! A head that crashes may lose an update that others have stored, so a member's disk can be ahead of its predecessor's:
//!
//! 1. A member deletes its early updates when the predecessor sends a different one, when it becomes the head, and
//!    after `request_timeout`. It accepts no update until they are gone, so its disk never mixes two histories.
//! 2. A restarted member cannot tell its last updates from early ones. Before it serves, it keeps those that its
//!    predecessor has and deletes the rest, which cannot have been committed.
//! 3. A member that restarts as the head keeps all. They may have been acknowledged, and are otherwise safe to apply,
//!    like any update of a failed head. One that has fewer than its successor leaves the chain (`comparison.rs`).
//!
//! State: each link's early updates (`early.rs`).

use super::early::{EarlyStage, EarlyUpdates};
use super::full_disk::is_full;
use super::link::{Link, LinkState};
use super::pending::{PendingUpdate, WriteState};
use super::timing::is_remote;
use super::{Chain, StorePurpose, chain_id};
use crate::io::effect::FenceReason;
use crate::io::message::{Body, ChainId, LinkId, OverlapMessage};
use crate::io::storage_op::{Step, StoreError, StoreOp};
use crate::state::context::Context;
use crate::types::chain_update::{Update, row_at, update_range};
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::limits::{Limit, Limits};
use crate::types::non_empty::NonEmpty;
use crate::types::time::Duration;
use alloc::boxed::Box;
use alloc::vec::Vec;

/// A write that takes less is not worth the messages to overlap it.
pub(super) const OVERLAPPED_WRITE_TIME_MIN: Duration = Duration::from_micros(50);

impl Chain {
    /// Returns the reason to fence this node, if the message proves that its disk is old.
    pub(crate) fn on_overlap_message(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        message: OverlapMessage,
    ) -> Option<FenceReason> {
        let mut fence = None;
        match message {
            OverlapMessage::Prepare { of, head, follows_durable, update } => {
                self.on_prepare(cx, of, (from, head), follows_durable, *update)
            }
            OverlapMessage::Verify { of, member, first, digests } => {
                self.on_verify(cx, of, (from, member), first, &digests)
            }
            OverlapMessage::Verified { of, member, up_to } => self.on_verified(cx, of, (from, member), up_to),
            OverlapMessage::Compare { of, member } => self.on_compare(cx, of, (from, member)),
            OverlapMessage::Compared { of, member, committed, stored } => {
                fence = self.on_compared(cx, of, (from, member), (committed, stored))
            }
        }
        self.schedule_check_if_needed(cx);
        fence
    }

    /// On the head, sends the update that it has just sequenced to the members that can store it early.
    pub(super) fn send_early(cx: &mut Context<'_>, link: &Link, at: u64) {
        let update = &link.updates[&at].update;
        if link.flow.is_disk_fast || cx.shared.config.limits.is_exceeded(Limit::EarlyUpdateBytes, update.bytes()) {
            return;
        }
        let (of, head, follows_durable) = (link.chain, id_of(cx, link), link.stored + 1 == at);
        for &member in &link.members.serving[1..] {
            // Across regions, the sync is a small part of the latency, and bandwidth is scarce.
            if is_remote(cx, member) || !cx.shared.health.is_reachable(member) {
                break;
            }
            let update = Box::new(update.clone());
            cx.send(member, Body::Overlap(OverlapMessage::Prepare { of, head, follows_durable, update }));
        }
    }

    fn on_prepare(
        &mut self,
        cx: &mut Context<'_>,
        of: ChainId,
        (from, head): (NodeId, LinkId),
        follows_durable: bool,
        update: Update,
    ) {
        let (partition, at) = (PartitionRef::new(of.group, of.partition), update.sequence());
        // In every case below that ignores it, the update still arrives through the chain.
        let Some(link) = self.links.get_mut(&partition).filter(|link| link.chain == of) else { return };
        let is_usable = link.stage == LinkState::Open
            && link.members.head() == Some(from)
            && link.failing_since.is_none()
            && !is_full(cx)
            && update.bytes() <= cx.shared.config.limits.get(Limit::EarlyUpdateBytes)
            // This node may have confirmed that it has no update for the keys of a new keyspace.
            && cx.shared.cluster.locate_served(&update.key).is_some_and(|location| location.group == of.group);
        if is_usable
            && link.flow.early.can_append(link.last_sequence(), at, head, follows_durable, &cx.shared.config.limits)
        {
            link.flow.early.updates.insert(at, PendingUpdate::new(update, None));
            link.flow.early.last = Some((head, at));
            self.write(cx, partition, at);
        }
    }

    /// Starts to delete a link's early updates if they are obsolete, once none is being written.
    pub(super) fn delete_obsolete(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let early = &mut link.flow.early;
        let Some((&first, oldest)) = early.updates.first_key_value() else { return };
        let is_overdue = cx.instant() >= oldest.sent_at + cx.shared.config.request_timeout;
        if is_overdue || link.members.head() == Some(cx.shared.me) {
            early.mark_obsolete();
        }
        if early.stage == EarlyStage::Obsolete && early.updates.values().all(|entry| entry.disk != WriteState::Writing)
        {
            early.stage = EarlyStage::Deleting;
            let last = first + early.updates.len() as u64 - 1;
            self.delete_updates(cx, partition, first, last);
        }
    }

    fn delete_updates(&mut self, cx: &mut Context<'_>, partition: PartitionRef, first: u64, last: u64) {
        let range = update_range(partition.group, partition.id);
        let steps = (first..=last).map(|at| Step::Delete { row: row_at(range, at) }).collect();
        let steps = NonEmpty::of(steps).expect("the caller has an update to delete");
        self.submit(cx, partition, StoreOp::Apply { steps }, StorePurpose::DeleteEarly);
    }

    pub(super) fn on_early_deleted(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        failed: Option<StoreError>,
    ) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        match failed {
            Some(StoreError::Corrupt) => self.mark_damaged(cx, partition),
            // The next check tries again.
            Some(StoreError::Full | StoreError::Io) => {
                link.failing_since.get_or_insert(cx.instant());
                if link.stage == LinkState::Open {
                    link.flow.early.stage = EarlyStage::Obsolete;
                }
            }
            None if link.stage == LinkState::Opening => self.open(cx, partition, None),
            None => {
                link.flow.early = EarlyUpdates::default();
                if link.stored == link.last_sequence() {
                    link.failing_since = None;
                }
                let next = link.pop_buffered();
                self.accept_in_order(cx, partition, next);
                self.repeat_key_reads(cx, partition);
            }
        }
    }

    /// Asks the predecessor about the loaded updates that may be early ones. Returns `false` if none needs that.
    pub(super) fn request_verification(cx: &mut Context<'_>, link: &mut Link) -> bool {
        let Some(predecessor) = link.members.predecessor(cx.shared.me) else { return false };
        let digests: Vec<u64> = link.unverified(&cx.shared.config.limits).map(Update::digest).collect();
        if digests.is_empty() {
            return false;
        }
        let (of, member, first) = (link.chain, id_of(cx, link), link.last_sequence() + 1 - digests.len() as u64);
        link.resend_at = cx.instant() + cx.shared.health.reply_timeout(predecessor, cx.shared.config.resend_interval);
        cx.send(predecessor, Body::Overlap(OverlapMessage::Verify { of, member, first, digests }));
        true
    }

    /// Asks again if the answer is overdue. A predecessor that stays silent is excluded.
    pub(super) fn repeat_verification(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        if let Some(predecessor) = link.members.predecessor(cx.shared.me).filter(|_| cx.instant() >= link.resend_at) {
            Self::request_verification(cx, link);
            self.record_silence(cx, predecessor);
        }
    }

    fn on_verify(
        &mut self,
        cx: &mut Context<'_>,
        of: ChainId,
        (from, member): (NodeId, LinkId),
        first: u64,
        digests: &[u64],
    ) {
        if !self.has_current_epoch(cx, from, of, None) {
            return;
        }
        let can_answer =
            |link: &&mut Link| link.stage == LinkState::Open && link.members.successor(cx.shared.me) == Some(from);
        // The member asks again.
        let Some(link) = self.links.get_mut(&PartitionRef::new(of.group, of.partition)).filter(can_answer) else {
            return;
        };
        link.successor_seen_at = cx.instant();
        // An update commits only after it has replaced any other on every member.
        let is_held = |&(at, digest): &(u64, &u64)| {
            at <= link.committed || at <= link.stored && link.updates[&at].update.digest() == *digest
        };
        let up_to = (first..).zip(digests).take_while(is_held).last().map_or(first - 1, |(at, _)| at);
        cx.send(from, Body::Overlap(OverlapMessage::Verified { of, member, up_to }));
    }

    fn on_verified(&mut self, cx: &mut Context<'_>, of: ChainId, (from, member): (NodeId, LinkId), up_to: u64) {
        let partition = PartitionRef::new(of.group, of.partition);
        let is_awaited = |link: &&Link| {
            link.stage == LinkState::Verifying
                && id_of(cx, link) == member
                && chain_id(&cx.shared.cluster, partition) == of
                && link.members.predecessor(cx.shared.me) == Some(from)
        };
        // An answer to an earlier request may not know of the updates that have committed since.
        let Some(link) = self.links.get(&partition).filter(is_awaited) else { return };
        let (last, failing_since) = (link.last_sequence(), link.failing_since);
        if up_to >= last {
            return self.compare_or_serve(cx, partition);
        }
        sometimes!(cx, "chain: a restarted member is ahead of its predecessor");
        let first = (up_to + 1).max(last + 1 - link.unverified(&cx.shared.config.limits).count() as u64);
        self.reload(partition, cx.instant());
        self.links.get_mut(&partition).expect("the link was just replaced").failing_since = failing_since;
        self.delete_updates(cx, partition, first, last);
    }
}

impl Link {
    /// Returns the last updates of a loaded link, as far as they may be early ones.
    fn unverified(&self, limits: &Limits) -> impl Iterator<Item = &Update> {
        let updates = self.updates.values().map(|entry| &entry.update);
        let newest = updates.clone().rev().take(limits.get(Limit::EarlyUpdates));
        let bytes_max = limits.get(Limit::EarlyUpdateBytes);
        updates.skip(self.updates.len() - newest.take_while(|update| update.bytes() <= bytes_max).count())
    }
}

pub(super) fn id_of(cx: &Context<'_>, link: &Link) -> LinkId {
    LinkId { boot: cx.shared.sender.boot, instance: link.instance }
}
