//! CSV headers: the known column names, locating the header row, and the table layout that it implies.

use crate::format::read::ReadError;
use crate::format::read::time_scale::TimeUnit;
use crate::history::Clock;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Column {
    Client,
    Function,
    EventType,
    Key,
    Value,
    Output,
    Expected,
    Seen,
    Invoke,
    Return,
    Time,
    Index,
    Result,
    Version,
    Level,
    Error,
    Final,
    Skip,
}

/// The accepted names of each column, in lower case and without spaces or units.
const COLUMN_NAMES: [(Column, &[&str]); 17] = [
    (
        Column::Client,
        &[
            "client",
            "process",
            "p",
            "clientid",
            "processid",
            "session",
            "worker",
            "workerid",
            "thread",
            "threadid",
            "user",
        ],
    ),
    (Column::Function, &["op", "operation", "f", "action", "command", "method", "call", "optype", "operationtype"]),
    (Column::EventType, &["type", "event", "phase"]),
    (Column::Key, &["key", "k", "keyname", "object", "register"]),
    (Column::Value, &["value", "v", "to", "new", "newvalue", "argument", "arg", "input", "val", "writevalue"]),
    (Column::Output, &["output", "response", "answer", "returned", "readvalue"]),
    (Column::Expected, &["from", "expected", "old", "oldvalue"]),
    (Column::Seen, &["seen", "actual", "found"]),
    (
        Column::Invoke,
        &[
            "invoke",
            "start",
            "inv",
            "begin",
            "invoked",
            "starttime",
            "begintime",
            "invoketime",
            "started",
            "startedat",
            "invokedat",
            "calltime",
            "invocation",
            "invocationtime",
        ],
    ),
    (
        Column::Return,
        &[
            "return",
            "end",
            "ret",
            "finish",
            "endtime",
            "returntime",
            "finishtime",
            "stop",
            "ended",
            "finished",
            "endedat",
            "finishedat",
            "complete",
            "completed",
            "completion",
            "completetime",
            "completiontime",
            "responsetime",
        ],
    ),
    (Column::Time, &["time", "timestamp", "ts"]),
    (Column::Index, &["index"]),
    (Column::Result, &["result", "outcome", "r", "status"]),
    (Column::Version, &["version", "ver", "revision", "rev"]),
    (Column::Level, &["level", "consistency"]),
    (Column::Error, &["error", "err"]),
    (Column::Final, &["final"]),
];

