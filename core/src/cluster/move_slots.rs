//! The limit on concurrent moves per node. A move takes one slot on every old and new replica, because all old ones are
//! its sources.

use crate::types::id::NodeId;
use alloc::collections::BTreeMap;

pub(super) struct MoveSlots {
    per_node: usize,
    taken: BTreeMap<NodeId, usize>,
}

impl MoveSlots {
    pub(super) fn new(per_node: usize) -> Self {
        Self { per_node, taken: BTreeMap::new() }
    }

    pub(super) fn take(&mut self, nodes: impl Iterator<Item = NodeId>) {
        nodes.for_each(|node| *self.taken.entry(node).or_default() += 1);
    }

    pub(super) fn is_full(&self, node: NodeId) -> bool {
        self.taken.get(&node).is_some_and(|taken| *taken >= self.per_node)
    }

    pub(super) fn is_any_full(&self) -> bool {
        self.taken.values().any(|taken| *taken >= self.per_node)
    }
}
