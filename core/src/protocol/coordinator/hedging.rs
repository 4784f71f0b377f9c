//! Read latency estimate for hedged requests: the 95th percentile on this node.
//!
//! A read asks only one replica for the value. If that one is late, a second replica is asked, which doubles the cost,
//! so this should happen for at most one read in twenty. The estimate rises with each read that is slower than it, and
//! falls by a nineteenth of that step with each other read.
//!
//! State: the estimate.
//!
//! Sources: Dean, Barroso, *The Tail at Scale* (CACM 2013), "hedged requests"; Ma, Muthukrishnan, Sandler, *Frugal
//! Streaming for Estimating Quantiles* (2013), here with a step size proportional to the estimate.

use crate::types::time::Duration;
use serde::{Deserialize, Serialize};

/// A downward step is the estimate divided by this.
const STEP_DIVISOR: u64 = 320;

/// The initial estimate is the upper bound divided by this. It errs low, which is corrected quickly; a high estimate
/// falls slowly, and until then a slow replica would delay every read by that much.
const INITIAL_DIVISOR: u64 = 8;

/// Lower bound on the estimate, in microseconds. No message takes less than a few of them.
const ESTIMATE_MIN_MICROS: u64 = 1_000;

/// The estimated 95th percentile of read latency in microseconds, once a read has completed.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct LatencyEstimate(Option<u64>);

impl LatencyEstimate {
    /// Returns the estimate, capped at `max`.
    pub(super) fn p95(self, max: Duration) -> Duration {
        let micros = self.0.unwrap_or_else(|| (max.as_micros() / INITIAL_DIVISOR).max(ESTIMATE_MIN_MICROS));
        Duration::from_micros(micros).min(max)
    }

    /// Updates the estimate with one read's latency. The estimate is capped at `max`.
    pub(super) fn record(&mut self, latency: Duration, max: Duration) {
        let p95 = self.p95(max).as_micros();
        let step = p95 / STEP_DIVISOR + 1;
        let next = if latency.as_micros() >= p95 { p95 + 19 * step } else { p95 - step };
        self.0 = Some(next.max(ESTIMATE_MIN_MICROS));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimate_converges_to_the_95th_percentile() {
        let max = Duration::from_millis(250);
        let mut estimator = LatencyEstimate::default();
        assert_eq!(estimator.p95(max), Duration::from_micros(31_250));
        let mut slower = 0;
        // Latencies uniformly distributed from 2 to 102 ms.
        for number in 0..40_000u64 {
            let latency = Duration::from_micros(2_000 + number.wrapping_mul(7_919) % 100_000);
            slower += u64::from(number >= 20_000 && latency >= estimator.p95(max));
            estimator.record(latency, max);
        }
        assert!((800..1_200).contains(&slower), "{slower} of 20,000 reads were slower than the estimate");
        let p95 = estimator.p95(max).as_micros();
        assert!((85_000..110_000).contains(&p95), "{p95}");
    }
}
