//! Generates the cluster topology, timeouts, network, disks, clocks and scheduler.

use super::{GenerateOptions, Scenario};
use crate::rng::Stream;
use quorate_core::types::keyspace::Mode;
use quorate_traces::{
    ClockPlan, Cluster, DiskPlan, FaultKind, KeyspacePlan, LastReads, Latency, NetworkPlan, Phases, Scheduler, Shape,
    Timeouts,
};

const MS: u64 = 1_000;
const SECOND: u64 = 1_000_000;

/// A generated shape, with the derived values that the other generators need.
pub(super) struct GeneratedShape {
    pub(super) shape: Shape,
    /// The time of the first operation.
    pub(super) work_from: u64,
    /// The time of the last operation.
    pub(super) work_to: u64,
    /// The typical one-way message latency.
    pub(super) one_way_latency: u64,
    /// The typical time for a message and its processing at the receiver.
    pub(super) step: u64,
    /// Whether values may be large.
    pub(super) large_values: bool,
    /// Whether disks may lie, or misdirect reads and writes.
    pub(super) may_lie: bool,
}

pub(super) fn generate(seed: u64, options: &GenerateOptions, rng: &mut Stream) -> GeneratedShape {
    let cluster = cluster(options, rng);
    let trip = *[100, 500, 2 * MS, 10 * MS].get(rng.below(4) as usize).expect("the index is below 4");
    let large_values = options.scenario == Scenario::Default && rng.one_in(8);
    let net = network(trip, cluster.regions, large_values, rng);
    let (disk, sync) = disk(large_values, rng);
    let (scheduler, window) = scheduler(trip, rng);
    let step = trip + net.rack_penalty + net.region_penalty + sync + window;
    let timeout = timeout(step, large_values, rng);
    let bootstrapped_at = 30 * MS + 30 * trip;
    // Sometimes clients start before bootstrap has finished.
    let work_from = if rng.one_in(12) { 1 } else { bootstrapped_at };
    let span = rng.log_uniform(100 * trip.max(500), 3 * SECOND);
    let work_to = work_from + span;
    let heal_at = work_to + rng.log_uniform(MS, 300 * MS);
    let is_allowed = [FaultKind::Lying, FaultKind::Misdirect].iter().any(|&kind| options.allows(kind));
    let may_lie = is_allowed && options.scenario != Scenario::UnsafeQuorum && rng.one_in(12);
    // A run with more operations than usual has more to repair after healing.
    let hundreds = u64::from(options.ops.unwrap_or(0)).div_ceil(100).max(1);
    let live_within = (options.scenario != Scenario::Unlimited).then_some(hundreds * 120 * SECOND);
    let last_reads = LastReads::default();
    let phases = Phases { heal_at, live_within, ask_twice: rng.one_in(4), last_reads, durability_void: false };
    let clocks = clocks(options, cluster.nodes, rng);
    let shape = Shape {
        seed,
        cluster,
        timeouts: timeout,
        net,
        disk,
        clocks,
        scheduler,
        phases,
        service: None,
        counters_from: 0,
        epochs_from: 0,
    };
    GeneratedShape { shape, work_from, work_to, one_way_latency: trip, step, large_values, may_lie }
}

