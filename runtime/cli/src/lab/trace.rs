//! `quorate trace check-all|show|record|why|diff|html`: checks the trace corpus and inspects single traces.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Instant;

use clap::{Args, Subcommand};
use quorate_core::types::id::NodeId;
use quorate_sim::{EVENTS_MAX, Session, record, run};
use quorate_traces::{PlanTrace, VerdictWord};
use serde_json::{Value, json};

use super::debugger::check_nodes;
use super::events::{EventFilter, EventScope};
use super::html;
use super::recording;
use super::replay::find_divergence;
use super::run_file::RunFile;
use super::sim::select::{Selection, Subject};
use super::why;
use crate::shared::console::{Console, Format, ResultFile, create, ignore_broken_pipe};
use crate::shared::escape::escape;
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit, error_message};
use crate::shared::files::Files;
use crate::shared::input_file::has_suffix;
use crate::shared::units;
use crate::shared::version;

/// Inspect and check recorded runs
#[derive(Args, Debug)]
pub(crate) struct Trace {
    #[command(subcommand)]
    command: TraceCommand,
}

#[derive(Subcommand, Debug)]
enum TraceCommand {
    CheckAll(CheckAll),
    Show(Show),
    Record(Record),
    Why(why::Why),
    Diff(why::Diff),
    Html(html::Html),
}

/// Run every trace in a directory and compare it with its expected result
#[derive(Args, Debug)]
struct CheckAll {
    /// Directory to search, including subdirectories
    #[arg(default_value = "traces")]
    folder: PathBuf,
    #[command(flatten)]
    file: ResultFile,
}

/// Print a trace in human-readable form
#[derive(Args, Debug)]
struct Show {
    /// A plan trace, a snapshot, or a node recording (NAME.node.jsonl) from any build
    trace: PathBuf,
    /// Show only what involves this node, such as n2
    #[arg(long, value_parser = node, value_name = "NODE")]
    node: Option<NodeId>,
    /// Show only operations on this key
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    wanted: EventFilter,
    #[command(flatten)]
    file: ResultFile,
}

/// Run a trace or a seed and record one node's inputs and effects, for `quorate replay`
#[derive(Args, Debug)]
struct Record {
    /// A plan trace, a snapshot or a seed
    #[arg(value_parser = Subject::from_str, value_name = "TRACE|SEED")]
    subject: Subject,
    #[command(flatten)]
    selection: Selection,
    /// Node to record, such as n2
    #[arg(long, value_parser = node, value_name = "NODE")]
    node: NodeId,
    /// Output file for the recording: NAME.node.jsonl
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
}

fn node(text: &str) -> Result<NodeId, String> {
    let number = text.strip_prefix('n').and_then(|digits| digits.parse().ok()).filter(|number| *number > 0);
    number.map(NodeId).ok_or_else(|| format!("'{text}' is not a node name; expected n1, n2, ..."))
}

impl Trace {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        match &self.command {
            TraceCommand::CheckAll(check) => check.run(console),
            TraceCommand::Show(show) => show.run(console),
            TraceCommand::Record(record) => record.run(console),
            TraceCommand::Why(why) => why.run(console),
            TraceCommand::Diff(diff) => diff.run(console),
            TraceCommand::Html(html) => html.run(console),
        }
    }
}

/// The result of checking one trace.
struct TraceCheck {
    file: PathBuf,
    /// The exit code and reason, if the result is not as expected.
    problem: Option<(Exit, String)>,
    verdict: String,
    compared_digests: bool,
}

