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

use super::edn::{Edn, Reader};
use super::events::{Event, Form, Joined, More, Phase, join};
use super::limits::Room;
use super::{NilReads, Order, ReadError, ReadOptions};
use crate::Value;
use crate::format::print::EDN_MARK;
use crate::history::{FailedCas, Kind, Level, Meaning, Time};

/// Parses a file. Also returns whether the events have a separate key field, as in Porcupine's format.
pub(crate) fn read(bytes: &[u8], options: &ReadOptions, room: &mut Room) -> Result<(Joined, bool), ReadError> {
    let mut events = Events { found: Vec::new(), passed_over: 0, room };
    let mut reader = Reader::new(bytes);
    all_forms(&mut reader, &mut events)?;
    let Events { found, passed_over, .. } = events;
    let has_keys = found.iter().any(|event| event.more.as_ref().is_some_and(|more| more.key.is_some()));
    let mut form = if has_keys {
        let meaning = Meaning { init: Value::text(""), failed_cas: FailedCas::Mismatch };
        Form { nil: NilReads::Absent, meaning, passed_over, order: Order::Events }
    } else {
        let meaning = Meaning { init: Value::Absent, failed_cas: FailedCas::Never };
        Form { nil: NilReads::Any, meaning, passed_over, order: Order::Events }
    };
    declared(bytes, &mut form)?;
    Ok((join(found, form, options, room)?, has_keys))
}

/// Applies the settings in the header comment of a Quorate export, if there is one.
fn declared(bytes: &[u8], form: &mut Form) -> Result<(), ReadError> {
    let first = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let Some(told) = first.strip_prefix(EDN_MARK.as_bytes()) else { return Ok(()) };
    let wrong = || ReadError::at(1, "the header of this Quorate export has an unknown or malformed setting");
    let told = std::str::from_utf8(told).map_err(|_| wrong())?;
    let mut words = told.trim_start();
    while !words.is_empty() {
        let (name, rest) = words.split_once('=').ok_or_else(wrong)?;
        // The value of `init` is an EDN form that may contain spaces, so it always comes last.
        if name == "init" {
            let init = Reader::new(rest.as_bytes()).form()?.ok_or_else(wrong)?;
            form.meaning.init = init.value();
            return Ok(());
        }
        let (value, rest) = rest.split_once(' ').unwrap_or((rest, ""));
        match (name, value) {
            ("order", "times") => form.order = Order::Times,
            ("nil", "absent") => form.nil = NilReads::Absent,
            ("nil", "any") => form.nil = NilReads::Any,
            ("failed-cas", "mismatch") => form.meaning.failed_cas = FailedCas::Mismatch,
            ("failed-cas", "never") => form.meaning.failed_cas = FailedCas::Never,
            _ => return Err(wrong()),
        }
        words = rest.trim_start();
    }
    Ok(())
}

/// Approximate memory of parsed forms per byte of input.
const FORM_BYTES: usize = 6;

struct Events<'a, 'r> {
    found: Vec<Event<'a>>,
    passed_over: u64,
    room: &'r mut Room,
}

impl<'a> Events<'a, '_> {
    fn take(&mut self, form: Edn<'a>, line: u64) -> Result<(), ReadError> {
        match form {
            Edn::Map(pairs) => match event(pairs, line)? {
                Some(event) => {
                    self.room.take(event.bytes(), line)?;
                    self.found.push(event);
                }
                None => self.passed_over += 1,
            },
            Edn::Tagged(_, inner) => self.take(*inner, line)?,
            Edn::Many(forms) => forms.into_iter().try_for_each(|form| self.take(form, line))?,
            _ => return Err(ReadError::at(line, "an event must be a map")),
        }
        Ok(())
    }
}

/// Parses the events one at a time, including those inside vectors and lists, without keeping all forms in memory.
fn all_forms<'a>(reader: &mut Reader<'a>, events: &mut Events<'a, '_>) -> Result<(), ReadError> {
    let mut open: Vec<(u8, usize)> = Vec::new();
    loop {
        let byte = reader.next_byte();
        let line = reader.line();
        match (byte, open.last()) {
            (Some(b'['), _) => {
                let at = reader.open();
                open.push((b']', at));
            }
            (Some(b'('), _) => {
                let at = reader.open();
                open.push((b')', at));
            }
            (_, Some((close, at))) => match reader.item_of(*close, *at)? {
                Some(form) => events.take(form, line)?,
                None => drop(open.pop()),
            },
            (Some(b'{'), None) => {
                let before = reader.rest().len();
                let form = reader.form()?;
                match form.map(history_of) {
                    Some(Ok(history)) => {
                        // Here all events are in memory as forms before the first is converted.
                        events.room.take((before - reader.rest().len()) * FORM_BYTES, line)?;
                        history.into_iter().try_for_each(|form| events.take(form, line))?;
                    }
                    Some(Err(form)) => events.take(form, line)?,
                    None => {}
                }
            }
            (Some(_), None) => match reader.form()? {
                Some(form) => events.take(form, line)?,
                None => return Ok(()),
            },
            (None, None) => return Ok(()),
        }
    }
}

