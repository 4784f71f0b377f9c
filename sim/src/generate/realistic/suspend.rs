//! Generates machines that are suspended together with their clocks, which the default timeouts must tolerate.
//!
//! Such a machine takes the place of some pauses in every realistic run. A few runs aim chain reads at it.

use super::faults::START;
use super::workload::without_value;
use super::{MS, SECOND, default_cluster_plan, put};
use crate::generate::{GenerateOptions, outages, sort_and_renumber_ops};
use crate::rng::{Purpose, Stream};
use quorate_core::types::config::server_defaults;
use quorate_core::types::id::NodeId;
use quorate_traces::names::Blob;
use quorate_traces::{Fault, FaultKind, FaultRecord, Op, OpKind, Plan};

/// One in this many default seeds aims reads at a suspended machine.
const ONE_IN: u64 = 100;
const ROUNDS: u64 = 3;
const ROUND: u64 = 6 * SECOND;

pub(super) fn has_suspended_reader(seed: u64) -> bool {
    Stream::new(seed, Purpose::Realistic, 34).one_in(ONE_IN)
}

/// Makes half of the pauses stop the clocks too, unless the plan asks for read leases (the exemption `lease-clocks`).
pub(super) fn stop_clocks(options: &GenerateOptions, plan: &mut Plan) {
    let default_lease = server_defaults(plan.shape.cluster.regions > 1).lease;
    if plan.shape.timeouts.lease != default_lease.as_micros() || !options.allows(FaultKind::Suspend) {
        return;
    }

    let rng = &mut Stream::new(plan.shape.seed, Purpose::Realistic, 35);
    for record in &mut plan.faults {
        if let Fault::Pause { n, until } = record.fault
            && rng.one_in(2)
        {
            record.fault = Fault::Suspend { n, until };
        }
    }
}

/// In each round a member serves reads and is suspended. The key is then written, and more reads wait for the member.
pub(super) fn generate(seed: u64, options: &GenerateOptions) -> Plan {
    let rng = &mut Stream::new(seed, Purpose::Realistic, 36);
    let mut plan = default_cluster_plan(seed, options, rng);
    let mut nodes: Vec<NodeId> = (1..=plan.shape.cluster.nodes).map(NodeId).collect();

    for round in 0..ROUNDS {
        rng.shuffle(&mut nodes);
        let (n, at, key) = (nodes[0], START + round * ROUND, format!("cas/k{round}"));
        let until = at + rng.between(2 * SECOND, 3 * SECOND);
        plan.faults.push(FaultRecord { at, fault: Fault::Suspend { n, until } });

        let writes = [at - SECOND, at + 300 * MS];
        plan.ops.extend(writes.map(|at| put(at, nodes[1], &key, Blob::text(&format!("v{at}")))));
        let reads = [at - 100 * MS, at - 20 * MS, until - 200 * MS, until - 100 * MS, until - MS, until + MS];
        plan.ops.extend(reads.map(|at| without_value(OpKind::Get, at, n, &key)));
    }
    plan.shape.phases.heal_at = START + ROUNDS * ROUND;

    plan.ops = (0..).zip(plan.ops).map(|(client, op)| Op { client, ..op }).collect();
    sort_and_renumber_ops(&mut plan);
    outages::add_steps(options, &mut plan);
    plan
}
