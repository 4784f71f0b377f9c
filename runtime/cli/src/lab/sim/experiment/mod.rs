//! `quorate sim experiment`: measures availability, latency, staleness and load in the simulator.
//!
//! | file | contents |
//! |---|---|
//! | file.rs, values.rs, delays.rs | the experiment file: its lines, cases and sweeps, and the syntax of its values |
//! | cluster.rs, targets.rs, setup.rs | the checked settings of one case |
//! | plan.rs, runs.rs | the plan for a case and a seed, and the threads that run them |
//! | metrics.rs, model.rs | the metrics of one run, and the prediction of the PBS model |
//! | results.rs, output.rs | means and intervals over seeds, and their formats |
//! | shipped/ | the experiments that are built into the binary |

mod cluster;
mod delays;
mod file;
mod metrics;
mod model;
mod output;
mod plan;
mod results;
mod runs;
mod setup;
mod targets;
mod values;

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, ValueEnum};

use crate::shared::console::{Console, Format, ResultFile, create};
use crate::shared::escape::{escape_json, escape_lines};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};
use crate::shared::files::Files;
use crate::shared::input_file::read_text;
use crate::shared::units::grouped;
use file::Settings;
use output::Results;
use results::Reference;
use setup::Setup;

const SHIPPED: [(&str, &str); 4] = [
    ("pbs", include_str!("shipped/pbs.toml")),
    ("craq", include_str!("shipped/craq.toml")),
    ("dynamo", include_str!("shipped/dynamo.toml")),
    ("region-loss", include_str!("shipped/region-loss.toml")),
];
const USUAL_METRICS: [&str; 10] =
    ["ok", "outage", "read_p50", "read_p99", "write_p50", "write_p99", "fresh", "load", "balance", "wan"];
/// The largest numbers of runs and of scheduled requests, over all cases and seeds.
const RUNS_MAX: u64 = 2_000;
const REQUESTS_MAX: u64 = 20_000_000;

/// Measure availability, latency, staleness and load of a simulated cluster
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("subject").args(["experiment", "config"]).required(true).multiple(true)))]
pub(crate) struct Experiment {
    /// An experiment file, or a shipped experiment: pbs, craq, dynamo or region-loss
    #[arg(value_name = "FILE|NAME")]
    experiment: Option<PathBuf>,
    /// Use the members, regions, keyspaces and timeouts of this node configuration
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Stop a region, zone, rack, host or node for half of the time, such as zone=a
    #[arg(long, value_name = "TARGET")]
    lose: Vec<String>,
    /// Cut such a target off for half of the time
    #[arg(long, value_name = "TARGET")]
    isolate: Vec<String>,
    /// Set a key of the experiment file, such as workload.level=local_quorum or network.region_round_trip=150ms
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Print the experiment file instead of running it
    #[arg(long, requires = "experiment", conflicts_with_all = ["config", "lose", "isolate", "set", "report"])]
    print: bool,
    /// Number of runs in parallel; defaults to the number of cores
    #[arg(short, long, value_parser = clap::value_parser!(u16).range(1..), value_name = "N")]
    jobs: Option<u16>,
    /// Files with all metrics to write to --out
    #[arg(long, value_delimiter = ',', value_enum, value_name = "LIST")]
    report: Vec<ReportFormat>,
    /// Directory for the reports, and for the trace of a violation
    #[arg(long, default_value = "target/quorate/experiment", value_name = "DIR")]
    out: PathBuf,
    #[command(flatten)]
    file: ResultFile,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum ReportFormat {
    Csv,
    Json,
    Html,
}

/// The cases of an experiment, and its results without their rows.
struct Prepared {
    cases: Vec<Settings>,
    setups: Vec<Setup>,
    references: Vec<Vec<Reference>>,
    results: Results,
}

impl Experiment {
    pub(crate) fn run(mut self, console: &Console) -> CommandResult {
        self.report.sort_unstable();
        self.report.dedup();
        Files::default()
            .reads(self.experiment.iter().chain(&self.config))
            .writes(
                "--out",
                self.report.iter().map(|format| self.report_file(*format)).chain([self.out.join(runs::TRACE)]),
            )
            .writes("--output", &self.file.output)
            .check()?;
        let (name, text) = self.experiment.as_deref().map(source).transpose()?.unwrap_or_default();
        if self.print {
            return console.print(&self.file, &text).map(|()| Exit::Ok);
        }
        let Prepared { cases, setups, references, mut results } =
            self.prepare(&name, &text).map_err(|problem| Failure::usage(escape_lines(&problem)))?;
        let threads =
            self.jobs.map_or_else(|| std::thread::available_parallelism().map_or(1, usize::from), usize::from);
        let runs = runs::run_all(&setups, (results.seeds, threads), &self.out, console)?;

        for ((case, references), runs) in cases.iter().zip(&references).zip(runs.chunks(results.seeds as usize)) {
            let rows = results::combine(&case.name, runs, references);
            results::ignore_unmatched(case, references, &rows);
            results.rows.extend(rows);
            results.findings.extend(results::findings(&case.name, runs));
        }
        file::unused_entries(&cases)
            .iter()
            .for_each(|warning| console.print_diagnostic("warning", escape_lines(warning)));

        let (text, json) = (results.text(console.verbose > 0), results.json());
        let json_line = escape_json(&format!("{json}\n"));
        console.print(&self.file, if console.format == Format::Text { &text } else { &json_line })?;
        for &format in &self.report {
            let content = match format {
                ReportFormat::Csv => results.csv(),
                ReportFormat::Json => json_line.clone(),
                ReportFormat::Html => crate::html::experiment::page(&results.title, &text, &json),
            };
            let mut out = create(&self.report_file(format))?;
            out.write_all(content.as_bytes()).and_then(|()| out.flush()).or_exit(Exit::Io)?;
            console.note(format_args!("wrote {}", self.report_file(format).display()));
        }
        Ok(Exit::Ok)
    }

