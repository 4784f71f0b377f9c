//! Replay checks: a restarted node has the rows that it had before, or reports them as lost.
//!
//! A probe also repeats the replay on a copy of the disk, while one stored row is unreadable. That row is mostly one that
//! the WAL overwrites, so only replay reads it. On a copy, the fault can strike any node of any run, whereas real damage
//! must spare a majority of the replicas.

use super::host::{Host, log_options};
use super::tree::{ReadFault, SimTree};
use crate::oracle::Observation;
use crate::rng::{Purpose, Stream};
use crate::world::context::Context;
use quorate_core::io::storage_op::{Step, StoreError};
use quorate_core::storage::store::{MapTree, OpenError, Store};
use quorate_core::types::chain_update::{ChainCheckpoint, row_at};
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};
use std::collections::BTreeSet;

/// The probe runs at this many restarts of a machine, and this many times at each.
const RESTARTS_MAX: u32 = 4;
const PROBES: usize = 4;

/// Compares the rows of a restarted node with those `before` its crash, if both are at the same position.
pub(super) fn check_exact_replay(cx: &mut Context, node: usize, host: &Host, before: &MapTree) {
    let failed: Vec<Step> = host.failed_steps.iter().map(|(_, step)| step.clone()).collect();
    compare(cx, node, before, host.tree(), &failed, None);
}

/// Runs the probe on a machine that has just replayed its WAL on top of `flushed`.
pub(super) fn check_replay_with_read_faults(cx: &mut Context, node: usize, host: &Host, flushed: &SimTree) {
    let expected = host.tree().all();
    let is_due = host.generation <= RESTARTS_MAX && !host.is_disk_damaged && flushed.applied() < expected.applied();
    let Some(config) = host.config.as_ref().filter(|_| is_due) else { return };
    // The streams below this index belong to the machines and to the stale batch probe.
    let rng = &mut Stream::new(cx.plan.shape.seed, Purpose::Disk, u64::from(host.generation) << 32 | node as u64);
    let options = log_options(&cx.plan.shape.disk, rng.next_u64(), config.counters_from);

    for _ in 0..PROBES {
        let Some(row) = choose_row(host, flushed.all(), rng) else { continue };
        let error = if rng.one_in(4) { StoreError::Io } else { StoreError::Corrupt };
        let (mut disk, mut tree) = (host.disk.clone(), flushed.clone());
        disk.disarm();
        disk.set_capacity(u64::MAX);
        tree.read_fault = Some(Box::new(ReadFault::Version(row.clone(), error)));
        match Store::open_with_limits(&mut disk, tree, options.clone(), host.limits.clone()) {
            Ok((mut store, _)) => {
                let points = store.take_reached().names();
                points.filter(|point| point.contains("replay")).for_each(|point| cx.hit_coverage_point(point));
                compare(cx, node, expected, store.tree(), &[], Some(row.range));
            }
            Err(OpenError::Tree(StoreError::Io)) if error == StoreError::Io => {}
            Err(error) => cx.observe(Observation::OpenFailed { node, reason: error.to_string() }),
        }
    }
}

fn choose_row(host: &Host, flushed: &MapTree, rng: &mut Stream) -> Option<Row> {
    use RowKind::{Chain, Data, Expiry, Hint, Index};
    let (kind, replayed) = (rng.pick(&[Data, Data, Data, Data, Chain, Chain, Expiry, Hint, Index]), host.tree().all());
    let is_any = rng.one_in(4);
    // Replay restores such a row only to the checkpoint, and leaves the rest to the updates that follow.
    let is_ahead_of_chain = |row: &Row| {
        let settled = match flushed.value(&row_at(RowRange { kind: Chain, ..row.range }, 0)) {
            Some(RowValue::Bytes(bytes)) => ChainCheckpoint::decode(bytes).map_or(0, |checkpoint| checkpoint.settled),
            Some(RowValue::Record(_)) | None => 0,
        };
        let stored = flushed.value(row).and_then(RowValue::record);
        host.cluster().is_some_and(|cluster| cluster.is_chain(row.range.group))
            && stored.is_some_and(|record| record.summary().newest().hlc.as_ticks() > settled)
    };
    let rows = rows_of(kind, [flushed, replayed]).filter(|row| is_any || flushed.value(row) != replayed.value(row));
    let rows: Vec<Row> = rows.filter(|row| !is_ahead_of_chain(row)).collect();
    rows.get(rng.below(rows.len().max(1) as u64) as usize).cloned()
}

fn rows_of(kind: RowKind, trees: [&MapTree; 2]) -> impl Iterator<Item = Row> {
    trees.into_iter().flat_map(move |tree| tree.of_kind(kind)).map(|(range, key, _)| range.row(key.clone()))
}

/// Reports a replay to the oracles. `faulty` is the range of the probe's row.
fn compare(cx: &mut Context, node: usize, before: &MapTree, tree: &SimTree, failed: &[Step], faulty: Option<RowRange>) {
    let after = tree.all();
    if before.applied() != after.applied() {
        return;
    }
    let (mut lost, mut damaged) = (BTreeSet::new(), BTreeSet::from_iter(faulty));
    damaged.extend(failed.iter().map(Step::range));
    if tree.has_lost_rows() {
        for row in RowKind::ALL.into_iter().flat_map(|kind| rows_of(kind, [before, after])) {
            let ranges = RowKind::ALL.map(|kind| RowRange { kind, ..row.range });
            damaged.extend(ranges.into_iter().filter(|range| tree.was_damaged_in(*range)));
            lost.extend(Some(row).filter(|row| tree.is_damaged(row)));
        }
    }
    cx.observe(Observation::Replayed { node, before, after, lost: &lost, damaged: &damaged, failed });
}

/// Reports the keys that a replay would change if it applied a step that has failed on unreadable rows.
pub(super) fn report_failed_step(cx: &mut Context, node: usize, step: &Step) {
    for key in 0..cx.keys.len() {
        let data_row = cx.keys[key].row();
        let is_written = match step {
            Step::Merge { row, .. } | Step::Delete { row } | Step::Purge { row, .. } => *row == data_row,
            Step::DeleteRange { range, .. } => *range == data_row.range,
            _ => false,
        };
        if is_written {
            cx.observe(Observation::WriteFailed { node, key });
        }
    }
}
