//! Rate limit for background read repair: a token bucket.
//!
//! A replica that has been down lags on every key that is read, and repairing each one would swamp the reads. Repairs
//! skipped here are left to hinted handoff and anti-entropy.
//!
//! State: the bytes spent, and the time at which the bucket was last refilled.

use crate::types::time::Instant;
use serde::{Deserialize, Serialize};

/// The refill rate in bytes of records per second, and also the bucket's capacity. The last record may exceed it.
const BYTES_PER_SECOND: u64 = 8 << 20;

/// The token bucket. It starts full.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Budget {
    spent: u64,
    at: Instant,
}

impl Budget {
    /// Spends `bytes` and returns true, unless the bucket is empty.
    pub(super) fn spend(&mut self, now: Instant, bytes: usize) -> bool {
        let earned = now.since(self.at).as_micros().saturating_mul(BYTES_PER_SECOND / 1_000_000);
        (self.spent, self.at) = (self.spent.saturating_sub(earned), now);
        let may = self.spent < BYTES_PER_SECOND;
        if may {
            self.spent += bytes as u64;
        }
        may
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::time::Duration;

    #[test]
    fn a_second_brings_what_a_second_may_cost() {
        let (mut budget, mut now) = (Budget::default(), Instant::ZERO);
        let spend = |budget: &mut Budget, now| (0..100).take_while(|_| budget.spend(now, 1 << 20)).count();
        assert_eq!(spend(&mut budget, now), 8);
        for _ in 0..3 {
            now = now + Duration::from_secs(1);
            assert!((7..=8).contains(&spend(&mut budget, now)));
        }
        assert!(!budget.spend(now, 1));
        now = now + Duration::from_secs(100);
        assert_eq!(spend(&mut budget, now), 8, "the bucket's capacity is one second's worth");
    }
}
