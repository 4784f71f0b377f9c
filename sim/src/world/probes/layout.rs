//! Layout probes: check each message and write against the cluster version and the current layout.

use crate::oracle::{Observation, Property};
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use quorate_core::cluster::ClusterVersion;
use quorate_core::io::message::{Body, Message};
use quorate_core::io::storage_op::{Fact, Step};
use quorate_core::types::id::NodeId;

impl Hosts {
    /// Checks that the build of `to` understands a message. Returns false if the handshake would have refused it.
    pub(in crate::world) fn check_message_version(
        &self,
        cx: &mut Context,
        node: usize,
        to: NodeId,
        message: &Message,
    ) -> bool {
        let version = message.body.min_version();
        if version <= ClusterVersion::OLDEST_SERVED && !matches!(message.body, Body::ConfigLog(_)) {
            return true;
        }
        let (sender, build) = (&self.all[node], self.all[to.0 as usize - 1].versions.build);
        if sender.cluster().is_some_and(|cluster| cluster.version() > build) {
            return false;
        }
        if version > build {
            let reason =
                format!("{} sent a message of cluster version {version} to {to}, which supports {build}", sender.id);
            cx.observe(Observation::OperationFailed { property: Property::VersionGate, reason });
        }
        true
    }

    /// Checks that a node stores nothing that its disk format does not allow, or that it has confirmed not to store.
    pub(in crate::world) fn check_stored_step(&self, cx: &mut Context, node: usize, step: &Step) {
        let host = &self.all[node];
        match step {
            Step::Fact(fact) => {
                let version = match &**fact {
                    Fact::Cluster(row) => row.min_version(),
                    Fact::Entry { entry, .. } => entry.change.min_version(),
                    _ => return,
                };
                if version > host.versions.disk {
                    let reason = format!(
                        "{} stored a row of cluster version {version} before it raised its disk format",
                        host.id
                    );
                    cx.observe(Observation::OperationFailed { property: Property::VersionGate, reason });
                }
            }
            Step::Merge { row, .. } | Step::AssignDot { row, .. } => {
                let Some(cluster) = host.cluster() else { return };
                let is_fenced =
                    cluster.reservation().is_some_and(|open| open.is_fenced() && open.keyspace().matches_key(&row.key));
                // A chain member stores whatever its head has ordered.
                if is_fenced && !cluster.is_chain(row.range.group) && !cluster.unconfirmed_members().contains(&host.id)
                {
                    let reason = format!("{} stored {:?} after confirming that its prefix is unused", host.id, row.key);
                    cx.observe(Observation::OperationFailed { property: Property::KeyspaceIsolation, reason });
                }
            }
            _ => {}
        }
    }
}
