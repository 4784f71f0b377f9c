//! Parses Jepsen's EDN histories, and Porcupine's key-value variant of them.
//!
//! ```edn
//! {:process 0, :type :invoke, :f :cas, :value [3 [1 2]], :time 3291485317, :index 0}
//! {:process 0, :type :ok, :f :get, :key "4", :value "x 0 1 y"}
//! ```
//! The event maps may follow one another, be inside vectors or lists, or be the `:history` of a map. Every process
//! except `:nemesis` is a client. A read that returned nil imposes no constraint, as in Knossos; in the key-value
//! variant it means "absent".
//!
//! A Quorate export starts with a comment that states the semantics that EDN cannot express:
//! `; quorate nil=absent failed-cas=mismatch`.

use std::borrow::Cow;

use super::clock_time::RawTime;
use super::edn::{Edn, Reader};
use super::event::{Event, EventExtras, Phase, ValueField, event_kind};
use super::events::{FormatDefaults, JEPSEN_TIME_UNIT, PairedHistory, pair_events};
use super::limits::ReadLimits;
use super::lookalike::UnknownFields;
use super::micro_operations::normalize_micro_operations;
use super::missing_values::check_field_names;
use super::result_fields::{parse_flag, parse_seek};
use super::unknown_fields::IgnoredFields;
use super::{NilReads, Order, ReadError, ReadOptions};
use crate::Value;
use crate::format::print::EDN_HEADER_PREFIX;
use crate::history::{FailedCas, Kind, Level, Meaning};

/// Parses a file. Also returns whether the events have a separate key field, as in Porcupine's format.
pub(crate) fn read(
    bytes: &[u8],
    options: &ReadOptions,
    limits: &mut ReadLimits,
) -> Result<(PairedHistory, bool), ReadError> {
    let mut events =
        EventCollector { parsed: Vec::new(), skipped_events: 0, ignored: IgnoredFields::default(), limits };
    let mut reader = Reader::new(bytes);
    collect_events(&mut reader, &mut events)?;
    let EventCollector { parsed: parsed_events, skipped_events, ignored, .. } = events;
    let has_keys = parsed_events.iter().any(|event| event.key().is_some());
    let mut defaults = if has_keys {
        let meaning = Meaning { init: Value::text(""), failed_cas: FailedCas::Mismatch };
        FormatDefaults { nil: NilReads::Absent, meaning, skipped_events, order: Order::Events, unit: JEPSEN_TIME_UNIT }
    } else {
        let meaning = Meaning { init: Value::Absent, failed_cas: FailedCas::Never };
        FormatDefaults { nil: NilReads::Any, meaning, skipped_events, order: Order::Events, unit: JEPSEN_TIME_UNIT }
    };
    apply_export_header(bytes, &mut defaults)?;
    Ok((pair_events(parsed_events, defaults, options, limits)?.with_ignored(&ignored), has_keys))
}

/// Applies the settings in the header comment of a Quorate export, if there is one.
fn apply_export_header(bytes: &[u8], defaults: &mut FormatDefaults) -> Result<(), ReadError> {
    let first = bytes.trim_ascii_start().split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii_end();
    let Some(header) = first.strip_prefix(EDN_HEADER_PREFIX.as_bytes()) else { return Ok(()) };
    let invalid_header = || ReadError::at(1, "the header of this Quorate export has an unknown or malformed setting");
    let header = std::str::from_utf8(header).map_err(|_| invalid_header())?;
    let mut remaining = header.trim_start();
    while !remaining.is_empty() {
        let (name, rest) = remaining.split_once('=').ok_or_else(invalid_header)?;
        // The value of `init` is an EDN form that may contain spaces, so it always comes last.
        if name == "init" {
            let init = Reader::new(rest.as_bytes()).form()?.ok_or_else(invalid_header)?;
            defaults.meaning.init = init.value();
            return Ok(());
        }
        let (value, rest) = rest.split_once(' ').unwrap_or((rest, ""));
        match (name, value) {
            ("order", "times") => defaults.order = Order::Times,
            ("nil", "absent") => defaults.nil = NilReads::Absent,
            ("nil", "any") => defaults.nil = NilReads::Any,
            ("failed-cas", "mismatch") => defaults.meaning.failed_cas = FailedCas::Mismatch,
            ("failed-cas", "never") => defaults.meaning.failed_cas = FailedCas::Never,
            _ => return Err(invalid_header()),
        }
        remaining = rest.trim_start();
    }
    Ok(())
}

