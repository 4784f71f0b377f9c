//! Parser for Quorate's native history format: one JSON object per line.
//!
//! ```json
//! {"quorate_history":1,"model":"kv","clock":"us"}
//! {"p":"c1","f":"put","k":"reg/k3","v":"v7","inv":1620000,"ret":1640000,"r":"ok","ver":"9f3a.n1.7","level":"quorum"}
//! {"p":"c2","f":"cas","k":"reg/k3","from":"v7","to":"v8","inv":1650000,"ret":null,"r":"info"}
//! {"p":"c3","f":"get","k":"reg/k3","inv":1660000}
//! {"p":"c3","ret":1670000,"r":"ok","v":"v8"}
//! ```
//!
//! A line with `inv` and either `ret` or `r` is a complete operation. A line with only `inv` is an invocation, and a
//! line without `inv` completes its client's open operation. The outcome is unknown if the operation has `"ret":null`
//! or `"r":"info"`, or never completes. A failed compare-and-set may report the value it observed (`"seen"`). The
//! completion may supply fields that the invocation omits (`v`, `from`, `k`). Any other kind of line is an error,
//! unless its first field starts with `x-` and it has no operation fields.
//!
//! When operations take two lines, line order is the event order and breaks ties between equal times. When one line
//! holds a complete operation, events with equal times are concurrent.
//!
//! Large inputs are split at line boundaries and parsed in parallel.

mod chunks;
mod joining;
mod times;

pub(crate) use chunks::for_each_chunk;
use joining::HistoryAssembler;
pub(crate) use joining::{PresentFields, check_unfinished, complete_operation};

use std::io::{BufRead, Read};

use super::clock_time::RawTime;
use super::error_field::{error_text, outcome_of_error};
use super::json::Scanner;
use super::limits::{ReadLimits, drop_in_background};
use super::lookalike::{Lookalike, UnknownFields, misnamed_field};
use super::micro_operations::{is_transaction, reject_log_transaction};
use super::objects::ObjectSplitter;
use super::result_fields::{check_expected, parse_flag, parse_seek, reconcile};
use super::unknown_fields::{IgnoredFields, is_irrelevant};
use super::{Order, ParsedHistory, ReadError};
use crate::Value;
use crate::history::log_messages::Seek;
use crate::history::{
    ClientId, Clock, FailedCas, KeyId, Kind, Level, Meaning, NEVER, Names, Operation, Outcome, TIME_MIN, Time,
};

/// Slightly less than a typical line length, used to preallocate. Unused capacity costs nothing.
const TYPICAL_LINE_BYTES: usize = 48;

/// A parsed line. Its client and key ids are local to its chunk.
pub(crate) enum Item {
    Complete(Operation),
    /// An invocation, with the name of its first unknown field.
    Invoke(Operation, Option<Box<str>>),
    Return(Operation, PresentFields),
    /// The exact times of the next item, which holds them rounded down. Only for times that are not plain integers.
    Times(ExactTimes),
    Clock(Clock),
    Meaning(Meaning),
}

/// The invocation time and the return time of a line, where they are not plain integers.
pub(crate) type ExactTimes = [Option<RawTime>; 2];

/// Placeholder for a line without a client. Each such operation gets a client of its own.
const NO_CLIENT: ClientId = ClientId(u32::MAX);

/// The parsed lines of one chunk.
#[derive(Default)]
pub(crate) struct Chunk {
    pub(crate) items: Vec<Item>,
    pub(crate) clients: Names,
    pub(crate) keys: Names,
    /// Whether a line names the empty string as its key.
    pub(crate) names_empty_key: bool,
    pub(crate) ignored: IgnoredFields,
    lines: u64,
    /// Number of comment or padding lines skipped.
    comments: u64,
    error: Option<(u64, String)>,
}

/// Reads a history with one object per line.
pub(crate) fn read(
    input: impl Read,
    order: Option<Order>,
    budget: &mut ReadLimits,
) -> Result<ParsedHistory, ReadError> {
    let mut assembler = HistoryAssembler::new(order);
    match for_each_chunk(input, &budget.clone(), |chunk, first_line| assembler.add_chunk(chunk, first_line, budget)) {
        Ok(()) => assembler.finish(budget),
        Err(error) => {
            if matches!(error, ReadError::Ended(_)) {
                drop_in_background(assembler);
            }
            Err(error)
        }
    }
}

