//! Generates runs of an operator's own cluster: its members, regions, keyspaces and timeouts.
//!
//! Half of the seeds have one long fault with others inside it, like realistic runs. The others are swarm tests of all
//! fault kinds. An experiment starts from a plan without requests or faults, on the hardware that it describes.

use super::faults::{self, START};
use super::{SECOND, THIN_BANDWIDTH, Theme, frontend, shape, timeouts, workload};
use crate::generate::topology::GeneratedShape;
use crate::generate::{GenerateOptions, chains, outages, sockets, sort_and_renumber_ops};
use crate::keys::keyspace_of;
use crate::oracle::has_documented_timing;
use crate::rng::{Purpose, Stream};
use quorate_core::types::config::{BootstrapConfig, Config, Member};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::{Keyspace, Mode, Regional};
use quorate_core::types::time::Duration;
use quorate_traces::names::Blob;
use quorate_traces::{
    ClockPlan, Cluster, ExperimentPlan, FaultKind, FrontendPlan, KeyspacePlan, Latency, LayoutPlan, Level, MemberPlan,
    Plan, RealisticPlan,
};

/// The scenario name in the traces of these runs.
const SCENARIO: &str = "config";
/// The themes that need no particular cluster.
const THEMES: [Theme; 10] = [
    Theme::RegionCut,
    Theme::RegionCut,
    Theme::RegionCut,
    Theme::RegionDown,
    Theme::DeadNode,
    Theme::CutLink,
    Theme::LoneSurvivor,
    Theme::SlowDisks,
    Theme::BadDisk,
    Theme::FullDisks,
];
/// A run waits for anti-entropy, so a longer interval would only add idle time.
const REPAIR_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// The largest value that the simulated WAL holds.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// A real cluster, with its members renumbered from 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deployment {
    /// The members and keyspaces.
    pub cluster: Cluster,
    /// The names of the members and of their regions.
    pub layout: LayoutPlan,
    /// The default level of each keyspace that has one, by prefix.
    levels: Vec<(String, Regional)>,
    config: Config,
    down_after: u64,
    chain_members_min: u8,
}

/// The machines and links of an experiment. Times are in microseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hardware {
    /// The round trip within a region, and between a client and its node. Each message varies by a quarter.
    pub round_trip: u64,
    /// The round trip between each pair of regions.
    pub region_round_trips: Vec<(u32, u32, u64)>,
    /// The bandwidth of each link between regions in bytes per second.
    pub region_bandwidth: u64,
    /// The time of a write and its sync. It also varies by a quarter.
    pub sync: u64,
}

impl Deployment {
    /// Describes the cluster of `bootstrap`, whose members have the names that `name` returns.
    pub fn new(
        bootstrap: &BootstrapConfig,
        name: &dyn Fn(NodeId) -> String,
        config: Config,
        down_after: u64,
        chain_members_min: u8,
    ) -> Self {
        let mut regions: Vec<String> = Vec::new();
        let member = |Member { id, region, zone, rack }: &Member| {
            let position = regions.iter().position(|known| known == region).unwrap_or(regions.len());
            regions.extend((position == regions.len()).then(|| region.clone()));
            MemberPlan { name: name(*id), region: position as u32, zone: zone.clone(), rack: rack.clone() }
        };
        let members: Vec<MemberPlan> = bootstrap.members().iter().map(member).collect();
        let prefix = |keyspace: &Keyspace| String::from_utf8_lossy(&keyspace.prefix).into_owned();
        let keyspace = |keyspace: &Keyspace| {
            let Keyspace { mode, n, r, w, sloppy, regions: ref counts, .. } = *keyspace;
            let count = |region| counts.get(region).copied().unwrap_or(0);
            let regions = regions.iter().filter(|_| !counts.is_empty()).map(count).collect();
            let linearizable = matches!(mode, Mode::Register | Mode::Chain);
            KeyspacePlan { prefix: prefix(keyspace), mode, n, r, w, sloppy, regions, linearizable }
        };
        let cluster = Cluster {
            nodes: members.len() as u32,
            rf: bootstrap.rf(),
            partitions: bootstrap.partitions(),
            racks: members.len() as u32,
            regions: regions.len() as u32,
            keyspaces: bootstrap.keyspaces().iter().map(keyspace).collect(),
            joins: Vec::new(),
        };
        let config = Config {
            repair_interval: config.repair_interval.min(REPAIR_INTERVAL_MAX),
            value_bytes_max: config.value_bytes_max.min(VALUE_BYTES_MAX),
            ..config
        };
        let levels = bootstrap.keyspaces().iter().filter_map(|it| Some((prefix(it), it.level?))).collect();
        Self {
            cluster,
            layout: LayoutPlan { regions, members, penalties: Vec::new() },
            levels,
            config,
            down_after,
            chain_members_min,
        }
    }

