//! Hint replay, receiver side: admission control and throttling.
//!
//! At most two senders are admitted at a time. A sender makes an offer and starts when it gets a grant; the others wait
//! until one finishes or stops sending. A node that has just returned can therefore serve its clients however many peers
//! hold hints for it.
//!
//! After storing each batch, the node pauses before it acknowledges, and senders send no more until then. By default
//! the pause is three times as long as the batch took ([`Config::refill_share`]). If the machine or the disk is busy, a
//! batch takes longer and so does the pause, so the rate adapts without knowing the speed of either. A node without
//! clients does not pause.
//!
//! State: the admitted senders and when their grants expire, the waiting senders, and the records stored since the last
//! pause.

use super::region_fanout;
use super::region_fanout::ReplayedRecord;
use super::{Hints, StorePurpose};
use crate::cluster::KeyLocation;
use crate::io::message::{Body, HintMessage, Route};
use crate::io::storage_op::{Step, StoreOp};
use crate::io::timers::HintTimer;
use crate::state::context::{Context, NodeState};
#[cfg(doc)]
use crate::types::config::Config;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, Owner, PartitionRef};
use crate::types::keyspace::Versions;
use crate::types::limits::Limit;
use crate::types::row::Row;
use crate::types::time::{Duration, Instant};
use crate::types::version::Record;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct HintReceiver {
    admitted: BTreeMap<NodeId, Instant>,
    /// In the order of their first offers.
    waiting: VecDeque<NodeId>,
    /// The number of records being written. `busy_since` is when it last rose from zero.
    pending_writes: usize,
    busy_since: Instant,
    /// The sender and sequence number of each durable record. They are acknowledged after the pause.
    pending_acks: Vec<(NodeId, u64)>,
}

impl HintReceiver {
    pub(super) fn on_offer(&mut self, cx: &mut Context<'_>, from: NodeId) {
        // A sender that offers again and again, because it cannot read its hints, must not keep the others waiting.
        match self.admitted.get(&from).filter(|_| !self.waiting.is_empty()) {
            Some(until) if *until > cx.instant() => return send_grant(cx, from),
            Some(_) => self.on_sender_done(cx, from),
            None => {}
        }
        let now = cx.instant();
        self.admitted.retain(|_, until| *until > now);
        if !self.admitted.contains_key(&from)
            && cx.shared.config.limits.is_reached(Limit::HintSenders, self.admitted.len())
        {
            if !self.waiting.contains(&from) {
                self.waiting.push_back(from);
            }
            return sometimes!(cx, "hint receiver: sender must wait for a grant");
        }
        self.waiting.retain(|sender| *sender != from);
        self.admitted.insert(from, now + cx.link(from).timeout());
        send_grant(cx, from);
    }

    /// Extends an admitted sender's grant. Returns false if the sender has not been admitted.
    pub(super) fn renew_grant(&mut self, cx: &Context<'_>, from: NodeId) -> bool {
        let until = self.admitted.get_mut(&from);
        until.map(|until| *until = cx.instant() + cx.link(from).timeout()).is_some()
    }

    /// Counts a replayed record that is about to be written.
    fn on_write_started(&mut self, cx: &Context<'_>) {
        if self.pending_writes == 0 {
            self.busy_since = cx.instant();
        }
        self.pending_writes += 1;
    }

    /// Handles the completed write of a replayed record. `ack` is its sender and sequence number, if it is durable.
    pub(super) fn on_write_finished(&mut self, cx: &mut Context<'_>, ack: Option<(NodeId, u64)>) {
        self.pending_writes -= 1;
        self.pending_acks.extend(ack);
        if self.pending_writes > 0 {
            return;
        }
        let pause = cx.shared.config.background_pause(cx.instant().since(self.busy_since));
        // Cap the pause: a stalled disk has already been idle, and the sender must not time out.
        let pause = pause.min(cx.shared.config.resend_interval);
        if pause == Duration::ZERO || !cx.has_clients() {
            return self.send_acks(cx);
        }
        sometimes!(cx, "hint receiver: acknowledgements are delayed to throttle replay");
        let at = cx.instant() + pause;
        cx.shared.timers.set(HintTimer::Answer, at);
    }

    /// Sends the pending acknowledgements, which lets the senders continue.
    pub(super) fn send_acks(&mut self, cx: &mut Context<'_>) {
        for (to, number) in core::mem::take(&mut self.pending_acks) {
            cx.send(to, Body::Hint(HintMessage::Taken { number }));
        }
    }

