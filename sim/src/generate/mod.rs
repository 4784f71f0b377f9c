//! Drawing plans: what each seed switches on.
//!
//! *Swarm*: a seed that has a little of everything finds little. So each seed first draws which kinds of trouble exist in
//! it at all, and how much of each over decades; then node count, copies, quorums, patience, latencies, scheduler, key
//! skew and the repetition of values; then a schedule of operations and faults with explicit times. Faults often come in
//! storms, with quiet before and after, since correlated trouble is what breaks things.
//!
//! *Budget*: in a run that must stay live, disks are harmed for good only on a minority of every partition's homes; all
//! other trouble ends when the run is healed. Disks that lie, and are believed, excuse what leans on them from then on.
//!
//! The vocabulary of plans is [`quorate_traces::Plan`]: a plan outlives the generator that drew it.

mod chains;
mod clock_ahead;
mod compound_faults;
mod contention;
mod divergent_logs;
mod faults;
mod gossip;
mod hints;
mod large_counters;
mod load;
mod regions;
mod service;
mod sessions;
mod siblings;
mod split;
mod topology;
mod ttl;
mod workload;

use crate::rng::{Purpose, Stream};
use quorate_traces::{FaultKind, Plan};

/// What kind of run is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Scenario {
    /// Everything, by swarm.
    #[default]
    Default,
    /// R=1 and W=1 where linearizability is demanded: must fail.
    UnsafeQuorum,
    /// No faults at all.
    Quiet,
    /// The network alone misbehaves.
    Network,
    /// Crashes and disks alone.
    Disk,
    /// One true clock for all: then even stamps from clocks are in the order of time, across every crash.
    OneClock,
    /// More harm than any promise covers: safety alone is judged.
    Unlimited,
    /// One home of every partition is replaced under load and faults, and wiped nodes are let in again.
    ReplaceHome,
    /// Keys of siblings alone, with every kind of fault.
    Siblings,
    /// The homes of a key are cut off again and again, and others stand in for them.
    Hints,
    /// The cluster falls apart into two sides, and each serves whom it can.
    CutOff,
    /// Members are away one at a time, and the others have to find that out in time.
    Gossip,
    /// Whoever leads the configuration log is cut off, stopped or killed, and there is always something to decide.
    Elections,
    /// Keys that chains keep, which lose their members and get them back.
    Chains,
    /// The same where the clock of one member runs far slower than its lease allows: must fail, but for members who ask.
    SlowClock,
}

impl Scenario {
    /// All of them.
    pub const ALL: [Self; 15] = [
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
    ];

    /// The name used on the command line and in traces.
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
        }
    }

    /// One line for a list.
    pub fn about(self) -> &'static str {
        match self {
            Self::Default => "3 to 7 nodes, keyspaces of every mode, every kind of fault by swarm",
            Self::UnsafeQuorum => "R=1 W=1 where linearizability is demanded: fails on purpose",
            Self::Quiet => "no faults",
            Self::Network => "loss, duplication, replay, cuts and slowness; nothing crashes",
            Self::Disk => "crashes at every point, torn and failing disks, wiped disks",
            Self::OneClock => "one true clock for all nodes: lww quorums must be linearizable, whatever crashes",
            Self::Unlimited => "more harm than any promise covers; safety alone is judged",
            Self::ReplaceHome => "one home of every partition is replaced under load and faults; wiped nodes come back",
            Self::Siblings => "writers that do not know of each other: no value goes before somebody who has seen it",
            Self::Hints => {
                "homes are cut off again and again; others stand in for them, and what was missed is brought"
            }
            Self::CutOff => "two sides that do not hear each other: each serves whom it can, within a second",
            Self::Gossip => "members are cut off, pause and die: all miss the dead in time, and nobody who is there",
            Self::Elections => "3 to 7 voters lose their leader again and again while changes are decided",
            Self::Chains => "chains that order updates lose members and get them back; clients compare and set",
            Self::SlowClock => "a clock far slower than leases allow: fails on purpose; holds with --set leases=off",
        }
    }

    /// The scenario of that name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scenario| scenario.name() == name)
    }

    /// Whether it is there to break a promise.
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
            Self::Default | Self::Unlimited | Self::Siblings => true,
            Self::UnsafeQuorum => matches!(kind, K::Partition | K::Loss | K::SlowLink),
            Self::Quiet | Self::SlowClock => false,
            Self::Hints | Self::CutOff => network,
            Self::Gossip => gossip::FAULTS.contains(&kind),
            Self::Network => network || matches!(kind, K::ClientGone | K::ClientRetry | K::ClockSkew),
            Self::ReplaceHome | Self::Elections => !matches!(kind, K::Lying | K::Misdirect),
            Self::OneClock => (network || disk) && !matches!(kind, K::Lying | K::Misdirect),
            Self::Disk => disk || matches!(kind, K::ClientRetry),
            Self::Chains => !chains::is_harm(kind) && kind != K::ClientForged,
        }
    }
}

