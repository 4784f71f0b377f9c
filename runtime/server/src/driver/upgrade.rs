//! The host's part in an upgrade: raises the disk version, and finalizes the cluster version once the hellos show that
//! every member has done so. A new cluster is in that state from its start.

use quorate_core::cluster::Change;
use std::path::PathBuf;

use quorate_core::IdentityStatus;
use quorate_core::cluster::{ClusterState, ClusterVersion};
use quorate_core::io::input::Input;
use quorate_core::types::id::Epoch;
use quorate_storage::marker;
use tracing::{info, warn};

use super::Driver;

#[derive(Debug, Default)]
pub(super) struct Upgrade {
    /// The directory that records the disk version. The memory engine has none, nor has an engine that a program
    /// opened by itself.
    pub(super) data_dir: Option<PathBuf>,
    /// Why the last attempt to raise the disk version failed.
    pub(super) problem: Option<String>,
    /// The epoch at which finalization was last considered.
    considered_at: Option<Epoch>,
}

/// Tells the operator that the node can no longer be rolled back.
pub(crate) fn log_raised_disk_version(version: ClusterVersion) {
    info!(ev = "disk.upgrade", "raised the disk version to {version}; older releases cannot use this node's data");
}

impl Driver {
    /// Takes the steps that have become due. Called in every iteration, so that a new cluster has its final epoch as
    /// early as possible.
    pub(super) fn advance_upgrade(&mut self) {
        // No notice announces this status.
        if self.node.standing() == IdentityStatus::Finalizing {
            self.cluster.set_standing(IdentityStatus::Finalizing);
        }
        if self.upgrade.problem.is_none() {
            self.raise_disk_version();
        }
        let epoch = self.node.cluster().map(ClusterState::epoch);
        if std::mem::replace(&mut self.upgrade.considered_at, epoch) != epoch {
            self.propose_finalization();
            self.propose_settings();
        }
    }

    /// Repeats the steps that failed or had to wait for a member.
    pub(super) fn retry_upgrade(&mut self) {
        self.raise_disk_version();
        self.propose_finalization();
        // A handshake that was in progress during finalization may have let an older release in.
        self.publish_versions();
    }

    /// Passes the node's versions on to the engine, the peer connections and the metrics.
    pub(super) fn publish_versions(&mut self) {
        let version = self.node.cluster().map_or(ClusterVersion::INITIAL, ClusterState::version);
        if self.upgrade.data_dir.is_some() {
            self.engine.on_disk_version(self.node.disk_version());
        }
        self.cluster.metrics.set_versions(version, self.node.disk_version());
        self.peers.set_own_versions(self.cluster.metrics.supported_version(), self.node.disk_version());
        for disconnected in self.peers.set_cluster_version(version) {
            self.cluster.on_disconnected(disconnected);
        }
    }

    fn raise_disk_version(&mut self) {
        let Some(state) = self.node.cluster() else { return };
        let wanted = self.node.wanted_disk_version().unwrap_or(state.version());
        let wanted = wanted.max(self.cluster.requested_disk_version()).min(self.cluster.metrics.supported_version());
        if wanted <= self.node.disk_version() {
            return;
        }
        if let Some(Err(error)) = self.upgrade.data_dir.as_ref().map(|data_dir| marker::raise(data_dir, wanted)) {
            let problem = format!("cannot raise the disk version to {wanted}: {error}; trying again every second");
            if self.upgrade.problem.as_ref() != Some(&problem) {
                warn!(ev = "disk.error", "{problem}");
            }
            self.upgrade.problem = Some(problem);
            return;
        }
        self.upgrade.problem = None;
        log_raised_disk_version(wanted);
        self.feed(Input::DiskVersionRaised(wanted));
        self.publish_versions();
    }

    fn propose_finalization(&mut self) {
        let (me, (term, leader)) = (self.peers.me(), self.node.leader());
        let Some(state) = self.node.cluster().filter(|_| leader == Some(me)) else { return };
        // An entry that is not applied yet may be the previous proposal.
        if state.last_applied().term != term || self.node.last_entry().is_some_and(|last| last.epoch > state.epoch()) {
            return;
        }
        let disk_version = |member| match member == me {
            true => Some(self.node.disk_version()),
            false => self.peers.disk_version_of(member).filter(|_| self.cluster.is_reachable(member)),
        };
        if let Some(finalization) = state.finalization(disk_version) {
            let change = Change::amend(finalization, state.epoch());
            self.feed(Input::Propose { change });
        }
    }
}
