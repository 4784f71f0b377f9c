//! Tracks the earliest expiry time in each partition by observing the writes issued to storage.

use crate::io::storage_op::{Step, StoreOp};
use crate::io::timers::{ExpiryTimer, Timers};
use crate::state::merkle::Place;
use crate::types::config::Config;
use crate::types::row::RowKind;
use crate::types::time::Now;
use crate::types::version::{Content, Hlc};
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// The earliest expiry time in each partition. It is a lower bound, and usually exact.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FirstEnds(BTreeMap<Place, Hlc>);

impl FirstEnds {
    /// Records the expiry time of an issued write, if it has one. Returns true if it is the partition's new earliest.
    pub(crate) fn issued(&mut self, op: &StoreOp) -> bool {
        let StoreOp::Apply { steps } = op else { return false };
        let ends = match &steps.first {
            Step::Merge { record, .. } => record.ends(),
            Step::Mint { put, .. } if put.content != Content::Tombstone => put.ends,
            _ => None,
        };
        let range = steps.first.range();
        let Some(ends) = ends.filter(|_| range.kind == RowKind::Data) else { return false };
        let place = (range.group, range.partition);
        let is_first = self.0.get(&place).is_none_or(|first| ends < *first);
        self.note(place, ends);
        is_first
    }

    /// Records that a value in the partition expires at `expires_at`.
    pub(crate) fn note(&mut self, place: Place, ends: Hlc) {
        let first = self.0.entry(place).or_insert(ends);
        *first = ends.min(*first);
    }

    /// Returns the partition with the earliest expiry time, and that time.
    pub(crate) fn first(&self) -> Option<(Place, Hlc)> {
        self.0.iter().map(|(place, ends)| (*place, *ends)).min_by_key(|(place, ends)| (*ends, *place))
    }

    /// Discards the expiry time recorded for a partition.
    pub(crate) fn forget(&mut self, place: Place) {
        self.0.remove(&place);
    }

    /// Sets the timer for the earliest time at which a value may be removed.
    pub(crate) fn arm(&self, now: Now, config: &Config, timers: &mut Timers) {
        let Some((_, ends)) = self.first() else { return };
        let until = ends.ahead_of(now.wall) + config.clock_drift_max;
        // Wait at least `resend_interval`, so that values expiring in quick succession are removed together.
        timers.set(ExpiryTimer::Look, now.monotonic + until.max(config.resend_interval));
    }
}