impl CheckAll {
    fn run(&self, console: &Console) -> CommandResult {
        let started = Instant::now();
        if !self.folder.is_dir() {
            let error = anyhow::anyhow!(
                "{} is not a directory; name a directory that contains .trace.jsonl or .node.jsonl files: quorate \
                 trace check-all FOLDER",
                self.folder.display()
            );
            return Err(Failure { exit: Exit::Io, error });
        }
        let mut files = Vec::new();
        collect_traces(&self.folder, &mut files)?;
        files.sort();
        if files.is_empty() {
            let error = anyhow::anyhow!("no traces found in {}", self.folder.display());
            return Err(Failure { exit: Exit::NothingRun, error });
        }
        Files::default().reads(&files).writes("--output", &self.file.output).check()?;
        let checked: Vec<TraceCheck> = files.into_iter().map(|file| check(file, console)).collect();
        let failed = checked.iter().filter(|checked| checked.problem.is_some()).count();
        let digests = checked.iter().filter(|checked| checked.compared_digests).count();
        let text = match console.format {
            Format::Text => {
                let mut text: String = checked.iter().map(|checked| checked.line(console)).collect();
                let word = if failed == 0 { "OK" } else { "FAIL" };
                let took = units::format_duration(started.elapsed());
                let last = format!(
                    "{word}  {} traces, {failed} not as expected, {digests} digests compared, {took}",
                    checked.len()
                );
                text += &console.color_verdict(&last);
                text + "\n"
            }
            Format::Jsonl => checked.iter().map(|checked| format!("{}\n", checked.object())).collect(),
            Format::Json => {
                let traces: Vec<Value> = checked.iter().map(TraceCheck::object).collect();
                format!("{}\n", json!({"schema": "quorate.check-all/1", "bad": failed, "traces": traces}))
            }
        };
        console.print(&self.file, &text)?;
        // A mismatch takes precedence over an unreadable trace.
        let exits: Vec<Exit> = checked.iter().filter_map(|checked| Some(checked.problem.as_ref()?.0)).collect();
        let order = [Exit::Violation, Exit::Diverged, Exit::Usage, Exit::Io, Exit::Incompatible];
        Ok(order.into_iter().find(|exit| exits.contains(exit)).unwrap_or(Exit::Ok))
    }
}

fn collect_traces(folder: &Path, files: &mut Vec<PathBuf>) -> Result<(), Failure> {
    let with_path = |error: std::io::Error| anyhow::anyhow!("{}: {error}", folder.display());
    for entry in std::fs::read_dir(folder).map_err(with_path).or_exit(Exit::Io)? {
        let path = entry.map_err(with_path).or_exit(Exit::Io)?.path();
        if path.is_dir() {
            collect_traces(&path, files)?;
        } else if has_suffix(&path, ".trace.jsonl") || has_suffix(&path, ".node.jsonl") {
            files.push(path);
        }
    }
    Ok(())
}

fn check(file: PathBuf, console: &Console) -> TraceCheck {
    let opened = RunFile::open(&file, console);
    if let Ok(RunFile::Recording(text)) = &opened {
        return check_node(file, text);
    }
    let trace = match opened.and_then(|opened| opened.into_trace(&file)) {
        Ok(trace) => trace,
        Err(failure) => {
            let problem = Some((failure.exit, error_message(&failure.error)));
            return TraceCheck { file, problem, verdict: "unreadable".to_string(), compared_digests: false };
        }
    };
    let report = run(&trace.plan);
    let property = report.first().map(|violation| violation.property.name());
    let expected = &trace.expect;
    let is_violated = |name| report.first().is_some_and(|violation| violation.property.is_expected_as(name));
    let same_property = expected.property.as_deref().is_none_or(is_violated);
    let problem = if report.verdict != expected.verdict || !same_property {
        let message = match report.first() {
            Some(violation) => violation.words.as_str(),
            None if report.verdict == VerdictWord::Unknown => "the run has no verdict",
            None => "all properties hold",
        };
        let expected = describe(expected.verdict, expected.property.as_deref());
        Some((Exit::Violation, format!("expected {expected}, got {}: {message}", describe(report.verdict, property))))
    } else {
        find_divergence(&trace, &report, false).map(|message| (Exit::Diverged, message))
    };
    TraceCheck {
        file,
        problem,
        verdict: describe(report.verdict, property),
        compared_digests: trace.core == version::core() && (trace.end.is_some() || !trace.checkpoints.is_empty()),
    }
}

