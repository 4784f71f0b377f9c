//! Lease grant oracle: the waits of a leader, by its own clock, and the rules for nodes whose lease settings differ.
//!
//! The margins for clock drift are far above any drift that a run can reach, so real time does not show a missing one.

use super::topics::{FACT, IDENTITY, RAFT, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::{ExclusionProgress, LeaseSettings, LeaseWait};
use quorate_core::cluster::{Change, ClusterState, PartitionChange, Step};
use quorate_core::io::effect::Notice;
use quorate_core::io::message::{Body, ConfigLogMessage, IdentityMessage};
use quorate_core::types::id::{Epoch, NodeId};
use quorate_core::types::time::Duration;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The lease and the election timeout of each boot, by node and nonce.
pub(super) type BootSettings = BTreeMap<(NodeId, u64), (Duration, Duration)>;

/// Follows one process. Times are in microseconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct LeaseGrantOracle {
    /// The peers whose last accepted boot has other settings.
    mismatched: BTreeSet<NodeId>,
    /// The time until which a lease that this node has granted or supported may be valid.
    outstanding_until: u64,
    /// The end of the leases of earlier leaders, and of each lease of this node's term, by its member and its first epoch.
    inherited_until: u64,
    granted: BTreeMap<(NodeId, Epoch), u64>,
    /// The members whose exclusion waits for a lease, and the time by which it is proposed again.
    excluded: BTreeMap<NodeId, u64>,
}

impl Subscriber for LeaseGrantOracle {
    const TOPICS: Topics = FACT | IDENTITY | RAFT;
}

impl LeaseGrantOracle {
    pub(super) fn on_started(&mut self, check: &Check<'_>) {
        self.outstanding_until = check.now() + check.view.config.lease_horizon().as_micros();
    }

    pub(super) fn on_step(&mut self, check: &Check<'_>, boots: &mut BootSettings) {
        let (config, now) = (check.view.config, check.now());
        let settings = (config.lease, config.election_timeout);
        // Clocks may differ by 1% plus 1 ms.
        let lease_end = now + config.lease.as_micros() * 101 / 100 + 1_000;
        if check.notices().any(|notice| matches!(notice, Notice::ConfigLog(_))) {
            (self.inherited_until, self.granted, self.excluded) = (lease_end, BTreeMap::new(), BTreeMap::new());
        }
        for (to, body) in check.sent() {
            match *body {
                Body::Identity(IdentityMessage::Introduce { nonce, .. }) => {
                    boots.insert((check.id, nonce), settings);
                }
                Body::Identity(IdentityMessage::Known { nonce, .. }) => {
                    self.mismatched.remove(&to);
                    self.mismatched.extend(boots.get(&(to, nonce)).filter(|it| **it != settings).map(|_| to));
                }
                Body::ConfigLog(ref message) if config.lease > Duration::ZERO => {
                    self.on_sent(check, to, message, lease_end)
                }
                _ => {}
            }
        }
        if config.lease == Duration::ZERO {
            return;
        }
        if let Some((_, Body::ConfigLog(ConfigLogMessage::Propose { known, change, .. }))) = check.received()
            && check.view.node.leader().1 == Some(check.id)
            && check.view.node.last_entry().is_some_and(|last| last.epoch == *known && *known == check.cluster.epoch())
            && check.is_admitted_message()
        {
            let members = excluded_by(check.cluster, change);
            if members.iter().any(|member| now < self.granted_until(*member, Epoch(u64::MAX))) {
                let retry_at = now + 2 * config.election_timeout.as_micros();
                self.excluded.extend(members.into_iter().map(|member| (member, retry_at)));
            }
        }
        for (index, entry) in check.new_entries().filter(|(index, _)| *index == check.cluster.epoch().next()) {
            self.check_entry(check, index, &entry.change);
        }
    }

    fn on_sent(&mut self, check: &Check<'_>, to: NodeId, message: &ConfigLogMessage, lease_end: u64) {
        let received = check.received().and_then(|(from, body)| match body {
            Body::ConfigLog(received) if from == to => Some(received),
            _ => None,
        });
        match (message, received) {
            (ConfigLogMessage::Lease { since, .. }, _) => {
                let voters = super::raft::Voters::of(check).able;
                let other = voters.into_iter().chain([to]).find(|node| self.mismatched.contains(node));
                check.require(LeaseSettings, None, other.is_none(), || {
                    format!("grants a lease, although {other:?} has other settings")
                });
                check.require(
                    ExclusionProgress,
                    None,
                    self.excluded.get(&to).is_none_or(|at| check.now() >= *at),
                    || format!("grants {to} a lease while its exclusion from a chain waits for a lease to end"),
                );
                self.granted.insert((to, *since), lease_end);
                self.outstanding_until = self.outstanding_until.max(lease_end);
            }
            (ConfigLogMessage::Heard { sent, .. }, Some(ConfigLogMessage::Heartbeat { sent: received, .. }))
                if sent == received && !self.mismatched.contains(&to) =>
            {
                self.outstanding_until = check.now() + check.view.config.lease_horizon().as_micros();
            }
            (
                ConfigLogMessage::Vote { is_given: true, .. },
                Some(ConfigLogMessage::RequestVote { is_called: false, .. }),
            )
            | (ConfigLogMessage::TimeoutNow { .. }, _) => {
                check.require(LeaseSettings, None, !self.is_unsafe_leader(check, to), || {
                    format!("helps {to} to lead, which has other settings, while a lease may be valid")
                });
            }
            _ => {}
        }
    }

    fn is_unsafe_leader(&self, check: &Check<'_>, node: NodeId) -> bool {
        self.mismatched.contains(&node) && check.now() < self.outstanding_until
    }

    /// Returns the end of the leases that a member could use before `epoch`.
    fn granted_until(&self, member: NodeId, epoch: Epoch) -> u64 {
        self.granted.range((member, Epoch(0))..(member, epoch)).map(|(_, until)| *until).max().unwrap_or(0)
    }

    fn check_entry(&self, check: &Check<'_>, index: Epoch, change: &Change) {
        if matches!(change, Change::Voters(_)) {
            let other = check.cluster.voters().iter().find(|voter| self.is_unsafe_leader(check, voter.node));
            check.require(LeaseSettings, None, other.is_none(), || {
                format!("changes the voters while a lease may be valid, although {other:?} has other settings")
            });
        }
        for member in excluded_by(check.cluster, change) {
            // An entry may be stored long after it was appended. A lease granted since then is of no use without it.
            let until = self.inherited_until.max(self.granted_until(member, index));
            check.require(LeaseWait, None, check.now() >= until, || {
                format!("excludes {member} from a chain {} µs before its lease has surely ended", until - check.now())
            });
        }
    }
}

/// Returns the serving members that a change takes out of their chains.
fn excluded_by(cluster: &ClusterState, change: &Change) -> Vec<NodeId> {
    let Change::Partitions(steps) = change else { return Vec::new() };
    let excluded = |&PartitionChange { group, partition, ref step }: &PartitionChange| {
        let replicas = cluster.replicas(group, partition);
        let mut serving = replicas.chain().serving;
        serving.retain(|member| match step {
            Step::Out { node } => node == member,
            Step::UseNew => replicas.new_replicas().all(|slot| slot.node != *member),
            Step::WriteBoth { .. } | Step::Abort | Step::Count { .. } | Step::Renew { .. } => false,
        });
        serving
    };
    let is_chain = |it: &&PartitionChange| cluster.has_partition(it.group, it.partition) && cluster.is_chain(it.group);
    steps.iter().filter(is_chain).flat_map(excluded).collect()
}
