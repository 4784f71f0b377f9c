//! Generates combinations that rarely occur by chance: records longer than a sector, a series of faults on one disk
//! under load, and bit rot at the end of the WAL.

use super::GenerateOptions;
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_traces::names::Blob;
use quorate_traces::{CrashPoint, DiskFate, Fault, FaultKind, FaultRecord, Plan};

/// Pads values to random lengths up to the maximum, so that a torn write can split one.
pub(super) fn generate_value_lengths(plan: &mut Plan, rng: &mut Stream) {
    if !rng.one_in(4) {
        return;
    }
    // The value must fit in one WAL record together with a long key and its hints.
    let record_budget = u64::from(plan.shape.disk.batch_bytes_max) / 16;
    let maximum = u64::from(plan.shape.timeouts.value_bytes_max).min(record_budget);
    for value in plan.ops.iter_mut().filter_map(|op| op.value.as_mut()) {
        let length = rng.log_uniform(1, maximum) as usize;
        if (1..length).contains(&value.0.len()) {
            let mut longer = value.0.to_vec();
            longer.resize(length, b'.');
            *value = Blob(longer.into());
        }
    }
}

/// Adds a series of faults on one node: its disk slows down, a failed write or sync kills the process, and soon after
/// the restart it crashes again.
pub(super) fn generate_disk_fault_series(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let kinds = [FaultKind::SlowDisk, FaultKind::SyncFails, FaultKind::WriteFails, FaultKind::Crash];
    if !rng.one_in(6) || !kinds.iter().all(|kind| options.allows(*kind)) || plan.ops.is_empty() {
        return;
    }
    let n = NodeId(rng.below(u64::from(plan.shape.cluster.nodes)) as u32 + 1);
    let begin = plan.ops[rng.below(plan.ops.len() as u64) as usize].at;
    let end = plan.shape.phases.heal_at;
    let mut at = begin;
    let mut faults = vec![Fault::SlowDisk { n, by: rng.log_uniform(100, 50_000), until: (at + 500_000).min(end) }];
    for _ in 0..rng.between(2, 4) {
        let down = rng.log_uniform(100, 5_000);
        let fate = rng.pick(&[DiskFate::LoseUnsynced, DiskFate::AnySubset, DiskFate::AnySubset]);
        faults.push(match rng.below(3) {
            0 => Fault::SyncFails { n, persisted: rng.next_u64(), visible: rng.one_in(2), down },
            1 => Fault::WriteFails { n, sectors: rng.below(16) as u32, down },
            _ => Fault::Crash { n, point: CrashPoint::BeforeSync, disk: fate, down },
        });
    }
    for fault in faults {
        if at < end {
            plan.faults.push(FaultRecord { at, fault });
        }
        at += rng.log_uniform(100, 100_000);
    }
    plan.ops.iter_mut().filter(|op| op.at >= begin && rng.one_in(2)).for_each(|op| op.via = n);
    plan.faults.sort_by_key(|record| record.at);
}

/// Makes planned bit rot hit the WAL while it matters.
///
/// The next start detects rot only if the WAL still needs the damaged part, so the process may be crashed immediately.
/// The rot may also hit the newest batch, which then looks like a torn tail. Only the commit marker after it
/// distinguishes the two; if that is corrupted too, only peers can detect the loss.
pub(super) fn generate_wal_tail_rot(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    // Use a node that is damaged anyway, to stay within the plan's fault budget.
    let planned = plan.faults.iter_mut().find_map(|record| match &mut record.fault {
        Fault::Rot { n, down, .. } => Some((record.at, *n, down)),
        _ => None,
    });
    let Some((at, n, planned_down)) = planned.filter(|_| options.allows(FaultKind::Crash)) else { return };
    let down = Some(rng.log_uniform(100, 100_000));
    let variant = rng.below(6);
    // Sectors are counted back from the commit marker. The first 384 bits are a header, and a short record lies within
    // the next 640.
    let mut rot = |back: u64, bits: u64, down: Option<u64>| {
        let fault = Fault::Rot { n, sector: Fault::FROM_THE_NEWEST + back, bit: rng.below(bits) as u32, down };
        FaultRecord { at: (at + back).min(plan.shape.phases.heal_at), fault }
    };
    match variant {
        0 => {}
        2 | 3 => *planned_down = down,
        4 => plan.faults.push(rot(1, 1_024, down)),
        _ => plan.faults.extend([rot(0, 384, None), rot(1, 1_024, down)]),
    }
    plan.faults.sort_by_key(|record| record.at);
}
