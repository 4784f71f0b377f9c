//! Lowers fixed limits, so that a run of a few dozen operations reaches second chunks, full tables and evictions.

use crate::rng::{Purpose, Stream};
use quorate_core::types::limits::Limit;
use quorate_core::types::scaling::FixedLimit;
use quorate_traces::{LastReads, Plan, Scheduler};
use xxhash_rust::xxh3::xxh3_64;

/// Returns the limits of a table that a seed lowers, with their values. Two seeds in five lower none.
///
/// One lowered limit can hide another, so most of the other seeds lower only some. Each limit has a random stream of its
/// own, and a new limit therefore leaves the others as they were.
pub fn choose_limits<L: FixedLimit>(seed: u64) -> Vec<(L, usize)> {
    let percent = lowered_percent(seed);
    let choose = |limit: &L| {
        let rng = &mut Stream::new(seed, Purpose::Limits, xxh3_64(limit.name().as_bytes()) >> 32);
        (rng.below(100) < percent).then(|| (*limit, rng.pick(limit.lowered_values())))
    };
    L::ALL.iter().filter_map(choose).collect()
}

/// Returns whether a seed should put its keys in one partition, so that the lowered limits split them.
pub(super) fn wants_packed_keys(seed: u64) -> bool {
    lowered_percent(seed) > 0 && Stream::new(seed, Purpose::Limits, 1).one_in(5)
}

fn lowered_percent(seed: u64) -> u64 {
    Stream::new(seed, Purpose::Limits, 0).pick(&[0, 0, 30, 60, 95])
}

/// Adds a step for each limit that the seed lowers.
pub(super) fn generate(plan: &mut Plan) {
    let is_realistic = plan.realistic.is_some();
    let is_ordered = plan.shape.net.fifo && plan.shape.scheduler == Scheduler::Latency;
    let is_wanted = |(limit, _): &(Limit, usize)| match limit {
        // `Plan::chain_clients_max` lowers it, together with a workload that has enough clients.
        Limit::ChainClients => false,
        // Without this buffer, a network that always reorders lets about three updates through per resend.
        Limit::OutOfOrderBytes => is_ordered,
        // Such a run ends with reads that must repair every replica.
        Limit::ReadRepairBytes if plan.shape.phases.last_reads == LastReads::OneNode => false,
        // The deadlines of a realistic run hold at the server's pace. Only such a run has the traffic for these limits.
        Limit::DiffLists | Limit::FanoutRecords | Limit::PausedRequests => true,
        _ => !is_realistic,
    };
    for (limit, value) in choose_limits(plan.shape.seed).into_iter().filter(is_wanted) {
        plan.limits.push((limit.name().to_owned(), value as u32));
    }
}
