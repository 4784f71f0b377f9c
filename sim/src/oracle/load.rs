//! G1: a node takes in no more of its clients' writes at a time than it has room for.
//!
//! Counted from outside: what was taken in and is not answered. Of a write that nobody waits for any more it is not known when
//! it ends, so it is left out.

use super::property::{Judgement, Property, broken, node_name};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Load {
    bytes_max: u64,
    /// Bytes of keys and values, for each call and node.
    open: BTreeMap<(usize, usize), u64>,
    /// All of them together, for each node.
    taken: BTreeMap<usize, u64>,
}

impl Load {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// A node has begun a write of so many bytes.
    pub(crate) fn taken(&mut self, node: usize, call: usize, bytes: u64) -> Judgement {
        let before = self.open.insert((call, node), bytes).unwrap_or_default();
        let all = self.taken.entry(node).or_default();
        *all = *all - before + bytes;
        let all = *all;
        if all <= self.bytes_max {
            return Ok(());
        }
        let (name, most) = (node_name(node), self.bytes_max);
        broken(Property::BoundedLoad, format!("{name} works on writes of {all} bytes, and has room for {most}"))
    }

    /// It has answered, or nobody waits for it.
    pub(crate) fn over(&mut self, call: usize) {
        while let Some((&(open, node), &bytes)) = self.open.range((call, 0)..(call + 1, 0)).next() {
            self.open.remove(&(open, node));
            *self.taken.get_mut(&node).expect("what is open was taken") -= bytes;
        }
    }

    /// A process begins, with nothing to do.
    pub(crate) fn booted(&mut self, node: usize) {
        self.open.retain(|(_, busy), _| *busy != node);
        self.taken.remove(&node);
    }
}
