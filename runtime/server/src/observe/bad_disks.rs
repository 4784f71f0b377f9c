//! The members whose disk takes no values, by name, for the status, the probes and error messages.

use quorate_node::cluster::availability::WriteLimits;
use quorate_node::types::id::NodeId;

#[derive(Clone, Debug, Default)]
pub(crate) struct BadDisks {
    pub(crate) limits: WriteLimits,
    pub(crate) full: Vec<String>,
    pub(crate) faulty: Vec<String>,
    pub(crate) is_local_faulty: bool,
}

impl BadDisks {
    pub(crate) fn new(limits: &WriteLimits, me: NodeId, name: impl Fn(NodeId) -> String) -> Self {
        let [full, faulty] =
            [&limits.full_disks, &limits.faulty_disks].map(|members| members.iter().copied().map(&name).collect());
        Self { limits: limits.clone(), full, faulty, is_local_faulty: limits.faulty_disks.contains(&me) }
    }

    /// Returns clauses that name these members and the remedy, or an empty string.
    pub(crate) fn note(&self) -> String {
        let kinds = [
            ("disk full", &self.full, "delete keys, enlarge the disk or add a member"),
            ("disk failed, hung or slow", &self.faulty, "check the disk, then restart or replace the member"),
        ];
        let present = kinds.into_iter().filter(|(_, members, _)| !members.is_empty());
        present.map(|(problem, members, remedy)| format!("; {problem} on {}: {remedy}", members.join(", "))).collect()
    }
}
