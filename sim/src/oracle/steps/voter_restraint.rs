//! Voter restraint oracle: a leader gives up a voter that the cluster needs only after a long silence, and only if its
//! successor would not give a region, zone or rack the majority.

use super::peers::Peers;
use super::topics::{FACT, RAFT, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::VoterRestraint;
use quorate_core::cluster::{Change, Voter};
use quorate_core::io::effect::{ConfigLogNotice, Notice};
use quorate_core::io::message::{Body, ConfigLogMessage};
use quorate_core::types::coverage::CoveragePoint;
use quorate_core::types::id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The coverage point that announces a leader's change of the voters.
const PLANS_VOTERS: CoveragePoint = CoveragePoint::named("leader: a voter is added or removed");
/// The silence after which a voter is replaced, in microseconds.
const SILENCE: u64 = 30_000_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct VoterRestraintOracle {
    elected_at: u64,
    /// When each voter has last answered a heartbeat of this process.
    answered_at: BTreeMap<NodeId, u64>,
}

impl Subscriber for VoterRestraintOracle {
    const TOPICS: Topics = FACT | RAFT;
}

impl VoterRestraintOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>, peers: &Peers) {
        if check.notices().any(|notice| matches!(notice, Notice::ConfigLog(ConfigLogNotice::Leads { .. }))) {
            self.elected_at = check.now();
        }
        if let Some((voter, Body::ConfigLog(ConfigLogMessage::Heard { term, .. }))) = check.received()
            && *term == check.view.node.leader().0
            && check.is_admitted_message()
        {
            self.answered_at.insert(voter, check.now());
        }

        if let Some(Change::Voters(new)) = check.change_planned_at(PLANS_VOTERS)
            && let Some(removed) = check.cluster.voters().iter().find(|voter| !new.contains(voter))
            && is_needed(check, *removed)
        {
            self.check_replacement(check, peers, removed.node);
        }
    }

    fn check_replacement(&self, check: &Check<'_>, peers: &Peers, removed: NodeId) {
        let silence = check.now() - self.answered_at.get(&removed).map_or(0, |at| *at).max(self.elected_at);
        check.require_always(VoterRestraint, silence >= SILENCE, || {
            format!("replaces the voter {removed} after only {silence} µs of silence")
        });

        let cluster = check.cluster;
        let voters = || cluster.voters().iter().map(|voter| voter.node);
        let is_successor = |node: NodeId| {
            let is_spare = !cluster.is_leaving(node) && !peers.is_silent(node) && voters().all(|voter| voter != node);
            is_spare && !check.gains_majority(voters(), removed, node)
        };
        check.require_always(VoterRestraint, cluster.members().any(|member| is_successor(member.id)), || {
            format!("removes the voter {removed}, which has no successor, or only one whose domain gains the majority")
        });
    }
}

/// Returns whether a voter still has its disk, stays in the cluster, and is not one too many.
fn is_needed(check: &Check<'_>, voter: Voter) -> bool {
    let cluster = check.cluster;
    let members = cluster.members().filter(|member| !cluster.is_leaving(member.id)).count();
    let voters = cluster.voters().iter().filter(|voter| !cluster.is_leaving(voter.node)).count();

    // The number of voters is odd.
    let wanted = members.min(check.view.config.voters_max.into()).saturating_sub(1) | 1;
    voters <= wanted && cluster.as_voter(voter.node) == Some(voter) && !cluster.is_leaving(voter.node)
}
