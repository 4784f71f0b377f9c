//! The HTML page for a sweep: the failures, with a linked page for each kind; the effect of the faults; and the
//! coverage points never reached.

use std::collections::BTreeMap;

use quorate_console::format::grouped;
use quorate_sim::runner::SeedResult;
use quorate_sim::summary::Tally;
use quorate_sim::{Audit, Property};
use quorate_traces::FaultKind;
use serde_json::{Value, json};

use super::Page;

pub(super) const SCRIPT: &str = include_str!("sweep.js");

/// Maximum number of seeds listed per kind of failure.
const LISTED_MAX: usize = 200;
/// Number of slowest seeds listed.
const LONGEST_MAX: usize = 20;

/// Histograms of the time and events per seed, in power-of-two buckets.
#[derive(Debug, Default)]
pub(crate) struct Costs {
    /// Seed counts by run time. The bucket with key `t` covers `t..2t` microseconds.
    times: BTreeMap<u64, u64>,
    /// Seed counts by number of events, in the same kind of buckets.
    sizes: BTreeMap<u64, u64>,
    /// The slowest seeds as (microseconds, events, seed), slowest first.
    longest: Vec<(u64, u64, u64)>,
}

impl Costs {
    /// Records the cost of one seed.
    pub(crate) fn add(&mut self, seed: u64, events: u64, micros: u64) {
        let step = |number: u64| 1 << number.max(1).ilog2();
        *self.times.entry(step(micros)).or_default() += 1;
        *self.sizes.entry(step(events)).or_default() += 1;
        let at = self.longest.partition_point(|longer| *longer > (micros, events, seed));
        if at < LONGEST_MAX {
            self.longest.insert(at, (micros, events, seed));
            self.longest.truncate(LONGEST_MAX);
        }
    }
}

/// The inputs for a sweep's page.
pub(crate) struct Picture<'a> {
    pub(crate) tally: &'a Tally,
    /// The summary as the command line prints it.
    pub(crate) words: &'a str,
    /// The per-seed costs. Available if the seeds were run here, but not for merged reports.
    pub(crate) costs: Option<&'a Costs>,
    /// The file names of the pages for failing runs, by seed. They are in the same directory as this page.
    pub(crate) pages: &'a BTreeMap<u64, String>,
}

impl Picture<'_> {
    /// Renders the complete page.
    pub(crate) fn html(&self) -> String {
        let Self { tally, costs, .. } = self;
        let swept = &tally.swept;
        let command = format!("quorate sim --seeds {}..{}{}", swept.from, swept.to, swept.flags);
        let failures = tally.failures().count();
        let verdict = match (tally.diverged.is_empty(), failures, tally.bad.len()) {
            (false, ..) => "nondeterministic",
            (true, 0, 0) => "ok",
            (true, 0, _) => "unknown",
            (true, ..) => "violation",
        };
        let data = json!({
            "flags": swept.flags,
            "kinds": tally.kinds().into_iter().map(|(kind, results)| self.kind(kind, &results)).collect::<Vec<_>>(),
            "diverged": tally.diverged.iter().map(|seed| format!("{seed:#x}")).collect::<Vec<_>>(),
            "properties": self.properties(),
            "faults": FaultKind::ALL.iter().map(|kind| {
                let count = tally.faults.get(kind.name()).copied().unwrap_or_default();
                json!([kind.name(), count.planned, count.fired, count.mattered])
            }).collect::<Vec<_>>(),
            "marks": Audit::all_marks().map(|mark| json!([mark, tally.marks.get(mark).copied().unwrap_or(0)])).collect::<Vec<_>>(),
            "costs": costs.map(|costs| json!({
                "times": costs.times.iter().collect::<Vec<_>>(), "sizes": costs.sizes.iter().collect::<Vec<_>>(),
                "longest": costs.longest.iter().map(|(micros, events, seed)| json!([format!("{seed:#x}"), micros, events])).collect::<Vec<_>>(),
            })),
        });
        Page {
            title: &format!("{} seeds of {}: {verdict}", tally.seeds, swept.scenario),
            verdict,
            headline: &format!(
                "{} seeds, scenario {}, {} failed",
                grouped(tally.seeds),
                swept.scenario,
                grouped(failures as u64)
            ),
            words: &format!("$ {command}\n{}", self.words),
            left_out: None,
            body: include_str!("sweep.html"),
            script: SCRIPT,
            data: &data,
        }
        .html()
    }

    fn kind(&self, kind: &str, results: &[&SeedResult]) -> Value {
        // List the seeds that have their own page first.
        let (with, without): (Vec<_>, Vec<_>) =
            results.iter().partition(|result| self.pages.contains_key(&result.seed));
        let seeds = with.into_iter().chain(without).take(LISTED_MAX);
        let seeds = seeds.map(|result: &&SeedResult| {
            json!([format!("{:#x}", result.seed), result.words, result.events, self.pages.get(&result.seed)])
        });
        json!({"name": kind, "all": results.len(), "seeds": seeds.collect::<Vec<_>>()})
    }

    /// Returns the number of seeds that violated each property.
    fn properties(&self) -> Vec<Value> {
        let broken = |property: &Property| {
            let kinds = self.tally.kinds();
            let of_it = kinds.iter().filter(|(kind, _)| kind.split(' ').next() == Some(property.name()));
            of_it.map(|(_, results)| results.len()).sum::<usize>()
        };
        Property::ALL.iter().map(|property| json!([property.name(), broken(property)])).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn costs_are_counted_in_steps_that_double_and_the_longest_are_named() {
        let mut costs = Costs::default();
        (0..100).for_each(|seed| costs.add(seed, 1_000, seed));
        assert_eq!(costs.times, BTreeMap::from([(1, 2), (2, 2), (4, 4), (8, 8), (16, 16), (32, 32), (64, 36)]));
        assert_eq!(costs.sizes, BTreeMap::from([(512, 100)]));
        assert_eq!((costs.longest.len(), costs.longest[0], costs.longest[19].2), (20, (99, 1_000, 99), 80));
    }
}
