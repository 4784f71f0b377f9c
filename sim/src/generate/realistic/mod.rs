//! Generates runs of the server's default settings on realistic hardware.
//!
//! The other runs scale their timeouts to their network, so that a fixed timer that is too short for a WAN never shows.
//! These have up to three regions, round trips of up to 300 ms, links of limited bandwidth, and often more members than
//! voters. One long fault holds a few others (faults.rs), and the pauses between them are long enough for the service
//! level oracle to require answers. A run lasts up to a minute, so it has few partitions and few requests (workload.rs).

pub(crate) mod application;
mod churn;
pub(crate) mod deployment;
mod domains;
mod faults;
pub(crate) mod frontend;
mod gray;
pub(super) mod half_failed;
mod old_disk;
mod restore;
mod suspend;
mod workload;

pub(super) use domains::add_layout;
pub(super) use workload::put;

use super::GenerateOptions;
use super::Scenario;
use crate::rng::{Purpose, Stream};
use churn::has_churn;
use gray::is_gray;
use old_disk::has_old_disk;
use quorate_core::types::config::{Config, server_defaults};
use quorate_core::types::keyspace::Mode;
use quorate_core::types::time::Duration;
use quorate_traces::{
    ClockPlan, Cluster, DiskPlan, KeyspacePlan, LastReads, Latency, NetworkPlan, Phases, Plan, RealisticPlan,
    Scheduler, ServicePlan, Shape, Timeouts,
};
use restore::has_restore;
use suspend::has_suspended_reader;

/// One in this many default seeds has one of the [`THEMES`].
const ONE_IN: u64 = 12;

const MS: u64 = 1_000;
const SECOND: u64 = 1_000_000;
/// 1 Gbit/s, in bytes per second.
const LAN_BANDWIDTH: u64 = 125_000_000;
/// 2 Mbit/s.
const THIN_BANDWIDTH: u64 = 250_000;
/// The transfer window of a run that needs data for many windows. With the default, that would be 40 MB.
const SMALL_WINDOW_BYTES: u32 = 1 << 10;

/// The read leases that the manual suggests for one region, and for several.
const NEAR_LEASE: Duration = Duration::from_millis(250);
const DISTANT_LEASE: Duration = Duration::from_secs(1);

/// The subject of a run: its long fault, if it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Theme {
    /// No fault, but large values and a steady load of chain reads.
    Quiet,
    /// No fault. The members of one region join before those of the others.
    Growth,
    RegionCut,
    /// A region is cut off while many partitions are written.
    Backlog,
    RegionDown,
    /// A zone, a host or a region fails as a whole, and returns.
    DomainDown,
    DeadNode,
    CutLink,
    LoneSurvivor,
    SlowDisks,
    /// One member's disk fails, hangs or is very slow, and stays so.
    BadDisk,
    /// The disks of some or all members are full, and a member may leave meanwhile.
    FullDisks,
    /// A distant replica is rebuilt from data that fills many windows, or takes seconds on its link.
    Transfer,
    /// Bursts of writes overflow the send queues of a thin link.
    Overflow,
    /// The link between two neighbours is cut, while chains span the regions.
    CutNeighbours,
    /// A member restarts before sibling writes are forwarded. The coordinator cannot reach it, or no other member can.
    CutDelegate,
    /// A chain member is cut off again after each return.
    Flapping,
    /// One chain member's disk takes longer than an election timeout, while large values cross a thin link.
    SlowMember,
    /// A chain member returns with a slow disk, and its chain is ordered by region again under load.
    Reordering,
    /// Of two members, the one that does not vote is down.
    Pair,
    /// A cluster with more members than a message has rumours is split in two.
    LargeCluster,
    /// `down_after` restores the replicas of a member, and a second fault meets that. It has its own share of the seeds.
    Restore,
}

/// Each theme, with its share of the runs and the numbers of regions that it can have.
const THEMES: [(Theme, usize, &[u32]); 21] = [
    (Theme::Quiet, 7, &[1, 2, 2, 3, 3, 3]),
    (Theme::Growth, 1, &[3]),
    (Theme::RegionCut, 10, &[2, 2, 3]),
    (Theme::Backlog, 2, &[2]),
    (Theme::RegionDown, 2, &[2, 3]),
    (Theme::DomainDown, 7, &[1, 1, 1, 2, 3, 3]),
    (Theme::DeadNode, 4, &[1, 2, 2, 3]),
    (Theme::CutLink, 4, &[1, 2, 3, 3]),
    (Theme::LoneSurvivor, 2, &[1, 1, 2]),
    (Theme::SlowDisks, 2, &[1, 2]),
    (Theme::BadDisk, 7, &[1, 1, 1, 2, 3]),
    (Theme::FullDisks, 4, &[1, 1, 1, 2]),
    (Theme::Transfer, 2, &[3]),
    (Theme::Overflow, 2, &[2, 3]),
    (Theme::CutNeighbours, 1, &[2, 3]),
    (Theme::CutDelegate, 3, &[1]),
    (Theme::Flapping, 1, &[1]),
    (Theme::SlowMember, 4, &[3]),
    (Theme::LargeCluster, 1, &[1]),
    (Theme::Reordering, 2, &[2]),
    (Theme::Pair, 1, &[1, 2]),
];

