//! Bounds on the time that a request spends on the network. No oracle may expect a reply sooner.

use crate::keys::KeyInfo;
use crate::layout::Layout;
use quorate_node::types::keyspace::Versions;
use quorate_traces::{Latency, NetworkPlan};

/// Returns the longest round trip within a region, and the longest one anywhere, if the latency has a bound.
pub(super) fn longest_round_trips(net: &NetworkPlan, layout: &Layout) -> Option<(u64, u64)> {
    let Latency::Uniform { max, .. } = net.latency else { return None };
    let local = 2 * (max + net.rack_penalty);
    Some((local, local + if layout.regions() > 1 { 2 * net.region_penalty } else { 0 }))
}

/// Returns how many round trips a request to a quorum may need. A read may query, fetch and repair. A register or sibling
/// write may be preceded by a query and a forward.
pub(super) fn phases_max(info: &KeyInfo, is_read: bool) -> u64 {
    if info.versions == Versions::Clock && !is_read { 1 } else { 3 }
}
