//! Hint replay oracle: the bookkeeping that ties a deleted hint to a delivered record, and the order of retries.

use super::topics::{CONFIGURATION, CONNECTION, HINTS, PROPOSAL, STORAGE_ERROR, Topics, WRITE};
use super::{Check, Subscriber};
use crate::oracle::property::Property::{HintBound, HintReplay};
use quorate_core::Input;
use quorate_core::cluster::Change;
use quorate_core::io::message::{Body, ConfigLogMessage, HintMessage, Route, Sender};
use quorate_core::io::storage_op::{Fact, Step, StoreOp};
use quorate_core::types::id::{Boot, Incarnation, NodeId, Owner, PartitionRef};
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::types::row::{Row, RowKind, RowRange};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The boot that has used each number of a replayed record.
pub(super) type ReplayNumbers = BTreeMap<(NodeId, Incarnation, u64), Boot>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ReplayOracle {
    /// The hints that were written after the last scan of their partition's hints began.
    unscanned: BTreeSet<Row>,
    /// The partition of each record that a target has not acknowledged.
    unacknowledged: BTreeMap<(NodeId, u64), PartitionRef>,
    /// The partition on which the last replay to a target got stuck.
    stuck: BTreeMap<NodeId, PartitionRef>,
    /// The partitions whose regular records a full transfer has compared or read.
    transferred: BTreeSet<PartitionRef>,
    /// Whether a storage operation has failed, for which another partition may have been blamed.
    has_disk_errors: bool,
}

impl Subscriber for ReplayOracle {
    const TOPICS: Topics = CONFIGURATION | CONNECTION | HINTS | PROPOSAL | STORAGE_ERROR | WRITE;
}