/// Returns whether a default seed has one of the themes, or a run with a generator of its own.
pub(super) fn has_theme(seed: u64) -> bool {
    Stream::new(seed, Purpose::Realistic, 0).one_in(ONE_IN)
        || has_restore(seed)
        || has_churn(seed)
        || has_old_disk(seed)
        || has_suspended_reader(seed)
        || is_gray(seed)
}

/// Generates a realistic plan, whether or not [`super::generate`] would give one to `seed`.
pub(super) fn generate_realistic(seed: u64, options: &GenerateOptions) -> Plan {
    if has_churn(seed) && options.is_unrestricted() {
        return churn::generate(seed, options);
    }

    if has_old_disk(seed) && options.is_unrestricted() {
        return old_disk::generate(seed, options);
    }

    if has_suspended_reader(seed) && options.is_unrestricted() {
        return suspend::generate(seed, options);
    }

    if is_gray(seed) && options.is_unrestricted() {
        return gray::generate(seed, options);
    }

    if half_failed::is_half_failed(seed) && !has_theme(seed) && options.is_unrestricted() {
        return half_failed::generate(seed, options);
    }

    let rng = &mut Stream::new(seed, Purpose::Realistic, 1);
    let shares: Vec<_> = THEMES.iter().flat_map(|theme| std::iter::repeat_n(theme, theme.1)).collect();
    let (theme, _, regions) = match has_restore(seed) && options.nodes.is_none() {
        true => (Theme::Restore, 0, &[1, 1, 1, 2][..]),
        false => *rng.pick(&shares),
    };
    let cluster = cluster(theme, rng.pick(regions), options, rng);
    let bandwidths: &[u64] = match theme {
        Theme::SlowMember | Theme::Overflow => &[THIN_BANDWIDTH],
        Theme::Transfer => &[THIN_BANDWIDTH, 12_500_000],
        _ => &[THIN_BANDWIDTH, 1_250_000, 12_500_000],
    };
    let region_bandwidth = rng.pick(bandwidths);
    let down_after = match theme {
        Theme::Restore => restore::DOWN_AFTER,
        Theme::DomainDown if !rng.one_in(3) => restore::DOWN_AFTER,
        Theme::DeadNode if rng.one_in(2) => 10 * SECOND,
        _ => 0,
    };
    let settings = RealisticPlan { region_bandwidth, down_after };
    let mut plan = empty_plan(shape(seed, theme, cluster, options, rng), settings);
    if theme == Theme::Transfer && region_bandwidth > THIN_BANDWIDTH {
        plan.shape.timeouts.hint_window_bytes = SMALL_WINDOW_BYTES;
    } else if theme == Theme::Transfer {
        // Every stream has data, and together they can fill the link.
        plan.shape.cluster.keyspaces.truncate(1);
        plan.shape.cluster.partitions = 32;
    }
    if theme == Theme::Overflow {
        plan.send_queue_bytes = Some(rng.pick(&[4 << 10, 16 << 10]));
    }
    let rng = &mut Stream::new(seed, Purpose::Realistic, 2);
    let focus = match theme {
        Theme::Restore => restore::generate(&mut plan, rng),
        Theme::DomainDown => domains::generate(&mut plan, rng),
        _ => faults::generate(theme, settings, &mut plan, rng),
    };
    if theme != Theme::DomainDown && rng.one_in(2) {
        domains::add_layout(&mut plan, rng);
    }
    plan.faults.retain(|record| options.faults.contains(&record.fault.kind()));
    suspend::stop_clocks(options, &mut plan);
    workload::generate(theme, settings, &focus, &mut plan, &mut Stream::new(seed, Purpose::Realistic, 3));
    super::sockets::generate(options, &mut plan);
    plan.ops.truncate(options.ops.map_or(usize::MAX, |ops| ops as usize));
    super::outages::add_steps(options, &mut plan);
    super::limits::generate(&mut plan);
    plan
}