/// Replays a node recording, as `quorate replay` does.
fn check_node(file: PathBuf, text: &str) -> TraceCheck {
    let outcome = recording::parse(&file, text);
    let (problem, verdict, compared_digests) = match outcome {
        Ok(trace) => match trace.replay() {
            Ok(_) => (None, "every step as recorded", true),
            Err(divergence) => {
                let message = format!("step {} differs from the recording", divergence.step);
                (Some((Exit::Diverged, message)), "diverged", true)
            }
        },
        Err(Failure { exit, error }) => (Some((exit, error.to_string())), "unreadable", false),
    };
    TraceCheck { file, problem, verdict: verdict.to_string(), compared_digests }
}

fn describe(verdict: VerdictWord, property: Option<&str>) -> String {
    let word = match verdict {
        VerdictWord::Ok => "ok",
        VerdictWord::Violation => "violation",
        VerdictWord::Unknown => "unknown",
    };
    property.map_or(word.to_string(), |property| format!("{word} of {property}"))
}

impl TraceCheck {
    fn line(&self, console: &Console) -> String {
        let file = escape(&self.file.to_string_lossy());
        match &self.problem.as_ref().map(|(exit, message)| (*exit, escape(message))) {
            None => format!("{}\n", console.color_verdict(&format!("OK  {file}  {}", self.verdict))),
            Some((Exit::Incompatible, message)) => format!("STALE  {file}  {message}\n"),
            Some((_, message)) => format!("{}\n", console.color_verdict(&format!("FAIL  {file}  {message}"))),
        }
    }

    fn object(&self) -> Value {
        let (file, problem) = (self.file.display().to_string(), self.problem.as_ref().map(|(_, message)| message));
        json!({"file": file, "verdict": self.verdict, "problem": problem, "digests": self.compared_digests})
    }
}

impl Show {
    fn run(&self, console: &Console) -> CommandResult {
        Files::default().reads([&self.trace]).writes("--output", &self.file.output).check()?;
        let opened = RunFile::open(&self.trace, console)?;
        if let RunFile::Recording(text) = &opened {
            if self.node.is_some() || self.key.is_some() || self.wanted.events {
                return Err(Failure::usage("--node, --key and --events need a plan trace, not a node recording"));
            }
            console.print(&self.file, &recording::show(&self.trace, text, console.format)?)?;
            return Ok(Exit::Ok);
        }
        let trace = opened.into_trace(&self.trace)?;
        self.warn_about_filters(&trace, console);
        if self.wanted.events {
            let session = Session::new(&trace.plan).map_err(Failure::usage)?;
            let scope = EventScope { node: self.node, key: self.key.as_deref() };
            let mut out = console.result_writer(&self.file)?;
            if self.wanted.print_events(session, EVENTS_MAX, scope, console, &mut *out)? == 0 {
                console.print_diagnostic("warning", "no event matches the filters");
            }
            return Ok(Exit::Ok);
        }
        let text = match console.format {
            Format::Text => self.text(&trace),
            // The trace file is already in a machine-readable format.
            Format::Json | Format::Jsonl => trace.write_with_checksum(),
        };
        console.print(&self.file, &text)?;
        Ok(Exit::Ok)
    }

    fn warn_about_filters(&self, trace: &PlanTrace, console: &Console) {
        if let Err(problem) = check_nodes(&trace.plan, self.node) {
            console.print_diagnostic("warning", format!("--node {problem}"));
        }
        if self.wanted.events {
            return;
        }
        if console.format != Format::Text && (self.node.is_some() || self.key.is_some()) {
            console.print_diagnostic("warning", "--node and --key have no effect on JSON output without --events");
        } else if let Some(key) = &self.key
            && trace.plan.ops.iter().all(|op| String::from_utf8_lossy(&op.key.0) != *key)
        {
            console.print_diagnostic("warning", "--key: no operation in this run uses that key");
        }
    }

