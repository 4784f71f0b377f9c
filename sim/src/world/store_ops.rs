//! A node's storage operations: reports to the oracles which keys they write, and submits them to its store.

use super::context::Context;
use super::machine::host::Process;
use super::machine::hosts::Hosts;
use super::machine::reads::key_read;
use super::machine::storage::{on_store_error, report_completed_writes};
use super::machine::tree::SimTree;
use crate::action::Action;
use crate::digest::content_hash;
use crate::keys::KeyInfo;
use crate::oracle::{KeyWrite, Observation};
use quorate_core::io::storage_op::{Step, StepOutcome, StoreError, StoreOp, StoreOutcome};
use quorate_core::storage::store::Piece;
use quorate_core::types::id::{Owner, PartitionRef, StoreToken};
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::types::row::{RowKind, RowValue};
use quorate_core::types::span::Span;
use quorate_core::types::version::{Content, Record, Sibling, Summary, VersionedValue};
use std::collections::VecDeque;

pub(super) type CompletedOps = VecDeque<(StoreToken, StoreOutcome)>;

impl Hosts {
    pub(super) fn submit_store_op(
        &mut self,
        cx: &mut Context,
        node: usize,
        token: StoreToken,
        op: StoreOp,
        completed: &mut CompletedOps,
    ) {
        let (mut keys, mut writes, read) = (Vec::new(), Vec::new(), key_read(cx, &op));
        if let StoreOp::Apply { steps } = &op {
            for step in steps.iter() {
                if !cx.has_oracles() {
                    keys.push(None);
                    continue;
                }
                self.check_stored_step(cx, node, step);
                self.report_chain_step(cx, node, step);
                let written = written_key(cx, step);
                // A former replica repairs the values that it still has to replay.
                if let Some((key, _)) =
                    written.as_ref().filter(|(key, _)| !self.is_replica(node, &cx.keys[*key as usize]))
                    && token.owner != Owner::ValueRepair
                {
                    cx.observe(Observation::StrayRecord { node, key: *key as usize });
                }
                keys.push(written.clone());
                writes.extend(self.report_gc_step(cx, node, step));
                writes.extend(written);
                writes.extend(hint_and_drop_writes(cx, self.all[node].tree(), step));
                writes.extend(uncovered_keys(cx, self.all[node].tree(), step));
            }
        }
        let has_key_table = cx.has_oracles();
        cx.record_action(|keys| {
            let name = |key: usize| keys[key].name.clone();
            let description = match (&op, read) {
                (StoreOp::Apply { .. }, _) if !has_key_table => "writes to its log".to_owned(),
                (StoreOp::Apply { steps: NonEmpty { first: Step::Purge { row, .. }, more } }, _) => {
                    let others = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
                    format!("purges {}{others}", name(keys.index_of(&row.key)))
                }
                (StoreOp::Apply { steps: NonEmpty { first: Step::Backfill(backfill), .. } }, _) => {
                    format!("indexes partition {}", backfill.partition.id)
                }
                (StoreOp::Apply { .. }, _) if writes.is_empty() => "writes its metadata".to_owned(),
                (StoreOp::Apply { .. }, _) => {
                    let description = |(key, written): &(u32, KeyWrite)| match written {
                        KeyWrite::Merged(summary) => {
                            format!("merges version {} into {}", summary.newest(), name(*key as usize))
                        }
                        KeyWrite::DotAssigned(version) => {
                            format!("assigns version {version} to a write of {}", name(*key as usize))
                        }
                        KeyWrite::HintStored(summary) => {
                            format!("stores a hint for {} with version {}", name(*key as usize), summary.newest())
                        }
                        KeyWrite::HintDeleted => format!("deletes its hint for {}", name(*key as usize)),
                        KeyWrite::ReplicaDropped => format!("drops its replica of {}", name(*key as usize)),
                    };
                    writes.iter().map(description).collect::<Vec<_>>().join(", ")
                }
                (StoreOp::Read { .. } | StoreOp::ReadMetadata { .. }, Some(key)) => format!("reads {}", name(key)),
                (
                    StoreOp::Read { .. }
                    | StoreOp::Scan { .. }
                    | StoreOp::ReadMetadata { .. }
                    | StoreOp::ScanMetadata { .. }
                    | StoreOp::ScanSpan { .. },
                    _,
                ) => "reads rows".to_owned(),
            };
            Action::by_node(node, description)
        });
        if let Some(key) = read.filter(|_| token.owner == Owner::Replica) {
            self.report_served_key(cx, node, key);
        }
        if !matches!(op, StoreOp::Apply { .. }) {
            return completed.extend(self.submit_read(cx, node, token, op).map(|outcome| (token, outcome)));
        }
        let Process::Up(running) = &mut self.all[node].process else { return };
        let outcome = match op {
            StoreOp::Apply { steps } if running.has_disk_failed => {
                Some(running.store.holds(&steps).unwrap_or(StoreOutcome::Failed { error: StoreError::Io }))
            }
            op => running.store.submit(token, op),
        };
        match &outcome {
            None => {
                running.keys_waiting.push_back(keys);
                cx.observe(Observation::Logged { node, writes });
            }
            // An operation that completes before any batch is written is still only in the WAL's memory, unless it
            // changed nothing.
            Some(StoreOutcome::Applied { done, .. }) => {
                let is_unchanged = |done: &StepOutcome| matches!(done, StepOutcome::Merged { old, new } if old == new);
                if !done.iter().all(is_unchanged) {
                    cx.observe(Observation::Logged { node, writes });
                }
                report_completed_writes(cx, node, &keys, done);
            }
            Some(StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. }) => unreachable!("a write returns no rows"),
            Some(StoreOutcome::Failed { error }) => on_store_error(cx, *error),
        }
        if running.store.needs_flush() {
            self.start_flush(cx, node);
        }
        if outcome.is_none() {
            self.report_disk_use(cx, node);
        }
        completed.extend(outcome.map(|outcome| (token, outcome)));
    }

    /// Returns whether `node` is a replica of the key in its own view.
    fn is_replica(&self, node: usize, info: &KeyInfo) -> bool {
        let host = &self.all[node];
        let cluster = host.cluster();
        cluster.is_some_and(|cluster| {
            cluster.replicas(info.partition.group, info.partition.id).replica_on(host.id).is_some()
        })
    }
}

