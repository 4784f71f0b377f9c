//! Memory leak detection for the demo's node processes.
//!
//! The demo's clients overwrite a fixed set of keys, so the peak resident memory of the first two minutes is the
//! baseline, and a higher value at the end of the run indicates a leak.
//!
//! The final value is the median of the last minute. A single sample could hit a process that has just rebuilt its LSM
//! tree from the whole WAL, which takes 50% more memory.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_checker::internal::{Rank, percentile};

use super::super::cluster::Cluster;

/// Warm-up period. A node's peak memory during this time is its baseline.
const WARM_UP: Duration = Duration::from_secs(120);
/// Minimum run length for the leak check: twice the warm-up period.
const RUN_LENGTH_MIN: Duration = Duration::from_secs(240);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of most recent samples whose median is the final value.
const LAST_SAMPLES: usize = 60;
/// Maximum final memory, as a percentage of the baseline.
const FINAL_PERCENT_MAX: u64 = 120;

/// Resident memory of each node, in bytes.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct MemoryMonitor {
    /// Peak during the warm-up period.
    pub(in super::super) warm_up_peaks: Vec<u64>,
    /// The most recent samples, taken while the process was running.
    recent_samples: Vec<VecDeque<u64>>,
    last_sampled_at: Duration,
}

impl MemoryMonitor {
    pub(super) fn sample(&mut self, at: Duration, cluster: &Cluster) {
        if at >= self.last_sampled_at + SAMPLE_INTERVAL {
            self.record(at, cluster.nodes.iter().map(|node| node.memory()));
        }
    }

    fn record(&mut self, at: Duration, resident: impl ExactSizeIterator<Item = Option<u64>>) {
        self.last_sampled_at = at;
        self.warm_up_peaks.resize(resident.len(), 0);
        self.recent_samples.resize(resident.len(), VecDeque::new());
        for ((resident, peak), last) in resident.zip(&mut self.warm_up_peaks).zip(&mut self.recent_samples) {
            let Some(resident) = resident else { continue };
            if at < WARM_UP {
                *peak = resident.max(*peak);
            }
            last.push_front(resident);
            last.truncate(LAST_SAMPLES);
        }
    }

    /// Returns each node's final memory: the median of its most recent samples.
    pub(in super::super) fn final_bytes(&self) -> Vec<u64> {
        let median = |last: &VecDeque<u64>| {
            let mut sorted = Vec::from(last.clone());
            sorted.sort_unstable();
            percentile(&sorted, 50, Rank::Above).unwrap_or(0)
        };
        self.recent_samples.iter().map(median).collect()
    }

    /// Describes the first node whose final memory exceeds its baseline by more than the allowed margin, if any.
    pub(super) fn finding(&self) -> Option<String> {
        if self.last_sampled_at < RUN_LENGTH_MIN {
            return None;
        }
        let end = self.final_bytes();
        let mut pairs = self.warm_up_peaks.iter().zip(&end).enumerate();
        let (node, (early, end)) = pairs.find(|(_, (early, end))| **end * 100 > **early * FINAL_PERCENT_MAX)?;
        let mib = |bytes: &u64| bytes >> 20;
        Some(format!(
            "possible memory leak: n{} uses {} MiB at the end, up from a warm-up peak of {} MiB",
            node + 1,
            mib(end),
            mib(early)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the check on a run of `seconds` with two nodes. The second uses 100 MiB, and `mib` MiB from second `from`
    /// on.
    fn finding(from: u64, mib: u64, seconds: u64) -> Option<String> {
        let mut memory = MemoryMonitor::default();
        for second in 1..=seconds {
            let resident = [90, if second < from { 100 } else { mib }];
            memory.record(Duration::from_secs(second), resident.into_iter().map(|mib| Some(mib << 20)));
        }
        memory.finding()
    }

    #[test]
    fn leak_is_reported_only_after_long_run() {
        assert_eq!(finding(500, 120, 600), None);
        assert_eq!(
            finding(500, 130, 600).as_deref(),
            Some("possible memory leak: n2 uses 130 MiB at the end, up from a warm-up peak of 100 MiB")
        );
        assert_eq!(finding(130, 130, 200), None, "a short run may still be warming up");
    }

    #[test]
    fn spike_in_last_seconds_is_not_reported_as_leak() {
        assert_eq!(finding(590, 160, 600), None);
    }
}
