//! The cluster identity on the links: keeps out the members of another cluster with the same configuration.
//!
//! The node cannot do that by itself. It accepts committed changes from any sender with the id of a member, and it fences
//! itself when such a sender refuses its incarnation.
//!
//! An empty node has no identity, and could be admitted by any cluster whose stale DNS record leads to it. For replicas
//! of `cluster.dns_name`, two rules prevent that. The first compares the names. The second needs nothing of the peer but
//! its identity, so it also works if the names are equal or the peer announces none: an empty replica chooses its cluster
//! by dialing, and never by being dialed.

use super::Peers;
use crate::cluster_identity::ClusterIdentity;
use crate::peer::dns_name::DnsNameHash;
use crate::peer::trust::PeerCredentials;

impl Peers {
    /// Sets the identity that later hellos announce and are checked against.
    pub(crate) fn set_cluster_identity(&mut self, identity: ClusterIdentity) {
        self.cluster_identity = identity;
    }

    /// Sets the DNS name that later hellos announce and are checked against.
    pub(crate) fn set_dns_name(&mut self, dns_name: Option<DnsNameHash>) {
        self.dns_name = dns_name;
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

    /// Refuses a replica with another DNS name, unless both are members of one cluster, whose name is being changed.
    pub(super) fn check_dns_name(&self, credentials: &PeerCredentials) -> Result<(), String> {
        let theirs = &credentials.announcement;
        let is_other_name = self.dns_name.zip(theirs.dns_name).is_some_and(|(ours, theirs)| ours != theirs);
        if !is_other_name || self.cluster_identity.is_same_cluster(&theirs.cluster_identity) {
            return Ok(());
        }
        Err(format!(
            "{} and {} have different values of cluster.dns_name; no data was exchanged; wait for a stale DNS record to \
             expire, or give all replicas of a set the same name",
            self.names.node,
            credentials.name.escape_debug()
        ))
    }

    /// Refuses a member that dials an empty replica, unless that is already connected to the member's cluster. No
    /// connection is lost that way, because a node that awaits admission dials every member.
    pub(in crate::peer) fn check_dialer(&self, credentials: &PeerCredentials) -> Result<(), String> {
        let theirs = &credentials.announcement.cluster_identity;
        let is_empty_replica =
            self.dns_name.is_some() && !self.names.applicant.is_empty() && self.cluster_identity.is_empty();
        let is_reached = || self.announced_identities().iter().any(|reached| reached.is_same_cluster(theirs));
        if !is_empty_replica || theirs.is_empty() || is_reached() {
            return Ok(());
        }
        Err(format!(
            "{} is empty, and has not reached this cluster through its own DNS names yet; if it belongs here, it \
             connects by itself",
            self.names.node
        ))
    }
}
