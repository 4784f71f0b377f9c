//! Generates the outage that makes `down_after` act, and a second fault before or during the restore.
//!
//! One member is down while keys are written, so that some of them are on only two replicas. Another member then stays
//! down. A cut link or slow disks draw its restore out, which would otherwise end within a second.

use super::faults::{START, crash, survives_lost_disk};
use super::{MS, SECOND};
use crate::rng::{Purpose, Stream};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::{Fault, FaultRecord, KeyspacePlan, Plan};

/// One in this many seeds has a restore.
const RESTORE_ONE_IN: u64 = 40;
/// The shortest value that a server accepts.
pub(super) const DOWN_AFTER: u64 = 5 * SECOND;
/// The time at which the member stops.
const DOWN_AT: u64 = START + 2_500 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SecondFault {
    /// A source loses its disk before it can pass on what the stale replica has missed.
    EarlyLostSource,
    LostSource,
    LostTarget,
    /// A source goes down, and the member returns.
    SourceOutage,
    Return,
    /// A target restarts, and the member stays down beyond the deadline of its restore.
    TargetRestart,
}

const SECOND_FAULTS: [SecondFault; 8] = [
    SecondFault::EarlyLostSource,
    SecondFault::EarlyLostSource,
    SecondFault::LostSource,
    SecondFault::LostTarget,
    SecondFault::SourceOutage,
    SecondFault::Return,
    SecondFault::TargetRestart,
    SecondFault::TargetRestart,
];

/// Returns whether a seed has a restore.
pub(super) fn has_restore(seed: u64) -> bool {
    Stream::new(seed, Purpose::Realistic, 4).one_in(RESTORE_ONE_IN)
}

/// Adds the faults and sets the time at which they heal. Returns a node that runs while the first keys are written.
pub(super) fn generate(plan: &mut Plan, rng: &mut Stream) -> Vec<NodeId> {
    // Each part is played for some of the partitions. Node `i` is in region `i % regions`.
    let cluster = &mut plan.shape.cluster;
    let mut region: Vec<NodeId> = (1..=cluster.nodes).step_by(cluster.regions as usize).map(NodeId).collect();
    rng.shuffle(&mut region);
    let [down, source, stale, target, ..] = region[..] else { unreachable!("a region has at least four members") };

    let second = rng.pick(&SECOND_FAULTS);
    if matches!(second, SecondFault::EarlyLostSource | SecondFault::LostSource | SecondFault::LostTarget) {
        cluster.keyspaces.retain(survives_lost_disk);
    } else {
        cluster.keyspaces.push(written_once(rng));
    }

    // The restore begins 11 to 15 s after the member has stopped.
    let at = DOWN_AT + rng.between(12 * SECOND, 18 * SECOND);
    let pause = rng.log_uniform(100 * MS, 2 * SECOND);
    let (fault, returns_at, heal_at) = match second {
        SecondFault::EarlyLostSource => (Some((DOWN_AT, Fault::Wipe { n: source, down: pause })), 6, 14),
        SecondFault::LostSource => (Some((at, Fault::Wipe { n: source, down: pause })), 8, 16),
        SecondFault::LostTarget => (Some((at, Fault::Wipe { n: target, down: pause })), 8, 16),
        SecondFault::SourceOutage => (Some((at, crash(source, 14 * SECOND, rng))), 1, 14),
        SecondFault::Return => (None, 0, 10),
        SecondFault::TargetRestart => (Some((at, crash(target, pause, rng))), 48, 48),
    };
    plan.shape.phases.heal_at = at + heal_at * SECOND;

    let (from, until) = (DOWN_AT + 8 * SECOND, at + 2 * SECOND);
    let delays = match rng.one_in(3) {
        true => region[3..].iter().map(|&n| Fault::SlowDisk { n, by: 350 * MS, until }).collect(),
        false => vec![Fault::Partition { a: vec![source], b: vec![target], until }],
    };
    let outages =
        [(START, crash(stale, 3 * SECOND, rng)), (DOWN_AT, crash(down, at + returns_at * SECOND - DOWN_AT, rng))];
    let faults = outages.into_iter().chain(delays.into_iter().map(|delay| (from, delay))).chain(fault);
    plan.faults.extend(faults.map(|(at, fault)| FaultRecord { at, fault }));
    plan.faults.sort_by_key(|record| record.at);
    vec![target]
}

/// Returns a keyspace, in a group of its own, whose writes may be on only one replica. It must not be restored.
fn written_once(rng: &mut Stream) -> KeyspacePlan {
    let sloppy = rng.one_in(2);
    let (r, w) = if sloppy { (1, 2) } else { (2, 1) };
    let prefix = "once/".to_owned();
    KeyspacePlan { prefix, mode: Mode::Lww, n: 2, r, w, sloppy, regions: Vec::new(), linearizable: false }
}
