//! `quorate replay TRACE|SEED`: reruns a simulation and prints its verdict and digest.
//!
//! The exit code is 0 if all properties hold, 1 if one is violated, and 3 without a verdict. If the trace was recorded
//! by a build of the same sources, the digests must also match; a mismatch is reported as nondeterminism (exit code 5).
//! A node recording is replayed step by step, and the first step with different effects is reported.
//!
//! A run can be stopped at an event, a time or a condition, stepped through in both directions (`--interactive`), and
//! saved as a snapshot from which another process can continue. A different build first reruns the snapshot's plan.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::Args;
use quorate_sim::failure::{FailureContext, format_failure};
use quorate_sim::{Condition, EVENTS_MAX, EventInfo, Halt, Report, Session, TimeTravel, VerdictWord};
use quorate_traces::PlanTrace;
use serde_json::json;

use super::UNDECIDED;
use super::debugger::{RunPosition, check_nodes, describe_position, run_debugger, save, seek_to};
use super::events::{EventFilter, EventScope};
use super::recording;
use super::run_file::RunFile;
use super::sim::select::{Selection, Subject};
use super::snapshot;
use crate::shared::console::{Console, Format, ResultFile, ignore_broken_pipe};
use crate::shared::escape::{escape, escape_json, escape_lines};
use crate::shared::exit::{CommandResult, Exit, Failure};
use crate::shared::files::{Files, STDIN};
use crate::shared::version;

/// Replay a trace, a snapshot or a seed, to the end or step by step
#[derive(Args, Debug)]
pub(crate) struct Replay {
    /// A plan trace, a node recording, a snapshot (.snap), or a seed
    #[arg(value_parser = Subject::from_str, value_name = "TRACE|SEED")]
    subject: Subject,
    #[command(flatten)]
    selection: Selection,
    /// Stop after this number of events, or at a virtual time such as 1.5s
    #[arg(long, value_name = "STEP|TIME")]
    until: Option<RunPosition>,
    /// Stop after the first matching event, such as 'event=deliver & node=n2 & kind=Store'; other terms: message=, op=,
    /// fault=, mark=
    #[arg(long = "break", value_name = "EXPR")]
    stop: Vec<String>,
    /// Read debugger commands from stdin: step, back, until, break, go, show, save, quit
    #[arg(long, conflicts_with_all = ["save_snapshot", "output"])]
    interactive: bool,
    /// Save a snapshot where the run stops; `quorate replay FILE` continues from it
    #[arg(long, value_name = "FILE.snap")]
    save_snapshot: Option<PathBuf>,
    /// Write the client operations so far to FILE, for `quorate check`; omits keys with siblings, TTLs or transactions
    #[arg(long, conflicts_with = "interactive", value_name = "FILE")]
    history: Option<PathBuf>,
    #[command(flatten)]
    file: ResultFile,
}

impl Replay {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        if self.interactive {
            console.require_text("--interactive")?;
        }

