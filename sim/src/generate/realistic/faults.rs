//! Generates one long fault, and the shorter ones that happen inside it.

use super::{MS, SECOND, Theme};
use crate::generate::Scenario;
use crate::generate::outages::HUNG_DISK_LATENCY;
use crate::layout::Layout;
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::{Cluster, CrashPoint, DiskFate, Fault, FaultRecord, KeyspacePlan, Plan, RealisticPlan};

/// The start of the long fault. The cluster has been bootstrapped by then, and has some data.
pub(super) const START: u64 = 8 * SECOND;
/// The time at which disks fill up. No timer is due then, so a write can be the first to find out.
pub(super) const FULL_AT: u64 = START + 37 * MS;

/// The nodes that the faults of a run strike.
struct Subjects {
    all: Vec<NodeId>,
    /// The subject of the long fault, and its region.
    one: NodeId,
    region: u32,
    /// The nodes that the long fault stops.
    down: Vec<NodeId>,
    /// The subject of the shorter faults, and the running members of its region.
    target: NodeId,
    neighbours: Vec<NodeId>,
}

impl Subjects {
    fn choose(theme: Theme, cluster: &Cluster, layout: &Layout, rng: &mut Stream) -> Self {
        let all: Vec<NodeId> = (1..=cluster.nodes).map(NodeId).collect();
        let region_of = |node: NodeId| layout.region(node.0 - 1);
        let (one, other) = (rng.pick(&all), rng.pick(&all));
        let one = if theme == Theme::Pair { NodeId(cluster.nodes) } else { one };
        let select = |keep: &dyn Fn(NodeId) -> bool| all.iter().copied().filter(|&node| keep(node)).collect::<Vec<_>>();
        let down = match theme {
            Theme::RegionDown => select(&|node| region_of(node) == region_of(one)),
            Theme::DeadNode | Theme::Pair => vec![one],
            Theme::LoneSurvivor => select(&|node| node != one),
            _ => Vec::new(),
        };
        let target = match theme {
            Theme::LoneSurvivor => one,
            Theme::CutNeighbours => {
                select(&|node| node != one && region_of(node) == region_of(one)).pop().unwrap_or(other)
            }
            _ if down.contains(&other) || theme == Theme::CutDelegate && other == one => {
                NodeId(one.0 % cluster.nodes + 1)
            }
            _ => other,
        };
        let neighbours = select(&|node| region_of(node) == region_of(target) && !down.contains(&node));
        Self { all, one, region: region_of(one), down, target, neighbours }
    }
}

/// A fault inside the long one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Incident {
    Restart,
    RegionPowerLoss,
    /// The time service of a region steps all its clocks.
    RegionClockStep,
    LostDisk,
    OldDisk,
    /// An old disk starts while the only member of its region that has seen its later state is down.
    OldDiskWithoutWitness,
    SlowDisk,
    BadDisk,
    Pause,
}

const INCIDENTS: [Incident; 12] = [
    Incident::BadDisk,
    Incident::Pause,
    Incident::Restart,
    Incident::Restart,
    Incident::RegionPowerLoss,
    Incident::RegionClockStep,
    Incident::RegionClockStep,
    Incident::LostDisk,
    Incident::LostDisk,
    Incident::OldDisk,
    Incident::OldDiskWithoutWitness,
    Incident::SlowDisk,
];

