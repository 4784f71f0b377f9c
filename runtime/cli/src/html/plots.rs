//! Jepsen-style latency and throughput plots: one series per kind of operation, over a few hundred time buckets.

use std::collections::BTreeMap;

use quorate_checker::internal::{Rank, percentile};
use quorate_checker::{Clock, History, Outcome, Time};
use serde_json::{Value, json};

/// Number of time buckets.
const BUCKETS: usize = 200;

/// The operations of one kind.
#[derive(Default)]
struct Series {
    /// The bucket and latency of each successful operation.
    latencies: Vec<(usize, Time)>,
    /// The number of operations invoked in each bucket, by outcome.
    counts: [Vec<u32>; 3],
}

/// Computes the plot data for a history, with times relative to `origin`.
pub(super) fn plot_data(history: &History, origin: Time) -> Value {
    let operations = history.operations();
    let last = |operation: &quorate_checker::Operation| match operation.end() {
        quorate_checker::NEVER => operation.invoke,
        end => end,
    };
    let from = operations.iter().map(|operation| operation.invoke).min().unwrap_or(0);
    let to = operations.iter().map(last).max().unwrap_or(0);
    let bucket_width = (to.saturating_sub(from) / BUCKETS as Time + 1).max(1);
    let mut kinds: BTreeMap<&str, Series> = BTreeMap::new();
    for operation in operations {
        let series = kinds.entry(operation.kind.name()).or_default();
        let bucket_of = |time: Time| (time.saturating_sub(from) / bucket_width) as usize;
        let counts = &mut series.counts[operation.outcome as usize];
        counts.resize(BUCKETS, 0);
        counts[bucket_of(operation.invoke).min(BUCKETS - 1)] += 1;
        if operation.outcome == Outcome::Ok {
            series.latencies.push((bucket_of(operation.invoke), operation.ret.saturating_sub(operation.invoke)));
        }
    }
    // Log positions are not times: an operation's length in them only counts the events in between.
    let has_times = history.clock() != Clock::Ticks;
    json!({
        "from": from.saturating_sub(origin), "step": bucket_width,
        "kinds": kinds.into_iter().map(|(name, series)| series.columns(name, has_times)).collect::<Vec<_>>(),
    })
}

impl Series {
    fn columns(mut self, name: &str, has_times: bool) -> Value {
        let [ok, failed, unknown] = &self.counts;
        let mut columns = json!({"name": name, "ok": ok, "failed": failed, "unknown": unknown});
        if !has_times {
            return columns;
        }
        self.latencies.sort_unstable();
        let mut per_bucket = vec![Value::Null; BUCKETS];
        for in_bucket in self.latencies.chunk_by(|one, other| one.0 == other.0) {
            let latencies: Vec<Time> = in_bucket.iter().map(|(_, latency)| *latency).collect();
            per_bucket[in_bucket[0].0.min(BUCKETS - 1)] = json!(quantiles(&latencies));
        }
        let mut all: Vec<Time> = self.latencies.iter().map(|(_, latency)| *latency).collect();
        all.sort_unstable();
        columns["latency"] = json!(per_bucket);
        columns["all"] = json!(quantiles(&all));
        columns
    }
}

/// Returns the 50th, 95th and 99th percentiles and the maximum.
fn quantiles(sorted: &[Time]) -> Option<[Time; 4]> {
    let at = |percent| percentile(sorted, percent, Rank::Below);
    Some([at(50)?, at(95)?, at(99)?, at(100)?])
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_checker::{Kind, Operation, Value as Held};

    #[test]
    fn operations_are_counted_at_invocation_and_timed_only_on_success() {
        let mut history = History::new();
        let (client, key) = (history.client("c"), history.key("k"));
        for index in 0..100 {
            let call =
                Operation::new(client, key, Kind::Read, Held::Absent, 1_000 + index * 10, 1_000 + index * 10 + index);
            history.push(if index == 7 { call.unknown() } else { call });
        }
        let plots = plot_data(&history, 1_000);
        let reads = &plots["kinds"][0];
        let sum = |name: &str| reads[name].as_array().unwrap().iter().map(|count| count.as_u64().unwrap()).sum::<u64>();
        assert_eq!((sum("ok"), sum("unknown"), plots["from"].as_i64()), (99, 1, Some(0)));
        assert_eq!(reads["all"], json!([50, 94, 98, 99]));
    }
}
