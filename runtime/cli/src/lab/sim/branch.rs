//! `quorate sim branch TRACE@STEP`: runs alternative continuations from one point of a run.
//!
//! `--seeds` continues the same prefix once per seed, with different random choices. `--set` applies a change at that
//! point, to see whether the run still fails.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;
use std::str::FromStr;

use clap::Args;
use quorate_core::types::id::NodeId;
use quorate_sim::{Change, ChangeOutcome, EVENTS_MAX, Report, Session, TimeTravel, VerdictWord};
use serde_json::{Value, json};

use super::select::{self, Faults, Selection, Setting, Subject};
use crate::lab::debugger::{RunPosition, check_nodes, seek_to};
use crate::lab::snapshot;
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::escape::escape;
use crate::shared::exit::{CommandResult, Exit, Failure};
use crate::shared::files::Files;
use crate::shared::units;

/// The seeds used if neither `--seeds` nor a change is given.
const DEFAULT_SEEDS: Range<u64> = 0..16;
/// Maximum number of continuations. Their reports are all kept in memory.
const BRANCHES_MAX: u64 = 1_000_000;
/// Default duration of a crash, pause, partition or delay, in microseconds.
const DEFAULT_DURATION_MICROS: u64 = 100_000;
/// Describes the continuation to which no change or seed is applied.
const UNCHANGED: &str = "unchanged";
/// Follows the description of a change to a message that has been sent but not yet delivered.
const IN_FLIGHT: &str = " (in flight)";

/// Continue a run from a given point with other seeds, or with a change applied
#[derive(Args, Debug)]
pub(crate) struct Branch {
    /// A trace, snapshot or seed, and the event or time to branch at: run.trace.jsonl@812, 0x1b2c@1.5s
    #[arg(value_parser = BranchPoint::from_str, value_name = "TRACE@STEP")]
    point: BranchPoint,
    /// Scenario to generate from a seed; see `quorate sim list`
    #[arg(long, default_value = "default", value_parser = select::scenario, value_name = "NAME")]
    scenario: select::ScenarioArgument,
    /// Kinds of faults that may be generated from a seed
    #[arg(long, default_value = "all", value_parser = Faults::from_str, value_name = "LIST")]
    faults: Faults,
    /// Continue once with each of these seeds (default: 16 seeds, unless --set applies a change)
    #[arg(long, value_parser = select::seeds, value_name = "A..B")]
    seeds: Option<Range<u64>>,
    /// Apply a change: 'drop n4>n3/Store#7', 'delay n4>n3/Store#7 50ms', 'crash n2', 'pause n2 1s', 'cut n2 1s', heal.
    /// For a seed, also override a generated setting: nodes=5, ops=200
    #[arg(long, value_parser = SetArgument::from_str, value_name = "CHANGE")]
    set: Vec<SetArgument>,
    #[command(flatten)]
    file: ResultFile,
}

/// A value of `--set`.
#[derive(Clone, Debug)]
enum SetArgument {
    Setting(Setting),
    Change(Change),
}

impl FromStr for SetArgument {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        match text.contains('=') {
            true => text.parse().map(SetArgument::Setting),
            false => change(text).map(SetArgument::Change),
        }
    }
}

/// The run and the position to branch at.
#[derive(Clone, Debug)]
struct BranchPoint {
    subject: Subject,
    /// `None` selects the event at which a snapshot was saved.
    position: Option<RunPosition>,
}

impl FromStr for BranchPoint {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if std::path::Path::new(text).is_file()
            && let subject @ Subject::File(_) = text.parse()?
        {
            return Ok(BranchPoint { subject, position: None });
        }
        let (subject, position) =
            text.rsplit_once('@').ok_or_else(|| format!("'{text}' has no position; expected TRACE@STEP"))?;
        Ok(BranchPoint { subject: subject.parse()?, position: Some(position.parse()?) })
    }
}

