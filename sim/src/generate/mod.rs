//! Plan generation: turns a seed into a cluster, a workload and a fault schedule.
//!
//! *Swarm testing.* A run that has a little of everything finds few bugs. Each seed therefore first chooses which fault
//! kinds are enabled at all, and their rates on a logarithmic scale. It then chooses the node count, replication
//! factor, quorums, timeouts, latencies, scheduler, key skew and how often values repeat. Last comes a schedule of
//! operations and faults with explicit times. Faults often come in bursts between quiet periods, because correlated
//! faults are the most likely to expose bugs.
//!
//! *Fault budget.* In a run that must stay live, permanent disk damage is limited to a minority of each partition's
//! replicas, and all other faults end when the run heals. Once a node has trusted a lying disk, the properties that
//! depend on that disk are no longer required.
//!
//! The plan format is [`quorate_traces::Plan`]. It is independent of the generator, so a saved plan stays valid when
//! the generator changes.

mod chain_ttl;
mod chains;
mod clock_ahead;
mod compound_faults;
mod contention;
mod damaged_moves;
mod damaged_replicas;
mod divergent_logs;
mod faults;
mod features;
mod gc;
mod gossip;
mod hints;
mod incidents;
mod large_counters;
pub(crate) mod limits;
mod load;
mod operations;
pub(crate) mod outages;
mod pacing;
mod read_errors;
pub(crate) mod realistic;
mod regions;
mod scans;
mod service;
mod sessions;
mod siblings;
mod single_mechanism;
mod slow_reads;
mod sockets;
mod split;
mod topology;
mod triggers;
mod ttl;
mod value_damage;
mod workload;
mod wrong_ids;

use crate::rng::{Purpose, Stream};
use features::Features;
use quorate_traces::{FaultKind, Plan};

/// The kind of run to generate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Scenario {
    /// Swarm testing over all features and faults.
    #[default]
    Default,
    /// R=1 and W=1 on keys that must be linearizable. Expected to fail.
    UnsafeQuorum,
    /// No faults.
    Quiet,
    /// Network faults only.
    Network,
    /// Crashes and disk faults only.
    Disk,
    /// All nodes share one exact clock, so timestamps must follow real-time order, even across crashes.
    OneClock,
    /// Faults beyond the fault budget. Only safety properties are checked.
    Unlimited,
    /// One replica of every partition is replaced under load and faults, and wiped nodes are readmitted.
    ReplaceHome,
    /// Only keys with siblings, under every kind of fault.
    Siblings,
    /// A key's replicas are repeatedly partitioned away, so fallback replicas take its writes.
    Hints,
    /// The network splits into two sides, each of which serves the requests it can.
    CutOff,
    /// Members fail one at a time, and the others must detect each failure within the detection bound.
    Gossip,
    /// The Raft leader is repeatedly partitioned, paused or killed while there are changes to commit.
    Elections,
    /// Chain-replicated keys whose chains lose members and regain them.
    Chains,
    /// Like `Chains`, but one member's clock runs far slower than leases tolerate. Expected to fail unless leases are
    /// off.
    SlowClock,
    /// The server's default settings on realistic hardware, where requests and repairs have deadlines.
    Realistic,
}

impl Scenario {
    /// Every scenario.
    pub const ALL: [Self; 16] = [
        Self::Default,
        Self::UnsafeQuorum,
        Self::Quiet,
        Self::Network,
        Self::Disk,
        Self::OneClock,
        Self::Unlimited,
        Self::ReplaceHome,
        Self::Siblings,
        Self::Hints,
        Self::CutOff,
        Self::Gossip,
        Self::Elections,
        Self::Chains,
        Self::SlowClock,
        Self::Realistic,
    ];

