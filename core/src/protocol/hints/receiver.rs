//! Hint replay, receiver side: admission control and throttling.
//!
//! At most two senders are admitted at a time. A sender makes an offer and starts when it gets a grant; the others wait
//! until one finishes. A node that has just returned can therefore serve its clients however many peers hold hints for
//! it.
//!
//! After storing each batch, the node pauses before it acknowledges, and senders send no more until then. By default
//! the pause is three times as long as the batch took ([`Config::refill_share`]). If the machine or the disk is busy, a
//! batch takes longer and so does the pause, so the rate adapts without knowing the speed of either.
//!
//! State: the admitted senders and when their grants expire, the waiting senders, and the records stored since the last
//! pause.

use super::region_fanout;
use super::region_fanout::Brought;
use super::{Hints, Purpose};
use crate::cluster::Place;
use crate::io::message::{Body, HintMessage, Route};
use crate::io::storage_op::{Step, StoreOp};
use crate::io::timers::HintTimer;
use crate::state::context::{Context, NodeState};
#[cfg(doc)]
use crate::types::config::Config;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{GroupId, NodeId, Owner, PartitionId};
use crate::types::keyspace::Versions;
use crate::types::row::Row;
use crate::types::time::{Duration, Instant};
use crate::types::version::Record;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Maximum number of concurrent senders.
const SENDERS_MAX: usize = 2;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Intake {
    let_in: BTreeMap<NodeId, Instant>,
    waiting: BTreeSet<NodeId>,
    /// The number of records being written. `busy_since` is when it last rose from zero.
    at_disk: usize,
    since: Instant,
    /// The sender and sequence number of each durable record. They are acknowledged after the pause.
    taken: Vec<(NodeId, u64)>,
}

impl Intake {
    pub(super) fn offered(&mut self, cx: &mut Context<'_>, from: NodeId) {
        let now = cx.instant();
        self.let_in.retain(|_, until| *until > now);
        if self.let_in.len() >= SENDERS_MAX && !self.let_in.contains_key(&from) {
            self.waiting.insert(from);
            return sometimes!(cx, "hint receiver: sender must wait for a grant");
        }
        self.waiting.remove(&from);
        self.let_in.insert(from, now + cx.shared.config.request_timeout);
        let bytes = cx.shared.config.hint_window_bytes;
        cx.send(from, Body::Hint(HintMessage::Grant { bytes }));
    }

    /// Extends an admitted sender's grant. Returns false if the sender has not been admitted.
    pub(super) fn is_heard(&mut self, cx: &Context<'_>, from: NodeId) -> bool {
        let until = self.let_in.get_mut(&from);
        until.map(|until| *until = cx.instant() + cx.shared.config.request_timeout).is_some()
    }

    /// Counts a replayed record that is about to be written.
    fn storing(&mut self, cx: &Context<'_>) {
        if self.at_disk == 0 {
            self.since = cx.instant();
        }
        self.at_disk += 1;
    }

    /// Handles the completed write of a replayed record. `ack` is its sender and sequence number, if it is durable.
    pub(super) fn stored(&mut self, cx: &mut Context<'_>, taken: Option<(NodeId, u64)>) {
        self.at_disk -= 1;
        self.taken.extend(taken);
        if self.at_disk > 0 {
            return;
        }
        let share = u64::from(cx.shared.config.refill_share);
        let rest = cx.instant().since(self.since).as_micros() * (100 - share) / share;
        // Cap the pause: a stalled disk has already been idle, and the sender must not time out.
        let rest = Duration::from_micros(rest).min(cx.shared.config.resend_interval);
        if rest == Duration::ZERO {
            return self.answer(cx);
        }
        sometimes!(cx, "hint receiver: acknowledgements are delayed to throttle replay");
        let at = cx.instant() + rest;
        cx.shared.timers.set(HintTimer::Answer, at);
    }

    /// Sends the pending acknowledgements, which lets the senders continue.
    pub(super) fn answer(&mut self, cx: &mut Context<'_>) {
        for (to, number) in core::mem::take(&mut self.taken) {
            cx.send(to, Body::Hint(HintMessage::Taken { number }));
        }
    }

