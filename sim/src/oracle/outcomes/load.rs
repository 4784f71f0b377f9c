//! Checks that the bytes of client writes in flight at a node never exceed its limit.
//!
//! The count is kept outside the node, from the writes that it has accepted and not yet answered. Abandoned writes are
//! left out, because the oracle cannot tell when they finish.

use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LoadOracle {
    bytes_max: u64,
    /// The key and value bytes of each write in flight, by call and node.
    open: BTreeMap<(usize, usize), u64>,
    /// The total bytes in flight, by node.
    accepted: BTreeMap<usize, u64>,
}

impl LoadOracle {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Records that `node` accepted a write of `bytes` bytes, and checks its limit.
    pub(crate) fn accepted(&mut self, node: usize, call: usize, bytes: u64) -> CheckResult {
        let before = self.open.insert((call, node), bytes).unwrap_or_default();
        let total = self.accepted.entry(node).or_default();
        *total = *total - before + bytes;
        let total = *total;
        if total <= self.bytes_max {
            return Ok(());
        }
        let (name, limit) = (node_id_at(node), self.bytes_max);
        fail_check(
            Property::BoundedLoad,
            format!("{name} has {total} bytes of writes in flight, above its limit of {limit}"),
        )
    }

    /// Records that `call` was answered or abandoned.
    pub(crate) fn on_call_finished(&mut self, call: usize) {
        while let Some((&(open, node), &bytes)) = self.open.range((call, 0)..(call + 1, 0)).next() {
            self.open.remove(&(open, node));
            *self.accepted.get_mut(&node).expect("every open call is counted in its node's total") -= bytes;
        }
    }

    /// Records that `node` has started, with no writes in flight.
    pub(crate) fn on_node_started(&mut self, node: usize) {
        self.open.retain(|(_, busy), _| *busy != node);
        self.accepted.remove(&node);
    }
}
