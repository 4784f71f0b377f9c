//! Checks that the bytes of client writes in flight at a node never exceed its limit.
//!
//! The count is kept outside the node, from the writes that it has accepted and not yet answered. Abandoned writes are
//! left out, because the oracle cannot tell when they finish.

use super::property::{Judgement, Property, broken, node_name};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Load {
    bytes_max: u64,
    /// The key and value bytes of each write in flight, by call and node.
    open: BTreeMap<(usize, usize), u64>,
    /// The total bytes in flight, by node.
    taken: BTreeMap<usize, u64>,
}

impl Load {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Records that `node` accepted a write of `bytes` bytes, and checks its limit.
    pub(crate) fn taken(&mut self, node: usize, call: usize, bytes: u64) -> Judgement {
        let before = self.open.insert((call, node), bytes).unwrap_or_default();
        let all = self.taken.entry(node).or_default();
        *all = *all - before + bytes;
        let all = *all;
        if all <= self.bytes_max {
            return Ok(());
        }
        let (name, most) = (node_name(node), self.bytes_max);
        broken(Property::BoundedLoad, format!("{name} has {all} bytes of writes in flight, above its limit of {most}"))
    }

    /// Records that `call` was answered or abandoned.
    pub(crate) fn over(&mut self, call: usize) {
        while let Some((&(open, node), &bytes)) = self.open.range((call, 0)..(call + 1, 0)).next() {
            self.open.remove(&(open, node));
            *self.taken.get_mut(&node).expect("every open call is counted in its node's total") -= bytes;
        }
    }

    /// Records that `node` has started, with no writes in flight.
    pub(crate) fn booted(&mut self, node: usize) {
        self.open.retain(|(_, busy), _| *busy != node);
        self.taken.remove(&node);
    }
}