/// Parses a change given with `--set`.
fn change(text: &str) -> Result<Change, String> {
    const EXPECTED: &str =
        "expected 'drop MESSAGE', 'delay MESSAGE 50ms', 'crash n2', 'pause n2 1s', 'cut n2 1s' or 'heal'";
    let tokens: Vec<&str> = text.split_whitespace().collect();
    let node = |token: &str| {
        let number = token.strip_prefix('n').and_then(|digits| digits.parse().ok()).filter(|number| *number > 0);
        number.map(NodeId).ok_or_else(|| format!("'{token}' is not a node name; expected n1, n2, ..."))
    };
    let duration = |token: Option<&&str>| match token {
        Some(token) => units::duration(token).map(|duration| duration.as_micros() as u64),
        None => Ok(DEFAULT_DURATION_MICROS),
    };
    match (tokens.first().copied(), tokens.get(1).copied(), tokens.len()) {
        (Some("drop"), Some(message), 2) => Ok(Change::Drop(message.parse::<quorate_traces::MessageName>()?)),
        (Some("delay"), Some(message), 2 | 3) => {
            Ok(Change::Delay(message.parse::<quorate_traces::MessageName>()?, duration(tokens.get(2))?))
        }
        (Some("crash"), Some(name), 2 | 3) => Ok(Change::Crash(node(name)?, duration(tokens.get(2))?)),
        (Some("pause"), Some(name), 2 | 3) => Ok(Change::Pause(node(name)?, duration(tokens.get(2))?)),
        (Some("cut"), Some(name), 2 | 3) => Ok(Change::Cut(node(name)?, duration(tokens.get(2))?)),
        (Some("heal"), None, 1) => Ok(Change::Heal),
        _ => Err(format!("'{text}' is not a valid change; {EXPECTED}")),
    }
}

/// One continuation: how it differs from the original, and its result.
struct Continuation {
    description: String,
    report: Report,
}

impl Branch {
    pub(super) fn run(&self, console: &Console) -> CommandResult {
        Files::default().reads(self.point.subject.file()).writes("--output", &self.file.output).check()?;
        let (mut settings, mut changes) = (Vec::new(), Vec::new());
        for set in &self.set {
            match set {
                SetArgument::Setting(setting) => settings.push(*setting),
                SetArgument::Change(change) => changes.push(change.clone()),
            }
        }
        let selection = Selection {
            scenario: self.scenario,
            faults: self.faults.clone(),
            set: settings,
            own_cluster: None,
            strict: Vec::new(),
        };
        if self.seeds.as_ref().is_some_and(|seeds| seeds.end.saturating_sub(seeds.start) > BRANCHES_MAX) {
            return Err(Failure::usage(format!(
                "--seeds selects more than {BRANCHES_MAX} branches; use a smaller range"
            )));
        }
        if self.seeds.as_ref().is_some_and(Range::is_empty) {
            let error = anyhow::anyhow!("--seeds is an empty range, so no branch is run");
            return Err(Failure { exit: Exit::NothingRun, error });
        }
        selection.warn_if_unused(&[&self.point.subject], console);
        let (session, trace) = selection.open_session(&self.point.subject, console)?;
        let position = match (self.point.position, trace) {
            (Some(position), _) => position,
            (None, None) => RunPosition::Step(session.events()),
            (None, Some(_)) => return Err(Failure::usage("a trace has no position; expected TRACE@STEP")),
        };
        snapshot::warn_if_before(position, &session, console);
        let mut time_travel = TimeTravel::new(session);
        seek_to(&mut time_travel, position);
        let branch_point = time_travel.into_session();
        if branch_point.next_event().is_none() {
            let error = anyhow::anyhow!(
                "the run ends after {} events, so there is nothing to branch from at that point",
                branch_point.events()
            );
            return Err(Failure { exit: Exit::NothingRun, error });
        }
        for change in &changes {
            match change {
                Change::Crash(node, _) | Change::Pause(node, _) | Change::Cut(node, _) => {
                    check_nodes(branch_point.plan(), [*node]).map_err(Failure::usage)?;
                }
                Change::Drop(message) | Change::Delay(message, _) => {
                    check_nodes(branch_point.plan(), [message.from, message.to]).map_err(no_effect_error)?;
                }
                Change::Heal => {}
            }
        }
        let continuations = self.run_continuations(&branch_point, &changes)?;
        let text = match console.format {
            Format::Text => text(&branch_point, &continuations, console),
            Format::Json | Format::Jsonl => format!("{}\n", object(&branch_point, &continuations)),
        };
        console.print(&self.file, &text)?;
        Ok(match (count_violations(&continuations).len(), count_unknown(&continuations)) {
            (0, 0) => Exit::Ok,
            (0, _) => Exit::Unknown,
            _ => Exit::Violation,
        })
    }

