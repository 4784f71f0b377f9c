//! Per-node lease and election timeouts, for plans with [`Timeouts::LEASE_PER_NODE`].
//!
//! Each process start generates its own values, so a node may disagree with its peers and with its own previous run.
//! Most get the same pair, because leases are granted only between nodes that agree.

use crate::rng::{Purpose, Stream};
use quorate_core::types::config::Config;
use quorate_core::types::time::Duration;
use quorate_traces::{Shape, Timeouts};

/// Lease lengths, in sixths of the plan's election timeout.
const LEASE_SIXTHS: [u64; 4] = [1, 5, 20, 60];
/// The largest factor on the plan's election timeout.
const ELECTIONS_MAX: u64 = 3;

/// Returns the shortest lease that any node of the plan may use, in microseconds, or 0 if leases are off.
pub(crate) fn shortest_lease(timeout: &Timeouts) -> u64 {
    match timeout.lease {
        Timeouts::LEASE_PER_NODE => timeout.election.saturating_mul(LEASE_SIXTHS[0]) / 6,
        lease => lease,
    }
}

/// Returns the longest election timeout that a process of this run may have.
pub(crate) fn longest_election(timeout: &Timeouts) -> u64 {
    if timeout.lease == Timeouts::LEASE_PER_NODE { ELECTIONS_MAX * timeout.election } else { timeout.election }
}

/// Generates the configuration of the process that starts on machine `node` after `generation` earlier starts.
pub(crate) fn generate(shape: &Shape, shared: &Config, node: usize, generation: u32) -> Config {
    if shape.timeouts.lease != Timeouts::LEASE_PER_NODE {
        return shared.clone();
    }
    let common = &mut Stream::new(shape.seed, Purpose::NodeSettings, 0);
    let (mut lease_sixths, mut elections) = (common.pick(&LEASE_SIXTHS), common.pick(&[1, 1, ELECTIONS_MAX]));
    let own = &mut Stream::new(shape.seed, Purpose::NodeSettings, (node as u64 + 1) << 32 | u64::from(generation));
    match own.below(12) {
        0 => lease_sixths = 0,
        1 | 2 => lease_sixths = own.pick(&LEASE_SIXTHS),
        3 => elections = own.pick(&[1, 2, ELECTIONS_MAX]),
        _ => {}
    }
    let scaled =
        |sixths: u64| Duration::from_micros(shape.timeouts.election * sixths / 6).min(Config::REQUEST_TIMEOUT_LIMIT);
    Config { lease: scaled(lease_sixths), election_timeout: scaled(6 * elections), ..shared.clone() }
}
