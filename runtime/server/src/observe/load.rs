//! Recent load: request counts and latency histograms for each second of the last minute.
//!
//! Each completed request is counted in the current second. When the second ends, it is appended to the history and the
//! oldest one is dropped. Metrics are cumulative and need a monitoring server to compute rates; this history serves an
//! operator who queries the node directly.
//!
//! Latencies are counted in four buckets per power of two, so a percentile is at most 25% too high and never too low.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};

/// Number of seconds of history.
pub(crate) const SECONDS: usize = 60;
/// Number of histogram buckets. They cover up to two minutes, which is longer than any timeout.
const BUCKETS: usize = 4 * 26;

/// Request counts by latency bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LatencyHistogram([u32; BUCKETS]);

impl Default for LatencyHistogram {
    fn default() -> Self {
        Self([0; BUCKETS])
    }
}

/// The requests completed in an interval of one or more seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadSample {
    reads: LatencyHistogram,
    writes: LatencyHistogram,
    /// The number of requests that failed, for any reason.
    pub failed: u64,
}

/// The count and latency percentiles of one kind of request in an interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LatencySummary {
    /// The number of requests.
    pub count: u64,
    /// Median latency, in microseconds.
    pub p50_micros: u64,
    /// 99th percentile latency, in microseconds.
    pub p99_micros: u64,
}

impl LoadSample {
    /// Returns the summary of the reads.
    pub fn reads(&self) -> LatencySummary {
        self.reads.summary()
    }

    /// Returns the summary of the writes, including deletes.
    pub fn writes(&self) -> LatencySummary {
        self.writes.summary()
    }

    fn add(&mut self, other: &Self) {
        for (sum, more) in [(&mut self.reads, &other.reads), (&mut self.writes, &other.writes)] {
            sum.0.iter_mut().zip(&more.0).for_each(|(sum, more)| *sum = sum.saturating_add(*more));
        }
        self.failed += other.failed;
    }
}

impl LatencyHistogram {
    fn summary(&self) -> LatencySummary {
        let count = self.0.iter().map(|&count| u64::from(count)).sum();
        LatencySummary { count, p50_micros: self.percentile(count, 50), p99_micros: self.percentile(count, 99) }
    }

    /// Returns the upper bound of the bucket that contains the given percentile of `count` requests.
    fn percentile(&self, count: u64, percent: u64) -> u64 {
        let rank = (count * percent).div_ceil(100);
        let mut seen = 0;
        let reached = self.0.iter().position(|&requests| {
            seen += u64::from(requests);
            requests > 0 && seen >= rank
        });
        reached.map_or(0, upper_bound)
    }
}

fn bucket(micros: u64) -> usize {
    let bucket = match micros.checked_ilog2() {
        Some(doublings) if doublings >= 2 => {
            let quarter = (micros >> (doublings - 2)) & 3;
            4 * (doublings as usize - 1) + quarter as usize
        }
        Some(_) | None => micros as usize,
    };
    bucket.min(BUCKETS - 1)
}

/// Returns the highest latency in a bucket, in microseconds.
fn upper_bound(bucket: usize) -> u64 {
    if bucket < 4 {
        return bucket as u64;
    }
    let (doublings, quarter) = (bucket / 4 - 1, bucket as u64 % 4);
    ((5 + quarter) << doublings) - 1
}

/// The counters for the current second, and the history of the last minute.
#[derive(Debug)]
pub struct Load {
    reads: [AtomicU32; BUCKETS],
    writes: [AtomicU32; BUCKETS],
    failed: AtomicU32,
    /// The completed seconds, oldest first.
    history: Mutex<VecDeque<LoadSample>>,
}

impl Default for Load {
    fn default() -> Self {
        let zeros = || std::array::from_fn(|_| AtomicU32::new(0));
        Self { reads: zeros(), writes: zeros(), failed: AtomicU32::new(0), history: Mutex::default() }
    }
}

impl Load {
    /// Records a completed request.
    pub fn count(&self, is_read: bool, is_failed: bool, micros: u64) {
        let buckets = if is_read { &self.reads } else { &self.writes };
        buckets[bucket(micros)].fetch_add(1, Ordering::Relaxed);
        if is_failed {
            self.failed.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Moves the current second into the history and starts the next.
    pub(crate) fn end_second(&self) {
        let take = |buckets: &[AtomicU32; BUCKETS]| {
            LatencyHistogram(buckets.each_ref().map(|count| count.swap(0, Ordering::Relaxed)))
        };
        let failed = self.failed.swap(0, Ordering::Relaxed).into();
        let second = LoadSample { reads: take(&self.reads), writes: take(&self.writes), failed };
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        if history.len() == SECONDS {
            history.pop_front();
        }
        history.push_back(second);
    }

    /// Returns the completed seconds, oldest first.
    pub fn seconds(&self) -> Vec<LoadSample> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

/// Merges several intervals into one.
pub(crate) fn merge_samples<'a>(seconds: impl IntoIterator<Item = &'a LoadSample>) -> LoadSample {
    seconds.into_iter().fold(LoadSample::default(), |mut sum, second| {
        sum.add(second);
        sum
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_bound_overestimates_by_at_most_a_quarter() {
        for micros in (0..5_000).chain([77_777, 1_000_000, 59_999_999]) {
            let bound = upper_bound(bucket(micros));
            assert!(bound >= micros && bound <= micros + micros / 4, "{micros} us is reported as {bound} us");
            assert!(bucket(micros) <= bucket(micros + 1));
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn seconds_are_recorded_separately_and_can_be_merged() {
        let load = Load::default();
        (0..98).for_each(|_| load.count(true, false, 3));
        (0..2).for_each(|_| load.count(true, true, 1_000));
        load.end_second();
        load.count(false, false, 3);
        load.end_second();
        let seconds = load.seconds();
        assert_eq!(seconds[0].reads(), LatencySummary { count: 100, p50_micros: 3, p99_micros: 1_023 });
        assert_eq!((seconds[0].failed, seconds[0].writes()), (2, LatencySummary::default()));
        let all = merge_samples(&seconds);
        assert_eq!((all.reads().count, all.writes().count, all.failed), (100, 1, 2));
        (0..2 * SECONDS).for_each(|_| load.end_second());
        assert_eq!(load.seconds(), vec![LoadSample::default(); SECONDS], "the history holds one minute");
    }
}
