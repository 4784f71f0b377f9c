//! C1: what a node keeps for homes that are away has a bound in bytes, and half of it for each of them.
//!
//! Counted on its disk, whatever it has counted itself and however often it has started since.

use super::property::{Judgement, Property, broken, node_name};
use quorate_core::types::id::NodeId;
use quorate_core::types::row::RowValue;
use std::collections::BTreeMap;

/// What a note is reckoned to take beside its key.
const NOTE_BYTES: usize = 32;

/// Bytes on the disk of one node.
#[derive(Debug, Default)]
pub(crate) struct HintBytes {
    /// Of notes, by the home that has missed something.
    notes: BTreeMap<NodeId, usize>,
    /// Of keys and values that it keeps in the place of homes.
    records: usize,
}

impl HintBytes {
    /// A note is named by its home, a byte for its kind, and its key.
    pub(crate) fn note(&mut self, name: &[u8]) {
        let (home, rest) = name.split_first_chunk().expect("a note names its home");
        *self.notes.entry(NodeId(u32::from_be_bytes(*home))).or_default() += NOTE_BYTES + rest.len() - 1;
    }

    pub(crate) fn record(&mut self, key: &[u8], value: &RowValue) {
        self.records += key.len() + value.record().map_or(0, |record| record.value_bytes());
    }

    pub(super) fn fit(&self, node: usize, bytes_max: usize) -> Judgement {
        let (name, all) = (node_name(node), self.records + self.notes.values().sum::<usize>());
        let words = match self.notes.iter().find(|(_, bytes)| **bytes > bytes_max / 2) {
            _ if all > bytes_max => format!("{name} keeps {all} bytes for others, and has room for {bytes_max}"),
            Some((home, bytes)) => format!("{name} keeps {bytes} bytes for {home}, more than half of its {bytes_max}"),
            None => return Ok(()),
        };
        broken(Property::HintBound, words)
    }
}
