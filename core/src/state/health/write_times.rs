//! Measures how long the local disk takes for a write, from its issue to its completion.

use crate::io::storage_op::StoreOutcome;
use crate::types::id::StoreToken;
use crate::types::time::{Duration, Instant};
use alloc::collections::VecDeque;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct WriteTimes {
    /// The token number and the issue time of each write in flight, oldest first.
    pending: VecDeque<(u64, Instant)>,
    /// The duration and the end of the last successful write.
    last: Duration,
    last_completed_at: Instant,
}

impl WriteTimes {
    pub(super) fn on_issued(&mut self, token: StoreToken, now: Instant) {
        self.pending.push_back((token.number, now));
    }

    /// Returns the time of a write that has waited for the disk.
    pub(super) fn on_completed(&mut self, token: StoreToken, outcome: &StoreOutcome, now: Instant) -> Option<Duration> {
        match (outcome, self.pending.front()) {
            (StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. }, _) => {}
            (StoreOutcome::Applied { .. }, Some(&(oldest, issued_at))) if oldest == token.number => {
                self.pending.pop_front();
                self.last = now.since(issued_at);
                self.last_completed_at = now;
                return Some(self.last);
            }
            // A write that fails, or completes out of order, has not waited for the disk.
            (StoreOutcome::Applied { .. } | StoreOutcome::Failed { .. }, _) => {
                if let Ok(at) = self.pending.binary_search_by_key(&token.number, |(number, _)| *number) {
                    self.pending.remove(at);
                }
            }
        }
        None
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns the age of the oldest write in flight.
    pub(super) fn waiting(&self, now: Instant) -> Duration {
        self.pending.front().map_or(Duration::ZERO, |&(_, issued_at)| now.since(issued_at))
    }

    /// Returns the time that a write is expected to take.
    pub(super) fn estimate(&self, now: Instant) -> Duration {
        self.last.max(self.waiting(now))
    }

    pub(super) fn has_completed_within(&self, period: Duration, now: Instant) -> bool {
        now <= self.last_completed_at + period
    }
}
