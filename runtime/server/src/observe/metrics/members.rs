//! Member and cluster health metrics, updated on every change and read by all endpoints.

use super::labels::{HealthLabel, PeerLabel, PeerStateLabels, StateLabel};
use super::{Metrics, NodeState};
use crate::observe::health::{Health, PartitionHealth, ReplicationStatus, Verdict};
use crate::observe::impairments::Impairments;
use crate::peer::{PeerLinkStats, PeerState};
use quorate_core::cluster::availability::KeyspaceHealth;
use std::sync::PoisonError;
use std::time::Instant;

/// The reason why a node is in [`NodeState::Blank`], which covers both fenced and joining nodes.
#[derive(Clone, Debug)]
pub(crate) enum NotServing {
    /// It can never serve with its current data.
    Fenced(String),
    /// It serves once it has been admitted.
    Joining(String),
}

impl std::fmt::Display for NotServing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Fenced(reason) => write!(f, "fenced: {reason}"),
            Self::Joining(reason) => write!(f, "not serving yet: {reason}"),
        }
    }
}

impl Metrics {
    /// Sets the number of reachable members, including this node, and of unreachable ones.
    pub(crate) fn set_members(&self, up: usize, down: usize) {
        self.members.get_or_create(&StateLabel { state: "up" }).set(up as i64);
        self.members.get_or_create(&StateLabel { state: "down" }).set(down as i64);
    }

    fn set_partitions(&self, health: PartitionHealth) {
        let PartitionHealth { ok, quorum, lost, failures_tolerated, .. } = health;
        for (health, count) in [("ok", ok), ("quorum", quorum), ("lost", lost)] {
            self.partitions.get_or_create(&HealthLabel { health }).set(count as i64);
        }
        self.failures_tolerated.set(failures_tolerated as i64);
    }

    /// Updates the cluster health and the per-peer metrics.
    pub(crate) fn set_health(&self, mut health: Health) {
        self.set_partitions(health.partitions);
        for member in &health.members {
            self.set_peer(&member.name, &member.way);
        }
        let mut last = self.health.lock().unwrap_or_else(PoisonError::into_inner);
        let is_gone = |name: &str| health.members.iter().all(|member| member.name != name);
        last.members
            .iter()
            .filter(|member| is_gone(&member.name))
            .for_each(|member| self.remove_peer_series(&member.name));
        health.update_since(&last, Instant::now());
        *last = health;
    }

    pub(crate) fn set_keyspace_health(&self, keyspaces: Vec<KeyspaceHealth>) {
        let unavailable = keyspaces.iter().filter(|it| it.availability.unreadable + it.availability.unwritable > 0);
        self.unavailable_keyspaces.set(unavailable.count() as i64);
        *self.keyspace_health.lock().unwrap_or_else(PoisonError::into_inner) = keyspaces;
    }

    pub(crate) fn set_impairments(&self, impairments: Impairments) {
        *self.impairments.lock().unwrap_or_else(PoisonError::into_inner) = impairments;
    }

    pub(crate) fn impairments(&self) -> Impairments {
        self.impairments.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn keyspace_health(&self) -> Vec<KeyspaceHealth> {
        self.keyspace_health.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the most recently recorded cluster health.
    pub fn health(&self) -> Health {
        let health = self.health.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Health { disk: self.troubles.active(), clock: self.clock_problem(), ..health }
    }

    /// Returns the verdict and a one-line summary for the node named `name`. A node that is not serving reports only
    /// the reason, because it knows little about the others.
    pub fn summary(&self, name: &str, health: &Health) -> (Verdict, String) {
        match self.node_state() {
            NodeState::Starting if !health.awaited.is_empty() => {
                let awaited = health.awaited.join(", ");
                (Verdict::Fail, format!("bootstrap requires every member to connect once; waiting for {awaited}"))
            }
            NodeState::Starting => match self.unconfirmed_restart() {
                Some(restart) => (Verdict::Fail, format!("{name} {restart}")),
                None => (Verdict::Fail, format!("{name} is starting")),
            },
            NodeState::Blank => match self.not_serving() {
                Some(condition) => (Verdict::Fail, format!("{name} is {condition}")),
                None => (Verdict::Fail, format!("{name} is not serving")),
            },
            NodeState::Ready | NodeState::Draining => {
                let (verdict, text) = health.summary_with(&self.keyspace_health(), Instant::now());
                let note = self.impairments().note();
                (if note.is_empty() { verdict } else { verdict.max(Verdict::Degraded) }, text + &note)
            }
        }
    }

    /// Sets how far a member's clock is ahead of this node's.
    pub fn set_clock_offset(&self, peer: String, ahead_micros: i64) {
        self.clock_offsets.get_or_create(&PeerLabel { peer }).set(ahead_micros as f64 / 1e6);
    }

    /// Updates the hint backlog and anti-entropy status of this node's replicas.
    pub(crate) fn set_copies(&self, copies: ReplicationStatus) {
        self.hints_pending.clear();
        for (peer, partitions) in &copies.kept_for {
            self.hints_pending.get_or_create(&PeerLabel { peer: peer.clone() }).set(*partitions as i64);
        }
        let oldest = copies.equal.iter().map(|(_, at)| at.elapsed()).max();
        self.repair_oldest_seconds.set(oldest.unwrap_or_default().as_secs() as i64);
        *self.copies.lock().unwrap_or_else(PoisonError::into_inner) = copies;
    }

    /// Returns the most recently recorded hint backlog and anti-entropy status.
    pub fn copies(&self) -> ReplicationStatus {
        self.copies.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_peer(&self, name: &str, link: &PeerLinkStats) {
        let label = PeerLabel { peer: name.to_owned() };
        for state in PeerState::ALL {
            let labels = PeerStateLabels { peer: name.to_owned(), state: state.label() };
            self.peer_states.get_or_create(&labels).set(i64::from(state == link.state));
        }
        match link.round_trip {
            Some(time) => {
                self.peer_round_trips.get_or_create(&label).set(time.as_micros() as f64 / 1e6);
            }
            None => drop(self.peer_round_trips.remove(&label)),
        }
        // Create the series at 0: a member is considered up until gossip says otherwise.
        drop(self.peer_suspicion.get_or_create(&label));
        self.peer_queues.get_or_create(&label).set(link.queued_bytes as i64);
        let dropped = self.peer_drops.get_or_create(&label);
        // The source count restarts when a member leaves and rejoins, but a counter must never decrease.
        dropped.inc_by(link.dropped.saturating_sub(dropped.get()));
    }

    fn remove_peer_series(&self, name: &str) {
        let label = PeerLabel { peer: name.to_owned() };
        for state in PeerState::ALL {
            self.peer_states.remove(&PeerStateLabels { peer: name.to_owned(), state: state.label() });
        }
        self.peer_round_trips.remove(&label);
        self.clock_offsets.remove(&label);
        self.peer_suspicion.remove(&label);
        self.peer_queues.remove(&label);
        self.peer_drops.remove(&label);
        self.remove_replica_series(name);
    }
}
