//! Cluster versions on the links: announces this node's, reports those of its peers, and keeps out every node whose
//! release does not support the cluster's version.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_core::cluster::ClusterVersion;
use quorate_core::types::id::NodeId;
use tracing::warn;

use super::Peers;
use crate::peer::announcement::Announcement;
use crate::peer::trust::PeerCredentials;

/// How long the status reports a refused node that is not a member. A node that still runs tries again sooner.
const REFUSAL_TTL: Duration = Duration::from_secs(10);
const REFUSALS_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct Versions {
    /// The version that a peer must support.
    required: ClusterVersion,
    supported: ClusterVersion,
    disk: ClusterVersion,
    /// The reasons for which nodes that are not members were refused, each with its latest time.
    refusals: BTreeMap<String, Instant>,
}

impl Default for Versions {
    fn default() -> Self {
        Self {
            required: ClusterVersion::OLDEST_SERVED,
            supported: ClusterVersion::LATEST,
            disk: ClusterVersion::OLDEST_SERVED,
            refusals: BTreeMap::new(),
        }
    }
}

impl Versions {
    fn refusal(&self, PeerCredentials { name, announcement, .. }: &PeerCredentials) -> Option<String> {
        let name = if name.is_empty() { "the peer" } else { name };
        (announcement.supported_version < self.required).then(|| {
            format!(
                "{} runs a release that supports only cluster version {}, but this cluster needs version {}; start it \
                 with this release, and without a lower cluster.version_max",
                name.escape_debug(),
                announcement.supported_version,
                self.required
            )
        })
    }
}

impl Peers {
    pub(crate) fn set_own_versions(&mut self, supported: ClusterVersion, disk: ClusterVersion) {
        (self.versions.supported, self.versions.disk) = (supported, disk);
    }

    /// Sets the cluster's version, which peers must support. Disconnects those that do not, and returns them.
    pub(crate) fn set_cluster_version(&mut self, version: ClusterVersion) -> Vec<NodeId> {
        self.versions.required = version.max(ClusterVersion::OLDEST_SERVED);
        let mut outdated = Vec::new();
        for (&peer, link) in &mut self.links {
            let Some(connection) = &link.connection else { continue };
            let Some(reason) = self.versions.refusal(&connection.credentials) else { continue };
            warn!(ev = "peer.refused", peer = %peer, "closed a connection: {reason}");
            link.refusal = Some(reason);
            connection.wake();
            outdated.push((peer, connection.number));
        }
        outdated.into_iter().filter_map(|(peer, number)| self.detach(peer, number).then_some(peer)).collect()
    }

    /// Returns the highest cluster version that a connected peer supports.
    pub(crate) fn supported_version_of(&self, peer: NodeId) -> Option<ClusterVersion> {
        Some(self.credentials(peer)?.announcement.supported_version)
    }

    /// Returns the disk version that a member had when it connected. A node that asks to replace the member has
    /// another disk, so it does not count.
    pub(crate) fn disk_version_of(&self, peer: NodeId) -> Option<ClusterVersion> {
        Some(self.credentials(peer).filter(|credentials| !credentials.is_joining)?.announcement.disk_version)
    }

    /// Describes each node that recently could not join because of its release.
    pub(crate) fn version_notes(&mut self) -> Vec<String> {
        self.versions.refusals.retain(|_, at| at.elapsed() < REFUSAL_TTL);
        self.versions.refusals.keys().map(|reason| format!("refused a joining node: {reason}")).collect()
    }

    pub(in crate::peer) fn announcement(&self) -> Announcement {
        Announcement {
            supported_version: self.versions.supported,
            disk_version: self.versions.disk,
            moved_to: self.own_moved_to().cloned(),
            cluster_port: self.cluster_port,
            cluster_identity: self.cluster_identity.clone(),
            dns_name: self.dns_name,
        }
    }

    /// Refuses an authenticated peer whose release is too old.
    pub(super) fn check_version(&mut self, credentials: &PeerCredentials, peer: Option<NodeId>) -> Result<(), String> {
        let Some(reason) = self.versions.refusal(credentials) else { return Ok(()) };
        // A member's refusal is kept in its link.
        if !peer.is_some_and(|peer| self.is_known_member(peer)) && self.versions.refusals.len() < REFUSALS_MAX {
            self.versions.refusals.insert(reason.clone(), Instant::now());
        }
        Err(reason)
    }
}