/// Reads a history from JSON objects in any layout.
pub(crate) fn read_objects(
    bytes: &[u8],
    order: Option<Order>,
    budget: &mut ReadLimits,
) -> Result<ParsedHistory, ReadError> {
    /// Items are charged to the budget only when their chunk is added.
    const CHUNK_ITEMS_MAX: usize = 1024;
    let mut assembler = HistoryAssembler::new(order);
    let mut objects = ObjectSplitter::new(bytes);
    let mut chunk = Chunk::default();
    while let Some((line, object)) = objects.next_object()? {
        budget.check_json_fits(object, line)?;
        chunk.lines = line;
        let mut scanner = Scanner::new(object);
        let item = scan_line(&mut scanner, &mut chunk);
        chunk.items.extend(item.map_err(|reason| objects.locate_error(line, object, &scanner, &reason))?);
        if chunk.items.len() >= CHUNK_ITEMS_MAX {
            assembler.add_chunk(&mut std::mem::take(&mut chunk), 0, budget)?;
        }
    }
    assembler.add_chunk(&mut chunk, 0, budget)?;
    let mut read = assembler.finish(budget)?;
    read.notes.extend(objects.note());
    Ok(read)
}

fn scan(mut text: &[u8], chunk: &mut Chunk) {
    (chunk.clients, chunk.keys, chunk.lines) = (Names::default(), Names::default(), 0);
    chunk.items.reserve(text.len() / TYPICAL_LINE_BYTES);
    let mut rest = text;
    while !rest.is_empty() {
        chunk.lines += 1;
        let line_bytes = rest.skip_until(b'\n').expect("reading from a slice cannot fail");
        let line = text[..line_bytes].trim_ascii_end();
        text = rest;
        if line.is_empty() {
            continue;
        }
        let mut scanner = Scanner::new(line);
        match scan_line(&mut scanner, chunk) {
            Ok(Some(item)) => chunk.items.push(item),
            Ok(None) => {}
            Err(_) if is_ignorable_line(line) => chunk.comments += 1,
            Err(reason) => {
                chunk.error = Some((chunk.lines, scanner.with_column(reason)));
                return;
            }
        }
    }
}

/// Returns whether a line that failed to parse can be skipped: a comment, or padding left by a file system.
#[cold]
fn is_ignorable_line(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    line.starts_with(b"#") || line.starts_with(b"//") || line.iter().all(|byte| matches!(byte, 0 | 0x1a))
}

#[derive(Default)]
struct Fields {
    client: Option<u32>,
    key: Option<u32>,
    kind: Option<Kind>,
    delete: bool,
    value: Option<Value>,
    expected: Option<Value>,
    seen: Option<Value>,
    version: Option<Value>,
    invoke: Option<Time>,
    ret: Option<Time>,
    exact_times: Option<Box<ExactTimes>>,
    outcome: Option<Outcome>,
    level: Level,
    is_final: bool,
    seek: Option<Seek>,
    error: Option<Value>,
    /// The first unknown field, unless the line was already known to have a completion.
    first_unknown: Option<Box<str>>,
    unknown: Option<Box<UnknownFields>>,
    /// Fields that are only valid in the header line.
    header: Option<Box<Header>>,
    /// Whether the first field is an extension field (`x-` prefix).
    is_extension: bool,
    field_count: u32,
    /// One bit per field seen so far. Duplicate fields are rejected, because one of the values would be lost.
    present_fields: u32,
}

#[derive(Default)]
struct Header {
    clock: Option<Clock>,
    meaning: Meaning,
    /// Whether the line has `quorate_history`. On other lines, header fields are ignored.
    has_version: bool,
}

impl Fields {
    fn resembling(&self, wanted: Lookalike) -> Option<&str> {
        self.unknown.as_ref()?.resembling(wanted)
    }

    /// Returns the outcome of an operation that returned without a result.
    fn implied_outcome(&self) -> Result<Outcome, String> {
        let ambiguous = |name| format!("the operation has \"{name}\" but no \"r\" (result); add ok, fail or info");
        let lookalike = self.resembling(Lookalike::Result).or(self.resembling(Lookalike::Error));
        match (self.error.as_ref().map_or(Some(Outcome::Ok), |error| outcome_of_error(&error_text(error))), lookalike) {
            (None, _) => Err(ambiguous("error")),
            (Some(Outcome::Ok), Some(name)) => Err(ambiguous(name)),
            (Some(outcome), _) => Ok(outcome),
        }
    }

    #[cold]
    fn header(&mut self) -> &mut Header {
        self.header.get_or_insert_default()
    }

    #[inline(always)]
    fn mark_present(&mut self, bit: u32, name: &[u8]) -> Result<(), String> {
        let (before, bit) = (self.present_fields, 1 << bit);
        self.present_fields |= bit;
        if before & bit == 0 { Ok(()) } else { Err(duplicate_field_error(name)) }
    }
}

