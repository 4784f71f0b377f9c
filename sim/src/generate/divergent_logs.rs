//! Generates runs in which voters end up with divergent logs and terms, and a bare majority must then make progress.
//!
//! Once everything has healed, some voter can always be elected. Bugs that prevent two voters from electing each other
//! appear only while the third stays down (etcd#8501), and a snapshot conflicts with uncommitted entries only after
//! several leaders have failed to commit.

use super::{GenerateOptions, Scenario};
use crate::oracle::outcomes::election::ELECTION_BOUND_TIMEOUTS;
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_traces::{ClockPlan, CrashPoint, DiskFate, Fault, FaultKind, FaultRecord, Latency, Plan, Scheduler};

/// The minimum election timeout, in microseconds.
const ELECTION: u64 = 40_000;

const FAULTS: [FaultKind; 4] = [FaultKind::Filter, FaultKind::LeaderCut, FaultKind::Partition, FaultKind::Crash];

/// Uses its own random stream, so other seeds are unaffected.
pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    if options.allows(FaultKind::Crash) && plan.shape.service.as_ref().is_some_and(|service| service.proposes) {
        short_leaderships(options, plan, rng);
        crash_voters(plan, rng);
    }
    let shape = &mut plan.shape;
    let is_suitable = options.scenario == Scenario::Elections && shape.cluster.nodes == 3;
    if !is_suitable || !FAULTS.iter().all(|kind| options.allows(*kind)) || rng.one_in(3) {
        return;
    }
    let fast = Latency::Uniform { min: 50, max: 500 };
    shape.clocks.fill(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    (shape.timeouts.election, shape.timeouts.probe, shape.timeouts.introduce) = (ELECTION, ELECTION, ELECTION);
    (shape.net.latency, shape.disk.write, shape.disk.sync) = (fast, fast, fast);
    (shape.net.rack_penalty, shape.net.region_penalty, shape.net.bandwidth) = (0, 0, 0);
    shape.scheduler = Scheduler::Latency;

    let mut all = [1, 2, 3].map(NodeId);
    rng.shuffle(&mut all);
    let (change_interval, (faults, end)) = match rng.one_in(2) {
        true => (ELECTION / 4, split_terms(all[0], rng)),
        false => (0, lagging_voter(all, rng)),
    };
    let service = shape.service.as_mut().expect("the elections scenario has a configuration service");
    (service.at, service.chores, service.leaves) = (service.at.min(end), change_interval, 0);
    // Fit the client operations into this period. After it there would be nothing but heartbeats.
    let before = std::mem::replace(&mut shape.phases.heal_at, end).max(1);
    plan.ops.iter_mut().for_each(|op| op.at = op.at.min(before) * end / before);
    plan.faults = faults;
}

/// Crashes some voters right after they vote or acknowledge entries, in the first election or in one caused by a leader
/// fault.
fn crash_voters(plan: &mut Plan, rng: &mut Stream) {
    let is_leader_fault =
        |record: &&FaultRecord| matches!(record.fault.kind(), FaultKind::LeaderCut | FaultKind::LeaderCrash);
    let times: Vec<u64> = plan.faults.iter().filter(is_leader_fault).map(|record| record.at).chain([1]).collect();
    for _ in 0..rng.pick(&[0, 0, 1, 3]) {
        let n = NodeId(rng.between(1, u64::from(plan.shape.cluster.nodes)) as u32);
        let (point, disk, down) = (CrashPoint::AfterPromise, DiskFate::LoseUnsynced, rng.log_uniform(100, 10_000));
        plan.faults.push(FaultRecord { at: rng.pick(&times), fault: Fault::Crash { n, point, disk, down } });
    }
    plan.faults.sort_by_key(|record| record.at);
}

/// With seven voters, makes each leader replicate a few entries to a minority before the next leader overwrites them,
/// while two slow disks are still writing the first ones.
fn short_leaderships(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let is_allowed =
        [FaultKind::Partition, FaultKind::SlowDisk, FaultKind::LeaderCut].into_iter().all(|kind| options.allows(kind));
    if options.scenario != Scenario::Elections || plan.shape.cluster.nodes != 7 || !is_allowed || rng.one_in(3) {
        return;
    }
    let (election, end) = (plan.shape.timeouts.election, plan.shape.phases.heal_at);
    plan.shape.timeouts.voters_max = 7;
    let mut all = [1, 2, 3, 4, 5, 6, 7].map(NodeId);
    rng.shuffle(&mut all);
    let (slow, mut others) = ([all[0], all[1]], all[2..].to_vec());
    plan.faults =
        slow.map(|n| FaultRecord { at: 4 * election, fault: Fault::SlowDisk { n, by: election, until: end } }).into();
    let mut at = 4 * election;
    while at < end {
        // The nodes with slow disks can reach both sides.
        rng.shuffle(&mut others);
        let until = (at + rng.between(2 * election, 4 * election)).min(end);
        plan.faults.push(FaultRecord {
            at,
            fault: Fault::Partition { a: others[..1].to_vec(), b: others[1..].to_vec(), until },
        });
        plan.faults.push(FaultRecord { at, fault: Fault::LeaderCut { one_way: false, until } });
        at = until + rng.below(election);
    }
}

/// Partitions a leader with an unreplicated entry. The others elect a leader whose entries are all dropped, and then
/// one of the three nodes crashes.
fn split_terms(crashed: NodeId, rng: &mut Stream) -> (Vec<FaultRecord>, u64) {
    let at = rng.between(5 * ELECTION, 8 * ELECTION);
    let (until, down) = (at + rng.between(2 * ELECTION, 4 * ELECTION), (ELECTION_BOUND_TIMEOUTS + 1) * ELECTION);
    let partition = FaultRecord { at, fault: Fault::LeaderCut { one_way: false, until } };
    (vec![drop_appends(at, until), partition, crash(crashed, until, down)], until + down)
}

/// Drops all entries for a while. Then two voters commit without the third and restart, so they have no log entries
/// left to send it.
fn lagging_voter([lagging, others @ ..]: [NodeId; 3], rng: &mut Stream) -> (Vec<FaultRecord>, u64) {
    let at = rng.between(10 * ELECTION, 30 * ELECTION);
    let (restart, until) = (at + 4 * ELECTION, at + rng.between(4 * ELECTION, 6 * ELECTION));
    let partition = FaultRecord { at, fault: Fault::Partition { a: vec![lagging], b: others.to_vec(), until } };
    // The only node that reaches both others wins every election after its first.
    let bridge =
        FaultRecord { at: 2 * ELECTION, fault: Fault::Partition { a: vec![others[0]], b: vec![others[1]], until: at } };
    let mut faults = vec![drop_appends(1, at), bridge, partition];
    faults.extend(others.map(|n| crash(n, restart, ELECTION / 10)));
    (faults, until + ELECTION)
}

fn drop_appends(at: u64, until: u64) -> FaultRecord {
    FaultRecord { at, fault: Fault::Filter { kind: "Append".to_owned(), until } }
}

fn crash(n: NodeId, at: u64, down: u64) -> FaultRecord {
    FaultRecord { at, fault: Fault::Crash { n, point: CrashPoint::Now, disk: DiskFate::AnySubset, down } }
}
