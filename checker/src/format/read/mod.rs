//! Readers: from bytes of a named or recognised format to a [`History`].
//!
//! A reader either understands a file wholly or says which line it did not understand; a history is never judged by
//! the half that could be read.

mod archive;
mod clock_time;
mod completion;
mod csv;
mod edn;
mod events;
mod folder;
mod fressian;
mod jepsen;
mod jepsen_json;
mod jepsen_log;
mod jepsen_store;
mod json;
mod jsonl;
mod limits;
mod objects;
mod stream;
mod text;

use std::io::{self, Read};

use crate::Value;
use crate::history::{History, Kind, Micro, Operation, Outcome, Time, micro};
use crate::options::Options;
pub(crate) use folder::history_in;
pub(crate) use limits::{Room, give_back_aside};
pub use stream::{StreamReport, check_stream};

/// Why a history could not be read. Nothing of it was judged.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A line does not mean anything in this format.
    #[error("{}{reason}", place(*line))]
    Line {
        /// Counted from 1; 0 where no line is at fault.
        line: u64,
        /// What is wrong with it.
        reason: String,
    },
    /// There is more than may be held in memory. Nothing is known about the history.
    #[error("{}the history needs more than the {bytes_max} bytes that it may", place(*line))]
    Memory {
        /// The line that did not fit, counted from 1; 0 where it is not known.
        line: u64,
        /// [`crate::Budget::bytes`].
        bytes_max: usize,
    },
    /// Whoever waited wanted an answer by now: the time was over, or a signal came. Nothing is known about the history.
    #[error("the reading was ended by {0}")]
    Ended(&'static str),
    /// The bytes could not be had.
    #[error("{0}")]
    Io(io::Error),
}

/// An end on its way through whatever unpacks the bytes.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the reading was ended by {0}")]
pub(crate) struct EndedBy(pub(crate) &'static str);

impl EndedBy {
    /// Is it this that an input gave up for?
    fn of(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        EndedBy::of(&error).map_or(ReadError::Io(error), |EndedBy(what)| ReadError::Ended(what))
    }
}

fn place(line: u64) -> String {
    if line == 0 { String::new() } else { format!("line {line}: ") }
}

impl ReadError {
    pub(crate) fn at(line: u64, reason: impl Into<String>) -> Self {
        ReadError::Line { line, reason: reason.into() }
    }
}

/// The forms of histories that can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    /// Our own: one JSON object a line.
    Jsonl,
    /// Jepsen's EDN.
    JepsenEdn,
    /// Jepsen's events as JSON.
    JepsenJson,
    /// Jepsen's text: logs and `history.txt`.
    JepsenLog,
    /// Porcupine's key-value EDN.
    PorcupineKv,
    /// Values separated by commas, semicolons or tabs, with named columns.
    Csv,
}

impl Format {
    const ALL: [Format; 6] =
        [Format::Jsonl, Format::JepsenEdn, Format::JepsenJson, Format::JepsenLog, Format::PorcupineKv, Format::Csv];

    /// The name used on the command line.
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

    /// The format of that name; `auto` is none.
    pub fn from_name(name: &str) -> Option<Self> {
        Format::ALL.into_iter().find(|format| format.name() == name)
    }

    /// The format that the first bytes of a file suggest.
    pub fn recognise(begin: &[u8]) -> Option<Self> {
        let text = text::data_begin(begin);
        match text.first()? {
            b'[' if jepsen_log::has_events(text.split(|byte| *byte == b'\n').next()?) => Some(Format::JepsenLog),
            b'{' | b'[' | b'(' | b';' | b'#' | b'^' => Some(match json::first_names(text) {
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

/// How a read that ended with nil is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NilReads {
    /// It did not say what it saw, as Knossos has it.
    Any,
    /// It saw that nothing was there.
    Absent,
}

impl NilReads {
    /// The other way.
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            NilReads::Any => NilReads::Absent,
            NilReads::Absent => NilReads::Any,
        }
    }

    /// What such a read shows.
    pub(crate) fn value(self) -> Value {
        match self {
            NilReads::Any => Value::Any,
            NilReads::Absent => Value::Absent,
        }
    }

    /// In words.
    pub(crate) fn words(self) -> &'static str {
        match self {
            NilReads::Any => "any value",
            NilReads::Absent => "absent",
        }
    }
}

/// What orders the events of forms that record events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// Their own order, or that of their numbers: it breaks ties of equal times.
    #[default]
    Events,
    /// Their times alone, for files merged from several recorders: what has one time is concurrent.
    Times,
}

/// How keys are told apart where a value may hold its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Keys {
    /// Values are `[k v]` where every invocation holds a vector of two: reads `[k nil]`, swaps `[k [old new]]`.
    #[default]
    Auto,
    /// Values are `[k v]`.
    Tuples,
    /// There is one key, whatever values look like.
    One,
}

