//! How much memory the processes of a cluster hold. The clients of a demo write the same keys over and over: what is
//! held after two minutes is what is needed, and more at the end is a leak.
//!
//! The end is the median of the last minute. A single look may meet a process that has just made its tree anew from the whole
//! log, which takes half as much memory again.

use std::collections::VecDeque;
use std::time::Duration;

use super::super::cluster::Cluster;

/// What is held by then is what a node needs.
const WARM_AFTER: Duration = Duration::from_secs(120);
/// A run must be as long again to show a leak.
const JUDGED_AFTER: Duration = Duration::from_secs(240);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// So many samples are the end of a run.
const LAST_SAMPLES: usize = 60;
/// So many percent of what was needed may be held at the end.
const PERCENT_MAX: u64 = 120;

/// Bytes of resident memory, for each node.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct Memory {
    /// The most that was held in the first two minutes.
    pub(in super::super) early: Vec<u64>,
    /// What was held last, while there was a process.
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

    /// What each node held at the end.
    pub(in super::super) fn end(&self) -> Vec<u64> {
        let median = |last: &VecDeque<u64>| {
            let mut sorted = Vec::from(last.clone());
            sorted.sort_unstable();
            sorted.get(sorted.len() / 2).copied().unwrap_or(0)
        };
        self.last.iter().map(median).collect()
    }

    /// A node that holds much more than it needs.
    pub(super) fn finding(&self) -> Option<String> {
        if self.sampled < JUDGED_AFTER {
            return None;
        }
        let end = self.end();
        let mut pairs = self.early.iter().zip(&end).enumerate();
        let (node, (early, end)) = pairs.find(|(_, (early, end))| **end * 100 > **early * PERCENT_MAX)?;
        let mib = |bytes: &u64| bytes >> 20;
        Some(format!("n{} holds {} MiB at the end, and never more than {} before", node + 1, mib(end), mib(early)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second of two nodes holds 100 MiB, and from some second on so many.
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
            Some("n2 holds 130 MiB at the end, and never more than 100 before")
        );
        assert_eq!(finding(130, 130, 200), None, "it may still be warming up");
    }

    #[test]
    fn a_recovery_in_the_last_seconds_is_no_leak() {
        assert_eq!(finding(590, 160, 600), None);
    }
}
