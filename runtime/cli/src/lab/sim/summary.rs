//! The header and the final summary of a sweep.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

use quorate_sim::Property;
use quorate_sim::internal::{ExemptionClass, RequestCounts};
use quorate_sim::runner::Summary;
use quorate_traces::words::counted;
use quorate_traces::{FaultKind, MemberPlan};
use serde_json::{Value, json};

use super::SweepArgs;
use super::own_cluster::OwnCluster;
use crate::shared::console::{Console, Format, print_line};
use crate::shared::escape::escape;
use crate::shared::units::{self, format_duration, grouped};
use crate::shared::version;

/// The width of the summary. Only the verdict may be wider, because scripts read it as the last line.
const COLUMNS: usize = 80;

/// The results reported at the end of a sweep.
pub(super) struct SweepResults<'a> {
    pub(super) summary: &'a Summary,
    /// The seeds that gave a different result when rerun.
    pub(super) diverged: &'a BTreeSet<u64>,
    /// The number of seeds that were run twice.
    pub(super) verified: u64,
    pub(super) took: Duration,
    /// With `--require-coverage`: the kinds of faults that never fired and the coverage points never reached.
    pub(super) uncovered: Vec<&'static str>,
}

/// Prints the header. Where there is none, what a configuration's runs leave out becomes a warning.
pub(super) fn print_header(run: &SweepArgs, console: &Console) {
    let caveats = run.selection.own_cluster.iter().flat_map(|cluster| &cluster.caveats);
    if console.quiet || console.format != Format::Text {
        caveats.for_each(|caveat| console.print_diagnostic("warning", caveat));
        return;
    }
    let range = run.range();
    let nodes = run.selection.options().nodes.map_or_default(|nodes| format!("  {nodes} nodes"));
    let (shard_index, shard_count) = run.shard();
    let shard = if shard_count > 1 { format!("  shard {shard_index}/{shard_count}") } else { String::new() };
    print_line(format_args!(
        "quorate {} ({})  scenario={}{nodes}  seeds {}..{}{shard}  faults={}  -j {}",
        env!("CARGO_PKG_VERSION"),
        version::short_commit(),
        run.selection.scenario.name(),
        range.start,
        range.end,
        run.selection.faults.argument,
        run.threads(),
    ));
    if let Some(OwnCluster { file, deployment, .. }) = &run.selection.own_cluster {
        let name = |(id, member): (u32, &MemberPlan)| {
            let region = &deployment.layout.regions[member.region as usize];
            let alias = if member.name == format!("n{id}") { String::new() } else { format!("{}, ", member.name) };
            format!("n{id} ({alias}{region})")
        };
        let members: Vec<String> = (1..).zip(&deployment.layout.members).map(name).collect();
        print_line(escape(&format!("{}: {}", file.display(), members.join(", "))));
        caveats.for_each(print_line);
    }
}

pub(super) fn render(run: &SweepArgs, console: &Console, results: &SweepResults<'_>) -> String {
    match console.format {
        Format::Text => {
            let text = text(run, console.verbose > 0, results);
            text.lines().map(|line| console.color_verdict(line) + "\n").collect()
        }
        Format::Json | Format::Jsonl => format!("{}\n", object(run, results)),
    }
}

/// Counts the failing seeds by the first property that they violated.
fn count_violations(summary: &Summary) -> BTreeMap<&str, u64> {
    let mut counts = BTreeMap::new();
    for signature in summary.bad.iter().filter_map(|result| result.signature.as_deref()) {
        *counts.entry(signature.split(' ').next().unwrap_or_default()).or_default() += 1;
    }
    counts
}

/// Formats the summary as text. `verbose` lists every property, fault and coverage point.
pub(super) fn text(run: &SweepArgs, verbose: bool, results: &SweepResults<'_>) -> String {
    let SweepResults { summary, took, .. } = results;
    if summary.seeds == 0 {
        return last_line(run, results) + "\n";
    }
    let mut text = String::new();
    let mut line = |content: String| writeln!(text, "{content}").expect("writing to a String cannot fail");
    let seconds = took.as_secs_f64().max(1e-3);
    let sim = Duration::from_micros(summary.sim_time);
    line(wrap(&[
        format!(
            "{}/{} seeds in {}, {} per second",
            grouped(summary.seeds),
            grouped(run.count()),
            format_duration(*took),
            grouped((summary.seeds as f64 / seconds) as u64),
        ),
        format!("{} events", grouped(summary.events)),
        format!("{} operations", grouped(summary.operations)),
        format!("{} of virtual time ({}x real)", format_duration(sim), grouped((sim.as_secs_f64() / seconds) as u64)),
        format!("largest {:#x} ({} events)", summary.largest.0, grouped(summary.largest.1)),
        format!("{} run twice, {} differed", results.verified, results.diverged.len()),
        faults(summary),
    ]));
    let never = summary.audit.never_fired();
    if !never.is_empty() {
        line(wrap(&[format!("planned faults that never fired: {}", names(&never))]));
    }
    let more = if verbose { "" } else { " (-v for details)" };
    line(wrap(&[coverage(summary) + more]));
    line(wrap(&[properties(summary)]));
    line(wrap(&[deadlines(summary)]));
    if let Some(excused) = excused_weaknesses(summary) {
        line(wrap(&[excused]));
    }
    if verbose {
        details(summary).into_iter().for_each(&mut line);
    }
    line(last_line(run, results));
    text
}

