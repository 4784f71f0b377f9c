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

use super::{Hints, Note, Purpose};
use crate::cluster::Place;
use crate::io::effect::HintNotice;
use crate::io::message::{Body, HintMessage, Route};
use crate::io::storage_op::{Kept, Lacking, Step};
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{Epoch, GroupId, Key, NodeId, PartitionId};
use crate::types::non_empty::Several;
use crate::types::time::Instant;
use crate::types::version::Record;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// A record received through hint replay.
pub(super) struct Brought {
    /// The sender's epoch for the key's partition.
    pub(super) epoch: Epoch,
    pub(super) key: Key,
    pub(super) record: Record,
}

/// Maximum number of forwarded records tracked at once. Beyond it, records are replayed directly.
const HANDED_ON_MAX: usize = 256;

/// The records that replicas were asked to forward, by sequence number.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct HandedOn(BTreeMap<u64, Handed>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Handed {
    place: (GroupId, PartitionId),
    note: Note,
    /// The replicas that have not acknowledged it yet.
    to: Vec<NodeId>,
    /// The deadline for their acknowledgements.
    until: Instant,
}

/// Encodes the payload of the hint for `replica`: the other `targets` in its region. Empty if that is this node's
/// region.
pub(super) fn beside(cx: &Context<'_>, home: NodeId, homes: &[NodeId]) -> Bytes {
    let cluster = &cx.shared.cluster;
    let region = cluster.region(home);
    if homes.len() < 2 || !cluster.has_regions() || region == cluster.region(cx.shared.me) {
        return Bytes::new();
    }
    let mut names = BytesMut::new();
    homes.iter().filter(|&&other| other != home && cluster.region(other) == region).for_each(|it| names.put_u32(it.0));
    names.freeze()
}

/// Decodes the node ids written by `encode_region_peers`.
pub(super) fn named(names: &[u8]) -> Vec<NodeId> {
    names.as_chunks().0.iter().map(|name| NodeId(u32::from_be_bytes(*name))).collect()
}

impl HandedOn {
    /// Chooses a record's route: it is forwarded to the reachable replicas in the target's region that also missed it,
    /// if there are any.
    pub(super) fn route(
        &mut self,
        cx: &mut Context<'_>,
        kept: &BTreeMap<Lacking, Kept>,
        (of, number): (Lacking, u64),
        note: &Note,
        mut to: Vec<NodeId>,
    ) -> Route {
        let cluster = &cx.shared.cluster;
        let replicas = cluster.replicas(of.group, of.partition);
        to.retain(|&home| {
            let is_there = replicas.home(home).is_some() && cx.shared.liveness.reachable(home);
            is_there && kept.contains_key(&Lacking { home, ..of }) && cluster.region(home) == cluster.region(of.home)
        });
        if to.is_empty() || self.0.len() >= HANDED_ON_MAX {
            return Route::Direct;
        }
        sometimes!(cx, "region fanout: record is replayed once for a whole region");
        let until = cx.instant() + cx.shared.config.request_timeout;
        let place = (of.group, of.partition);
        self.0.insert(number, Handed { place, note: note.clone(), to: to.clone(), until });
        Route::HandOn(to)
    }

    /// Stops waiting for a replica that missed another write to `key`, because the record being forwarded may be older.
    pub(super) fn missed_again(&mut self, home: NodeId, key: &Key) {
        for handed in self.0.values_mut().filter(|handed| handed.note.key == *key) {
            handed.to.retain(|other| *other != home);
        }
    }

    /// Records a replica's acknowledgement of a forwarded record, and returns the hint to delete.
    fn signed(&mut self, home: NodeId, number: u64) -> Option<(Lacking, Note)> {
        let Handed { place: (group, partition), note, to, .. } = self.0.get_mut(&number)?;
        let signed = to.extract_if(.., |other| *other == home).next()?;
        let signed = (Lacking { home: signed, group: *group, partition: *partition }, note.clone());
        if to.is_empty() {
            self.0.remove(&number);
        }
        Some(signed)
    }

    pub(super) fn give_up(&mut self, now: Instant) {
        self.0.retain(|_, handed| handed.until > now && !handed.to.is_empty());
    }

    fn is_awaited(&self, home: NodeId) -> bool {
        self.0.values().any(|handed| handed.to.contains(&home))
    }
}

impl Hints {
    /// Returns whether a replica is, or may be, receiving its missed writes through another replica in its region. A
    /// rebuilding replica needs everything, so it never waits for that.
    pub(super) fn is_served_by_another(&self, cx: &Context<'_>, home: NodeId) -> bool {
        let cluster = &cx.shared.cluster;
        let region = cluster.region(home);
        if !cluster.has_regions() || region == cluster.region(cx.shared.me) {
            return false;
        }
        let leads = |other: NodeId| {
            // A replica whose last replay failed must not hold up the others.
            let is_well = self.handoffs[&other].hands_on() && !self.refused.contains_key(&other);
            other != home && is_well && cluster.region(other) == region
        };
        let is_new = self.fills.range(Lacking::first_of(home)..).next().is_some_and(|(of, _)| of.home == home);
        !is_new && (self.handed_on.is_awaited(home) || self.handoffs.keys().any(|&other| leads(other)))
    }

    /// Handles the acknowledgement of a forwarded record by deleting its hint. The hint may already be gone, so its
    /// quota is released only with the whole partition's.
    pub(super) fn taken_from_another(&mut self, cx: &mut Context<'_>, home: NodeId, number: u64) {
        if let Some((of, note)) = self.handed_on.signed(home, number) {
            cx.notice(HintNotice::Taken { home });
            self.apply(cx, Several::one(Step::Delete { row: note.row(of) }), Purpose::Tidy(of));
        }
    }
}

/// Forwards a replayed record to those of `targets` that are replicas of its key.
pub(super) fn hand_on(cx: &mut Context<'_>, from: NodeId, homes: Vec<NodeId>, number: u64, brought: &Brought) {
    let Some(Place { group, partition, .. }) = cx.shared.cluster.place(&brought.key) else { return };
    for home in homes {
        if cx.shared.cluster.replicas(group, partition).home(home).is_some() {
            let (epoch, key, record) = (brought.epoch, brought.key.clone(), brought.record.clone());
            let route = Route::HandedOn { coordinator: from };
            cx.send(home, Body::Hint(HintMessage::Bring { number, epoch, key, record, route }));
        }
    }
}

marks! {
    "region fanout: record is replayed once for a whole region",
}
