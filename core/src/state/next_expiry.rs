//! When the first value of each partition ends: what is asked for at the disk tells it in passing.

use crate::io::storage_op::{Step, StoreOp};
use crate::io::timers::{ExpiryTimer, Timers};
use crate::state::merkle::Place;
use crate::types::config::Config;
use crate::types::row::RowKind;
use crate::types::time::Now;
use crate::types::version::{Content, Hlc};
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// When the first value of each partition ends. Never later than that, and seldom earlier.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FirstEnds(BTreeMap<Place, Hlc>);

impl FirstEnds {
    /// Storage is asked for something that may bring a value which ends.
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

    /// A value of that partition ends then.
    pub(crate) fn note(&mut self, place: Place, ends: Hlc) {
        let first = self.0.entry(place).or_insert(ends);
        *first = ends.min(*first);
    }

    /// Of all partitions the one whose first value ends first.
    pub(crate) fn first(&self) -> Option<(Place, Hlc)> {
        self.0.iter().map(|(place, ends)| (*place, *ends)).min_by_key(|(place, ends)| (*ends, *place))
    }

    /// What is known of a partition says nothing any more.
    pub(crate) fn forget(&mut self, place: Place) {
        self.0.remove(&place);
    }

    /// Sets the timer to when something may be taken away.
    pub(crate) fn arm(&self, now: Now, config: &Config, timers: &mut Timers) {
        let Some((_, ends)) = self.first() else { return };
        let until = ends.ahead_of(now.wall) + config.clock_drift_max;
        // Not for each value alone where one after the other ends.
        timers.set(ExpiryTimer::Look, now.monotonic + until.max(config.resend_interval));
    }
}
