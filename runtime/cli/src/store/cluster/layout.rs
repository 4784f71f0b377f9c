//! The lines of `quorate cluster status` about keyspaces, failure domains, weights and versions.

use std::collections::BTreeMap;

use quorate_core::types::keyspace::Mode;
use quorate_server::internal::status::{DomainStatus, KeyspaceStatus, MemberStatus, PendingKeyspace, StatusDocument};

use super::replica_status::abbreviate_list;

/// Describes the layout in a merged status report.
pub(super) fn lines(status: &StatusDocument) -> Vec<String> {
    let members = &status.members;
    let keyspaces: Vec<String> = status.keyspaces.iter().map(keyspace).collect();
    let mut lines = vec![format!("keyspaces  {}", keyspaces.join(", "))];
    for KeyspaceStatus { prefix, availability, .. } in &status.keyspaces {
        let failures = availability.and_then(|availability| availability.describe_failures(status.partitions.all));
        lines.extend(failures.map(|failures| format!("failing    \"{prefix}\": {failures}")));
    }
    lines.extend(status.critical_domains.iter().map(critical_domain));
    if let Some(PendingKeyspace { keyspace: pending, waits_for }) = &status.pending_keyspace {
        let prefix = &pending.prefix;
        // A shell interprets escapes only in `$'...'`.
        let dollar = if prefix.contains('\\') { "$" } else { "" };
        lines.push(format!(
            "adding     {}: waits for {}; to stop: quorate cluster keyspace cancel {dollar}'{prefix}'",
            keyspace(pending),
            if waits_for.is_empty() { "the leader".to_owned() } else { waits_for.join(", ") },
        ));
    }
    if members.iter().any(|member| member.weight != members[0].weight) {
        let weight = |member: &MemberStatus| format!("{}={}", member.name, member.weight);
        lines.push(format!("weights    {}", members.iter().map(weight).collect::<Vec<_>>().join(", ")));
    }
    lines.push(format!("versions   cluster version {}; {}", status.cluster_version, builds(members)));
    lines
}

fn keyspace(KeyspaceStatus { prefix, mode, n, r, w, is_sloppy, regions, level, .. }: &KeyspaceStatus) -> String {
    let regions: String = regions.iter().map(|(region, replicas)| format!(" {region}={replicas}")).collect();
    let levels = match level {
        // A chain reads from one member and writes to all.
        _ if mode == Mode::Chain.rules().name => String::new(),
        Some(level) => format!(" {level}"),
        None => format!(" r={r} w={w}"),
    };
    let sloppy = if *is_sloppy { " sloppy" } else { "" };
    format!("\"{prefix}\" {mode} n={n}{regions}{levels}{sloppy}")
}

fn critical_domain(DomainStatus { kind, name, members, keyspaces, loses_voter_majority }: &DomainStatus) -> String {
    let prefixes: Vec<String> = keyspaces.iter().map(|prefix| format!("\"{prefix}\"")).collect();
    let requests = (!prefixes.is_empty()).then(|| format!("requests in {}", prefixes.join(", ")));
    let changes = loses_voter_majority.then(|| "changes of the cluster".to_owned());
    let stopped: Vec<String> = requests.into_iter().chain(changes).collect();
    format!("critical   {kind} {name} ({}): its loss would stop {}", abbreviate_list(members), stopped.join(" and "))
}

/// Lists the members by the release that they run.
fn builds(members: &[MemberStatus]) -> String {
    let mut builds: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for member in members {
        let build = match &member.node {
            None => "unknown".to_owned(),
            Some(node) => format!("{} (supports {}, disk {})", node.version, node.supported_version, node.disk_version),
        };
        builds.entry(build).or_default().push(&member.name);
    }
    builds.iter().map(|(build, names)| format!("{build} on {}", names.join(", "))).collect::<Vec<_>>().join("; ")
}