/// Adds the faults and sets the time at which they heal. Returns the nodes that most clients should use.
pub(super) fn generate(theme: Theme, settings: RealisticPlan, plan: &mut Plan, rng: &mut Stream) -> Vec<NodeId> {
    let cluster = plan.shape.cluster.clone();
    let layout = Layout::of(plan);
    let subjects = Subjects::choose(theme, &cluster, &layout, rng);
    let Subjects { one, target, ref neighbours, .. } = subjects;
    let mut incidents = choose_incidents(theme, rng);
    // Only a minority of each replica set may lose its disk.
    let loses_disk = |incident: &Incident| {
        matches!(incident, Incident::LostDisk | Incident::OldDisk | Incident::OldDiskWithoutWitness)
    };
    // An operator's own cluster may allow chains of one.
    let has_minimum = plan.scenario == Scenario::Realistic.name() || plan.chain_members_min > Some(1);
    let survives =
        |keyspace: &KeyspacePlan| survives_lost_disk(keyspace) && (keyspace.mode != Mode::Chain || has_minimum);
    incidents.retain(|incident| cluster.keyspaces.iter().any(survives) || !loses_disk(incident));
    if incidents.iter().any(loses_disk) {
        plan.shape.cluster.keyspaces.retain(survives);
    }
    let mut at = START + if incidents.is_empty() { 0 } else { rng.between(SECOND, 9 * SECOND) };
    for &incident in &incidents {
        let pause = SECOND
            * match incident {
                Incident::LostDisk => rng.pick(&[10, 30]),
                Incident::OldDiskWithoutWitness => 14,
                _ => rng.pick(&[2, 10, 14, 20]),
            };
        let node = if incident == Incident::Restart && !neighbours.is_empty() { rng.pick(neighbours) } else { target };
        plan.faults.extend(incident_faults(incident, (node, neighbours), (at, at + pause), rng));
        at += pause;
    }
    let until = (at + 3 * SECOND).max(START + seconds(theme, settings, !incidents.is_empty()) * SECOND);
    let long_faults = long_faults(theme, &subjects, until, rng);
    // In some runs the faults end long before the run heals, so that the recovery has deadlines too.
    let has_recovery = !long_faults.is_empty() && (theme == Theme::Backlog || rng.one_in(3));
    plan.shape.phases.heal_at = until + if has_recovery { rng.pick(&[12, 20, 20]) * SECOND } else { 0 };
    if theme == Theme::LargeCluster {
        plan.shape.phases.heal_at = until + 3 * SECOND;
    }
    let is_spare = cluster.nodes / cluster.regions >= 5 && !layout.is_listed();
    if let (Theme::FullDisks, true, Some(service)) = (theme, is_spare, &mut plan.shape.service) {
        (service.at, service.leaves) = (START + 4 * SECOND, one.0);
    }
    plan.faults.extend(later_faults(theme, &subjects, rng));
    let at = if theme == Theme::FullDisks { FULL_AT } else { START };
    plan.faults.extend(long_faults.into_iter().map(|fault| FaultRecord { at, fault }));
    plan.faults.sort_by_key(|record| record.at);
    match theme {
        Theme::CutLink | Theme::CutNeighbours | Theme::CutDelegate => vec![one, target],
        Theme::Backlog => vec![one],
        _ if neighbours.is_empty() => subjects.all,
        _ => subjects.neighbours,
    }
}

/// Returns whether a lost disk is a minority of the replicas.
pub(super) fn survives_lost_disk(keyspace: &KeyspacePlan) -> bool {
    keyspace.n >= 3
}

/// Returns the shortest duration of the long fault.
fn seconds(theme: Theme, settings: RealisticPlan, has_incidents: bool) -> u64 {
    match theme {
        Theme::DeadNode if settings.down_after > 0 => 70,
        Theme::DeadNode if !has_incidents => 50,
        Theme::Transfer => 40,
        Theme::RegionCut | Theme::RegionDown if !has_incidents => 36,
        Theme::FullDisks => 32,
        Theme::Growth | Theme::CutLink | Theme::BadDisk | Theme::SlowDisks => 22,
        Theme::CutDelegate | Theme::Pair => 19,
        Theme::Quiet | Theme::Flapping | Theme::Reordering => 16,
        Theme::CutNeighbours | Theme::LargeCluster => 5,
        _ => 12,
    }
}

