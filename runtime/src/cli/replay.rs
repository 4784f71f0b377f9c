//! `quorate replay TRACE|SEED`: reruns a simulation and prints its verdict and digest.
//!
//! The exit code is 0 if all properties hold and 1 if one is violated. If the trace was recorded by a build of the same
//! sources, the digests must also match; a mismatch is reported as nondeterminism (exit code 5). A node recording is
//! replayed step by step, and the first step with different effects is reported.
//!
//! A run can be stopped at an event, a time or a condition, stepped through in both directions (`--interactive`), and
//! saved as a snapshot from which another process can continue. A different build first reruns the snapshot's plan.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::Args;
use quorate_sim::failure::{Circumstances, block};
use quorate_sim::{Condition, EVENTS_MAX, Halt, Journey, Moment, Report, Session, VerdictWord};
use quorate_traces::PlanTrace;
use serde_json::json;

use super::console::{Console, Format, ResultFile, finish};
use super::debugger::{Place, interact, save, walk_to, whereabouts};
use super::events::{About, Wanted};
use super::exit::{Ended, Exit, Failure};
use super::files::{Files, STDIN};
use super::sim::select::{Selection, Subject};
use super::{panics, recording, version};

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
    until: Option<Place>,
    /// Stop after the first matching event, such as 'event=deliver & node=n2 & kind=Store'; other terms: message=, op=,
    /// fault=, mark=
    #[arg(long = "break", value_name = "EXPR")]
    stop: Vec<String>,
    /// Read debugger commands from stdin: step, back, until, break, go, show, save, quit
    #[arg(long)]
    interactive: bool,
    /// Save a snapshot where the run stops; `quorate replay FILE` continues from it
    #[arg(long, value_name = "FILE.snap")]
    save_snapshot: Option<PathBuf>,
    #[command(flatten)]
    file: ResultFile,
}

impl Replay {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        panics::quiet();
        let inputs = Files::default().reads(self.subject.file()).reads(self.interactive.then_some(STDIN));
        inputs.clone().writes("--output", &self.file.output).writes("--save-snapshot", &self.save_snapshot).check()?;
        if let Subject::File(file) = &self.subject
            && recording::is_recording(file)
        {
            return self.node(file, console);
        }
        let stops: Result<Vec<Condition>, String> = self.stop.iter().map(|words| words.parse()).collect();
        let stops = stops.map_err(Failure::usage)?;
        let (session, trace) = self.selection.begin(&self.subject, console)?;
        if self.interactive {
            let mut journey = Journey::new(session);
            if let Some(place) = self.until {
                walk_to(&mut journey, place);
            }
            return interact(journey, self.stop.iter().cloned().zip(stops).collect(), inputs);
        }
        // With `--format json` the verdict must be the only document, so no events are printed.
        let start = (console.verbose > 0 && console.format != Format::Json).then(|| session.clone());
        let (session, halt) = self.walk(session, &stops);
        let mut out = console.result(&self.file)?;
        if let Some(start) = start {
            Wanted::default().tell(start, session.events(), About::default(), console, &mut *out)?;
        }
        if let Some(file) = &self.save_snapshot {
            let bytes = save(&session, file)?;
            console.note(format!("{}: {bytes} bytes after event {}", file.display(), session.events()));
        }
        let early = session.next_moment().is_some();
        let place = if early { whereabouts(&session) } else { String::new() };
        let plan = session.plan().clone();
        let report = session.report();
        let parted = trace.as_ref().and_then(|trace| parted(trace, &report, early));
        let text = match console.format {
            Format::Text => {
                // The failure block suggests commands that take a trace, not a snapshot.
                let trace_file = match (&self.subject, &trace) {
                    (Subject::File(file), Some(_)) => file.display().to_string(),
                    (Subject::File(_) | Subject::Seed(_), _) => String::new(),
                };
                let about = Circumstances { commit: version::commit_state(), trace_file, ..Circumstances::default() };
                let stop = match &halt {
                    Some(moment) => format!("stop {moment}\n"),
                    None => String::new(),
                };
                let text = text(&report, parted.as_deref(), &block(&plan, &report, &about), trace.as_ref(), early);
                format!("{stop}{text}{place}")
            }
            Format::Json | Format::Jsonl => {
                let first = report.first();
                let object = json!({
                    "schema": "quorate.replay/1", "seed": format!("{:#x}", report.seed), "verdict": report.verdict,
                    "property": first.map(|violation| violation.property.name()),
                    "key": first.and_then(|violation| violation.key.as_deref()),
                    "words": first.map(|violation| violation.words.as_str()),
                    "events": report.events, "sim_time_us": report.sim_time,
                    "digest": format!("q:{:016x}", report.digest), "parted": parted,
                    "stopped_at": halt.map(|moment| moment.to_string()),
                });
                format!("{object}\n")
            }
        };
        finish(out.write_all(text.as_bytes()).and_then(|()| out.flush()))?;
        Ok(match report.verdict {
            _ if parted.is_some() => Exit::Diverged,
            VerdictWord::Violation => Exit::Violation,
            // A run that was stopped early on request is not expected to reach a verdict.
            VerdictWord::Unknown if early => Exit::Ok,
            VerdictWord::Unknown => Exit::Unknown,
            VerdictWord::Ok => Exit::Ok,
        })
    }

    /// Runs until `--until` or a break condition. Also returns the event that matched a condition, if any.
    fn walk(&self, mut session: Session, stops: &[Condition]) -> (Session, Option<Moment>) {
        if stops.is_empty()
            && let None | Some(Place::Step(_)) = self.until
        {
            let step = if let Some(Place::Step(step)) = self.until { step } else { EVENTS_MAX };
            session.walk_to(step.min(EVENTS_MAX));
            return (session, None);
        }
        let mut journey = Journey::new(session);
        let last = match self.until {
            None => EVENTS_MAX,
            Some(Place::Step(step)) => step.min(EVENTS_MAX),
            Some(place @ Place::Time(_)) => {
                let (from, mut scout) = (journey.session().events(), journey.clone());
                walk_to(&mut scout, place);
                scout.session().events().max(from)
            }
        };
        let halt = journey.go_until(stops, last);
        let moment = if let Halt::Condition(moment) = halt { Some(moment) } else { None };
        (journey.into_session(), moment)
    }
    fn node(&self, file: &Path, console: &Console) -> Ended {
        let trace = recording::load(file)?;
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
                (text, Exit::Diverged)
            }
        };
        console.print(&self.file, &console.verdict(&text))?;
        Ok(exit)
    }
}

