//! Tracks the chain keys that an undetected old disk does not excuse, because its node must compare its log with those of
//! the other members.

use super::chains::ChainOracle;
use crate::keys::Keys;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::oracle) struct ComparedChains {
    /// The nodes that serve from a disk that has lost data.
    old_nodes: BTreeSet<usize>,
    protected: BTreeSet<usize>,
}

impl ComparedChains {
    /// Records an undetected loss. `is_compared` says whether the comparison is all that the chains rely on.
    pub(in crate::oracle) fn on_old_disk(&mut self, keys: &Keys, chains: &ChainOracle, node: usize, is_compared: bool) {
        if !is_compared {
            self.protected.clear();
        } else if self.old_nodes.is_empty() {
            self.protected = (0..keys.len()).filter(|&key| keys[key].is_chained()).collect();
        }
        self.old_nodes.insert(node);
        self.on_members(keys, chains);
    }

    /// Gives up the chains whose only serving member has an old disk, and those that have two such members.
    pub(in crate::oracle) fn on_members(&mut self, keys: &Keys, chains: &ChainOracle) {
        self.protected.retain(|&key| {
            let serving = chains.serving(keys[key].partition);
            let old = serving.iter().filter(|node| self.old_nodes.contains(node)).count();
            old <= 1 && old < serving.len()
        });
    }

    /// A voter with an old disk has let two changes commit in one epoch, so a chain may have two sets of members.
    pub(in crate::oracle) fn on_conflicting_metadata(&mut self) {
        self.protected.clear();
    }

    pub(in crate::oracle) fn is_protected(&self, key: usize) -> bool {
        self.protected.contains(&key)
    }

    pub(in crate::oracle) fn has_old_disk(&self, node: usize) -> bool {
        self.old_nodes.contains(&node)
    }
}
