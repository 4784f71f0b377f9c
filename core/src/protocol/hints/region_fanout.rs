//! What all homes of another region have missed crosses the sea once.
//!
//! One parcel for the whole office, again ([`crate::relay`]): while a region is cut off, each of its homes misses the same
//! writes. So each note says who of the same region has missed the write as well. When the region is back, one home of it is
//! brought what it has missed and hands each record on to those beside it; the others wait meanwhile. Everybody signs for
//! himself: the note for a home goes when that home has the record, and whoever was not reached, or had no room, keeps his own,
//! and is brought it himself afterwards.
//!
//! So no bound changes, and nothing is lost with the home in the middle: it is never the only one who knows.
//!
//! State: what was handed on and not signed for yet. Forgetting it costs a second copy.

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

/// What somebody holds of a key.
pub(super) struct Brought {
    /// The epoch of the key's partition, as he knows it.
    pub(super) epoch: Epoch,
    pub(super) key: Key,
    pub(super) record: Record,
}

/// Of so many records it is remembered to whom they were handed on; whoever is slower than that is brought them himself.
const HANDED_ON_MAX: usize = 256;

/// Records that homes were asked to hand on, by their numbers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct HandedOn(BTreeMap<u64, Handed>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Handed {
    place: (GroupId, PartitionId),
    note: Note,
    /// Those who have not signed for it.
    to: Vec<NodeId>,
    /// So long they may be expected to.
    until: Instant,
}

/// Those of some homes who are in the region of one of them, if that is not ours: what its note holds.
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

/// The same, read.
pub(super) fn named(names: &[u8]) -> Vec<NodeId> {
    names.as_chunks().0.iter().map(|name| NodeId(u32::from_be_bytes(*name))).collect()
}

impl HandedOn {
    /// Which way a record goes to a home: on to those beside it who have missed it and are there, if there are any.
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
        sometimes!(cx, "neighbours: what a region has missed goes there once");
        let until = cx.instant() + cx.shared.config.request_timeout;
        let place = (of.group, of.partition);
        self.0.insert(number, Handed { place, note: note.clone(), to: to.clone(), until });
        Route::HandOn(to)
    }

    /// A home has missed something of a key once more: what is on its way to it may be older.
    pub(super) fn missed_again(&mut self, home: NodeId, key: &Key) {
        for handed in self.0.values_mut().filter(|handed| handed.note.key == *key) {
            handed.to.retain(|other| *other != home);
        }
    }

    /// A home has signed for what another one has handed on to it.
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
    /// Whether a home gets what it has missed from one beside it, or may. A new copy needs all, and waits for nobody.
    pub(super) fn is_served_by_another(&self, cx: &Context<'_>, home: NodeId) -> bool {
        let cluster = &cx.shared.cluster;
        let region = cluster.region(home);
        if !cluster.has_regions() || region == cluster.region(cx.shared.me) {
            return false;
        }
        let leads = |other: NodeId| {
            // Whoever was in trouble the last time holds up nobody.
            let is_well = self.handoffs[&other].hands_on() && !self.refused.contains_key(&other);
            other != home && is_well && cluster.region(other) == region
        };
        let is_new = self.fills.range(Lacking::first_of(home)..).next().is_some_and(|(of, _)| of.home == home);
        !is_new && (self.handed_on.is_awaited(home) || self.handoffs.keys().any(|&other| leads(other)))
    }

    /// A home has durably taken what another one has handed on to it. Its room is given back with that of the partition, since
    /// the note may have been gone before.
    pub(super) fn taken_from_another(&mut self, cx: &mut Context<'_>, home: NodeId, number: u64) {
        if let Some((of, note)) = self.handed_on.signed(home, number) {
            cx.notice(HintNotice::Taken { home });
            self.apply(cx, Several::one(Step::Delete { row: note.row(of) }), Purpose::Tidy(of));
        }
    }
}

/// Hands on what this node was brought, to those who keep the key as well.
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
    "neighbours: what a region has missed goes there once",
}
