//! Reports Raft leader changes to the log and the metrics.
//!
//! Every voter logs what it observes, not only the leader, because the log of a dead leader may be unavailable.

use quorate_core::types::id::{NodeId, Term};
use tracing::{info, warn};

use crate::view::Cluster;

/// Tracks the leader as seen by this node.
#[derive(Debug, Default)]
pub(super) struct LeaderTracker {
    /// The current term and its leader, if known.
    known: Option<(Term, NodeId)>,
    /// The latest term whose leader was counted in the leader change metric.
    counted_term: Term,
}

impl LeaderTracker {
    /// Reports the term and leader that the node currently knows.
    pub(super) fn observe(&mut self, (term, leader): (Term, Option<NodeId>), cluster: &Cluster) {
        let known = leader.map(|leader| (term, leader));
        if known == self.known {
            return;
        }
        let view = cluster.view();
        if let Some((term, before)) = std::mem::replace(&mut self.known, known) {
            warn!(ev = "leader.lost", %term, "this node no longer sees {} as the Raft leader", view.name_of(before));
        }
        if let Some(leader) = leader {
            info!(ev = "leader.elected", %term, "{} is the Raft leader", view.name_of(leader));
            // A leader that was only unreachable for a while is not a new leader.
            if std::mem::replace(&mut self.counted_term, term) != term {
                cluster.metrics.leader_changes.inc();
            }
        }
    }
}
