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
use quorate_sim::generate::Scenario;
use quorate_sim::{Change, EVENTS_MAX, Journey, Met, Report, Session};
use serde_json::{Value, json};

use super::select::{self, Faults, Selection, Setting, Subject};
use crate::cli::console::{Console, Format, ResultFile};
use crate::cli::debugger::{Place, walk_to};
use crate::cli::exit::{Ended, Exit, Failure};
use crate::cli::files::Files;
use crate::cli::{panics, units};

/// The seeds used if neither `--seeds` nor a change is given.
const SEEDS: Range<u64> = 0..16;
/// Default duration of a crash, pause, partition or delay, in microseconds.
const LENGTH: u64 = 100_000;

/// Continue a run from a given point with other seeds, or with a change applied
#[derive(Args, Debug)]
pub(crate) struct Branch {
    /// A trace, snapshot or seed, and the event or time to branch at: run.trace.jsonl@812, 0x1b2c@1.5s
    #[arg(value_parser = Point::from_str, value_name = "TRACE@STEP")]
    point: Point,
    /// Scenario to generate from a seed; see `quorate sim list`
    #[arg(long, default_value = "default", value_parser = select::scenario, value_name = "NAME")]
    scenario: Scenario,
    /// Kinds of faults that may be generated from a seed
    #[arg(long, default_value = "all", value_parser = Faults::from_str, value_name = "LIST")]
    faults: Faults,
    /// Continue once with each of these seeds (default: 16 seeds, unless --set applies a change)
    #[arg(long, value_parser = select::seeds, value_name = "A..B")]
    seeds: Option<Range<u64>>,
    /// Apply a change: 'drop n4>n3/Store#7', 'delay n4>n3/Store#7 50ms', 'crash n2', 'pause n2 1s', 'cut n2 1s', heal.
    /// For a seed, also override a generated setting: nodes=5, ops=200
    #[arg(long, value_parser = Set::from_str, value_name = "CHANGE")]
    set: Vec<Set>,
    #[command(flatten)]
    file: ResultFile,
}

/// A value of `--set`.
#[derive(Clone, Debug)]
enum Set {
    Setting(Setting),
    Change(Change),
}

impl FromStr for Set {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        match text.contains('=') {
            true => text.parse().map(Set::Setting),
            false => change(text).map(Set::Change),
        }
    }
}

/// The run and the position to branch at.
#[derive(Clone, Debug)]
struct Point {
    subject: Subject,
    place: Place,
}

impl FromStr for Point {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (subject, place) =
            text.rsplit_once('@').ok_or_else(|| format!("'{text}' has no position; expected TRACE@STEP"))?;
        Ok(Point { subject: subject.parse()?, place: place.parse()? })
    }
}

/// Parses a change given with `--set`.
fn change(text: &str) -> Result<Change, String> {
    const WRONG: &str =
        "expected 'drop MESSAGE', 'delay MESSAGE 50ms', 'crash n2', 'pause n2 1s', 'cut n2 1s' or 'heal'";
    let words: Vec<&str> = text.split_whitespace().collect();
    let node = |word: &str| {
        let number = word.strip_prefix('n').and_then(|digits| digits.parse().ok()).filter(|number| *number > 0);
        number.map(NodeId).ok_or_else(|| format!("'{word}' is not a node name; expected n1, n2, ..."))
    };
    let length = |word: Option<&&str>| match word {
        Some(word) => units::duration(word).map(|time| time.as_micros() as u64),
        None => Ok(LENGTH),
    };
    match (words.first().copied(), words.get(1).copied(), words.len()) {
        (Some("drop"), Some(message), 2) => Ok(Change::Drop(message.parse::<quorate_traces::MessageName>()?)),
        (Some("delay"), Some(message), 2 | 3) => {
            Ok(Change::Delay(message.parse::<quorate_traces::MessageName>()?, length(words.get(2))?))
        }
        (Some("crash"), Some(named), 2 | 3) => Ok(Change::Crash(node(named)?, length(words.get(2))?)),
        (Some("pause"), Some(named), 2 | 3) => Ok(Change::Pause(node(named)?, length(words.get(2))?)),
        (Some("cut"), Some(named), 2 | 3) => Ok(Change::Cut(node(named)?, length(words.get(2))?)),
        (Some("heal"), None, 1) => Ok(Change::Heal),
        _ => Err(format!("'{text}' is not a valid change; {WRONG}")),
    }
}

