//! Sweep reports that can be saved and merged. The same seeds give the same bytes, however they were spread over
//! threads, processes and machines.
//!
//! Nothing in a report depends on a clock or on the order in which threads finished. Shards are merged with
//! [`SweepReport::add`]; once all are present, the result equals the report of an unsharded sweep.

use crate::audit::FaultCounts;
use crate::oracle::Property;
use crate::sweep::runner::{SeedResult, Summary};
use quorate_traces::VerdictWord;
use quorate_traces::words::{counted, escape};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// The version of the file format.
const SCHEMA: u32 = 1;
/// The maximum number of failing seeds that a report lists per property.
const LISTED_SEEDS_MAX: usize = 50;

/// Identifies a sweep. Only reports of the same sweep can be merged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SweepSpec {
    /// The version of the file format.
    schema: u32,
    /// The commit that the build was made from.
    pub commit: String,
    /// The fingerprint of the sources that determine a run's behaviour.
    pub core: String,
    /// The name of the scenario.
    pub scenario: String,
    /// The command-line flags that select the same runs again.
    pub flags: String,
    /// The first seed.
    pub from: u64,
    /// The end of the seed range, exclusive.
    pub to: u64,
    /// The number of shards that the sweep was split into.
    pub shards: u64,
}

/// The result of a sweep, or of some of its shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SweepReport {
    /// The sweep that this report belongs to.
    pub swept: SweepSpec,
    /// The shards included so far.
    pub parts: BTreeSet<u64>,
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The seeds that failed or had no verdict, sorted by seed.
    pub bad: Vec<SeedResult>,
    /// The total number of events.
    pub events: u64,
    /// The total number of delivered messages.
    pub deliveries: u64,
    /// The total number of client operations.
    pub operations: u64,
    /// The total simulated time, in microseconds.
    pub sim_time: u64,
    /// One digest combined from those of all runs.
    #[serde(with = "quorate_traces::names::digest")]
    pub digest: u64,
    /// The seed with the most events (the lowest, on a tie), and its event count.
    pub largest: (u64, u64),
    /// The number of seeds that were rerun in another process to check determinism.
    pub run_twice: u64,
    /// The seeds whose rerun gave a different result.
    pub diverged: BTreeSet<u64>,
    /// For each fault kind, how often it was planned, fired and had an effect.
    pub faults: BTreeMap<String, FaultCounts>,
    /// The coverage points that were reached, with their counts.
    pub marks: BTreeMap<String, u64>,
    /// Whether the sweep was cancelled before it finished.
    pub interrupted: bool,
    /// The number of seeds that checked each property where it could have failed. A stored report may have none.
    #[serde(default)]
    pub checked: BTreeMap<String, u64>,
    /// For each activity, how often each kind of event happened during it.
    #[serde(default)]
    pub pairs: BTreeMap<String, BTreeMap<String, u64>>,
    /// The number of seeds that used each exemption.
    #[serde(default)]
    pub exemptions: BTreeMap<String, u64>,
    /// Whether the sweep was interrupted by its own time limit, which is no failure. A merge needs all seeds.
    #[serde(skip)]
    pub is_out_of_time: bool,
}

/// The JSON form of a report.
#[derive(Serialize, Deserialize)]
struct StoredReport {
    #[serde(flatten)]
    report: SweepReport,
    /// The same as `checked`. In a report of an earlier release, each has only some of the properties.
    #[serde(default)]
    guarantees: BTreeMap<String, u64>,
}

impl SweepSpec {
    /// Describes a sweep over `seeds`.
    pub fn new(
        commit: &str,
        core: &str,
        scenario: &str,
        flags: &str,
        seeds: std::ops::Range<u64>,
        shards: u64,
    ) -> Self {
        let (commit, core, scenario, flags) = (commit.into(), core.into(), scenario.into(), flags.into());
        Self { schema: SCHEMA, commit, core, scenario, flags, from: seeds.start, to: seeds.end, shards }
    }
}