/// Extracts the `:history` of a map that describes a whole test. Returns any other form as the error.
fn history_of(form: Edn<'_>) -> Result<Vec<Edn<'_>>, Edn<'_>> {
    let is_history = |(name, value): &(Edn<'_>, Edn<'_>)| {
        matches!(name, Edn::Keyword(name) if name == "history") && matches!(value, Edn::Many(_))
    };
    let Edn::Map(pairs) = form else { return Err(form) };
    match pairs.iter().position(is_history) {
        Some(at) => match pairs.into_iter().nth(at) {
            Some((_, Edn::Many(history))) => Ok(history),
            _ => unreachable!("the entry was matched above"),
        },
        None => Err(Edn::Map(pairs)),
    }
}

/// Converts a map to an event. Returns `None` for a nemesis event.
pub(crate) fn event<'a>(pairs: Vec<(Edn<'a>, Edn<'a>)>, line: u64) -> Result<Option<Event<'a>>, ReadError> {
    let wrong = |reason: String| ReadError::at(line, reason);
    let (mut process, mut phase, mut called, mut time, mut index) = (None, None, None, None, None);
    let (mut value, mut is_final, mut more) = (Edn::Nil, false, None::<Box<More<'a>>>);
    for (name, shown) in pairs {
        let name = match &name {
            Edn::Keyword(name) | Edn::Text(name) => name.as_ref(),
            _ => continue,
        };
        match name {
            "process" => process = Some(shown),
            "type" => phase = Some(shown),
            "f" => called = Some(shown),
            "time" => time = Some(shown),
            "index" => index = Some(shown),
            "value" => value = shown,
            "final?" => is_final = shown == Edn::Token("true"),
            "seen" => more.get_or_insert_default().seen = Some(shown.value()),
            _ if shown == Edn::Nil => {}
            "client" => more.get_or_insert_default().client = Some(name_of(shown)),
            "key" => more.get_or_insert_default().key = Some(name_of(shown)),
            "error" => more.get_or_insert_default().error = Some(word_for(&shown)),
            "version" => more.get_or_insert_default().version = Some(shown.value()),
            "level" => {
                let level = shown.word().and_then(Level::from_name);
                more.get_or_insert_default().level = level.ok_or_else(|| wrong("unknown :level".to_string()))?;
            }
            _ => {}
        }
    }
    let client = match process {
        Some(Edn::Keyword(name)) if name == "nemesis" => return Ok(None),
        None | Some(Edn::Nil) => return Err(wrong(":process is missing".to_string())),
        // Process 1 and process "1" are different, so keep the quotes.
        Some(Edn::Text(name)) if name.parse::<i64>().is_ok() => format!("{name:?}").into(),
        Some(process) => name_of(process),
    };
    let word = |form: &Option<Edn<'_>>, name: &str| match form.as_ref().and_then(Edn::word) {
        Some(word) => Ok(word.to_string()),
        None => Err(wrong(format!("{name} is missing"))),
    };
    let (phase_name, call_name) = (word(&phase, ":type")?, word(&called, ":f")?);
    let phase = Phase::from_name(&phase_name).ok_or_else(|| wrong(format!("unknown :type :{phase_name}")))?;
    let kind = Kind::from_name(call_name.as_bytes()).ok_or_else(|| wrong(format!("unknown :f :{call_name}")))?;
    let value = if kind == Kind::Txn { micro_operations(value.value()) } else { value.value() };
    Ok(Some(Event { line, client, phase, kind, is_final, value, time: whole(time), index: whole(index), more }))
}

fn whole(form: Option<Edn<'_>>) -> Option<Time> {
    if let Some(Edn::Int(number)) = form { Some(number) } else { None }
}

/// Returns the name of a client or key: the text of a string or token, or the EDN of any other form.
fn name_of(form: Edn<'_>) -> Cow<'_, str> {
    match form {
        Edn::Text(text) => text,
        Edn::Token(text) => text.into(),
        other => super::whole_name(&other.value()).into(),
    }
}

/// Returns the name of an error. For a vector such as `[:timeout "after 5 s"]`, that is its first element.
fn word_for(error: &Edn<'_>) -> String {
    match error {
        Edn::Text(text) => text.to_string(),
        Edn::Many(parts) if !parts.is_empty() => word_for(&parts[0]),
        other => super::whole_name(&other.value()),
    }
}

/// Converts the names of a transaction's micro-operations from keywords to strings.
pub(crate) fn micro_operations(value: Value) -> Value {
    let Value::List(all) = &value else { return value };
    let named = all.iter().map(|micro| match micro {
        Value::List(parts) => match parts.as_slice() {
            [Value::Token(name), rest @ ..] => {
                let name = Value::text(name.strip_prefix(':').unwrap_or(name));
                Value::list([&[name], rest].concat())
            }
            _ => micro.clone(),
        },
        other => other.clone(),
    });
    Value::list(named.collect())
}
