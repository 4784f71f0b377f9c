//! Generates contention: many clients write one key in the same microsecond, each with a different kind of write.
//!
//! Ordinary swarm runs have few keys, so writers often overlap, but only by chance: each client waits for its previous
//! operation, and its latency to a node varies. The mutation-testing documentation measures what exact contention adds.

use super::topology::Drawn;
use super::{DrawOptions, put_in_order, ttl};
use crate::rng::Stream;
use quorate_traces::names::Blob;
use quorate_traces::{ClockPlan, Do, Lasts, Latency, Op, Plan};

const MS: u64 = 1_000;
const SECOND: u64 = 1_000_000;

/// Must run after keys have their modes and before faults are aimed at operation times.
pub(super) fn draw(options: &DrawOptions, drawn: &Drawn, plan: &mut Plan, stream: &mut Stream) {
    if !stream.one_in(8) || plan.ops.is_empty() {
        return;
    }
    // Requests that are sent together must arrive together and be admitted.
    plan.shape.net.client_latency = Latency::Uniform { min: 1, max: 1 };
    plan.shape.patience.in_flight_max = 16_384;
    if stream.one_in(2) {
        plan.shape.clocks.fill(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    }
    for _ in 0..stream.between(1, 3) {
        gather(options, drawn, plan, stream);
    }
    put_in_order(plan);
}

/// Turns the operations after a randomly chosen one into a burst, so that the plan's operation count is unchanged.
fn gather(options: &DrawOptions, drawn: &Drawn, plan: &mut Plan, stream: &mut Stream) {
    let first = stream.below(plan.ops.len() as u64) as usize;
    let like = Op { gone: None, retry: None, id: false, forged: None, ..plan.ops[first].clone() };
    let may_end = ttl::are_allowed(options) && ttl::may_end(&plan.shape.cluster.keyspaces, &like);
    let mut kinds = kinds(may_end, stream);
    // Writes through one node share a WAL batch. Writes through several get equal timestamps if the clocks agree.
    let is_one_node = stream.one_in(2);
    let moment = like.at + 8 * drawn.step;
    let clients = plan.ops.iter().map(|op| op.client + 1).max().unwrap_or(0)..;
    let size = stream.between(3, 12) as usize;
    for (pair, client) in plan.ops[first..].chunks_exact_mut(2).take(size).zip(clients) {
        let [read, write] = pair else { unreachable!("the chunks have two elements") };
        kinds.rotate_left(1);
        let (what, lasts) = kinds[0];
        let via = if is_one_node { like.via } else { write.via };
        let own = Op { client, via, value: None, lasts: None, context: false, ..like.clone() };
        let value = (what == Do::Put).then(|| Blob::text(&format!("w{client}")));
        let context = what != Do::Expire && stream.one_in(2);
        *read = Op { op: read.op, what: Do::Get, ..own.clone() };
        *write = Op { op: write.op, at: moment, what, value, lasts, context, ..own };
    }
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(moment);
}

/// Returns the kinds of write, each once or twice, in random order. For chain keys, some puts later become
/// compare-and-sets.
fn kinds(may_end: bool, stream: &mut Stream) -> Vec<(Do, Option<Lasts>)> {
    let mut kinds = vec![(Do::Put, None), (Do::Put, None), (Do::Delete, None)];
    if may_end {
        let mut span = || Some(Lasts::For(stream.decades(MS, 100 * SECOND)));
        kinds.extend([(Do::Put, span()), (Do::Put, Some(Lasts::AsBefore))]);
        kinds.extend([(Do::Expire, span()), (Do::Expire, span()), (Do::Expire, None)]);
    }
    stream.shuffle(&mut kinds);
    kinds
}
