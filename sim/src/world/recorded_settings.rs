//! The settings of a machine that the Raft log keeps. Its host proposes them until the log has them.

use super::machine::hosts::Hosts;
use quorate_core::cluster::{Change, ClusterState, chain_minimum_change, default_counts_change};

impl Hosts {
    /// Returns the next change that the machine `at` proposes if it has the metadata `cluster`.
    pub(super) fn settings_change(&self, at: usize, cluster: &ClusterState) -> Option<Change> {
        let host = &self.all[at];
        let without_count = self.bootstrap.keyspaces().iter().filter(|_| self.has_default_counts);
        let prefixes: Vec<_> = without_count.map(|keyspace| keyspace.prefix.clone()).collect();

        default_counts_change(cluster, host.id, &prefixes)
            .or_else(|| chain_minimum_change(cluster, host.id, host.chain_members_min))
    }
}
