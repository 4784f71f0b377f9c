//! Reports cluster configuration changes to the epoch history, the log and the metrics.
//!
//! Changes of members, voters or settings are logged immediately. One operator command can cause hundreds of partition
//! move steps, so those are aggregated and logged once per second.

use quorate_core::cluster::ClusterState;
use quorate_core::types::id::NodeId;
use tracing::info;

use super::amendments;
use crate::observe::epoch_history::{EpochChange, MemberChange, PartitionSteps, is_moving};
use crate::observe::log_tail::timestamp;
use crate::observe::metrics::{Metrics, PeerChange};
use crate::view::{Cluster, MemberView};

/// Compares successive cluster states and reports the differences. See the module documentation.
#[derive(Debug)]
pub(super) struct ChangeReporter {
    /// The cluster state after the last observed change.
    last: Option<ClusterState>,
    /// The changes that have not been logged yet, merged into one.
    unlogged: Option<EpochChange>,
}

impl ChangeReporter {
    /// Creates a reporter for a node that starts with the cluster state `start`.
    pub(super) fn starting_from(start: Option<&ClusterState>) -> Self {
        Self { last: start.map(ClusterState::without_learned), unlogged: None }
    }

    /// Reports the node's current cluster `state`. Call this before updating `cluster`, which forgets the names of
    /// members that have left.
    pub(super) fn observe(&mut self, state: &ClusterState, cluster: &Cluster) {
        let metrics = &cluster.metrics;
        let moving =
            state.changed_partitions().filter(|&(group, partition)| is_moving(state.replicas(group, partition)));
        metrics.moves_pending.set(moving.count() as i64);
        let Some(last) = self.last.as_mut().filter(|last| last.epoch() < state.epoch()) else { return };
        // Ignore what peers announced ahead of a commit: it would be attributed to an earlier change.
        let before = std::mem::replace(last, state.without_learned());
        let name = |node: NodeId| {
            let admitted = state.member_row(node).and_then(|row| MemberView::from_address(node, &row.address));
            admitted.map_or_else(|| cluster.view().name_of(node), |member| member.name)
        };
        let amendments = amendments::describe(&before, last, name);
        let change = EpochChange { amendments, ..EpochChange::between(&before, last, timestamp(), name) };
        // Tombstone GC starts epochs all day, which would push everything else out of the history and the log.
        if !change.is_notable() && change.term.is_none() && is_gc_fence(&before, last) {
            self.unlogged = self.unlogged.take().map(|unlogged| unlogged.followed_by(change));
            return;
        }
        metrics.epochs.push(change.clone());
        if change.is_notable() {
            self.flush_log(metrics);
            return log(&change, metrics);
        }
        self.unlogged = Some(match self.unlogged.take() {
            Some(unlogged) => unlogged.followed_by(change),
            None => change,
        });
    }

    /// Logs the aggregated changes.
    pub(super) fn flush_log(&mut self, metrics: &Metrics) {
        if let Some(unlogged) = self.unlogged.take() {
            log(&unlogged, metrics);
        }
    }
}

/// Returns whether some partitions have a new epoch, and all of them kept their replicas.
fn is_gc_fence(before: &ClusterState, after: &ClusterState) -> bool {
    let pairs = after
        .changed_partitions()
        .map(|(group, partition)| [before, after].map(|state| state.replicas(group, partition)));
    let mut changed = pairs.filter(|[before, after]| before.epoch != after.epoch).peekable();
    changed.peek().is_some()
        && changed.all(|[before, after]| {
            before.old_replicas().eq(after.old_replicas()) && before.new_replicas().eq(after.new_replicas())
        })
}

fn log(change: &EpochChange, metrics: &Metrics) {
    let EpochChange { epoch, members, steps: PartitionSteps { moves_begun, moves_done, .. }, .. } = change;
    match change.epoch - change.after {
        1 => info!(ev = "epoch.change", epoch, "{change}"),
        changes => info!(ev = "epoch.change", epoch, changes, "{change}"),
    }
    for (name, _) in members.iter().filter(|(_, member_change)| *member_change == MemberChange::Left) {
        metrics.peer_changes(PeerChange::Left).inc();
        info!(ev = "peer.left", "{name} has left the cluster");
    }
    if *moves_begun > 0 {
        info!(ev = "move.start", partitions = moves_begun, "partition moves started");
    }
    if *moves_done > 0 {
        let pending = metrics.moves_pending.get();
        info!(ev = "move.done", partitions = moves_done, pending, "partition moves completed");
    }
}
