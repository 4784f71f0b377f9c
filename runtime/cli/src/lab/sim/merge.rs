//! `quorate sim merge DIR…`: combines the reports of a sweep's shards into the report of the whole sweep.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_sim::runner::SweepReport;

use super::artefacts::{ALL_FORMATS, FAILURE_LIST, REPORT, remove_stale, report_files, write_reports};
use crate::html::sweep::SweepPage;
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::escape::escape;
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};
use crate::shared::input_file::read_text;
use crate::shared::units::{self, grouped};

/// Maximum number of missing shards that are named.
const MISSING_LISTED_MAX: usize = 1_000;

/// Merge the reports of a sharded sweep
#[derive(Args, Debug)]
pub(crate) struct Merge {
    /// Directories written by `quorate sim --shard I/N --report json --out DIR`, or their report.json files
    #[arg(required = true, value_name = "DIR")]
    parts: Vec<PathBuf>,
    /// Output directory for the merged report.json, junit.xml, report.html, summary.md and failures.txt
    #[arg(short, long, value_name = "DIR")]
    output: PathBuf,
}

impl Merge {
    pub(super) fn run(&self, console: &Console) -> CommandResult {
        let reports: Vec<PathBuf> =
            self.parts.iter().map(|part| if part.is_dir() { part.join(REPORT) } else { part.clone() }).collect();
        let lists = reports.iter().map(|report| report.with_file_name(FAILURE_LIST)).filter(|list| list.exists());
        report_files("--output", &self.output, &ALL_FORMATS).reads(&reports).reads(lists).check()?;
        let mut merged: Option<SweepReport> = None;
        let mut failures = Vec::new();
        for file in reports {
            let text = read_text(&file).map_err(|Failure { exit, error }| {
                let advice = "each shard needs a report from `quorate sim --shard I/N --report json --out DIR`";
                Failure { exit, error: anyhow::anyhow!("{error}; {advice}") }
            })?;
            let invalid_report = |error: String| Failure::usage(escape(&format!("{}: {error}", file.display())));
            let report = SweepReport::read(&text).map_err(invalid_report)?;
            match &mut merged {
                None => merged = Some(report),
                Some(merged) => merged.add(&report).map_err(invalid_report)?,
            }
            // A shard without failures has no list.
            if let Ok(list) = read_text(&file.with_file_name(FAILURE_LIST)) {
                failures.extend(list.lines().map(escape));
            }
        }
        let merged = merged.expect("at least one shard was given");
        let shards = merged.swept.shards;
        let mut missing = (0..shards).filter(|part| !merged.parts.contains(part));
        let names: Vec<String> =
            missing.by_ref().take(MISSING_LISTED_MAX).map(|part| format!("{part}/{shards}")).collect();
        if !names.is_empty() {
            let more = if missing.next().is_some() { " and more" } else { "" };
            let error = anyhow::anyhow!("missing shards: {}{more}", names.join(" "));
            return Err(Failure { exit: Exit::Unknown, error });
        }
        let merged = merged.whole();
        let summary = text(&merged, self.parts.len());
        let page = SweepPage { report: &merged, report_text: &summary, costs: None, pages: &BTreeMap::new() };
        write_reports(&page, &[], &self.output, &ALL_FORMATS)?;
        write_list(&self.output, failures)?;
        let text = match console.format {
            Format::Text => summary.lines().map(|line| console.color_verdict(line) + "\n").collect(),
            Format::Json | Format::Jsonl => merged.write(),
        };
        console.print(&ResultFile::default(), &text)?;
        Ok(exit(&merged))
    }
}

fn write_list(folder: &Path, mut lines: Vec<String>) -> Result<(), Failure> {
    lines.sort();
    lines.dedup();
    match lines.is_empty() {
        true => remove_stale(&folder.join(FAILURE_LIST)),
        false => std::fs::write(folder.join(FAILURE_LIST), lines.join("\n") + "\n").or_exit(Exit::Io),
    }
}

fn exit(combined: &SweepReport) -> Exit {
    if !combined.diverged.is_empty() {
        Exit::Diverged
    } else if combined.failures().next().is_some() {
        Exit::Violation
    } else if combined.interrupted || !combined.bad.is_empty() {
        Exit::Unknown
    } else if combined.seeds == 0 {
        Exit::NothingRun
    } else {
        Exit::Ok
    }
}

fn text(combined: &SweepReport, parts: usize) -> String {
    let mut text = format!(
        "{parts} reports  scenario={}  seeds {}..{}  {} events  digest q:{:016x}\n",
        escape(&combined.swept.scenario),
        combined.swept.from,
        combined.swept.to,
        grouped(combined.events),
        combined.digest,
    );
    for (kind, results) in combined.kinds() {
        text +=
            &format!("  {} in {}, first {:#x}\n", escape(kind), units::seeds(results.len() as u64), results[0].seed);
    }
    let seeds = units::seeds(combined.seeds);
    let last = match (exit(combined), combined.failures().count()) {
        (Exit::Diverged, _) => {
            format!("NONDETERMINISTIC  {} of {seeds} gave a different result when rerun", combined.diverged.len())
        }
        (Exit::Ok, _) => format!("OK  {seeds}, 0 violations"),
        (_, 0) => format!("UNKNOWN  0 violations in {seeds}, {} without a verdict", combined.bad.len()),
        (_, 1) => format!("FAIL  1 violation in {seeds}"),
        (_, count) => format!("FAIL  {} violations in {seeds}", grouped(count as u64)),
    };
    text + &last + "\n"
}
