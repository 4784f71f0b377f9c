//! Derives the [`ClusterIdentity`] from what the node has stored, and from the hellos of its peers.
//!
//! The Raft log names every incarnation that was admitted after the bootstrap. The first incarnations of the bootstrap
//! members are only in the node's records of its peers, which a replacement overwrites. So members pass on what they know
//! in their hellos, and keep it in a file.

use std::collections::BTreeSet;

use quorate_core::IdentityStatus;
use quorate_core::cluster::ClusterState;
use quorate_core::io::storage_op::{Fact, Step, StoreOp};
use quorate_core::types::id::{Incarnation, NodeId};

use super::Driver;
use crate::cluster_identity::{Admission, ClusterIdentity};

/// The incarnations that are known to have belonged to this node's cluster.
#[derive(Debug, Default)]
pub(super) struct KnownAdmissions {
    admissions: BTreeSet<Admission>,
    /// The incarnations that the node has accepted since the last update.
    accepted: Vec<(NodeId, Incarnation)>,
    /// Until the node is a member, those that it accepts may belong to any cluster.
    was_member: bool,
}

impl KnownAdmissions {
    /// Notes the peer that a storage operation of the identity protocol records, if there is one.
    pub(super) fn on_store(&mut self, op: &StoreOp) {
        let StoreOp::Apply { steps } = op else { return };
        for step in steps.iter() {
            if let Step::Fact(fact) = step
                && let Fact::Peer { peer, known } = &**fact
            {
                self.accepted.push((*peer, known.incarnation));
            }
        }
    }

    fn update(&mut self, state: &ClusterState, announced: &[&ClusterIdentity]) {
        let bootstrap_members = self.accepted.drain(..).filter(|(node, _)| state.bootstrap().has_member(*node));
        let first = |(node, incarnation)| Admission { epoch: ClusterState::BOOTSTRAP_EPOCH, node, incarnation };
        self.admissions.extend(bootstrap_members.map(first));
        self.admissions.retain(|known| {
            known.epoch > ClusterState::BOOTSTRAP_EPOCH || !state.was_admitted(known.node, known.incarnation)
        });
        self.admissions.extend(state.member_rows().filter_map(|row| {
            let (node, admitted) = (row.member.id, state.admitted_incarnation(row.member.id)?);
            Some(Admission { epoch: admitted.admitted, node, incarnation: admitted.incarnation })
        }));
        for admissions in announced.iter().map(|identity| identity.admissions()) {
            if admissions.iter().any(|admission| self.admissions.contains(admission)) {
                self.admissions.extend(admissions);
            }
        }
    }
}

impl Driver {
    /// Continues with the identity of a node that was a member before this start. `saved` is ignored if an earlier
    /// incarnation has left it.
    pub(super) fn restore_cluster_identity(&mut self, peers: Vec<(NodeId, Incarnation)>, saved: &ClusterIdentity) {
        let own = self.node.sender().map(|sender| sender.incarnation);
        let is_own = saved.incarnations().any(|incarnation| Some(incarnation) == own);
        let admissions = saved.admissions().iter().filter(|_| is_own).copied().collect();
        self.known_admissions = KnownAdmissions { admissions, accepted: peers, was_member: true };
        self.publish_cluster_identity();
    }

    /// Passes the current identity on to the peer connections and the clients' view.
    pub(super) fn publish_cluster_identity(&mut self) {
        let known = &mut self.known_admissions;
        known.was_member |= matches!(self.node.standing(), IdentityStatus::Finalizing | IdentityStatus::Member);
        let Some((state, sender)) = self.node.cluster().zip(self.node.sender()).filter(|_| known.was_member) else {
            return;
        };
        known.accepted.push((self.peers.me(), sender.incarnation));
        known.update(state, &self.peers.announced_identities());
        let identity = ClusterIdentity::new(&known.admissions, sender.incarnation);
        if identity != *self.cluster.view().identity() {
            self.peers.set_cluster_identity(identity.clone());
            self.cluster.set_identity(identity);
        }
    }
}
