//! The report of a failing run: the violation, the seed, the cause, and how to reproduce it.

use super::calls::describe_calls;
use super::fault_periods::describe_faults;
use super::stale_read::explain_stale_read;
#[doc(hidden)]
use crate::history::{Ending, OpRecord};
use crate::oracle::Violation;
use crate::report::Report;
use quorate_checker::escape;
use quorate_traces::names::Blob;
use quorate_traces::words::counted;
use quorate_traces::{ApplicationEvent, Expect, OpKind, Origin, Plan, PlanTrace, VerdictWord};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::{Path, PathBuf};

/// Context for a failure report that is not part of the run itself.
#[derive(Clone, Debug, Default)]
pub struct FailureContext {
    /// The commit and the state of the working tree, e.g. `3f2c1ab (clean)`.
    pub commit: String,
    /// The path of the saved trace.
    pub trace_file: String,
    /// The command that reruns the seed.
    pub seed_command: String,
    /// The number of events in the run before it was shrunk.
    pub shrunk_from_events: Option<u64>,
}

/// Formats the report of a failure, with any text from the plan escaped. Returns an empty string if the run passed.
pub fn format_failure(plan: &Plan, report: &Report, context: &FailureContext) -> String {
    let mut text = String::new();
    let Some(first) = report.first() else { return text };
    let key = first.key.as_ref().map_or_default(|key| format!("  key {key}"));
    let property = first.property.name();
    let FailureContext { commit, trace_file, seed_command, shrunk_from_events } = context;
    let seed = report.seed;
    let mut line = |args: std::fmt::Arguments<'_>| {
        writeln!(text, "{}", escape(&args.to_string())).expect("writing to a String cannot fail")
    };
    line(format_args!("FAIL  seed {seed:#x}  scenario={}  commit {commit}  property {property}{key}", report.scenario));
    line(format_args!("  {}", first.words));
    for op in describe_involved_ops(report, first) {
        line(format_args!("    {op}"));
    }
    if let Some(explanation) = explain_stale_read(plan, report) {
        line(format_args!("  because  {explanation}"));
    }
    let is_recorded = plan.frontend.is_some();
    let client_of_op: Vec<u32> = match is_recorded {
        true => report.history.iter().map(|record| record.client).collect(),
        false => plan.ops.iter().map(|op| op.client).collect(),
    };
    let mut clients = client_of_op.iter().collect::<BTreeSet<_>>().len();
    if !plan.application.is_empty() {
        // The nodes see a client for each connection.
        clients = plan
            .application
            .iter()
            .filter_map(ApplicationEvent::call)
            .map(|call| &call.client)
            .collect::<BTreeSet<_>>()
            .len();
    }
    let faults = describe_faults(plan);
    let from = shrunk_from_events.map_or_default(|events| format!("; shrunk from {events} events"));
    line(format_args!(
        "  repro    {}, {}, {}, {}, {} events{from}",
        counted(plan.shape.cluster.nodes as usize, "node"),
        counted(clients, "client"),
        counted(client_of_op.len(), "operation"),
        counted(faults.len(), "fault"),
        report.events
    ));
    for fault in faults.iter().take(6) {
        line(format_args!("    {fault}"));
    }
    if faults.len() > 6 {
        line(format_args!("    … and {} more faults", faults.len() - 6));
    }
    for (index, call) in describe_calls(&plan.application).iter().enumerate() {
        line(format_args!("  {:<8} {call}", if index == 0 { "calls" } else { "" }));
    }
    if !trace_file.is_empty() {
        line(format_args!("  replay   quorate replay {trace_file}"));
        line(format_args!("  picture  quorate trace html {trace_file}"));
    }
    if !seed_command.is_empty() {
        line(format_args!("  raw seed {seed_command}      (this commit only)"));
    }
    line(format_args!("  digest   q:{:016x}", report.digest));
    let is_in_corpus = Path::new(trace_file).parent().is_some_and(|folder| folder.ends_with("traces/corpus"));
    if !trace_file.is_empty() && !is_in_corpus && !is_recorded {
        let name = format!("{property}-{seed:x}");
        line(format_args!("  to keep it: cp {trace_file} traces/corpus/{name}.trace.jsonl"));
    }
    text
}