#[cold]
fn duplicate_field_error(name: &[u8]) -> String {
    format!("duplicate field {:?}", String::from_utf8_lossy(name))
}

fn scan_line(scanner: &mut Scanner<'_>, chunk: &mut Chunk) -> Result<Option<Item>, String> {
    let mut fields = Fields::default();
    scanner.object(|scanner, name| parse_field(scanner, name, &mut fields, chunk))?;
    scanner.end()?;
    let is_event = fields.kind.is_some() || fields.invoke.is_some() || fields.ret.is_some() || fields.outcome.is_some();
    if let Some(header) = fields.header.take_if(|header| header.has_version) {
        return apply_header(*header, is_event, chunk);
    }
    if fields.is_extension && !is_event {
        return Ok(None);
    }
    let lacks_invoke = fields.invoke.is_none();
    let kind = match fields.kind {
        Some(kind) => kind,
        None if lacks_invoke => Kind::Read,
        None if fields.value.as_ref().is_some_and(is_transaction) => Kind::Txn,
        None => return Err("\"f\" (the operation type) is missing".to_string()),
    };
    let has_completion = fields.ret.is_some() || fields.outcome.is_some();
    let client = match fields.client {
        Some(client) => ClientId(client),
        None if has_completion && !lacks_invoke => NO_CLIENT,
        None => return Err("\"p\" (the client) is missing".to_string()),
    };
    let mut given = PresentFields {
        kind: fields.kind.is_some(),
        is_delete: fields.delete,
        key: fields.key.is_some(),
        expected: fields.expected.is_some(),
        value: fields.value.is_some(),
        misnamed_value: fields.value.is_none() && fields.resembling(Lookalike::Value).is_some(),
        version: fields.version.is_some(),
        seen: fields.seen.is_some(),
        level: fields.level != Level::Unspecified,
        is_final: fields.is_final,
        error: fields.error.is_some(),
        unknown: None,
    };
    let key = match fields.key {
        Some(key) => key,
        // A completion needs no key: it inherits the key of its invocation.
        None if lacks_invoke => 0,
        None => match fields.resembling(Lookalike::Key) {
            Some(name) => return Err(format!("the operation has no key, and {}", misnamed_field(name, "k"))),
            None => chunk.keys.number(""),
        },
    };
    let ret = fields.ret.unwrap_or(NEVER);
    let outcome = match fields.outcome {
        Some(outcome) => outcome,
        None if ret < NEVER => fields.implied_outcome()?,
        None => Outcome::Unknown,
    };
    if ret == NEVER && outcome == Outcome::Ok && has_completion {
        return Err("the operation is ok but has no \"ret\" (return time)".to_string());
    }
    if kind == Kind::Read && outcome == Outcome::Ok && fields.value.is_none() && has_completion && !lacks_invoke {
        return Err("the read is ok but has no \"v\" (value)".to_string());
    }
    if !kind.needs_no_value() && !fields.delete && fields.value.is_none() && has_completion && !lacks_invoke {
        return Err("the written value is missing".to_string());
    }
    if let Some(unknown) = fields.unknown {
        chunk.ignored.add(&unknown.claims);
        given.unknown = Some(unknown);
    }
    if !lacks_invoke {
        given.check_result(kind, outcome)?;
    }
    let invoke = fields.invoke.unwrap_or(TIME_MIN);
    if invoke > ret {
        let [exact_invoke, exact_ret] = *fields.exact_times.unwrap_or_default();
        let (invoke, ret) =
            (exact_invoke.unwrap_or(RawTime::integer(invoke)), exact_ret.unwrap_or(RawTime::integer(ret)));
        return Err(format!("the operation returns at time {ret} but was invoked at time {invoke}"));
    }
    let is_invocation = !has_completion && !lacks_invoke;
    // The completion may still supply the value.
    let default_value =
        if is_invocation && !kind.needs_no_value() && !fields.delete { Value::Any } else { Value::Absent };
    // The value of a delete, such as the old value or a count, is not written.
    let value = fields.value.filter(|_| !fields.delete).unwrap_or(default_value);
    reject_log_transaction(kind, &value)?;
    let mut operation = Operation::new(client, KeyId(key), kind, value, invoke, ret);
    operation.line = chunk.lines as u32;
    operation.level = fields.level;
    operation.is_final = fields.is_final;
    operation.mark_seek(fields.seek);
    if let Some(error) = fields.error {
        operation.set_error(Some(&error_text(&error)));
    }
    operation.outcome = outcome;
    if outcome == Outcome::Unknown {
        operation.ret = if lacks_invoke { ret } else { NEVER };
    }
    match fields.expected {
        Some(expected) => {
            // A completion need not name its operation, so it is checked with its invocation.
            if !lacks_invoke {
                check_expected(kind, &expected)?;
            }
            operation.set_expected(expected);
        }
        None if kind == Kind::Cas && is_invocation => operation.set_expected(Value::Any),
        None if kind == Kind::Cas && !lacks_invoke => {
            return Err("\"from\" (the expected value) of the cas is missing".to_string());
        }
        None => {}
    }
    if fields.seen.is_some() {
        operation.set_seen(fields.seen);
    }
    if fields.version.is_some() {
        operation.set_version(fields.version);
    }
    if let Some(times) = fields.exact_times {
        chunk.items.push(Item::Times(*times));
    }
    Ok(Some(match (lacks_invoke, has_completion) {
        (true, true) => Item::Return(operation, given),
        (true, false) => return Err("neither \"inv\" nor \"ret\" is given".to_string()),
        (false, true) => {
            reconcile(&mut operation)?;
            given.check_unknown_fields(&operation)?;
            Item::Complete(operation)
        }
        (false, false) => Item::Invoke(operation, fields.first_unknown),
    }))
}

