//! History parsers: convert bytes in a named or auto-detected format into a [`History`].
//!
//! A parser either accepts the whole file or reports the line that it cannot parse. A partly parsed history is never
//! checked.

pub(crate) mod archive;
mod clock_time;
mod completion;
mod consumers;
mod csv;
pub(crate) mod dump;
mod edn;
mod error_field;
mod event;
mod events;
mod folder;
mod fressian;
mod jepsen;
mod jepsen_json;
mod jepsen_log;
mod jepsen_store;
mod json;
mod jsonl;
mod layers;
mod limits;
mod lookalike;
mod micro_operations;
mod missing_keys;
mod missing_values;
mod objects;
mod reply;
mod result_fields;
mod stream;
mod text;
mod time_scale;
mod unknown_fields;
mod zstd;

use std::error::Error;
use std::io::{self, Read};

use crate::Value;
use crate::format::print::EDN_HEADER_PREFIX;
use crate::history::{Clock, History, KeyId, Kind, MicroOpKind, Operation, Outcome, parse_micro_op};
use crate::model::ModelKind;
use crate::options::Options;
pub(crate) use error_field::outcome_of_error;
pub(crate) use folder::find_history_file;
pub(crate) use layers::Layers;
pub(crate) use limits::{ReadLimits, drop_in_background};
pub use stream::StreamReport;
pub(crate) use stream::{StreamDetails, check_events};
pub(crate) use unknown_fields::IgnoredFields;

/// The reason a history could not be read. None of it was checked.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A line is not valid in this format.
    #[error("{}{}", line_prefix(*line), crate::escape(reason))]
    Line {
        /// The 1-based line number, or 0 if the error has no particular line.
        line: u64,
        /// A description of the problem.
        reason: String,
    },
    /// The history exceeds the memory budget. There is no verdict.
    #[error("{}the history exceeds the memory budget of {bytes_max} bytes", line_prefix(*line))]
    Memory {
        /// The 1-based line at which the budget was exceeded, or 0 if it is unknown.
        line: u64,
        /// The memory budget, [`crate::Budget::bytes`].
        bytes_max: usize,
    },
    /// Reading was interrupted by the time limit, a signal or a failed allocation. There is no verdict.
    #[error("reading was stopped by {0}")]
    Ended(&'static str),
    /// The input could not be read.
    #[error("{0}")]
    Io(io::Error),
}

/// An interruption, wrapped in an I/O error so that it can pass through the decompressors.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("reading was stopped by {0}")]
pub(crate) struct Interrupted(pub(crate) &'static str);

impl Interrupted {
    /// Returns the interruption inside `error`, if there is one.
    fn from_io_error(error: &io::Error) -> Option<Self> {
        let inner: &(dyn Error + 'static) = error.get_ref()?;
        std::iter::successors(Some(inner), |cause| (*cause).source()).find_map(|cause| {
            cause.downcast_ref().copied().or_else(|| Interrupted::from_io_error(cause.downcast_ref()?))
        })
    }
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::OutOfMemory {
            return ReadError::Ended("memory");
        }
        match Interrupted::from_io_error(&error) {
            Some(Interrupted(cause)) => ReadError::Ended(cause),
            None => error.downcast().unwrap_or_else(ReadError::Io),
        }
    }
}

fn line_prefix(line: u64) -> String {
    if line == 0 { String::new() } else { format!("line {line}: ") }
}

impl ReadError {
    pub(crate) fn at(line: u64, reason: impl Into<String>) -> Self {
        ReadError::Line { line, reason: reason.into() }
    }
}

/// The supported history formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    /// The native format: one JSON object per line.
    Jsonl,
    /// Jepsen's EDN.
    JepsenEdn,
    /// Jepsen's events as JSON.
    JepsenJson,
    /// Jepsen's text formats: logs and `history.txt`.
    JepsenLog,
    /// Porcupine's key-value EDN.
    PorcupineKv,
    /// Values separated by commas, semicolons or tabs, with named columns.
    Csv,
}