/// How to read.
#[derive(Clone, Debug, Default)]
pub struct ReadOptions {
    /// The format, if not by content.
    pub format: Option<Format>,
    /// The columns of CSV, if not by the first row.
    pub columns: Option<String>,
    /// What orders events, if not what an export of ours says.
    pub order: Option<Order>,
    /// How nil reads are taken, if not as the form has it.
    pub nil: Option<NilReads>,
    /// How keys are told apart.
    pub keys: Keys,
}

/// A history and the form it came in.
#[derive(Debug)]
pub struct Recorded {
    /// What was recorded.
    pub history: History,
    /// In which form.
    pub format: Format,
    /// What was guessed or passed over in reading it, each in a few words.
    pub notes: Vec<String>,
    /// How reads that ended with nil were taken, where the form leaves that open.
    pub nil: Option<NilReads>,
}

impl Recorded {
    /// How to judge it unless the caller knows better: what keys hold at first, and what a failed compare-and-set tells,
    /// differ from form to form. The history alone does not say it.
    pub fn options(&self) -> Options {
        let meaning = self.history.meaning().clone();
        Options { init: meaning.init, failed_cas: meaning.failed_cas, ..Options::default() }
    }

    /// How many reads ended with nil.
    pub(crate) fn nil_reads(&self) -> usize {
        let Some(taken) = self.nil.map(NilReads::value) else { return 0 };
        let of_steps = |txn: &Operation| steps(txn).iter().filter(|step| shows(step, &taken)).count();
        let count = |call: &Operation| usize::from(is_ok_read(call) && call.value == taken) + of_steps(call);
        self.history.operations().iter().map(count).sum()
    }

    /// Takes nil reads inside of transactions as the form has them. Levels of transactions have a meaning of their own for
    /// them, the initial value.
    pub(crate) fn take_nil_of_steps(&mut self) {
        if self.nil == Some(NilReads::Any) {
            take_nil(&mut self.history, NilReads::Absent, NilReads::Any);
        }
    }

    /// The same history with its nil reads taken that way.
    pub(crate) fn with_nil_as(&self, to: NilReads) -> History {
        let mut history = self.history.clone();
        if let Some(from) = self.nil {
            take_nil(&mut history, from, to);
        }
        history
    }
}

/// The micro-operations of a transaction that was acknowledged.
fn steps(call: &Operation) -> &[Value] {
    if call.kind == Kind::Txn && call.outcome == Outcome::Ok { call.value.items().unwrap_or_default() } else { &[] }
}

fn shows(step: &Value, value: &Value) -> bool {
    matches!(micro(step), Some((Micro::Read, _, shown)) if shown == value)
}

fn is_ok_read(operation: &Operation) -> bool {
    operation.kind == Kind::Read && operation.outcome == Outcome::Ok
}

fn take_nil(history: &mut History, from: NilReads, to: NilReads) {
    for call in history.operations_mut() {
        if is_ok_read(call) && call.value == from.value() {
            call.value = to.value();
        } else if steps(call).iter().any(|step| shows(step, &from.value())) {
            let taken = |step: &Value| match step.items() {
                Some([name, register, ..]) if shows(step, &from.value()) => {
                    Value::list(vec![name.clone(), register.clone(), to.value()])
                }
                _ => step.clone(),
            };
            call.value = Value::list(steps(call).iter().map(taken).collect());
        }
    }
}

/// The name of a value that is no text, whole and without doubt.
pub(crate) fn whole_name(value: &Value) -> String {
    crate::format::print::edn(value)
}

/// Bytes that are looked at to recognise a format.
const RECOGNISED_BYTES: usize = 64 << 10;

/// Reads a history. `format` and `columns` (for CSV) may be left to the content.
pub fn read(input: impl Read, format: Option<Format>, columns: Option<&str>) -> Result<Recorded, ReadError> {
    read_with(input, &ReadOptions { format, columns: columns.map(str::to_string), ..ReadOptions::default() })
}

/// Reads a history as asked.
pub fn read_with(input: impl Read, options: &ReadOptions) -> Result<Recorded, ReadError> {
    read_within(input, options, &mut Room::endless())
}

