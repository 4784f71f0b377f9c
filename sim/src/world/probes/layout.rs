//! Layout probes: check each message and write against the cluster version and the current layout.

use super::chain_log::update_of;
use crate::oracle::{Observation, Property};
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use quorate_node::cluster::ClusterVersion;
use quorate_node::io::message::{Body, ChainMessage, ForwardMessage, Message};
use quorate_node::io::storage_op::{Fact, Step};
use quorate_node::types::chain_update::{Attempt, Condition, Update};
use quorate_node::types::config::BootstrapConfig;
use quorate_node::types::id::NodeId;
use quorate_node::types::keyspace::Need;
use quorate_node::types::version::Hlc;

/// Returns whether an update has the form that only cluster version 2 understands.
fn has_deadline(update: &Update) -> bool {
    !update.is_met && update.content.is_some()
}

impl Hosts {
    /// Checks that the build of `to` understands a message. Returns false if the handshake would have refused it.
    pub(in crate::world) fn check_message_version(
        &self,
        cx: &mut Context,
        node: usize,
        to: NodeId,
        message: &Message,
    ) -> bool {
        let version =
            match &message.body {
                Body::ConfigLog(message) => message.version(),
                Body::Forward(ForwardMessage::Write { need: Need::Homes(count), .. })
                    if *count > BootstrapConfig::RF_LIMIT =>
                {
                    ClusterVersion(2)
                }
                Body::Chain(ChainMessage::Order {
                    attempt: Attempt { when: Condition::Version(marker), .. }, ..
                }) if marker.hlc > Hlc::MAX => ClusterVersion(2),
                Body::Chain(ChainMessage::Append { update, .. }) if has_deadline(update) => ClusterVersion(2),
                _ => return true,
            };
        let (sender, build) = (&self.all[node], self.all[to.0 as usize - 1].versions.build);
        if sender.cluster().is_some_and(|cluster| cluster.version() > build) {
            return false;
        }
        if version > build {
            let reason =
                format!("{} sent a message of cluster version {version} to {to}, which supports {build}", sender.id);
            cx.observe(Observation::OperationFailed { property: Property::SoundFrames, reason });
        }
        true
    }

    /// Checks that a node stores nothing that its disk format does not allow, or that it has confirmed not to store.
    pub(in crate::world) fn check_stored_step(&self, cx: &mut Context, node: usize, step: &Step) {
        let host = &self.all[node];
        match step {
            Step::Fact(fact) => {
                let version = match &**fact {
                    Fact::Cluster(row) => row.version(),
                    Fact::Entry { entry, .. } => entry.change.version(),
                    _ => return,
                };
                if version > host.versions.disk {
                    let reason = format!(
                        "{} stored a row of cluster version {version} before it raised its disk format",
                        host.id
                    );
                    cx.observe(Observation::OperationFailed { property: Property::SoundFrames, reason });
                }
            }
            // Only a build that knows version 2 can produce such an update, which spares most runs the decoding.
            Step::Put { .. }
                if host.versions.disk == ClusterVersion::INITIAL
                    && host.versions.build > host.versions.disk
                    && update_of(step).as_ref().is_some_and(has_deadline) =>
            {
                let reason = format!("{} stored a chain update with a TTL before it raised its disk format", host.id);
                cx.observe(Observation::OperationFailed { property: Property::SoundFrames, reason });
            }
            Step::Merge { row, .. } | Step::Mint { row, .. } => {
                let Some(cluster) = host.cluster() else { return };
                let is_fenced =
                    cluster.reservation().is_some_and(|open| open.is_fenced() && open.keyspace().matches_key(&row.key));
                // A chain member stores whatever its head has ordered.
                if is_fenced && !cluster.is_chain(row.range.group) && !cluster.unconfirmed_members().contains(&host.id)
                {
                    let reason = format!("{} stored {:?} after confirming that its prefix is unused", host.id, row.key);
                    cx.observe(Observation::OperationFailed { property: Property::NoLostAck, reason });
                }
            }
            _ => {}
        }
    }
}