    /// Returns the name used on the command line and in traces.
    pub fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::UnsafeQuorum => "unsafe-quorum",
            Self::Quiet => "quiet",
            Self::Network => "network",
            Self::Disk => "disk",
            Self::OneClock => "one-clock",
            Self::Unlimited => "unlimited",
            Self::ReplaceHome => "replace-home",
            Self::Siblings => "siblings",
            Self::Hints => "hints",
            Self::CutOff => "cut-off",
            Self::Gossip => "gossip",
            Self::Elections => "elections",
            Self::Chains => "chains",
            Self::SlowClock => "slow-clock",
            Self::Realistic => "realistic",
        }
    }

    /// Returns a one-line description for listings.
    pub fn about(self) -> &'static str {
        match self {
            Self::Default => "3 to 7 nodes, keyspaces of every mode, a random subset of all fault kinds",
            Self::UnsafeQuorum => "R=1 W=1 on keys that must be linearizable; fails on purpose",
            Self::Quiet => "no faults",
            Self::Network => "message loss, duplication, replay, partitions and delays; no crashes",
            Self::Disk => "crashes at any point; torn writes, failing disks and wiped disks",
            Self::OneClock => {
                "one exact clock for all nodes: lww quorums must be linearizable, each version as one write"
            }
            Self::Unlimited => "more faults than the guarantees tolerate; only safety is checked",
            Self::ReplaceHome => "replaces one replica of every partition under load and faults; wiped nodes rejoin",
            Self::Siblings => "concurrent writers: a value disappears only when a write that saw it replaces it",
            Self::Hints => "replicas are partitioned repeatedly; fallbacks take their writes, and hints are replayed",
            Self::CutOff => "the network splits in two; each side serves what it can within one second",
            Self::Gossip => "members are partitioned, paused or killed: timely detection, no false positives",
            Self::Elections => "3 to 7 Raft voters repeatedly lose their leader while committing changes",
            Self::Chains => "replication chains lose and regain members while clients run compare-and-set",
            Self::SlowClock => {
                "a clock far slower than leases tolerate; fails on purpose, passes with --set leases=off"
            }
            Self::Realistic => "the server's default settings across regions; long faults with others inside them",
        }
    }

    /// Looks up a scenario by name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scenario| scenario.name() == name)
    }

    /// Returns whether the scenario is designed to violate a property.
    pub fn fails_on_purpose(self) -> bool {
        matches!(self, Self::UnsafeQuorum | Self::SlowClock)
    }

    fn allows(self, kind: FaultKind) -> bool {
        use FaultKind as K;
        let network = matches!(
            kind,
            K::Partition
                | K::OneWay
                | K::Ring
                | K::Flap
                | K::Filter
                | K::Loss
                | K::Duplicate
                | K::Replay
                | K::Corrupt
                | K::SlowLink
                | K::RackCut
                | K::RegionCut
                | K::HomesCut
                | K::LeaderCut
                | K::Throttle
                | K::LargeLost
                | K::Reset
        );
        let disk = matches!(
            kind,
            K::Crash
                | K::LeaderCrash
                | K::PowerLoss
                | K::SyncFails
                | K::WriteFails
                | K::DiskFull
                | K::SlowDisk
                | K::Rot
                | K::TreeRot
                | K::Misdirect
                | K::Wipe
                | K::Restore
                | K::Lying
                | K::ReadFails
                | K::CreateFails
                | K::Truncate
        );
        match self {
            Self::Default | Self::Unlimited | Self::Siblings | Self::Realistic => true,
            Self::UnsafeQuorum => matches!(kind, K::Partition | K::Loss | K::SlowLink),
            Self::Quiet | Self::SlowClock => false,
            Self::Hints | Self::CutOff => network,
            Self::Gossip => gossip::FAULTS.contains(&kind),
            Self::Network => network || matches!(kind, K::ClientGone | K::ClientRetry | K::ClockSkew),
            Self::ReplaceHome | Self::Elections => !matches!(kind, K::Lying | K::Misdirect),
            Self::OneClock => (network || disk) && !matches!(kind, K::Lying | K::Misdirect),
            Self::Disk => disk || matches!(kind, K::ClientRetry),
            Self::Chains => !chains::is_permanent_damage(kind) && kind != K::ClientForged,
        }
    }
}

/// Constraints on plan generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GenerateOptions {
    /// The kind of run.
    pub scenario: Scenario,
    /// The fault kinds that may occur.
    pub faults: Vec<FaultKind>,
    /// The number of nodes, or `None` to choose it at random.
    pub nodes: Option<u32>,
    /// The number of client operations, or `None` to choose it at random.
    pub ops: Option<u32>,
    /// Whether chain members may serve reads locally while they hold a lease.
    pub leases: bool,
}

impl Default for GenerateOptions {
    fn default() -> Self {
        Self { scenario: Scenario::Default, faults: FaultKind::ALL.to_vec(), nodes: None, ops: None, leases: true }
    }
}

impl GenerateOptions {
    /// Returns the default options for `scenario`, with all its faults enabled.
    pub fn of(scenario: Scenario) -> Self {
        Self { scenario, ..Self::default() }
    }