impl SweepReport {
    /// Creates the report of shard `part`. An unsharded sweep has a single shard.
    pub fn new(swept: SweepSpec, part: u64, summary: &Summary, run_twice: u64, diverged: BTreeSet<u64>) -> Self {
        let faults = summary.audit.kinds().filter(|(_, count)| *count != FaultCounts::default());
        let marks = summary.audit.coverage_points();
        let checked = Property::ALL.iter().map(|it| (it.name().to_owned(), summary.audit.runs_that_checked(*it)));
        let mut pairs = BTreeMap::<String, BTreeMap<String, u64>>::new();
        for (activity, event, count) in summary.audit.pairs.cells() {
            pairs.entry(activity.to_owned()).or_default().insert(event.to_owned(), count);
        }
        let exemptions = summary.audit.exemption_counts().map(|(it, runs)| (it.name().to_owned(), runs)).collect();

        Self {
            swept,
            parts: BTreeSet::from([part]),
            seeds: summary.seeds,
            bad: summary.bad.clone(),
            events: summary.events,
            deliveries: summary.deliveries,
            operations: summary.operations,
            sim_time: summary.sim_time,
            digest: summary.digest,
            largest: summary.largest,
            run_twice,
            diverged,
            faults: faults.map(|(kind, count)| (kind.name().to_owned(), count)).collect(),
            marks: marks.into_iter().map(|(point, count)| (point.to_owned(), count)).collect(),
            interrupted: summary.interrupted,
            checked: checked.collect(),
            pairs,
            exemptions,
            is_out_of_time: false,
        }
    }

    /// Merges other shards of the same sweep. Merging shards that are already included changes nothing.
    ///
    /// # Errors
    /// Returns a message if `other` belongs to a different sweep, if only some of its shards are new, or if a total
    /// would overflow. This report is then unchanged.
    pub fn add(&mut self, other: &Self) -> Result<(), String> {
        if self.swept != other.swept {
            return Err(format!(
                "the report belongs to a different sweep: found {:?}, expected {:?}",
                other.swept, self.swept
            ));
        }
        if other.parts.is_subset(&self.parts) {
            return Ok(());
        }
        if !other.parts.is_disjoint(&self.parts) {
            return Err(
                "the report overlaps the shards merged so far: some of its shards are already included and some are \
                 not"
                .to_owned(),
            );
        }
        if self.largest_count().checked_add(other.largest_count()).is_none() {
            return Err("the report's counts are too large to add".to_owned());
        }
        self.parts.extend(&other.parts);
        self.seeds += other.seeds;
        self.bad.extend(other.bad.iter().cloned());
        self.bad.sort_by_key(|result| result.seed);
        self.events += other.events;
        self.deliveries += other.deliveries;
        self.operations += other.operations;
        self.sim_time += other.sim_time;
        self.digest = self.digest.wrapping_add(other.digest);
        self.largest = crate::sweep::runner::seed_with_more_events(self.largest, other.largest);
        self.run_twice += other.run_twice;
        self.diverged.extend(&other.diverged);
        for (kind, added) in &other.faults {
            let total = self.faults.entry(kind.clone()).or_default();
            total.planned += added.planned;
            total.fired += added.fired;
            total.mattered += added.mattered;
        }
        add_counts(&mut self.marks, &other.marks);
        add_counts(&mut self.checked, &other.checked);
        add_counts(&mut self.exemptions, &other.exemptions);
        for (activity, events) in &other.pairs {
            add_counts(self.pairs.entry(activity.clone()).or_default(), events);
        }
        self.interrupted |= other.interrupted;
        Ok(())
    }

    fn largest_count(&self) -> u64 {
        let totals = [self.seeds, self.events, self.deliveries, self.operations, self.sim_time, self.run_twice];
        let faults = self.faults.values().flat_map(|count| [count.planned, count.fired, count.mattered]);
        totals.into_iter().chain(faults).chain(self.marks.values().copied()).fold(0, u64::max)
    }

    /// Returns the shards that have not been merged yet.
    pub fn missing(&self) -> Vec<u64> {
        (0..self.swept.shards).filter(|part| !self.parts.contains(part)).collect()
    }

