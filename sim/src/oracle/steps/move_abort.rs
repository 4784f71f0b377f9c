//! Move abort oracle: a leader gives up a move whose target stays down beyond the grace period.
//!
//! In a simulated run the target returns in the end, and the move completes, so no outcome shows an abort that is missing.

use super::move_restraint::GRACE_TIMEOUTS;
use super::peers::Peers;
use super::topics::{CONFIGURATION, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::MoveAbort;
use quorate_core::types::id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The leader looks at the moves once per request timeout, so it notices both ends of the grace period late.
const DELAY_TIMEOUTS: u64 = 4;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct MoveAbortOracle {
    /// The target of each move, and for how long it has been down while this node could have aborted the move.
    waited: BTreeMap<NodeId, u64>,
    /// The time of the previous step, if there are moves.
    stepped_at: u64,
}

impl Subscriber for MoveAbortOracle {
    const TOPICS: Topics = CONFIGURATION;

    fn needs_step(&self, _: &Check<'_>) -> bool {
        !self.waited.is_empty()
    }
}

impl MoveAbortOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>, peers: &Peers) {
        let Check { cluster, view, .. } = *check;
        if check.is_reconfigured() {
            let targets = cluster.each_partition().flat_map(|it| cluster.replicas(it.group, it.id).move_targets());
            self.waited = targets.map(|target| (target.node, 0)).collect();
        }
        if self.waited.is_empty() {
            return;
        }

        // A process that was paused has had no chance to act meanwhile.
        let elapsed = (check.now() - self.stepped_at).min(view.config.election_timeout.as_micros());
        self.stepped_at = check.now();

        // A leader plans a change only once it has applied its whole log.
        let may_plan = check.is_serving()
            && view.config.moves_max > 0
            && view.node.leader().1 == Some(check.id)
            && view.node.last_entry().is_some_and(|last| last.epoch == cluster.epoch());
        let limit = (GRACE_TIMEOUTS + DELAY_TIMEOUTS) * view.config.request_timeout.as_micros();
        for (target, waited) in &mut self.waited {
            if !(may_plan && peers.is_silent(*target)) {
                *waited = 0;
                continue;
            }

            *waited += elapsed;
            check.require_always(MoveAbort, *waited <= limit, || {
                format!("keeps a move to {target}, which has been down for longer than the grace period")
            });
        }
    }
}