    /// Returns whether a seed may become a kind of run that needs its own faults and cluster size.
    fn is_unrestricted(&self) -> bool {
        self.nodes.is_none() && self.ops.is_none() && FaultKind::ALL.iter().all(|kind| self.allows(*kind))
    }

    /// Returns the options of a default run whose script decides which disks are lost.
    fn without_disk_damage(&self) -> Self {
        let faults = self.faults.iter().copied().filter(|kind| !chains::is_permanent_damage(*kind)).collect();
        Self { scenario: Scenario::Default, faults, ..self.clone() }
    }

    fn allows(&self, kind: FaultKind) -> bool {
        self.scenario.allows(kind) && self.faults.contains(&kind)
    }
}

/// The percentage of default seeds that are generated as another scenario. Swarm testing alone rarely leaves a run calm
/// enough for the hint and availability oracles, and rarely stresses Raft or chains: a mutant that stored no hints at
/// all survived 1,000 seeds.
const MIXED_SCENARIO_PERCENT: [(Scenario, u64); 5] = [
    (Scenario::Hints, 4),
    (Scenario::CutOff, 5),
    (Scenario::Elections, 2),
    (Scenario::Chains, 6),
    (Scenario::ReplaceHome, 2),
];

/// One in this many of the remaining default seeds has operator steps.
const OPERATIONS_ONE_IN: u64 = 12;

/// One in this many is a long run with operator steps and GC.
const LONG_ONE_IN: u64 = 16;

/// One in this many of the others follows each of the fixed scripts for an operator.
const SCRIPTED_ONE_IN: u64 = 32;

/// One in this many of the others is a series of incidents.
const INCIDENTS_ONE_IN: u64 = 6;

/// Generates the plan for `seed`.
pub fn generate(seed: u64, options: &GenerateOptions) -> Plan {
    if options.scenario == Scenario::Realistic {
        return realistic::generate_realistic(seed, options);
    }
    let is_realistic = realistic::has_theme(seed) || realistic::half_failed::is_half_failed(seed);
    if is_realistic && options.scenario == Scenario::Default && options.is_unrestricted() {
        return Plan { scenario: options.scenario.name().to_owned(), ..realistic::generate_realistic(seed, options) };
    }
    let scenario =
        if options.scenario == Scenario::Default { choose_mixed_scenario(seed, options) } else { options.scenario };
    let has_operator = Stream::new(seed, Purpose::Operations, 0).one_in(OPERATIONS_ONE_IN);
    if (has_operator || is_long(seed)) && scenario == Scenario::Default && options.is_unrestricted() {
        return generate_with_operator(seed, options);
    }
    if scenario == Scenario::Default && options.is_unrestricted() {
        match Stream::new(seed, Purpose::Operations, 4).below(SCRIPTED_ONE_IN) {
            0 => return generate_newest_copy(seed, options),
            1 => return generate_growth(seed, options),
            _ => {}
        }
    }
    let has_incidents = Stream::new(seed, Purpose::Incidents, 0).one_in(INCIDENTS_ONE_IN);
    if has_incidents && scenario == Scenario::Default && options.is_unrestricted() {
        return generate_incidents(seed, options);
    }
    // A server always has a Raft log. A host that embeds the core may commit changes itself, as one scenario does.
    let needs_raft = options.scenario == Scenario::Default && scenario != Scenario::ReplaceHome;
    let plan = generate_scenario(seed, &GenerateOptions { scenario, ..options.clone() }, needs_raft);
    Plan { scenario: options.scenario.name().to_owned(), ..plan }
}

/// Generates a default plan with operator steps, whether or not [`generate`] would give them to `seed`.
pub fn generate_with_operator(seed: u64, options: &GenerateOptions) -> Plan {
    let options = &options.without_disk_damage();
    let rng = &mut Stream::new(seed, Purpose::Operations, 1);
    let features = Features::choose(seed, options);
    let features = if is_long(seed) { features.with_gc() } else { features };
    let mut plan = fill_shape(seed, options, features, operations::shape(seed, options, &[3, 3, 4, 5], 0, rng));
    operations::add_steps(&mut plan, is_long(seed), rng);
    features.add_steps(options, &mut plan);
    add_last_steps(options, &mut plan);
    plan
}

fn generate_newest_copy(seed: u64, options: &GenerateOptions) -> Plan {
    let options = &options.without_disk_damage();
    let with_chains = &GenerateOptions { scenario: Scenario::Chains, ..options.clone() };
    let rng = &mut Stream::new(seed, Purpose::Operations, 1);
    let features = Features::choose(seed, options);

    let mut plan = fill_shape(seed, with_chains, features, operations::newest_copy::shape(seed, options, rng));
    options.scenario.name().clone_into(&mut plan.scenario);
    operations::newest_copy::add_steps(&mut plan, rng);
    features.add_steps(options, &mut plan);
    add_last_steps(options, &mut plan);
    plan
}