    /// Returns the timeouts and limits of its nodes.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the keyspace of a key.
    pub fn keyspace(&self, key: &Blob) -> Option<&KeyspacePlan> {
        keyspace_of(&self.cluster.keyspaces, key)
    }

    /// Returns the level of a request for `key` that names none.
    pub fn default_level(&self, key: &Blob) -> Level {
        let own = self.keyspace(key).and_then(|own| self.levels.iter().find(|(prefix, _)| *prefix == own.prefix));
        own.map_or(Level::Keyspace, |(_, level)| match level {
            Regional::LocalOne => Level::LocalOne,
            Regional::LocalQuorum => Level::LocalQuorum,
            Regional::EachQuorum => Level::EachQuorum,
        })
    }

    /// Returns whether the oracles check the deadlines of the manual, which hold only for the default timeouts.
    pub fn has_deadlines(&self) -> bool {
        has_documented_timing(&self.generate(0, &GenerateOptions::default()).shape)
    }

    /// Generates the plan for `seed`.
    pub fn generate(&self, seed: u64, options: &GenerateOptions) -> Plan {
        let rng = &mut Stream::new(seed, Purpose::Realistic, 1);
        let is_possible =
            |theme: &Theme| self.cluster.regions > 1 || !matches!(theme, Theme::RegionCut | Theme::RegionDown);
        let theme = rng.pick(&THEMES.into_iter().filter(is_possible).collect::<Vec<_>>());
        let region_bandwidth = rng.pick(&[THIN_BANDWIDTH, 1_250_000, 12_500_000]);
        let settings = RealisticPlan { region_bandwidth, down_after: self.down_after };
        let mut plan = self.empty_plan(seed, (settings, self.layout.clone()), options, rng);
        // More partitions would only repeat the same work.
        plan.shape.cluster.partitions = rng.pick(&[4, 4, 16]);
        let is_swarm = rng.one_in(2) || self.cluster.nodes == 1;
        let focus = if is_swarm { Vec::new() } else { faults::generate(theme, settings, &mut plan, rng) };
        if is_swarm {
            plan.shape.phases.heal_at = START + rng.between(2 * SECOND, 10 * SECOND);
        }
        let nodes = u64::from(self.cluster.nodes);
        let via = |rng: &mut Stream| match is_swarm || rng.one_in(3) {
            true => NodeId(rng.below(nodes) as u32 + 1),
            false => rng.pick(&focus),
        };
        let usual_pause = if is_swarm { SECOND / 4 } else { SECOND };
        let span = plan.shape.phases.heal_at - START / 2;
        workload::add_random_ops(
            &mut plan,
            options.ops.map_or(usual_pause, |ops| 2 * span / u64::from(ops) + 2),
            via,
            rng,
        );
        for op in plan.ops.iter_mut().filter(|_| rng.one_in(2)) {
            op.level = self.default_level(&op.key);
        }
        if is_swarm {
            add_swarm_faults(options, &mut plan, rng);
        }
        plan.faults.retain(|record| options.faults.contains(&record.fault.kind()));
        super::suspend::stop_clocks(options, &mut plan);
        // The exemption `lease-clocks`: the manual promises nothing for leases with such clocks.
        if plan.faults.iter().any(|record| chains::changes_clock_rate(record.fault.kind())) {
            plan.shape.timeouts.lease = 0;
        }
        outages::add_hang_step(&mut plan);
        sort_and_renumber_ops(&mut plan);
        plan
    }