/// Returns a plan without faults or requests, of one region with `lww` and chain keys, whose timeouts are all defaults.
fn default_cluster_plan(seed: u64, options: &GenerateOptions, rng: &mut Stream) -> Plan {
    let keyspace = |(prefix, mode): (&str, Mode)| {
        let (prefix, linearizable) = (prefix.to_owned(), mode == Mode::Chain);
        KeyspacePlan { prefix, mode, n: 3, r: 2, w: 2, sloppy: false, regions: Vec::new(), linearizable }
    };
    let (nodes, keyspaces) = (rng.pick(&[3, 3, 3, 5]), [("lww/", Mode::Lww), ("cas/", Mode::Chain)].map(keyspace));
    let cluster =
        Cluster { nodes, rf: 3, partitions: 4, racks: 1, regions: 1, keyspaces: keyspaces.into(), joins: Vec::new() };
    let mut shape = shape(seed, Theme::RegionCut, cluster, options, rng);
    shape.timeouts = timeouts(&server_defaults(false), options);

    let settings = RealisticPlan { region_bandwidth: 12_500_000, down_after: 0 };
    empty_plan(shape, settings)
}

/// Returns a realistic plan without requests or faults, whose cluster has the newest version.
fn empty_plan(shape: Shape, settings: RealisticPlan) -> Plan {
    Plan { realistic: Some(settings), version4_at: Some(0), ..Plan::new(Scenario::Realistic.name(), shape) }
}

fn cluster(theme: Theme, regions: u32, options: &GenerateOptions, rng: &mut Stream) -> Cluster {
    let usual = match (theme, regions) {
        (Theme::Growth | Theme::Transfer | Theme::Flapping | Theme::SlowMember, _) => 3,
        (Theme::Backlog | Theme::Reordering, _) => 4,
        (Theme::LargeCluster, _) => 26,
        (Theme::Pair, _) => 2,
        (Theme::DomainDown, 1) => rng.pick(&[4, 5, 6, 7, 7]),
        (Theme::DomainDown, _) => rng.pick(&[7, 8]),
        // Every link is then one between two members of each chain.
        (Theme::CutLink, 1 | 3) if rng.one_in(2) => 3,
        (Theme::CutDelegate, _) | (Theme::Restore, 1) => 5,
        (Theme::Restore, _) => 8,
        (Theme::FullDisks, 1) => rng.pick(&[3, 5, 5]),
        (Theme::LoneSurvivor, _) => 2 + regions,
        (_, 1) => rng.pick(&[3, 4, 6]),
        (_, 2) => rng.pick(&[4, 6, 6, 6, 7, 8]),
        _ => rng.pick(&[6, 6, 7, 9]),
    };
    let nodes = options.nodes.unwrap_or(usual).max(1);
    let regions = regions.min(nodes);
    // Node `i` is in region `i % regions`, so the first and the last of these join the same region.
    let joins = if theme == Theme::Growth { [3, 9, 9, 3].map(|at| at * SECOND).into() } else { Vec::new() };
    let keyspace = |prefix: &str, mode: Mode, per_region: Option<u32>| {
        let members = |region: u32| (nodes - region).div_ceil(regions);
        let counts = per_region.filter(|_| regions > 1).map(|most| (0..regions).map(move |it| members(it).min(most)));
        let regions: Vec<u8> = counts.into_iter().flatten().map(|count| count as u8).collect();
        let n = if regions.is_empty() { nodes.min(3) as u8 } else { regions.iter().sum() };
        let (majority, linearizable) = (n / 2 + 1, matches!(mode, Mode::Register | Mode::Chain));
        KeyspacePlan {
            prefix: prefix.to_owned(),
            mode,
            n,
            r: majority,
            w: majority,
            sloppy: false,
            regions,
            linearizable,
        }
    };
    let per_region = rng.pick(&[Some(3), Some(3), Some(2), None]);
    let mut keyspaces = vec![keyspace("lww/", Mode::Lww, per_region)];
    let needs_chain = matches!(
        theme,
        Theme::Quiet
            | Theme::CutLink
            | Theme::CutNeighbours
            | Theme::Transfer
            | Theme::Flapping
            | Theme::SlowMember
            | Theme::Reordering
            | Theme::Pair
            | Theme::BadDisk
            | Theme::FullDisks
    );
    if !matches!(theme, Theme::Backlog | Theme::LargeCluster) {
        let optional = [
            (theme == Theme::CutDelegate || rng.one_in(2), keyspace("sib/", Mode::Siblings, per_region)),
            (rng.one_in(3), keyspace("reg/", Mode::Register, None)),
            (
                needs_chain || rng.one_in(3),
                keyspace("cas/", Mode::Chain, rng.pick(&[None, Some(2)]).or((theme == Theme::Reordering).then_some(2))),
            ),
        ];
        keyspaces.extend(optional.into_iter().filter(|(is_used, _)| *is_used).map(|(_, keyspace)| keyspace));
    }
    if theme == Theme::FullDisks && regions == 1 && rng.one_in(3) {
        // The only member of a chain cannot leave it.
        for chain in keyspaces.iter_mut().filter(|keyspace| keyspace.mode == Mode::Chain) {
            (chain.n, chain.r, chain.w) = (1, 1, 1);
        }
    }
    let rf = keyspaces.iter().map(|keyspace| keyspace.n).max().expect("there is an lww keyspace");
    let partitions = match theme {
        Theme::Backlog => 64,
        Theme::CutDelegate => 16,
        Theme::Restore => 8,
        _ => 4,
    };
    Cluster { nodes, rf, partitions, racks: 1, regions, keyspaces, joins }
}

