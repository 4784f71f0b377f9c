//! The comparison of logs after a restart, which keeps an old copy of a disk from serving a chain.
//!
//! Every committed update is on every member. A restarted member therefore asks all other serving members how far their
//! logs reach, and serves only after they have answered in its epoch. A member that stays silent is excluded as usual.
//!
//! | answer | the restarted member |
//! |---|---|
//! | an update that it lacks is committed | has lost acknowledged data, and is fenced |
//! | the head has an update that it lacks | waits for that update, which the chain sends again |
//! | it is the head, and its successor has an update that it lacks | leaves the chain, and rejoins as the tail |
//!
//! The last two rules are needed because a commit reaches the disk only with the next checkpoint. After a power failure,
//! no member can tell the last acknowledged updates from those that were still on their way, so all of them are kept.
//!
//! Limit: a member that is left as the only serving one has nothing to compare with. It needs cluster version 4.
//! State: the stage `Comparing` of each link.

use super::Chain;
use super::link::{Comparison, Link, LinkState};
use super::overlap::id_of;
use crate::cluster::ClusterVersion;
use crate::io::effect::FenceReason;
use crate::io::message::{Body, ChainId, LinkId, OverlapMessage};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{Boot, NodeId, PartitionRef};
use alloc::collections::BTreeSet;

impl Chain {
    /// Opens a serving member's link, whose loaded updates all belong to the chain, unless it may lack some.
    pub(super) fn compare_or_serve(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let is_first_boot = cx.shared.sender.boot == Boot(cx.shared.config.counters_from + 1);
        if is_first_boot || cx.shared.cluster.version() < ClusterVersion(4) {
            return self.start_serving(cx, partition);
        }

        // Even a member that is alone waits for the next check. That runs only once the node has caught up with the
        // configuration, and an old disk may have missed the return of the other members.
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let awaited: BTreeSet<NodeId> = link.members.serving.iter().copied().filter(|it| *it != cx.shared.me).collect();
        awaited.iter().for_each(|member| ask(cx, link, *member));
        link.stage = LinkState::Comparing(Comparison { awaited, asked_at: cx.instant(), required_up_to: 0 });
        if link.stored == link.last_sequence() {
            link.failing_since = None;
        }
        self.send_ready(cx, partition);
    }

    /// Asks again where an answer is overdue, and opens the link if nothing is missing.
    pub(super) fn continue_comparison(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let LinkState::Comparing(comparison) = &mut link.stage else { return };
        if comparison.awaited.is_empty() {
            if link.stored >= comparison.required_up_to {
                self.start_serving(cx, partition);
            }
            return;
        }

        let timeout = |member: &NodeId| cx.shared.health.reply_timeout(*member, cx.shared.config.resend_interval);
        if comparison.awaited.iter().any(|member| cx.instant() < comparison.asked_at + timeout(member)) {
            return;
        }
        comparison.asked_at = cx.instant();
        for member in comparison.awaited.clone() {
            ask(cx, &self.links[&partition], member);
            self.record_silence(cx, member);
        }
    }

    pub(super) fn on_compare(&mut self, cx: &mut Context<'_>, of: ChainId, (from, member): (NodeId, LinkId)) {
        if !self.has_current_epoch(cx, from, of, None) {
            return;
        }

        // Without a loaded log there is no answer yet. The member asks again.
        let Some(link) = self.links.get(&PartitionRef::new(of.group, of.partition)) else { return };
        if matches!(link.stage, LinkState::Verifying | LinkState::Comparing(_) | LinkState::Open) {
            let (committed, stored) = (link.committed, link.stored);
            cx.send(from, Body::Overlap(OverlapMessage::Compared { of, member, committed, stored }));
        }
    }

    /// Handles a member's answer. Returns the reason to fence this node, if it proves that the disk is old.
    pub(super) fn on_compared(
        &mut self,
        cx: &mut Context<'_>,
        of: ChainId,
        (from, member): (NodeId, LinkId),
        (committed, stored): (u64, u64),
    ) -> Option<FenceReason> {
        let (me, partition) = (cx.shared.me, PartitionRef::new(of.group, of.partition));
        // An answer to an earlier load or epoch says nothing about the updates since.
        let link = self.links.get_mut(&partition).filter(|link| link.chain == of && id_of(cx, link) == member)?;
        let LinkState::Comparing(comparison) = &mut link.stage else { return None };
        if committed > link.stored {
            sometimes!(cx, "chain: a restarted member lacks a committed update");
            return Some(FenceReason::LacksUpdates { witness: from });
        }

        // The head's updates reach every member. Those of other members may be early ones, which are deleted, so only
        // a head must take its successor's into account.
        let head = link.members.head();
        let reference = if head == Some(me) { link.members.successor(me) } else { head };
        if comparison.awaited.remove(&from) && reference == Some(from) {
            sometimes!(cx, stored > link.stored, "chain: a restarted member lacks an update that may be committed");
            comparison.required_up_to = stored;
        }
        self.continue_comparison(cx, partition);
        None
    }
}

impl Link {
    /// Returns whether `me` is a restarted head that lacks updates. No member can send them up the chain.
    pub(super) fn is_head_behind(&self, me: NodeId) -> bool {
        let LinkState::Comparing(Comparison { awaited, required_up_to, .. }) = &self.stage else { return false };
        // A later answer may still prove that the whole disk is old.
        self.members.head() == Some(me) && awaited.is_empty() && self.stored < *required_up_to
    }
}

fn ask(cx: &mut Context<'_>, link: &Link, member: NodeId) {
    let request = OverlapMessage::Compare { of: link.chain, member: id_of(cx, link) };
    cx.send(member, Body::Overlap(request));
}