impl Format {
    const ALL: [Format; 6] =
        [Format::Jsonl, Format::JepsenEdn, Format::JepsenJson, Format::JepsenLog, Format::PorcupineKv, Format::Csv];

    /// Returns the name used on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Format::Jsonl => "jsonl",
            Format::JepsenEdn => "jepsen-edn",
            Format::JepsenJson => "jepsen-json",
            Format::JepsenLog => "jepsen-log",
            Format::PorcupineKv => "porcupine-kv",
            Format::Csv => "csv",
        }
    }

    /// Parses a format name. Returns `None` for `auto` and for unknown names.
    pub fn from_name(name: &str) -> Option<Self> {
        Format::ALL.into_iter().find(|format| format.name() == name)
    }

    /// Detects the format from the first bytes of a file.
    pub fn recognise(prefix: &[u8]) -> Option<Self> {
        let text = text::skip_preamble(prefix);
        match text.first()? {
            b'[' if jepsen_log::has_events(text.split(|byte| *byte == b'\n').next()?) => Some(Format::JepsenLog),
            b'{' | b'[' | b'(' | b';' | b'#' | b'^' => Some(match json::classify_first_object(text) {
                Some(names) if names.is_event => Format::JepsenJson,
                Some(_) => Format::Jsonl,
                None if text.windows(4).any(|window| window == b":key") => Format::PorcupineKv,
                None => Format::JepsenEdn,
            }),
            _ if csv::is_header(text) => Some(Format::Csv),
            _ if jepsen_log::is_log(text) || jepsen_log::has_events(text) => Some(Format::JepsenLog),
            _ => None,
        }
    }
}

/// How a read that returned nil is interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NilReads {
    /// The read did not report its value, as in Knossos. As a format's default, this applies only to registers.
    Any,
    /// The read observed that the key was absent.
    Absent,
}

impl NilReads {
    /// Returns the other interpretation.
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            NilReads::Any => NilReads::Absent,
            NilReads::Absent => NilReads::Any,
        }
    }

    /// Returns the value that such a read is given.
    pub(crate) fn value(self) -> Value {
        match self {
            NilReads::Any => Value::Any,
            NilReads::Absent => Value::Absent,
        }
    }

    /// Returns the interpretation as text for the report.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            NilReads::Any => "any value",
            NilReads::Absent => "absent",
        }
    }
}

/// How events are ordered in formats that record invocations and completions separately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// By their position in the file, or by their indexes. This also orders events with equal times.
    #[default]
    Events,
    /// By time only, so that events with equal times are concurrent. Use this for files merged from multiple recorders.
    Times,
}

/// How keys are identified in formats where the value may contain the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Keys {
    /// Values are `[k v]` tuples if every invocation has a two-element vector: `[k nil]` for reads, `[k [old new]]` for
    /// swaps.
    #[default]
    Auto,
    /// Values are always `[k v]` tuples.
    Tuples,
    /// There is a single key, whatever the values look like.
    One,
}

/// Options for parsing a history.
#[derive(Clone, Debug, Default)]
pub struct ReadOptions {
    /// The format. By default it is detected from the content.
    pub format: Option<Format>,
    /// The CSV column names. By default they are taken from the first row.
    pub columns: Option<String>,
    /// How events are ordered. By default, as stated in the header of a Quorate export, if there is one.
    pub order: Option<Order>,
    /// How nil reads are interpreted. By default, as is usual for the format.
    pub nil: Option<NilReads>,
    /// How keys are identified.
    pub keys: Keys,
}

