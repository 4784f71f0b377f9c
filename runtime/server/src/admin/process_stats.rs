//! Process metrics, read on demand from `/proc/self`. They stay at zero on systems other than Linux.

use crate::observe::metrics::Metrics;
use quorate_console::stderr;
use std::fs;

/// Updates the `process_*` metrics and the count of dropped log lines.
pub(super) fn update_process_metrics(metrics: &Metrics) {
    // Only one thread calls this, so the counter cannot change between the read and the increment.
    metrics.log_lines_lost.inc_by(stderr::stderr().lost() - metrics.log_lines_lost.get());
    // If a file is unreadable, keep the previous value: a scrape must not fail.
    if let Some(pages) = fs::read_to_string("/proc/self/statm").ok().as_deref().and_then(resident_pages) {
        metrics.process_memory_bytes.set(pages.saturating_mul(PAGE_BYTES));
    }
    if let Some(ticks) = fs::read_to_string("/proc/self/stat").ok().as_deref().and_then(cpu_ticks) {
        metrics.process_cpu_seconds.set(ticks as f64 / TICKS_PER_SECOND);
    }
    if let Ok(entries) = fs::read_dir("/proc/self/fd") {
        // Exclude the descriptor used for the listing itself.
        metrics.process_open_fds.set(entries.count() as i64 - 1);
    }
}

/// Assumed page size. On a machine with larger pages, the reported memory is too low.
const PAGE_BYTES: i64 = 4_096;
/// The unit of CPU times in `/proc/self/stat` on Linux.
const TICKS_PER_SECOND: f64 = 100.0;

fn resident_pages(statm: &str) -> Option<i64> {
    statm.split_ascii_whitespace().nth(1)?.parse().ok()
}

/// Returns the sum of user and system time. The second field is the program name in parentheses and may contain any
/// character, so fields are counted from the last `)`.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some(ticks()? + ticks()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_fields_are_parsed_for_any_program_name() {
        let stat = "17 (quo) rate (x) S 1 17 17 0 -1 4194304 100 0 0 0 250 50 0 0 20 0 1 0 99 1000 200";
        assert_eq!(cpu_ticks(stat), Some(300));
        assert_eq!(cpu_ticks("17 (x) S"), None);
        assert_eq!(resident_pages("1000 200 50 1 0 90 0"), Some(200));
        assert_eq!(resident_pages(""), None);
    }
}
