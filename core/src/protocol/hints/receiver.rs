//! Taking what others kept for this node while it was away.
//!
//! A house that lets in two deliveries at a time. Whoever has something offers it, and begins when he is let in; the others are
//! called when somebody is done. So a node that has just come back serves its clients, however many have kept something for it.
//!
//! After each load it rests, three times as long as that took unless it is told otherwise ([`Config::refill_share`]), and only
//! then says that it has it: nobody brings more before. Where clients keep machine or disk busy, or those of whoever shares them,
//! a load takes longer, and so does the rest. So nobody has to know how fast either is.
//!
//! State: who was let in, and until when that holds if nothing more is heard of him; who waits; and what was brought since the last
//! rest.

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

/// So many may bring something at a time.
const SENDERS_MAX: usize = 2;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Intake {
    let_in: BTreeMap<NodeId, Instant>,
    waiting: BTreeSet<NodeId>,
    /// Records that are at the disk, and since when there have been any.
    at_disk: usize,
    since: Instant,
    /// Those that are durable, by who has brought them and his numbers: he is answered after the rest.
    taken: Vec<(NodeId, u64)>,
}

impl Intake {
    pub(super) fn offered(&mut self, cx: &mut Context<'_>, from: NodeId) {
        let now = cx.instant();
        self.let_in.retain(|_, until| *until > now);
        if self.let_in.len() >= SENDERS_MAX && !self.let_in.contains_key(&from) {
            self.waiting.insert(from);
            return sometimes!(cx, "intake: somebody has to wait for his turn");
        }
        self.waiting.remove(&from);
        self.let_in.insert(from, now + cx.shared.config.request_timeout);
        let bytes = cx.shared.config.hint_window_bytes;
        cx.send(from, Body::Hint(HintMessage::Grant { bytes }));
    }

    /// Whoever was let in is still at work. False if nobody has let him in.
    pub(super) fn is_heard(&mut self, cx: &Context<'_>, from: NodeId) -> bool {
        let until = self.let_in.get_mut(&from);
        until.map(|until| *until = cx.instant() + cx.shared.config.request_timeout).is_some()
    }

    /// Something that was brought goes to the disk.
    fn storing(&mut self, cx: &Context<'_>) {
        if self.at_disk == 0 {
            self.since = cx.instant();
        }
        self.at_disk += 1;
    }

    /// The disk is done with something that was brought; `taken` says by whom, if it is durable.
    pub(super) fn stored(&mut self, cx: &mut Context<'_>, taken: Option<(NodeId, u64)>) {
        self.at_disk -= 1;
        self.taken.extend(taken);
        if self.at_disk > 0 {
            return;
        }
        let share = u64::from(cx.shared.config.refill_share);
        let rest = cx.instant().since(self.since).as_micros() * (100 - share) / share;
        // A disk that stood still has rested, and whoever brings something must not think that nobody is there.
        let rest = Duration::from_micros(rest).min(cx.shared.config.resend_interval);
        if rest == Duration::ZERO {
            return self.answer(cx);
        }
        sometimes!(cx, "intake: there is a rest before more is brought");
        let at = cx.instant() + rest;
        cx.shared.timers.set(HintTimer::Answer, at);
    }

    /// Lets those who have brought something bring more.
    pub(super) fn answer(&mut self, cx: &mut Context<'_>) {
        for (to, number) in core::mem::take(&mut self.taken) {
            cx.send(to, Body::Hint(HintMessage::Taken { number }));
        }
    }

    /// Somebody has brought all that he had: the next one may come.
    pub(super) fn done(&mut self, cx: &mut Context<'_>, from: NodeId) {
        self.let_in.remove(&from);
        if let Some(next) = self.waiting.pop_first() {
            self.offered(cx, next);
        }
    }

    pub(super) fn invariants(&self, shared: &NodeState) {
        assert!(self.let_in.len() <= SENDERS_MAX, "few bring something at a time");
        let is_answered = self.at_disk > 0 || shared.timers.is_set(HintTimer::Answer);
        assert!(self.taken.is_empty() || is_answered, "whoever has brought something will hear of it");
    }
}

impl Hints {
    /// Somebody has brought what this node has missed, or a home beside it hands that on.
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

    /// Whether there is room for what was not asked for: as much as those may bring who are let in. Who is passed over is brought
    /// it later.
    fn has_room_beside(&self, cx: &mut Context<'_>, bytes: usize) -> bool {
        let taking = |purpose: &Purpose| if let Purpose::Take { bytes, .. } = purpose { *bytes } else { 0 };
        let waiting: usize = self.at_disk.values().map(taking).sum();
        let has_room = waiting == 0 || waiting + bytes <= SENDERS_MAX * cx.shared.config.hint_window_bytes as usize;
        sometimes!(cx, !has_room, "intake: no room for what is handed on");
        has_room
    }
}

/// Where it belongs: nowhere if this node is no home of the key, or knows other homes than whoever sent it.
fn fitting(cx: &mut Context<'_>, from: NodeId, brought: &Brought) -> Option<(GroupId, PartitionId)> {
    let Place { keyspace, group, partition } = cx.shared.cluster.place(&brought.key)?;
    let is_fitting = matches!(brought.record, Record::Siblings(_)) == (keyspace.rules().versions == Versions::Home);
    let replicas = cx.shared.cluster.replicas(group, partition);
    if brought.epoch < replicas.epoch {
        // Others may need it as well, or instead: whoever copies this node's records may have passed this one already.
        let config = cx.shared.cluster.partition_config(group, partition);
        sometimes!(cx, "intake: the homes are others now");
        cx.send(from, Body::Hint(HintMessage::Moved { config }));
        return None;
    }
    // Whoever knows more of the homes than this node does brings it again once this one knows as much.
    let is_fitting = is_fitting && brought.epoch == replicas.epoch && replicas.home(cx.shared.me).is_some();
    is_fitting.then_some((group, partition))
}

marks! {
    "intake: no room for what is handed on",
    "intake: somebody has to wait for his turn",
    "intake: the homes are others now",
    "intake: there is a rest before more is brought",
}
