//! Parses Jepsen's text formats: the `history.txt` of a test directory, and the logs of old and new versions.
//!
//! ```text
//! 3   :invoke :write  2
//! INFO  jepsen.util - 3   :ok :write  2
//! INFO [2024-03-02 09:14:02,201] jepsen worker 2 - jepsen.util 2  :fail   :cas    [1 2]   :no-leader
//! ```
//! The tab-separated fields are process, type, function, value and error. A log contains much else, so lines that are
//! not events are skipped. A line that may be an event is either parsed or reported as an error. Event positions serve
//! as times. A nil read means that the key was absent. A failed compare-and-set means a value mismatch, unless its line
//! names another error.

use super::edn::{Edn, Reader};
use super::event::{Event, EventExtras, Phase, ValueField, event_kind};
use super::events::{FormatDefaults, JEPSEN_TIME_UNIT, PairedHistory, pair_events};
use super::limits::ReadLimits;
use super::micro_operations::normalize_micro_operations;
use super::text::{ESCAPE, escape_code_error};
use super::unknown_fields::IgnoredFields;
use super::{NilReads, Order, ReadError, ReadOptions};
use crate::history::value::FastSet;
use crate::history::{Kind, Meaning};

pub(crate) fn read(bytes: &[u8], options: &ReadOptions, limits: &mut ReadLimits) -> Result<PairedHistory, ReadError> {
    let (mut events, mut skipped_events) = (Vec::new(), 0);
    let mut seen_processes: FastSet<&str> = FastSet::default();
    // If the lines have no logger prefix, every line must be an event.
    let bare = is_bare(bytes);
    let mut follows_error = false;
    let mut ignored = IgnoredFields::default();
    for (number, line) in bytes.split(|byte| *byte == b'\n').enumerate() {
        let number = number as u64 + 1;
        // Either byte can make an event look like one of the lines that are skipped.
        if line.contains(&ESCAPE) {
            return Err(escape_code_error(number));
        }
        if line.contains(&0) {
            return Err(ReadError::at(number, "the line contains a zero byte; the file is damaged or is not text"));
        }

        match event(line, number, &seen_processes, &mut ignored)? {
            Line::Other if bare && !follows_error && !line.trim_ascii().is_empty() => {
                return Err(ReadError::at(number, "the line is not an event (column 1)"));
            }
            Line::Other if is_truncated_event(line, bytes) => {
                return Err(ReadError::at(number, "the file ends in the middle of an event"));
            }
            // The lines after an error may be its continuation.
            Line::Other => {}
            Line::Nemesis => {
                follows_error = true;
                skipped_events += 1;
            }
            Line::Event(process, event) => {
                follows_error = event.extras.is_some();
                seen_processes.insert(process);
                limits.charge(event.bytes(), number)?;
                events.push(event);
            }
        }
    }
    if events.is_empty() && skipped_events == 0 && !is_log(bytes) {
        return Err(ReadError::at(1, "the log contains no events"));
    }
    let paired = pair_events(
        events,
        FormatDefaults {
            nil: NilReads::Absent,
            meaning: Meaning::default(),
            skipped_events,
            order: Order::Events,
            unit: JEPSEN_TIME_UNIT,
        },
        options,
        limits,
    )?;
    Ok(paired.with_ignored(&ignored))
}

/// Returns whether the first line is an event without a logger prefix, as in `history.txt`.
fn is_bare(text: &[u8]) -> bool {
    let first = text.split(|byte| *byte == b'\n').find(|line| !line.trim_ascii().is_empty()).unwrap_or_default();
    is_bare_event(first)
}

fn is_bare_event(line: &[u8]) -> bool {
    find_event_type(line)
        .is_some_and(|(at, _)| line[..at].iter().filter(|byte| byte.is_ascii_whitespace()).count() == 1)
}

/// Returns whether `line` is the last line of `text` and is an event that was truncated after the logger name.
fn is_truncated_event(line: &[u8], text: &[u8]) -> bool {
    let is_last = text.as_ptr_range().end == line.as_ptr_range().end;
    let is_event = |line: &str| line.split_once("jepsen.util").is_some_and(|(_, after)| after.contains('\t'));
    is_last && std::str::from_utf8(line).is_ok_and(is_event)
}

