//! TTLs on chain keys: expiry is a delete that the head orders.
//!
//! No other node acts on its own clock, so histories are linearizable whatever the clocks read. A value has an absolute
//! expiry time, stored with the head that set it. A head sets and enforces expiry times only while its wall clock is
//! trusted, and waits `clock_drift_max` longer for one that another node set, so that no value expires early.
//!
//! The head deletes an overdue value before any request that reads the key. A coordinator that reads a value past its
//! expiry time therefore asks again with an empty transaction. Values that no request touches are found by the `ttl`
//! sweeper. All of these take the key's turn in the head's queue, so they see its newest update, committed or not.
//!
//! State: none of its own. `NextExpiry` holds the time of each partition's next sweep.

use super::Chain;
use super::link::{Link, LinkState, WriteRequest};
use crate::io::timers::ExpiryTimer;
use crate::state::context::Context;
use crate::types::chain_update::Update;
use crate::types::coverage::sometimes;
use crate::types::id::{Boot, Incarnation, Key, PartitionRef, RequestId};
use crate::types::limits::Limit;
use crate::types::operation::{Environment, KeyState};
use crate::types::time::Duration;
use crate::types::transaction::{ChainWrite, Observation};
use crate::types::version::{Content, Expiry, Hlc, Version, VersionedValue};
use alloc::vec::Vec;

/// The incarnation in the request ids of expiry. No node has it.
const EXPIRY_INCARNATION: Incarnation = Incarnation(0);

impl Chain {
    /// Deletes the key's value if it is overdue. Returns the key's resulting state.
    pub(super) fn expire_if_overdue(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        key: &Key,
        current: Option<VersionedValue>,
    ) -> Option<VersionedValue> {
        if !current.as_ref().is_some_and(|current| is_overdue(cx, current)) {
            return current;
        }
        sometimes!(cx, "chain expiry: the head deletes an overdue value");
        let link = &self.links[&partition];
        let sequence = link.last_sequence() + 1;
        let version = Update::version_at(sequence, cx.actor(), link.chain.epoch);
        let (request_id, content) = (request_id(sequence), Some(Content::Tombstone));
        let update = Update {
            version,
            request_id,
            named: None,
            request_hash: None,
            key: key.clone(),
            content,
            expiry: None,
            is_met: true,
        };
        let deleted = update.written();
        self.accept_update(cx, partition, update, None);
        deleted
    }

    /// Starts a sweep of a partition, and covers the updates that its expiry index does not show yet. Returns whether
    /// the index should be read.
    pub(crate) fn begin_sweep(&mut self, cx: &mut Context<'_>, partition: PartitionRef) -> bool {
        let Some(link) = self.links.get(&partition).filter(|link| link.members.head() == Some(cx.shared.me)) else {
            // This node sweeps the partition when it becomes the head.
            return false;
        };
        if link.stage != LinkState::Open || self.unapplied_bytes > cx.shared.config.waiting_bytes_max / 4 {
            sweep_again(cx, partition);
            return false;
        }
        let was_written = link.last_sequence() > 0;
        let newest = link.newest_updates();
        let expiring: Vec<(Hlc, Key)> =
            newest.filter_map(|update| Some((update.expires_at()?, update.key.clone()))).collect();
        self.sweep(cx, partition, expiring);
        was_written
    }

    /// Checks each key whose expiry time has passed, and schedules the next sweep. The times may be outdated.
    pub(crate) fn sweep(&mut self, cx: &mut Context<'_>, partition: PartitionRef, expiring: Vec<(Hlc, Key)>) {
        let (me, now) = (cx.shared.me, Hlc::of_wall_clock(cx.now.wall));
        for (expires_at, key) in expiring {
            if expires_at > now {
                schedule_sweep(cx, partition, expires_at);
                continue;
            }
            // The value may not be overdue yet, and more may follow in the index.
            sweep_again(cx, partition);
            let open = self.links.get(&partition).filter(|link| link.stage == LinkState::Open);
            if open.is_some_and(|link| link.members.head() == Some(me) && !link.awaiting_read.contains_key(&key)) {
                sometimes!(cx, "chain expiry: a sweep checks a key");
                let check = WriteRequest { from: me, request_id: request_id(0), named: None, write: ChainWrite::Read };
                self.enqueue(cx, partition, key, check);
            }
        }
    }

