//! The authentication state of the links: checks new connections, reviews established ones, and reports what is wrong.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;

use quorate_core::types::id::NodeId;

use super::{Link, Peers};
use crate::peer::handshake::HandshakeError;
use crate::peer::trust::PeerCredentials;
use crate::security::Security;
use crate::tls::Port;

/// The number of reviews that a connection may fail before it is closed. Its dialer can renew it in that time.
pub(super) const GRACE_REVIEWS: u8 = 3;

impl Peers {
    /// Sets the certificates and the secret with which connections are authenticated.
    /// A certificate is checked against the names in the handshake, so those default to the configured ones.
    pub(crate) fn set_security(&mut self, security: Arc<Security>) {
        if self.names.cluster.is_empty() {
            (self.names.cluster, self.names.node) = security.names();
        }
        self.security = security;
    }

    pub(in crate::peer) fn security(&self) -> Arc<Security> {
        Arc::clone(&self.security)
    }

    pub(crate) fn set_member_names(&mut self, names: BTreeMap<NodeId, String>) {
        self.member_names = names;
    }

    /// Returns the credentials of the current connection to `peer`.
    pub(super) fn credentials(&self, peer: NodeId) -> Option<&PeerCredentials> {
        Some(&self.links.get(&peer)?.connection.as_ref()?.credentials)
    }

    /// Checks the credentials of a new connection, and remembers a refusal for the status report.
    pub(in crate::peer) fn check_credentials(
        &mut self,
        credentials: &PeerCredentials,
        peer: Option<NodeId>,
        name: &str,
    ) -> Result<(), String> {
        let verdict = credentials.check(&self.security, &self.member_names, (peer, name));
        let verdict = verdict.and_then(|()| self.check_cluster_identity(credentials));
        let verdict = verdict.and_then(|()| self.check_dns_name(credentials));
        let verdict = verdict.and_then(|()| self.check_version(credentials, peer));
        if let (Err(reason), Some(link)) = (&verdict, peer.and_then(|peer| self.links.get_mut(&peer))) {
            link.refusal = Some(reason.clone());
        }
        verdict
    }

    /// Counts a failed attempt to dial `peer`, and remembers the reason if one side refused the other.
    pub(in crate::peer) fn on_dial_failed(&mut self, peer: NodeId, error: &HandshakeError) {
        self.counters.count_failed_handshake(error);
        let is_refusal = match error {
            HandshakeError::Refused(_) | HandshakeError::RefusedByPeer(_) => true,
            HandshakeError::Io(error) => error.kind() == ErrorKind::PermissionDenied,
            _ => false,
        };
        if let Some(link) = self.links.get_mut(&peer) {
            link.refusal = is_refusal.then(|| error.to_string());
        }
    }

    /// Returns whether the connection to `peer` has failed its last review.
    pub(in crate::peer) fn is_distrusted(&self, peer: NodeId) -> bool {
        self.links
            .get(&peer)
            .and_then(|link| link.connection.as_ref())
            .is_some_and(|current| current.failed_reviews > 0)
    }

    /// Checks every connection against the current settings, and closes those that keep failing. Must be called once
    /// per second.
    pub(crate) fn review_connections(&mut self) {
        for (&peer, link) in &mut self.links {
            let Some(connection) = &mut link.connection else { continue };
            let name = self.member_names.get(&peer).map_or("a joining node", String::as_str);
            let Err(reason) = connection.credentials.check(&self.security, &self.member_names, (Some(peer), name))
            else {
                connection.failed_reviews = 0;
                continue;
            };
            connection.failed_reviews = connection.failed_reviews.saturating_add(1);
            if connection.failed_reviews > GRACE_REVIEWS {
                self.security.report_refusal(Port::Peer, connection.credentials.remote.ip(), &reason);
                link.refusal = Some(reason);
                connection.wake();
            }
        }
    }

    /// Describes each member that was refused, or whose authentication is weaker than this node's.
    pub(crate) fn authentication_problems(&self) -> Vec<String> {
        let describe = |(peer, link): (&NodeId, &Link)| {
            let name = self.member_names.get(peer)?;
            match &link.connection {
                Some(current) => {
                    Some(format!("authentication: {name} {}", current.credentials.weakness(&self.security)?))
                }
                None => Some(format!("no connection with {name}: {}", link.refusal.as_ref()?)),
            }
        };
        self.links.iter().filter_map(describe).collect()
    }
}