/// Joins `facts` into indented lines of at most [`COLUMNS`] characters. A fact is split only if no line can hold it.
fn wrap(facts: &[String]) -> String {
    let mut lines: Vec<String> = Vec::new();
    let mut append = |separator: &str, piece: &str, indent: &str| match lines.last_mut() {
        Some(line) if line.chars().chain(separator.chars()).chain(piece.chars()).count() <= COLUMNS => {
            line.extend([separator, piece]);
        }
        _ => lines.push(format!("{indent}{piece}")),
    };
    for fact in facts {
        if fact.chars().count() < COLUMNS {
            append(" · ", fact, " ");
        } else {
            let mut words = fact.split(' ');
            append(" · ", words.next().unwrap_or_default(), " ");
            words.for_each(|word| append(" ", word, "   "));
        }
    }
    lines.join("\n")
}

fn properties(summary: &Summary) -> String {
    let violated = count_violations(summary);
    let intact = Property::ALL.iter().filter(|property| !violated.contains_key(property.name()));
    let hold = intact.clone().filter(|property| summary.audit.runs_that_checked(**property) > 0).count();
    let unchecked = match intact.count() - hold {
        0 => String::new(),
        count => format!(", {count} never checked"),
    };
    let violated: Vec<String> = violated.iter().map(|(name, seeds)| format!("{name} VIOLATED in {seeds}")).collect();
    [violated, vec![format!("{hold} properties hold{}{unchecked}", lying_disk_caveat(summary))]].concat().join(", ")
}

fn deadlines(summary: &Summary) -> String {
    let RequestCounts { all, with_deadline } = summary.audit.request_counts();
    match (100 * with_deadline).checked_div(all) {
        Some(percent) => format!("{percent}% of {} requests had a deadline", grouped(all)),
        None => "no request had a deadline".to_owned(),
    }
}

/// Lists the weaknesses of the store, and the gaps of the model and of the checks, that some seed has met.
fn excused_weaknesses(summary: &Summary) -> Option<String> {
    let used: Vec<String> = summary
        .audit
        .exemption_counts()
        .filter(|(it, runs)| *runs > 0 && !matches!(it.class(), ExemptionClass::Impossible | ExemptionClass::Stated))
        .map(|(exemption, runs)| format!("{} in {}", exemption.name(), units::seeds(runs)))
        .collect();
    (!used.is_empty()).then(|| format!("excused: {}", used.join(", ")))
}

/// Returns a qualifier for properties that were not checked after a disk silently lost synced data.
fn lying_disk_caveat(summary: &Summary) -> String {
    let seeds = summary
        .audit
        .coverage_points()
        .get(quorate_sim::UNDETECTED_DISK_LOSS)
        .map(|seeds| counted(*seeds as usize, "seed"));
    seeds.map_or_default(|seeds| {
        format!(" (in {seeds}, durability was not checked for the keys of a disk that silently lost data)")
    })
}

fn faults(summary: &Summary) -> String {
    let planned = summary.audit.kinds().filter(|(_, count)| count.planned > 0);
    let (kinds, mattered) =
        planned.fold((0, 0), |(kinds, mattered), (_, count)| (kinds + 1, mattered + count.mattered));
    if kinds == 0 {
        "no faults".to_owned()
    } else {
        format!("{} had an effect {} times", counted(kinds, "fault kind"), grouped(mattered))
    }
}

fn coverage(summary: &Summary) -> String {
    let total = quorate_sim::Audit::all_coverage_points().count();
    let situations = grouped(summary.audit.situations().values().sum());
    format!(
        "{} of {total} coverage points reached in {situations} situations",
        total - summary.audit.never_reached().len()
    )
}

/// Returns one line per property, exemption, kind of fault, coverage point, and pair of an activity and an event.
fn details(summary: &Summary) -> Vec<String> {
    let violated = count_violations(summary);
    let result = |runs: u64, violations: u64| match (runs, violations) {
        (_, 1..) => format!("VIOLATED in {violations}"),
        (0, 0) => "was never checked".to_owned(),
        (_, 0) => format!("holds, checked in {:.1}% of the runs", 100.0 * runs as f64 / summary.seeds as f64),
    };
    let properties = Property::ALL.iter().map(|property| {
        let violations = violated.get(property.name()).copied().unwrap_or(0);
        format!("  property  {} {}", property.name(), result(summary.audit.runs_that_checked(*property), violations))
    });
    let exemptions = summary.audit.exemption_counts().map(|(it, runs)| {
        format!("  exemption {} ({}) applied in {}", it.name(), it.class().name(), units::seeds(runs))
    });
    let planned = summary.audit.kinds().filter(|(_, count)| count.planned > 0);
    let faults = planned.map(|(kind, count)| {
        let (fired, mattered) = (grouped(count.fired), grouped(count.mattered));
        format!("  fault     {:<14}{fired:>9} fired {mattered:>9} had an effect", kind.name())
    });
    let never = summary.audit.never_reached().into_iter().map(|point| format!("  coverage      never  {point}"));
    let (points, situations) = (summary.audit.coverage_points(), summary.audit.situations());
    let points = points.iter().map(|(point, count)| match situations[point] {
        0 => format!("  coverage  {:>9}  {point}", grouped(*count)),
        situation_count => {
            format!("  coverage  {:>9}  {point} ({})", grouped(*count), counted(situation_count as usize, "situation"))
        }
    });
    let pairs = summary.audit.pair_counts().map(|(activity, event, count)| {
        let count = if count == 0 { "never".to_owned() } else { grouped(count) };
        format!("  pair      {count:>9}  {event} during {activity}")
    });
    properties.chain(exemptions).chain(faults).chain(never).chain(points).chain(pairs).collect()
}