    /// Generates a plan for [`crate::internal::LiveRun`], whose clients work for about `span` microseconds.
    pub fn frontend_plan(&self, seed: u64, options: &GenerateOptions, span: u64) -> Plan {
        let rng = &mut Stream::new(seed, Purpose::Realistic, 1);
        let settings = RealisticPlan { region_bandwidth: 12_500_000, down_after: self.down_after };
        let mut plan = self.empty_plan(seed, (settings, self.layout.clone()), options, rng);
        plan.shape.cluster.partitions = rng.pick(&[4, 4, 16]);
        plan.frontend = Some(FrontendPlan { levels: self.levels.clone(), end: None });

        frontend::add_faults(span, options, &mut plan, rng);
        outages::add_hang_step(&mut plan);
        sockets::generate(options, &mut plan);
        plan
    }

    /// Returns a plan on `hardware` without requests or faults.
    pub fn experiment(&self, seed: u64, hardware: &Hardware, experiment: ExperimentPlan) -> Plan {
        let Hardware { round_trip, ref region_round_trips, region_bandwidth, sync } = *hardware;
        let penalty = |&(a, b, remote): &(u32, u32, u64)| (a, b, remote.saturating_sub(round_trip) / 2);
        let layout = LayoutPlan { penalties: region_round_trips.iter().map(penalty).collect(), ..self.layout.clone() };
        let region_penalty = layout.penalties.iter().map(|&(.., penalty)| penalty).max().unwrap_or(0);
        let settings = RealisticPlan { region_bandwidth, down_after: self.down_after };
        let rng = &mut Stream::new(seed, Purpose::Realistic, 1);
        let mut plan = self.empty_plan(seed, (settings, layout), &GenerateOptions::default(), rng);
        let around = |time: u64| Latency::Uniform { min: time * 3 / 4, max: time * 5 / 4 };
        let (net, disk) = (&mut plan.shape.net, &mut plan.shape.disk);
        (net.latency, net.client_latency) = (around(round_trip / 2), around(round_trip / 2));
        (net.region_penalty, disk.write, disk.sync) = (region_penalty, around(0), around(sync));
        plan.shape.clocks.fill(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
        plan.experiment = Some(experiment);
        plan
    }

    fn empty_plan(
        &self,
        seed: u64,
        (settings, layout): (RealisticPlan, LayoutPlan),
        options: &GenerateOptions,
        rng: &mut Stream,
    ) -> Plan {
        let mut shape = shape(seed, Theme::RegionCut, self.cluster.clone(), options, rng);
        shape.timeouts = timeouts(&self.config, options);
        let slowest = [shape.timeouts.request, shape.timeouts.election, shape.timeouts.probe, shape.timeouts.repair];
        shape.phases.live_within = shape.phases.live_within.max(slowest.into_iter().max().map(|it| 100 * it));
        Plan {
            scenario: SCENARIO.to_owned(),
            layout: Some(layout),
            chain_members_min: (self.chain_members_min > 1).then_some(self.chain_members_min),
            ..super::empty_plan(shape, settings)
        }
    }
}

fn add_swarm_faults(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    // Other faults may have shrunk a chain to the member whose disk is damaged.
    let has_chains = plan.shape.cluster.keyspaces.iter().any(|keyspace| keyspace.mode == Mode::Chain);
    let is_survivable = |kind: &FaultKind| !(has_chains && chains::is_permanent_damage(*kind));
    let options =
        GenerateOptions { faults: options.faults.iter().copied().filter(is_survivable).collect(), ..options.clone() };
    let one_way_latency = plan.shape.net.region_penalty.max(500);
    let generated = GeneratedShape {
        shape: plan.shape.clone(),
        work_from: START / 2,
        work_to: plan.shape.phases.heal_at,
        one_way_latency,
        step: one_way_latency,
        large_values: false,
        may_lie: false,
    };
    crate::generate::faults::generate(&options, &generated, plan, rng);
}
