//! Changes of the cluster, for the history of epochs, the log and the metrics.
//!
//! What concerns members or voters is logged at once. Partitions take hundreds of steps after one word of an operator: those are
//! added up, and logged once a second.

use quorate_console::info;
use quorate_core::cluster::ClusterState;
use quorate_core::types::id::NodeId;

use crate::observe::epoch_history::{EpochChange, MemberChange, Steps, is_moving};
use crate::observe::log_tail::timestamp;
use crate::observe::metrics::{Metrics, PeerChange};
use crate::view::{Cluster, MemberView};

/// See the module's page.
#[derive(Debug)]
pub(super) struct Changes {
    /// What the changes so far have made of the cluster.
    last: Option<ClusterState>,
    /// Those that the log has not told of, as one.
    untold: Option<EpochChange>,
}

impl Changes {
    /// For a node that starts with this cluster.
    pub(super) fn since(start: Option<&ClusterState>) -> Self {
        Self { last: start.map(ClusterState::settled), untold: None }
    }

    /// The node acts under `state`. To be called before `cluster` hears of it: by then the name of who has left is forgotten.
    pub(super) fn observe(&mut self, state: &ClusterState, cluster: &Cluster) {
        let metrics = &cluster.metrics;
        let moving = state.changed_places().filter(|&(group, partition)| is_moving(state.replicas(group, partition)));
        metrics.moves_pending.set(moving.count() as i64);
        let Some(last) = self.last.as_mut().filter(|last| last.epoch() < state.epoch()) else { return };
        // What peers tell ahead of a change would be taken for the work of an earlier one.
        let before = std::mem::replace(last, state.settled());
        let name = |node: NodeId| {
            let admitted = state.member_row(node).and_then(|row| MemberView::from_address(node, &row.address));
            admitted.map_or_else(|| cluster.view().name_of(node), |member| member.name)
        };
        let change = EpochChange::between(&before, last, timestamp(), name);
        metrics.epochs.push(change.clone());
        if change.concerns_members() {
            self.tell(metrics);
            return log(&change, metrics);
        }
        self.untold = Some(match self.untold.take() {
            Some(untold) => untold.followed_by(change),
            None => change,
        });
    }

    /// Logs what was added up.
    pub(super) fn tell(&mut self, metrics: &Metrics) {
        if let Some(untold) = self.untold.take() {
            log(&untold, metrics);
        }
    }
}

fn log(change: &EpochChange, metrics: &Metrics) {
    let EpochChange { epoch, members, steps: Steps { moves_begun, moves_done, .. }, .. } = change;
    match change.epoch - change.after {
        1 => info!(ev = "epoch.change", epoch, "{change}"),
        changes => info!(ev = "epoch.change", epoch, changes, "{change}"),
    }
    for (name, _) in members.iter().filter(|(_, became)| *became == MemberChange::Left) {
        metrics.peer_changes(PeerChange::Left).inc();
        info!(ev = "peer.left", "{name} is no member any more");
    }
    if *moves_begun > 0 {
        info!(ev = "move.start", partitions = moves_begun, "partitions begin to move to other members");
    }
    if *moves_done > 0 {
        let pending = metrics.moves_pending.get();
        info!(ev = "move.done", partitions = moves_done, pending, "partitions have reached their new homes");
    }
}
