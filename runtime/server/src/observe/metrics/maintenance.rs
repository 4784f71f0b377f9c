//! The status of tombstone GC, expiry, value repair and incoming rebuilds, for the metrics and for `/v1/status`.

use std::sync::PoisonError;
use std::time::Duration;

use quorate_console::format::{format_elapsed, grouped, size};

use super::Metrics;
use super::labels::PeerLabel;

/// A shorter lag is not worth a line of the status.
const NOTED_LAG: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default)]
pub(crate) struct MaintenanceStatus {
    pub(crate) tombstones: u64,
    pub(crate) purged: u64,
    pub(crate) gc_lag: Duration,
    pub(crate) expiry_lag: Duration,
    pub(crate) damaged_values: usize,
    pub(crate) damaged_partitions: usize,
    /// Describes the first ranges of keys that have no intact copy.
    pub(crate) lost_keys: Vec<String>,
    pub(crate) compaction_failures: Vec<String>,
    /// The names of the members that GC waits for.
    pub(crate) gc_blocked_by: Vec<String>,
    pub(crate) rebuild: Option<RebuildStatus>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct RebuildStatus {
    pub(crate) replicas_left: usize,
    pub(crate) bytes_per_second: u64,
    /// `None` until the first replica is complete.
    pub(crate) time_left: Option<Duration>,
}

impl Metrics {
    pub(crate) fn set_maintenance(&self, status: MaintenanceStatus) {
        self.gc_tombstones.set(status.tombstones as i64);
        self.gc_purged.inc_by(status.purged.saturating_sub(self.gc_purged.get()));
        self.gc_lag_seconds.set(status.gc_lag.as_secs() as i64);
        self.expiry_lag_seconds.set(status.expiry_lag.as_secs() as i64);
        self.compaction_failing.set(i64::from(!status.compaction_failures.is_empty()));
        self.gc_blocked.clear();
        for peer in &status.gc_blocked_by {
            self.gc_blocked.get_or_create(&PeerLabel { peer: peer.clone() }).set(1);
        }
        *self.maintenance.lock().unwrap_or_else(PoisonError::into_inner) = status;
    }

    pub(crate) fn maintenance(&self) -> MaintenanceStatus {
        self.maintenance.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl MaintenanceStatus {
    /// Returns whether the node has lost rows, and needs no operator to get them back.
    pub(crate) fn is_restoring_rows(&self) -> bool {
        self.damaged_partitions > 0 && self.lost_keys.is_empty()
    }

    /// Returns the lines that `quorate cluster status` shows for this node.
    pub(crate) fn notes(&self) -> impl Iterator<Item = String> {
        let gc = (self.tombstones > 0 && !self.gc_blocked_by.is_empty()).then(|| {
            format!(
                "tombstone GC waits for {} (tombstones here: {})",
                self.gc_blocked_by.join(", "),
                grouped(self.tombstones)
            )
        });
        let rebuild = self.rebuild.map(|RebuildStatus { replicas_left, bytes_per_second, time_left }| {
            let estimate =
                time_left.map_or("no estimate yet".to_owned(), |time| format!("about {} left", format_elapsed(time)));
            format!("receiving replicas at {}/s: {replicas_left} to come, {estimate}", size(bytes_per_second))
        });
        let lags = [("tombstone GC", self.gc_lag), ("the removal of expired values", self.expiry_lag)];
        let lags = lags
            .into_iter()
            .filter(|(_, lag)| *lag >= NOTED_LAG)
            .map(|(work, lag)| format!("{work} is {} behind", format_elapsed(lag)));
        let damage = (self.damaged_values > 0).then(|| {
            format!("damaged values that wait for an intact replica: {}", grouped(self.damaged_values as u64))
        });
        let repair = self.is_restoring_rows().then(|| {
            format!("replicas whose lost rows are being restored: {}", grouped(self.damaged_partitions as u64))
        });
        gc.into_iter().chain(lags).chain(damage).chain(repair).chain(rebuild)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lags_and_damaged_values_are_noted() {
        let short = MaintenanceStatus { gc_lag: NOTED_LAG / 2, expiry_lag: NOTED_LAG / 2, ..Default::default() };
        assert_eq!(short.notes().count(), 0);

        let long = MaintenanceStatus { gc_lag: NOTED_LAG, expiry_lag: NOTED_LAG, damaged_values: 3, ..short };
        let notes: Vec<String> = long.notes().collect();
        assert!(
            notes[0].starts_with("tombstone GC is") && notes[1].contains("expired") && notes[2].ends_with(": 3"),
            "{notes:?}"
        );
    }
}