    /// Handles the end of a sender's replay, and admits the next waiting sender.
    pub(super) fn on_sender_done(&mut self, cx: &mut Context<'_>, from: NodeId) {
        self.admitted.remove(&from);
        if let Some(next) = self.waiting.pop_front() {
            self.on_offer(cx, next);
        }
    }

    pub(super) fn check_invariants(&self, shared: &NodeState) {
        assert!(
            self.admitted.len() <= shared.config.limits.get(Limit::HintSenders),
            "further senders wait for a grant"
        );
        let will_ack = self.pending_writes > 0 || shared.timers.is_set(HintTimer::Answer);
        assert!(
            self.pending_acks.is_empty() || will_ack,
            "a pending acknowledgement needs a write in progress or a timer"
        );
    }
}

impl Hints {
    /// Handles a replayed record, sent by a hint holder or forwarded by a replica in this region.
    pub(super) fn on_replayed_record(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        number: u64,
        replayed: ReplayedRecord,
        route: Route,
    ) {
        let bytes = replayed.key.bytes().len() + replayed.record.encoded_bytes();
        let (from, is_admitted) = match route {
            Route::HandedOn { coordinator } => (
                coordinator,
                cx.shared.cluster.is_member(coordinator) && self.has_capacity_for_forwarded(cx, coordinator, bytes),
            ),
            Route::Direct | Route::HandOn(_) => (from, self.receiver.renew_grant(cx, from)),
        };
        let Some(PartitionRef { group, id: partition }) =
            is_admitted.then(|| accepting_partition(cx, from, &replayed)).flatten()
        else {
            return;
        };
        if let Route::HandOn(forward_to) = route {
            region_fanout::forward_in_region(cx, from, forward_to, number, &replayed);
        }
        let ReplayedRecord { key, record, .. } = replayed;
        self.receiver.on_write_started(cx);
        let op = StoreOp::step(Step::Merge { row: Row::data(group, partition, key), record });
        let token = cx.store(Owner::Hints, op);
        self.in_flight.insert(token, StorePurpose::Receive { from, number, bytes });
    }

    /// Returns whether there is capacity for a forwarded record, which arrives without a grant. The limit is the total
    /// window of all admitted senders. A dropped record is replayed directly later.
    fn has_capacity_for_forwarded(&self, cx: &mut Context<'_>, holder: NodeId, bytes: usize) -> bool {
        let pending_bytes =
            |purpose: &StorePurpose| if let StorePurpose::Receive { bytes, .. } = purpose { *bytes } else { 0 };
        let waiting: usize = self.in_flight.values().map(pending_bytes).sum();
        let window_max = cx.link(holder).limit(cx.shared.config.hint_window_bytes as usize);
        let has_capacity =
            waiting == 0 || waiting + bytes <= cx.shared.config.limits.get(Limit::HintSenders) * window_max;
        sometimes!(cx, !has_capacity, "hint receiver: forwarded record is dropped for lack of capacity");
        has_capacity
    }
}

fn send_grant(cx: &mut Context<'_>, to: NodeId) {
    let bytes = cx.shared.config.hint_window_bytes;
    cx.send(to, Body::Hint(HintMessage::Grant { bytes }));
}

/// Returns the partition of a replayed record, or `None` if this node is not a replica of the key or disagrees with the
/// sender about the replica set.
fn accepting_partition(cx: &mut Context<'_>, from: NodeId, replayed: &ReplayedRecord) -> Option<PartitionRef> {
    let KeyLocation { keyspace, group, partition } = cx.shared.cluster.locate_served(&replayed.key)?;
    let is_acceptable =
        matches!(replayed.record, Record::Siblings(_)) == (keyspace.rules().versions == Versions::Replica);
    let replicas = cx.shared.cluster.replicas(group, partition);
    if replayed.epoch < replicas.epoch {
        // The sender's epoch is stale. Other replicas may need the record too, or instead: a transfer from this node
        // may already have passed this key.
        let config = cx.shared.cluster.config_of(group, partition);
        sometimes!(cx, "hint receiver: replica set has changed since the sender's epoch");
        cx.send(from, Body::Hint(HintMessage::Moved { config }));
        return None;
    }
    // If the sender's epoch is newer, drop the record. It is replayed again after this node catches up.
    let is_acceptable =
        is_acceptable && replayed.epoch == replicas.epoch && replicas.replica_on(cx.shared.me).is_some();
    (is_acceptable && cx.is_screened(PartitionRef::new(group, partition)))
        .then_some(PartitionRef::new(group, partition))
}
