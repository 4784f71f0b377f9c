//! An in-memory host for one node, for benchmarks and tests.
//!
//! Storage operations complete at once and in order, and every write is durable. The caller supplies the time and
//! delivers the messages.

use crate::storage::store::MapTree;
use crate::types::time::Now;
use crate::{Effect, Effects, Input, Node};
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// A node and its disk.
pub struct MemoryHost {
    /// The hosted node.
    pub node: Node,
    /// The node's durable state.
    pub disk: MapTree,
}

impl MemoryHost {
    /// Hosts `node` on an empty disk.
    pub fn new(node: Node) -> Self {
        Self { node, disk: MapTree::default() }
    }

    /// Handles an input and completes all storage operations that follow from it. Returns the sends, replies and
    /// notices in the order that the node emitted them. Requests are not traced.
    pub fn handle(&mut self, now: Now, input: Input) -> Vec<Effect> {
        let mut inputs = VecDeque::from([input]);
        let mut effects = Effects::without_tracing();
        let mut outputs = Vec::new();
        while let Some(input) = inputs.pop_front() {
            self.node.handle(now, input, &mut effects);
            for effect in effects.drain() {
                match effect {
                    Effect::Store { token, op } => {
                        let outcome = self.disk.execute(op);
                        inputs.push_back(Input::Stored { token, outcome, synced: self.disk.applied() });
                    }
                    Effect::Send { .. } | Effect::Reply { .. } | Effect::Notice(_) => outputs.push(effect),
                }
            }
        }
        outputs
    }
}