    /// Runs the unchanged continuation, followed by the alternatives.
    ///
    /// # Errors
    /// Fails if a change names a message that occurs in no continuation. The change would have no effect, so the
    /// verdict would be meaningless.
    fn run_continuations(&self, branch_point: &Session, changes: &[Change]) -> Result<Vec<Continuation>, Failure> {
        let named_messages = changes.iter().filter_map(|change| match change {
            Change::Drop(message) | Change::Delay(message, _) => Some(message),
            Change::Crash(..) | Change::Pause(..) | Change::Cut(..) | Change::Heal => None,
        });
        let mut unsent: Vec<_> = named_messages.collect();
        let mut run_to_end = |mut session: Session| {
            session.run_to_event(EVENTS_MAX);
            unsent.retain(|message| !session.has_sent(message));
            session.report()
        };
        let mut changed = branch_point.clone();
        let mut description = Vec::new();
        for change in changes {
            let timing = match (changed.change(change), change) {
                (ChangeOutcome::Now, _) => "",
                (ChangeOutcome::OnItsWay, _) => IN_FLIGHT,
                (ChangeOutcome::Ahead, Change::Drop(message) | Change::Delay(message, _))
                    if branch_point.has_sent(message) =>
                {
                    return Err(no_effect_error(format!(
                        "{message} was already delivered or lost by event {}",
                        branch_point.events()
                    )));
                }
                (ChangeOutcome::Ahead, _) => " (when it is sent)",
            };
            description.push(format!("{}{timing}", format_change(change)));
        }
        let description = description.join(", ");
        let mut continuations =
            vec![Continuation { description: UNCHANGED.to_string(), report: run_to_end(branch_point.clone()) }];
        let seeds = self.seeds.clone().unwrap_or(if description.is_empty() { DEFAULT_SEEDS } else { 0..0 });
        if self.seeds.is_none() && !description.is_empty() {
            continuations.push(Continuation { description: description.clone(), report: run_to_end(changed.clone()) });
        }
        for seed in seeds {
            let mut branch = changed.clone();
            branch.reseed(seed);
            let description = if description.is_empty() { String::new() } else { format!(", {description}") };
            continuations
                .push(Continuation { description: format!("seed {seed:#x}{description}"), report: run_to_end(branch) });
        }
        match unsent.first() {
            None => Ok(continuations),
            Some(message) => Err(no_effect_error(format!("{message} is never sent after this point"))),
        }
    }
}

fn no_effect_error(reason: String) -> Failure {
    Failure { exit: Exit::NothingRun, error: anyhow::anyhow!("{reason}, so the change would have no effect") }
}

fn format_change(change: &Change) -> String {
    match change {
        Change::Drop(message) => format!("drop {message}"),
        Change::Delay(message, by) => format!("delay {message} {by}us"),
        Change::Crash(node, duration) => format!("crash {node} {duration}us"),
        Change::Pause(node, duration) => format!("pause {node} {duration}us"),
        Change::Cut(node, duration) => format!("cut {node} {duration}us"),
        Change::Heal => "heal".to_string(),
    }
}

/// Counts the alternative continuations that violated each property.
fn count_violations(continuations: &[Continuation]) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::new();
    for violation in continuations.iter().skip(1).filter_map(|continuation| continuation.report.first()) {
        *counts.entry(violation.property.name()).or_default() += 1;
    }
    counts
}

/// Counts the alternative continuations without a verdict. The first continuation is the unchanged run.
fn count_unknown(continuations: &[Continuation]) -> usize {
    continuations.iter().skip(1).filter(|continuation| continuation.report.verdict == VerdictWord::Unknown).count()
}

