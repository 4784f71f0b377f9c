//! Generates disks that hang, the minimum size of chains, and the outages at the end of a run.

use super::GenerateOptions;
use super::chains::is_permanent_damage;
use crate::rng::{Purpose, Stream};
use quorate_core::types::config::CHAIN_MEMBERS_MIN_DEFAULT;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::{Fault, FaultKind, OutageKind, OutagePlan, Plan};

/// The latency of a slow disk that [`add_hang_step`] turns into a hang.
pub(crate) const HUNG_DISK_LATENCY: u64 = 60_000_000;

const KINDS: [(OutageKind, FaultKind); 3] = [
    (OutageKind::Stop, FaultKind::Crash),
    (OutageKind::FailedDisk, FaultKind::SyncFails),
    (OutageKind::HungDisk, FaultKind::SlowDisk),
];

/// Makes some of the slow disks of a swarm run hang.
pub(super) fn hang_disks(plan: &mut Plan) {
    let rng = &mut Stream::new(plan.shape.seed, Purpose::Outages, 0);
    for record in &mut plan.faults {
        if let Fault::SlowDisk { by, .. } = &mut record.fault
            && rng.one_in(3)
        {
            *by = HUNG_DISK_LATENCY;
        }
    }
}

/// Must run once the plan has all its faults.
pub(super) fn add_hang_step(plan: &mut Plan) {
    if plan.faults.iter().any(|record| matches!(record.fault, Fault::SlowDisk { by: HUNG_DISK_LATENCY.., .. })) {
        plan.disks_hang_from = Some(HUNG_DISK_LATENCY);
    }
}

/// Adds the steps to a plan that is otherwise complete.
pub(super) fn add_steps(options: &GenerateOptions, plan: &mut Plan) {
    add_hang_step(plan);
    if options.scenario.fails_on_purpose() {
        return;
    }
    let rng = &mut Stream::new(plan.shape.seed, Purpose::Outages, 1);
    choose_chain_minimum(plan, rng);

    // An operator would repair the member.
    if !plan.operator.is_empty() {
        return;
    }
    let mut members: Vec<NodeId> = (1..=plan.shape.cluster.machines()).map(NodeId).collect();
    rng.shuffle(&mut members);
    for &n in members.iter().skip(1).take(rng.pick(&[1, 1, 2])) {
        let (kind, fault) = rng.pick(&KINDS);
        plan.outages.extend(options.allows(fault).then_some(OutagePlan { n, kind }));
    }
}

/// Most runs have the default. In some, one or two members ask for less, which must change nothing, and in a few all do.
fn choose_chain_minimum(plan: &mut Plan, rng: &mut Stream) {
    if plan.shape.cluster.keyspaces.iter().all(|keyspace| keyspace.mode != Mode::Chain) {
        return;
    }
    // With a minimum of one, a damaged disk may hold the only copy of a write.
    let has_damage = plan.faults.iter().any(|record| is_permanent_damage(record.fault.kind()));
    let members = if !has_damage && rng.one_in(8) { 1 } else { CHAIN_MEMBERS_MIN_DEFAULT };
    // A user's configuration has its own minimum.
    plan.chain_members_min.get_or_insert(members);

    // Until version 4, each head follows its own setting.
    let is_new = plan.version4_at == Some(0);
    if members > 1 && !has_damage && is_new && rng.one_in(2) {
        let mut nodes: Vec<NodeId> = (1..=plan.shape.cluster.nodes).map(NodeId).collect();
        rng.shuffle(&mut nodes);
        let differing = nodes.into_iter().skip(1).take(rng.pick(&[1, 2]));
        plan.own_chain_minimums.extend(differing.map(|n| (n, 1)));
    }
}
