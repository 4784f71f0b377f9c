//! The members that answer but have a bad disk, a slow link or repeated stalls, by name, for the status, the probes
//! and error messages.

use quorate_core::cluster::availability::WriteLimits;
use quorate_core::types::id::NodeId;

#[derive(Clone, Debug, Default)]
pub(crate) struct Impairments {
    pub(crate) limits: WriteLimits,
    pub(crate) full_disks: Vec<String>,
    /// The members whose disk has failed, hangs or is slow.
    pub(crate) faulty_disks: Vec<String>,
    pub(crate) slow_links: Vec<String>,
    /// Each with the seconds until it counts again.
    pub(crate) stalling: Vec<(String, u64)>,
    pub(crate) are_own_links_slow: bool,
    pub(crate) has_own_stalls: bool,
}

impl Impairments {
    pub(crate) fn new(limits: &WriteLimits, me: NodeId, name: impl Fn(NodeId) -> String) -> Self {
        let mut faulty = [&limits.faulty_disks[..], &limits.broken_disks].concat();
        faulty.sort_unstable();
        faulty.dedup();

        let [full_disks, faulty_disks, slow_links] = [&limits.full_disks, &faulty, &limits.slow_links]
            .map(|members| members.iter().copied().map(&name).collect());
        let are_own_links_slow = limits.slow_links.contains(&me);
        let stalling = limits.stalling.iter().map(|&(member, seconds)| (name(member), seconds)).collect();
        let has_own_stalls = limits.is_stalling(me);
        Self {
            limits: limits.clone(),
            full_disks,
            faulty_disks,
            slow_links,
            stalling,
            are_own_links_slow,
            has_own_stalls,
        }
    }

    /// Returns whether clients should prefer other members to this node.
    pub(crate) fn is_avoided(&self) -> bool {
        self.limits.is_disk_avoided || self.are_own_links_slow || self.has_own_stalls
    }

    /// Returns clauses that name these members and the remedy, or an empty string.
    pub(crate) fn note(&self) -> String {
        let kinds = [
            ("disk full on", &self.full_disks, "delete keys, enlarge the disk or add a member"),
            ("disk failed, hung or slow on", &self.faulty_disks, "check the disk, then restart or replace the member"),
            ("slow link to", &self.slow_links, "check the network"),
        ];
        let present = kinds.into_iter().filter(|(_, members, _)| !members.is_empty());
        let steady = present.map(|(problem, members, remedy)| format!("; {problem} {}: {remedy}", members.join(", ")));
        let stalls = self.stalling.iter().map(|(name, seconds)| {
            format!("; {name} keeps stalling, and returns after {seconds} s without a stall: check its machine, disk and network")
        });
        steady.chain(stalls).collect()
    }
}
