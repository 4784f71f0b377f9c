//! The part of the status that names the failure domains whose loss would stop requests.

use std::collections::BTreeSet;

use quorate_core::cluster::availability::WriteLimits;
use quorate_core::cluster::{CriticalDomain, critical_domains};
use quorate_core::types::id::NodeId;

use super::document::{DomainStatus, MemberStatus};
use crate::view::ClusterView;

/// The number of domains that the summary names.
const NAMED_MAX: usize = 3;

/// Returns the critical domains. Members share a host if their peer addresses do.
pub(super) fn critical(cluster: &ClusterView, members: &[MemberStatus], limits: &WriteLimits) -> Vec<DomainStatus> {
    let hosts = members.iter().filter_map(|it| Some((NodeId(it.id), it.peer.rsplit_once(':')?.0))).collect();
    let up: BTreeSet<NodeId> = members.iter().filter(|it| it.is_up()).map(|it| NodeId(it.id)).collect();
    let status = |domain: CriticalDomain| DomainStatus {
        kind: domain.kind.label().to_owned(),
        name: domain.name,
        members: domain.members.into_iter().map(|member| cluster.name_of(member)).collect(),
        keyspaces: domain.keyspaces.iter().map(|prefix| prefix.escape_ascii().to_string()).collect(),
        loses_voter_majority: domain.loses_voter_majority,
    };
    let is_serving = |node| up.contains(&node) && !limits.is_degraded(node);
    critical_domains(cluster.state(), is_serving, &hosts, limits.chain_members_min).into_iter().map(status).collect()
}

/// Returns the clause to append to the summary, if the loss of any domain would stop requests.
pub(super) fn summary_clause(domains: &[DomainStatus]) -> Option<String> {
    let stopping = domains.iter().filter(|domain| !domain.keyspaces.is_empty());
    let mut names: Vec<String> = stopping.map(|domain| format!("{} {}", domain.kind, domain.name)).collect();
    if names.len() > NAMED_MAX {
        let others = names.split_off(NAMED_MAX - 1).len();
        names.push(format!("one of {others} other domains"));
    }
    (!names.is_empty()).then(|| format!("; the loss of {} would stop requests", names.join(" or ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_names_a_few_of_the_domains_that_requests_need() {
        let zones = [("a", 0), ("b", 1), ("c", 1), ("d", 1), ("e", 1)].map(|(name, keyspaces)| DomainStatus {
            kind: "zone".to_owned(),
            name: name.to_owned(),
            keyspaces: vec![String::new(); keyspaces],
            ..DomainStatus::default()
        });
        assert_eq!(summary_clause(&zones[..1]), None);
        assert_eq!(summary_clause(&zones[..2]).unwrap(), "; the loss of zone b would stop requests");
        assert!(summary_clause(&zones).unwrap().contains("zone b or zone c or one of 2 other domains"));
    }
}
