//! `quorate replay --interactive`: a time-travel debugger that reads one command per line from stdin.
//!
//! It works from a pipe as well as from a terminal: the prompt appears only on a terminal, results go to stdout and
//! errors to stderr. An empty line repeats the last command. Stepping back is cheap because earlier states are kept.

use std::io::{self, BufRead, IsTerminal, Write};
use std::path::Path;
use std::str::FromStr;

use quorate_core::types::id::NodeId;
use quorate_sim::{
    Condition, Difference, EVENTS_MAX, Halt, Plan, Report, Session, TimeTravel, VerdictWord, differences,
};

use super::UNDECIDED;
use crate::shared::console::{ignore_broken_pipe, print_stderr};
use crate::shared::escape::{escape, escape_lines};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit, error_message};
use crate::shared::files::{Files, check_local};
use crate::shared::units;
use crate::shared::version;

/// Maximum number of changed fields shown per node.
const CHANGES_MAX: usize = 40;

const HELP: &str = "step [N]         run the next event, or the next N\n\
     back [N]         go back one event, or N\n\
     until POSITION   go to an event such as 812, or to a virtual time such as 1.5s\n\
     break EXPR       stop after a matching event, such as: event=deliver & node=n2 & kind=Store\n                 \
     terms: event= node= message= kind= op= fault= mark=\n\
     breaks           list the breakpoints with their numbers\n\
     clear [N]        remove breakpoint N, or all breakpoints\n\
     go               run to the next breakpoint, or to the end\n\
     show             show the current position and the next event\n\
     show n2          show a summary of a node\n\
     show n2 all      show its full state\n\
     show key K       show each node's data for a key, and the messages in flight for it\n\
     changes          show what the last event changed in the nodes\n\
     show report      show the verdict so far\n\
     save FILE        save a snapshot; quorate replay FILE.snap continues from it\n\
     quit";

/// A position in a run: an event number or a virtual time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunPosition {
    Step(u64),
    /// Virtual time, in microseconds.
    Time(u64),
}

impl RunPosition {
    /// Returns whether the session has passed this position.
    pub(crate) fn is_before(self, session: &Session) -> bool {
        match self {
            RunPosition::Step(step) => step < session.events(),
            RunPosition::Time(micros) => session.events() > 0 && micros < session.now(),
        }
    }

    /// Returns whether the session has not reached this position.
    pub(crate) fn is_after(self, session: &Session) -> bool {
        match self {
            RunPosition::Step(step) => step > session.events(),
            RunPosition::Time(micros) => micros > session.now(),
        }
    }
}

impl FromStr for RunPosition {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(step) => Ok(RunPosition::Step(step)),
            Err(_) => units::duration(text).map(|time| RunPosition::Time(time.as_micros() as u64)).map_err(|_| {
                format!("'{text}' is not a position in a run; expected an event number, or a time such as 1.5s")
            }),
        }
    }
}

/// Moves to a position.
pub(crate) fn seek_to(time_travel: &mut TimeTravel, position: RunPosition) -> Halt {
    match position {
        RunPosition::Step(step) => time_travel.go_to(step.min(EVENTS_MAX)),
        RunPosition::Time(micros) => {
            if micros < time_travel.session().now() {
                time_travel.go_to(time_travel.first());
            }
            time_travel.go_to_time(micros)
        }
    }
}

/// Fails if one of the nodes is not in the plan's cluster.
pub(crate) fn check_nodes(plan: &Plan, nodes: impl IntoIterator<Item = NodeId>) -> Result<(), String> {
    let count = plan.shape.cluster.machines();
    match nodes.into_iter().find(|node| !(1..=count).contains(&node.0)) {
        Some(node) => Err(format!("{node}: no such node: this cluster has nodes n1 to n{count}")),
        None => Ok(()),
    }
}

/// Describes the current position, any violations and the next event.
pub(crate) fn describe_position(session: &Session) -> String {
    let (events, now) = (session.events(), session.now());
    let mut text =
        format!("after event {events}  {}.{:06}s  q:{:016x}\n", now / 1_000_000, now % 1_000_000, session.digest());
    for violation in session.violations() {
        text += &format!("violated  {}: {}\n", violation.property.name(), escape(&violation.words));
    }
    match session.next_event() {
        Some(moment) => text += &format!("next {moment}\n"),
        None => text += "the run has ended\n",
    }
    text
}

fn describe_report(report: &Report) -> String {
    let verdict = match report.verdict {
        VerdictWord::Ok => "ok",
        VerdictWord::Violation => "violation",
        VerdictWord::Unknown if report.audit.has_undecided_history() => UNDECIDED,
        VerdictWord::Unknown => "not finished",
    };
    let mut text = format!("{verdict}  {} events  {} operations started\n", report.events, report.history.len());
    for violation in &report.violations {
        text += &format!("violated  {}: {}\n", violation.property.name(), escape(&violation.words));
    }
    text
}

