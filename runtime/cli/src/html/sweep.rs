//! The HTML page for a sweep: the failures, with a linked page for each kind; the effect of the faults; and the
//! coverage points never reached.

use std::collections::BTreeMap;

use quorate_console::format::grouped;
use quorate_sim::runner::{SeedResult, SweepReport};
use quorate_sim::{Audit, Property};
use quorate_traces::FaultKind;
use serde_json::{Value, json};

use super::Page;

pub(super) const SCRIPT: &str = include_str!("sweep.js");

/// Maximum number of seeds listed per kind of failure.
const LISTED_MAX: usize = 200;
/// Number of slowest seeds listed.
const SLOWEST_MAX: usize = 20;

/// Histograms of the time and events per seed, in power-of-two buckets.
#[derive(Debug, Default)]
pub(crate) struct SeedCosts {
    /// Seed counts by run time. The bucket with key `t` covers `t..2t` microseconds.
    times: BTreeMap<u64, u64>,
    /// Seed counts by number of events, in the same kind of buckets.
    sizes: BTreeMap<u64, u64>,
    /// The slowest seeds as (microseconds, events, seed), slowest first.
    slowest: Vec<(u64, u64, u64)>,
}

impl SeedCosts {
    /// Records the cost of one seed.
    pub(crate) fn add(&mut self, seed: u64, events: u64, micros: u64) {
        let bucket = |number: u64| 1 << number.max(1).ilog2();
        *self.times.entry(bucket(micros)).or_default() += 1;
        *self.sizes.entry(bucket(events)).or_default() += 1;
        let at = self.slowest.partition_point(|slower| *slower > (micros, events, seed));
        if at < SLOWEST_MAX {
            self.slowest.insert(at, (micros, events, seed));
            self.slowest.truncate(SLOWEST_MAX);
        }
    }
}

/// The inputs for a sweep's page.
pub(crate) struct SweepPage<'a> {
    pub(crate) report: &'a SweepReport,
    /// The summary as the command line prints it.
    pub(crate) report_text: &'a str,
    /// The per-seed costs. Available if the seeds were run here, but not for merged reports.
    pub(crate) costs: Option<&'a SeedCosts>,
    /// The file names of the pages for failing runs, by seed. They are in the same directory as this page.
    pub(crate) pages: &'a BTreeMap<u64, String>,
}

impl SweepPage<'_> {
    /// Renders the complete page.
    pub(crate) fn html(&self) -> String {
        let Self { report, costs, .. } = self;
        let SweepReport { swept, pairs, .. } = report;
        let command = format!("quorate sim --seeds {}..{}{}", swept.from, swept.to, swept.flags);
        let failures = report.failures().count();
        let verdict = match (report.diverged.is_empty(), failures, report.bad.len()) {
            (false, ..) => "nondeterministic",
            (true, 0, 0) if report.interrupted => "interrupted",
            (true, 0, 0) => "ok",
            (true, 0, _) => "unknown",
            (true, ..) => "violation",
        };
        let data = json!({
            "flags": swept.flags,
            "kinds": report.kinds().into_iter().map(|(kind, results)| self.kind(kind, &results)).collect::<Vec<_>>(),
            "diverged": report.diverged.iter().map(|seed| format!("{seed:#x}")).collect::<Vec<_>>(),
            "properties": self.properties(),
            "pairs": pairs,
            "faults": FaultKind::ALL.iter().map(|kind| {
                let count = report.faults.get(kind.name()).copied().unwrap_or_default();
                json!([kind.name(), count.planned, count.fired, count.mattered])
            }).collect::<Vec<_>>(),
            "marks": Audit::all_coverage_points().map(|point| json!([point, report.marks.get(point).copied().unwrap_or(0)])).collect::<Vec<_>>(),
            "costs": costs.map(|costs| json!({
                "times": costs.times.iter().collect::<Vec<_>>(), "sizes": costs.sizes.iter().collect::<Vec<_>>(),
                "longest": costs.slowest.iter().map(|(micros, events, seed)| json!([format!("{seed:#x}"), micros, events])).collect::<Vec<_>>(),
            })),
        });
        Page {
            title: &format!("{} seeds of {}: {verdict}", report.seeds, swept.scenario),
            verdict,
            headline: &format!(
                "{} seeds, scenario {}, {} failed",
                grouped(report.seeds),
                swept.scenario,
                grouped(failures as u64)
            ),
            report_text: &format!("$ {command}\n{}", self.report_text),
            omission_note: None,
            body: include_str!("sweep.html"),
            script: SCRIPT,
            data: &data,
        }
        .html()
    }

    fn kind(&self, kind: &str, results: &[&SeedResult]) -> Value {
        // List the seeds that have their own page first.
        let (with_page, without_page): (Vec<_>, Vec<_>) =
            results.iter().partition(|result| self.pages.contains_key(&result.seed));
        let seeds = with_page.into_iter().chain(without_page).take(LISTED_MAX);
        let seeds = seeds.map(|result: &&SeedResult| {
            json!([format!("{:#x}", result.seed), result.words, result.events, self.pages.get(&result.seed)])
        });
        json!({"name": kind, "all": results.len(), "seeds": seeds.collect::<Vec<_>>()})
    }

    /// Returns the number of seeds that violated each property, and that checked it.
    fn properties(&self) -> Vec<Value> {
        let violation_count = |property: &Property| {
            let kinds = self.report.kinds();
            let matching = kinds.iter().filter(|(kind, _)| kind.split(' ').next() == Some(property.name()));
            matching.map(|(_, results)| results.len()).sum::<usize>()
        };
        Property::ALL
            .iter()
            .map(|property| {
                json!([property.name(), violation_count(property), self.report.seeds_that_checked(*property)])
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn costs_use_power_of_two_buckets_and_keep_slowest_seeds() {
        let mut costs = SeedCosts::default();
        (0..100).for_each(|seed| costs.add(seed, 1_000, seed));
        assert_eq!(costs.times, BTreeMap::from([(1, 2), (2, 2), (4, 4), (8, 8), (16, 16), (32, 32), (64, 36)]));
        assert_eq!(costs.sizes, BTreeMap::from([(512, 100)]));
        assert_eq!((costs.slowest.len(), costs.slowest[0], costs.slowest[19].2), (20, (99, 1_000, 99), 80));
    }
}