    /// Converts a report with all its shards into the report of an unsharded sweep.
    pub fn whole(mut self) -> Self {
        assert!(self.missing().is_empty(), "all shards must be merged first");
        self.swept.shards = 1;
        self.parts = BTreeSet::from([0]);
        self
    }

    /// Returns the seeds that violated a property.
    pub fn failures(&self) -> impl Iterator<Item = &SeedResult> {
        self.bad.iter().filter(|result| result.verdict == VerdictWord::Violation)
    }

    /// Serializes the report as JSON, with keys in a fixed order.
    pub fn write(&self) -> String {
        let stored = StoredReport { report: self.clone(), guarantees: self.checked.clone() };
        serde_json::to_string_pretty(&stored).expect("a report is serializable") + "\n"
    }

    /// Parses a report written by [`Self::write`].
    ///
    /// # Errors
    /// Returns a message if `text` is not a sweep report, or has an unsupported format version.
    pub fn read(text: &str) -> Result<Self, String> {
        let StoredReport { mut report, guarantees } =
            serde_json::from_str(text).map_err(|error| format!("not a sweep report: {error}"))?;
        report.checked.extend(guarantees);
        match report.swept.schema {
            SCHEMA => Ok(report),
            other => Err(format!("the report has format version {other}; this program reads version {SCHEMA}")),
        }
    }

    /// Returns the number of seeds that checked a property, if the report says so.
    pub fn seeds_that_checked(&self, property: Property) -> Option<u64> {
        self.checked.get(property.name()).copied()
    }

    fn seeds_violating(&self, property: Property) -> Vec<&SeedResult> {
        let matches_property = |result: &&SeedResult| {
            let signature = result.signature.as_deref().unwrap_or_default();
            signature.split(' ').next() == Some(property.name())
        };
        self.failures().filter(matches_property).collect()
    }

    fn rerun_command(&self, seed: u64) -> String {
        format!("quorate sim{} --seed {seed:#x}", self.swept.flags)
    }

