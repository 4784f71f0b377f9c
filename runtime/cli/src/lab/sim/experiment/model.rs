//! The WARS model of staleness, evaluated by Monte Carlo simulation with an experiment's delays.
//!
//! A write and a read each go to all N replicas, none of which is their coordinator. The write is acknowledged after W
//! replies. The read is fresh if the write had reached one of the first R replicas to respond, when the read arrived there.
//!
//! See Bailis et al., *Probabilistically Bounded Staleness for Practical Partial Quorums* (VLDB 2012), section 4.

use quorate_traces::names::Blob;
use quorate_traces::{KeyspacePlan, Quantiles};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::plan::replicas;
use super::setup::Setup;
use crate::shared::workload::key;

const TRIALS: u32 = 20_000;

/// Returns the percentage of fresh reads from `region`, for each time in `workload.read_after`.
pub(super) fn predict(setup: &Setup, keyspace: &KeyspacePlan, region: u32, seed: u64) -> Vec<f64> {
    let (members, hardware, delays) = (&setup.deployment.layout.members, &setup.hardware, &setup.delays);
    let replicas = replicas(&setup.deployment.placement(), &Blob::text(&key(&keyspace.prefix, 0)));
    let regions: Vec<u32> = replicas.iter().map(|node| members[node.0 as usize - 1].region).collect();
    let one_way = |from: u32, to: u32| {
        let pair = hardware.region_round_trips.iter().find(|&&(a, b, _)| (a, b) == (from.max(to), from.min(to)));
        pair.map_or(hardware.round_trip, |&(.., round_trip)| round_trip) / 2
    };
    let (mut rng, mut fresh) = (ChaCha8Rng::seed_from_u64(seed), vec![0; setup.workload.read_after.len()]);
    for _ in 0..TRIALS {
        let writer = members[rng.random_range(0..members.len() as u32) as usize].region;
        // For each replica, the time of the reply and that of the request's arrival.
        let mut exchange = |from: u32, request: &Quantiles, reply: &Quantiles| -> Vec<(u64, u64)> {
            let mut draw = |quantiles: &Quantiles| quantiles.at(rng.random_range(0..1_000_000));
            let times = |&to: &u32| {
                let arrival = one_way(from, to) + draw(request);
                (arrival + one_way(from, to) + draw(reply), arrival)
            };
            regions.iter().map(times).collect()
        };
        let writes = exchange(writer, &delays.write, &delays.ack);
        let mut reads: Vec<_> = exchange(region, &delays.read, &delays.response).into_iter().zip(&writes).collect();
        let mut acks: Vec<u64> = writes.iter().map(|&(ack, _)| ack).collect();
        acks.sort_unstable();
        reads.sort_by_key(|&((response, _), _)| response);
        for (count, after) in fresh.iter_mut().zip(&setup.workload.read_after) {
            let sent = acks[usize::from(keyspace.w) - 1] + after;
            let mut first = reads.iter().take(keyspace.r.into());
            *count += u32::from(first.any(|((_, arrival), (_, written))| sent + arrival >= *written));
        }
    }
    fresh.into_iter().map(|count| 100.0 * f64::from(count) / f64::from(TRIALS)).collect()
}