    /// Handles the end of a sender's replay, and admits the next waiting sender.
    pub(super) fn done(&mut self, cx: &mut Context<'_>, from: NodeId) {
        self.let_in.remove(&from);
        if let Some(next) = self.waiting.pop_first() {
            self.offered(cx, next);
        }
    }

    pub(super) fn invariants(&self, shared: &NodeState) {
        assert!(self.let_in.len() <= SENDERS_MAX, "at most SENDERS_MAX senders are admitted");
        let is_answered = self.at_disk > 0 || shared.timers.is_set(HintTimer::Answer);
        assert!(self.taken.is_empty() || is_answered, "a pending acknowledgement needs a write in progress or a timer");
    }
}

impl Hints {
    /// Handles a replayed record, sent by a hint holder or forwarded by a replica in this region.
    pub(super) fn brought(&mut self, cx: &mut Context<'_>, from: NodeId, number: u64, brought: Brought, route: Route) {
        let bytes = brought.key.bytes().len() + brought.record.encoded_bytes();
        let (from, is_let_in) = match route {
            Route::HandedOn { coordinator } => {
                (coordinator, cx.shared.cluster.names(coordinator) && self.has_room_beside(cx, bytes))
            }
            Route::Direct | Route::HandOn(_) => (from, self.intake.is_heard(cx, from)),
        };
        let Some((group, partition)) = is_let_in.then(|| fitting(cx, from, &brought)).flatten() else { return };
        if let Route::HandOn(homes) = route {
            region_fanout::hand_on(cx, from, homes, number, &brought);
        }
        let Brought { key, record, .. } = brought;
        self.intake.storing(cx);
        let op = StoreOp::step(Step::Merge { row: Row::data(group, partition, key), record });
        let token = cx.store(Owner::Hints, op);
        self.at_disk.insert(token, Purpose::Take { from, number, bytes });
    }

    /// Returns whether there is capacity for a forwarded record, which arrives without a grant. The limit is the total
    /// window of all admitted senders. A dropped record is replayed directly later.
    fn has_room_beside(&self, cx: &mut Context<'_>, bytes: usize) -> bool {
        let taking = |purpose: &Purpose| if let Purpose::Take { bytes, .. } = purpose { *bytes } else { 0 };
        let waiting: usize = self.at_disk.values().map(taking).sum();
        let has_room = waiting == 0 || waiting + bytes <= SENDERS_MAX * cx.shared.config.hint_window_bytes as usize;
        sometimes!(cx, !has_room, "hint receiver: forwarded record is dropped for lack of capacity");
        has_room
    }
}

/// Returns the partition of a replayed record, or `None` if this node is not a replica of the key or disagrees with the
/// sender about the replica set.
fn fitting(cx: &mut Context<'_>, from: NodeId, brought: &Brought) -> Option<(GroupId, PartitionId)> {
    let Place { keyspace, group, partition } = cx.shared.cluster.place(&brought.key)?;
    let is_fitting = matches!(brought.record, Record::Siblings(_)) == (keyspace.rules().versions == Versions::Home);
    let replicas = cx.shared.cluster.replicas(group, partition);
    if brought.epoch < replicas.epoch {
        // The sender's epoch is stale. Other replicas may need the record too, or instead: a transfer from this node
        // may already have passed this key.
        let config = cx.shared.cluster.partition_config(group, partition);
        sometimes!(cx, "hint receiver: replica set has changed since the sender's epoch");
        cx.send(from, Body::Hint(HintMessage::Moved { config }));
        return None;
    }
    // If the sender's epoch is newer, drop the record. It is replayed again after this node catches up.
    let is_fitting = is_fitting && brought.epoch == replicas.epoch && replicas.home(cx.shared.me).is_some();
    is_fitting.then_some((group, partition))
}

marks! {
    "hint receiver: forwarded record is dropped for lack of capacity",
    "hint receiver: sender must wait for a grant",
    "hint receiver: replica set has changed since the sender's epoch",
    "hint receiver: acknowledgements are delayed to throttle replay",
}
