//! Summarizes the measured impact of single faults, by kind of fault.

use std::fmt::Write;
use std::time::Duration;

use quorate_checker::internal::{Rank, percentile};
use serde_json::{Value, json};

use super::super::availability::{FaultImpact, KeyImpact};
use super::kinds::Kind;
use crate::shared::units::format_duration;

/// The impact of one fault.
#[derive(Clone, Copy, Debug)]
pub(super) struct FaultCost {
    pub(super) kind: Kind,
    /// The time until the cluster committed a configuration change again.
    pub(super) commit_latency: Duration,
    pub(super) impact: FaultImpact,
}

/// The impact of all measured faults.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct FaultCosts(Vec<FaultCost>);

const PERCENTILES: [(&str, usize); 3] = [("p50", 50), ("p99", 99), ("max", 100)];

/// The measurements for one kind of fault.
struct Row {
    kind: Kind,
    count: usize,
    commit_latency: Vec<Duration>,
    chains: KeyClassCosts,
    others: KeyClassCosts,
}

/// The measurements for one class of keys.
struct KeyClassCosts {
    write_gaps: Vec<Duration>,
    errors: u64,
    unknown: u64,
}

impl KeyClassCosts {
    fn of(impacts: impl Iterator<Item = KeyImpact> + Clone) -> Self {
        let sum = |count: fn(KeyImpact) -> u64| impacts.clone().map(count).sum();
        Self {
            write_gaps: sorted(impacts.clone().map(|impacts| impacts.write_gap)),
            errors: sum(|impacts| impacts.errors),
            unknown: sum(|impacts| impacts.unknown),
        }
    }
}

fn sorted(times: impl Iterator<Item = Duration>) -> Vec<Duration> {
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable();
    times
}

fn rows(costs: &[FaultCost]) -> Vec<Row> {
    let of_kind = |kind: Kind| {
        let costs = costs.iter().filter(move |cost| cost.kind == kind);
        Row {
            kind,
            count: costs.clone().count(),
            commit_latency: sorted(costs.clone().map(|cost| cost.commit_latency)),
            chains: KeyClassCosts::of(costs.clone().map(|cost| cost.impact.chains)),
            others: KeyClassCosts::of(costs.map(|cost| cost.impact.others)),
        }
    };
    Kind::ALL.into_iter().map(of_kind).filter(|row| row.count > 0).collect()
}

impl FaultCosts {
    pub(super) fn push(&mut self, cost: FaultCost) {
        self.0.push(cost);
    }

    /// Formats the results as a table. Returns an empty string if nothing was measured.
    pub(in super::super) fn table(&self) -> String {
        let rows = rows(&self.0);
        if rows.is_empty() {
            return String::new();
        }
        let (commit_latency, write_gap_header) = ("TIME TO NEXT CONFIG COMMIT", "LONGEST WRITE GAP ON OTHER NODES");
        let mut text = format!("{:<27} {commit_latency:<31}{write_gap_header:<35}ERRORS   UNKNOWN\n{:<28}", "", "");
        let headers = PERCENTILES.map(|(label, _)| format!("{label:<10}")).concat();
        writeln!(text, "{headers} {headers}     OTHERS   TOTAL").expect(STRING_WRITE_IS_INFALLIBLE);
        for Row { kind, count, commit_latency, chains, others } in rows {
            writeln!(
                text,
                "{:<27} {}",
                format!("{count} {}", kind.plural_label()),
                format_percentiles(&commit_latency).trim_end()
            )
            .expect(STRING_WRITE_IS_INFALLIBLE);
            for (keys, KeyClassCosts { write_gaps, errors, unknown }) in
                [("chain keys", chains), ("other keys", others)]
            {
                writeln!(text, "  {keys:<57}{}     {errors:<8} {unknown}", format_percentiles(&write_gaps))
                    .expect(STRING_WRITE_IS_INFALLIBLE);
            }
        }
        text
    }

    /// Returns the results as JSON.
    pub(in super::super) fn to_json(&self) -> Value {
        let part = |KeyClassCosts { write_gaps, errors, unknown }| json!({ "write_gap_us": percentiles_json(&write_gaps), "errors": errors, "unknown": unknown });
        let row = |Row { kind, count, commit_latency, chains, others }| {
            let object = json!({
                "count": count, "next_change_us": percentiles_json(&commit_latency), "chains": part(chains), "others": part(others),
            });
            (kind.name().to_owned(), object)
        };
        rows(&self.0).into_iter().map(row).collect()
    }
}

/// Returns the reported percentiles of sorted times, with their labels.
fn percentiles(times: &[Duration]) -> [(&'static str, Duration); 3] {
    PERCENTILES.map(|(label, percent)| (label, percentile(times, percent, Rank::Nearest).expect("a row has a fault")))
}

fn format_percentiles(times: &[Duration]) -> String {
    percentiles(times).map(|(_, time)| format!("{:<10}", format_duration(time))).concat()
}

const STRING_WRITE_IS_INFALLIBLE: &str = "writing to a String cannot fail";

fn percentiles_json(times: &[Duration]) -> Value {
    percentiles(times).into_iter().map(|(label, time)| (label, json!(time.as_micros() as u64))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_kind_is_summarized_separately() {
        let cost = |kind, millis, errors| {
            let others = KeyImpact { write_gap: Duration::from_millis(millis / 10), errors, unknown: 1 };
            let impact = FaultImpact { others, ..FaultImpact::default() };
            FaultCost { kind, commit_latency: Duration::from_millis(millis), impact }
        };
        let mut costs: Vec<FaultCost> = (1..=200).rev().map(|at| cost(Kind::Leader, at * 10, 0)).collect();
        costs.push(cost(Kind::Kill, 20, 3));
        let costs = FaultCosts(costs);
        let object = costs.to_json();
        assert_eq!(object["leader"]["next_change_us"], json!({ "p50": 1_000_000, "p99": 1_980_000, "max": 2_000_000 }));
        assert_eq!(object["leader"]["others"]["write_gap_us"]["p50"], 100_000);
        assert_eq!((&object["kill"]["count"], &object["kill"]["others"]["errors"]), (&json!(1), &json!(3)));
        assert_eq!(object["leader"]["others"]["unknown"], 200);
        let table = costs.table();
        assert!(table.lines().nth(5).unwrap().starts_with("200 leader kills"), "{table}");
        assert!(table.lines().nth(7).unwrap().ends_with(" 0        200"), "{table}");
        assert_eq!(FaultCosts::default().table(), "");
    }
}