/// Returns whether the text is a Jepsen log, with or without events.
pub(crate) fn is_log(text: &[u8]) -> bool {
    const LOGGERS: [&[u8]; 4] = [b"jepsen.core", b"jepsen.util", b"jepsen.cli", b"jepsen.db"];
    text.split(|byte| *byte == b'\n')
        .take(64)
        .any(|line| LOGGERS.iter().any(|logger| line.windows(logger.len()).any(|window| window == *logger)))
}

/// Returns whether the text begins with an event, or its first event has a logger prefix.
///
/// Only a log has other lines before its events. Above `history.txt` or `history.edn`, such a line is an error.
pub(crate) fn has_events(text: &[u8]) -> bool {
    let (seen_processes, mut ignored) = (FastSet::default(), IgnoredFields::default());
    let first = text.split(|byte| *byte == b'\n').enumerate().find(|(_, line)| {
        find_event_type(line).is_some_and(|_| !matches!(event(line, 1, &seen_processes, &mut ignored), Ok(Line::Other)))
    });
    let is_bare_map =
        |line: &[u8]| line.iter().take_while(|byte| **byte != b'{').all(|byte| !byte.is_ascii_whitespace());
    first.is_some_and(|(index, line)| index == 0 || !is_bare_event(line) && !is_bare_map(line.trim_ascii_start()))
}

enum Line<'a> {
    Other,
    Nemesis,
    Event(&'a str, Event<'a>),
}

/// The event type keywords.
const TYPES: [&str; 4] = [":invoke", ":ok", ":fail", ":info"];

/// Finds an event type keyword that is a whole word of the line. Returns its offset and the keyword.
fn find_event_type(line: &[u8]) -> Option<(usize, &'static str)> {
    let mut from = 0;
    while let Some(at) = line[from..].iter().position(|byte| *byte == b':') {
        let at = from + at;
        let is_end = |byte: Option<&u8>| byte.is_none_or(|byte| byte.is_ascii_whitespace());
        if at == 0 || is_end(line.get(at - 1)) {
            let found =
                TYPES.iter().find(|name| line[at..].starts_with(name.as_bytes()) && is_end(line.get(at + name.len())));
            if let Some(name) = found {
                return Some((at, name));
            }
        }
        from = at + 1;
    }
    None
}

/// Returns the type of a line that is shaped like an event but has an unknown type. The process, type and function are
/// either tab-separated or follow the name of the event logger.
fn unknown_event_type(line: &[u8]) -> Option<&str> {
    let line = std::str::from_utf8(line).ok()?;
    let is_word = |word: &str| word.starts_with(':') && word.len() > 1 && !word.contains(char::is_whitespace);
    let mut fields = line.split('\t');
    let (process, phase, function) = (fields.next()?, fields.next(), fields.next());
    if let (Some(phase), Some(function)) = (phase, function)
        && is_word(phase)
        && is_word(function)
        && !process.ends_with(":nemesis")
    {
        return Some(phase);
    }
    let mut tokens = line.split_once("jepsen.util - ")?.1.split_whitespace();
    let (process, phase, function) = (tokens.next()?, tokens.next()?, tokens.next()?);
    (process != ":nemesis" && is_word(phase) && is_word(function)).then_some(phase)
}

/// Parses an event that is printed as a map, at the start of the line or directly after a logger name. Maps elsewhere
/// in a line, and indented lines, are analysis output and are ignored.
fn event_map<'a>(line: &'a [u8], number: u64, ignored: &mut IgnoredFields) -> Result<Option<Line<'a>>, ReadError> {
    let has = |wanted: &[u8]| line.windows(wanted.len()).any(|window| window == wanted);
    if !has(b":process") || !has(b":type") {
        return Ok(None);
    }
    let braces = line.iter().enumerate().filter(|(_, byte)| **byte == b'{').map(|(at, _)| at);
    let Some(at) = braces.into_iter().find(|at| is_top_level(&String::from_utf8_lossy(&line[..*at]))) else {
        return Ok(None);
    };
    let Some(Edn::Map(pairs)) = Reader::for_line(line, at, number).form()? else { return Ok(None) };
    let has_field = |wanted: &str| pairs.iter().any(|(name, _)| matches!(name, Edn::Keyword(name) if name == wanted));
    if !has_field("process") || !has_field("type") {
        return Ok(None);
    }
    Ok(Some(super::jepsen::event(pairs, number, ignored)?.map_or(Line::Nemesis, |event| Line::Event("", event))))
}

