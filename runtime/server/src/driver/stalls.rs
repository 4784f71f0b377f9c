//! Moments in which nothing moved: seen, counted and told with their cause, since all that a client sees of them is a
//! request that ran out of time.

use quorate_console::warn;
use quorate_core::types::time::{Duration, Instant};

use crate::observe::metrics::{Metrics, StallCause};

/// From here on something stands still. A healthy disk syncs a hundred times faster.
const STALL: Duration = Duration::from_millis(250);
/// A sync that is not over by now is told of while it lasts.
const HANGS: Duration = Duration::from_secs(1);
/// Stalls of one cause are told this often at most; all are counted.
const NOTE_INTERVAL: Duration = Duration::from_secs(10);

/// Remembers what was told.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    told: [Option<Instant>; StallCause::ALL.len()],
    /// The longest lag since [`Self::lag_max`] was last asked.
    lag: Duration,
}

impl Stalls {
    /// The node's thread came back so much later than it wanted to.
    pub(super) fn on_lag(&mut self, now: Instant, late: Duration, metrics: &Metrics) {
        self.lag = self.lag.max(late);
        self.note(now, StallCause::Thread, late, metrics);
    }

    /// The slowest sync of the log that has ended lately, and how long the one under way has taken.
    pub(super) fn on_syncs(&mut self, now: Instant, slowest: Duration, under_way: Duration, metrics: &Metrics) {
        self.note(now, StallCause::Disk, slowest, metrics);
        // Counted when it ends; a disk that hangs is told of before.
        if under_way >= HANGS && self.is_due(now, StallCause::Disk) {
            let ms = under_way.as_micros() / 1_000;
            warn!(ev = "disk.slow", ms, "the disk has been syncing the log for {ms} ms; writes wait for it");
        }
    }

    /// The longest lag since the last time.
    pub(super) fn lag_max(&mut self) -> Duration {
        std::mem::take(&mut self.lag)
    }

    fn note(&mut self, now: Instant, cause: StallCause, lasted: Duration, metrics: &Metrics) {
        if lasted < STALL {
            return;
        }
        metrics.stalled(cause, lasted.as_micros());
        if !self.is_due(now, cause) {
            return;
        }
        let ms = lasted.as_micros() / 1_000;
        match cause {
            StallCause::Disk => {
                warn!(ev = "disk.slow", ms, "the disk took {ms} ms to sync the log; writes waited for it")
            }
            StallCause::Thread => {
                warn!(ev = "node.slow", ms, "the node stood still for {ms} ms: the machine is busy, or it was stopped");
            }
        }
    }

    fn is_due(&mut self, now: Instant, cause: StallCause) -> bool {
        let told = &mut self.told[cause as usize];
        let is_due = told.is_none_or(|last| now >= last + NOTE_INTERVAL);
        if is_due {
            *told = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stall_is_counted_and_the_longest_lag_kept() {
        let (metrics, mut stalls) = (Metrics::new("0", "0", "0"), Stalls::default());
        let at = |millis: u64| Instant::from_micros(millis * 1_000);
        for (moment, late) in [(0, 10), (1_000, 300), (2_000, 700), (3_000, 20)] {
            stalls.on_lag(at(moment), Duration::from_millis(late), &metrics);
        }
        stalls.on_syncs(at(4_000), Duration::from_millis(1_200), Duration::ZERO, &metrics);
        assert_eq!(stalls.lag_max(), Duration::from_millis(700));
        assert_eq!(stalls.lag_max(), Duration::ZERO);
        let text = metrics.encode();
        for line in [
            "quorate_stalls_total{cause=\"thread\"} 2",
            "quorate_stalls_total{cause=\"disk\"} 1",
            "quorate_stall_seconds_total{cause=\"disk\"} 1.2",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
    }
}