/// One continuation: how it differs from the original, and its result.
struct Future {
    words: String,
    report: Report,
}

impl Branch {
    pub(super) fn run(&self, console: &Console) -> Ended {
        panics::quiet();
        Files::default().reads(self.point.subject.file()).writes("--output", &self.file.output).check()?;
        let (mut settings, mut changes) = (Vec::new(), Vec::new());
        for set in &self.set {
            match set {
                Set::Setting(setting) => settings.push(*setting),
                Set::Change(change) => changes.push(change.clone()),
            }
        }
        let selection = Selection { scenario: self.scenario, faults: self.faults.clone(), set: settings };
        let (session, _) = selection.begin(&self.point.subject, console)?;
        let mut journey = Journey::new(session);
        walk_to(&mut journey, self.point.place);
        let here = journey.into_session();
        if here.next_moment().is_none() {
            let error = anyhow::anyhow!(
                "the run ends after {} events, so there is nothing to branch from at that point",
                here.events()
            );
            return Err(Failure { exit: Exit::NothingRun, error });
        }
        let nodes = here.nodes();
        for change in &changes {
            if let Change::Crash(node, _) | Change::Pause(node, _) | Change::Cut(node, _) = change
                && node.0 > nodes
            {
                return Err(Failure::usage(format!("no such node: this cluster has nodes n1 to n{nodes}")));
            }
        }
        let futures = self.futures(&here, &changes)?;
        let text = match console.format {
            Format::Text => text(&here, &futures, console),
            Format::Json | Format::Jsonl => format!("{}\n", object(&here, &futures)),
        };
        console.print(&self.file, &text)?;
        // The first continuation is the unchanged run.
        let fails = futures.iter().skip(1).any(|future| future.report.first().is_some());
        Ok(if fails { Exit::Violation } else { Exit::Ok })
    }

    /// Runs the unchanged continuation, followed by the alternatives.
    ///
    /// # Errors
    /// Fails if a change names a message that occurs in no continuation. The change would have no effect, so the
    /// verdict would be meaningless.
    fn futures(&self, here: &Session, changes: &[Change]) -> Result<Vec<Future>, Failure> {
        let named = changes.iter().filter_map(|change| match change {
            Change::Drop(message) | Change::Delay(message, _) => Some(message),
            Change::Crash(..) | Change::Pause(..) | Change::Cut(..) | Change::Heal => None,
        });
        let mut unsent: Vec<_> = named.collect();
        let mut end = |mut session: Session| {
            session.walk_to(EVENTS_MAX);
            unsent.retain(|message| !session.has_sent(message));
            session.report()
        };
        let mut changed = here.clone();
        let mut words = Vec::new();
        for change in changes {
            let met = match (changed.change(change), change) {
                (Met::Now, _) => "",
                (Met::OnItsWay, _) => " (in flight)",
                (Met::Ahead, Change::Drop(message) | Change::Delay(message, _)) if here.has_sent(message) => {
                    return Err(nothing(format!("{message} was already delivered or lost by event {}", here.events())));
                }
                (Met::Ahead, _) => " (when it is sent)",
            };
            words.push(format!("{}{met}", show(change)));
        }
        let words = words.join(", ");
        let mut futures = vec![Future { words: "unchanged".to_string(), report: end(here.clone()) }];
        let seeds = self.seeds.clone().unwrap_or(if words.is_empty() { SEEDS } else { 0..0 });
        if self.seeds.is_none() && !words.is_empty() {
            futures.push(Future { words: words.clone(), report: end(changed.clone()) });
        }
        for seed in seeds {
            let mut branch = changed.clone();
            branch.reseed(seed);
            let words = if words.is_empty() { String::new() } else { format!(", {words}") };
            futures.push(Future { words: format!("seed {seed:#x}{words}"), report: end(branch) });
        }
        match unsent.first() {
            None => Ok(futures),
            Some(message) => Err(nothing(format!("{message} is never sent after this point"))),
        }
    }
}

