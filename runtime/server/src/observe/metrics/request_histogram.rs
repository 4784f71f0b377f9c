//! The histogram of request latencies. It counts whole microseconds without a lock, because every request updates it.

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::{MetricType, TypedMetric};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The upper bounds of the buckets, from 0.1 ms (an in-memory hit) to 10 s (the longest reasonable wait).
const BOUNDS_MICROS: [u64; 16] = [
    100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000, 1_000_000, 2_000_000,
    5_000_000, 10_000_000,
];

/// A handle of one series. Its clones share the counts.
#[derive(Clone, Debug, Default)]
pub(super) struct RequestHistogram(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    /// The last bucket has no upper bound.
    buckets: [AtomicU64; BOUNDS_MICROS.len() + 1],
    sum_micros: AtomicU64,
}

impl RequestHistogram {
    pub(super) fn observe(&self, micros: u64) {
        let bucket = BOUNDS_MICROS.partition_point(|&bound| bound < micros);
        self.0.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.0.sum_micros.fetch_add(micros, Ordering::Relaxed);
    }
}

impl TypedMetric for RequestHistogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for RequestHistogram {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let seconds = |micros: u64| micros as f64 / 1e6;
        let bounds = BOUNDS_MICROS.into_iter().map(seconds).chain([f64::INFINITY]);
        let counts = self.0.buckets.iter().map(|count| count.load(Ordering::Relaxed));
        let buckets: Vec<(f64, u64)> = bounds.zip(counts).collect();

        // The total must equal the last cumulative bucket, even if a request ends meanwhile.
        let total = buckets.iter().map(|(_, count)| count).sum();
        let sum = seconds(self.0.sum_micros.load(Ordering::Relaxed));
        encoder.encode_histogram::<NoLabelSet>(sum, total, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::encoding::text;
    use prometheus_client::metrics::histogram::Histogram;
    use prometheus_client::registry::{Metric, Registry};

    fn encode(metric: impl Metric) -> String {
        let mut registry = Registry::default();
        registry.register("latency", "Latency", metric);
        let mut encoded = String::new();
        text::encode(&mut encoded, &registry).unwrap();
        encoded
    }

    #[test]
    fn series_equal_those_of_the_library_at_and_around_every_bound() {
        let bounds =
            [0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0];

        for micros in BOUNDS_MICROS.into_iter().flat_map(|bound| [0, bound - 1, bound, bound + 1]) {
            let ours = RequestHistogram::default();
            let reference = Histogram::new(bounds);
            for _ in 0..2 {
                ours.observe(micros);
                reference.observe(micros as f64 / 1e6);
            }
            assert_eq!(encode(ours), encode(reference), "{micros} us");
        }
    }
}