/// Saves a snapshot of the session and returns its size in bytes.
pub(crate) fn save(session: &Session, file: &Path) -> Result<usize, Failure> {
    let bytes = session.save(version::core());
    if let Some(folder) = file.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        std::fs::create_dir_all(folder).or_exit(Exit::Io)?;
    }
    let with_path = |error: io::Error| anyhow::anyhow!("{}: {error}", file.display());
    std::fs::write(file, &bytes).map_err(with_path).or_exit(Exit::Io)?;
    Ok(bytes.len())
}

/// The result of one debugger command.
enum CommandOutput {
    Text(String),
    Error(String),
    Quit,
}

struct Debugger {
    time_travel: TimeTravel,
    conditions: Vec<(String, Condition)>,
    /// The files that `save` must not overwrite.
    inputs: Files,
}

/// Executes commands until the input ends. The exit code reflects the run up to the current position.
pub(crate) fn run_debugger(
    time_travel: TimeTravel,
    conditions: Vec<(String, Condition)>,
    inputs: Files,
) -> CommandResult {
    let mut debugger = Debugger { time_travel, conditions, inputs };
    let prompt = io::stdin().is_terminal();
    let mut last = String::new();
    let show = |text: &str| {
        let mut out = io::stdout().lock();
        ignore_broken_pipe(out.write_all(escape_lines(text).as_bytes()).and_then(|()| out.flush()))
    };
    show(&describe_position(debugger.time_travel.session()))?;
    let mut lines = io::stdin().lock().lines();
    loop {
        if prompt {
            print_stderr(format_args!("{}> ", debugger.time_travel.session().events()));
        }
        let Some(line) = lines.next() else { break };
        let line = line.or_exit(Exit::Io)?;
        if !line.trim().is_empty() {
            last = line.trim().to_string();
        }
        match debugger.execute(&last) {
            CommandOutput::Text(text) => show(&text)?,
            CommandOutput::Error(message) => print_stderr(format_args!("{message}\n")),
            CommandOutput::Quit => break,
        }
    }
    let session = debugger.time_travel.into_session();
    if session.next_event().is_some() {
        return Ok(if session.violations().is_empty() { Exit::Ok } else { Exit::Violation });
    }

    // The checks of the whole run follow its last event, so the position has not shown their result.
    let shows_violation = !session.violations().is_empty();
    let report = session.report();
    if !shows_violation && report.verdict != VerdictWord::Ok {
        show(&describe_report(&report))?;
    }
    Ok(match report.verdict {
        VerdictWord::Ok => Exit::Ok,
        VerdictWord::Violation => Exit::Violation,
        VerdictWord::Unknown => Exit::Unknown,
    })
}

impl Debugger {
    fn execute(&mut self, line: &str) -> CommandOutput {
        let (command, rest) = line.split_once(' ').map_or((line, ""), |(command, rest)| (command, rest.trim()));
        let number = || if rest.is_empty() { Ok(1) } else { rest.parse::<u64>() };
        match command {
            "" => CommandOutput::Text(String::new()),
            "step" | "s" => match number() {
                Ok(count) => CommandOutput::Text(self.step(count)),
                Err(_) => CommandOutput::Error(format!("'{rest}' is not a valid number of steps")),
            },
            "back" | "b" => match number() {
                Ok(count) => {
                    let (at, first) = (self.time_travel.session().events(), self.time_travel.first());
                    self.time_travel.go_to(at.saturating_sub(count).max(first));
                    self.current_position()
                }
                Err(_) => CommandOutput::Error(format!("'{rest}' is not a valid number of steps")),
            },
            "until" | "u" => match rest.parse() {
                Ok(position) => {
                    seek_to(&mut self.time_travel, position);
                    if position.is_before(self.time_travel.session()) {
                        print_stderr("the position is before the snapshot, which cannot go back\n");
                    }
                    self.current_position()
                }
                Err(message) => CommandOutput::Error(message),
            },
            "break" => match rest.parse::<Condition>() {
                Ok(condition) => {
                    if let Err(message) = check_nodes(self.time_travel.session().plan(), condition.nodes()) {
                        return CommandOutput::Error(message);
                    }
                    self.conditions.push((rest.to_string(), condition));
                    CommandOutput::Text(format!("break {}: {rest}\n", self.conditions.len()))
                }
                Err(message) => CommandOutput::Error(message),
            },
            "breaks" => {
                let lines = self.conditions.iter().enumerate();
                CommandOutput::Text(lines.map(|(at, (message, _))| format!("break {}: {message}\n", at + 1)).collect())
            }
            "clear" => self.clear(rest),
            "go" | "g" => {
                let conditions: Vec<Condition> =
                    self.conditions.iter().map(|(_, condition)| condition.clone()).collect();
                match self.time_travel.go_until(&conditions, EVENTS_MAX) {
                    Halt::Condition(moment) => CommandOutput::Text(format!("stop {moment}\n")),
                    Halt::There | Halt::Over => self.current_position(),
                }
            }
            "show" => self.show(rest),
            "changes" => self.changes(),
            "save" if !rest.is_empty() => match self.save(Path::new(rest)) {
                Ok(bytes) => CommandOutput::Text(format!("{rest}: {bytes} bytes\n")),
                Err(failure) => CommandOutput::Error(error_message(&failure.error)),
            },
            "help" | "?" => CommandOutput::Text(format!("{HELP}\n")),
            "quit" | "q" => CommandOutput::Quit,
            _ => CommandOutput::Error(format!("unknown command '{line}'; the commands are:\n{HELP}")),
        }
    }