/// Handles the header line of a file.
#[cold]
fn apply_header(header: Header, is_event: bool, chunk: &mut Chunk) -> Result<Option<Item>, String> {
    if is_event {
        return Err("the header line must not contain an operation".to_string());
    }
    if header.meaning != Meaning::default() {
        chunk.items.push(Item::Meaning(header.meaning));
    }
    Ok(header.clock.map(Item::Clock))
}

fn parse_field(scanner: &mut Scanner<'_>, name: &[u8], fields: &mut Fields, chunk: &mut Chunk) -> Result<(), String> {
    fields.field_count += 1;
    match name {
        b"p" | b"client" | b"process" => {
            fields.mark_present(0, name)?;
            fields.client = if scanner.is_null() { None } else { Some(parse_name(scanner, &mut chunk.clients)?) };
        }
        b"k" | b"key" => {
            fields.mark_present(1, name)?;
            chunk.names_empty_key |= scanner.is_empty_string();
            fields.key = Some(parse_name(scanner, &mut chunk.keys)?);
        }
        b"f" | b"op" => {
            fields.mark_present(2, name)?;
            let kind_name = scanner.string()?;
            fields.delete = Kind::is_delete_name(&kind_name);
            fields.kind = Some(
                Kind::from_name(&kind_name)
                    .ok_or_else(|| format!("unknown \"f\" (operation type): {}", kind_name.escape_ascii()))?,
            );
        }
        b"v" | b"to" | b"value" => {
            fields.mark_present(3, name)?;
            fields.value = Some(scanner.value()?);
        }
        b"from" | b"expected" => {
            fields.mark_present(4, name)?;
            fields.expected = Some(scanner.value()?);
        }
        b"seen" => {
            fields.mark_present(5, name)?;
            fields.seen = Some(scanner.value()?);
        }
        b"ver" | b"version" => {
            fields.mark_present(6, name)?;
            fields.version = if scanner.is_null() { None } else { Some(scanner.value()?) };
        }
        b"inv" | b"invoke" => {
            fields.mark_present(7, name)?;
            fields.invoke = Some(time(scanner, fields, false)?);
        }
        b"ret" | b"return" => {
            fields.mark_present(8, name)?;
            fields.ret = Some(if scanner.is_null() { NEVER } else { time(scanner, fields, true)? });
        }
        b"r" | b"result" => {
            fields.mark_present(9, name)?;
            fields.outcome = Some(match &*scanner.string()? {
                b"ok" => Outcome::Ok,
                b"fail" => Outcome::Fail,
                b"info" => Outcome::Unknown,
                other => {
                    return Err(format!("unknown \"r\" (result): {}; expected ok, fail or info", other.escape_ascii()));
                }
            });
        }
        b"level" => {
            fields.mark_present(10, name)?;
            let name = scanner.string()?;
            let level = std::str::from_utf8(&name).ok().and_then(Level::from_name);
            fields.level = level.ok_or_else(|| format!("unknown level: {}", name.escape_ascii()))?;
        }
        b"final" => {
            fields.mark_present(11, name)?;
            fields.is_final = parse_flag("final", &String::from_utf8_lossy(scanner.raw_value()?))?;
        }
        b"error" => {
            fields.mark_present(12, name)?;
            fields.error = if scanner.is_null() { None } else { Some(scanner.value()?) };
        }
        b"quorate_history" => {
            fields.mark_present(13, name)?;
            fields.header().has_version = true;
            match scanner.timestamp()?.and_then(RawTime::as_integer).ok_or("\"quorate_history\" must be 1")? {
                1 => {}
                version => return Err(format!("unsupported history format version {version}; expected 1")),
            }
        }
        b"clock" => {
            fields.mark_present(14, name)?;
            let name = scanner.string()?;
            let clock = std::str::from_utf8(&name).ok().and_then(Clock::from_name);
            fields.header().clock = Some(clock.ok_or_else(|| format!("unknown clock: {}", name.escape_ascii()))?);
        }
        b"failed_cas" => {
            fields.mark_present(15, name)?;
            fields.header().meaning.failed_cas = match &*scanner.string()? {
                b"never" => FailedCas::Never,
                b"mismatch" => FailedCas::Mismatch,
                other => {
                    return Err(format!("unknown failed_cas: {}; expected never or mismatch", other.escape_ascii()));
                }
            };
        }
        b"init" => {
            fields.mark_present(16, name)?;
            fields.header().meaning.init = scanner.value()?;
        }
        b"seek" => {
            fields.mark_present(17, name)?;
            fields.seek = parse_seek(&scanner.value()?)?;
        }
        b"quorate_trace" => {
            return Err("this is a simulator trace, not a history; check it with `quorate replay`".to_string());
        }
        _ => {
            if fields.ret.is_none() && fields.outcome.is_none() && fields.first_unknown.is_none() {
                fields.first_unknown = Some(String::from_utf8_lossy(name).into());
            }
            fields.is_extension |= fields.field_count == 1 && name.starts_with(b"x-");
            skip_unknown_field(scanner, name, fields)?;
        }
    }
    Ok(())
}