fn nothing(why: String) -> Failure {
    Failure { exit: Exit::NothingRun, error: anyhow::anyhow!("{why}, so the change would have no effect") }
}

fn show(change: &Change) -> String {
    match change {
        Change::Drop(message) => format!("drop {message}"),
        Change::Delay(message, by) => format!("delay {message} {by}us"),
        Change::Crash(node, length) => format!("crash {node} {length}us"),
        Change::Pause(node, length) => format!("pause {node} {length}us"),
        Change::Cut(node, length) => format!("cut {node} {length}us"),
        Change::Heal => "heal".to_string(),
    }
}

/// Counts the alternative continuations that violated each property.
fn broken(futures: &[Future]) -> BTreeMap<&'static str, usize> {
    let mut broken = BTreeMap::new();
    for violation in futures.iter().skip(1).filter_map(|future| future.report.first()) {
        *broken.entry(violation.property.name()).or_default() += 1;
    }
    broken
}

fn text(here: &Session, futures: &[Future], console: &Console) -> String {
    let mut text = String::new();
    let mut line = |words: String| writeln!(text, "{words}").expect("writing to a String cannot fail");
    let now = here.now();
    line(format!("from event {} at {}.{:06}s", here.events(), now / 1_000_000, now % 1_000_000));
    if let Some(next) = here.next_moment() {
        line(format!("next {next}"));
    }
    // List identical runs only once.
    let mut told: Vec<(&Report, &str, usize)> = Vec::new();
    for Future { words, report } in futures {
        match told.iter_mut().find(|(known, ..)| (known.digest, known.events) == (report.digest, report.events)) {
            Some((.., more)) => *more += 1,
            None => told.push((report, words, 0)),
        }
    }
    let name = |words: &str, more: usize| match more {
        0 => words.to_owned(),
        more => format!("{words}, and {more} more identical"),
    };
    let told: Vec<_> = told.into_iter().map(|(report, words, more)| (report, name(words, more))).collect();
    let widest = told.iter().map(|(_, words)| words.chars().count()).max().unwrap_or(0);
    for (report, words) in told {
        let verdict = match report.first() {
            Some(violation) => format!("{} violated: {}", violation.property.name(), violation.words),
            None => "ok".to_string(),
        };
        line(format!("  {words:widest$}  {:>6} events  q:{:016x}  {verdict}", report.events, report.digest));
    }
    let (all, broken) = (futures.len() - 1, broken(futures));
    let count: usize = broken.values().sum();
    let kinds: Vec<String> = broken.iter().map(|(property, count)| format!("{property} {count}")).collect();
    let last = match count {
        0 => format!("OK  none of {all} branches failed"),
        _ => format!("FAIL  {count} of {all} branches failed: {}", kinds.join(", ")),
    };
    line(console.verdict(&last));
    text
}

fn object(here: &Session, futures: &[Future]) -> Value {
    let future = |Future { words, report }: &Future| {
        json!({
            "change": words, "verdict": report.verdict, "events": report.events,
            "property": report.first().map(|violation| violation.property.name()),
            "digest": format!("q:{:016x}", report.digest),
        })
    };
    json!({
        "schema": "quorate.branch/1", "step": here.events(), "at": here.now(), "broken": broken(futures),
        "futures": futures.iter().map(future).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_and_points_read_as_people_write_them() {
        for (text, written) in [
            ("drop n4>n3/Store#7", "drop n4>n3/Store#7"),
            ("delay n4>n3/Store#7 50ms", "delay n4>n3/Store#7 50000us"),
            ("crash n2", "crash n2 100000us"),
            ("pause n1 1s", "pause n1 1000000us"),
            ("heal", "heal"),
        ] {
            assert_eq!(change(text).map(|change| show(&change)), Ok(written.to_string()));
        }
        for text in ["", "drop", "drop m1044", "crash 2", "crash n0", "pause n1 soon", "heal n1", "crash n1 1s 1s"] {
            assert!(change(text).is_err(), "{text}");
        }
        assert_eq!("a@b.trace.jsonl@12".parse::<Point>().map(|point| point.place), Ok(Place::Step(12)));
        assert!("7".parse::<Point>().is_err());
    }
}
