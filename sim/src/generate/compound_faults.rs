//! Drawing what seldom comes together by itself: records longer than a sector, a disk that fails one way after the other while its
//! node is asked, and rot where a log ends.

use super::DrawOptions;
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_traces::names::Blob;
use quorate_traces::{CrashPoint, DiskFate, Fault, FaultKind, FaultRecord, Plan};

/// Values of every size up to the longest: what is written of one can be half of it.
pub(super) fn draw_lengths(plan: &mut Plan, stream: &mut Stream) {
    if !stream.one_in(4) {
        return;
    }
    // Beside a long key and its notes it has to fit a record of the log.
    let room = u64::from(plan.shape.disk.batch_bytes_max) / 16;
    let most = u64::from(plan.shape.patience.value_bytes_max).min(room);
    for value in plan.ops.iter_mut().filter_map(|op| op.value.as_mut()) {
        let length = stream.decades(1, most) as usize;
        if (1..length).contains(&value.0.len()) {
            let mut longer = value.0.to_vec();
            longer.resize(length, b'.');
            *value = Blob(longer.into());
        }
    }
}

/// A disk gets slow, fails a write or a sync, and its process dies of it; it comes back, and dies again before long.
pub(super) fn draw_chain(options: &DrawOptions, plan: &mut Plan, stream: &mut Stream) {
    let kinds = [FaultKind::SlowDisk, FaultKind::SyncFails, FaultKind::WriteFails, FaultKind::Crash];
    if !stream.one_in(6) || !kinds.iter().all(|kind| options.allows(*kind)) || plan.ops.is_empty() {
        return;
    }
    let n = NodeId(stream.below(u64::from(plan.shape.cluster.nodes)) as u32 + 1);
    let begin = plan.ops[stream.below(plan.ops.len() as u64) as usize].at;
    let end = plan.shape.phases.heal_at;
    let mut at = begin;
    let mut faults = vec![Fault::SlowDisk { n, by: stream.decades(100, 50_000), until: (at + 500_000).min(end) }];
    for _ in 0..stream.between(2, 4) {
        let down = stream.decades(100, 5_000);
        let fate = stream.pick(&[DiskFate::LoseUnsynced, DiskFate::AnySubset, DiskFate::AnySubset]);
        faults.push(match stream.below(3) {
            0 => Fault::SyncFails { n, persisted: stream.word(), visible: stream.one_in(2), down },
            1 => Fault::WriteFails { n, sectors: stream.below(16) as u32, down },
            _ => Fault::Crash { n, point: CrashPoint::BeforeSync, disk: fate, down },
        });
    }
    for fault in faults {
        if at < end {
            plan.faults.push(FaultRecord { at, fault });
        }
        at += stream.decades(100, 100_000);
    }
    plan.ops.iter_mut().filter(|op| op.at >= begin && stream.one_in(2)).for_each(|op| op.via = n);
    plan.faults.sort_by_key(|record| record.at);
}

/// Rot is found by the next start, unless the log has given up what it took: so the process dies of it at once. And it may take the
/// newest batch, which then looks torn. Only the mark behind it tells the difference; where that rots as well, only peers can.
pub(super) fn draw_rotten_end(options: &DrawOptions, plan: &mut Plan, stream: &mut Stream) {
    // A node that is harmed anyway, so that no more copies are lost than the plan allows.
    let planned = plan.faults.iter_mut().find_map(|record| match &mut record.fault {
        Fault::Rot { n, down, .. } => Some((record.at, *n, down)),
        _ => None,
    });
    let Some((at, n, planned_down)) = planned.filter(|_| options.allows(FaultKind::Crash)) else { return };
    let down = Some(stream.decades(100, 100_000));
    let way = stream.below(6);
    // Sectors are counted back from the mark. The first 384 bits are a header; a short record stands within the next 640.
    let mut rot = |back: u64, bits: u64, down: Option<u64>| {
        let fault = Fault::Rot { n, sector: Fault::FROM_THE_NEWEST + back, bit: stream.below(bits) as u32, down };
        FaultRecord { at: (at + back).min(plan.shape.phases.heal_at), fault }
    };
    match way {
        0 | 1 => {}
        2 | 3 => *planned_down = down,
        4 => plan.faults.push(rot(1, 1_024, down)),
        _ => plan.faults.extend([rot(0, 384, None), rot(1, 1_024, down)]),
    }
    plan.faults.sort_by_key(|record| record.at);
}
