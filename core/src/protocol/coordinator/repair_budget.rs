//! How much reads may repair beside their work.
//!
//! Pocket money: so much comes in each second, what is not spent is saved up to a limit, and who has none left buys nothing.
//! A home that has been away lags in everything that is read; were each read to bring it up to date, reads would drown in
//! repairs. What is left out here is brought by hints and by comparing copies ([`crate::hints`], [`crate::repair`]).
//!
//! State: what is there to spend, and when that was reckoned.

use crate::types::time::Instant;
use serde::{Deserialize, Serialize};

/// Bytes of records that come in a second, and the most that are saved up; the last record may exceed that.
const BYTES_PER_SECOND: u64 = 8 << 20;

/// See the module's page. Begins with a full purse.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Budget {
    spent: u64,
    at: Instant,
}

impl Budget {
    /// Spends so many bytes, if there is anything left.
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
        assert_eq!(spend(&mut budget, now), 8, "more is not saved up");
    }
}
