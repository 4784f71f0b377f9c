//! The version gate: keeps rows of a cluster version off a disk whose format number is still lower.
//!
//! An older build would open such a disk and misread them. All members raise their format before a version is
//! finalized, but a node that joins later, or returns after its removal, has not. It drops the newer entries and asks
//! its host to raise the format; they are sent again, like any lost message.
//!
//! State: the version of the disk, which the host reports, and the highest version that was dropped.

use crate::cluster::{Change, ClusterState, ClusterVersion};
use crate::io::message::{Body, ChainMessage, ConfigLogMessage};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct VersionGate {
    disk: ClusterVersion,
    wanted: ClusterVersion,
}

impl VersionGate {
    pub(crate) fn recover(cluster: &ClusterState) -> Self {
        Self { disk: cluster.version(), wanted: cluster.version() }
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

    /// Returns whether a peer's message may be handled.
    pub(crate) fn admits(&mut self, message: &ConfigLogMessage) -> bool {
        let version = message.min_version();
        // A proposal proves nothing about the cluster, so it must not end the possibility of a rollback.
        if !matches!(message, ConfigLogMessage::Propose { .. }) {
            self.wanted = self.wanted.max(version);
        }
        version <= self.disk
    }

    /// Returns whether a message of another protocol may be handled. From version 3 on, any may lead to a row of its version.
    pub(crate) fn admits_other(&mut self, body: &Body) -> bool {
        if self.disk >= ClusterVersion::LATEST || matches!(body, Body::ConfigLog(_) | Body::Chain(_)) {
            return true;
        }
        let version = body.min_version();
        version < ClusterVersion(3) || self.admits_version(version)
    }

    /// Returns whether a chain message may be handled. Handling one of version 2 can store a value with a TTL.
    pub(crate) fn admits_chain(&mut self, message: &ChainMessage) -> bool {
        // An answer stores nothing.
        if self.disk >= ClusterVersion::LATEST || matches!(message, ChainMessage::Answer { .. }) {
            return true;
        }
        self.admits_version(message.min_version())
    }

    fn admits_version(&mut self, version: ClusterVersion) -> bool {
        self.wanted = self.wanted.max(version);
        version <= self.disk
    }

    /// Returns whether the host's proposal may be sent. Only a valid finalization may exceed the cluster version.
    pub(crate) fn may_propose(self, cluster: &ClusterState, change: &Change) -> bool {
        change.min_version() <= cluster.version() || change.min_version() <= self.disk && cluster.is_valid_next(change)
    }
}
