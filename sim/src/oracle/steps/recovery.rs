//! Forced recovery oracle: nodes of different histories do not work together, and a node that has applied changes which
//! the survivor lacked never follows it.
//!
//! A history is recognized only by the gap in the epochs, and a fork point is taken from the survivor's log at the time
//! of the operator's command. Accepting data loss waives neither rule.

use super::topics::{CONFIGURATION, FACT, PROPOSAL, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::RecoveryIsolation;
use quorate_core::Input;
use quorate_core::cluster::{Change, ClusterRow, ClusterState};
use quorate_core::io::message::{Body, ConfigLogMessage, IdentityMessage};
use quorate_core::io::storage_op::{Fact, Step};
use quorate_core::types::id::{Epoch, Incarnation, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// No run commits this many changes.
const HISTORY_GAP_MIN: u64 = 1 << 32;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RecoveryOracle {
    /// The epoch that each node has applied.
    applied: BTreeMap<NodeId, (Incarnation, Epoch)>,
    /// The end of the log of each node that has been told to recover, until it has.
    survivors: BTreeMap<NodeId, Epoch>,
    /// For an epoch of each history, the end of its survivor's log.
    forks: BTreeMap<Epoch, Epoch>,
}

impl Subscriber for RecoveryOracle {
    const TOPICS: Topics = CONFIGURATION | FACT | PROPOSAL;

    fn needs_step(&self, _: &Check<'_>) -> bool {
        self.has_begun()
    }
}

impl RecoveryOracle {
    /// Returns whether any node has been told to recover. A node ignores most messages while it changes its history.
    pub(super) fn has_begun(&self) -> bool {
        !self.survivors.is_empty() || !self.forks.is_empty()
    }

    /// Follows a node's epoch, at its start and after each input.
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        check_installed_history(check);
        let node = check.view.node;
        let (Some(sender), Some(last)) = (node.sender(), node.last_entry()) else { return };
        let epoch = check.cluster.epoch();
        if let Some((incarnation, before)) = self.applied.insert(check.id, (sender.incarnation, epoch)) {
            if incarnation != sender.incarnation {
                self.survivors.remove(&check.id);
            } else if epoch.0.saturating_sub(before.0) >= HISTORY_GAP_MIN {
                self.on_history_change(check, before, epoch);
            }
        }
        let is_forced = matches!(check.input, Some(Input::Propose { change: Change::Alone(_) }));
        if is_forced || self.survivors.contains_key(&check.id) {
            self.survivors.insert(check.id, last.epoch);
        }
    }

    fn on_history_change(&mut self, check: &Check<'_>, before: Epoch, after: Epoch) {
        let is_near = |one: Epoch, other: Epoch| one.0.abs_diff(other.0) < HISTORY_GAP_MIN;
        let fork_of = |epoch: Epoch| self.forks.iter().find(|(of, _)| is_near(**of, epoch)).map(|(_, fork)| *fork);
        let mut forks = std::iter::successors(fork_of(after), |fork| fork_of(*fork));
        let is_kept = forks.any(|fork| is_near(fork, before) && before <= fork);
        let is_new = fork_of(after).is_none();
        match self.survivors.remove(&check.id).filter(|_| is_new) {
            Some(fork) => drop(self.forks.insert(after, fork)),
            None => check.require_always(RecoveryIsolation, is_kept || before == ClusterState::BOOTSTRAP_EPOCH, || {
                format!("follows a forced recovery to {after}, which has given up its changes up to {before}")
            }),
        }
    }
}

/// Checks that a node stores the snapshot of another history only together with the recovery that has started it.
fn check_installed_history(check: &Check<'_>) {
    let facts =
        || check.storage_steps().filter_map(|step| if let Step::Fact(fact) = step { Some(&**fact) } else { None });
    let own = check.cluster.epoch().0.max(check.view.config.epochs_from);
    for fact in facts() {
        if let Fact::Cluster(ClusterRow::Applied(applied)) = fact
            && applied.epoch.0 >= own.saturating_add(HISTORY_GAP_MIN)
        {
            let is_start =
                |fact: &Fact| matches!(fact, Fact::Entry { epoch, .. } if !is_other_history(*epoch, applied.epoch));
            check.require_always(RecoveryIsolation, facts().any(is_start), || {
                format!(
                    "moves on to {}, but could not tell a returning member where that history forked",
                    applied.epoch
                )
            });
        }
    }
}

/// Returns whether an input is a message from another history. Only the rule here applies to it.
pub(super) fn is_foreign(input: &Input, cluster: &ClusterState) -> bool {
    matches!(input, Input::Message { message, .. } if is_other_history(message.epoch, cluster.epoch()))
}

/// Like [`is_foreign`], but also if one side is at the bootstrap epoch, whose members need not be on empty disks.
pub(super) fn may_be_foreign(input: &Input, cluster: &ClusterState) -> bool {
    matches!(input, Input::Message { message, .. } if message.epoch.0.abs_diff(cluster.epoch().0) >= HISTORY_GAP_MIN)
}

/// Checks that a node answers a message from another history only to exchange the configuration.
pub(super) fn check_foreign_message(check: &Check<'_>, input: &Input) {
    let Input::Message { from, message } = input else { return };
    let is_catch_up = |body: &Body| {
        use ConfigLogMessage::{Entries, Fetch, State};
        matches!(body, Body::ConfigLog(Fetch { .. } | Entries { .. } | State { .. }))
    };
    // A node that accepts a snapshot drops its read lease, and so may ask all voters for a new one. That answers nobody.
    let is_snapshot = matches!(message.body, Body::ConfigLog(ConfigLogMessage::State { .. }));
    let is_renewal = |body: &Body| is_snapshot && matches!(body, Body::ConfigLog(ConfigLogMessage::AskLease { .. }));
    let answer = check.sent().find(|(to, body)| to == from && !is_catch_up(body) && !is_renewal(body));
    let is_join_request = matches!(message.body, Body::Identity(IdentityMessage::AskIn { .. }));
    check.require_always(RecoveryIsolation, answer.is_none() || is_join_request, || {
        format!("answers {from}, although a forced recovery separates their logs: {answer:?}")
    });
}

/// A node on an empty disk has no history yet.
pub(super) fn is_other_history(one: Epoch, other: Epoch) -> bool {
    one.min(other) > ClusterState::BOOTSTRAP_EPOCH && one.0.abs_diff(other.0) >= HISTORY_GAP_MIN
}
