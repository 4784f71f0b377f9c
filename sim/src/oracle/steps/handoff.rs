//! Handoff oracle: a write that a replica missed gets a hint, and the hint stays until that replica has the write.
//!
//! A hint names a key, and stands for the record that its holder had then. An overflowed backlog stands for all records
//! of a partition. A crash excuses only what was not durable: after a restart, the oracle reads the hints from the disk.
//! A move excuses only the hints of a target that has left the partition.

use super::topics::{CONFIGURATION, COORDINATOR, HINTS, REPAIR, Topics, WRITE};
use super::{Check, Subscriber, fact_in, is_in_sync};
use quorate_core::types::id::PartitionRef;

use crate::oracle::property::Property::{DurableAck, HintsArrive};
use quorate_core::Effect;

use quorate_core::io::effect::{CoordinatorNotice, Notice, PhaseKind, RepairNotice};
use quorate_core::io::message::{Body, HintMessage, Route};
use quorate_core::io::storage_op::{Fact, HintBacklog, HintTarget, Step, StoreOp};
use quorate_core::types::id::NodeId;
use quorate_core::types::row::{Row, RowKind, RowRange};
use quorate_core::types::version::{Hlc, Summary};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct HandoffOracle {
    /// Acknowledged writes that need a hint, unless the replica still answers.
    missed: Vec<Delivery>,
    hints: BTreeMap<Row, Delivery>,
    overflowed: BTreeMap<HintTarget, Vec<Delivery>>,
    /// The replayed records that this node has not acknowledged, by holder and sequence number.
    received: BTreeMap<(NodeId, u64), Vec<Delivery>>,
}

/// Versions of a key that must reach a replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Delivery {
    pub(super) target: NodeId,
    pub(super) key: usize,
    pub(super) versions: Summary,
}

impl Delivery {
    /// Returns what a key-only hint stands for. Its row name is the target, the kind of the record's row, and the key.
    pub(super) fn of_hint(check: &Check<'_>, row: &Row) -> Option<Self> {
        let (target, rest) = row.key.split_first_chunk().filter(|_| row.range.kind == RowKind::Missed)?;
        let kind = if rest[0] == RowKind::Hint as u8 { RowKind::Hint } else { RowKind::Data };
        let record = RowRange { kind, ..row.range }.row(row.key.slice(5..));
        let (target, key) = (NodeId(u32::from_be_bytes(*target)), check.keys.index_of(&record.key));
        Some(Self { target, key, versions: check.stored(&record) })
    }

    /// Returns whether the holder must still deliver this. After a GC round, only an in-sync replica sends old values.
    fn is_required(&self, check: &Check<'_>) -> bool {
        let PartitionRef { group, id: partition } = check.keys[self.key].partition;
        check.replicas(self.key).is_some_and(|replicas| {
            replicas.replica_on(self.target).is_some()
                && (is_in_sync(replicas, check.id) || check.cluster.gc_floor(group, partition) == Hlc::ZERO)
        })
    }

    pub(super) fn is_done(&self, check: &Check<'_>) -> bool {
        check.has_stored(self.target, self.key, &self.versions)
    }

    fn require_done(&self, check: &Check<'_>, action: &str) {
        if self.is_required(check) && !check.view.has_lost_rows {
            check.require(HintsArrive, self.key, self.is_done(check), || {
                format!("{action}, but {} has not stored version {}", self.target, self.versions)
            });
        }
    }
}

impl Subscriber for HandoffOracle {
    const TOPICS: Topics = CONFIGURATION | COORDINATOR | HINTS | REPAIR | WRITE;

    fn needs_step(&self, _: &Check<'_>) -> bool {
        !self.missed.is_empty()
    }
}