/// The same, if it fits into the room.
pub(crate) fn read_within(input: impl Read, options: &ReadOptions, room: &mut Room) -> Result<Recorded, ReadError> {
    let mut notes = Vec::new();
    let mut input = archive::unpacked(Box::new(input), &mut notes, room)?;
    let begin = archive::peek(&mut input)?;
    let csv = options.columns.as_ref().map(|_| Format::Csv);
    let recognised = options.format.or(csv).or_else(|| Format::recognise(&begin));
    let mut input = io::Cursor::new(&begin).chain(input);
    let is_test = json::holds_history(&begin);
    if !is_test && recognised == Some(Format::Jsonl) && json::is_one_a_line(&begin) {
        let mut read = jsonl::read(input, options.order.unwrap_or_default(), room)?;
        notes.append(&mut read.notes);
        return Ok(finished(read.history, Format::Jsonl, notes, options));
    }
    let mut bytes = read_whole(&mut input, room)?;
    let recognised = if is_test {
        json::unwrap_history(&mut bytes).map_err(|reason| ReadError::at(1, reason))?;
        notes.push("the \"history\" of a test".to_string());
        options.format.or_else(|| Format::recognise(&bytes))
    } else {
        recognised
    };
    // What stands around the data may be longer than what was looked at.
    let format = recognised.or_else(|| Format::recognise(&bytes));
    if format.is_none() && text::data_begin(&bytes).is_empty() {
        return Ok(finished(History::new(), Format::Jsonl, notes, options));
    }
    let format = format.ok_or_else(|| ReadError::at(1, "this is no history in a form known here"))?;
    let bytes = text::data(&bytes, format, &mut notes)?;
    let (joined, format) = match format {
        Format::Jsonl => {
            let mut read = jsonl::read_objects(&bytes, options.order.unwrap_or_default(), room)?;
            notes.append(&mut read.notes);
            return Ok(finished(read.history, Format::Jsonl, notes, options));
        }
        Format::Csv => {
            let mut read = csv::read(&bytes, options, room)?;
            notes.append(&mut read.notes);
            return Ok(finished(read.history, Format::Csv, notes, options));
        }
        Format::JepsenEdn | Format::PorcupineKv => {
            let (joined, has_keys) = jepsen::read(&bytes, options, room)?;
            (joined, if has_keys { Format::PorcupineKv } else { Format::JepsenEdn })
        }
        Format::JepsenJson => (jepsen_json::read(&bytes, options, room)?, Format::JepsenJson),
        Format::JepsenLog => (jepsen_log::read(&bytes, options, room)?, Format::JepsenLog),
    };
    notes.extend(joined.notes);
    Ok(Recorded { history: joined.history, format, notes, nil: Some(joined.nil) })
}

/// A history of a form that has a word for "nothing was there".
fn finished(mut history: History, format: Format, notes: Vec<String>, options: &ReadOptions) -> Recorded {
    if options.nil == Some(NilReads::Any) {
        take_nil(&mut history, NilReads::Absent, NilReads::Any);
    }
    Recorded { history, format, notes, nil: options.nil }
}

/// Reads a history in our own form, one JSON object a line.
pub fn read_jsonl(input: impl Read) -> Result<History, ReadError> {
    jsonl::read(input, Order::Events, &mut Room::endless()).map(|read| read.history)
}

/// What was read of a form that is no list of events, or not alone.
pub(crate) struct Plain {
    pub(crate) history: History,
    pub(crate) notes: Vec<String>,
}

/// The text of a form that is read whole.
pub(crate) fn read_whole(input: &mut dyn Read, room: &mut Room) -> Result<Vec<u8>, ReadError> {
    const STEP_BYTES: u64 = 1 << 20;
    let mut bytes = Vec::new();
    loop {
        let read = Read::take(&mut *input, STEP_BYTES).read_to_end(&mut bytes)?;
        if read == 0 {
            return Ok(bytes);
        }
        room.take(read, 0)?;
    }
}

/// One line of a dump: time if it says one, replica, key, values.
pub(crate) fn json_dump_line(line: &[u8]) -> Result<(Option<Time>, String, String, Vec<Value>), String> {
    let (mut at, mut replica, mut key, mut values) = (None, None, None, Vec::new());
    let mut scanner = json::Scanner::new(line.trim_ascii());
    scanner.object(|scanner, name| {
        match name {
            b"at" => at = Some(scanner.integer()?),
            b"n" => replica = Some(scanner.value()?.to_string()),
            b"k" => key = Some(scanner.value()?),
            b"v" => values.push(scanner.value()?),
            b"vs" => match scanner.value()? {
                Value::List(items) => values.extend(items.iter().cloned()),
                _ => return Err("\"vs\" is a list".to_string()),
            },
            _ => scanner.skip_value()?,
        }
        Ok(())
    })?;
    scanner.end()?;
    let key = key.ok_or("\"k\" (the key) is missing")?;
    let key =
        key.as_bytes().and_then(|bytes| std::str::from_utf8(bytes).ok().map(str::to_string)).unwrap_or(key.to_string());
    Ok((at, replica.ok_or("\"n\" (the replica) is missing")?, key, values))
}
