//! Parses Jepsen events in JSON: objects with `type`, `f`, `value` and `process`, and optionally `time`, `index` and
//! `error`.
//!
//! The objects may be one per line or inside lists. Names may keep a keyword's colon (`":ok"`). The semantics are those
//! of Jepsen's EDN.

use super::clock_time::RawTime;
use super::event::{Event, EventExtras, Phase, ValueField, event_kind};
use super::events::{FormatDefaults, JEPSEN_TIME_UNIT, PairedHistory, pair_events};
use super::json::Scanner;
use super::limits::ReadLimits;
use super::lookalike::UnknownFields;
use super::micro_operations::normalize_micro_operations;
use super::missing_values::check_field_names;
use super::objects::ObjectSplitter;
use super::result_fields::{parse_flag, parse_seek};
use super::unknown_fields::IgnoredFields;
use super::{NilReads, Order, ReadError, ReadOptions};
use crate::Value;
use crate::history::{FailedCas, Kind, Level, Meaning};

pub(crate) fn read(bytes: &[u8], options: &ReadOptions, limits: &mut ReadLimits) -> Result<PairedHistory, ReadError> {
    let (mut events, mut skipped_events) = (Vec::new(), 0);
    let mut ignored = IgnoredFields::default();
    let mut objects = ObjectSplitter::new(bytes);
    while let Some((line, object)) = objects.next_object()? {
        limits.check_json_fits(object, line)?;
        let mut scanner = Scanner::new(object);
        match event(&mut scanner, line, &mut ignored)
            .map_err(|reason| objects.locate_error(line, object, &scanner, &reason))?
        {
            Some(event) => {
                limits.charge(event.bytes(), line)?;
                events.push(event);
            }
            None => skipped_events += 1,
        }
    }
    let meaning = Meaning { init: Value::Absent, failed_cas: FailedCas::Never };
    let mut paired = pair_events(
        events,
        FormatDefaults { nil: NilReads::Any, meaning, skipped_events, order: Order::Events, unit: JEPSEN_TIME_UNIT },
        options,
        limits,
    )?;
    paired.notes.extend(objects.note());
    Ok(paired.with_ignored(&ignored))
}

/// Parses one event. Returns `None` for a nemesis event.
fn event<'a>(scanner: &mut Scanner<'_>, line: u64, ignored: &mut IgnoredFields) -> Result<Option<Event<'a>>, String> {
    let (mut process, mut phase, mut function) = (None, None, None);
    let (mut time, mut index, mut value) = (None, None, None);
    let (mut is_final, mut extras) = (false, None::<Box<EventExtras<'a>>>);
    let mut unknown = UnknownFields::default();
    scanner.object(|scanner, name| {
        if matches!(name, b"time" | b"index") {
            *(if name == b"time" { &mut time } else { &mut index }) = scanner.timestamp()?;
            return Ok(());
        }
        let field_value = scanner.value()?;
        match name {
            b"process" => process = Some(field_value),
            b"type" => phase = Some(field_value),
            b"f" => function = Some(field_value),
            b"value" => value = Some(field_value),
            b"final?" | b"final" => is_final = parse_flag("final", &name_of(&field_value))?,
            _ if field_value.is_absent() => {}
            b"key" => extras.get_or_insert_default().key = Some(name_of(&field_value).into()),
            b"error" => extras.get_or_insert_default().error = Some(error_name(&field_value)),
            b"seek?" | b"seek" | b"seek-to-beginning?" => {
                extras.get_or_insert_default().seek = parse_seek(&field_value)?
            }
            b"version" => extras.get_or_insert_default().version = Some(field_value),
            b"seen" => extras.get_or_insert_default().seen = Some(field_value),
            b"level" => {
                let level = Level::from_name(&name_of(&field_value));
                extras.get_or_insert_default().level = level.ok_or_else(|| format!("unknown level {field_value}"))?;
            }
            _ => {
                unknown.add(name);
                unknown.claims.add(name, &name_of(&field_value));
            }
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
        Some(word) => Ok(String::from_utf8_lossy(word.trim_prefix(b":")).into_owned()),
        None => Err(format!("\"{name}\" is missing")),
    };
    let (phase, function) = (word(phase, "type")?, word(function, "f"));
    let value_field = ValueField::new(function.as_deref().unwrap_or_default(), value.is_some(), unknown.has_any);
    let value = value.unwrap_or(Value::Absent);
    let phase = Phase::from_name(&phase).ok_or_else(|| format!("unknown \"type\": {phase}"))?;
    let Some(kind) = event_kind(function.as_deref().ok(), phase, &value) else {
        return Err(format!("unknown \"f\": {}", function?));
    };
    let value = if kind == Kind::Txn { normalize_micro_operations(strip_keyword_colons(value)) } else { value };
    let index = index.and_then(RawTime::as_integer);
    let event = Event { line, client: client.into(), phase, kind, is_final, value, value_field, time, index, extras };
    check_field_names(&event, &unknown)?;
    ignored.add(&unknown.claims);
    Ok(Some(event.with_function(function.as_deref().unwrap_or_default())))
}

/// Strips the keyword colon from the names of micro-operations.
fn strip_keyword_colons(value: Value) -> Value {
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

fn name_of(value: &Value) -> String {
    match value.as_bytes().map(std::str::from_utf8) {
        Some(Ok(text)) => text.to_string(),
        _ => super::canonical_name(value),
    }
}

/// Returns the name of an error. For a list, that is its first element.
fn error_name(error: &Value) -> String {
    match error {
        Value::List(parts) if !parts.is_empty() => error_name(&parts[0]),
        other => name_of(other),
    }
}
