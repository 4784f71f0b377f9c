//! Generates contention: many clients write one key in the same microsecond, each with a different kind of write.
//!
//! Ordinary swarm runs have few keys, so writers often overlap, but only by chance: each client waits for its previous
//! operation, and its latency to a node varies. The mutation-testing documentation measures what exact contention adds.

use super::topology::GeneratedShape;
use super::{GenerateOptions, sort_and_renumber_ops, ttl};
use crate::rng::Stream;
use quorate_traces::names::Blob;
use quorate_traces::{ClockPlan, Latency, Op, OpKind, Plan, Ttl};

const MS: u64 = 1_000;
const SECOND: u64 = 1_000_000;

/// Must run after keys have their modes and before faults are aimed at operation times.
pub(super) fn generate(options: &GenerateOptions, generated: &GeneratedShape, plan: &mut Plan, rng: &mut Stream) {
    if !rng.one_in(8) || plan.ops.is_empty() {
        return;
    }
    // Requests that are sent together must arrive together and be admitted.
    plan.shape.net.client_latency = Latency::Uniform { min: 1, max: 1 };
    plan.shape.timeouts.in_flight_max = 16_384;
    if rng.one_in(2) {
        plan.shape.clocks.fill(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    }
    for _ in 0..rng.between(1, 3) {
        add_burst(options, generated, plan, rng);
    }
    sort_and_renumber_ops(plan);
}

/// Turns the operations after a randomly chosen one into a burst, so that the plan's operation count is unchanged.
fn add_burst(options: &GenerateOptions, generated: &GeneratedShape, plan: &mut Plan, rng: &mut Stream) {
    let first = rng.below(plan.ops.len() as u64) as usize;
    let template = Op { gone: None, retry: None, id: false, forged: None, ..plan.ops[first].clone() };
    let may_expire = ttl::allows_ttl(options) && ttl::may_expire(&plan.shape.cluster.keyspaces, &template);
    let mut write_kinds = write_kinds(may_expire, rng);
    // Writes through one node share a WAL batch. Writes through several get equal timestamps if the clocks agree.
    let is_one_node = rng.one_in(2);
    let burst_at = template.at + 8 * generated.step;
    let clients = plan.ops.iter().map(|op| op.client + 1).max().unwrap_or(0)..;
    let size = rng.between(3, 12) as usize;
    for ([read, write], client) in plan.ops[first..].as_chunks_mut().0.iter_mut().take(size).zip(clients) {
        write_kinds.rotate_left(1);
        let (what, ttl) = write_kinds[0];
        let via = if is_one_node { template.via } else { write.via };
        let own = Op { client, via, value: None, lasts: None, context: false, ..template.clone() };
        let value = (what == OpKind::Put).then(|| Blob::text(&format!("w{client}")));
        let context = what != OpKind::Expire && rng.one_in(2);
        *read = Op { op: read.op, what: OpKind::Get, ..own.clone() };
        *write = Op { op: write.op, at: burst_at, what, value, lasts: ttl, context, ..own };
    }
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(burst_at);
}

/// Returns the kinds of write, each once or twice, in random order. For chain keys, some puts later become
/// compare-and-sets.
fn write_kinds(may_expire: bool, rng: &mut Stream) -> Vec<(OpKind, Option<Ttl>)> {
    let mut write_kinds = vec![(OpKind::Put, None), (OpKind::Put, None), (OpKind::Delete, None)];
    if may_expire {
        let mut random_ttl = || Some(Ttl::For(rng.log_uniform(MS, 100 * SECOND)));
        write_kinds.extend([(OpKind::Put, random_ttl()), (OpKind::Put, Some(Ttl::AsBefore))]);
        write_kinds.extend([(OpKind::Expire, random_ttl()), (OpKind::Expire, random_ttl()), (OpKind::Expire, None)]);
    }
    rng.shuffle(&mut write_kinds);
    write_kinds
}