/// Formats the operations involved in a violation, one per line.
fn describe_involved_ops(report: &Report, violation: &Violation) -> Vec<String> {
    let involved = report.history.iter().filter(|record| violation.ops.contains(&record.op));
    let key_of = |record: &OpRecord| report.keys.get(record.key as usize).map_or("?", String::as_str);
    involved.map(|record| describe_op(record, key_of(record))).collect()
}

/// Formats an operation, e.g. `op 34 c0 put lww/a = red  2.104614s–2.104836s  ok, coordinator n2, version 17.n2.i9.4`.
fn describe_op(record: &OpRecord, key: &str) -> String {
    let OpRecord { op, client, via, .. } = record;
    let value = match (&record.value, record.what == OpKind::Get) {
        (Some(value), true) => format!(" → {}", Blob(value.clone())),
        (Some(value), false) => format!(" = {}", Blob(value.clone())),
        (None, true) if record.ending == Ending::Ok => " → nothing".to_owned(),
        (None, _) => String::new(),
    };
    let (kind, start) = (record.what.name(), seconds(record.invoke));
    let end = record.ret.map_or("never".to_owned(), |ret| format!("{}s", seconds(ret)));
    let outcome = match record.ending {
        Ending::Ok => "ok",
        Ending::Failed => "failed",
        Ending::Unknown => "outcome unknown",
    };
    // A key that was never written has the zero version, which tells the reader nothing.
    let version = record.version.filter(|version| !version.is_absent());
    let version = version.map_or_default(|version| format!(", version {version}"));
    format!("op {op} c{client} {kind} {key}{value}  {start}s–{end}  {outcome}, coordinator {via}{version}")
}

fn seconds(micros: u64) -> String {
    format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000)
}

/// One line of machine-readable output, describing the run of one seed.
#[derive(Debug, Serialize)]
pub struct SeedLine<'a> {
    /// Always `seed`.
    pub t: &'static str,
    /// The seed.
    pub seed: String,
    /// The overall verdict.
    pub verdict: VerdictWord,
    /// The violated property, if any.
    pub property: Option<&'static str>,
    /// The key involved in the violation.
    pub key: Option<&'a str>,
    /// A description of the violation.
    pub words: Option<&'a str>,
    /// The number of events processed.
    pub events: u64,
    /// The digest of the run.
    pub digest: String,
    /// The path of the saved trace, if the run failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<PathBuf>,
}

impl<'a> SeedLine<'a> {
    /// Creates the line for `report`.
    pub fn of(report: &'a Report) -> Self {
        let first = report.first();
        Self {
            t: "seed",
            seed: format!("{:#x}", report.seed),
            verdict: report.verdict,
            property: first.map(|violation| violation.property.name()),
            key: first.and_then(|violation| violation.key.as_deref()),
            words: first.map(|violation| violation.words.as_str()),
            events: report.events,
            digest: format!("q:{:016x}", report.digest),
            trace: None,
        }
    }
}

/// Builds the trace of a run: its plan, its result and its digests.
pub fn trace(name: &str, core: &str, plan: &Plan, report: &Report, origin: Origin) -> PlanTrace {
    let first = report.first();
    PlanTrace {
        name: name.to_owned(),
        core: core.to_owned(),
        expect: Expect {
            verdict: report.verdict,
            property: first.map(|violation| violation.property.name().to_owned()),
            key: first.and_then(|violation| violation.key.clone()),
        },
        origin,
        plan: plan.clone(),
        checkpoints: report.checkpoints.clone(),
        end: Some(quorate_traces::End { end: report.events, digest: report.digest }),
    }
}