        let inputs = Files::default().reads(self.subject.file()).reads(self.interactive.then_some(STDIN));
        let inputs = inputs.reads(self.selection.config_file());
        let files = inputs.clone().writes("--output", &self.file.output).writes("--history", &self.history);
        files.writes("--save-snapshot", &self.save_snapshot).check()?;
        let stops: Result<Vec<Condition>, String> = self.stop.iter().map(|expression| expression.parse()).collect();
        let stops = stops.map_err(Failure::usage)?;
        let (session, trace) = match &self.subject {
            Subject::Seed(_) => self.selection.open_session(&self.subject, console)?,
            Subject::File(file) => match RunFile::open(file, console)? {
                RunFile::Recording(text) => return self.replay_node(file, &text, console),
                run @ (RunFile::Trace(_) | RunFile::Snapshot(_)) => run.into_session(file)?,
            },
        };
        self.check_flags(&session, &stops, console)?;
        if self.interactive {
            let mut time_travel = TimeTravel::new(session);
            if let Some(position) = self.until {
                seek_to(&mut time_travel, position);
            }
            return run_debugger(time_travel, self.stop.iter().cloned().zip(stops).collect(), inputs);
        }
        // With `--format json` the verdict must be the only document, so no events are printed.
        let start = (console.verbose > 0 && console.format != Format::Json).then(|| session.clone());
        let (session, halt) = self.advance(session, &stops);
        if halt.is_none() {
            self.warn_about_missed_stops(&session, console);
        }
        let mut out = console.result_writer(&self.file)?;
        if let Some(start) = start {
            EventFilter::default().print_events(start, session.events(), EventScope::default(), console, &mut *out)?;
        }
        if let Some(file) = &self.save_snapshot {
            let bytes = save(&session, file)?;
            console.note(format!("{}: {bytes} bytes after event {}", file.display(), session.events()));
        }
        let stopped_early = session.next_event().is_some();
        let position = if stopped_early { describe_position(&session) } else { String::new() };
        let plan = session.plan().clone();
        let report = session.report();
        if let Some(file) = &self.history {
            crate::lab::sim::history::write(file, &plan, &report, console)?;
        }
        let divergence = trace.as_ref().and_then(|trace| find_divergence(trace, &report, stopped_early));
        let text = match console.format {
            Format::Text => {
                let trace_file = self.subject.file().map_or_default(|file| file.display().to_string());
                let failure_context =
                    FailureContext { commit: version::commit_state(), trace_file, ..FailureContext::default() };
                let stop = match &halt {
                    Some(moment) => format!("stop {moment}\n"),
                    None => String::new(),
                };
                let text = text(
                    &report,
                    divergence.as_deref(),
                    &format_failure(&plan, &report, &failure_context),
                    trace.as_ref(),
                    stopped_early,
                );
                format!("{stop}{text}{position}")
            }
            Format::Json | Format::Jsonl => {
                let first = report.first();
                let object = json!({
                    "schema": "quorate.replay/1", "seed": format!("{:#x}", report.seed), "verdict": report.verdict,
                    "scenario": report.scenario, "property": first.map(|violation| violation.property.name()),
                    "key": first.and_then(|violation| violation.key.as_deref()),
                    "words": first.map(|violation| violation.words.as_str()),
                    "events": report.events, "sim_time_us": report.sim_time,
                    "digest": format!("q:{:016x}", report.digest), "parted": divergence,
                    "stopped_at": halt.map(|moment| moment.to_string()),
                    "recorded_violation": trace.as_ref().and_then(recorded_violation),
                });
                escape_json(&format!("{object}\n"))
            }
        };
        ignore_broken_pipe(out.write_all(text.as_bytes()).and_then(|()| out.flush()))?;
        Ok(match report.verdict {
            _ if divergence.is_some() => Exit::Diverged,
            VerdictWord::Violation => Exit::Violation,
            // A run that was stopped early on request is not expected to reach a verdict.
            VerdictWord::Unknown if stopped_early => Exit::Ok,
            VerdictWord::Unknown => Exit::Unknown,
            VerdictWord::Ok => Exit::Ok,
        })
    }

    /// Refuses or warns about flags that mean nothing for this run.
    fn check_flags(&self, session: &Session, stops: &[Condition], console: &Console) -> Result<(), Failure> {
        if self.subject.file().is_some() && (!self.selection.set.is_empty() || self.selection.faults.argument != "all")
        {
            return Err(Failure::usage("--set and --faults apply only to a seed: a file already contains its plan"));
        }
        if let Some(exemption) = self.selection.strict.first().filter(|_| self.subject.file().is_some()) {
            let line = json!({ "strict": exemption });
            return Err(Failure::usage(format!("--strict applies only to a seed; add the line {line} to a trace")));
        }
        self.selection.warn_if_unused(&[&self.subject], console);
        check_nodes(session.plan(), stops.iter().flat_map(Condition::nodes))
            .map_err(|problem| Failure::usage(format!("--break: {problem}")))?;
        if let Some(position) = self.until {
            snapshot::warn_if_before(position, session, console);
        }
        Ok(())
    }

    /// Warns about the stops that a run did not reach, given that no breakpoint matched.
    fn warn_about_missed_stops(&self, session: &Session, console: &Console) {
        if !self.stop.is_empty() {
            console.print_diagnostic("warning", "--break had no effect: no event matched");
        }
        if session.next_event().is_none() && self.until.is_some_and(|until| until.is_after(session)) {
            console.print_diagnostic("warning", "--until had no effect: the run ended earlier");
        }
    }

    /// Runs until `--until` or a break condition. Also returns the event that matched a condition, if any.
    fn advance(&self, mut session: Session, stops: &[Condition]) -> (Session, Option<EventInfo>) {
        if stops.is_empty()
            && let None | Some(RunPosition::Step(_)) = self.until
        {
            let step = if let Some(RunPosition::Step(step)) = self.until { step } else { EVENTS_MAX };
            session.run_to_event(step.min(EVENTS_MAX));
            return (session, None);
        }
        let mut time_travel = TimeTravel::new(session);
        let last = match self.until {
            None => EVENTS_MAX,
            Some(RunPosition::Step(step)) => step.min(EVENTS_MAX),
            Some(position @ RunPosition::Time(_)) => {
                let (from, mut probe) = (time_travel.session().events(), time_travel.clone());
                seek_to(&mut probe, position);
                probe.session().events().max(from)
            }
        };
        let halt = time_travel.go_until(stops, last);
        let moment = if let Halt::Condition(moment) = halt { Some(moment) } else { None };
        (time_travel.into_session(), moment)
    }

    fn replay_node(&self, file: &Path, content: &str, console: &Console) -> CommandResult {
        self.selection.warn_if_unused(&[&self.subject], console);
        let flags = [
            ("--until", self.until.is_some()),
            ("--break", !self.stop.is_empty()),
            ("--interactive", self.interactive),
            ("--save-snapshot", self.save_snapshot.is_some()),
            ("--history", self.history.is_some()),
            ("--format", console.format != Format::Text),
        ];
        for (flag, _) in flags.into_iter().filter(|(_, is_given)| *is_given) {
            console.print_diagnostic("warning", format!("{flag} has no effect on the replay of a node recording"));
        }
        let trace = recording::parse(file, content)?;
        let steps = trace.steps.len();
        let (text, exit) = match trace.replay() {
            Ok(_) => (format!("OK  {steps} steps, all identical to the recording\n"), Exit::Ok),
            Err(divergence) => {
                let at = divergence.step;
                let step = &trace.steps[at];
                let text = format!(
                    "FAIL  step {at} of {steps} differs from the recording\n  \
                     input     {:?}\n  \
                     recorded  {:?}\n  \
                     replayed  {:?}\n",
                    step.input, divergence.recorded, divergence.replayed
                );
                (escape_lines(&text), Exit::Diverged)
            }
        };
        console.print(&self.file, &console.color_verdict(&text))?;
        Ok(exit)
    }
}

