//! Process metrics, read on demand from `/proc/self`. They stay at zero on systems other than Linux.

use crate::observe::metrics::Metrics;
use crate::observe::process::ProcessUsage;
use quorate_console::stderr;
use std::fs;

/// Updates the `process_*` metrics and the count of dropped log lines.
pub(super) fn update_process_metrics(metrics: &Metrics) {
    // Only one thread calls this, so the counter cannot change between the read and the increment.
    metrics.log_lines_lost.inc_by(stderr::stderr().lost() - metrics.log_lines_lost.get());
    // If a file is unreadable, keep the previous value: a scrape must not fail.
    if let Some(usage) = ProcessUsage::read() {
        metrics.process_memory_bytes.set(usage.resident_bytes as i64);
        metrics.process_cpu_seconds.set((usage.user_time + usage.system_time).as_secs_f64());
    }
    if let Ok(entries) = fs::read_dir("/proc/self/fd") {
        // Exclude the descriptor used for the listing itself.
        metrics.process_open_fds.set(entries.count() as i64 - 1);
    }
}
