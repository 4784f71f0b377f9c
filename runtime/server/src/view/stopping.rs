//! The effect of stopping this node on the keyspaces and on the Raft voters.

use quorate_node::types::id::NodeId;

use super::ClusterView;

impl ClusterView {
    /// Describes what would fail without this node, given the other members that serve and those with a full disk. Empty
    /// if nothing would.
    pub(crate) fn failures_without_me(
        &self,
        is_serving: impl Fn(NodeId) -> bool,
        full_disks: &[NodeId],
    ) -> Vec<String> {
        let me = self.members[self.me].id;
        let remains = |member: NodeId| member != me && is_serving(member);
        // Writes that fail for lack of space do not depend on a node that has none, and it may have to stop to get some.
        let full_disks = if full_disks.contains(&me) { &[] } else { full_disks };
        let partitions = self.state.partitions().into();
        let mut failures =
            Vec::from_iter(self.keyspace_health(remains, full_disks).into_iter().filter_map(|keyspace| {
                let failures = keyspace.availability.describe_failures(partitions)?;
                Some(format!("in keyspace \"{}\" {failures}", keyspace.prefix))
            }));
        let voters = self.state.voters().len();
        let left = self.state.members().filter(|member| remains(member.id) && self.is_voter(member.id)).count();
        if 2 * left <= voters {
            failures.push(format!("{left} of {voters} Raft voters remain, which is no majority"));
        }
        failures
    }

    /// Returns the number of a member's replicas that do not count toward quorums. Unlike
    /// [`Self::rebuilding_count`], it omits the targets of moves, whose sources still count.
    pub(crate) fn replicas_out_of_sync(&self, member: NodeId) -> usize {
        let partitions = self.state.all_partitions();
        let replicas = partitions.flat_map(|(group, partition)| self.state.replicas(group, partition).old_replicas());
        replicas.filter(|replica| replica.node == member && !replica.counted).count()
    }
}