impl ReplayOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>, numbers: &mut ReplayNumbers) {
        self.has_disk_errors |= matches!(check.input, Some(Input::Stored { .. }));
        // A replay also ends for these reasons.
        let is_rebuild_request = matches!(check.received(), Some((_, Body::Hint(HintMessage::Fill { .. }))));
        if check.is_reconfigured() || is_rebuild_request || matches!(check.input, Some(Input::PeerLost { .. })) {
            (self.unacknowledged, self.stuck) = Default::default();
        }
        if let Some((from, Body::Hint(HintMessage::Taken { number }))) = check.received() {
            self.unacknowledged.remove(&(from, *number));
        }
        for (to, message) in check.messages() {
            match &message.body {
                Body::Hint(HintMessage::Bring { number, key, route: Route::Direct | Route::HandOn(_), .. }) => {
                    self.unacknowledged.insert((to, *number), check.keys[check.keys.index_of(key.bytes())].partition);
                    check_number(check, message.sender, *number, numbers);
                }
                Body::Hint(HintMessage::Offer) => {
                    let abandoned = self.unacknowledged.range((to, 0)..=(to, u64::MAX));
                    let partitions: BTreeSet<PartitionRef> = abandoned.map(|(_, partition)| *partition).collect();
                    self.unacknowledged.retain(|(target, _), _| *target != to);
                    // A replay that was dropped before its first scan, as on a slow disk, has used up a turn too.
                    self.stuck.remove(&to);
                    // A backlog that appears later may come after the next partition has been chosen.
                    let has_choice =
                        partitions.len() == 1 && check.view.node.hints().get(&to).is_some_and(|count| *count > 1);
                    self.stuck.extend(partitions.first().filter(|_| has_choice).map(|only| (to, *only)));
                }
                // The replay has ended without getting stuck, so its comparisons were answered.
                Body::Hint(HintMessage::Done) => self.unacknowledged.retain(|(target, _), _| *target != to),
                Body::Hint(HintMessage::Weigh { of }) => {
                    let partition = PartitionRef::new(of.group, of.partition);
                    self.stuck.remove(&to);
                    self.transferred.insert(partition);
                    // The comparison may be what goes unanswered.
                    self.unacknowledged.insert((to, u64::MAX - u64::from(of.partition.0)), partition);
                }
                Body::ConfigLog(ConfigLogMessage::Propose { change: Change::Remove { node }, .. })
                    if *node == check.id && check.has_run_timers() =>
                {
                    let is_for_fallback_record = |(_, name, _): (_, &bytes::Bytes, _)| name[4] == RowKind::Hint as u8;
                    let has_hints = check.view.tree.of_kind(RowKind::Missed).any(is_for_fallback_record);
                    check.require(HintReplay, None, !has_hints || check.view.node.hints().is_empty(), || {
                        "asks to be removed, but still holds writes as a fallback replica".to_owned()
                    });
                }
                _ => {}
            }
        }
        for (owner, op) in check.storage_ops() {
            match op {
                StoreOp::Scan { range, after, .. } if owner == Owner::Hints => {
                    self.on_scan(check, *range, after.as_deref())
                }
                StoreOp::Apply { steps } => self.on_write(check, steps),
                StoreOp::Scan { .. }
                | StoreOp::Read { .. }
                | StoreOp::ReadMetadata { .. }
                | StoreOp::ScanMetadata { .. }
                | StoreOp::ScanSpan { .. } => {}
            }
        }
    }

    fn on_scan(&mut self, check: &Check<'_>, range: RowRange, after: Option<&[u8]>) {
        self.unscanned.retain(|row| row.range != range);
        let partition = PartitionRef::new(range.group, range.partition);
        self.transferred.extend((range.kind == RowKind::Data).then_some(partition));
        // A transfer to the node itself sends no message.
        let is_whole = || self.transferred.contains(&partition) || check.view.node.hints().contains_key(&check.id);
        check.require(HintReplay, None, range.kind != RowKind::Hint || is_whole(), || {
            format!("transfers all of partition {}, but only its records as a fallback replica", partition.id)
        });
        // The first scan of a target's hints starts after its id. A scan of records does not name its target.
        let Some(id) = after.filter(|_| range.kind == RowKind::Missed).and_then(<[u8]>::first_chunk) else {
            return self.stuck.clear();
        };
        let target = NodeId(u32::from_be_bytes(*id));
        if self.stuck.remove(&target) == Some(partition) {
            let is_waiting = |(other, name, _): (RowRange, &bytes::Bytes, _)| other != range && name.starts_with(id);
            let has_others = check.view.node.hints().get(&target).is_some_and(|partitions| *partitions > 1)
                && check.view.tree.of_kind(RowKind::Missed).any(is_waiting);
            // A backlog that waits for anti-entropy takes no turn.
            let is_excused = self.has_disk_errors || check.view.config.repair_interval.as_micros() > 0;
            check.require(HintReplay, None, !has_others || is_excused, || {
                format!("starts its replay to {target} with the partition on which the last one got stuck")
            });
        }
    }

    fn on_write(&mut self, check: &Check<'_>, steps: &NonEmpty<Step>) {
        for step in steps.iter() {
            match step {
                Step::Put { row, .. } if row.range.kind == RowKind::Missed => drop(self.unscanned.insert(row.clone())),
                Step::Delete { row } if row.range.kind == RowKind::Missed => {
                    check.require(HintReplay, None, !self.unscanned.contains(row), || {
                        "deletes a hint that was written after its replay had begun".to_owned()
                    });
                }
                Step::Merge { row, record } if row.range.kind == RowKind::Hint => {
                    check.require(HintReplay, None, !check.cluster.is_leaving(check.id), || {
                        "is leaving, but accepts a write as a fallback replica".to_owned()
                    });
                    check_charge(check, steps, row.key.len() + record.value_bytes());
                }
                _ => {}
            }
        }
    }
}

/// Checks that a late acknowledgement for an earlier boot cannot be taken for that of another record.
fn check_number(check: &Check<'_>, sender: Sender, number: u64, numbers: &mut ReplayNumbers) {
    let boot = *numbers.entry((check.id, sender.incarnation, number)).or_insert(sender.boot);
    check.require(HintReplay, None, boot == sender.boot, || format!("replays number {number} again after a restart"));
}

/// Checks that the batch of a fallback record charges its bytes to the hint quota, after those of its hints.
fn check_charge(check: &Check<'_>, steps: &NonEmpty<Step>, record_bytes: usize) {
    let mut usage = BTreeMap::new();
    let is_charged = steps.iter().any(|step| {
        let Step::Fact(fact) = step else { return false };
        let Fact::HintBytes { of, bytes } = **fact else { return false };
        // An overflowed backlog gets no hint.
        let is_hint =
            |step: &Step| matches!(step, Step::Put { row, .. } if row.key.starts_with(&of.replica.0.to_be_bytes()));
        let before = usage.insert(of, bytes).or_else(|| (!steps.iter().any(is_hint)).then_some(0));
        before.is_some_and(|before| bytes >= before + record_bytes as u64)
    });
    check.require(HintBound, None, is_charged, || {
        format!("keeps {record_bytes} bytes as a fallback without counting them")
    });
}