fn names(kinds: &[FaultKind]) -> String {
    kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(", ")
}

fn last_line(run: &SweepArgs, results: &SweepResults<'_>) -> String {
    let SweepResults { summary, diverged, uncovered, .. } = results;
    let (seeds, failures) = (units::seeds(summary.seeds), summary.failures());
    let interrupted = if summary.interrupted { " (interrupted)" } else { "" };
    if !diverged.is_empty() {
        let diverged_seeds = diverged.iter().map(|seed| format!("{seed:#x}")).collect::<Vec<_>>().join(" ");
        let count = diverged.len();
        return format!(
            "NONDETERMINISTIC  {count} of {seeds} gave a different result when rerun: {diverged_seeds}{interrupted}"
        );
    }
    if failures > 0 {
        let plural = if failures == 1 { "violation" } else { "violations" };
        if run.seed.is_some() {
            return format!("FAIL  {failures} {plural} in {seeds}{interrupted}");
        }
        let list = run.out.join("failures.txt");
        return format!("FAIL  {failures} {plural} in {seeds} (seed list: {}){interrupted}", list.display());
    }
    if !uncovered.is_empty() {
        return format!("FAIL  0 violations in {seeds}, but these were never reached: {}", uncovered.join(", "));
    }
    match summary.bad.len() {
        0 if summary.seeds == 0 => format!("UNKNOWN  no seed ran to completion{interrupted}"),
        0 => format!("OK  {seeds}, 0 violations{interrupted}"),
        unknown => {
            let first = summary.bad[0].seed;
            let cause = if summary.audit.has_undecided_history() { "; a search has used up its budget" } else { "" };
            format!(
                "UNKNOWN  0 violations in {seeds}, {unknown} without a verdict, first {first:#x}{cause}{interrupted}"
            )
        }
    }
}

fn object(run: &SweepArgs, results: &SweepResults<'_>) -> Value {
    let SweepResults { summary, diverged, took, uncovered, .. } = results;
    let faults: serde_json::Map<String, Value> = (summary.audit.kinds())
        .map(|(kind, count)| {
            let value = json!({"planned": count.planned, "fired": count.fired, "mattered": count.mattered});
            (kind.name().to_string(), value)
        })
        .collect();
    let bad: Vec<Value> = (summary.bad.iter())
        .map(|result| {
            json!({
                "seed": format!("{:#x}", result.seed), "verdict": result.verdict,
                "signature": result.signature, "digest": format!("q:{:016x}", result.digest),
            })
        })
        .collect();
    let checked: BTreeMap<&str, u64> =
        Property::ALL.iter().map(|property| (property.name(), summary.audit.runs_that_checked(*property))).collect();
    let exemptions: BTreeMap<&str, u64> =
        summary.audit.exemption_counts().map(|(it, runs)| (it.name(), runs)).collect();
    let verdict = last_line(run, results);
    json!({
        "t": "summary", "schema": "quorate.sim/1",
        "verdict": verdict.split(' ').next().unwrap_or_default().to_lowercase(),
        "commit": version::commit(), "core": version::core(),
        "scenario": run.selection.scenario.name(), "seeds": summary.seeds, "failures": summary.failures(),
        "events": summary.events, "deliveries": summary.deliveries, "operations": summary.operations,
        "sim_time_us": summary.sim_time, "us": took.as_micros() as u64,
        "digest": format!("q:{:016x}", summary.digest), "run_twice": results.verified,
        "diverged": diverged.iter().map(|seed| format!("{seed:#x}")).collect::<Vec<_>>(),
        "uncovered": uncovered, "checked": checked,
        "guarantees": checked,
        "exemptions": exemptions, "requests": summary.audit.request_counts(),
        "broken": count_violations(summary), "faults": faults, "marks": summary.audit.coverage_points(),
        "coverage_seeds": summary.audit.coverage_counts().collect::<BTreeMap<_, _>>(),
        "situations": summary.audit.situations(),
        "pairs": summary.audit.pair_counts().collect::<Vec<_>>(),
        "unreached": summary.audit.never_reached(), "bad": bad, "interrupted": summary.interrupted,
    })
}
