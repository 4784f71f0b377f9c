//! Network faults: determines the links that each fault affects, and switches its impairment on and off.

use super::machine::hosts::Hosts;
use super::network::KINDS;
use quorate_core::cluster::ClusterState;
use quorate_core::types::config::BootstrapConfig;
use quorate_core::types::id::{Key, NodeId};
use quorate_traces::Fault;
use quorate_traces::names::Blob;

/// Blocks or unblocks the links of a network partition.
pub(super) fn set_partition(hosts: &mut Hosts, fault: &Fault, is_blocked: bool) {
    for (from, to) in links_of(hosts, fault) {
        let link = hosts.network.link(from, to);
        match is_blocked {
            true => hosts.network.impairments.add_partition(link, fault.kind()),
            false => hosts.network.impairments.remove_partition(link),
        }
    }
}

/// Isolates one node from all others, or reconnects it.
pub(super) fn set_isolated(
    hosts: &mut Hosts,
    node: u32,
    kind: quorate_traces::FaultKind,
    one_way: bool,
    is_blocked: bool,
) {
    for (from, to) in links_where(hosts, |from, to| from == node || to == node && !one_way) {
        let link = hosts.network.link(from, to);
        match is_blocked {
            true => hosts.network.impairments.add_partition(link, kind),
            false => hosts.network.impairments.remove_partition(link),
        }
    }
}

/// Switches a fault rate, a limit or a delay on or off.
pub(super) fn set_impairment(hosts: &mut Hosts, fault: &Fault, on: bool) {
    let links = links_of(hosts, fault);
    let slow: Vec<u32> = links.into_iter().map(|(from, to)| hosts.network.link(from, to)).collect();
    let impairments = &mut hosts.network.impairments;
    let rate = |rate: &mut u32, per_million: u32| match on {
        true => *rate = rate.saturating_add(per_million).min(1_000_000),
        false => *rate = rate.saturating_sub(per_million),
    };
    match fault {
        Fault::Loss { per_million, .. } => rate(&mut impairments.loss, *per_million),
        Fault::Duplicate { per_million, .. } => rate(&mut impairments.duplicate, *per_million),
        Fault::Replay { per_million, within, .. } => {
            rate(&mut impairments.replay.0, *per_million);
            impairments.replay.1 = *within;
        }
        Fault::Corrupt { per_million, .. } => rate(&mut impairments.corrupt, *per_million),
        Fault::Filter { kind, .. } => {
            if let Some(number) = KINDS.iter().position(|known| known == kind) {
                let number = number as u8;
                match on {
                    true => impairments.filtered.insert(number),
                    false => impairments.filtered.remove(&number),
                };
            }
        }
        Fault::Throttle { bytes, .. } => add_or_remove(&mut impairments.throttles, *bytes, on),
        Fault::LargeLost { bytes, .. } => add_or_remove(&mut impairments.size_limits, *bytes, on),
        Fault::SlowLink { by, .. } => slow.into_iter().for_each(|link| impairments.adjust_latency(link, *by, on)),
        _ => unreachable!("the fault is not a link impairment"),
    }
}

/// Returns the directed links that a fault affects.
fn links_of(hosts: &Hosts, fault: &Fault) -> Vec<(u32, u32)> {
    let across = |from: &[NodeId], to: &[NodeId]| -> Vec<(u32, u32)> {
        let pairs = from.iter().flat_map(|from| to.iter().map(move |to| (from.0 - 1, to.0 - 1)));
        pairs.filter(|(from, to)| from != to).collect()
    };
    match fault {
        Fault::Partition { a, b, .. } | Fault::Flap { a, b, .. } => {
            let mut links = across(a, b);
            links.extend(across(b, a));
            links
        }
        Fault::OneWay { from, to, .. } | Fault::SlowLink { from, to, .. } => across(from, to),
        Fault::Ring { .. } => {
            let nodes = hosts.len() as u32;
            let distance = |a: u32, b: u32| a.abs_diff(b).min(nodes - a.abs_diff(b));
            let all = (0..nodes).flat_map(|a| (0..nodes).map(move |b| (a, b)));
            all.filter(|&(a, b)| a != b && distance(a, b) > 1).collect()
        }
        Fault::RackCut { rack: domain, .. } | Fault::RegionCut { region: domain, .. } => {
            let (layout, is_rack) = (&hosts.network.layout, matches!(fault, Fault::RackCut { .. }));
            let inside = |node: u32| *domain == if is_rack { layout.rack(node) } else { layout.region(node) };
            links_where(hosts, |a, b| inside(a) != inside(b))
        }
        Fault::HomesCut { key, .. } => {
            let replicas = replicas_of(&hosts.bootstrap, key);
            links_where(hosts, |a, b| replicas.contains(&a) || replicas.contains(&b))
        }
        _ => Vec::new(),
    }
}

fn links_where(hosts: &Hosts, is_selected: impl Fn(u32, u32) -> bool) -> Vec<(u32, u32)> {
    let nodes = hosts.len() as u32;
    let all = (0..nodes).flat_map(|a| (0..nodes).map(move |b| (a, b)));
    all.filter(|&(a, b)| a != b && is_selected(a, b)).collect()
}

/// Returns the initial replicas of a key, which need not be used by any client.
fn replicas_of(bootstrap: &BootstrapConfig, key: &Blob) -> Vec<u32> {
    let Ok(key) = Key::new(key.0.clone()) else { return Vec::new() };
    let cluster = ClusterState::bootstrapped(bootstrap.clone());
    let Some(partition) = cluster.locate(&key) else { return Vec::new() };
    cluster.replicas(partition.group, partition.partition).replicas().map(|replica| replica.node.0 - 1).collect()
}

fn add_or_remove(list: &mut Vec<u64>, limit: u64, is_added: bool) {
    if is_added {
        list.push(limit);
    } else if let Some(at) = list.iter().position(|known| *known == limit) {
        list.swap_remove(at);
    }
}