fn generate_growth(seed: u64, options: &GenerateOptions) -> Plan {
    let options = &options.without_disk_damage();
    let rng = &mut Stream::new(seed, Purpose::Operations, 1);
    let features = Features::choose(seed, options);

    let mut plan = fill_shape(seed, options, features, operations::growth::shape(seed, options, rng));
    operations::growth::add_steps(&mut plan, rng);
    features.add_steps(options, &mut plan);
    add_last_steps(options, &mut plan);
    plan
}

fn generate_incidents(seed: u64, options: &GenerateOptions) -> Plan {
    let options = &options.without_disk_damage();
    let rng = &mut Stream::new(seed, Purpose::Incidents, 1);
    let features = incidents::features(seed, options);

    let mut plan = fill_shape(seed, options, features, incidents::shape(seed, options, rng));
    incidents::generate(&mut plan, rng);
    features.add_steps(options, &mut plan);
    add_last_steps(options, &mut plan);
    plan
}

fn is_long(seed: u64) -> bool {
    Stream::new(seed, Purpose::Operations, 3).one_in(LONG_ONE_IN)
}

/// Chooses the scenario that a default seed is generated as. One seed in 20 gives all nodes one exact clock, so that
/// timestamp ordering across nodes is checked too.
fn choose_mixed_scenario(seed: u64, options: &GenerateOptions) -> Scenario {
    let mut rng = Stream::new(seed, Purpose::ScenarioMix, 0);
    if rng.one_in(20) {
        return Scenario::OneClock;
    }

    let mut shares = MIXED_SCENARIO_PERCENT.into_iter().flat_map(|(scenario, share)| (0..share).map(move |_| scenario));
    shares.nth(rng.below(100) as usize).filter(|_| options.is_unrestricted()).unwrap_or(Scenario::Default)
}

fn generate_scenario(seed: u64, options: &GenerateOptions, needs_raft: bool) -> Plan {
    let mut rng = Stream::new(seed, Purpose::Shape, 0);
    let mut generated = topology::generate(seed, options, &mut rng);
    service::generate(options, needs_raft, &mut generated, &mut Stream::new(seed, Purpose::Service, 0));
    pacing::shorten(options, &mut generated);
    let features = Features::choose(seed, options);
    let step = generated.step;
    let mut plan = fill_shape(seed, options, features, generated);
    if needs_raft {
        service::ensure_raft(options, &mut plan.shape, step, &mut Stream::new(seed, Purpose::Service, 3));
    }
    features.add_steps(options, &mut plan);
    chains::overfill_client_table(options, &mut plan, &mut Stream::new(seed, Purpose::Chains, 1));
    damaged_replicas::generate(options, &mut plan, &mut Stream::new(seed, Purpose::Service, 4));
    add_last_steps(options, &mut plan);
    plan
}

/// Adds the steps that depend on all faults and operations of a plan.
fn add_last_steps(options: &GenerateOptions, plan: &mut Plan) {
    let seed = plan.shape.seed;
    slow_reads::generate(options, plan, &mut Stream::new(seed, Purpose::SlowReads, 0));
    read_errors::generate(options, plan, &mut Stream::new(seed, Purpose::SlowReads, 1));
    value_damage::generate(options, plan, &mut Stream::new(seed, Purpose::SlowReads, 2));
    triggers::generate(options, plan, &mut Stream::new(seed, Purpose::Triggers, 0));
    outages::add_steps(options, plan);
    damaged_replicas::fit_long_keys(plan);
    limits::generate(plan);
}