fn cluster(options: &GenerateOptions, rng: &mut Stream) -> Cluster {
    let unsafe_quorum = options.scenario == Scenario::UnsafeQuorum;
    let node_count = rng.pick(&[3, 3, 3, 3, 3, 3, 5, 5, 4, 7]);
    // Replacement needs a node that is not yet a replica.
    let node_count = if options.scenario == Scenario::ReplaceHome { rng.pick(&[3, 4, 5, 5]) } else { node_count };
    // Sloppy quorums need nodes that can act as fallback replicas.
    let is_large = matches!(options.scenario, Scenario::Hints | Scenario::CutOff);
    let node_count = if is_large { rng.pick(&[5, 6, 7]) } else { node_count };
    let node_count = if options.scenario == Scenario::Elections { rng.pick(&[3, 5, 5, 7]) } else { node_count };
    let nodes = options.nodes.unwrap_or(if unsafe_quorum { 3 } else { node_count }).max(1);
    let maximum = nodes.min(5) as u8;
    let rf = if maximum > 3 { rng.pick(&[3, 3, maximum]) } else { maximum };
    let majority = rf / 2 + 1;
    let n = if rf >= 3 && rng.one_in(8) { rng.between(1, u64::from(rf)) as u8 } else { rf };
    let n_majority = n / 2 + 1;
    let (r, w) = match rng.below(8) {
        0..=4 => (n_majority, n_majority),
        5 => (1, n),
        6 => (n, 1),
        _ => (rng.between(1, u64::from(n)) as u8, rng.between(1, u64::from(n)) as u8),
    };
    let lww_prefix = if rng.one_in(12) { "" } else { "lww/" };
    let keyspace = |prefix: &str, mode, n, r, w, linearizable| KeyspacePlan {
        prefix: prefix.to_owned(),
        mode,
        n,
        r,
        w,
        linearizable,
        sloppy: false,
        regions: Vec::new(),
    };
    let keyspaces = match options.scenario {
        Scenario::UnsafeQuorum => vec![keyspace("lww/", Mode::Lww, rf, 1, 1, true)],
        Scenario::OneClock => vec![keyspace("lww/", Mode::Lww, rf, majority, majority, true)],
        Scenario::Default
        | Scenario::Quiet
        | Scenario::Network
        | Scenario::Disk
        | Scenario::Unlimited
        | Scenario::Siblings
        | Scenario::Hints
        | Scenario::CutOff
        | Scenario::Gossip
        | Scenario::Elections
        | Scenario::Chains
        | Scenario::SlowClock
        | Scenario::Realistic
        | Scenario::ReplaceHome => vec![
            keyspace("reg/", Mode::Register, rf, majority, majority, true),
            keyspace(lww_prefix, Mode::Lww, n, r, w, false),
        ],
    };
    let (racks, regions) = (rng.pick(&[1, 1, 1, 2, 3]), rng.pick(&[1, 1, 1, 1, 2, 3]));
    Cluster { nodes, rf, partitions: 16, racks, regions, keyspaces, joins: Vec::new() }
}

/// Generates the timeouts and limits. `step` is the fault-free time for one message and its processing at the receiver.
fn timeout(step: u64, large_values: bool, rng: &mut Stream) -> Timeouts {
    let trip = step;
    // Allow time for two phases with one resend each, so that a healthy cluster can serve requests.
    let minimum = if large_values { 300 * MS } else { 0 };
    let request = rng.pick(&[100 * MS, 300 * MS, SECOND, 2 * SECOND]).max(12 * step).max(minimum);
    let resend = rng.log_uniform((2 * trip).max(MS), (request / 2).max(3 * trip)).max(MS);
    let client = rng.pick(&[request / 2, request + 10 * MS, 2 * request, 10 * request]);
    Timeouts {
        request,
        resend,
        introduce: rng.pick(&[10 * MS, 50 * MS, 250 * MS]).max(2 * trip),
        drift_max: rng.pick(&[500 * MS, 500 * MS, 50 * MS, 5 * SECOND]),
        sequence_lease: rng.pick(&[1, 2, 5, 64, 65_536]),
        in_flight_max: rng.pick(&[16_384, 16_384, 16_384, 2, 5]),
        waiting_bytes_max: 256 << 20,
        remembered_max: rng.pick(&[65_536, 65_536, 1, 1, 3]),
        value_bytes_max: if large_values { 1 << 20 } else { 8 << 10 },
        siblings_max: 64,
        hint_bytes_max: 64 << 20,
        hint_age_max: 3 * 3_600 * SECOND,
        hint_window_bytes: 256 << 10,
        repair: 0,
        election: 0,
        voters_max: 5,
        probe: 0,
        lease: 0,
        client,
    }
}