    fn report_file(&self, format: ReportFormat) -> PathBuf {
        self.out.join(match format {
            ReportFormat::Csv => "results.csv",
            ReportFormat::Json => "results.json",
            ReportFormat::Html => "report.html",
        })
    }

    /// Reads and checks every case, before anything runs.
    fn prepare(&self, name: &str, text: &str) -> Result<Prepared, String> {
        let (entries, mut overrides) = (file::parse(name, text)?, Vec::new());
        if self.experiment.is_some() && entries.is_empty() {
            return Err(format!("{name} sets no key; for an example, run: quorate sim experiment region-loss --print"));
        }
        for (flag, event, targets) in
            [("--lose", "loss.lose", &self.lose), ("--isolate", "isolation.isolate", &self.isolate)]
        {
            if !targets.is_empty() {
                overrides.extend(file::parse_flag(flag, &format!("event.{event}={}", serde_json::json!(targets)))?);
            }
        }
        for setting in &self.set {
            overrides.extend(file::parse_flag("--set", setting)?);
        }
        // These keys apply to all cases, so a case or a sweep cannot set them.
        let is_common = |entry: &&file::Entry| ["title", "about", "seeds", "show"].contains(&entry.path[0].as_str());
        let common: Vec<file::Entry> = entries.iter().chain(&overrides).filter(is_common).cloned().collect();
        let mut results = self.header(&file::expand(&common, &[])?[0], name)?;
        let [entries, overrides] =
            [&entries, &overrides].map(|it| it.iter().filter(|it| !is_common(it)).cloned().collect::<Vec<_>>());
        let (mut setups, mut references) = (Vec::new(), Vec::new());
        let cases = file::expand(&entries, &overrides)?;
        for settings in &cases {
            setups.push(Setup::new(settings, self.config.as_deref())?);
            references.push(results::references(settings)?);
            settings.check_all_known()?;
        }
        results.caveats.extend(setups.iter().flat_map(|setup| setup.caveats.clone()));
        for setup in setups.iter().filter(|setup| !setup.workload.has_failover) {
            let is_common = setups.iter().all(|setup| !setup.workload.has_failover);
            let scope = if is_common { String::new() } else { format!(" in case {:?}", setup.name) };
            results.caveats.insert(format!("no failover{scope}: a request goes to one node, even if that is down"));
        }
        results.measures_staleness = setups.iter().any(|setup| !setup.workload.read_after.is_empty());
        let runs = setups.len() as u64 * results.seeds;
        let requests = setups.iter().map(|setup| setup.workload.size()).sum::<u64>() * results.seeds;
        if runs > RUNS_MAX || requests > REQUESTS_MAX {
            let [runs, requests, runs_max, requests_max] = [runs, requests, RUNS_MAX, REQUESTS_MAX].map(grouped);
            return Err(format!(
                "the experiment has {runs} runs with {requests} requests; the limits are {runs_max} and {requests_max}; use fewer seeds or cases"
            ));
        }
        Ok(Prepared { cases, setups, references, results })
    }

    fn header(&self, settings: &Settings, name: &str) -> Result<Results, String> {
        let events =
            [("lose", &self.lose), ("isolate", &self.isolate)].into_iter().filter(|(_, targets)| !targets.is_empty());
        let events: String = events.map(|(verb, targets)| format!(", {verb} {}", targets.join(" and "))).collect();
        let subject =
            self.config.as_ref().filter(|_| name.is_empty()).map_or(name.to_owned(), |it| it.display().to_string());
        let results = Results {
            title: settings.get(&["title"], values::text)?.unwrap_or(subject) + &events,
            about: settings.get(&["about"], values::text)?.unwrap_or_default(),
            seeds: settings.get(&["seeds"], values::count(1..=RUNS_MAX))?.unwrap_or(5),
            shown: settings.list(&["show"], results::metric)?.unwrap_or(USUAL_METRICS.into()),
            measures_staleness: false,
            rows: Vec::new(),
            caveats: BTreeSet::new(),
            findings: Vec::new(),
        };
        settings.check_all_known().map(|()| results)
    }
}

/// Returns the name and the text of a shipped experiment or of a file.
fn source(experiment: &Path) -> Result<(String, String), Failure> {
    let name = experiment.display().to_string();
    match SHIPPED.iter().find(|(shipped, _)| *shipped == name) {
        Some((_, text)) => Ok((name, (*text).to_owned())),
        None if experiment.exists() => Ok((name, read_text(experiment)?)),
        None => {
            let shipped = SHIPPED.map(|(name, _)| name).join(", ");
            Err(Failure::usage(format!("{name}: no such file; the shipped experiments are {shipped}")))
        }
    }
}