/// Generates the workload and the faults for a shape.
fn fill_shape(
    seed: u64,
    options: &GenerateOptions,
    features: Features,
    mut generated: topology::GeneratedShape,
) -> Plan {
    generated.shape.cluster.partitions = pacing::partitions(seed, options);
    features.delay_workload(&mut generated);
    let ops = workload::generate(options, &generated, &mut Stream::new(seed, Purpose::Ops, 0));
    let mut plan = Plan { ops, ..Plan::new(options.scenario.name(), generated.shape.clone()) };
    features.choose_keys(&mut plan);
    let partitions = match options.scenario {
        Scenario::Hints => hints::choose_outages(&mut plan, &mut Stream::new(seed, Purpose::Hints, 1)),
        _ => Vec::new(),
    };
    let compound_rng = &mut Stream::new(seed, Purpose::CompoundFaults, 0);
    compound_faults::generate_value_lengths(&mut plan, compound_rng);
    siblings::generate(options, &mut plan, &mut Stream::new(seed, Purpose::Siblings, 0));
    hints::generate(options, &mut plan, &mut Stream::new(seed, Purpose::Hints, 0));
    ttl::generate(options, &mut plan, &mut Stream::new(seed, Purpose::Ttl, 0));
    regions::generate(options, &mut plan, &mut Stream::new(seed, Purpose::Regions, 0));
    sessions::generate(&mut plan, &mut Stream::new(seed, Purpose::Sessions, 0));
    contention::generate(options, &generated, &mut plan, compound_rng);
    faults::generate(options, &generated, &mut plan, &mut Stream::new(seed, Purpose::Faults, 0));
    outages::hang_disks(&mut plan);
    compound_faults::generate_disk_fault_series(options, &mut plan, compound_rng);
    compound_faults::generate_wal_tail_rot(options, &mut plan, compound_rng);
    hints::partition_replicas(&mut plan, partitions);
    hints::fill_disks(options, &mut plan, &mut Stream::new(seed, Purpose::Hints, 2));
    load::generate(&mut plan, &mut Stream::new(seed, Purpose::Load, 0));
    split::generate(options, &mut plan, &mut Stream::new(seed, Purpose::Split, 0));
    gossip::generate(options, &mut plan, &mut Stream::new(seed, Purpose::Gossip, 0));
    divergent_logs::generate(options, &mut plan, &mut Stream::new(seed, Purpose::DivergentLogs, 0));
    chains::generate(options, &mut plan, &mut Stream::new(seed, Purpose::Chains, 0));
    large_counters::generate(options, &mut plan, &mut Stream::new(seed, Purpose::LargeCounters, 0));
    clock_ahead::generate(options, &mut plan, &mut Stream::new(seed, Purpose::LargeCounters, 1));
    single_mechanism::generate(options, &mut plan, &mut Stream::new(seed, Purpose::SingleMechanism, 0));
    damaged_moves::generate(options, &mut plan, &mut Stream::new(seed, Purpose::Service, 2));
    service::add_operator(options, &generated, &mut plan, &mut Stream::new(seed, Purpose::Service, 1));
    pacing::thin_out(options, &mut plan);
    sockets::generate(options, &mut plan);
    plan
}