/// What may be drawn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrawOptions {
    /// What kind of run.
    pub scenario: Scenario,
    /// Which kinds of faults may occur.
    pub faults: Vec<FaultKind>,
    /// How many nodes; drawn if absent.
    pub nodes: Option<u32>,
    /// How many client operations; drawn if absent.
    pub ops: Option<u32>,
    /// Whether members of chains may answer reads alone while they hold a lease.
    pub leases: bool,
}

impl Default for DrawOptions {
    fn default() -> Self {
        Self { scenario: Scenario::Default, faults: FaultKind::ALL.to_vec(), nodes: None, ops: None, leases: true }
    }
}

impl DrawOptions {
    /// The options of a scenario, with all its faults.
    pub fn of(scenario: Scenario) -> Self {
        Self { scenario, ..Self::default() }
    }

    fn allows(&self, kind: FaultKind) -> bool {
        self.scenario.allows(kind) && self.faults.contains(&kind)
    }
}

/// Of a hundred default seeds so many are drawn as another scenario. Swarm alone seldom leaves a run calm enough for the oracles of
/// hints and availability, or keeps voters and chains busy: a core that noted no hint at all lived through a thousand seeds.
const MIXED_IN: [(Scenario, u64); 5] = [
    (Scenario::Hints, 4),
    (Scenario::CutOff, 5),
    (Scenario::Elections, 2),
    (Scenario::Chains, 3),
    (Scenario::ReplaceHome, 2),
];

/// The plan of a seed.
pub fn draw(seed: u64, options: &DrawOptions) -> Plan {
    let scenario = if options.scenario == Scenario::Default { mixed(seed, options) } else { options.scenario };
    let plan = draw_of(seed, &DrawOptions { scenario, ..options.clone() });
    Plan { scenario: options.scenario.name().to_owned(), ..plan }
}

/// As which scenario a default seed is drawn. One in twenty has one true clock for all nodes, so that what clocks promise across
/// nodes is demanded too.
fn mixed(seed: u64, options: &DrawOptions) -> Scenario {
    let mut stream = Stream::new(seed, Purpose::Mix, 0);
    if stream.one_in(20) {
        return Scenario::OneClock;
    }
    // The others need their own faults, and clusters of their own size.
    let is_free =
        options.nodes.is_none() && options.ops.is_none() && FaultKind::ALL.iter().all(|kind| options.allows(*kind));
    let mut shares = MIXED_IN.into_iter().flat_map(|(scenario, share)| (0..share).map(move |_| scenario));
    shares.nth(stream.below(100) as usize).filter(|_| is_free).unwrap_or(Scenario::Default)
}

fn draw_of(seed: u64, options: &DrawOptions) -> Plan {
    let mut stream = Stream::new(seed, Purpose::Shape, 0);
    let mut drawn = topology::draw(seed, options, &mut stream);
    service::draw(options, &mut drawn, &mut Stream::new(seed, Purpose::Service, 0));
    let ops = workload::draw(options, &drawn, &mut Stream::new(seed, Purpose::Ops, 0));
    let mut plan = Plan {
        scenario: options.scenario.name().to_owned(),
        shape: drawn.shape.clone(),
        ops,
        faults: Vec::new(),
        directives: Vec::new(),
    };
    let cuts = match options.scenario {
        Scenario::Hints => hints::gather(&mut plan, &mut Stream::new(seed, Purpose::Hints, 1)),
        _ => Vec::new(),
    };
    let together = &mut Stream::new(seed, Purpose::Together, 0);
    compound_faults::draw_lengths(&mut plan, together);
    siblings::draw(options, &mut plan, &mut Stream::new(seed, Purpose::Siblings, 0));
    hints::draw(options, &mut plan, &mut Stream::new(seed, Purpose::Hints, 0));
    ttl::draw(options, &mut plan, &mut Stream::new(seed, Purpose::Ends, 0));
    regions::draw(options, &mut plan, &mut Stream::new(seed, Purpose::Regions, 0));
    sessions::draw(&mut plan, &mut Stream::new(seed, Purpose::Sessions, 0));
    contention::draw(options, &drawn, &mut plan, together);
    faults::draw(options, &drawn, &mut plan, &mut Stream::new(seed, Purpose::Faults, 0));
    compound_faults::draw_chain(options, &mut plan, together);
    compound_faults::draw_rotten_end(options, &mut plan, together);
    hints::cut(&mut plan, cuts);
    hints::fill_disks(options, &mut plan, &mut Stream::new(seed, Purpose::Hints, 2));
    load::draw(&mut plan, &mut Stream::new(seed, Purpose::Load, 0));
    split::draw(options, &mut plan, &mut Stream::new(seed, Purpose::CutOff, 0));
    gossip::draw(options, &mut plan, &mut Stream::new(seed, Purpose::Gossip, 0));
    divergent_logs::draw(options, &mut plan, &mut Stream::new(seed, Purpose::Rivals, 0));
    chains::draw(options, &mut plan, &mut Stream::new(seed, Purpose::Chains, 0));
    large_counters::draw(options, &mut plan, &mut Stream::new(seed, Purpose::Aged, 0));
    clock_ahead::draw(options, &mut plan, &mut Stream::new(seed, Purpose::Aged, 1));
    service::attend(options, &drawn, &mut plan, &mut Stream::new(seed, Purpose::Service, 1));
    plan
}

