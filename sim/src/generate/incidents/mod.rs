//! Generates a series of incidents, most of them on the node that has just recovered from the one before.
//!
//! Independent faults rarely last until the cluster reacts, and almost never meet its recovery. Here the timers are short
//! beside the faults, so members are declared down, `down_after` moves their replicas, and voters are replaced. The next
//! incident then meets the hints, joins and moves that follow the node's return, and the state that the first has left.
//!
//! Each run draws its own kinds of incident, and its mechanisms: `down_after`, zones and hosts, or an operator. It
//! ends with one of the races in races.rs.

mod races;

use super::features::Features;
use super::outages::HUNG_DISK_LATENCY;
use super::topology::GeneratedShape;
use super::{GenerateOptions, operations, realistic, sort_and_renumber_ops};

use crate::rng::Stream;
use quorate_core::io::message::{ChainKind, HintKind, Kind, ReplicaReplyKind};
use quorate_core::types::id::NodeId;
use quorate_traces::{ClockPlan, CrashPoint, DiskFate, Fault, FaultRecord, OperatorAction, OperatorStep, Plan};
use races::Race;

/// With this election timeout, the fixed 30 s after which a voter is replaced are shorter than a long incident.
const LONG_ELECTION: u64 = 2_500_000;
/// The time of the first incident, in election timeouts.
const START_ELECTIONS: u64 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Incident {
    Crash,
    Pause,
    Isolation,
    /// The node sends, but receives nothing.
    InboundCut,
    CutLink,
    RegionCut,
    SlowDisk,
    HungDisk,
    FailedDisk,
    FullDisk,
    LostDisk,
    LeaderCrash,
}

const INCIDENTS: [Incident; 16] = [
    Incident::Crash,
    Incident::Crash,
    Incident::Pause,
    Incident::Isolation,
    Incident::Isolation,
    Incident::InboundCut,
    Incident::CutLink,
    Incident::RegionCut,
    Incident::RegionCut,
    Incident::SlowDisk,
    Incident::SlowDisk,
    Incident::HungDisk,
    Incident::FailedDisk,
    Incident::FullDisk,
    Incident::LostDisk,
    Incident::LeaderCrash,
];

/// The messages whose loss keeps requests and transfers unfinished until an incident meets them.
const COMPLETIONS: [Kind; 4] = [
    Kind::Chain(ChainKind::Answer),
    Kind::ReplicaReply(ReplicaReplyKind::Stored),
    Kind::ReplicaReply(ReplicaReplyKind::Found),
    Kind::Hint(HintKind::Bring),
];

struct Series<'a> {
    plan: &'a mut Plan,
    rng: &'a mut Stream,
    election: u64,
    /// The only node that may lose its disk.
    victim: NodeId,
    race: Race,
    /// The times at which incidents begin and end.
    edges: Vec<u64>,
}

pub(super) fn features(seed: u64, options: &GenerateOptions) -> Features {
    let features = Features::choose(seed, options);
    if Race::of(seed) == Race::WritesMeetFence { features.with_gc() } else { features.enabled() }
}