fn long_faults(theme: Theme, subjects: &Subjects, until: u64, rng: &mut Stream) -> Vec<Fault> {
    let Subjects { ref all, one, region, ref down, target, ref neighbours } = *subjects;
    match theme {
        Theme::Quiet | Theme::Growth | Theme::Transfer | Theme::Flapping | Theme::Restore | Theme::DomainDown => {
            Vec::new()
        }
        Theme::Overflow => Vec::new(),
        Theme::RegionCut | Theme::Backlog => vec![Fault::RegionCut { region, until }],
        Theme::DeadNode if rng.one_in(4) => vec![Fault::Pause { n: one, until }],
        Theme::RegionDown | Theme::DeadNode | Theme::LoneSurvivor | Theme::Pair => {
            down.iter().map(|&n| crash(n, until - START, rng)).collect()
        }
        Theme::CutLink | Theme::CutNeighbours | Theme::CutDelegate if one == target => Vec::new(),
        Theme::CutLink if rng.one_in(3) => vec![Fault::OneWay { from: vec![one], to: vec![target], until }],
        Theme::CutDelegate if all.len() > 2 && rng.one_in(2) => {
            let a = all.iter().copied().filter(|node| ![one, target].contains(node)).collect();
            vec![Fault::Partition { a, b: vec![target], until }]
        }
        Theme::CutLink | Theme::CutNeighbours | Theme::CutDelegate => {
            vec![Fault::Partition { a: vec![one], b: vec![target], until }]
        }
        Theme::LargeCluster => {
            let (a, b) = all.split_at(all.len() / 2);
            vec![Fault::Partition { a: a.into(), b: b.into(), until }]
        }
        Theme::Reordering => vec![crash(one, 4 * SECOND, rng), Fault::SlowDisk { n: one, by: 150 * MS, until }],
        Theme::SlowMember => vec![Fault::SlowDisk { n: one, by: SECOND, until }],
        Theme::BadDisk => vec![bad_disk(one, (START, until), rng)],
        Theme::SlowDisks => {
            let (by, slow) = (slow_sync(rng), if rng.one_in(2) { &neighbours[..] } else { &[target][..] });
            slow.iter().map(|&n| Fault::SlowDisk { n, by, until }).collect()
        }
        Theme::FullDisks => {
            let mut full = all.clone();
            rng.shuffle(&mut full);
            full.truncate(rng.pick(&[1, 1, 2, 2, all.len()]));
            full.into_iter().map(|n| Fault::DiskFull { n, until }).collect()
        }
    }
}

/// Returns the faults that a theme has at fixed times after its start.
fn later_faults(theme: Theme, subjects: &Subjects, rng: &mut Stream) -> Vec<FaultRecord> {
    let Subjects { one, target, ref all, .. } = *subjects;
    match theme {
        Theme::Transfer if all.len() >= 3 => {
            vec![FaultRecord { at: START + 5 * SECOND, fault: Fault::Wipe { n: one, down: 100 * MS } }]
        }
        Theme::CutDelegate => {
            // Long enough to be suspected, or to be declared down.
            let down = rng.pick(&[2, 7]) * SECOND;
            vec![FaultRecord { at: START + 9 * SECOND - down, fault: crash(target, down, rng) }]
        }
        Theme::Flapping => {
            let others: Vec<NodeId> = all.iter().copied().filter(|node| *node != one).collect();
            let cut = |at| FaultRecord {
                at,
                fault: Fault::Partition { a: vec![one], b: others.clone(), until: at + SECOND },
            };
            (0..5).map(|round| cut(START + round * 3 * SECOND)).filter(|_| !others.is_empty()).collect()
        }
        _ => Vec::new(),
    }
}

fn choose_incidents(theme: Theme, rng: &mut Stream) -> Vec<Incident> {
    let count = match theme {
        Theme::Quiet | Theme::Growth | Theme::Backlog | Theme::Pair | Theme::Restore | Theme::DomainDown => 0,
        Theme::FullDisks | Theme::Transfer | Theme::CutNeighbours | Theme::CutDelegate => 0,
        Theme::Flapping | Theme::SlowMember | Theme::LargeCluster | Theme::Reordering => 0,
        Theme::LoneSurvivor => return vec![Incident::Restart],
        Theme::RegionCut => rng.pick(&[0, 1, 1, 1, 2, 2, 3]),
        Theme::RegionDown | Theme::DeadNode => rng.pick(&[0, 0, 1, 2]),
        Theme::CutLink | Theme::SlowDisks | Theme::BadDisk | Theme::Overflow => rng.pick(&[0, 0, 1]),
    };
    let mut incidents = INCIDENTS.to_vec();
    rng.shuffle(&mut incidents);
    incidents.truncate(count);
    incidents
}

