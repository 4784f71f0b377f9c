//! Join contacts: the peers from which a node learns the committed changes although its metadata does not list them.
//!
//! A node on an empty disk knows only the bootstrap members, which may all have left. Its host knows the current
//! members from a seed, and connects to them. The same holds for a member that was away while all others were replaced.
//!
//! State: the peers that the host has connected to while this node was joining, or that its metadata lacked.

use crate::cluster::ClusterState;
use crate::io::message::{Body, ConfigLogMessage, IdentityMessage};
use crate::state::context::Context;
use crate::types::id::NodeId;
use alloc::collections::BTreeSet;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct JoinContacts(BTreeSet<NodeId>);

impl JoinContacts {
    pub(crate) fn on_connected(&mut self, cluster: &ClusterState, peer: NodeId, is_joining: bool) {
        if is_joining || is_unknown(cluster, peer) {
            self.0.insert(peer);
        }
    }

    pub(crate) fn contains(&self, peer: NodeId) -> bool {
        self.0.contains(&peer)
    }

    /// Returns whether a contact has joined the cluster in a change that this node has not applied.
    pub(crate) fn is_later_member(&self, cluster: &ClusterState, peer: NodeId) -> bool {
        self.0.contains(&peer) && is_unknown(cluster, peer)
    }

    /// Sends a join request to the contacts that the identity protocol does not ask.
    pub(crate) fn request_join(&self, cx: &mut Context<'_>) {
        for &peer in &self.0 {
            if peer != cx.shared.me && !cx.shared.cluster.is_member(peer) {
                cx.send(peer, Body::Identity(IdentityMessage::AskIn { bootstrap: cx.shared.fingerprint }));
            }
        }
    }

    /// Returns whether a message is a contact's answer: the committed changes that this node lacks.
    pub(crate) fn is_answer(&self, from: NodeId, body: &Body) -> bool {
        self.0.contains(&from)
            && matches!(body, Body::ConfigLog(ConfigLogMessage::Entries { .. } | ConfigLogMessage::State { .. }))
    }
}

fn is_unknown(cluster: &ClusterState, node: NodeId) -> bool {
    !cluster.is_member(node) && cluster.member_row(node).is_none()
}