/// Operations have other times now: they are sorted and numbered by those.
fn put_in_order(plan: &mut Plan) {
    plan.ops.sort_by_key(|op| (op.at, op.op));
    plan.ops.iter_mut().enumerate().for_each(|(number, op)| op.op = number as u32 + 1);
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_traces::{Expect, Origin, PlanTrace, VerdictWord};

    #[test]
    fn a_seed_always_draws_the_same_plan_and_files_keep_it() {
        for scenario in Scenario::ALL {
            for seed in 0..40 {
                let options = DrawOptions::of(scenario);
                let plan = draw(seed, &options);
                assert_eq!(plan, draw(seed, &options));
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
    fn every_kind_of_fault_is_drawn_often() {
        let mut audit = crate::Audit::default();
        let mut seeds_with = [0; FaultKind::ALL.len()];
        for seed in 0..1_000 {
            let plan = draw(seed, &DrawOptions::default());
            let own = crate::Audit::of(&plan);
            own.kinds().for_each(|(kind, count)| seeds_with[kind as usize] += usize::from(count.planned > 0));
            audit.add(&own);
        }
        for (kind, _) in audit.kinds() {
            let is_rare = matches!(kind, FaultKind::Lying | FaultKind::Misdirect);
            let least = if is_rare { 5 } else { 40 };
            assert!(seeds_with[kind as usize] >= least, "{}: {}", kind.name(), seeds_with[kind as usize]);
        }
    }

    #[test]
    fn every_peculiarity_of_load_is_drawn_in_one_seed_of_twenty() {
        use quorate_core::cluster::placement::{SLOTS, slot};
        use quorate_traces::{Do, Op};
        use std::collections::BTreeMap;
        let mut seeds_with: BTreeMap<&str, u32> = BTreeMap::new();
        for seed in 0..1_000 {
            let plan = draw(seed, &DrawOptions::default());
            let width = SLOTS / plan.shape.cluster.partitions;
            let values: Vec<&[u8]> = plan.ops.iter().filter_map(|op| Some(&op.value.as_ref()?.0[..])).collect();
            let of_key = |op: &Op| plan.ops.iter().filter(|other| other.key == op.key).count();
            let border = |op: &Op| [0, width - 1].contains(&(slot(&op.key.0) % width)) && of_key(op) > 1;
            let repeated = values.iter().enumerate().any(|(at, value)| values[..at].contains(value));
            let writes_with = |op: &Op, other: &Op| other.what != Do::Get && (other.at, &other.key) == (op.at, &op.key);
            let writers_beside = |op: &Op| plan.ops.iter().filter(|other| writes_with(op, other)).count();
            for (what, holds) in [
                ("one hot key", plan.ops.iter().any(|op| 2 * of_key(op) > plan.ops.len())),
                ("repeated values", repeated),
                ("empty value", values.contains(&&b""[..])),
                ("1 MiB", values.iter().any(|value| value.len() == 1 << 20)),
                ("too large", values.iter().any(|value| value.len() > plan.shape.patience.value_bytes_max as usize)),
                ("longest key", plan.ops.iter().any(|op| op.key.0.len() == quorate_core::types::id::Key::BYTES_MAX)),
                ("shortest key", plan.ops.iter().any(|op| op.key.0.len() == 1)),
                ("key on a border", plan.ops.iter().any(border)),
                ("deletes", plan.ops.iter().any(|op| op.what == Do::Delete)),
                ("contexts", plan.ops.iter().any(|op| op.context)),
                ("forged versions", plan.ops.iter().any(|op| op.forged.is_some())),
                ("abandoned", plan.ops.iter().any(|op| op.gone.is_some())),
                ("retries", plan.ops.iter().any(|op| op.retry.is_some())),
                ("values that end", plan.ops.iter().any(|op| op.what == Do::Put && op.lasts.is_some())),
                ("a crowd", plan.ops.iter().any(|op| writers_beside(op) >= 3)),
                ("another end", plan.ops.iter().any(|op| op.what == Do::Expire)),
            ] {
                *seeds_with.entry(what).or_default() += u32::from(holds);
            }
        }
        for (what, seeds) in seeds_with {
            // A key of one byte needs a keyspace without prefix, which leaves no name to the others.
            let least = match what {
                "shortest key" => 1,
                "1 MiB" => 30,
                _ => 50,
            };
            assert!(seeds >= least, "{what}: {seeds} of 1,000");
        }
    }

    #[test]
    fn a_kind_that_is_switched_off_is_never_drawn() {
        let faults = FaultKind::ALL.iter().copied().filter(|kind| *kind != FaultKind::Crash).collect();
        let options = DrawOptions { faults, ..DrawOptions::default() };
        for seed in 0..300 {
            let plan = draw(seed, &options);
            assert!(plan.faults.iter().all(|record| record.fault.kind() != FaultKind::Crash));
            assert!(draw(seed, &DrawOptions::of(Scenario::Quiet)).faults.is_empty());
        }
    }
}
