//! Stall detection: counts and logs disk and event loop stalls with their cause, because a client sees them only as
//! timeouts. It also tells whether syncs are fast enough to run on the event loop.

use quorate_core::types::time::{Duration, Instant};
use tracing::warn;

use crate::observe::metrics::{Metrics, StallCause};

/// Minimum delay that counts as a stall. A healthy disk syncs a hundred times faster.
const STALL_THRESHOLD: Duration = Duration::from_millis(250);
/// A sync that has been running for this long is logged before it completes.
const HUNG_SYNC_THRESHOLD: Duration = Duration::from_secs(1);
/// The event loop waits for a sync only if recent ones took less than this. Waking the sync thread costs far less.
const FAST_SYNC_MAX: Duration = Duration::from_millis(10);
/// Minimum interval between log lines for one cause. Every stall is still counted.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Counts stalls and rate-limits their log lines.
#[derive(Debug, Default)]
pub(super) struct StallMonitor {
    last_logged: [Option<Instant>; StallCause::ALL.len()],
    /// The longest lag since the last call to [`Self::take_max_lag`].
    lag: Duration,
    /// False until a sync has been measured.
    are_syncs_fast: bool,
}

impl StallMonitor {
    /// Records that the node's thread woke up `late` after its deadline.
    pub(super) fn on_lag(&mut self, now: Instant, late: Duration, metrics: &Metrics) {
        self.lag = self.lag.max(late);
        self.record(now, StallCause::Thread, late, metrics);
    }

    /// Returns whether the event loop may sync the WAL itself.
    pub(super) fn are_syncs_fast(&self) -> bool {
        self.are_syncs_fast
    }

    /// Records how long a commit has blocked the event loop.
    pub(super) fn on_commit(&mut self, took: Duration) {
        self.are_syncs_fast &= took < FAST_SYNC_MAX;
    }

    /// Records the slowest WAL sync completed since the last call, or zero, and the duration so far of the sync in
    /// progress.
    pub(super) fn on_syncs(&mut self, now: Instant, slowest: Duration, in_progress: Duration, metrics: &Metrics) {
        let longest = slowest.max(in_progress);
        // A sync that has only just begun proves nothing.
        self.are_syncs_fast = longest < FAST_SYNC_MAX && (self.are_syncs_fast || slowest > Duration::ZERO);
        self.record(now, StallCause::Disk, slowest, metrics);
        // A stall is counted when it ends, but a hung disk must be logged before that.
        if in_progress >= HUNG_SYNC_THRESHOLD && self.should_log(now, StallCause::Disk) {
            let ms = in_progress.as_micros() / 1_000;
            warn!(ev = "disk.slow", ms, "a WAL sync has been running for {ms} ms; writes are waiting for it");
        }
    }

    /// Returns the longest lag since the last call, and resets it.
    pub(super) fn take_max_lag(&mut self) -> Duration {
        std::mem::take(&mut self.lag)
    }

    fn record(&mut self, now: Instant, cause: StallCause, duration: Duration, metrics: &Metrics) {
        if duration < STALL_THRESHOLD {
            return;
        }
        metrics.record_stall(cause, duration.as_micros());
        if !self.should_log(now, cause) {
            return;
        }
        let ms = duration.as_micros() / 1_000;
        match cause {
            StallCause::Disk => {
                warn!(ev = "disk.slow", ms, "a WAL sync took {ms} ms; writes were delayed")
            }
            StallCause::Thread => {
                warn!(
                    ev = "node.slow",
                    ms, "the event loop stalled for {ms} ms: the machine is overloaded, or the process was paused"
                );
            }
        }
    }

    fn should_log(&mut self, now: Instant, cause: StallCause) -> bool {
        let last_logged = &mut self.last_logged[cause as usize];
        let is_due = last_logged.is_none_or(|last| now >= last + LOG_INTERVAL);
        if is_due {
            *last_logged = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stall_is_counted_and_max_lag_is_tracked() {
        let (metrics, mut stalls) = (Metrics::new("0", "0", "0"), StallMonitor::default());
        let at = |millis: u64| Instant::from_micros(millis * 1_000);
        for (moment, late) in [(0, 10), (1_000, 300), (2_000, 700), (3_000, 20)] {
            stalls.on_lag(at(moment), Duration::from_millis(late), &metrics);
        }
        stalls.on_syncs(at(4_000), Duration::from_millis(1_200), Duration::ZERO, &metrics);
        assert_eq!(stalls.take_max_lag(), Duration::from_millis(700));
        assert_eq!(stalls.take_max_lag(), Duration::ZERO);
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