/// Skips an unknown field, but remembers it unless it is known to be irrelevant.
fn skip_unknown_field(scanner: &mut Scanner<'_>, name: &[u8], fields: &mut Fields) -> Result<(), String> {
    if is_irrelevant(name) {
        return scanner.skip_value();
    }
    let text = String::from_utf8_lossy(scanner.raw_value()?).trim_matches('"').to_ascii_lowercase();
    let unknown = fields.unknown.get_or_insert_default();
    unknown.claims.add(name, &text);

    let is_harmless = match Lookalike::of(name) {
        None => true,
        Some(Lookalike::Value | Lookalike::Key) => text == "null",
        Some(Lookalike::Result) => matches!(text.as_str(), "ok" | "success" | "succeeded" | "true" | "200"),
        Some(Lookalike::Error) => outcome_of_error(&text) == Some(Outcome::Ok),
    };
    if !is_harmless {
        unknown.add(name);
    }
    Ok(())
}

fn time(scanner: &mut Scanner<'_>, fields: &mut Fields, is_return: bool) -> Result<Time, String> {
    let time = match scanner.plain_integer() {
        Some(time) => time,
        None if is_return && scanner.is_infinity() => NEVER,
        None => {
            let exact = scanner.timestamp()?.ok_or("the time is out of range, rounded, or not a number or a date")?;
            if exact.whole != NEVER {
                fields.exact_times.get_or_insert_default()[usize::from(is_return)] = Some(exact);
            }
            exact.whole
        }
    };
    // Recorders for Porcupine write the largest integer for an operation that never returned.
    let is_valid = (TIME_MIN..NEVER).contains(&time) || is_return && time == NEVER;
    if is_valid { Ok(time) } else { Err(format!("time {time} is out of range")) }
}

/// Parses and interns a client or key name, which is a string or a number.
fn parse_name(scanner: &mut Scanner<'_>, names: &mut Names) -> Result<u32, String> {
    if scanner.is_string() {
        let name = scanner.string()?;
        if let Some(number) = names.find_bytes(&name) {
            return Ok(number);
        }
        return match std::str::from_utf8(&name) {
            Ok(name) => Ok(names.number(name)),
            Err(_) => Err("a client or key name is not valid UTF-8".to_string()),
        };
    }
    match scanner.value()? {
        Value::Int(number) => Ok(names.number(&number.to_string())),
        value => match value.as_bytes().map(|bytes| std::str::from_utf8(bytes)) {
            Some(Ok(text)) => Ok(names.number(text)),
            Some(Err(_)) => Ok(names.number(&value.to_string())),
            None => Err("a client or key name must be a string or a number".to_string()),
        },
    }
}