    fn save(&self, file: &Path) -> Result<usize, Failure> {
        check_local("the path", file)?;
        self.inputs.clone().writes("save", [file]).check()?;
        save(self.time_travel.session(), file)
    }

    fn current_position(&self) -> CommandOutput {
        CommandOutput::Text(describe_position(self.time_travel.session()))
    }

    fn step(&mut self, count: u64) -> String {
        let mut text = String::new();
        for _ in 0..count {
            let Some(moment) = self.time_travel.step() else { break };
            text += &format!("{moment}  q:{:016x}\n", self.time_travel.session().digest());
        }
        if self.time_travel.session().next_event().is_none() {
            text += &describe_position(self.time_travel.session());
        }
        text
    }

    fn clear(&mut self, rest: &str) -> CommandOutput {
        match rest.parse::<usize>() {
            _ if rest.is_empty() => self.conditions.clear(),
            Ok(number @ 1..) if number <= self.conditions.len() => drop(self.conditions.remove(number - 1)),
            Ok(_) | Err(_) => return CommandOutput::Error(format!("no breakpoint '{rest}'")),
        }
        CommandOutput::Text(String::new())
    }

    /// Lists the fields of each node that the last event changed.
    fn changes(&self) -> CommandOutput {
        let (now, mut before) = (self.time_travel.session(), self.time_travel.clone());
        before.go_to(now.events().saturating_sub(1).max(before.first()));
        let mut text = String::new();
        for node in (1..=now.nodes()).map(NodeId) {
            let state = |session: &Session| session.node(node).unwrap_or_else(|| "down".to_owned());
            for Difference { path, left, right } in differences(&state(before.session()), &state(now), CHANGES_MAX) {
                let or_nothing = |value: String| if value.is_empty() { "nothing".to_owned() } else { value };
                let path = path.trim_start_matches("[0].");
                text += &format!("{node} {path}: {} → {}\n", or_nothing(left), or_nothing(right));
            }
        }
        CommandOutput::Text(if text.is_empty() { "no node changed\n".to_owned() } else { text })
    }

    fn show(&self, rest: &str) -> CommandOutput {
        let session = self.time_travel.session();
        let name = rest.strip_suffix(" all").map(str::trim_end);
        let node = name.unwrap_or(rest).strip_prefix('n').and_then(|digits| digits.parse().ok()).map(NodeId);
        match (rest, node) {
            ("" | "next", _) => self.current_position(),
            ("report", _) => CommandOutput::Text(describe_report(&session.clone().report())),
            (key, _) if key.starts_with("key ") => match session.key(key["key ".len()..].trim()) {
                Some(lines) => CommandOutput::Text(lines.join("\n") + "\n"),
                None => CommandOutput::Error("no operation in this run uses that key".to_owned()),
            },
            (_, Some(node)) if node.0 >= 1 && node.0 <= session.nodes() => {
                let state = match name {
                    Some(_) => session.node(node).unwrap_or_else(|| "down".to_string()),
                    None => {
                        quorate_sim::internal::summarize_node(session, node)
                            + &format!("`show {node} all` shows its full state")
                    }
                };
                CommandOutput::Text(format!("== {node} after event {}\n{state}\n", session.events()))
            }
            _ => CommandOutput::Error(format!("cannot show '{rest}'; use show, show n1, show key K or show report")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_parses_as_event_number_or_time() {
        assert_eq!("812".parse(), Ok(RunPosition::Step(812)));
        assert_eq!("1.5s".parse(), Ok(RunPosition::Time(1_500_000)));
        assert!("soon".parse::<RunPosition>().is_err());
    }
}
