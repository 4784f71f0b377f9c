//! `quorate trace why` explains why a run fails, and `quorate trace diff` finds where two runs diverge.
//!
//! `why` finds the necessary causes by rerunning without each candidate. It finds the event from which the failure is
//! inevitable by running alternative continuations.

use std::fmt::Write;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use quorate_sim::bisect::{Divergence, bisect};
use quorate_sim::causality::{self, analyze_causes};
use quorate_sim::internal::{describe_calls, describe_faults};
use quorate_sim::{Plan, Session, VerdictWord, run};
use serde_json::{Value, json};

use super::sim::WallClockStopwatch;
use super::sim::select::{Selection, Subject};
use super::sim::verify::find_divergence_across_processes;
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::escape::{escape, escape_json};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};
use crate::shared::files::Files;
use crate::shared::units;

/// Maximum number of entries per section in text output.
const LISTED_MAX: usize = 24;

const PASSES: &str = "this run does not fail, so there is nothing to explain";
const DIVERGES: &str = "the nodes of this build do not answer as recorded, so the recorded result does not apply; run the \
    test again with QUORATE_REPLAY, or its seed again";

/// Find the causes of a failure, and the event from which it was inevitable
#[derive(Args, Debug)]
pub(super) struct Why {
    /// A failing plan trace, snapshot or seed; a shrunk trace is faster to analyze
    #[arg(value_parser = Subject::from_str, value_name = "TRACE|SEED")]
    subject: Subject,
    #[command(flatten)]
    selection: Selection,
    /// Time limit for the analysis
    #[arg(long, default_value = "60s", value_parser = units::duration, value_name = "TIME")]
    time: Duration,
    #[command(flatten)]
    file: ResultFile,
}

impl Why {
    pub(super) fn run(&self, console: &Console) -> CommandResult {
        Files::default().reads(self.subject.file()).writes("--output", &self.file.output).check()?;
        let (plan, _) = self.selection.plan(&self.subject, console)?;
        if plan.frontend.is_some() {
            console.print(&self.file, &explain_recording(&plan, console.format)?)?;
            return Ok(Exit::Violation);
        }
        let why = analyze_causes(&plan, &WallClockStopwatch::start(), self.time.as_millis() as u64);
        let why = why.ok_or_else(|| nothing_to_explain(PASSES))?;
        let text = match console.format {
            Format::Text => {
                let report = run(&plan);
                let message = report.first().map_or_default(|violation| violation.words.as_str());
                text(&why, &escape(message), (plan.ops.len(), plan.faults.len()))
            }
            Format::Json | Format::Jsonl => format!("{}\n", object(&why)),
        };
        console.print(&self.file, &text)?;
        Ok(Exit::Violation)
    }
}

fn nothing_to_explain(reason: &str) -> Failure {
    Failure { exit: Exit::NothingRun, error: anyhow::anyhow!("{reason}") }
}

/// Explains a run through the request path from its record. Without its clients, no changed run could be judged.
fn explain_recording(plan: &Plan, format: Format) -> Result<String, Failure> {
    let report = run(plan);
    let reason = if report.verdict == VerdictWord::Unknown { DIVERGES } else { PASSES };
    let violation = report.first().ok_or_else(|| nothing_to_explain(reason))?;
    let (faults, calls) = (describe_faults(plan), describe_calls(&plan.application));
    if format != Format::Text {
        let object = json!({
            "schema": "quorate.recorded-why/1", "property": violation.property.name(), "events": report.events,
            "words": violation.words, "faults": faults, "calls": calls,
        });
        return Ok(escape_json(&format!("{object}\n")));
    }

    let mut text = format!("{} is violated after {} events\n", violation.property.name(), report.events);
    text += &format!("  {}\n", escape(&violation.words));
    for (title, lines) in [("faults", faults), ("calls", calls)].into_iter().filter(|(_, lines)| !lines.is_empty()) {
        text += &format!("{title}\n");
        text.extend(lines.iter().map(|line| format!("  {}\n", escape(line))));
    }
    Ok(text + "the clients are not part of a trace, so no run without one of these was tried here\n")
}

fn seconds(micros: u64) -> String {
    format!("{}.{:06}s", micros / 1_000_000, micros % 1_000_000)
}

fn text(why: &causality::CausalAnalysis, message: &str, totals: (usize, usize)) -> String {
    format!(
        "{} is violated after {} events\n  {message}\n{}",
        why.property.name(),
        why.events,
        describe_causes(why, totals)
    )
}

