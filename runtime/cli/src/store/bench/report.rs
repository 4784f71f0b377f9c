//! Formats benchmark results as text or JSON.

use std::fmt::Write;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::{Value, json};

use super::Bench;
use super::run::BenchResults;
use crate::shared::console::Format;
use crate::shared::units::{format_duration, grouped};

const PERCENTILES: [(&str, f64); 5] = [("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p99.9", 99.9), ("max", 100.0)];

pub(super) fn render(bench: &Bench, measured: &BenchResults, format: Format) -> String {
    match format {
        Format::Text => text(bench, measured),
        Format::Json | Format::Jsonl => format!("{}\n", object(bench, measured)),
    }
}

fn per_second(measured: &BenchResults) -> f64 {
    measured.answered as f64 / measured.elapsed.as_secs_f64()
}

fn text(bench: &Bench, measured: &BenchResults) -> String {
    let mut text = String::new();
    let mut line = |content: String| writeln!(text, "{content}").expect("writing to a String cannot fail");
    let loop_kind = match bench.rate {
        0 => "closed loop".to_string(),
        rate => format!("open loop at {}/s, latency measured from each request's scheduled time", grouped(rate)),
    };
    let reads_to_writes = format!("reads:writes {}:{}", bench.mix.reads, bench.mix.writes);
    line(format!(
        "{loop_kind}: {} clients, pipeline {}, {}, {} keys {}, {} B, {}",
        bench.clients,
        bench.pipeline,
        bench.workload().map_or(reads_to_writes, |letter| format!("YCSB {letter}")),
        grouped(bench.keys),
        bench.dist,
        bench.size,
        format_duration(measured.elapsed),
    ));
    let rate = per_second(measured);
    line(format!("throughput  {} replies/s  ({} replies)", grouped(rate as u64), grouped(measured.answered)));
    for (name, histogram) in [("reads", &measured.reads), ("writes", &measured.writes)] {
        if !histogram.is_empty() {
            let percentiles = PERCENTILES.map(|(label, percentile)| {
                format!("{label} {}", format_duration(Duration::from_nanos(histogram.value_at_percentile(percentile))))
            });
            line(format!("{name:<10}  {}  ({})", percentiles.join("  "), grouped(histogram.len())));
        }
    }
    for (content, count) in [
        ("reads found no value", measured.missing),
        ("replies were errors", measured.errors),
        ("requests got no reply", measured.unanswered),
        ("scheduled requests could not be sent in time", measured.unsent),
        ("VALUES WERE WRONG", measured.wrong_values),
    ] {
        if count > 0 {
            line(format!("{} {content}", grouped(count)));
        }
    }
    if let Some(error) = &measured.first_error {
        line(format!("first error: {error}"));
    }
    text
}

fn object(bench: &Bench, measured: &BenchResults) -> Value {
    let latency_json = |histogram: &Histogram<u64>| {
        let mut object = serde_json::Map::new();
        object.insert("count".to_string(), json!(histogram.len()));
        for (label, percentile) in PERCENTILES {
            object.insert(format!("{label}_us"), json!(histogram.value_at_percentile(percentile) / 1_000));
        }
        Value::Object(object)
    };
    json!({
        "schema": "quorate.bench/1",
        "clients": bench.clients, "pipeline": bench.pipeline, "rate": bench.rate,
        "mix": format!("{}:{}", bench.mix.reads, bench.mix.writes), "ycsb": bench.workload(), "keys": bench.keys,
        "dist": bench.dist.to_string(), "size": bench.size, "seed": bench.seed,
        "elapsed_us": measured.elapsed.as_micros() as u64,
        "answers_per_second": per_second(measured) as u64,
        "answered": measured.answered, "missing": measured.missing, "errors": measured.errors,
        "unanswered": measured.unanswered, "unsent": measured.unsent, "wrong_values": measured.wrong_values,
        "reads": latency_json(&measured.reads), "writes": latency_json(&measured.writes),
    })
}
