//! Rate limit for background read repair: a token bucket.
//!
//! A replica that has been down lags on every key that is read, and repairing each one would swamp the reads. Repairs
//! skipped here are left to hinted handoff and anti-entropy.
//!
//! State: the bytes spent, and the time at which the bucket was last refilled.

use crate::types::limits::{Limit, Limits};
use crate::types::time::Instant;
use serde::{Deserialize, Serialize};

/// The token bucket. It starts full.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct RepairBudget {
    spent: u64,
    refilled_at: Instant,
}

impl RepairBudget {
    /// Spends `bytes` and returns true, unless the bucket is empty.
    pub(super) fn try_spend(&mut self, now: Instant, bytes: usize, limits: &Limits) -> bool {
        let bytes_per_micro = limits.get(Limit::ReadRepairBytes) as u64 / 1_000_000;
        let refilled = now.since(self.refilled_at).as_micros().saturating_mul(bytes_per_micro);
        (self.spent, self.refilled_at) = (self.spent.saturating_sub(refilled), now);
        let is_allowed = !limits.is_reached(Limit::ReadRepairBytes, self.spent as usize);
        if is_allowed {
            self.spent += bytes as u64;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::time::Duration;

    #[test]
    fn budget_refills_at_its_rate_up_to_its_capacity() {
        let (mut budget, limits) = (RepairBudget::default(), Limits::default());
        let mut now = Instant::ZERO;
        let spend =
            |budget: &mut RepairBudget, now| (0..100).take_while(|_| budget.try_spend(now, 1 << 20, &limits)).count();
        assert_eq!(spend(&mut budget, now), 8);
        for _ in 0..3 {
            now = now + Duration::from_secs(1);
            assert!((7..=8).contains(&spend(&mut budget, now)));
        }
        assert!(!budget.try_spend(now, 1, &limits));
        now = now + Duration::from_secs(100);
        assert_eq!(spend(&mut budget, now), 8, "the bucket's capacity is one second's worth");
    }
}