    /// Renders the report as JUnit XML. The scenario is the test suite and each property is a test case; failing seeds
    /// are listed in the failure text. The case `complete` fails if the sweep was interrupted, because a build server
    /// sees only this file. The case `coverage` fails if there are `uncovered` faults or coverage points.
    pub fn junit(&self, uncovered: &[&str]) -> String {
        let mut cases = String::new();
        let (mut failed, mut skipped) = (0, 0);
        let mut case = |name: &str, title: String, lines: Vec<String>| {
            let property = Property::from_name(name);
            let reason = match property {
                Some(property) => self.skip_reason(property).filter(|_| lines.is_empty()),
                None => lines.first().map(String::as_str).filter(|_| name == "complete" && self.is_out_of_time),
            };
            let name = escape(name);
            if let Some(reason) = reason {
                skipped += 1;
                let element = format!(
                    "<testcase classname=\"quorate.sim\" name=\"{name}\"><skipped message=\"{reason}\"/></testcase>"
                );
                return writeln!(cases, "    {element}").expect("writing to a String cannot fail");
            }
            if lines.is_empty() {
                return writeln!(cases, "    <testcase classname=\"quorate.sim\" name=\"{name}\"/>")
                    .expect("writing to a String cannot fail");
            }
            failed += 1;
            let text = escape(&lines.join("\n"));
            let title = escape(&title);
            writeln!(cases, "    <testcase classname=\"quorate.sim\" name=\"{name}\">\n      <failure message=\"{title}\">{text}</failure>\n    </testcase>").expect("writing to a String cannot fail");
        };
        for &property in Property::ALL {
            let violating = self.seeds_violating(property);
            let line = |result: &&SeedResult| {
                format!("{}  {}", self.rerun_command(result.seed), result.words.as_deref().unwrap_or_default())
            };
            let lines = violating.iter().take(LISTED_SEEDS_MAX).map(line).collect();
            case(property.name(), format!("violated in {} of {} seeds", violating.len(), self.seeds), lines);
        }
        let unknown = self.bad.iter().filter(|result| result.verdict == VerdictWord::Unknown);
        let unknown: Vec<String> =
            unknown.map(|result| self.rerun_command(result.seed)).take(LISTED_SEEDS_MAX).collect();
        case("verdict", "seeds without a verdict".to_owned(), unknown);
        let diverged = self.diverged.iter().map(|seed| self.rerun_command(*seed)).take(LISTED_SEEDS_MAX).collect();
        case("determinism", "seeds that gave a different result when run again".to_owned(), diverged);
        let SweepSpec { from, to, .. } = &self.swept;
        let stopped = self.interrupted.then(|| format!("only {} of the seeds {from}..{to} were run", self.seeds));
        case("complete", "the sweep was interrupted".to_owned(), stopped.into_iter().collect());
        if !uncovered.is_empty() {
            case("coverage", "never reached".to_owned(), uncovered.iter().map(|point| point.to_string()).collect());
        }
        let tests = Property::ALL.len() + 3 + usize::from(!uncovered.is_empty());
        let properties = [
            ("seeds_run", self.seeds.to_string()),
            ("seed_range", format!("{from}..{to}")),
            ("interrupted", self.interrupted.to_string()),
        ];
        let properties =
            properties.map(|(name, value)| format!("      <property name=\"{name}\" value=\"{value}\"/>\n"));
        let counts = format!("tests=\"{tests}\" failures=\"{failed}\" skipped=\"{skipped}\"");
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites {counts}>\n  <testsuite name=\"{}\" {counts}>\n    \
             <properties>\n{}    </properties>\n{cases}  </testsuite>\n</testsuites>\n",
            escape(&self.swept.scenario),
            properties.concat()
        )
    }

    /// Returns why a property that no seed has violated does not count as passed.
    fn skip_reason(&self, property: Property) -> Option<&'static str> {
        match self.seeds_that_checked(property) {
            None => Some("the report does not say whether any seed checked this property"),
            Some(0) => Some("no seed checked this property"),
            Some(_) => None,
        }
    }

    /// Renders a Markdown summary for a pull request.
    pub fn markdown(&self) -> String {
        let SweepSpec { commit, scenario, from, to, .. } = &self.swept;
        let failures = self.failures().count();
        let verdict = match (failures, self.diverged.len(), self.interrupted) {
            (0, 0, false) => "ok".to_owned(),
            (0, 0, true) => "interrupted".to_owned(),
            (_, 0, _) => format!("**{}**", counted(failures, "violation")),
            (_, diverged, _) => format!("**{diverged} seeds are not deterministic**, {failures} violations"),
        };
        let mut text = format!(
            "### quorate sim: {verdict}\n\n| scenario | seeds | run | events | operations | commit |\n|---|---|---|---|---|---|\n| {scenario} | {from}..{to} | {} | {} | {} | {} |\n",
            self.seeds,
            self.events,
            self.operations,
            commit.get(..7).unwrap_or(commit),
        );
        for (kind, results) in self.kinds() {
            let first = results[0];
            let message = first.words.as_deref().unwrap_or_default();
            write!(
                text,
                "\n- **{kind}** in {}: {message}\n  `{}`\n",
                counted(results.len(), "seed"),
                self.rerun_command(first.seed)
            )
            .expect("writing to a String cannot fail");
        }
        text
    }

    /// Groups the failing seeds by failure signature.
    pub fn kinds(&self) -> BTreeMap<&str, Vec<&SeedResult>> {
        let mut kinds: BTreeMap<&str, Vec<&SeedResult>> = BTreeMap::new();
        for result in self.failures() {
            kinds.entry(result.signature.as_deref().unwrap_or_default()).or_default().push(result);
        }
        kinds
    }
}

