//! The version gate: keeps rows of a cluster version off a disk whose format number is still lower.
//!
//! An older build would open such a disk and misread them. All members raise their format before a version is
//! finalized, but a node that joins later, or returns after its removal, has not. It drops the newer entries and asks
//! its host to raise the format; they are sent again, like any lost message.
//!
//! State: the version of the disk, which the host reports, and the highest version that was dropped.

use crate::cluster::{Change, ClusterState, ClusterVersion};
use crate::io::message::{Body, ConfigLogMessage};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct VersionGate {
    disk: ClusterVersion,
    wanted: ClusterVersion,
}

impl VersionGate {
    pub(crate) fn recover(cluster: &ClusterState) -> Self {
        let version = cluster.version().max(ClusterVersion::OLDEST_SERVED);
        Self { disk: version, wanted: version }
    }

    pub(crate) fn disk_version(self) -> ClusterVersion {
        self.disk
    }

    pub(crate) fn wanted_disk_version(self) -> Option<ClusterVersion> {
        (self.wanted > self.disk).then_some(self.wanted)
    }

    pub(crate) fn on_disk_raised(&mut self, version: ClusterVersion) {
        self.disk = self.disk.max(version);
    }

    /// Returns whether a peer's message may be handled. Any may lead to a row of its version.
    pub(crate) fn admits(&mut self, body: &Body) -> bool {
        match body {
            _ if self.disk >= ClusterVersion::LATEST => true,
            // A proposal proves nothing about the cluster, so it must not end the possibility of a rollback.
            Body::ConfigLog(ConfigLogMessage::Propose { change, .. }) => change.min_version() <= self.disk,
            _ => self.admits_version(body.min_version()),
        }
    }

    pub(crate) fn admits_version(&mut self, version: ClusterVersion) -> bool {
        self.wanted = self.wanted.max(version);
        // The disk of a recorded node can be older.
        version <= self.disk.max(ClusterVersion::OLDEST_SERVED)
    }

    /// Returns whether the host's proposal may be sent. Only a valid finalization may exceed the cluster version.
    pub(crate) fn may_propose(self, cluster: &ClusterState, change: &Change) -> bool {
        change.min_version() <= cluster.version() || change.min_version() <= self.disk && cluster.is_valid_next(change)
    }
}
