//! Checks that a node's hint storage is bounded in bytes, and that no single hint target uses more than half of the
//! limit.
//!
//! The bytes are counted on disk, independently of the node's own accounting and of restarts.

use super::property::{Judgement, Property, broken, node_name};
use quorate_core::types::id::NodeId;
use quorate_core::types::row::RowValue;
use std::collections::BTreeMap;

/// The size charged for a key-only hint, in addition to its key.
const NOTE_BYTES: usize = 32;

/// The hint bytes on the disk of one node.
#[derive(Debug, Default)]
pub(crate) struct HintBytes {
    /// The bytes of key-only hints, by hint target.
    notes: BTreeMap<NodeId, usize>,
    /// The bytes of keys and values that the node holds as a fallback replica.
    records: usize,
}

impl HintBytes {
    /// Counts a key-only hint. Its row name consists of the target node, one byte for its kind, and the key.
    pub(crate) fn note(&mut self, name: &[u8]) {
        let (home, rest) = name.split_first_chunk().expect("a hint's row name starts with its target");
        *self.notes.entry(NodeId(u32::from_be_bytes(*home))).or_default() += NOTE_BYTES + rest.len() - 1;
    }

    pub(crate) fn record(&mut self, key: &[u8], value: &RowValue) {
        self.records += key.len() + value.record().map_or(0, |record| record.value_bytes());
    }

    pub(super) fn fit(&self, node: usize, bytes_max: usize) -> Judgement {
        let (name, all) = (node_name(node), self.records + self.notes.values().sum::<usize>());
        let words = match self.notes.iter().find(|(_, bytes)| **bytes > bytes_max / 2) {
            _ if all > bytes_max => format!("{name} stores {all} bytes of hints, above its limit of {bytes_max}"),
            Some((home, bytes)) => {
                format!("{name} stores {bytes} bytes of hints for {home}, more than half of its limit of {bytes_max}")
            }
            None => return Ok(()),
        };
        broken(Property::HintBound, words)
    }
}
