//! Tracks the replicas that the cluster has given up without their part, as with `remove --lost` or `down_after`.
//!
//! Such a replica cannot tell its removal from a network partition, in which it must answer reads at `one`. Every other
//! former replica was a source of its move, and knows that it must ask the new replica set.

use quorate_core::cluster::Replicas;
use quorate_core::types::id::Epoch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::oracle) struct FormerReplicas {
    /// The last epoch at which a replica was given up, by key and node.
    given_up: BTreeMap<(usize, u32), Epoch>,
    /// The epoch of a key's partition on each node.
    known: BTreeMap<(usize, u32), Epoch>,
}

impl FormerReplicas {
    pub(in crate::oracle) fn on_applied(&mut self, key: usize, node: u32, replicas: Replicas<'_>) {
        self.known.insert((key, node), replicas.epoch);
        for slot in replicas.replicas().filter(|slot| !slot.counted) {
            self.on_given_up(key, slot.node.0 - 1, slot.generation);
        }
    }

    pub(in crate::oracle) fn on_given_up(&mut self, key: usize, node: u32, epoch: Epoch) {
        let last = self.given_up.entry((key, node)).or_default();
        *last = epoch.max(*last);
    }

    /// Returns whether a node's replica of `key` was given up, and the node has not learned of that yet.
    pub(in crate::oracle) fn is_unaware(&self, key: usize, node: u32) -> bool {
        self.given_up.get(&(key, node)) > self.known.get(&(key, node))
    }
}