/// A parsed history and its source format.
#[derive(Debug)]
pub struct Recorded {
    /// The history.
    pub history: History,
    /// The source format.
    pub format: Format,
    /// Short notes on anything that the parser inferred or skipped.
    pub notes: Vec<String>,
    /// How nil reads were interpreted, if the format leaves that open.
    pub nil: Option<NilReads>,
    /// The names of the fields and columns that the format does not define, up to a limit. They are not checked.
    pub unknown_fields: Vec<String>,
    /// Whether the file shows that the recording was interrupted, so that its last events may be missing.
    pub is_truncated: bool,
}

impl Recorded {
    /// Returns the default checker options for this history. The initial value and the meaning of a failed
    /// compare-and-set depend on the format, and cannot be derived from the operations.
    pub fn options(&self) -> Options {
        let meaning = self.history.meaning().clone();
        Options { init: meaning.init, failed_cas: meaning.failed_cas, ..Options::default() }
    }

    /// Returns the number of reads that returned nil.
    pub(crate) fn nil_reads(&self) -> usize {
        let Some(nil_value) = self.nil.map(NilReads::value) else { return 0 };
        let count_in_steps =
            |txn: &Operation| committed_steps(txn).iter().filter(|step| is_read_of(step, &nil_value)).count();
        let count = |call: &Operation| usize::from(is_ok_read(call) && call.value == nil_value) + count_in_steps(call);
        self.history.operations().iter().map(count).sum()
    }

    /// Applies the format's interpretation of nil to reads inside transactions. The isolation level checks do not use
    /// this, because they treat nil as the initial value.
    pub(crate) fn reinterpret_nil_in_transactions(&mut self) {
        if self.nil == Some(NilReads::Any) {
            reinterpret_nil(&mut self.history, NilReads::Absent, NilReads::Any);
        }
    }

    /// Returns a copy of the history with its nil reads interpreted as `to`.
    pub(crate) fn with_nil_as(&self, to: NilReads) -> History {
        let mut history = self.history.clone();
        if let Some(from) = self.nil {
            reinterpret_nil(&mut history, from, to);
        }
        history
    }
}

/// Returns the micro-operations of a committed transaction, or nothing for any other operation.
fn committed_steps(call: &Operation) -> &[Value] {
    if call.kind == Kind::Txn && call.outcome == Outcome::Ok { call.value.items().unwrap_or_default() } else { &[] }
}

fn is_read_of(step: &Value, value: &Value) -> bool {
    matches!(parse_micro_op(step), Some((MicroOpKind::Read, _, observed)) if observed == value)
}

fn is_ok_read(operation: &Operation) -> bool {
    operation.kind == Kind::Read && operation.outcome == Outcome::Ok
}

fn set_nil(read: &mut Operation, meaning: NilReads) {
    read.value = meaning.value();
    // In an export, this error would make the read absent again.
    if read.has_missing_key_error() {
        read.set_error(None);
    }
}

fn reinterpret_nil(history: &mut History, from: NilReads, to: NilReads) {
    for call in history.operations_mut() {
        if is_ok_read(call) && call.value == from.value() {
            set_nil(call, to);
        } else if committed_steps(call).iter().any(|step| is_read_of(step, &from.value())) {
            let convert = |step: &Value| match step.items() {
                Some([name, register, ..]) if is_read_of(step, &from.value()) => {
                    Value::list(vec![name.clone(), register.clone(), to.value()])
                }
                _ => step.clone(),
            };
            call.value = Value::list(committed_steps(call).iter().map(convert).collect());
        }
    }
}

/// Returns a complete and unambiguous name for a value that is not a string.
pub(crate) fn canonical_name(value: &Value) -> String {
    crate::format::print::edn(value)
}

/// Number of leading bytes used to detect the format.
const DETECTION_BYTES: usize = 64 << 10;

/// Reads a history. If `format` or `columns` (for CSV) is `None`, it is detected from the content.
pub fn read(input: impl Read, format: Option<Format>, columns: Option<&str>) -> Result<Recorded, ReadError> {
    read_with(input, &ReadOptions { format, columns: columns.map(str::to_string), ..ReadOptions::default() })
}