impl HandoffOracle {
    pub(super) fn on_started(&mut self, check: &Check<'_>) {
        for (range, name, _) in check.view.tree.of_kind(RowKind::Missed) {
            self.on_hint(check, &range.row(name.clone()));
        }
        for fact in check.view.tree.of_kind(RowKind::Fact).filter_map(|(.., value)| fact_in(value)) {
            self.on_fact(check, &fact);
        }
    }

    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        if let Some((from, Body::Hint(HintMessage::Bring { number, key, record, route, .. }))) = check.received() {
            let holder = if let Route::HandedOn { coordinator } = route { *coordinator } else { from };
            let delivery =
                Delivery { target: check.id, key: check.keys.index_of(key.bytes()), versions: record.summary() };
            self.received.entry((holder, *number)).or_default().push(delivery);
        }
        for effect in check.effects {
            match effect {
                Effect::Notice(notice) => self.on_notice(check, notice),
                Effect::Send { to, message } => self.on_sent(check, *to, &message.body),
                Effect::Store { op: StoreOp::Apply { steps }, .. } => {
                    steps.iter().for_each(|step| self.on_storage_step(check, step));
                }
                Effect::Store { .. } | Effect::Reply { .. } => {}
            }
        }
        if !self.missed.is_empty() && !check.view.node.has_background_writes() {
            for missed in self.missed.drain(..).filter(|missed| !missed.is_done(check)) {
                match self.overflowed.get_mut(&backlog_of(check, missed.target, missed.key)) {
                    Some(deliveries) => deliveries.push(missed),
                    None => missed.require_done(check, "has finished a write without a hint"),
                }
            }
        }
    }

    /// Checks that a healed node, which has no more hints for `targets`, has delivered everything to them.
    pub(super) fn on_drained(&self, check: &Check<'_>, targets: &[NodeId], fallback_records: Vec<Delivery>) {
        let deliveries = self.hints.values().chain(self.overflowed.values().flatten());

        for delivery in deliveries.cloned().chain(fallback_records).filter(|it| targets.contains(&it.target)) {
            delivery.require_done(check, "has stopped replaying hints");
        }
    }

    pub(super) fn is_overflowed(&self, check: &Check<'_>, target: NodeId, key: usize) -> bool {
        self.overflowed.contains_key(&backlog_of(check, target, key))
    }

    fn on_notice(&mut self, check: &Check<'_>, notice: &Notice) {
        match notice {
            // If only fallback replicas have acknowledged, they hold the hints.
            Notice::Coordinator(CoordinatorNotice::PhaseDone {
                key,
                phase: PhaseKind::Store,
                summary,
                replicas: acked,
                ..
            }) if !acked.is_empty() => {
                let key = check.keys.index_of(key.bytes());
                let replicas = check.replicas(key).into_iter().flat_map(|all| all.replicas()).map(|slot| slot.node);
                let silent = replicas.filter(|node| !acked.contains(node));
                self.missed.extend(silent.map(|target| Delivery { target, key, versions: summary.clone() }));
            }
            Notice::Configuration(_) => {
                // Only a replica holds key-only hints.
                let can_hint = |key| check.replicas(key).is_some_and(|all| all.replica_on(check.id).is_some());
                self.missed.retain(|missed| missed.is_required(check) && can_hint(missed.key));
                self.hints.retain(|_, hint| hint.is_required(check));
                self.overflowed.values_mut().for_each(|all| all.retain(|delivery| delivery.is_required(check)));
            }
            // Anti-entropy has taken over, and has its own checks.
            Notice::Repair(RepairNotice::Equal { with }) => {
                self.overflowed
                    .iter_mut()
                    .filter(|(target, _)| target.replica == *with)
                    .for_each(|(_, all)| all.clear());
            }
            _ => {}
        }
    }

    fn on_sent(&mut self, check: &Check<'_>, to: NodeId, body: &Body) {
        match body {
            Body::Hint(HintMessage::Keep { key, replicas: targets }) => {
                let key = check.keys.index_of(key.bytes());
                self.missed.retain(|missed| {
                    !(missed.key == key
                        && targets.contains(&missed.target)
                        && check.has_stored(to, key, &missed.versions))
                });
            }
            Body::Hint(HintMessage::Taken { number }) => {
                // A duplicate is acknowledged again, and a new incarnation of the holder may repeat a number.
                let Some(records) = self.received.remove(&(to, *number)) else { return };
                check.require(DurableAck, records[0].key, records.iter().any(|record| record.is_done(check)), || {
                    format!("acknowledges the replayed version {}, which is not on its disk", records[0].versions)
                });
            }
            _ => {}
        }
    }

    fn on_storage_step(&mut self, check: &Check<'_>, step: &Step) {
        match step {
            Step::Put { row, .. } => self.on_hint(check, row),
            Step::Fact(fact) => self.on_fact(check, fact),
            Step::Delete { row } => {
                if let Some(hint) = self.hints.remove(row) {
                    hint.require_done(check, "deletes a hint");
                }
                let mut empty_backlogs =
                    self.overflowed.keys().map(|&of| Fact::Hints { of, kept: HintBacklog::default() });
                if let Some(fact) = empty_backlogs.find(|fact| fact.row() == *row) {
                    self.on_fact(check, &fact);
                }
            }
            _ => {}
        }
    }

    fn on_hint(&mut self, check: &Check<'_>, row: &Row) {
        let Some(hint) = Delivery::of_hint(check, row) else { return };
        self.missed.retain(|missed| (missed.key, missed.target) != (hint.key, hint.target));
        if hint.is_required(check) {
            self.hints.insert(row.clone(), hint);
        }
    }

    fn on_fact(&mut self, check: &Check<'_>, fact: &Fact) {
        let &Fact::Hints { of, kept } = fact else { return };
        if kept.everything {
            let delivery = |key| Delivery { target: of.replica, key, versions: check.stored(&check.keys[key].row()) };
            let all = check.keys_in(PartitionRef::new(of.group, of.partition)).map(delivery);
            self.overflowed.entry(of).or_insert_with(|| all.filter(|delivery| delivery.is_required(check)).collect());
        } else {
            for delivery in self.overflowed.remove(&of).into_iter().flatten() {
                delivery.require_done(check, "ends the transfer of a whole partition");
            }
        }
    }
}

fn backlog_of(check: &Check<'_>, target: NodeId, key: usize) -> HintTarget {
    let PartitionRef { group, id: partition } = check.keys[key].partition;
    HintTarget { replica: target, group, partition }
}
