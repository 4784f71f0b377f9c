//! State that all incoming rebuilds and moves of a node share, in every keyspace mode.

use crate::types::id::{Epoch, PartitionRef};
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;

/// How far ahead of the rate a node may receive. It makes up for coarse timers.
const BURST: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default)]
pub(crate) struct Rebuilds {
    /// The generation of each rebuilding replica that has been screened; see `protocol/gc/screening.rs`.
    pub(crate) screened: BTreeMap<PartitionRef, Epoch>,
    /// The time that the bytes received so far would have taken at `Config::rebuild_rate`.
    pub(crate) paid_at: Instant,
}

impl Rebuilds {
    pub(crate) fn on_received(&mut self, now: Instant, rate: u64, bytes: usize) {
        if let Some(micros) = (bytes as u64 * 1_000_000).checked_div(rate) {
            self.paid_at = self.paid_at.max(now) + Duration::from_micros(micros);
        }
    }

    /// Returns the time from which the rate limit allows another request.
    pub(crate) fn next_request_at(&self) -> Instant {
        Instant::ZERO + self.paid_at.since(Instant::ZERO + BURST)
    }
}