/// Reads a history with the given options.
pub fn read_with(input: impl Read, options: &ReadOptions) -> Result<Recorded, ReadError> {
    read_within(input, options, &mut ReadLimits::unlimited())
}

/// Like `read_with`, but fails if the history exceeds the given limits.
pub(crate) fn read_within(
    input: impl Read,
    options: &ReadOptions,
    limits: &mut ReadLimits,
) -> Result<Recorded, ReadError> {
    let mut layers = Layers::default();
    let input = archive::unpack(Box::new(input), &mut layers, limits)?;
    let mut recorded = parse(input, layers.notes, options, limits)?;
    recorded.is_truncated = layers.is_truncated;

    recorded.notes.extend(error_field::contradiction(&recorded.history));
    recorded.notes.extend(result_fields::missing_key_note(&recorded.history));
    recorded.notes.extend(result_fields::empty_queue_note(&recorded.history));
    if options.columns.is_some() && recorded.format != Format::Csv {
        recorded.notes.push(no_effect("--columns", "the format is not csv"));
    }
    if options.keys != Keys::Auto && recorded.format == Format::Jsonl {
        recorded.notes.push(no_effect("--keys", "the key is a field of its own"));
    }
    Ok(recorded)
}

/// Returns the warning for an option that cannot affect a history.
pub(crate) fn no_effect(flag: &str, reason: &str) -> String {
    format!("warning: {flag} has no effect, because {reason}")
}

/// Parses one value in EDN, such as `"7"`, `:empty` or `[1 2]`.
///
/// # Errors
/// Fails unless the text is exactly one valid form.
pub fn read_edn_value(text: &str) -> Result<Value, ReadError> {
    let mut reader = edn::Reader::new(text.as_bytes());
    match (reader.form()?, reader.form()?) {
        (Some(form), None) => Ok(form.value()),
        _ => Err(ReadError::at(0, "expected exactly one EDN value")),
    }
}

fn parse(
    mut input: Box<dyn Read + '_>,
    mut notes: Vec<String>,
    options: &ReadOptions,
    limits: &mut ReadLimits,
) -> Result<Recorded, ReadError> {
    let prefix = archive::peek(&mut input)?;
    let csv = options.columns.as_ref().map(|_| Format::Csv);
    let recognised = options.format.or(csv).or_else(|| Format::recognise(&prefix));
    let mut input = io::Cursor::new(&prefix).chain(input);
    let is_test = json::has_history_field(&prefix);
    if !is_test && recognised == Some(Format::Jsonl) && json::is_one_object_per_line(&prefix) {
        let read = jsonl::read(input, options.order, limits)?;
        return Ok(finish(read, Format::Jsonl, notes, options));
    }
    let mut bytes = read_whole(&mut input, limits)?;
    let recognised = if is_test {
        json::unwrap_history(&mut bytes).map_err(|reason| ReadError::at(1, reason))?;
        notes.push("read the \"history\" field of a test".to_string());
        options.format.or_else(|| Format::recognise(&bytes))
    } else {
        recognised
    };
    // The text before the data may be longer than the prefix used for detection.
    let format = recognised.or_else(|| Format::recognise(&bytes));
    if format.is_none() && text::skip_preamble(&bytes).is_empty() {
        return Ok(finish(ParsedHistory::default(), Format::Jsonl, notes, options));
    }
    let format = format.ok_or_else(|| {
        let line = text::line_at(&bytes, bytes.len() - text::skip_preamble(&bytes).len());
        ReadError::at(line, "the input is not a history in any supported format")
    })?;
    let bytes = text::normalize(&bytes, format, &mut notes)?;
    let (mut joined, format) = match format {
        Format::Jsonl => {
            let read = jsonl::read_objects(&bytes, options.order, limits)?;
            return Ok(finish(read, Format::Jsonl, notes, options));
        }
        Format::Csv => {
            let read = csv::read(&bytes, options, limits)?;
            return Ok(finish(read, Format::Csv, notes, options));
        }
        Format::JepsenEdn | Format::PorcupineKv => {
            let (joined, has_keys) = jepsen::read(&bytes, options, limits)?;
            (joined, if has_keys { Format::PorcupineKv } else { Format::JepsenEdn })
        }
        Format::JepsenJson => (jepsen_json::read(&bytes, options, limits)?, Format::JepsenJson),
        Format::JepsenLog => (jepsen_log::read(&bytes, options, limits)?, Format::JepsenLog),
    };
    notes.extend(joined.notes);
    let is_nil_stated = options.nil.is_some() || bytes.trim_ascii_start().starts_with(EDN_HEADER_PREFIX.as_bytes());
    if joined.nil == NilReads::Any && !is_nil_stated {
        limit_wildcards_to_registers(&mut joined.history);
    }
    // The reads that found no key are absent even where nil is not, unless the caller says otherwise.
    if options.nil == Some(NilReads::Any) {
        let reads = joined.history.operations_mut().iter_mut().filter(|read| is_ok_read(read));
        reads.filter(|read| read.value.is_absent()).for_each(|read| set_nil(read, NilReads::Any));
    }
    let (history, unknown_fields) = (joined.history, joined.unknown_fields);
    Ok(Recorded { history, format, notes, nil: Some(joined.nil), unknown_fields, is_truncated: false })
}