    /// Applies the deletes of a large sweep once all have committed. Until then the index shows the next sweep the same keys.
    pub(super) fn apply_expired(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = &self.links[&partition];
        if link.committed == link.last_sequence() && has_expiry_backlog(cx, link, link.committed) {
            self.apply_committed(cx, partition);
        }
    }

    /// Schedules a sweep of each of these partitions of which this node is the head.
    pub(crate) fn sweep_as_head(&self, cx: &mut Context<'_>, partitions: impl Iterator<Item = PartitionRef>) {
        let me = cx.shared.me;
        let is_head = |partition: &_| self.links.get(partition).is_some_and(|link| link.members.head() == Some(me));
        partitions.filter(is_head).for_each(|partition| sweep_again(cx, partition));
    }
}

impl WriteRequest {
    /// Returns whether this is a sweep's check of a key, which has no update or reply of its own.
    pub(super) fn is_expiry_check(&self) -> bool {
        self.request_id.incarnation == EXPIRY_INCARNATION
    }
}

fn request_id(counter: u64) -> RequestId {
    RequestId { incarnation: EXPIRY_INCARNATION, boot: Boot(0), counter, slot: 0 }
}

/// Returns whether this node, as the head, must delete a value.
fn is_overdue(cx: &mut Context<'_>, current: &VersionedValue) -> bool {
    let Some(&expiry @ Expiry { ends: Some(expires_at), .. }) = current.expiry.as_deref() else { return false };
    let now = Hlc::of_wall_clock(cx.now.wall);
    if now < expires_at || !cx.may_remove_by_wall_clock() {
        return false;
    }
    let is_own = expiry.was_set_by(cx.shared.me);
    sometimes!(cx, !is_own, "chain expiry: another head set the expiry time");
    is_own || now >= expires_at.later_by(cx.shared.config.clock_drift_max)
}

/// Returns a key's state as this node sees it now.
pub(super) fn observe(cx: &Context<'_>, current: Option<&VersionedValue>) -> Observation {
    let version = current.map_or(Version::ABSENT, |current| current.version);
    let state = match current {
        Some(VersionedValue { content: Content::Value(value), expiry, .. }) => {
            KeyState { value: Some(value.clone()), expires_at: expiry.as_ref().and_then(|expiry| expiry.ends) }
        }
        Some(VersionedValue { content: Content::Tombstone, .. }) | None => KeyState::default(),
    };
    let env = Environment { version, now: cx.now.wall, value_bytes_max: cx.shared.config.value_bytes_max };
    Observation { state, env }
}

/// Schedules a sweep of a partition for time `at`, unless an earlier one is scheduled.
pub(super) fn schedule_sweep(cx: &mut Context<'_>, partition: PartitionRef, at: Hlc) {
    let shared = &mut *cx.shared;
    // The sweeper adds the drift bound to every time.
    let recorded = (partition, at.earlier_by(shared.config.clock_drift_max));
    if shared.next_expiry.record(partition, recorded.1) && shared.next_expiry.earliest() == Some(recorded) {
        cx.arm_expiry_timer();
    }
}

/// Returns whether this node is the head, and its unapplied updates up to `up_to` delete many expired values.
pub(super) fn has_expiry_backlog(cx: &Context<'_>, link: &Link, up_to: u64) -> bool {
    let updates = link.updates.range(..=up_to).map(|(_, entry)| &entry.update);
    let deletes = updates.filter(|update| update.request_id.incarnation == EXPIRY_INCARNATION);
    link.unapplied_bytes >= cx.shared.config.limits.get(Limit::ExpiryBacklogBytes)
        && link.members.head() == Some(cx.shared.me)
        && cx.shared.config.limits.is_reached(Limit::ExpiryBacklogBytes, deletes.map(Update::bytes).sum())
}

pub(super) fn sweep_now(cx: &mut Context<'_>, partition: PartitionRef) {
    schedule_sweep(cx, partition, Hlc::of_wall_clock(cx.now.wall).earlier_by(Duration::from_micros(1)));
    cx.shared.timers.set(ExpiryTimer::Look, cx.now.monotonic);
}

fn sweep_again(cx: &mut Context<'_>, partition: PartitionRef) {
    let at = Hlc::of_wall_clock(cx.now.wall).later_by(cx.shared.config.resend_interval);
    schedule_sweep(cx, partition, at);
}
