//! Cross-region hint replay: sends a missed write to a remote region once, and fans it out there.
//!
//! While a region is partitioned away, all its replicas miss the same writes, so each hint lists the other replicas in
//! that region that also missed it. When the region reconnects, the hints are replayed to one of its replicas, which
//! forwards each record to the others, as in region relay for live writes. Their own replays wait meanwhile.
//!
//! Each replica acknowledges for itself, and its hint is deleted only after that. A replica that was not reached, or
//! had no capacity, keeps its hint and gets a direct replay later. So no bound changes, and nothing is lost if the
//! forwarding replica fails.
//!
//! State: the forwarded records that are not yet acknowledged. Losing it only causes a duplicate replay.

use super::{Hints, KeyHint, StorePurpose};
use crate::cluster::KeyLocation;
use crate::io::effect::HintNotice;
use crate::io::message::{Body, HintMessage, Route};
use crate::io::storage_op::{HintBacklog, HintTarget, Step};
use crate::io::timers::HintTimer;
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{Epoch, Key, NodeId, PartitionRef};
use crate::types::limits::Limit;
use crate::types::non_empty::NonEmpty;
use crate::types::time::Instant;
use crate::types::version::Record;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// Forwarded records that are tracked at once, per base window of the link.
const BASE_RECORDS: usize = 256;

/// A record received through hint replay.
pub(super) struct ReplayedRecord {
    /// The sender's epoch for the key's partition.
    pub(super) epoch: Epoch,
    pub(super) key: Key,
    pub(super) record: Record,
}

/// The records that replicas were asked to forward, by sequence number.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct FanoutTracker(BTreeMap<u64, ForwardedRecord>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct ForwardedRecord {
    partition_key: PartitionRef,
    hint: KeyHint,
    /// The replicas that have not acknowledged it yet.
    unacknowledged: Vec<NodeId>,
    /// The deadline for their acknowledgements.
    deadline: Instant,
}

/// Encodes the payload of the hint for `replica`: the other `targets` in its region. Empty if that is this node's
/// region.
pub(super) fn encode_region_peers(cx: &Context<'_>, replica: NodeId, targets: &[NodeId]) -> Bytes {
    let cluster = &cx.shared.cluster;
    let region = cluster.region(replica);
    if targets.len() < 2 || !cluster.has_regions() || region == cluster.region(cx.shared.me) {
        return Bytes::new();
    }
    let mut encoded = BytesMut::new();
    targets
        .iter()
        .filter(|&&other| other != replica && cluster.region(other) == region)
        .for_each(|it| encoded.put_u32(it.0));
    encoded.freeze()
}

/// Decodes the node ids written by `encode_region_peers`.
pub(super) fn decode_region_peers(encoded: &[u8]) -> Vec<NodeId> {
    encoded.as_chunks().0.iter().map(|name| NodeId(u32::from_be_bytes(*name))).collect()
}

impl FanoutTracker {
    /// Chooses a record's route: it is forwarded to the reachable replicas in the target's region that also missed it,
    /// if there are any.
    pub(super) fn route(
        &mut self,
        cx: &mut Context<'_>,
        backlogs: &BTreeMap<HintTarget, HintBacklog>,
        (target, number): (HintTarget, u64),
        hint: &KeyHint,
        mut to: Vec<NodeId>,
    ) -> Route {
        let cluster = &cx.shared.cluster;
        let replicas = cluster.replicas(target.group, target.partition);
        to.retain(|&replica| {
            let is_available = replicas.replica_on(replica).is_some() && cx.shared.health.is_reachable(replica);
            is_available
                && backlogs.contains_key(&HintTarget { replica, ..target })
                && cluster.region(replica) == cluster.region(target.replica)
        });
        let link = cx.link(target.replica);
        let is_full = || {
            self.0.len() >= link.limit(BASE_RECORDS)
                || cx.shared.config.limits.is_reached(Limit::FanoutRecords, self.0.len())
        };
        if to.is_empty() || is_full() {
            return Route::Direct;
        }
        sometimes!(cx, "region fanout: record is replayed once for a whole region");
        let deadline = cx.instant() + link.timeout();
        let partition_key = PartitionRef::new(target.group, target.partition);
        self.0.insert(
            number,
            ForwardedRecord { partition_key, hint: hint.clone(), unacknowledged: to.clone(), deadline },
        );
        Route::HandOn(to)
    }

