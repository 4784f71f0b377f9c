//! The buffer of released effects.

use alloc::vec::{Drain, Vec};
use quorate_node::v2::host::Effect;

/// The buffer that a node appends its effects to. The host drains it after each input.
#[derive(Clone, Default, Debug)]
pub struct Effects {
    pub(crate) released: Vec<Effect>,
    /// Empty between inputs.
    pub(crate) internal: quorate_node::Effects,
}

impl Effects {
    /// Creates a buffer without request tracing: coverage points and per-request notices, except those for read
    /// repairs, are omitted. The node behaves the same and needs about 10% fewer instructions per write.
    pub fn without_tracing() -> Self {
        Self { released: Vec::new(), internal: quorate_node::Effects::without_tracing() }
    }

    /// Appends an effect.
    pub fn push(&mut self, effect: Effect) {
        self.released.push(effect);
    }

    /// Removes all effects in order, keeping the allocation for the next input.
    pub fn drain(&mut self) -> Drain<'_, Effect> {
        self.released.drain(..)
    }

    /// Returns all effects in order.
    pub fn as_slice(&self) -> &[Effect] {
        &self.released
    }
}