/// Lists the necessary causes of a failure. `totals` is the number of operations and of faults in the plan.
pub(super) fn describe_causes(why: &causality::CausalAnalysis, totals: (usize, usize)) -> String {
    let mut text = String::new();
    let mut section = |title: String, lines: Vec<String>| {
        writeln!(text, "{title}").expect("writing to a String cannot fail");
        let more = lines.len().saturating_sub(LISTED_MAX);
        lines.into_iter().take(LISTED_MAX).for_each(|line| text += &format!("  {}\n", escape(&line)));
        if more > 0 {
            text += &format!("  … and {more} more\n");
        }
    };
    let ops = why
        .ops
        .iter()
        .map(|op| format!("{}  op {} c{} {:?} {} via {}", seconds(op.at), op.op, op.client, op.what, op.key, op.via));
    section(format!("necessary operations, {} of {}", why.ops.len(), totals.0), ops.collect());
    let faults = why.faults.iter().map(|record| format!("{}  {}", seconds(record.at), record.fault));
    section(format!("necessary faults, {} of {}", why.faults.len(), totals.1), faults.collect());
    if !why.steps.is_empty() {
        section("necessary steps and directives".to_string(), why.steps.iter().map(ToString::to_string).collect());
    }
    let messages =
        why.messages.iter().map(|(step, at, message)| format!("{}  event {step:<6} {message}", seconds(*at)));
    section(format!("necessary messages, {}", why.messages.len()), messages.collect());
    text += &match why.inevitable_from {
        Some((0 | 1, _)) => "inevitable from the start: these operations fail with every seed tried\n".to_string(),
        Some((step, at)) => {
            let at = seconds(at);
            format!(
                "inevitable from event {step}, {at}: from there it also fails with other seeds, and with all faults \
                 healed\n"
            )
        }
        None => "never inevitable: until the last event, the run can still pass with another seed or with all faults \
             healed\n"
            .to_string(),
    };
    if why.out_of_time {
        text += "time limit reached: the analysis is incomplete (raise --time)\n";
    }
    text
}

fn object(why: &causality::CausalAnalysis) -> Value {
    let message = |(step, at, name): &(u64, u64, quorate_traces::MessageName)| json!({"step": step, "at": at, "m": name.to_string()});
    json!({
        "schema": "quorate.why/1", "property": why.property.name(), "events": why.events,
        "operations": why.ops, "faults": why.faults, "directives": why.steps,
        "messages": why.messages.iter().map(message).collect::<Vec<_>>(),
        "inevitable_from": why.inevitable_from.map(|(step, at)| json!({"step": step, "at": at})),
        "out_of_time": why.out_of_time,
    })
}

/// Find the first event at which two runs diverge, and show how the node states differ
#[derive(Args, Debug)]
pub(super) struct Diff {
    /// A plan trace, a snapshot or a seed
    #[arg(value_parser = Subject::from_str, value_name = "TRACE|SEED")]
    left: Subject,
    /// The trace, snapshot or seed to compare it with
    #[arg(value_parser = Subject::from_str, value_name = "TRACE|SEED")]
    right: Subject,
    #[command(flatten)]
    selection: Selection,
    /// Run each in its own process, to detect nondeterminism that shows only between processes
    #[arg(long)]
    apart: bool,
    #[command(flatten)]
    file: ResultFile,
}

impl Diff {
    pub(super) fn run(&self, console: &Console) -> CommandResult {
        if self.apart {
            console.require_text("--apart")?;
        }

        Files::default()
            .reads(self.left.file())
            .reads(self.right.file())
            .writes("--output", &self.file.output)
            .check()?;
        self.selection.warn_if_unused(&[&self.left, &self.right], console);
        // Load both runs here even with `--apart`, so that an unreadable input is reported with its cause.
        let (left, _) = self.selection.open_session(&self.left, console)?;
        let (right, _) = self.selection.open_session(&self.right, console)?;
        if self.apart {
            return self.run_in_separate_processes(left.events().max(right.events()), console);
        }
        // Runs are compared event by event, so both must start at the same one.
        let divergence =
            if left.events() == right.events() { bisect(left, right) } else { bisect(rewind(left)?, rewind(right)?) };
        let text = match (console.format, &divergence) {
            (Format::Text, None) => "OK  the two runs are identical\n".to_string(),
            (Format::Text, Some(divergence)) => divergence.to_string(),
            (Format::Json | Format::Jsonl, divergence) => format!("{}\n", divergence_json(divergence.as_ref())),
        };
        console.print(&self.file, &console.color_verdict(&text))?;
        Ok(if divergence.is_some() { Exit::Violation } else { Exit::Ok })
    }

    fn run_in_separate_processes(&self, start: u64, console: &Console) -> CommandResult {
        let subjects = [&self.left, &self.right].map(ToString::to_string);
        let divergence =
            find_divergence_across_processes([&subjects[0], &subjects[1]], &self.selection.arguments(), start)
                .or_exit(Exit::Io)?;
        console.print(
            &self.file,
            &divergence.clone().unwrap_or_else(|| console.color_verdict("OK  the two runs are identical") + "\n"),
        )?;
        Ok(match divergence {
            None => Exit::Ok,
            // The same input produced two different runs.
            Some(_) if self.left == self.right => Exit::Diverged,
            Some(_) => Exit::Violation,
        })
    }
}

/// Returns the same run at its first event.
fn rewind(session: Session) -> Result<Session, Failure> {
    if session.is_edited() {
        return Err(Failure::usage("a snapshot of a branch can be compared only with a snapshot at the same event"));
    }
    Session::new(session.plan()).map_err(Failure::usage)
}

fn divergence_json(divergence: Option<&Divergence>) -> Value {
    let show = |moment: &Option<quorate_sim::EventInfo>| moment.as_ref().map(|moment| moment.to_string());
    let divergence = divergence.map(|divergence| {
        let node = |(node, fields): &(quorate_core::types::id::NodeId, Vec<quorate_sim::Difference>)| {
            let fields: Vec<Value> = (fields.iter())
                .map(|field| json!({"path": field.path, "left": field.left, "right": field.right}))
                .collect();
            json!({"node": node.to_string(), "fields": fields})
        };
        json!({
            "step": divergence.step, "left": show(&divergence.left), "right": show(&divergence.right),
            "nodes": divergence.nodes.iter().map(node).collect::<Vec<_>>(),
        })
    });
    json!({"schema": "quorate.diff/1", "parting": divergence})
}