    /// Stops waiting for a replica that missed another write to `key`, because the record being forwarded may be older.
    pub(super) fn on_new_hint(&mut self, replica: NodeId, key: &Key) {
        for forwarded in self.0.values_mut().filter(|forwarded| forwarded.hint.key == *key) {
            forwarded.unacknowledged.retain(|other| *other != replica);
        }
    }

    /// Records a replica's acknowledgement of a forwarded record, and returns the hint to delete.
    fn on_ack(&mut self, replica: NodeId, number: u64) -> Option<(HintTarget, KeyHint)> {
        let ForwardedRecord { partition_key: PartitionRef { group, id: partition }, hint, unacknowledged: to, .. } =
            self.0.get_mut(&number)?;
        let acked = to.extract_if(.., |other| *other == replica).next()?;
        let acked = (HintTarget { replica: acked, group: *group, partition: *partition }, hint.clone());
        if to.is_empty() {
            self.0.remove(&number);
        }
        Some(acked)
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, forwarded| forwarded.deadline > now && !forwarded.unacknowledged.is_empty());
    }

    fn is_awaited(&self, replica: NodeId) -> bool {
        self.0.values().any(|forwarded| forwarded.unacknowledged.contains(&replica))
    }
}

impl Hints {
    /// Returns whether a replica is, or may be, receiving its missed writes through another replica in its region. A
    /// rebuilding replica needs everything, so it never waits for that.
    pub(super) fn is_covered_by_fanout(&self, cx: &Context<'_>, replica: NodeId) -> bool {
        let cluster = &cx.shared.cluster;
        let region = cluster.region(replica);
        if !cluster.has_regions() || region == cluster.region(cx.shared.me) {
            return false;
        }
        let is_fanout_source = |other: NodeId| {
            // A replica whose last replay failed must not hold up the others.
            let is_healthy = self.handoffs[&other].can_fan_out() && !self.stalled_at.contains_key(&other);
            other != replica && is_healthy && cluster.region(other) == region
        };
        let is_rebuilding = self
            .rebuilds
            .range(HintTarget::first_of(replica)..)
            .next()
            .is_some_and(|(target, _)| target.replica == replica);
        !is_rebuilding
            && (self.relayed.is_awaited(replica) || self.handoffs.keys().any(|&other| is_fanout_source(other)))
    }

    /// Brings the next check forward if replicas have waited for the replay to `replica`, which has just ended. The
    /// delay lets the acknowledgements of the last forwarded records arrive.
    pub(super) fn wake_region(&self, cx: &mut Context<'_>, replica: NodeId) {
        let cluster = &cx.shared.cluster;
        let region = cluster.region(replica);
        let has_waited =
            |other: NodeId| other != replica && cluster.region(other) == region && self.has_backlog_for(other);
        if region != cluster.region(cx.shared.me) && cluster.members().map(|member| member.id).any(has_waited) {
            let soon = cx.instant() + cx.shared.config.resend_interval;
            cx.shared.timers.set(HintTimer::Look, soon);
        }
    }

    /// Handles the acknowledgement of a forwarded record by deleting its hint. The hint may already be gone, so its
    /// quota is released only with the whole partition's.
    pub(super) fn on_forwarded_ack(&mut self, cx: &mut Context<'_>, replica: NodeId, number: u64) {
        if let Some((target, hint)) = self.relayed.on_ack(replica, number) {
            cx.notice(HintNotice::Taken { replica });
            self.apply(cx, NonEmpty::one(Step::Delete { row: hint.row(target) }), StorePurpose::Delete(target));
        }
    }
}

/// Forwards a replayed record to those of `targets` that are replicas of its key.
pub(super) fn forward_in_region(
    cx: &mut Context<'_>,
    from: NodeId,
    targets: Vec<NodeId>,
    number: u64,
    replayed: &ReplayedRecord,
) {
    let Some(KeyLocation { group, partition, .. }) = cx.shared.cluster.locate(&replayed.key) else { return };
    for replica in targets {
        if cx.shared.cluster.replicas(group, partition).replica_on(replica).is_some() {
            let (epoch, key, record) = (replayed.epoch, replayed.key.clone(), replayed.record.clone());
            let route = Route::HandedOn { coordinator: from };
            cx.send(replica, Body::Hint(HintMessage::Bring { number, epoch, key, record, route }));
        }
    }
}