fn text(
    report: &Report,
    divergence: Option<&str>,
    block: &str,
    trace: Option<&PlanTrace>,
    stopped_early: bool,
) -> String {
    let mut text = block.to_string();
    let mut line = |content: String| writeln!(text, "{content}").expect("writing to a String cannot fail");
    if let Some(divergence) = divergence {
        line(format!("NONDETERMINISTIC  {divergence}"));
    }
    if let Some(trace) = trace
        && trace.core != version::core()
    {
        line(format!(
            "recorded by a different build (core {}, this build {}): digests are not compared",
            escape(&trace.core),
            version::core()
        ));
    }
    if let Some(property) = trace.and_then(recorded_violation).filter(|_| report.verdict == VerdictWord::Ok) {
        line(format!("this trace violated {} when it was recorded, and now passes", escape(property)));
        line("that alone proves no fix: any change can shift a run past its bug, so also run fresh seeds".to_owned());
    }
    let verdict = match report.verdict {
        VerdictWord::Ok => "ok",
        VerdictWord::Violation => "violation",
        VerdictWord::Unknown if stopped_early => "not checked: the run was stopped early",
        VerdictWord::Unknown if report.audit.has_undecided_history() => UNDECIDED,
        VerdictWord::Unknown if trace.is_some_and(|it| it.plan.frontend.is_some()) => {
            "unknown: the nodes answer differently now, so run the test or the seed again"
        }
        VerdictWord::Unknown => "unknown",
    };
    let directives = trace.map_or_default(|trace| match trace.plan.directives.len() {
        0 => String::new(),
        count => format!(", {} of {count} directives matched", report.directives_matched),
    });
    // The report of a violation already names the scenario.
    let scenario = if block.is_empty() { format!(", scenario {}", escape(&report.scenario)) } else { String::new() };
    line(format!(
        "seed {:#x}: {verdict}, {} events, {} s of virtual time, digest q:{:016x}{directives}{scenario}",
        report.seed,
        report.events,
        report.sim_time as f64 / 1e6,
        report.digest,
    ));
    text
}

/// Returns the property that the run violated when it was recorded, if any.
fn recorded_violation(trace: &PlanTrace) -> Option<&str> {
    match trace.expect.verdict {
        VerdictWord::Violation => Some(trace.expect.property.as_deref().unwrap_or("a property")),
        VerdictWord::Ok | VerdictWord::Unknown => trace.origin.violated.as_deref(),
    }
}

/// Describes where a run diverges from its recording. Returns `None` if it does not, or if the trace was recorded by a
/// build of different sources.
pub(crate) fn find_divergence(trace: &PlanTrace, report: &Report, stopped_early: bool) -> Option<String> {
    if trace.core.is_empty() || trace.core != version::core() {
        return None;
    }
    let replayed = report.checkpoints.iter();
    for recorded in trace.checkpoints.iter().filter(|recorded| recorded.step <= report.events) {
        let is_same = replayed
            .clone()
            .find(|replayed| replayed.step == recorded.step)
            .is_some_and(|replayed| replayed.digest == recorded.digest);
        if !is_same {
            return Some(format!("this run diverged from the recording at or before event {}", recorded.step));
        }
    }
    let end = trace.end.filter(|_| !stopped_early)?;
    let is_same = end.end == report.events && end.digest == report.digest;
    (!is_same).then(|| {
        format!(
            "this run ends after {} events with q:{:016x}, but the recording ends after {} with q:{:016x}",
            report.events, report.digest, end.end, end.digest
        )
    })
}