/// Makes nil mean absent on every key that is not a register. Only Knossos's registers read nil as any value; for
/// Jepsen's other checkers it is an empty collection.
fn limit_wildcards_to_registers(history: &mut History) {
    let is_wildcard = |operation: &Operation| is_ok_read(operation) && operation.value == Value::Any;
    if !history.operations().iter().any(is_wildcard) {
        return;
    }
    let by_key = history.by_key();
    let models: Vec<ModelKind> =
        (0..by_key.keys() as u32).map(|key| ModelKind::infer(history, by_key.of(KeyId(key)))).collect();
    for read in history.operations_mut().iter_mut().filter(|operation| is_wildcard(operation)) {
        if models[read.key.0 as usize] != ModelKind::Register {
            read.value = Value::Absent;
        }
    }
}

/// Completes a history whose format has an explicit representation of an absent value.
fn finish(parsed: ParsedHistory, format: Format, mut notes: Vec<String>, options: &ReadOptions) -> Recorded {
    let ParsedHistory { mut history, notes: parser_notes, unknown_fields } = parsed;
    notes.extend(parser_notes);
    if options.nil == Some(NilReads::Any) {
        reinterpret_nil(&mut history, NilReads::Absent, NilReads::Any);
    }
    Recorded { history, format, notes, nil: options.nil, unknown_fields, is_truncated: false }
}

/// Reads a history in the native format, one JSON object per line. Times with a unit are shown in seconds.
pub fn read_jsonl(input: impl Read) -> Result<History, ReadError> {
    let mut history = jsonl::read(input, None, &mut ReadLimits::unlimited())?.history;
    if history.clock() != Clock::Ticks {
        history.set_clock(history.clock());
    }
    Ok(history)
}

/// The result of parsing a format that has whole operations, not only events.
#[derive(Default)]
pub(crate) struct ParsedHistory {
    pub(crate) history: History,
    pub(crate) notes: Vec<String>,
    pub(crate) unknown_fields: Vec<String>,
}

/// Reads the whole input into memory, for formats that are not parsed incrementally.
pub(crate) fn read_whole(input: &mut dyn Read, limits: &mut ReadLimits) -> Result<Vec<u8>, ReadError> {
    const STEP_BYTES: u64 = 1 << 20;
    let mut bytes = Vec::new();
    loop {
        let read = Read::take(&mut *input, STEP_BYTES).read_to_end(&mut bytes)?;
        if read == 0 {
            return Ok(bytes);
        }
        limits.charge(read, 0)?;
    }
}
