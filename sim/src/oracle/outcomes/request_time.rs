//! Bounds on the time that a request spends on the network. No oracle may expect a reply sooner.

use crate::layout::Layout;
use quorate_traces::{Latency, NetworkPlan};

/// Returns the longest round trip within a region, and the longest one anywhere, if the latency has a bound.
pub(in crate::oracle) fn longest_round_trips(net: &NetworkPlan, layout: &Layout) -> Option<(u64, u64)> {
    let Latency::Uniform { max, .. } = net.latency else { return None };
    let local = 2 * (max + net.rack_penalty);
    Some((local, local + if layout.regions() > 1 { 2 * net.region_penalty } else { 0 }))
}
