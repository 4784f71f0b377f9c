//! Gives most writes a request ID, and makes some of them send a wrong one, or one that is soon evicted.

use super::chains::is_chained;
use crate::rng::Stream;
use quorate_traces::names::Blob;
use quorate_traces::{Level, Op, OpKind, Plan};

const RACES_MAX: usize = 6;

/// Must run before transactions are generated, which depend on whether their operation has an ID.
pub(super) fn generate(plan: &mut Plan, rng: &mut Stream) {
    if !rng.one_in(4) {
        return;
    }
    // Outside chains, an ID does not make a retry through another node safe.
    for op in plan.ops.iter_mut().filter(|op| op.what != OpKind::Get && op.retry.is_none()) {
        op.id |= !rng.one_in(4);
    }
    if rng.one_in(3) {
        plan.chain_clients_max = Some(rng.pick(&[1, 2, 3]));
        return;
    }
    let every = rng.pick(&[2, 3, 5]);
    plan.wrong_ids_every = Some(every);
    if rng.one_in(2) {
        race_for_ids(plan, every);
    }
}

/// Makes some chain writes reuse the ID of a compare-and-set while the head reads that one's key.
fn race_for_ids(plan: &mut Plan, every: u32) {
    let is_racing = |[first, second]: &&mut [Op; 2]| {
        second.op.is_multiple_of(every) && first.client != second.client && is_chained(first) && is_chained(second)
    };
    let pairs = plan.ops.as_chunks_mut().0.iter_mut().filter(is_racing);
    for [first, second] in pairs.take(RACES_MAX) {
        (second.at, second.via) = (first.at, first.via);
        for (op, what) in [(first, OpKind::Swap), (second, OpKind::Put)] {
            (op.what, op.id, op.level) = (what, true, Level::Keyspace);
            (op.key, op.value) = (Blob::text(&format!("cas/{{race}}{}", op.op)), Some(Blob::text("1")));
        }
    }
}