fn network(trip: u64, regions: u32, large_values: bool, rng: &mut Stream) -> NetworkPlan {
    let latency = match rng.below(4) {
        0 => Latency::Uniform { min: trip / 2, max: trip * 3 / 2 },
        1 => Latency::Uniform { min: 1, max: trip * 4 },
        2 => Latency::Exponential { min: trip / 4, mean: trip },
        _ => Latency::HeavyTail { min: trip / 4, unit: trip, max: (trip * 500).min(2 * SECOND) },
    };
    NetworkPlan {
        latency,
        rack_penalty: rng.pick(&[0, 0, trip, 5 * trip]),
        region_penalty: if regions > 1 { rng.pick(&[5 * trip, 20 * trip]) } else { 0 },
        client_latency: Latency::Uniform { min: 1, max: rng.pick(&[2, trip, 4 * trip, 40 * trip]).max(2) },
        fifo: rng.one_in(2),
        bandwidth: if large_values { 0 } else { rng.pick(&[0, 0, 0, 20_000_000]) },
    }
}

fn disk(large_values: bool, rng: &mut Stream) -> (DiskPlan, u64) {
    let sync = rng.pick(&[20, 200, 2 * MS, 10 * MS]);
    let (segment_bytes, batch_bytes_max) = if large_values {
        (4 << 20, 4 << 20)
    } else {
        // Small segments fill up and are recycled within a run.
        rng.pick(&[(64 << 10, 64 << 10), (64 << 10, 32 << 10), (256 << 10, 64 << 10)])
    };
    let plan = DiskPlan {
        write: Latency::Uniform { min: 5, max: sync.max(10) / 2 + 5 },
        sync: Latency::Exponential { min: sync / 2, mean: sync / 2 },
        segment_bytes,
        batch_bytes_max,
        block_bytes: rng.pick(&[512, 4_096, 4_096]),
        flush_after_batches: rng.pick(&[1, 4, 16, 1_000]),
        flush: rng.pick(&[100, 5 * MS, 100 * MS]),
    };
    (plan, sync)
}

fn clocks(options: &GenerateOptions, nodes: u32, rng: &mut Stream) -> Vec<ClockPlan> {
    const HOUR: u64 = 3_600 * SECOND;
    let skewed = options.allows(FaultKind::ClockSkew) && rng.one_in(2);
    let (maximum, drift) = (rng.pick(&[MS, 100 * MS, SECOND, HOUR]), rng.pick(&[0, 0, 100, 100_000, 500_000]));
    let tick = rng.pick(&[1, 1, 1, MS, SECOND]);
    let future = skewed && rng.one_in(6);
    let future_node = rng.below(u64::from(nodes)) as u32;
    let clock = |node: u32, rng: &mut Stream| {
        let skew = rng.between(0, 2 * maximum) as i64 - maximum as i64;
        let drift_ppm = rng.between(0, 2 * drift) as i64 - drift as i64;
        match skewed {
            // One clock is ten years ahead.
            true if future && node == future_node => ClockPlan { skew: 10 * 365 * 24 * HOUR as i64, drift_ppm, tick },
            true => ClockPlan { skew, drift_ppm, tick },
            false => ClockPlan { skew: 0, drift_ppm: 0, tick: 1 },
        }
    };
    (0..nodes).map(|node| clock(node, rng)).collect()
}

/// Generates the scheduler, and returns it with the length of its reordering window.
fn scheduler(trip: u64, rng: &mut Stream) -> (Scheduler, u64) {
    let window = rng.pick(&[trip, 4 * trip]).max(50);
    match rng.below(100) {
        0..=39 => (Scheduler::Latency, 0),
        40..=74 => (Scheduler::Uniform { window }, window),
        75..=89 => {
            let depth = rng.between(3, 10);
            let mut changes: Vec<u64> = (0..depth).map(|_| rng.log_uniform(60, 2_000)).collect();
            changes.sort_unstable();
            (Scheduler::Pct { window, changes }, window)
        }
        _ => (Scheduler::DelayBounded { per_million: rng.pick(&[5_000, 30_000, 100_000]), by: 40 * trip }, 0),
    }
}
