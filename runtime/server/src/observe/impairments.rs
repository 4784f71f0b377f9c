//! The members that answer but have a bad disk or a slow link, by name, for the status, the probes and error messages.

use quorate_core::cluster::availability::WriteLimits;
use quorate_core::types::id::NodeId;

#[derive(Clone, Debug, Default)]
pub(crate) struct Impairments {
    pub(crate) limits: WriteLimits,
    pub(crate) full_disks: Vec<String>,
    /// The members whose disk has failed, hangs or is slow.
    pub(crate) faulty_disks: Vec<String>,
    pub(crate) slow_links: Vec<String>,
    pub(crate) are_own_links_slow: bool,
}

impl Impairments {
    pub(crate) fn new(limits: &WriteLimits, me: NodeId, name: impl Fn(NodeId) -> String) -> Self {
        let mut faulty = [&limits.faulty_disks[..], &limits.broken_disks].concat();
        faulty.sort_unstable();
        faulty.dedup();

        let [full_disks, faulty_disks, slow_links] = [&limits.full_disks, &faulty, &limits.slow_links]
            .map(|members| members.iter().copied().map(&name).collect());
        let are_own_links_slow = limits.slow_links.contains(&me);
        Self { limits: limits.clone(), full_disks, faulty_disks, slow_links, are_own_links_slow }
    }

    /// Returns whether clients should prefer other members to this node.
    pub(crate) fn is_avoided(&self) -> bool {
        self.limits.is_disk_avoided || self.are_own_links_slow
    }

    /// Returns clauses that name these members and the remedy, or an empty string.
    pub(crate) fn note(&self) -> String {
        let kinds = [
            ("disk full on", &self.full_disks, "delete keys, enlarge the disk or add a member"),
            ("disk failed, hung or slow on", &self.faulty_disks, "check the disk, then restart or replace the member"),
            ("slow link to", &self.slow_links, "check the network"),
        ];
        let present = kinds.into_iter().filter(|(_, members, _)| !members.is_empty());
        present.map(|(problem, members, remedy)| format!("; {problem} {}: {remedy}", members.join(", "))).collect()
    }
}
