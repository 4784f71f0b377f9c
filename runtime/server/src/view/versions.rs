//! The cluster versions that the connected nodes support, and the operator's request to raise the disk version.

use quorate_core::cluster::ClusterVersion;
use quorate_core::types::id::NodeId;

use super::Cluster;

impl Cluster {
    /// Asks the host to raise this node's disk version, at most to the one that it supports. The host tries until it
    /// succeeds or stops, and `Metrics::disk_version` shows the result.
    pub(crate) fn request_disk_version(&self, version: ClusterVersion) {
        self.requested_disk_version.set(version.max(self.requested_disk_version.get()));
    }

    pub(crate) fn requested_disk_version(&self) -> ClusterVersion {
        self.requested_disk_version.get()
    }

    /// Returns the highest cluster version that this node or a connected one supports, whether it is a member or not.
    pub(crate) fn supported_version_of(&self, node: NodeId) -> Option<ClusterVersion> {
        let view = self.view();
        if node == view.members[view.me].id {
            return Some(self.metrics.supported_version());
        }
        self.supported_versions.borrow().get(&node).copied()
    }

    pub(crate) fn set_supported_version(&self, node: NodeId, version: Option<ClusterVersion>) {
        let mut versions = self.supported_versions.borrow_mut();
        match version {
            Some(version) => versions.insert(node, version),
            None => versions.remove(&node),
        };
    }
}