fn text(branch_point: &Session, continuations: &[Continuation], console: &Console) -> String {
    let mut text = String::new();
    let mut line = |description: String| writeln!(text, "{description}").expect("writing to a String cannot fail");
    let now = branch_point.now();
    line(format!("from event {} at {}.{:06}s", branch_point.events(), now / 1_000_000, now % 1_000_000));
    if let Some(next) = branch_point.next_event() {
        line(format!("next {next}"));
    }
    // List identical runs only once.
    let mut distinct: Vec<(&Report, &str, usize)> = Vec::new();
    for Continuation { description, report } in continuations {
        match distinct.iter_mut().find(|(known, ..)| (known.digest, known.events) == (report.digest, report.events)) {
            Some((.., duplicates)) => *duplicates += 1,
            None => distinct.push((report, description, 0)),
        }
    }
    let name = |description: &str, duplicates: usize| match duplicates {
        0 => description.to_owned(),
        duplicates => format!("{description}, and {duplicates} more identical"),
    };
    let distinct: Vec<_> =
        distinct.into_iter().map(|(report, description, duplicates)| (report, name(description, duplicates))).collect();
    let widest = distinct.iter().map(|(_, description)| description.chars().count()).max().unwrap_or(0);
    for (report, description) in distinct {
        let verdict = match report.first() {
            Some(violation) => format!("{} violated: {}", violation.property.name(), escape(&violation.words)),
            None if report.verdict == VerdictWord::Unknown => "unknown".to_string(),
            None => "ok".to_string(),
        };
        line(format!("  {description:widest$}  {:>6} events  q:{:016x}  {verdict}", report.events, report.digest));
    }
    let (all, counts) = (continuations.len() - 1, count_violations(continuations));
    let count: usize = counts.values().sum();
    let kinds: Vec<String> = counts.iter().map(|(property, count)| format!("{property} {count}")).collect();
    let last = match (count, count_unknown(continuations)) {
        (0, 0) => format!("OK  none of {all} branches failed"),
        (0, unknown) => format!("UNKNOWN  none of {all} branches failed, {unknown} without a verdict"),
        _ => format!("FAIL  {count} of {all} branches failed: {}", kinds.join(", ")),
    };
    line(console.color_verdict(&last));
    text
}

/// Returns a description as `quorate.branch/1` spells it. Programs compare these values.
fn json_description(description: &str) -> String {
    match description {
        UNCHANGED => "as it was".to_owned(),
        _ => description.replace(IN_FLIGHT, " (on its way)"),
    }
}

fn object(branch_point: &Session, continuations: &[Continuation]) -> Value {
    let continuation = |Continuation { description, report }: &Continuation| {
        json!({
            "change": json_description(description), "verdict": report.verdict, "events": report.events,
            "property": report.first().map(|violation| violation.property.name()),
            "digest": format!("q:{:016x}", report.digest),
        })
    };
    json!({
        "schema": "quorate.branch/1", "step": branch_point.events(), "at": branch_point.now(), "broken": count_violations(continuations),
        "futures": continuations.iter().map(continuation).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_the_released_descriptions() {
        assert_eq!(json_description(UNCHANGED), "as it was");
        assert_eq!(json_description(&format!("drop n4>n3/Store#7{IN_FLIGHT}")), "drop n4>n3/Store#7 (on its way)");
    }

    #[test]
    fn changes_and_branch_points_parse() {
        for (text, formatted) in [
            ("drop n4>n3/Store#7", "drop n4>n3/Store#7"),
            ("delay n4>n3/Store#7 50ms", "delay n4>n3/Store#7 50000us"),
            ("crash n2", "crash n2 100000us"),
            ("pause n1 1s", "pause n1 1000000us"),
            ("heal", "heal"),
        ] {
            assert_eq!(change(text).map(|change| format_change(&change)), Ok(formatted.to_string()));
        }
        for text in ["", "drop", "drop m1044", "crash 2", "crash n0", "pause n1 soon", "heal n1", "crash n1 1s 1s"] {
            assert!(change(text).is_err(), "{text}");
        }
        assert_eq!(
            "a@b.trace.jsonl@12".parse::<BranchPoint>().map(|point| point.position),
            Ok(Some(RunPosition::Step(12)))
        );
        assert!("7".parse::<BranchPoint>().is_err());
    }
}
