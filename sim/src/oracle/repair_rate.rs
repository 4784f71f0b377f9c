//! C4: what homes have missed is brought to them no faster than they have said.
//!
//! Each home grants so many bytes that may be on their way to it from one node at a time; one record may always be, however
//! long it is. Counted from outside: what was sent since then, and not signed for.

use super::property::{Judgement, Property, broken, node_name};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Pace {
    window: u64,
    /// By who brings it and to whom: the bytes of each record, by its number.
    on_their_way: BTreeMap<(usize, usize), BTreeMap<u64, u64>>,
}

impl Pace {
    pub(crate) fn new(window: u32) -> Self {
        Self { window: window.into(), on_their_way: BTreeMap::new() }
    }

    /// A home lets a node in, which has nothing on its way to it then. A second word that comes late lets it off lightly.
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
        let words =
            format!("{from} has {count} records of {all} bytes on their way to {to}, which takes {window} at a time");
        broken(Property::PacedRepair, words)
    }

    /// The node that has brought it hears that it is there.
    pub(crate) fn signed(&mut self, from: usize, to: usize, number: u64) {
        if let Some(others) = self.on_their_way.get_mut(&(from, to)) {
            others.remove(&number);
        }
    }
}
