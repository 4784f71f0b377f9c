//! Tracks what an undetected loss of durable data, or a forced recovery, can affect. Only that is exempt from the properties
//! that rely on disks, and only from then on.

use super::compared_chains::ComparedChains;
use crate::keys::Keys;
use crate::oracle::OpState;
use crate::table::Table;
use quorate_traces::OpKind;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::oracle) struct Rollbacks {
    /// The nodes that started on a disk that had silently lost data, or through which a recovery was forced.
    nodes: BTreeSet<usize>,
    /// The keys that are exempt if a disk has lied.
    keys: BTreeSet<usize>,
    pub(in crate::oracle) has_lying_disk: bool,
    /// The chain keys that are not exempt even so.
    pub(in crate::oracle) chains: ComparedChains,
    /// The keys that were written before the last forced recovery.
    given_up: BTreeSet<usize>,
    /// The number of operations that had begun by then.
    earlier_ops: u32,
    /// The keys of which damage has taken every copy of a version, with the number of operations that had begun.
    without_holders: BTreeMap<usize, u32>,
}

impl Rollbacks {
    /// Exempts a node and the keys that it has held. A chain member holds the position of every key of its chain, and any
    /// node may have forgotten a lease that it granted.
    pub(in crate::oracle) fn on_rolled_back(
        &mut self,
        keys: &Keys,
        node: usize,
        has_leases: bool,
        has_held: impl Fn(usize) -> bool,
    ) {
        self.nodes.insert(node);
        self.has_lying_disk = true;
        for (key, info) in keys.iter().enumerate() {
            if has_held(key) || info.is_chained() && (has_leases || info.replicas.contains(&(node as u32))) {
                self.keys.insert(key);
            }
        }
    }

    /// Exempts the operations so far, because an operator has given up a majority through `node`.
    pub(in crate::oracle) fn on_loss_accepted(&mut self, node: usize, ops: &Table<OpState>) {
        self.nodes.insert(node);
        self.earlier_ops = ops.len() as u32;
        let writes = ops.iter().filter(|op| op.what.is_some_and(|what| what != OpKind::Get));
        self.given_up.extend(writes.map(|op| op.key as usize));
    }

    pub(in crate::oracle) fn on_last_copy_lost(&mut self, key: usize, ops: &Table<OpState>) {
        self.without_holders.insert(key, ops.len() as u32);
    }

    /// A node that was rolled back may assign a version twice.
    pub(in crate::oracle) fn on_version_assigned(&mut self, node: usize, key: usize) {
        self.keys.extend(self.affects_node(node).then_some(key));
    }

    /// A node that was rolled back may undo a change of the configuration, or commit a conflicting one.
    pub(in crate::oracle) fn on_reconfigured(&mut self, key: usize) {
        self.keys.insert(key);
    }

    pub(in crate::oracle) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(in crate::oracle) fn affects_node(&self, node: usize) -> bool {
        self.nodes.contains(&node)
    }

    pub(in crate::oracle) fn affects_key(&self, key: usize) -> bool {
        self.affects_write(key, None)
    }

    /// Returns whether a write of a key may be lost. Without `op`, that may be any of its writes.
    pub(in crate::oracle) fn affects_write(&self, key: usize, op: Option<u32>) -> bool {
        self.has_lying_disk && self.keys.contains(&key) && !self.chains.is_protected(key)
            || self.given_up.contains(&key) && op.is_none_or(|op| op < self.earlier_ops)
            || self.without_holders.get(&key).is_some_and(|earlier_ops| op.is_none_or(|op| op < *earlier_ops))
    }
}
