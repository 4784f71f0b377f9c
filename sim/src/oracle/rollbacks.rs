//! Tracks the nodes and keys that an undetected loss of durable data can affect. Only those are exempt from the
//! properties that rely on disks, and only from then on.

use crate::keys::Keys;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Rollbacks {
    /// The nodes that started on a disk that had silently lost data.
    nodes: BTreeSet<usize>,
    /// The keys that are exempt if there is such a node.
    keys: BTreeSet<usize>,
    /// Whether a disk has lied. Otherwise the only loss is one that an operator has accepted.
    pub(super) has_lying_disk: bool,
}

impl Rollbacks {
    /// Exempts a node and the keys that it may store. Chains depend on leases, which a node may have forgotten.
    pub(super) fn on_rolled_back(&mut self, keys: &Keys, node: usize) {
        self.nodes.insert(node);
        self.has_lying_disk = true;
        for (key, info) in keys.iter().enumerate() {
            if info.replicas.contains(&(node as u32)) || info.keyspace.sloppy || info.is_chained() {
                self.keys.insert(key);
            }
        }
    }

    /// Exempts every key, because an operator has given up a majority through `node`.
    pub(super) fn on_loss_accepted(&mut self, keys: &Keys, node: usize) {
        self.nodes.insert(node);
        self.keys.extend(0..keys.len());
    }

    /// A node that was rolled back may assign a version twice.
    pub(super) fn on_version_assigned(&mut self, node: usize, key: usize) {
        self.keys.extend(self.affects_node(node).then_some(key));
    }

    /// A node that was rolled back may undo a change of the configuration, or commit a conflicting one.
    pub(super) fn on_reconfigured(&mut self, key: usize) {
        self.keys.insert(key);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(super) fn affects_node(&self, node: usize) -> bool {
        self.nodes.contains(&node)
    }

    pub(super) fn affects_key(&self, key: usize) -> bool {
        !self.is_empty() && self.keys.contains(&key)
    }
}