pub(super) fn shape(seed: u64, options: &GenerateOptions, rng: &mut Stream) -> GeneratedShape {
    let election_min = rng.pick(&[0, LONG_ELECTION]);
    let sizes: &[u32] = match Race::of(seed) {
        // The voters must keep their majority without two of them.
        Race::RebuildMeetsOutage => &[5],
        // In a cluster of an even size, one member can replace a voter.
        _ if election_min > 0 => &[4, 4, 6],
        _ => &[4, 5],
    };
    let mut generated = operations::shape(seed, options, sizes, election_min, rng);

    let shape = &mut generated.shape;
    shape.timeouts.probe = shape.timeouts.election;
    shape.cluster.regions = if Race::of(seed).needs_two_regions() { 2 } else { rng.pick(&[1, 1, 1, 2, 3]) };
    shape.cluster.joins.clear();
    shape.clocks.truncate(shape.cluster.nodes as usize);

    // A node whose clock is far off refuses most writes, which would leave nothing to race.
    if !rng.one_in(8) {
        shape.clocks.fill(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    }

    // A move needs a member that is not a replica.
    shape.cluster.rf = 3;
    shape.cluster.keyspaces.iter_mut().for_each(|keyspace| (keyspace.n, keyspace.r, keyspace.w) = (3, 2, 2));
    generated
}

/// Adds the incidents, and moves the operations close to them.
pub(super) fn generate(plan: &mut Plan, rng: &mut Stream) {
    operations::prepare(plan);
    if !rng.one_in(4) {
        plan.faults.clear();
    }

    let election = plan.shape.timeouts.election;
    let victim = NodeId(rng.between(1, plan.shape.cluster.nodes.into()) as u32);
    let race = Race::of(plan.shape.seed);
    let mut series = Series { plan, rng, election, victim, race, edges: Vec::new() };
    series.add_incidents();
    series.aim_operations();
    series.add_race();
    series.choose_mechanisms();

    sort_and_renumber_ops(plan);
    plan.faults.sort_by_key(|record| record.at);
}

impl Series<'_> {
    fn add_incidents(&mut self) {
        let election = self.election;
        let kinds: Vec<Incident> = (0..self.rng.between(1, 4)).map(|_| self.rng.pick(&INCIDENTS)).collect();
        let mut node = self.victim;
        let mut at = START_ELECTIONS * election;

        for _ in 0..self.rng.between(2, 4) {
            let length = match self.rng.one_in(3) {
                true => self.rng.between(10 * election, 20 * election),
                false => self.rng.log_uniform(election / 2, 6 * election),
            };
            let kind = self.rng.pick(&kinds);
            self.add_incident(kind, node, at, at + length);

            if self.rng.one_in(4) {
                // Another node fails while the first is still away.
                node = self.other_node(node);
                at += self.rng.below(length);
            } else {
                at += length + self.rng.log_uniform(election / 8, 5 * election);
            }
        }

        let end = self.edges.iter().max().expect("a series has incidents") + 3 * election;
        let is_over = |record: &FaultRecord| record.fault.until().unwrap_or(record.at) <= end;
        self.plan.faults.retain(is_over);
        self.plan.shape.phases.heal_at = end;
    }

    fn add_incident(&mut self, kind: Incident, n: NodeId, at: u64, until: u64) {
        self.strike(kind, n, at, until);
        self.edges.extend([at, until]);

        if self.rng.one_in(3) {
            let kind = self.rng.pick(&COMPLETIONS);
            self.lose_messages(kind, at - self.election, at + self.election / 2);
        }
        if self.rng.one_in(3) {
            // A slow disk draws the recovery out.
            self.strike(Incident::SlowDisk, n, until, until + 3 * self.election);
        }
    }

    /// Adds the fault of an incident.
    fn strike(&mut self, kind: Incident, n: NodeId, at: u64, until: u64) {
        let cluster = self.plan.shape.cluster.clone();
        let others = (1..=cluster.nodes).map(NodeId).filter(|other| *other != n).collect();
        let down = until - at;
        let disk = DiskFate::AnySubset;

        let fault = match kind {
            Incident::LostDisk if n == self.victim && !self.race.lowers_redundancy() => Fault::Wipe { n, down },
            Incident::Crash | Incident::LostDisk => Fault::Crash { n, point: CrashPoint::Now, disk, down },
            Incident::Pause => Fault::Pause { n, until },
            Incident::RegionCut if cluster.regions > 1 => {
                Fault::RegionCut { region: (n.0 - 1) % cluster.regions, until }
            }
            Incident::Isolation | Incident::RegionCut => Fault::Partition { a: vec![n], b: others, until },
            Incident::InboundCut => Fault::OneWay { from: others, to: vec![n], until },
            Incident::CutLink => Fault::Partition { a: vec![n], b: vec![self.other_node(n)], until },
            Incident::SlowDisk => Fault::SlowDisk { n, by: self.election / self.rng.pick(&[2, 8]), until },
            Incident::HungDisk => Fault::SlowDisk { n, by: HUNG_DISK_LATENCY, until },
            Incident::FailedDisk => {
                Fault::SyncFails { n, persisted: self.rng.next_u64(), visible: self.rng.one_in(2), down }
            }
            Incident::FullDisk => Fault::DiskFull { n, until },
            Incident::LeaderCrash => Fault::LeaderCrash { is_planned: false, disk, down },
        };
        self.add_fault(at, fault);
    }

    fn aim_operations(&mut self) {
        // With few clients, most would be waiting for a timeout.
        let clients = self.rng.pick(&[4, 16]);
        for op in &mut self.plan.ops {
            let edge = self.rng.pick(&self.edges);
            let offset = self.rng.log_uniform(self.election / 16, 3 * self.election);
            op.at = if self.rng.one_in(3) { edge - offset / 4 } else { edge + offset };
            op.client = self.rng.below(clients) as u32;
        }
    }

    fn choose_mechanisms(&mut self) {
        if !self.rng.one_in(4) {
            let down_after = self.rng.log_uniform(self.election / 2, 4 * self.election);
            self.plan.down_after = Some(down_after);
        }
        if self.rng.one_in(4) {
            // Messages then arrive again after the replicas have changed.
            let until = self.plan.shape.phases.heal_at;
            self.add_fault(self.edges[0], Fault::Replay { per_million: 200_000, within: 12 * self.election, until });
        }

        if !self.plan.operator.is_empty() {
            return;
        }
        if !self.race.needs_repair() && self.rng.one_in(3) {
            return self.add_commands();
        }
        self.plan.shape.service.iter_mut().for_each(|service| service.mends = true);
        if self.rng.one_in(2) {
            realistic::add_layout(self.plan, self.rng);
        }
    }

    /// Drains a member during an incident and soon takes that back, in some runs while rebalancing is paused.
    fn add_commands(&mut self) {
        let at = self.rng.pick(&self.edges);
        let node = if self.rng.one_in(2) { self.victim } else { self.other_node(self.victim) };

        if self.rng.one_in(2) {
            self.add_command(self.edges[0] - 2 * self.election, OperatorAction::Pause);
        }
        let back_at = at + self.rng.between(2 * self.election, 8 * self.election);
        self.add_command(at, OperatorAction::Weight(node, 0));
        self.add_command(back_at, OperatorAction::Weight(node, 100));
    }

    fn add_command(&mut self, at: u64, action: OperatorAction) {
        self.plan.operator.push(OperatorStep::new(at, action));
        self.plan.operator.sort_by_key(|step| step.at);
    }

    fn lose_messages(&mut self, kind: Kind, at: u64, until: u64) {
        self.add_fault(at, Fault::Filter { kind: kind.name().to_owned(), until });
    }

    fn add_fault(&mut self, at: u64, fault: Fault) {
        self.plan.faults.push(FaultRecord { at, fault });
    }

    fn other_node(&mut self, node: NodeId) -> NodeId {
        let nodes = self.plan.shape.cluster.nodes;
        NodeId((node.0 + self.rng.below(u64::from(nodes) - 1) as u32) % nodes + 1)
    }
}