/// Sorts and renumbers the operations after their times have changed.
fn sort_and_renumber_ops(plan: &mut Plan) {
    plan.ops.sort_by_key(|op| (op.at, op.op));
    plan.ops.iter_mut().enumerate().for_each(|(number, op)| op.op = number as u32 + 1);
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_traces::{Expect, Origin, PlanTrace, VerdictWord};

    #[test]
    #[ignore = "slow"]
    fn plan_is_deterministic_and_round_trips_through_a_trace() {
        for scenario in Scenario::ALL {
            for seed in 0..40 {
                let options = GenerateOptions::of(scenario);
                let plan = generate(seed, &options);
                assert_eq!(plan, generate(seed, &options));
                let expect = Expect { verdict: VerdictWord::Ok, property: None, key: None };
                let trace = PlanTrace {
                    name: "t".into(),
                    core: String::new(),
                    expect,
                    origin: Origin::default(),
                    plan,
                    checkpoints: vec![],
                    end: None,
                };
                assert_eq!(PlanTrace::read(&trace.write()).as_ref(), Ok(&trace));
            }
        }
    }

    #[test]
    fn smallest_cluster_and_workload_can_be_generated() {
        for (scenario, nodes) in Scenario::ALL.into_iter().flat_map(|scenario| [(scenario, 1), (scenario, 2)]) {
            let options = GenerateOptions { nodes: Some(nodes), ops: Some(1), ..GenerateOptions::of(scenario) };
            assert!((0..100).all(|seed| generate(seed, &options).shape.cluster.nodes == nodes));
        }
    }

    #[test]
    fn every_fault_kind_is_generated_often() {
        let mut audit = crate::Audit::default();
        let mut seeds_with = [0; FaultKind::ALL.len()];
        for seed in 0..1_000 {
            let plan = generate(seed, &GenerateOptions::default());
            let own = crate::Audit::of(&plan);
            own.kinds().for_each(|(kind, count)| seeds_with[kind as usize] += usize::from(count.planned > 0));
            audit.add(&own);
        }
        for (kind, _) in audit.kinds() {
            let is_rare = matches!(kind, FaultKind::Lying | FaultKind::Misdirect);
            let minimum = if is_rare { 5 } else { 40 };
            assert!(seeds_with[kind as usize] >= minimum, "{}: {}", kind.name(), seeds_with[kind as usize]);
        }
    }

    #[test]
    fn every_workload_feature_is_generated_often() {
        use quorate_core::cluster::placement::{SLOTS, slot};
        use quorate_traces::{Op, OpKind};
        use std::collections::BTreeMap;
        let mut seeds_with: BTreeMap<&str, u32> = BTreeMap::new();
        for seed in 0..1_000 {
            let plan = generate(seed, &GenerateOptions::default());
            let width = SLOTS / plan.shape.cluster.partitions;
            let values: Vec<&[u8]> = plan.ops.iter().filter_map(|op| Some(&op.value.as_ref()?.0[..])).collect();
            let ops_on_key = |op: &Op| plan.ops.iter().filter(|other| other.key == op.key).count();
            let is_at_boundary = |op: &Op| [0, width - 1].contains(&(slot(&op.key.0) % width)) && ops_on_key(op) > 1;
            let repeated = values.iter().enumerate().any(|(at, value)| values[..at].contains(value));
            let is_concurrent_write =
                |op: &Op, other: &Op| other.what != OpKind::Get && (other.at, &other.key) == (op.at, &op.key);
            let concurrent_writers = |op: &Op| plan.ops.iter().filter(|other| is_concurrent_write(op, other)).count();
            for (what, holds) in [
                ("one hot key", plan.ops.iter().any(|op| 2 * ops_on_key(op) > plan.ops.len())),
                ("repeated values", repeated),
                ("empty value", values.contains(&&b""[..])),
                ("1 MiB", values.iter().any(|value| value.len() == 1 << 20)),
                ("too large", values.iter().any(|value| value.len() > plan.shape.timeouts.value_bytes_max as usize)),
                ("longest key", plan.ops.iter().any(|op| op.key.0.len() == quorate_core::types::id::Key::BYTES_MAX)),
                ("shortest key", plan.ops.iter().any(|op| op.key.0.len() == 1)),
                ("key at a partition boundary", plan.ops.iter().any(is_at_boundary)),
                ("deletes", plan.ops.iter().any(|op| op.what == OpKind::Delete)),
                ("contexts", plan.ops.iter().any(|op| op.context)),
                ("forged versions", plan.ops.iter().any(|op| op.forged.is_some())),
                ("abandoned", plan.ops.iter().any(|op| op.gone.is_some())),
                ("retries", plan.ops.iter().any(|op| op.retry.is_some())),
                ("values with a TTL", plan.ops.iter().any(|op| op.what == OpKind::Put && op.lasts.is_some())),
                ("concurrent writers", plan.ops.iter().any(|op| concurrent_writers(op) >= 3)),
                ("scans", !plan.scans.is_empty()),
                ("transactions", !plan.transactions.is_empty()),
                ("slow reads", plan.slow_reads.is_some()),
                ("read errors", plan.read_errors_per_million.is_some()),
                ("triggers", !plan.triggers.is_empty()),
                ("tombstone GC", plan.gc_delay.is_some()),
                ("TTL changes", plan.ops.iter().any(|op| op.what == OpKind::Expire)),
            ] {
                *seeds_with.entry(what).or_default() += u32::from(holds);
            }
        }
        for (what, seeds) in seeds_with {
            // A one-byte key needs a keyspace with an empty prefix, which leaves no prefix for other keyspaces.
            let minimum = match what {
                "shortest key" => 1,
                "1 MiB" | "transactions" => 25,
                _ => 50,
            };
            assert!(seeds >= minimum, "{what}: only {seeds} of 1,000 seeds");
        }
    }

    #[test]
    fn disabled_fault_kind_is_never_generated() {
        let faults = FaultKind::ALL.iter().copied().filter(|kind| *kind != FaultKind::Crash).collect();
        let options = GenerateOptions { faults, ..GenerateOptions::default() };
        for seed in 0..300 {
            let plan = generate(seed, &options);
            assert!(plan.faults.iter().all(|record| record.fault.kind() != FaultKind::Crash));
            assert!(generate(seed, &GenerateOptions::of(Scenario::Quiet)).faults.is_empty());
        }
    }
}
