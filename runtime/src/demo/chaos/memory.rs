//! Memory leak detection for the demo's node processes.
//!
//! The demo's clients overwrite a fixed set of keys, so the peak resident memory of the first two minutes is the
//! baseline, and a higher value at the end of the run indicates a leak.
//!
//! The final value is the median of the last minute. A single sample could hit a process that has just rebuilt its LSM
//! tree from the whole WAL, which takes 50% more memory.

use std::collections::VecDeque;
use std::time::Duration;

use super::super::cluster::Cluster;

/// Warm-up period. A node's peak memory during this time is its baseline.
const WARM_AFTER: Duration = Duration::from_secs(120);
/// Minimum run length for the leak check: twice the warm-up period.
const JUDGED_AFTER: Duration = Duration::from_secs(240);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of most recent samples whose median is the final value.
const LAST_SAMPLES: usize = 60;
/// Maximum final memory, as a percentage of the baseline.
const PERCENT_MAX: u64 = 120;

/// Resident memory of each node, in bytes.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct Memory {
    /// Peak during the warm-up period.
    pub(in super::super) early: Vec<u64>,
    /// The most recent samples, taken while the process was running.
    last: Vec<VecDeque<u64>>,
    sampled: Duration,
}

impl Memory {
    pub(super) fn sample(&mut self, at: Duration, cluster: &Cluster) {
        if at >= self.sampled + SAMPLE_INTERVAL {
            self.note(at, cluster.nodes.iter().map(|node| node.memory()));
        }
    }

    fn note(&mut self, at: Duration, held: impl ExactSizeIterator<Item = Option<u64>>) {
        self.sampled = at;
        self.early.resize(held.len(), 0);
        self.last.resize(held.len(), VecDeque::new());
        for ((held, most), last) in held.zip(&mut self.early).zip(&mut self.last) {
            let Some(held) = held else { continue };
            if at < WARM_AFTER {
                *most = held.max(*most);
            }
            last.push_front(held);
            last.truncate(LAST_SAMPLES);
        }
    }

    /// Returns each node's final memory: the median of its most recent samples.
    pub(in super::super) fn end(&self) -> Vec<u64> {
        let median = |last: &VecDeque<u64>| {
            let mut sorted = Vec::from(last.clone());
            sorted.sort_unstable();
            sorted.get(sorted.len() / 2).copied().unwrap_or(0)
        };
        self.last.iter().map(median).collect()
    }

    /// Describes the first node whose final memory exceeds its baseline by more than the allowed margin, if any.
    pub(super) fn finding(&self) -> Option<String> {
        if self.sampled < JUDGED_AFTER {
            return None;
        }
        let end = self.end();
        let mut pairs = self.early.iter().zip(&end).enumerate();
        let (node, (early, end)) = pairs.find(|(_, (early, end))| **end * 100 > **early * PERCENT_MAX)?;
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
        let mut memory = Memory::default();
        for second in 1..=seconds {
            let held = [90, if second < from { 100 } else { mib }];
            memory.note(Duration::from_secs(second), held.into_iter().map(|mib| Some(mib << 20)));
        }
        memory.finding()
    }

    #[test]
    fn a_leak_is_found_in_a_long_run_only() {
        assert_eq!(finding(500, 120, 600), None);
        assert_eq!(
            finding(500, 130, 600).as_deref(),
            Some("possible memory leak: n2 uses 130 MiB at the end, up from a warm-up peak of 100 MiB")
        );
        assert_eq!(finding(130, 130, 200), None, "a short run may still be warming up");
    }

    #[test]
    fn a_recovery_in_the_last_seconds_is_no_leak() {
        assert_eq!(finding(590, 160, 600), None);
    }
}
