//! Decides whether a peer may connect, and stay connected, given its certificate and its proof of the cluster secret.
//! A node with neither TLS nor a secret trusts only its own account.
//!
//! A certificate binds a node's name, not its id, because a node gets its id only when it joins. The member list maps
//! one to the other.

use std::collections::BTreeMap;

use quorate_core::types::id::NodeId;

use super::announcement::Announcement;
use crate::security::{Remote, Security};
use crate::tls::Port;

/// What a peer has shown about the cluster secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    /// This node has no secret to compare with.
    NotChecked,
    Valid,
    Invalid,
    /// The peer has no secret.
    Absent,
}

impl Proof {
    fn problem(self) -> Option<&'static str> {
        match self {
            Self::NotChecked | Self::Valid => None,
            Self::Invalid => Some("has a different cluster secret"),
            Self::Absent => Some("has no cluster secret"),
        }
    }
}

/// The authentication of one peer connection.
#[derive(Debug)]
pub(super) struct PeerCredentials {
    pub(super) remote: Remote,
    pub(super) proof: Proof,
    /// Whether the peer has said that its clients need no authentication.
    pub(super) is_open_to_clients: bool,
    /// Whether the peer asked for the member list or for admission.
    pub(super) is_joining: bool,
    /// The name under which the peer asks to join, if it does.
    pub(super) requested_name: Option<String>,
    /// The name in the peer's hello.
    pub(super) name: String,
    pub(super) announcement: Announcement,
}

impl PeerCredentials {
    /// Returns the reason for refusing the peer named `name`, which claims the id `peer` unless it is anonymous.
    pub(super) fn check(
        &self,
        security: &Security,
        members: &BTreeMap<NodeId, String>,
        (peer, name): (Option<NodeId>, &str),
    ) -> Result<(), String> {
        security.check(&self.remote, Port::Peer)?;
        if let Some(holder) = self.remote.identity() {
            let member = peer.and_then(|peer| members.get(&peer));
            if let Some(claimed) = member.into_iter().chain(&self.requested_name).find(|name| **name != holder.name) {
                return Err(format!(
                    "the certificate of {holder} has the wrong name for node {}",
                    claimed.escape_debug()
                ));
            }
            if peer.is_some() && member.is_none() && members.values().any(|member| *member == holder.name) {
                return Err(format!("the certificate of {holder} belongs to a member with another id"));
            }
        }
        let name = name.escape_debug();
        if self.remote.is_plaintext() && !security.is_peer_auth_optional() {
            const KEYS: &str = "see cluster.secret_file and cluster.peer_auth";
            if let Some(problem) = self.proof.problem() {
                return Err(format!("{name} {problem}; {KEYS}"));
            }
            if self.proof == Proof::NotChecked
                && let Err(served) = self.remote.check_account()
            {
                return Err(format!("{name} has met a node without a cluster secret, which serves {served}; {KEYS}"));
            }
        }
        if self.requested_name.is_some() && self.is_open_to_clients && security.requires_client_authentication() {
            return Err(format!(
                "{name} would serve clients without authentication; give it the cluster's auth.password_file or \
                 auth.users_file"
            ));
        }
        Ok(())
    }

    /// Describes how an accepted peer's authentication falls short of this node's.
    pub(super) fn weakness(&self, security: &Security) -> Option<&'static str> {
        let is_open = self.is_open_to_clients && security.requires_client_authentication();
        self.proof.problem().or(is_open.then_some("serves clients without authentication"))
    }
}
