//! Write stall: throttles writes while a flush or a compaction of the LSM tree lags behind.
//!
//! The delay between WAL batches grows gradually, so clients first see higher latency. Writes stop only when the
//! memtable or the WAL reaches its bound. Without the ramp, writers would hit the bound at full speed and wait there
//! until they time out.

use std::time::Duration;

use crate::tree::backend::{OVERLAPPING_TABLES_MAX, OVERLAPPING_TABLES_SLOW};

/// Delay between batches at the maximum lag. It is well below the request timeout.
const DELAY_MAX: Duration = Duration::from_millis(200);
/// The limit on writes at [`OVERLAPPING_TABLES_SLOW`] tables. Each further table halves it.
const SLOW_BYTES_PER_SECOND: u32 = 32_000_000;

/// The data accumulated since the current flush began.
#[derive(Clone, Copy, Debug)]
pub(super) struct FlushBacklog {
    /// Size of the active memtable, which is normally rotated at `memtable_bytes_max`.
    pub(super) memtable_bytes: u64,
    pub(super) memtable_bytes_max: u64,
    /// Size of the WAL. A flush starts at half of `log_bytes_max`.
    pub(super) log_bytes: u64,
    pub(super) log_bytes_max: u64,
}

impl FlushBacklog {
    /// The memtable that is being flushed may be this large too, so the two stay within three times the setting.
    fn memtable_bound(self) -> u64 {
        self.memtable_bytes_max + self.memtable_bytes_max / 2
    }

    /// Returns whether writes must stop.
    pub(super) fn is_full(self) -> bool {
        self.memtable_bytes >= self.memtable_bound() || self.log_bytes >= self.log_bytes_max
    }

    /// Returns whether the flush has time to pause.
    pub(super) fn is_small(self) -> bool {
        self.memtable_bytes < self.memtable_bytes_max / 2 && self.log_bytes < self.log_bytes_max / 2
    }

    /// Returns the delay between batches.
    pub(super) fn batch_delay(self) -> Duration {
        let memtable = progress_permille(self.memtable_bytes, self.memtable_bytes_max, self.memtable_bound());
        let log = progress_permille(self.log_bytes, self.log_bytes_max / 2, self.log_bytes_max);
        DELAY_MAX * memtable.max(log) / 1_000
    }
}

/// Returns the delay after a batch while a compaction runs. A compaction can take longer than a request may, and so must
/// end before a flush has to wait for it. The delay follows the batch's size, so that light traffic does not notice it.
pub(super) fn compaction_delay(overlapping_tables: usize, batch_bytes: u32) -> Duration {
    let excess = overlapping_tables.min(OVERLAPPING_TABLES_MAX).checked_sub(OVERLAPPING_TABLES_SLOW);
    let delay = |halvings| Duration::from_secs(batch_bytes.into()) / (SLOW_BYTES_PER_SECOND >> halvings);
    excess.map_or(Duration::ZERO, delay).min(DELAY_MAX)
}

/// Returns how far `now` has advanced from `from` to `to`, in thousandths.
fn progress_permille(now: u64, from: u64, to: u64) -> u32 {
    let permille = now.saturating_sub(from).saturating_mul(1_000) / (to - from).max(1);
    u32::try_from(permille).unwrap_or(u32::MAX).min(1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lagging_compaction_limits_the_byte_rate() {
        let micros = |tables, bytes| compaction_delay(tables, bytes).as_micros();
        assert_eq!([8, 9, 10, 11, 12, 99].map(|tables| micros(tables, 32_000)), [0, 1_000, 2_000, 4_000, 8_000, 8_000]);
        assert_eq!([200, u32::MAX].map(|bytes| micros(12, bytes)), [50, 200_000]);
    }

    #[test]
    fn writes_are_slowed_before_they_are_stopped() {
        // Columns: memtable and WAL size in percent of their limits, the delay in milliseconds, and whether writes
        // stop.
        for (memtable, log, delay, is_full) in [
            (0, 0, 0, false),
            (100, 50, 0, false),
            (125, 0, 100, false),
            (0, 75, 100, false),
            (110, 95, 180, false),
            (150, 50, 200, true),
            (50, 100, 200, true),
            (900, 900, 200, true),
        ] {
            let backlog = FlushBacklog {
                memtable_bytes: memtable << 20,
                memtable_bytes_max: 100 << 20,
                log_bytes: log << 20,
                log_bytes_max: 100 << 20,
            };
            let found = (backlog.batch_delay().as_millis(), backlog.is_full());
            assert_eq!(found, (delay, is_full), "{memtable} {log}");
            assert_eq!(backlog.is_small(), (memtable, log) == (0, 0));
        }
    }
}
