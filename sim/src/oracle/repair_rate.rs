//! Checks flow control: missed writes are sent to a replica no faster than it allows.
//!
//! Each replica grants every sender a window of bytes that may be in flight. A single record is always allowed, however
//! large. The oracle counts the bytes sent since the grant and not yet acknowledged.

use super::property::{Judgement, Property, broken, node_name};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Pace {
    window: u64,
    /// For each sender and receiver, the size of each record in flight, by record number.
    on_their_way: BTreeMap<(usize, usize), BTreeMap<u64, u64>>,
}

impl Pace {
    pub(crate) fn new(window: u32) -> Self {
        Self { window: window.into(), on_their_way: BTreeMap::new() }
    }

    /// Records a grant, which resets the sender's bytes in flight. A late duplicate grant only makes the check more
    /// lenient.
    pub(crate) fn granted(&mut self, from: usize, to: usize) {
        self.on_their_way.remove(&(from, to));
    }

    pub(crate) fn brings(&mut self, from: usize, to: usize, number: u64, bytes: u64) -> Judgement {
        let others = self.on_their_way.entry((from, to)).or_default();
        others.insert(number, bytes);
        let all: u64 = others.values().sum();
        if others.len() == 1 || all <= self.window {
            return Ok(());
        }
        let (from, to, count, window) = (node_name(from), node_name(to), others.len(), self.window);
        let words = format!(
            "{from} has {count} records with {all} bytes in flight to {to}, above its window of {window} bytes"
        );
        broken(Property::PacedRepair, words)
    }

    /// Records that the sender has received the acknowledgement of a record.
    pub(crate) fn signed(&mut self, from: usize, to: usize, number: u64) {
        if let Some(others) = self.on_their_way.get_mut(&(from, to)) {
            others.remove(&number);
        }
    }
}