fn add_counts(totals: &mut BTreeMap<String, u64>, added: &BTreeMap<String, u64>) {
    for (name, count) in added {
        let total = totals.entry(name.clone()).or_default();
        *total = total.saturating_add(*count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::{GenerateOptions, Scenario};
    use crate::sweep::runner::{Sweep, SweepEvent, sweep};

    /// Sweeps a shard of the first `seeds` seeds. Seed 2 is the first that fails.
    fn sweep_report(seeds: u64, shard: (u64, u64), threads: usize) -> SweepReport {
        let options = GenerateOptions::of(Scenario::UnsafeQuorum);
        let plan = Sweep { options, seeds: 0..seeds, shard, threads, failures_max: None, micros: || 0 };
        let summary = sweep(&plan, &|| false, &|_: SweepEvent<'_>| {});
        let swept = SweepSpec::new("c", "k", "unsafe-quorum", " --scenario unsafe-quorum", 0..seeds, shard.1);
        SweepReport::new(swept, shard.0, &summary, 0, BTreeSet::new())
    }

    #[test]
    #[ignore = "slow"]
    fn shards_merged_in_any_order_equal_unsharded_sweep() {
        let whole = sweep_report(48, (0, 1), 1);
        assert!(whole.failures().count() > 0, "the scenario is expected to fail");
        for order in [[0, 1, 2, 3, 4], [4, 2, 0, 3, 1]] {
            let mut merged = sweep_report(48, (order[0], 5), 2);
            for part in &order[1..] {
                assert!(!merged.missing().is_empty());
                merged.add(&SweepReport::read(&sweep_report(48, (*part, 5), 2).write()).unwrap()).unwrap();
                merged.add(&sweep_report(48, (*part, 5), 1)).expect("merging a shard twice changes nothing");
            }
            let merged = merged.whole();
            assert_eq!(merged.write(), whole.write());
            assert_eq!((merged.junit(&[]), merged.markdown()), (whole.junit(&[]), whole.markdown()));
        }
    }

    #[test]
    fn report_of_another_sweep_is_rejected() {
        let mut report = sweep_report(3, (0, 2), 1);
        let mut other = sweep_report(3, (1, 2), 1);
        other.swept.commit = "d".to_owned();
        assert!(report.add(&other).is_err());
        assert_eq!(report.missing(), [1]);
        assert!(SweepReport::read("{}").is_err());
        assert!(SweepReport::read(&report.write().replace("\"schema\": 1", "\"schema\": 2")).is_err());
    }

    #[test]
    fn guarantees_of_a_stored_report_count_as_checked() {
        let mut stored: serde_json::Value = serde_json::from_str(&sweep_report(1, (0, 1), 1).write()).unwrap();
        stored["checked"] = serde_json::json!({"available": 3});
        stored["guarantees"] = serde_json::json!({"stable-service": 2});

        let report = SweepReport::read(&stored.to_string()).unwrap();
        let checked = [Property::Available, Property::StableService, Property::NoPanic];
        assert_eq!(checked.map(|property| report.seeds_that_checked(property)), [Some(3), Some(2), None]);
    }

    #[test]
    fn junit_output_is_escaped_and_complete() {
        let mut report = sweep_report(3, (0, 1), 1);
        report.bad[0].words = Some("a < b & \"c\"\u{1}".to_owned());
        let xml = report.junit(&[]);
        assert!(xml.contains("a &lt; b &amp; &quot;c&quot;?"), "{xml}");
        assert_eq!(xml.matches("<testcase").count(), Property::ALL.len() + 3);
    }

    #[test]
    fn junit_output_states_the_seeds_run_and_fails_if_interrupted() {
        let mut report = sweep_report(3, (0, 1), 1);
        let seeds_run = format!("<property name=\"seeds_run\" value=\"{}\"/>", report.seeds);
        assert!(report.junit(&[]).contains(&seeds_run) && report.junit(&[]).contains("name=\"complete\"/>"));
        report.interrupted = true;
        let xml = report.junit(&[]);
        assert!(xml.contains("<failure message=\"the sweep was interrupted\">only "), "{xml}");
        assert!(xml.contains("<property name=\"interrupted\" value=\"true\"/>"), "{xml}");
    }
}