/// Approximate memory of parsed forms per byte of input.
const FORM_BYTES_PER_INPUT_BYTE: usize = 6;

struct EventCollector<'a, 'r> {
    parsed: Vec<Event<'a>>,
    skipped_events: u64,
    ignored: IgnoredFields,
    limits: &'r mut ReadLimits,
}

impl<'a> EventCollector<'a, '_> {
    fn add_form(&mut self, form: Edn<'a>, line: u64) -> Result<(), ReadError> {
        match form {
            Edn::Map(pairs) => match event(pairs, line, &mut self.ignored)? {
                Some(event) => {
                    self.limits.charge(event.bytes(), line)?;
                    self.parsed.push(event);
                }
                None => self.skipped_events += 1,
            },
            Edn::Tagged(_, inner) => self.add_form(*inner, line)?,
            Edn::Sequence(forms) => forms.into_iter().try_for_each(|form| self.add_form(form, line))?,
            _ => return Err(ReadError::at(line, "an event must be a map")),
        }
        Ok(())
    }
}

/// Parses the events one at a time, including those inside vectors and lists, without keeping all forms in memory.
fn collect_events<'a>(reader: &mut Reader<'a>, events: &mut EventCollector<'a, '_>) -> Result<(), ReadError> {
    let mut open: Vec<(u8, usize)> = Vec::new();
    loop {
        reader.limit_memory(events.limits);
        let byte = reader.next_byte();
        let line = reader.line();
        match (byte, open.last()) {
            (Some(b'['), _) => {
                let at = reader.consume_open_bracket();
                open.push((b']', at));
            }
            (Some(b'('), _) => {
                let at = reader.consume_open_bracket();
                open.push((b')', at));
            }
            (_, Some((close, at))) => match reader.next_item(*close, *at)? {
                Some(form) => events.add_form(form, line)?,
                None => drop(open.pop()),
            },
            (Some(b'{'), None) => {
                let before = reader.rest().len();
                let form = reader.form()?;
                match form.map(extract_history) {
                    Some(Ok(history)) => {
                        // Here all events are in memory as forms before the first is converted.
                        events.limits.charge((before - reader.rest().len()) * FORM_BYTES_PER_INPUT_BYTE, line)?;
                        history.into_iter().try_for_each(|form| events.add_form(form, line))?;
                    }
                    Some(Err(form)) => events.add_form(form, line)?,
                    None => {}
                }
            }
            (Some(_), None) => match reader.form()? {
                Some(form) => events.add_form(form, line)?,
                None => return Ok(()),
            },
            (None, None) => return Ok(()),
        }
    }
}

/// Extracts the `:history` of a map that describes a whole test. Returns any other form as the error.
fn extract_history(form: Edn<'_>) -> Result<Vec<Edn<'_>>, Edn<'_>> {
    let is_history = |(name, value): &(Edn<'_>, Edn<'_>)| {
        matches!(name, Edn::Keyword(name) if name == "history") && matches!(value, Edn::Sequence(_))
    };
    let Edn::Map(pairs) = form else { return Err(form) };
    match pairs.iter().position(is_history) {
        Some(at) => match pairs.into_iter().nth(at) {
            Some((_, Edn::Sequence(history))) => Ok(history),
            _ => unreachable!("the entry was matched above"),
        },
        None => Err(Edn::Map(pairs)),
    }
}

