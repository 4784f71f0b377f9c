//! Describes the amendments between two cluster states, for the epoch history and the log.

use quorate_core::cluster::ClusterState;
use quorate_core::types::id::NodeId;

use crate::view::{ClusterView, MemberView};

/// Returns one phrase for each setting that differs.
pub(super) fn describe(before: &ClusterState, after: &ClusterState, name: impl Fn(NodeId) -> String) -> Vec<String> {
    let mut phrases = Vec::new();
    if before.version() != after.version() {
        phrases.push(format!("the cluster version is {}", after.version()));
    }
    for node in after.members().map(|member| member.id).filter(|node| before.is_member(*node)) {
        let address = |state: &ClusterState| MemberView::from_address(node, &state.member_row(node)?.address);
        if let Some(moved) = address(after).filter(|now| address(before).as_ref() != Some(now)) {
            let addresses = format!("peer {}, client {}", moved.peer, moved.client());
            phrases.push(format!("{} changed its address ({})", name(node), addresses.escape_debug()));
        }
        if before.weight(node) != after.weight(node) {
            phrases.push(format!("{} has weight {}", name(node), after.weight(node)));
        }
    }
    if before.is_rebalancing_paused() != after.is_rebalancing_paused() {
        phrases.push(format!("rebalancing was {}", if after.is_rebalancing_paused() { "paused" } else { "resumed" }));
    }
    for keyspace in after.keyspaces().iter().filter(|keyspace| !before.keyspaces().contains(keyspace)) {
        let verb = if has_prefix(before, &keyspace.prefix) { "changed" } else { "added" };
        phrases.push(format!("a keyspace was {verb}: {}", ClusterView::describe_keyspace(keyspace)));
    }
    phrases.extend(describe_reservation(before, after));
    phrases
}

fn describe_reservation(before: &ClusterState, after: &ClusterState) -> Option<String> {
    let prefix = after.reservation().or(before.reservation())?.keyspace().prefix.clone();
    let event = match (before.reservation(), after.reservation()) {
        (Some(old), Some(new)) if old.keyspace() == new.keyspace() => {
            (!old.is_fenced() && new.is_fenced()).then_some("is being checked for existing keys")?
        }
        (_, Some(_)) => "was reserved for a new keyspace",
        (_, None) if has_prefix(after, &prefix) => return None,
        (_, None) if before.occupied_prefix() != after.occupied_prefix() => "holds keys, so no keyspace was added",
        (_, None) => "is no longer reserved",
    };
    Some(format!("the prefix \"{}\" {event}", prefix.escape_ascii()))
}

fn has_prefix(state: &ClusterState, prefix: &[u8]) -> bool {
    state.keyspaces().iter().any(|keyspace| keyspace.prefix == prefix)
}
