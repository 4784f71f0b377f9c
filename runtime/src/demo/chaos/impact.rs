//! Summarizes the measured impact of single faults, by kind of fault.

use std::fmt::Write;
use std::time::Duration;

use serde_json::{Value, json};

use super::super::availability::{Losses, Noticed};
use super::kinds::Kind;
use crate::cli::units::show;

/// The impact of one fault.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    pub(super) kind: Kind,
    /// The time until the cluster committed a configuration change again.
    pub(super) decided: Duration,
    pub(super) noticed: Noticed,
}

/// The impact of all measured faults.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct Costs(Vec<Cost>);

const SHARES: [(&str, usize); 3] = [("p50", 50), ("p99", 99), ("max", 100)];

/// Returns the given percentile of a sorted, non-empty list.
fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    sorted[(sorted.len() * percent).div_ceil(100).saturating_sub(1)]
}

/// The measurements for one kind of fault.
struct Row {
    kind: Kind,
    count: usize,
    decided: Vec<Duration>,
    chains: Part,
    others: Part,
}

/// The measurements for one class of keys.
struct Part {
    silences: Vec<Duration>,
    errors: u64,
    unknown: u64,
}

impl Part {
    fn of(losses: impl Iterator<Item = Losses> + Clone) -> Self {
        let sum = |count: fn(Losses) -> u64| losses.clone().map(count).sum();
        Self {
            silences: sorted(losses.clone().map(|losses| losses.silence)),
            errors: sum(|losses| losses.errors),
            unknown: sum(|losses| losses.unknown),
        }
    }
}

fn sorted(times: impl Iterator<Item = Duration>) -> Vec<Duration> {
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable();
    times
}

fn rows(costs: &[Cost]) -> Vec<Row> {
    let of_kind = |kind: Kind| {
        let costs = costs.iter().filter(move |cost| cost.kind == kind);
        Row {
            kind,
            count: costs.clone().count(),
            decided: sorted(costs.clone().map(|cost| cost.decided)),
            chains: Part::of(costs.clone().map(|cost| cost.noticed.chains)),
            others: Part::of(costs.map(|cost| cost.noticed.others)),
        }
    };
    Kind::ALL.into_iter().map(of_kind).filter(|row| row.count > 0).collect()
}

impl Costs {
    pub(super) fn push(&mut self, cost: Cost) {
        self.0.push(cost);
    }

    /// Formats the results as a table. Returns an empty string if nothing was measured.
    pub(in super::super) fn table(&self) -> String {
        let rows = rows(&self.0);
        if rows.is_empty() {
            return String::new();
        }
        let (decided, silence) = ("TIME TO NEXT CONFIG COMMIT", "LONGEST WRITE GAP ON OTHER NODES");
        let mut text = format!("{:<27} {decided:<31}{silence:<35}ERRORS   UNKNOWN\n{:<28}", "", "");
        let heads = SHARES.map(|(share, _)| format!("{share:<10}")).concat();
        writeln!(text, "{heads} {heads}     OTHERS   TOTAL").expect(STRING);
        for Row { kind, count, decided, chains, others } in rows {
            writeln!(text, "{:<27} {}", format!("{count} {}", kind.counted()), shown(&decided).trim_end())
                .expect(STRING);
            for (keys, Part { silences, errors, unknown }) in [("chain keys", chains), ("other keys", others)] {
                writeln!(text, "  {keys:<57}{}     {errors:<8} {unknown}", shown(&silences)).expect(STRING);
            }
        }
        text
    }

    /// Returns the results as JSON.
    pub(in super::super) fn object(&self) -> Value {
        let part = |Part { silences, errors, unknown }| json!({ "write_gap_us": times(&silences), "errors": errors, "unknown": unknown });
        let row = |Row { kind, count, decided, chains, others }| {
            let object = json!({
                "count": count, "next_change_us": times(&decided), "chains": part(chains), "others": part(others),
            });
            (kind.name().to_owned(), object)
        };
        rows(&self.0).into_iter().map(row).collect()
    }
}

fn shown(times: &[Duration]) -> String {
    SHARES.map(|(_, share)| format!("{:<10}", show(percentile(times, share)))).concat()
}

const STRING: &str = "writing to a String cannot fail";

fn times(times: &[Duration]) -> Value {
    let time =
        |(name, share): &(&str, usize)| ((*name).to_owned(), json!(percentile(times, *share).as_micros() as u64));
    SHARES.iter().map(time).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_its_own_figures() {
        let cost = |kind, millis, errors| {
            let others = Losses { silence: Duration::from_millis(millis / 10), errors, unknown: 1 };
            let noticed = Noticed { others, ..Noticed::default() };
            Cost { kind, decided: Duration::from_millis(millis), noticed }
        };
        let mut costs: Vec<Cost> = (1..=200).rev().map(|at| cost(Kind::Leader, at * 10, 0)).collect();
        costs.push(cost(Kind::Kill, 20, 3));
        let costs = Costs(costs);
        let told = costs.object();
        assert_eq!(told["leader"]["next_change_us"], json!({ "p50": 1_000_000, "p99": 1_980_000, "max": 2_000_000 }));
        assert_eq!(told["leader"]["others"]["write_gap_us"]["p50"], 100_000);
        assert_eq!((&told["kill"]["count"], &told["kill"]["others"]["errors"]), (&json!(1), &json!(3)));
        assert_eq!(told["leader"]["others"]["unknown"], 200);
        let table = costs.table();
        assert!(table.lines().nth(5).unwrap().starts_with("200 kills of the leader"), "{table}");
        assert!(table.lines().nth(7).unwrap().ends_with(" 0        200"), "{table}");
        assert_eq!(Costs::default().table(), "");
    }
}