fn shape(seed: u64, theme: Theme, cluster: Cluster, options: &GenerateOptions, rng: &mut Stream) -> Shape {
    let mut config = server_defaults(cluster.regions > 1);
    let round_trips: &[u64] = match theme {
        Theme::Transfer | Theme::SlowMember => &[300],
        // These two come closest to the timers of leases and of chains.
        Theme::Quiet => &[20, 120, 120, 120, 300, 300, 300],
        _ => &[20, 70, 120, 200, 300, 300],
    };
    let round_trip = rng.pick(round_trips) * MS;
    // Some users ask for leases. The shorter one must work up to the round trip that the manual gives for it.
    if rng.below(4) < if theme == Theme::Quiet { 3 } else { 1 } {
        let is_near = cluster.regions == 1 || round_trip <= 120 * MS && (theme == Theme::Quiet || rng.one_in(3));
        config.lease = if is_near { NEAR_LEASE } else { DISTANT_LEASE };
    }
    let (lan, sync) = (rng.pick(&[100, 500]), rng.pick(&[200, MS, 5 * MS]));
    let net = NetworkPlan {
        latency: Latency::Uniform { min: lan / 2, max: lan },
        rack_penalty: 0,
        region_penalty: if cluster.regions > 1 { round_trip / 2 - lan } else { 0 },
        client_latency: Latency::Uniform { min: lan / 2, max: lan },
        fifo: true,
        bandwidth: LAN_BANDWIDTH,
    };
    let disk = DiskPlan {
        write: Latency::Uniform { min: 20, max: 100 },
        sync: Latency::Uniform { min: sync / 2, max: sync },
        segment_bytes: 4 << 20,
        batch_bytes_max: 4 << 20,
        block_bytes: 512,
        flush_after_batches: 64,
        flush: 20 * MS,
    };
    let skew = rng.pick(&[0, 5 * MS]);
    let clock = |_| ClockPlan { skew: rng.between(0, 2 * skew) as i64 - skew as i64, drift_ppm: 0, tick: 1 };
    let clocks = (0..cluster.machines()).map(clock).collect();
    let told_after = vec![0; cluster.machines() as usize];
    let live_within = Some(if matches!(theme, Theme::Backlog | Theme::Transfer) { 600 } else { 300 } * SECOND);
    Shape {
        seed,
        cluster,
        timeouts: timeouts(&config, options),
        net,
        disk,
        clocks,
        scheduler: Scheduler::Latency,
        phases: Phases {
            heal_at: 0,
            live_within,
            ask_twice: false,
            last_reads: LastReads::default(),
            durability_void: false,
        },
        service: Some(ServicePlan {
            told_after,
            proposes: true,
            moves_nothing: true,
            mends: true,
            ..ServicePlan::default()
        }),
        counters_from: 0,
        epochs_from: 0,
    }
}

fn timeouts(config: &Config, options: &GenerateOptions) -> Timeouts {
    Timeouts {
        request: config.request_timeout.as_micros(),
        resend: config.resend_interval.as_micros(),
        introduce: config.introduce_interval.as_micros(),
        drift_max: config.clock_drift_max.as_micros(),
        sequence_lease: config.sequence_lease,
        in_flight_max: config.in_flight_max as u32,
        waiting_bytes_max: config.waiting_bytes_max as u64,
        remembered_max: config.remembered_operations_max as u32,
        value_bytes_max: config.value_bytes_max as u32,
        siblings_max: config.siblings_max,
        hint_bytes_max: config.hint_bytes_max.try_into().unwrap_or(u32::MAX),
        hint_age_max: config.hint_age_max.as_micros(),
        hint_window_bytes: config.hint_window_bytes,
        repair: config.repair_interval.as_micros(),
        election: config.election_timeout.as_micros(),
        voters_max: config.voters_max,
        probe: config.probe_interval.as_micros(),
        lease: if options.leases { config.lease.as_micros() } else { 0 },
        client: 5 * config.request_timeout.as_micros(),
    }
}