    fn text(&self, trace: &PlanTrace) -> String {
        let PlanTrace { name, core, expect, origin, plan, end, .. } = trace;
        let mut text = String::new();
        let mut line =
            |message: String| writeln!(text, "{}", escape(&message)).expect("writing to a String cannot fail");
        // The name starts a line, so it is quoted if it could pass for a verdict or a CI command.
        let is_plain =
            !name.starts_with(char::is_uppercase) && name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
        let name = if is_plain && !name.is_empty() { name.clone() } else { format!("{name:?}") };
        line(format!(
            "{name}  scenario={}  expects {}",
            plan.scenario,
            describe(expect.verdict, expect.property.as_deref())
        ));
        if !origin.story.is_empty() {
            line(format!("story: {}", origin.story));
        }
        let commit = origin.commit.get(..7).unwrap_or(&origin.commit);
        line(format!("seed {:#x}  commit {commit}  core {core}", origin.seed));
        let cluster = &plan.shape.cluster;
        line(format!(
            "{} nodes, rf {}, {} partitions, {} racks",
            cluster.nodes, cluster.rf, cluster.partitions, cluster.racks
        ));
        for keyspace in &cluster.keyspaces {
            line(format!(
                "keyspace {:?}  {:?}  n={} r={} w={}",
                keyspace.prefix, keyspace.mode, keyspace.n, keyspace.r, keyspace.w
            ));
        }
        let mut rows: Vec<(u64, String)> = Vec::new();
        for op in &plan.ops {
            let key = String::from_utf8_lossy(&op.key.0);
            let is_selected = self.node.is_none_or(|node| op.via == node)
                && self.key.as_ref().is_none_or(|selected| *selected == key);
            if is_selected {
                let value = op.value.as_ref().map_or_default(|value| format!(" = {value}"));
                rows.push((
                    op.at,
                    format!("op {:<4} c{} {:?} {}{value} via {}", op.op, op.client, op.what, op.key, op.via),
                ));
            }
        }
        for record in plan.faults.iter().filter(|_| self.key.is_none()) {
            let nodes = record.fault.nodes();
            if self.node.is_none_or(|node| nodes.contains(&node)) {
                rows.push((record.at, record.fault.to_string()));
            }
        }
        rows.extend(plan.steps().iter().filter_map(|step| Some((step.time(plan)?, step.to_string()))));
        rows.sort_by_key(|(at, _)| *at);
        for (at, message) in rows {
            line(format!("{:>12.6}s  {message}", at as f64 / 1e6));
        }
        for directive in &plan.directives {
            line(format!("{}  {:?}", directive.message, directive.act));
        }
        if let Some(end) = end {
            line(format!("ends after {} events with q:{:016x}", end.end, end.digest));
        }
        text
    }
}

impl Record {
    fn run(&self, console: &Console) -> CommandResult {
        Files::default().reads(self.subject.file()).writes("--output", [&self.output]).check()?;
        let (plan, _) = self.selection.plan(&self.subject, console)?;
        check_nodes(&plan, [self.node]).map_err(Failure::usage)?;
        let (_, trace) = record(&plan, self.node);
        let Some(mut trace) = trace else {
            let error = anyhow::anyhow!("{} was never started in this run, so there is nothing to record", self.node);
            return Err(Failure { exit: Exit::NothingRun, error });
        };
        trace.core = version::core().to_string();
        let mut out = create(&self.output)?;
        ignore_broken_pipe(out.write_all(trace.write().as_bytes()).and_then(|()| out.flush()))?;
        console.note(format!("recorded {} steps of {} to {}", trace.steps.len(), self.node, self.output.display()));
        Ok(Exit::Ok)
    }
}
