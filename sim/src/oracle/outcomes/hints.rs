//! Checks that a node's hint storage is bounded in bytes, and that no single hint target uses more than half of the
//! limit.
//!
//! The bytes are counted on disk, independently of the node's own accounting and of restarts.

use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::types::id::NodeId;
use quorate_core::types::row::RowValue;
use std::collections::BTreeMap;

/// The size charged for a key-only hint, in addition to its key.
const KEY_HINT_OVERHEAD_BYTES: usize = 32;

/// The hint bytes on the disk of one node.
#[derive(Debug, Default)]
pub(crate) struct HintBytes {
    /// The bytes of key-only hints, by hint target.
    key_hints: BTreeMap<NodeId, usize>,
    /// The bytes of keys and values that the node holds as a fallback replica.
    records: usize,
}

impl HintBytes {
    /// Counts a key-only hint. Its row name consists of the target node, one byte for its kind, and the key.
    pub(crate) fn add_key_hint(&mut self, name: &[u8]) {
        let (target, rest) = name.split_first_chunk().expect("a hint's row name starts with its target");
        *self.key_hints.entry(NodeId(u32::from_be_bytes(*target))).or_default() +=
            KEY_HINT_OVERHEAD_BYTES + rest.len() - 1;
    }

    pub(crate) fn add_record(&mut self, key: &[u8], value: &RowValue) {
        self.records += key.len() + value.record().map_or(0, |record| record.value_bytes());
    }

    pub(in crate::oracle) fn total(&self) -> usize {
        self.records + self.key_hints.values().sum::<usize>()
    }

    pub(in crate::oracle) fn check_limit(&self, node: usize, bytes_max: usize) -> CheckResult {
        let (name, total) = (node_id_at(node), self.total());
        let message = match self.key_hints.iter().find(|(_, bytes)| **bytes > bytes_max / 2) {
            _ if total > bytes_max => format!("{name} stores {total} bytes of hints, above its limit of {bytes_max}"),
            Some((target, bytes)) => {
                format!("{name} stores {bytes} bytes of hints for {target}, more than half of its limit of {bytes_max}")
            }
            None => return Ok(()),
        };
        fail_check(Property::HintBound, message)
    }
}