/// Parses a column name into its column and its time unit, if it has one.
pub(super) fn column(name: &str) -> Option<(Column, Option<&'static str>)> {
    const UNITS: [&str; 4] = ["ns", "us", "ms", "s"];
    let lower = name.trim().to_ascii_lowercase();
    if matches!(lower.as_str(), "" | "-") {
        return Some((Column::Skip, None));
    }
    let parts: Vec<&str> =
        lower.split(|character: char| !character.is_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let unit = UNITS.into_iter().find(|unit| parts.len() > 1 && parts.last() == Some(unit));
    let normalized = parts[..parts.len() - usize::from(unit.is_some())].concat();
    let column = COLUMN_NAMES.iter().find(|(_, names)| names.contains(&normalized.as_str()))?.0;
    Some((column, unit))
}

/// Returns whether the text has a header row.
pub(crate) fn is_header(text: &[u8]) -> bool {
    header(text).is_some()
}

/// Returns the number of lines before the header row, and the row itself. It is the first line, unless a spreadsheet
/// put title lines above the table.
pub(super) fn header(text: &[u8]) -> Option<(usize, &[u8])> {
    const TITLE_LINES_MAX: usize = 10;
    let end = if text.contains(&b'\n') { b'\n' } else { b'\r' };
    let lines = text.split(|byte| *byte == end).map(<[u8]>::trim_ascii_end).enumerate();
    let mut lines = lines.filter(|(_, line)| !line.is_empty() && declared_separator(line).is_none());
    let first = lines.next()?;
    // Below a title, every name must be known, because the line could otherwise be a data row.
    let is_header_row = |line: &[u8], all: bool| {
        let line = String::from_utf8_lossy(line);
        SEPARATORS.into_iter().any(|separator| {
            let names = || line.split(char::from(separator)).map(|name| column(name.trim().trim_matches('"')));
            let found: Vec<Column> = names().flatten().map(|(column, _)| column).collect();
            let known = found.iter().filter(|column| **column != Column::Skip).count();
            let has_operation_column =
                found.iter().any(|column| matches!(column, Column::Function | Column::EventType));
            has_operation_column && if all { known > 2 && names().all(|name| name.is_some()) } else { known > 1 }
        })
    };
    if is_header_row(first.1, false) {
        return Some(first);
    }
    lines.take(TITLE_LINES_MAX).find(|(_, line)| is_header_row(line, true))
}

pub(super) const SEPARATORS: [u8; 4] = *b",;\t|";

/// Parses the `sep=` line with which spreadsheets declare the separator.
pub(super) fn declared_separator(line: &[u8]) -> Option<u8> {
    match line.trim_ascii() {
        [b's', b'e', b'p', b'=', separator] => Some(*separator),
        _ => None,
    }
}

/// The column layout of a file.
pub(super) struct Table {
    pub(super) columns: Vec<Column>,
    pub(super) names: Vec<String>,
    pub(super) unit: TimeUnit,
    /// Whether a comma may be the decimal separator.
    pub(super) allows_decimal_comma: bool,
    /// Names of the unknown columns, which are skipped.
    pub(super) skipped_columns: Vec<String>,
}

impl Table {
    pub(super) fn new(names: Vec<String>, separator: u8, header_line: u64) -> Result<Self, ReadError> {
        let has = |wanted: Column| names.iter().any(|name| column(name).is_some_and(|(column, _)| column == wanted));
        let mut skipped_columns = Vec::new();
        let has_all_relevant_columns =
            [Column::Client, Column::Function, Column::Key, Column::Value].into_iter().all(has)
                && (has(Column::EventType) || [Column::Invoke, Column::Return, Column::Result].into_iter().all(has));
        let classify = |name: &String| {
            if has_all_relevant_columns && column(name).is_none() {
                skipped_columns.push(name.trim().to_string());
                return Ok((Column::Skip, None));
            }
            column(name).ok_or_else(|| {
                let reason = format!(
                    "unknown column \"{}\" (name the columns with --columns, using - for those to skip)",
                    name.trim()
                );
                ReadError::at(header_line, reason)
            })
        };
        let known: Vec<(Column, Option<&'static str>)> = names.iter().map(classify).collect::<Result<_, _>>()?;
        let mut columns: Vec<Column> = known.iter().map(|(column, _)| *column).collect();
        // Without an operation column, a `type` column holds the operation.
        if !columns.contains(&Column::Function)
            && let Some(at) = columns.iter().position(|column| *column == Column::EventType)
        {
            columns[at] = Column::Function;
        }
        // If rows have an invocation time, a `type` column holds the outcome.
        if columns.contains(&Column::Invoke)
            && let Some(at) = columns.iter().position(|column| *column == Column::EventType)
        {
            columns[at] = Column::Result;
        }
        for (at, column) in columns.iter().enumerate() {
            if *column != Column::Skip && columns[..at].contains(column) {
                return Err(ReadError::at(header_line, format!("the column \"{}\" appears twice", names[at].trim())));
            }
        }
        let is_time = |column: Column| matches!(column, Column::Invoke | Column::Return | Column::Time);
        let mut units: Vec<_> = known.iter().filter(|(column, _)| is_time(*column)).map(|(_, unit)| *unit).collect();
        units.dedup();
        let unit = match units.as_slice() {
            [] | [None] => TimeUnit::Assumed(Clock::Ticks),
            [Some(unit)] => TimeUnit::Declared(unit),
            _ => return Err(ReadError::at(header_line, "the time columns have different units")),
        };
        Ok(Table { columns, names, unit, allows_decimal_comma: separator != b',', skipped_columns })
    }

    pub(super) fn has(&self, column: Column) -> bool {
        self.columns.contains(&column)
    }

    pub(super) fn holds_events(&self) -> bool {
        self.has(Column::EventType) && !self.has(Column::Invoke)
    }
}
