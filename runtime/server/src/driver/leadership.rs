//! Who leads the configuration log, for the log and the metrics.
//!
//! Every voter tells what it sees, and not the leader alone: the log of one that has died is nobody's to read.

use quorate_console::{info, warn};
use quorate_core::types::id::{NodeId, Term};

use crate::view::Cluster;

/// See the module's page.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// Who leads, and in which term.
    known: Option<(Term, NodeId)>,
    /// The newest term whose leader was counted.
    counted: Term,
}

impl Leadership {
    /// This is what the node knows now.
    pub(super) fn observe(&mut self, (term, leader): (Term, Option<NodeId>), cluster: &Cluster) {
        let known = leader.map(|leader| (term, leader));
        if known == self.known {
            return;
        }
        let view = cluster.view();
        if let Some((term, before)) = std::mem::replace(&mut self.known, known) {
            warn!(ev = "leader.lost", %term, "{} no longer leads the configuration log, as seen from here", view.name_of(before));
        }
        if let Some(leader) = leader {
            info!(ev = "leader.elected", %term, "{} leads the configuration log", view.name_of(leader));
            // One that was out of earshot for a while is no new one.
            if std::mem::replace(&mut self.counted, term) != term {
                cluster.metrics.leader_changes.inc();
            }
        }
    }
}
