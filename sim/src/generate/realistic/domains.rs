//! Generates the zones and hosts of each region, and the outage of one of them. A host is a rack, as in the files that
//! `quorate config new` writes.
//!
//! The outage lasts until voters are replaced, and replicas too if `down_after` is set or a member leaves. The run then
//! goes on beyond the deadlines for restoring the spread, and may lose a second domain.

use super::SECOND;
use super::faults::{START, crash};
use crate::layout::Layout;
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_traces::{Fault, FaultRecord, LayoutPlan, MemberPlan, Plan};

/// Puts the machines into zones and hosts of uneven sizes. Each stays in its region.
pub(crate) fn add_layout(plan: &mut Plan, rng: &mut Stream) {
    let cluster = &plan.shape.cluster;
    let (zones, hosts) = rng.pick(&[(1, 3), (2, 2), (3, 1), (3, 2), (3, 2)]);
    let member = |node: u32| {
        // The first machines of a region take turns, so that most regions have three domains.
        let position = u64::from(node / cluster.regions);
        let place = if position < 3 { position } else { rng.below(zones * hosts) };
        MemberPlan {
            name: NodeId(node + 1).to_string(),
            region: node % cluster.regions,
            zone: format!("z{}", place % zones),
            rack: format!("h{}", place / zones),
        }
    };
    let members = (0..cluster.machines()).map(member).collect();
    let regions = (0..cluster.regions).map(|region| region.to_string()).collect();
    plan.layout = Some(LayoutPlan { regions, members, penalties: Vec::new() });
}

/// Adds the layout and the faults, and sets the time at which they heal. Returns the nodes that the first outage spares.
pub(super) fn generate(plan: &mut Plan, rng: &mut Stream) -> Vec<NodeId> {
    add_layout(plan, rng);
    let cluster = plan.shape.cluster.clone();
    let layout = Layout::of(plan);
    let all: Vec<NodeId> = (1..=cluster.nodes).map(NodeId).collect();
    let split = |level: usize, one: NodeId| -> (Vec<NodeId>, Vec<NodeId>) {
        let domain = |node: NodeId| layout.domains(node.0 as usize - 1)[level];
        all.iter().partition(|node| domain(**node) == domain(one))
    };
    // A domain with half of the members stops the log, so a smaller one within it fails instead.
    let choose = |widest: usize, rng: &mut Stream| {
        let one = rng.pick(&all);
        let minority = (widest..2).map(|level| split(level, one)).find(|(inside, rest)| inside.len() < rest.len());
        minority.unwrap_or_else(|| split(2, one))
    };

    // Of the voters n1 to n5, the third is alone in its region. It has no successor, which must not hold up a later one.
    let has_second_voter = cluster.regions > 2 && cluster.nodes > 5 && !rng.one_in(3);
    let (inside, rest) = if has_second_voter { split(0, NodeId(3)) } else { choose(rng.pick(&[0, 1, 2]), rng) };
    let until = START + if has_second_voter { 50 } else { 36 } * SECOND;
    plan.faults.extend(outage((&inside, &rest), (START, until), rng));
    if has_second_voter {
        plan.faults.push(FaultRecord { at: START, fault: crash(rng.pick(&all[3..5]), until - START, rng) });
    } else if let Some(service) = &mut plan.shape.service
        && cluster.regions == 1
        && rest.len() > 3
        && rng.one_in(3)
    {
        (service.at, service.leaves) = (START + 8 * SECOND, rng.pick(&rest).0);
    }

    let restored_at = until + if cluster.regions > 1 { 28 } else { 20 } * SECOND;
    plan.shape.phases.heal_at = restored_at;
    if rng.one_in(3) {
        let (inside, rest) = choose(1, rng);
        plan.shape.phases.heal_at += 20 * SECOND;
        plan.faults.extend(outage((&inside, &rest), (restored_at, plan.shape.phases.heal_at), rng));
    }
    if rest.is_empty() { all } else { rest }
}

/// Returns the faults with which a domain loses its network or its power.
fn outage((inside, rest): (&[NodeId], &[NodeId]), (at, until): (u64, u64), rng: &mut Stream) -> Vec<FaultRecord> {
    if !rest.is_empty() && rng.one_in(3) {
        return vec![FaultRecord { at, fault: Fault::Partition { a: inside.into(), b: rest.into(), until } }];
    }
    inside.iter().map(|&node| FaultRecord { at, fault: crash(node, until - at, rng) }).collect()
}
