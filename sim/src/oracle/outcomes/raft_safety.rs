//! Raft safety: cluster changes are totally ordered, and each term has at most one leader.
//!
//! The cluster state at a given epoch is the same on every node, whether the node applied each entry or received a
//! snapshot. An entry that any node has applied is therefore committed for good, and no later leader may disagree.
//!
//! Violating this takes a majority that loses data. To catch such bugs sooner, the oracle also checks that no single
//! voter loses entries that it has acknowledged.

use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::cluster::{ClusterRows, ClusterState};
use quorate_core::io::message::ConfigLogMessage;
use quorate_core::types::id::{EntryId, Epoch, Term};
use quorate_core::types::shared::Shared;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::oracle) struct RaftSafetyOracle {
    /// The cluster state at each epoch, and the first node that applied it.
    states: BTreeMap<Epoch, (Shared<ClusterRows>, usize)>,
    /// The node and process generation elected in each term.
    leaders: BTreeMap<Term, (usize, u32)>,
    /// For each voter, the last term in which it acknowledged entries, and the last entry it acknowledged.
    acknowledged: BTreeMap<usize, (Term, Epoch)>,
}

impl RaftSafetyOracle {
    pub(in crate::oracle) fn check_applied_state(&mut self, node: usize, cluster: &ClusterState) -> CheckResult {
        if cluster.epoch() == ClusterState::BOOTSTRAP_EPOCH {
            return Ok(());
        }
        let known = self.states.entry(cluster.epoch()).or_insert_with(|| (cluster.rows().clone(), node));
        if known.0 == *cluster.rows() {
            return Ok(());
        }
        let (node, first, epoch) = (node_id_at(node), node_id_at(known.1), cluster.epoch());
        fail_check(Property::OneOrder, format!("{node} and {first} have applied different changes up to epoch {epoch}"))
    }

    /// Checks a voter's message: within one term, its log never becomes shorter than it has acknowledged, even across
    /// crashes.
    pub(in crate::oracle) fn check_message(&mut self, node: usize, message: &ConfigLogMessage) -> CheckResult {
        let known = self.acknowledged.entry(node).or_default();
        let (term, last_index) = match *message {
            ConfigLogMessage::Appended { term, is_fitting: true, up_to } => {
                *known = (*known).max((term, up_to));
                return Ok(());
            }
            ConfigLogMessage::Appended { term, is_fitting: false, up_to } => (term, up_to),
            ConfigLogMessage::RequestVote { term, last, .. } => (Term(term.0.saturating_sub(1)), last.epoch),
            _ => return Ok(()),
        };
        if term != known.0 || last_index >= known.1 {
            return Ok(());
        }
        let (node, acked_index) = (node_id_at(node), known.1);
        fail_check(
            Property::OneOrder,
            format!(
                "{node} acknowledged entries up to {acked_index} in term {term}, but now has entries only up to {last_index}"
            ),
        )
    }

    /// Forgets what a voter has acknowledged, because its disk was replaced or rolled back.
    pub(in crate::oracle) fn forget_acknowledged(&mut self, node: usize) {
        self.acknowledged.remove(&node);
    }

    pub(in crate::oracle) fn check_leader(&mut self, node: usize, generation: u32, term: Term) -> CheckResult {
        match self.leaders.insert(term, (node, generation)) {
            Some(other) if other != (node, generation) => {
                let (node, other) = (node_id_at(node), node_id_at(other.0));
                fail_check(
                    Property::OneOrder,
                    format!("{node} is leader in term {term}, in which {other} was also leader"),
                )
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Checks that the last entry of a log is not from an older term than a committed entry (log matching: Raft paper,
/// section 5.3).
pub(in crate::oracle) fn check_log_end(node: usize, applied: EntryId, last: EntryId) -> CheckResult {
    if last.term >= applied.term {
        return Ok(());
    }
    let [applied, last] = [applied, last].map(|EntryId { term, epoch }| format!("entry {epoch} of term {term}"));
    fail_check(Property::OneOrder, format!("{} has applied {applied}, but its log ends with {last}", node_id_at(node)))
}

/// Reports a vote or an acknowledgement that was sent before it was durable.
pub(in crate::oracle) fn report_not_durable(node: usize, what: &str) -> CheckResult {
    fail_check(
        Property::OneOrder,
        format!("{} sent a message about {what}, which is not on its disk", node_id_at(node)),
    )
}
