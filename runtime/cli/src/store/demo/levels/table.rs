//! The share of successful requests per region and level, beside each level's verdict, as text and as JSON.

use std::time::Duration;

use quorate_checker::Verdict;
use quorate_checker::internal::{Rank, percentile};
use serde_json::{Value, json};

use super::Level;
use super::check::LevelCheck;
use crate::shared::units::{format_duration, grouped};

/// The results of all levels.
#[derive(Debug)]
pub(in super::super) struct LevelResults {
    pub(super) regions: Vec<String>,
    pub(super) rows: Vec<LevelRow>,
}

/// The results of one level.
#[derive(Debug)]
pub(super) struct LevelRow {
    pub(super) level: Level,
    /// The counts of each region.
    pub(super) tallies: Vec<Tally>,
    pub(super) check: LevelCheck,
}

/// The requests of one region at one level. There is at least one by the end of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    requests: usize,
    /// The latency of each successful request.
    latencies: Vec<Duration>,
}

impl Tally {
    /// Counts a request. It has a latency if it succeeded.
    pub(super) fn add(&mut self, latency: Option<Duration>) {
        self.requests += 1;
        self.latencies.extend(latency);
    }

    /// Rounds down, so that 100% means that no request failed.
    fn format_share(&self) -> String {
        format!("{}%", 100 * self.latencies.len() / self.requests)
    }

    fn to_json(&self) -> Value {
        let (requests, succeeded) = (self.requests, self.latencies.len());
        json!({ "requests": requests, "succeeded": succeeded, "share": succeeded as f64 / requests as f64 })
    }
}

impl LevelRow {
    fn median_latency(&self) -> Option<Duration> {
        let mut latencies: Vec<Duration> = self.tallies.iter().flat_map(|tally| &tally.latencies).copied().collect();
        latencies.sort_unstable();
        percentile(&latencies, 50, Rank::Nearest)
    }
}

impl LevelResults {
    pub(in super::super) fn findings(&self) -> impl Iterator<Item = String> {
        self.rows.iter().flat_map(|row| row.check.findings.iter().cloned())
    }

    /// Returns whether the checker reached a verdict for every level.
    pub(in super::super) fn is_complete(&self) -> bool {
        self.rows.iter().all(|row| row.check.verdict != Verdict::Unknown)
    }

    pub(in super::super) fn table(&self) -> String {
        let line = |level: &str, shares: Vec<String>, latency: &str, verdict: &str, model: &str| {
            let pad = |(share, name): (&String, &String)| format!("  {share:>0$}", name.len().max("100%".len()));
            let shares: String = shares.iter().zip(&self.regions).map(pad).collect();
            format!("{level:<12}{shares}  {latency:>8}  {verdict:<7}  {model}\n")
        };
        let requests = grouped(self.rows[0].tallies[0].requests as u64);
        let mut text = format!("successful requests, of {requests} per region and level, and their median latency:\n");
        text += &line("LEVEL", self.regions.clone(), "LATENCY", "VERDICT", "CHECKED");
        for row in &self.rows {
            let shares = row.tallies.iter().map(Tally::format_share).collect();
            let latency = row.median_latency().map_or("-".to_owned(), format_duration);
            text += &line(row.level.name(), shares, &latency, row.check.verdict.name(), row.check.model);
        }
        text
    }

    pub(in super::super) fn to_json(&self) -> Value {
        let row = |row: &LevelRow| {
            let regions: Value = self.regions.iter().cloned().zip(row.tallies.iter().map(Tally::to_json)).collect();
            let object = json!({
                "verdict": row.check.verdict.name(), "checked": row.check.model, "regions": regions,
                "median_us": row.median_latency().map(|latency| latency.as_micros() as u64),
            });
            (row.level.name(), object)
        };
        self.rows.iter().map(row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_rounded_down_and_shown_beside_the_verdict() {
        let tally = |succeeded| Tally { requests: 400, latencies: vec![Duration::from_millis(85); succeeded] };
        let row = |level, succeeded: [usize; 2], model, verdict| LevelRow {
            level,
            tallies: succeeded.map(tally).to_vec(),
            check: LevelCheck { model, verdict, findings: Vec::new() },
        };
        let rows = vec![
            row(Level::One, [400, 399], "no lost write", Verdict::Ok),
            row(Level::Chain, [0, 0], "linearizable", Verdict::Unknown),
        ];
        let results = LevelResults { regions: vec!["eu".to_owned(), "us-east".to_owned()], rows };
        let table = results.table();
        let lines: Vec<&str> = table.lines().collect();
        assert_eq!(lines[1], "LEVEL           eu  us-east   LATENCY  VERDICT  CHECKED");
        assert!(lines[2].starts_with("one           100%      99%  "), "{table}");
        assert_eq!(lines[3], "chain           0%       0%         -  unknown  linearizable");
        let object = results.to_json();
        assert_eq!(object["one"]["regions"]["us-east"], json!({ "requests": 400, "succeeded": 399, "share": 0.9975 }));
        assert!(object["one"]["median_us"] == 85_000 && !results.is_complete());
    }
}
