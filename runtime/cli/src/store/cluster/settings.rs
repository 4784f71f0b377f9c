//! Reports settings that differ between members or put data at risk, for `quorate cluster status`.

use std::collections::BTreeMap;

use quorate_core::cluster::{ClusterState, chain_members_min};
use quorate_server::internal::status::{MemberStatus, StatusDocument};

use crate::store::error_reply::printable;

/// Returns one line for each setting that should be equal on all members but is not.
pub(super) fn differences(members: &[MemberStatus]) -> Vec<String> {
    let mut settings: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for member in members {
        for (key, value) in member.node.iter().flat_map(|node| &node.settings) {
            let values = settings.entry(key).or_default();
            values.entry(value).or_default().push(&member.name);
        }
    }
    let line = |(key, values): (&str, BTreeMap<&str, Vec<&str>>)| {
        let values: Vec<String> =
            values.iter().map(|(value, names)| format!("{value} on {}", names.join(", "))).collect();
        let effect = match key {
            "timeouts.lease" | "timeouts.election" => {
                "reads of chain keys take an extra round trip until it is equal on all members"
            }
            "cluster.chain_members_min" => {
                "the highest value applies on all members, or below cluster version 4 that of a chain's head"
            }
            "auth.password_file" => {
                "a client's password works on only some members; copy the same file to all of them and restart them"
            }
            "auth.users_file" => "a user's rights depend on the member that it connects to; copy the same file to all",
            "cluster.secret_file" => {
                "members may refuse each other and each other's CTX tokens; copy the same file to all and restart them"
            }
            "tls.ca_file" => {
                "a certificate may be trusted by only some members; this is expected only during a CA rotation"
            }
            "tls.deny_file" => "a revoked certificate still works on some members; copy the same file to all",
            "tls.mode" => {
                "some members may still accept plaintext; this is expected only during a migration to or from TLS"
            }
            _ => "use the same value on all members, or the behaviour depends on which node makes the decision",
        };
        printable(&format!("{key} differs ({}): {effect}", values.join("; ")))
    };
    settings.into_iter().filter(|(_, values)| values.len() > 1).map(line).collect()
}

/// Returns a warning if a replicated chain may acknowledge a write from one disk.
pub(super) fn single_disk_risk(status: &StatusDocument, state: Option<&ClusterState>) -> Option<String> {
    const KEY: &str = "cluster.chain_members_min";
    let has_chains = status.keyspaces.iter().any(|keyspace| keyspace.mode == "chain" && keyspace.n > 1);
    let mut values = status.members.iter().filter_map(|member| member.node.as_ref()?.settings.get(KEY));
    let is_allowed = state.is_none_or(|state| chain_members_min(state, 1) == 1);
    (has_chains && is_allowed && values.any(|value| value == "1")).then(|| {
        format!(
            "{KEY} is 1: a chain that has shrunk to one member keeps new writes on that disk alone; 2 prevents that"
        )
    })
}
