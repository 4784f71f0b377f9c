//! Checks flow control: missed writes are sent to a replica no faster than it allows.
//!
//! Each replica grants every sender a window of bytes that may be in flight. A single record is always allowed, however
//! large. From a round trip of 6 ms, the sender may use one such window per 3 ms, up to 64 of them and 16 MiB.
//! The oracle counts the bytes sent since the grant and not yet acknowledged.

use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FlowControlOracle {
    window: u64,
    /// For each sender and receiver, the size of each record in flight, by record number.
    in_flight: BTreeMap<(usize, usize), BTreeMap<u64, u64>>,
    /// For each sender and receiver, the last three round trips in microseconds that the sender was told.
    round_trips: BTreeMap<(usize, usize), [u64; 3]>,
}

impl FlowControlOracle {
    pub(crate) fn new(window: u32) -> Self {
        Self { window: window.into(), ..Self::default() }
    }

    pub(crate) fn on_round_trip(&mut self, from: usize, to: usize, micros: u64) {
        let samples = self.round_trips.entry((from, to)).or_default();
        *samples = [samples[1], samples[2], micros];
    }

    /// Uses the longest sample, which is the only one that a sender may know after a restart.
    fn window(&self, from: usize, to: usize) -> u64 {
        let micros = self.round_trips.get(&(from, to)).into_iter().flatten().max().unwrap_or(&0);
        (self.window * (micros / 3_000).clamp(1, 64)).min(16 << 20)
    }

    /// Records a grant, which resets the sender's bytes in flight. A late duplicate grant only makes the check more
    /// lenient.
    pub(crate) fn on_granted(&mut self, from: usize, to: usize) {
        self.in_flight.remove(&(from, to));
    }

    pub(crate) fn on_record_sent(&mut self, from: usize, to: usize, number: u64, bytes: u64) -> CheckResult {
        let window = self.window(from, to);
        let records = self.in_flight.entry((from, to)).or_default();
        records.insert(number, bytes);
        let total: u64 = records.values().sum();
        if records.len() == 1 || total <= window {
            return Ok(());
        }
        let (from, to, count) = (node_id_at(from), node_id_at(to), records.len());
        let message = format!(
            "{from} has {count} records with {total} bytes in flight to {to}, above its window of {window} bytes"
        );
        fail_check(Property::PacedRepair, message)
    }

    /// Records that the sender has received the acknowledgement of a record.
    pub(crate) fn on_record_acked(&mut self, from: usize, to: usize, number: u64) {
        if let Some(records) = self.in_flight.get_mut(&(from, to)) {
            records.remove(&number);
        }
    }
}