fn incident_faults(
    incident: Incident,
    (n, region): (NodeId, &[NodeId]),
    (at, until): (u64, u64),
    rng: &mut Stream,
) -> Vec<FaultRecord> {
    let down = rng.log_uniform(100 * MS, 2 * SECOND);
    let faults = match incident {
        Incident::Restart => vec![crash(n, down, rng)],
        Incident::RegionPowerLoss => region.iter().map(|&n| crash(n, down + rng.below(SECOND), rng)).collect(),
        Incident::RegionClockStep => {
            let size = rng.pick(&[200 * MS, 200 * MS, 5 * SECOND]) as i64;
            let by = if rng.one_in(2) { size } else { -size };
            region.iter().map(|&n| Fault::ClockStep { n, by }).collect()
        }
        Incident::LostDisk => vec![Fault::Wipe { n, down }],
        Incident::OldDisk => {
            // After a power loss, the peers know only what they have on their disks.
            let peers = region.iter().filter(|&&peer| peer != n).take(if rng.one_in(2) { usize::MAX } else { 0 });
            let mut faults: Vec<Fault> = peers.map(|&peer| crash(peer, down, rng)).collect();
            let taken = if rng.one_in(2) { START } else { rng.between(START / 2, at) };
            faults.push(Fault::Restore { n, taken, marked: false, down });
            faults
        }
        Incident::OldDiskWithoutWitness => return old_disk_without_witness((n, region), (at, until), rng),
        Incident::BadDisk => vec![bad_disk(n, (at, until), rng)],
        Incident::Pause => vec![Fault::Pause { n, until: at + 3 * down }],
        Incident::SlowDisk => vec![Fault::SlowDisk { n, by: slow_sync(rng), until }],
    };
    faults.into_iter().map(|fault| FaultRecord { at, fault }).collect()
}

/// All but one peer are down from before the copy is taken until it is restored, and that one from then on.
fn old_disk_without_witness(
    (n, region): (NodeId, &[NodeId]),
    (at, until): (u64, u64),
    rng: &mut Stream,
) -> Vec<FaultRecord> {
    let restored = at + (until - at) / 2;
    let restore = Fault::Restore { n, taken: at + MS, marked: false, down: 100 * MS };
    let peers = region.iter().filter(|&&peer| peer != n).enumerate();
    let crashes = peers.map(|(number, &peer)| FaultRecord {
        at: if number == 0 { restored } else { at },
        fault: crash(peer, (until - at) / 2, rng),
    });
    crashes.chain([FaultRecord { at: restored, fault: restore }]).collect()
}

pub(super) fn crash(n: NodeId, down: u64, rng: &mut Stream) -> Fault {
    Fault::Crash { n, point: CrashPoint::Now, disk: rng.pick(&[DiskFate::AnySubset, DiskFate::KeepUnsynced]), down }
}

pub(super) fn bad_disk(n: NodeId, (at, until): (u64, u64), rng: &mut Stream) -> Fault {
    match rng.below(5) {
        0 => Fault::SyncFails { n, persisted: rng.next_u64(), visible: rng.one_in(2), down: until - at },
        1 => Fault::WriteFails { n, sectors: rng.below(2) as u32, down: until - at },
        2 => Fault::SlowDisk { n, by: rng.pick(&[350, 1_000]) * MS, until },
        _ => Fault::SlowDisk { n, by: HUNG_DISK_LATENCY, until },
    }
}

/// Returns the delay of each write and each sync, so that a batch takes from 100 ms to 2 s.
fn slow_sync(rng: &mut Stream) -> u64 {
    rng.pick(&[50, 150, 350, 1_000]) * MS
}
