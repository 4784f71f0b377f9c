//! Parses Jepsen events in JSON: objects with `type`, `f`, `value` and `process`, and optionally `time`, `index` and
//! `error`.
//!
//! The objects may be one per line or inside lists. Names may keep a keyword's colon (`":ok"`). The semantics are those
//! of Jepsen's EDN.

use super::events::{Event, Form, Joined, More, Phase, join};
use super::jepsen::micro_operations;
use super::json::Scanner;
use super::limits::Room;
use super::objects::Objects;
use super::{NilReads, Order, ReadError, ReadOptions};
use crate::Value;
use crate::history::value::plain_decimal;
use crate::history::{FailedCas, Kind, Level, Meaning, Time};

pub(crate) fn read(bytes: &[u8], options: &ReadOptions, room: &mut Room) -> Result<Joined, ReadError> {
    let (mut events, mut passed_over) = (Vec::new(), 0);
    let mut objects = Objects::new(bytes);
    while let Some((line, object)) = objects.next_object()? {
        let mut scanner = Scanner::new(object);
        match event(&mut scanner, line).map_err(|reason| objects.placed(line, object, &scanner, &reason))? {
            Some(event) => {
                room.take(event.bytes(), line)?;
                events.push(event);
            }
            None => passed_over += 1,
        }
    }
    let meaning = Meaning { init: Value::Absent, failed_cas: FailedCas::Never };
    let mut joined =
        join(events, Form { nil: NilReads::Any, meaning, passed_over, order: Order::Events }, options, room)?;
    joined.notes.extend(objects.note());
    Ok(joined)
}

/// Parses one event. Returns `None` for a nemesis event.
fn event<'a>(scanner: &mut Scanner<'_>, line: u64) -> Result<Option<Event<'a>>, String> {
    let (mut process, mut phase, mut called) = (None, None, None);
    let (mut time, mut index, mut value) = (None, None, Value::Absent);
    let (mut is_final, mut more) = (false, None::<Box<More<'a>>>);
    scanner.object(|scanner, name| {
        let shown = scanner.value()?;
        match name {
            b"process" => process = Some(shown),
            b"type" => phase = Some(shown),
            b"f" => called = Some(shown),
            b"time" => time = integer(&shown),
            b"index" => index = integer(&shown),
            b"value" => value = shown,
            b"final?" | b"final" => is_final = shown == Value::token("true"),
            _ if shown.is_absent() => {}
            b"key" => more.get_or_insert_default().key = Some(name_of(&shown).into()),
            b"error" => more.get_or_insert_default().error = Some(word_for(&shown)),
            b"version" => more.get_or_insert_default().version = Some(shown),
            b"seen" => more.get_or_insert_default().seen = Some(shown),
            b"level" => {
                let level = Level::from_name(&name_of(&shown));
                more.get_or_insert_default().level = level.ok_or_else(|| format!("unknown level {shown}"))?;
            }
            _ => {}
        }
        Ok(())
    })?;
    let client = match process {
        None | Some(Value::Absent) => return Err("\"process\" is missing".to_string()),
        // Process 1 and process "1" are different, so keep the quotes.
        Some(process) => match name_of(&process) {
            name if process.as_bytes().is_some() && name.parse::<i64>().is_ok() => format!("{name:?}"),
            name => name,
        },
    };
    if matches!(client.as_str(), "nemesis" | ":nemesis") {
        return Ok(None);
    }
    let word = |value: Option<Value>, name: &str| match value.as_ref().and_then(Value::as_bytes) {
        Some(word) => Ok(String::from_utf8_lossy(word.strip_prefix(b":").unwrap_or(word)).into_owned()),
        None => Err(format!("\"{name}\" is missing")),
    };
    let (phase, called) = (word(phase, "type")?, word(called, "f")?);
    let phase = Phase::from_name(&phase).ok_or_else(|| format!("unknown \"type\": {phase}"))?;
    let kind = Kind::from_name(called.as_bytes()).ok_or_else(|| format!("unknown \"f\": {called}"))?;
    let value = if kind == Kind::Txn { micro_operations(named(value)) } else { value };
    Ok(Some(Event { line, client: client.into(), phase, kind, is_final, value, time, index, more }))
}

/// Strips the keyword colon from the names of micro-operations.
fn named(value: Value) -> Value {
    let Value::List(all) = &value else { return value };
    let without_colon = |micro: &Value| match micro {
        Value::List(parts) => match parts.first().and_then(Value::as_bytes).and_then(|name| name.strip_prefix(b":")) {
            Some(name) => Value::list([&[Value::bytes(name)], &parts[1..]].concat()),
            None => micro.clone(),
        },
        other => other.clone(),
    };
    Value::list(all.iter().map(without_colon).collect())
}

/// Parses a time or index, which some recorders write as `5.0` or as a string.
fn integer(value: &Value) -> Option<Time> {
    match value {
        Value::Int(number) => Some(*number),
        Value::Token(token) => plain_decimal(token).strip_suffix(".0")?.parse().ok(),
        other => std::str::from_utf8(other.as_bytes()?).ok()?.trim().parse().ok(),
    }
}

fn name_of(value: &Value) -> String {
    match value.as_bytes().map(std::str::from_utf8) {
        Some(Ok(text)) => text.to_string(),
        _ => super::whole_name(value),
    }
}

/// Returns the name of an error. For a list, that is its first element.
fn word_for(error: &Value) -> String {
    match error {
        Value::List(parts) if !parts.is_empty() => word_for(&parts[0]),
        other => name_of(other),
    }
}