fn text(report: &Report, parted: Option<&str>, block: &str, trace: Option<&PlanTrace>, early: bool) -> String {
    let mut text = block.to_string();
    let mut line = |words: String| writeln!(text, "{words}").expect("writing to a String cannot fail");
    if let Some(parted) = parted {
        line(format!("NONDETERMINISTIC  {parted}"));
    }
    if let Some(trace) = trace
        && trace.core != version::core()
    {
        line(format!(
            "recorded by a different build (core {}, this build {}): digests are not compared",
            trace.core,
            version::core()
        ));
    }
    let verdict = match report.verdict {
        VerdictWord::Ok => "ok",
        VerdictWord::Violation => "violation",
        VerdictWord::Unknown if early => "not checked: the run was stopped early",
        VerdictWord::Unknown => "unknown",
    };
    let directives = trace.map_or(String::new(), |trace| match trace.plan.directives.len() {
        0 => String::new(),
        count => format!(", {} of {count} directives matched", report.directives_matched),
    });
    line(format!(
        "seed {:#x}: {verdict}, {} events, {} s of virtual time, digest q:{:016x}{directives}",
        report.seed,
        report.events,
        report.sim_time as f64 / 1e6,
        report.digest,
    ));
    text
}

/// Describes where a run diverges from its recording. Returns `None` if it does not, or if the trace was recorded by a
/// build of different sources.
pub(crate) fn parted(trace: &PlanTrace, report: &Report, early: bool) -> Option<String> {
    if trace.core.is_empty() || trace.core != version::core() {
        return None;
    }
    let now = report.checkpoints.iter();
    for recorded in trace.checkpoints.iter().filter(|recorded| recorded.step <= report.events) {
        let same = now.clone().find(|now| now.step == recorded.step).is_some_and(|now| now.digest == recorded.digest);
        if !same {
            return Some(format!("this run diverged from the recording at or before event {}", recorded.step));
        }
    }
    let end = trace.end.filter(|_| !early)?;
    let same = end.end == report.events && end.digest == report.digest;
    (!same).then(|| {
        format!(
            "this run ends after {} events with q:{:016x}, but the recording ends after {} with q:{:016x}",
            report.events, report.digest, end.end, end.digest
        )
    })
}
