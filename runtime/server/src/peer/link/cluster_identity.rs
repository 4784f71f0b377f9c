//! The cluster identity on the links: keeps out the members of another cluster with the same configuration.
//!
//! The node cannot do that by itself. It accepts committed changes from any sender with the id of a member, and it fences
//! itself when such a sender refuses its incarnation.

use super::Peers;
use crate::cluster_identity::ClusterIdentity;
use crate::peer::trust::PeerCredentials;

impl Peers {
    /// Sets the identity that later hellos announce and are checked against.
    pub(crate) fn set_cluster_identity(&mut self, identity: ClusterIdentity) {
        self.cluster_identity = identity;
    }

    /// Returns the identities in the hellos of the connected peers.
    pub(crate) fn announced_identities(&self) -> Vec<&ClusterIdentity> {
        self.links.keys().filter_map(|peer| Some(&self.credentials(*peer)?.announcement.cluster_identity)).collect()
    }

    /// Refuses an authenticated peer that belongs to another cluster.
    pub(super) fn check_cluster_identity(&self, credentials: &PeerCredentials) -> Result<(), String> {
        if !self.cluster_identity.is_other_cluster(&credentials.announcement.cluster_identity) {
            return Ok(());
        }
        Err(format!(
            "{} and {} belong to two clusters that were bootstrapped from the same configuration; no data was \
             exchanged; correct the peer address, or start the node that has the wrong data on an empty directory",
            self.names.node,
            credentials.name.escape_debug()
        ))
    }
}
