//! How far a tree may fall behind while it is flushed, and how writes learn of it.
//!
//! A road that is slowed before it is closed. Batches are first taken further and further apart, so that clients wait a
//! little longer for each answer; only a memtable or a log at its bound stops them. Whoever met the end at
//! full speed would wait there until its time was up.

use std::time::Duration;

/// How far apart batches are when a flush lags as far as it may. Well within the time that a request has.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// What has come since the flush under way began.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backlog {
    /// In the memtable that takes the next batch; it should have been exchanged at `memtable_bytes_max`.
    pub(super) memtable_bytes: u64,
    pub(super) memtable_bytes_max: u64,
    /// In the log; a flush begins at half of `log_bytes_max`.
    pub(super) log_bytes: u64,
    pub(super) log_bytes_max: u64,
}

impl Backlog {
    /// Nothing more may come.
    pub(super) fn is_full(self) -> bool {
        self.memtable_bytes >= 2 * self.memtable_bytes_max || self.log_bytes >= self.log_bytes_max
    }

    /// How far apart batches should be.
    pub(super) fn pause(self) -> Duration {
        let memtable = share(self.memtable_bytes, self.memtable_bytes_max, 2 * self.memtable_bytes_max);
        let log = share(self.log_bytes, self.log_bytes_max / 2, self.log_bytes_max);
        PAUSE_MAX * memtable.max(log) / 1_000
    }
}

/// How much of the way from `from` to `to` is gone, in thousandths.
fn share(now: u64, from: u64, to: u64) -> u32 {
    let gone = now.saturating_sub(from).saturating_mul(1_000) / (to - from).max(1);
    u32::try_from(gone).unwrap_or(u32::MAX).min(1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_slowed_before_they_are_stopped() {
        // Memtable and log in parts of their bounds, in percent; the pause in milliseconds; whether all is full.
        for (memtable, log, pause, is_full) in [
            (0, 0, 0, false),
            (100, 50, 0, false),
            (150, 0, 100, false),
            (0, 75, 100, false),
            (110, 95, 180, false),
            (200, 50, 200, true),
            (50, 100, 200, true),
            (900, 900, 200, true),
        ] {
            let backlog = Backlog {
                memtable_bytes: memtable << 20,
                memtable_bytes_max: 100 << 20,
                log_bytes: log << 20,
                log_bytes_max: 100 << 20,
            };
            let found = (backlog.pause().as_millis(), backlog.is_full());
            assert_eq!(found, (pause, is_full), "{memtable} {log}");
        }
    }
}