/// Returns the key that a step writes and the effect on it, for the oracles.
fn written_key(cx: &mut Context, step: &Step) -> Option<(u32, KeyWrite)> {
    let (Step::Merge { row, .. } | Step::AssignDot { row, .. }) = step else { return None };
    if row.range.kind != RowKind::Data {
        return None;
    }
    let key = cx.keys.index_of(&row.key);
    if cx.keys[key].is_chained() {
        return None;
    }
    let written = match step {
        Step::AssignDot { put, .. } => {
            cx.observe(Observation::Merging { key, version: put.version, content: content_hash(&put.content) });
            KeyWrite::DotAssigned(put.version)
        }
        Step::Merge { record, .. } => {
            match record {
                // The tombstone of an expired value does not count as different content.
                Record::Stamped(VersionedValue { content: Content::Tombstone, expiry: Some(_), .. }) => {}
                Record::Stamped(VersionedValue { version, content, expiry: _ }) => {
                    cx.observe(Observation::Merging { key, version: *version, content: content_hash(content) });
                }
                Record::Siblings(siblings) => {
                    for Sibling { version, value, ends: _ } in siblings.values() {
                        let content = content_hash(&Content::Value(value.clone()));
                        cx.observe(Observation::Merging { key, version: *version, content });
                    }
                }
            }
            KeyWrite::Merged(record.summary())
        }
        Step::Put { .. }
        | Step::Delete { .. }
        | Step::DeleteRange { .. }
        | Step::Expire { .. }
        | Step::Settle { .. }
        | Step::Fact(_)
        | Step::Purge { .. }
        | Step::Backfill(_)
        | Step::WriteOff(_)
        | Step::Restore(_) => return None,
    };
    Some((key as u32, written))
}

/// Returns the effects of a step on hints and on dropped partitions.
fn hint_and_drop_writes(cx: &Context, tree: &SimTree, step: &Step) -> Vec<(u32, KeyWrite)> {
    match step {
        Step::Merge { row, record } if row.range.kind == RowKind::Hint => {
            vec![(cx.keys.index_of(&row.key) as u32, KeyWrite::HintStored(record.summary()))]
        }
        Step::AssignDot { row, put } if row.range.kind == RowKind::Hint => {
            vec![(cx.keys.index_of(&row.key) as u32, KeyWrite::HintStored(Summary::of_event(put.version)))]
        }
        Step::DeleteRange { range, .. } if range.kind == RowKind::Hint => {
            let is_in_partition =
                |key: &usize| cx.keys[*key].partition == PartitionRef::new(range.group, range.partition);
            (0..cx.keys.len()).filter(is_in_partition).map(|key| (key as u32, KeyWrite::HintDeleted)).collect()
        }
        // The node is no longer a replica of the partition. This forecast counts only if the node crashes before the
        // deletion completes: see `report_range_deletions`.
        Step::DeleteRange { range, after, bytes_max } if range.kind == RowKind::Data => {
            // The rows after this chunk stay, and count again if the partition moves back.
            let mut chunk = Piece::default();
            let mut rows = tree.rows(*range).filter(|(key, _)| Some(*key) > after.as_ref());
            let last = rows.find(|&(key, value)| chunk.push(key.clone(), value.clone(), *bytes_max));
            let is_dropped = |key: &usize| {
                cx.keys[*key].partition == PartitionRef::new(range.group, range.partition)
                    && last.is_none_or(|(last, _)| cx.keys[*key].key.bytes() <= last)
            };
            // A chunk with an unreadable row fails, and deletes nothing.
            if (0..cx.keys.len()).filter(is_dropped).any(|key| tree.is_damaged(&cx.keys[key].row())) {
                return Vec::new();
            }
            (0..cx.keys.len()).filter(is_dropped).map(|key| (key as u32, KeyWrite::ReplicaDropped)).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the lost keys that a step makes readable or deletes, and the stale versions that take their place.
fn uncovered_keys(cx: &Context, tree: &SimTree, step: &Step) -> Vec<(u32, KeyWrite)> {
    let ends_loss = |info: &KeyInfo| match step {
        Step::WriteOff(off) => off.partitions.contains(&info.partition.into()),
        Step::Restore(restored) => restored.span.intersection(&Span::of_row(&info.row())).is_some(),
        Step::Delete { row } => *row == info.row(),
        _ => false,
    };
    if !tree.is_damaged_anywhere() {
        return Vec::new();
    }

    let (mut writes, mut remains) = (Vec::new(), tree.uncovered_by(step));
    for key in (0..cx.keys.len()).filter(|key| ends_loss(&cx.keys[*key]) && tree.is_damaged(&cx.keys[*key].row())) {
        let stale = remains.remove(&cx.keys[key].row()).flatten();
        let stale = stale.and_then(RowValue::into_record).filter(|_| !cx.keys[key].is_chained());
        writes.push((key as u32, KeyWrite::ReplicaDropped));
        writes.extend(stale.map(|record| (key as u32, KeyWrite::Merged(record.summary()))));
    }
    writes
}