/// Converts a map to an event. Returns `None` for a nemesis event.
pub(crate) fn event<'a>(
    pairs: Vec<(Edn<'a>, Edn<'a>)>,
    line: u64,
    ignored: &mut IgnoredFields,
) -> Result<Option<Event<'a>>, ReadError> {
    let error_at = |reason: String| ReadError::at(line, reason);
    let (mut process, mut phase, mut function, mut time, mut index) = (None, None, None, None, None);
    let (mut value, mut is_final, mut extras) = (None, false, None::<Box<EventExtras<'a>>>);
    let mut unknown = UnknownFields::default();
    for (name, field_value) in pairs {
        let name = match name {
            Edn::Keyword(name) => name,
            other => name_of(other),
        };
        match &*name {
            "process" => process = Some(field_value),
            "type" => phase = Some(field_value),
            "f" => function = Some(field_value),
            "time" => time = Some(field_value),
            "index" => index = Some(field_value),
            "value" => value = Some(field_value),
            "final?" => is_final = parse_flag(&name, &name_of(field_value)).map_err(error_at)?,
            "seen" => extras.get_or_insert_default().seen = Some(field_value.value()),
            _ if field_value == Edn::Nil => {}
            "seek?" | "seek-to-beginning?" => {
                extras.get_or_insert_default().seek = parse_seek(&field_value.value()).map_err(error_at)?;
            }
            "client" => extras.get_or_insert_default().client = Some(name_of(field_value)),
            "key" => extras.get_or_insert_default().key = Some(name_of(field_value)),
            "error" => extras.get_or_insert_default().error = Some(error_name(&field_value)),
            "version" => extras.get_or_insert_default().version = Some(field_value.value()),
            "level" => {
                let level = field_value.as_name().and_then(Level::from_name);
                extras.get_or_insert_default().level = level.ok_or_else(|| error_at("unknown :level".to_string()))?;
            }
            _ => {
                unknown.add(name.as_bytes());
                unknown.claims.add(name.as_bytes(), &name_of(field_value));
            }
        }
    }
    let client = match process {
        Some(Edn::Keyword(name)) if name == "nemesis" => return Ok(None),
        None | Some(Edn::Nil) => return Err(error_at(":process is missing".to_string())),
        // Process 1 and process "1" are different, so keep the quotes.
        Some(Edn::Text(name)) if name.parse::<i64>().is_ok() => format!("{name:?}").into(),
        Some(process) => name_of(process),
    };
    let function = function.as_ref().and_then(Edn::as_name);
    let value_field = ValueField::new(function.unwrap_or_default(), value.is_some(), unknown.has_any);
    let value = value.map_or(Value::Absent, |value| value.value());
    let phase = phase.as_ref().and_then(Edn::as_name).ok_or_else(|| error_at(":type is missing".to_string()))?;
    let phase = Phase::from_name(phase).ok_or_else(|| error_at(format!("unknown :type :{phase}")))?;
    let kind = event_kind(function, phase, &value)
        .ok_or_else(|| error_at(function.map_or(":f is missing".to_string(), |name| format!("unknown :f :{name}"))))?;
    let value = if kind == Kind::Txn { normalize_micro_operations(value) } else { value };
    let event = Event {
        line,
        client,
        phase,
        kind,
        is_final,
        value,
        value_field,
        time: time.as_ref().and_then(timestamp),
        index: index.as_ref().and_then(timestamp).and_then(RawTime::as_integer),
        extras,
    };
    check_field_names(&event, &unknown).map_err(error_at)?;
    ignored.add(&unknown.claims);
    Ok(Some(event.with_function(function.unwrap_or_default())))
}

/// Parses a time or index.
fn timestamp(form: &Edn<'_>) -> Option<RawTime> {
    match form {
        Edn::Int(number) => Some(RawTime::integer(*number)),
        Edn::Tagged("#inst", date) => timestamp(date),
        other => RawTime::parse(other.as_name()?.trim_end_matches('M'), false),
    }
}

/// Returns the name of a client or key: the text of a string or token, or the EDN of any other form.
fn name_of(form: Edn<'_>) -> Cow<'_, str> {
    match form {
        Edn::Text(text) => text,
        Edn::Token(text) => text.into(),
        other => super::canonical_name(&other.value()).into(),
    }
}

/// Returns the name of an error. For a vector such as `[:timeout "after 5 s"]`, that is its first element.
fn error_name(error: &Edn<'_>) -> String {
    match error {
        Edn::Text(text) => text.to_string(),
        Edn::Sequence(parts) if !parts.is_empty() => error_name(&parts[0]),
        other => super::canonical_name(&other.value()),
    }
}