/// Returns whether a map that follows the text `before` is a top-level form of its line. Tags are part of the map.
fn is_top_level(before: &str) -> bool {
    let is_logger = |word: &str| word == "-" || word.contains('.') && !word.starts_with(':');
    let last = before.split_whitespace().rev().find(|word| !word.starts_with('#'));
    before.is_empty() || before.starts_with('#') && last.is_none() || last.is_some_and(is_logger)
}

fn event<'a>(
    line: &'a [u8],
    number: u64,
    seen_processes: &FastSet<&str>,
    ignored: &mut IgnoredFields,
) -> Result<Line<'a>, ReadError> {
    if let Some(found) = event_map(line, number, ignored)? {
        return Ok(found);
    }
    let Some((at, phase)) = find_event_type(line) else {
        return match unknown_event_type(line) {
            Some(name) => Err(ReadError::at(number, format!("unknown event type {name}"))),
            None => Ok(Line::Other),
        };
    };
    let error_at = |at: usize, reason: String| {
        let column = String::from_utf8_lossy(&line[..at]).chars().count() + 1;
        ReadError::at(number, format!("{reason} (column {column})"))
    };
    let text = std::str::from_utf8(line).map_err(|error| error_at(error.valid_up_to(), "invalid UTF-8".to_string()))?;
    let process = process_before(&text[..at]);
    let after = at + phase.len();
    let function = text[after..].split_ascii_whitespace().next().unwrap_or_default();
    let function_at = after + text[after..].find(function).unwrap_or(0);
    let kind = Kind::from_name(function.as_bytes());
    let is_invocation = phase == ":invoke";
    if process == ":nemesis" {
        return Ok(Line::Nemesis);
    }
    // A completion needs an invocation, so other lines that happen to contain a type keyword are not events.
    let may_be_event = is_invocation || seen_processes.contains(process) || kind.is_some() && function.starts_with(':');
    if !may_be_event || !is_invocation && kind.is_none() && function != "nil" && !function.starts_with([':', '"']) {
        return Ok(Line::Other);
    }
    if process.is_empty() {
        return Err(error_at(at, "the event has no process".to_string()));
    }
    let mut reader = Reader::for_line(line, function_at + function.len(), number);
    let value = reader.form()?;
    let value_field = ValueField::new(function, value.is_some(), false);
    let value = value.unwrap_or(Edn::Nil).value();
    let phase = Phase::from_name(&phase[1..]).expect("the keyword is one of the four event types");
    let kind = event_kind(Some(function).filter(|name| *name != "nil"), phase, &value)
        .ok_or_else(|| error_at(function_at, format!("unknown operation {function}")))?;
    let error = std::str::from_utf8(reader.rest()).unwrap_or_default().trim();
    let value = if kind == Kind::Txn { normalize_micro_operations(value) } else { value };
    let extras = (!error.is_empty())
        .then(|| Box::new(EventExtras { error: Some(first_word(error).to_string()), ..EventExtras::default() }));
    let client = process.into();
    Ok(Line::Event(
        process,
        Event {
            line: number,
            client,
            phase,
            kind,
            is_final: false,
            value,
            value_field,
            time: None,
            index: None,
            extras,
        }
        .with_function(function),
    ))
}

/// Extracts the process from the text before the event type. After a logger name it is the last word; otherwise it is
/// the whole field, which may contain spaces.
fn process_before(text: &str) -> &str {
    let field = text.strip_suffix('\t').map_or("", |field| field.rsplit('\t').next().unwrap_or_default());
    let is_logged = field.contains(" - ") || field.contains("jepsen.") || field.contains("INFO") || field.contains(']');
    if field.is_empty() || is_logged {
        text.split_ascii_whitespace().next_back().unwrap_or_default()
    } else {
        field.trim()
    }
}

/// Returns the name of an error. For a vector such as `[:timeout "after 5 s"]`, that is its first word.
fn first_word(error: &str) -> &str {
    let inside = error.trim_start_matches('[');
    if inside.len() == error.len() { error } else { inside.split([' ', ',', ']']).next().unwrap_or(error) }
}
