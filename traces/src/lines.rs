//! A strict JSON Lines reader with size limits. Every error names the file and the line.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::borrow::Cow;
use std::path::PathBuf;

/// Maximum length of a line in a plan trace. A step of a node trace may hold several values of the largest size.
pub(crate) const LINE_BYTES_MAX: usize = 4 << 20;
/// Maximum size of a trace file.
pub(crate) const FILE_BYTES_MAX: u64 = 64 << 20;

/// Maximum magnitude of a whole number with a decimal point or an exponent. The parser may round a larger one.
const RESPELLED_MAX: u64 = 100_000_000_000_000;

/// An invalid line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct LineError {
    /// The line number, starting at 1.
    pub line: usize,
    /// A description of the problem.
    pub problem: String,
}

/// An error while reading or writing a trace. Nothing was run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TraceError {
    /// A file system error.
    #[error("{}: {source}", file.display())]
    File {
        /// The file's path.
        file: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The file exceeds the size limit for a trace.
    #[error("{}: the file is larger than the limit of {FILE_BYTES_MAX} bytes", file.display())]
    TooLong {
        /// The file's path.
        file: PathBuf,
    },
    /// A line is invalid.
    #[error("{}: {error}", file.display())]
    Line {
        /// The file's path.
        file: PathBuf,
        /// The line number and the problem.
        error: LineError,
    },
}

/// One line, parsed as a JSON object.
pub(crate) struct Line<'a> {
    pub(crate) number: usize,
    text: Cow<'a, str>,
    pub(crate) fields: serde_json::Map<String, Value>,
}

impl Line<'_> {
    pub(crate) fn error(&self, problem: impl Into<String>) -> LineError {
        LineError { line: self.number, problem: problem.into() }
    }

    /// Deserializes the line. An unknown field is an error.
    pub(crate) fn parse<T: DeserializeOwned + Serialize>(&self) -> Result<T, LineError> {
        let parsed: T = serde_json::from_str(&self.text).map_err(|error| self.error(format_parse_error(&error)))?;
        self.check_fields(&to_text(&parsed), |text| serde_json::from_str::<T>(text).is_ok())?;
        Ok(parsed)
    }

    /// Refuses a field that the line's type ignores. `known` is the parsed line, written again.
    fn check_fields(&self, known: &str, is_valid: fn(&str) -> bool) -> Result<(), LineError> {
        if known == self.text {
            return Ok(());
        }

        let mut read = Value::Object(self.fields.clone());
        let mut dropped = Vec::new();
        find_dropped_fields(&read, &to_tree(known), "", &mut dropped);
        match dropped.iter().find(|(pointer, _)| is_ignored(&mut read, pointer, is_valid)) {
            None => Ok(()),
            Some((_, name)) => Err(self.error(format!("unknown field `{name}`"))),
        }
    }
}

/// Lists the fields of `read` that `known` lacks, each with its JSON pointer and its dotted name. Such a field is unknown,
/// or has a default value that is not written.
fn find_dropped_fields(read: &Value, known: &Value, at: &str, dropped: &mut Vec<(String, String)>) {
    match (read, known) {
        (Value::Object(read), Value::Object(known)) => {
            for (name, value) in read.iter().filter(|(name, value)| known.get(*name) != Some(value)) {
                let pointer = format!("{at}/{}", name.replace('~', "~0").replace('/', "~1"));
                match known.get(name) {
                    Some(known) => find_dropped_fields(value, known, &pointer, dropped),
                    None if matches!(value, Value::Null | Value::Bool(false)) => {}
                    None => {
                        let parents = at.split('/').filter(|part| !part.bytes().all(|byte| byte.is_ascii_digit()));
                        dropped.push((pointer, parents.chain([name.as_str()]).collect::<Vec<_>>().join(".")));
                    }
                }
            }
        }
        (Value::Array(read), Value::Array(known)) => {
            for (index, (read, known)) in read.iter().zip(known).enumerate().filter(|(_, (read, known))| read != known)
            {
                find_dropped_fields(read, known, &format!("{at}/{index}"), dropped);
            }
        }
        _ => {}
    }
}

/// Returns whether a line is valid whatever the value of one field. No field of a trace takes a fraction.
fn is_ignored(line: &mut Value, pointer: &str, is_valid: fn(&str) -> bool) -> bool {
    let replace =
        |line: &mut Value, value| std::mem::replace(line.pointer_mut(pointer).expect("the field was found"), value);
    let original = replace(line, Value::from(0.5));
    let is_accepted = is_valid(&line.to_string());
    replace(line, original);
    is_accepted
}

/// Formats a parser error without its line number, which is always 1.
pub(crate) fn format_parse_error(error: &serde_json::Error) -> String {
    let text = error.to_string();
    match text.rfind(" at line ") {
        Some(at) => format!("{} (column {})", &text[..at], error.column()),
        None => text,
    }
}

/// Parses the non-empty lines of a plan trace.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = Result<Line<'_>, LineError>> {
    lines_up_to(text, LINE_BYTES_MAX)
}

/// Parses the non-empty lines of `text`, each of at most `bytes_max`.
pub(crate) fn lines_up_to(text: &str, bytes_max: usize) -> impl Iterator<Item = Result<Line<'_>, LineError>> {
    text.lines().enumerate().filter(|(_, text)| !text.trim().is_empty()).map(move |(at, text)| {
        let number = at + 1;
        if text.len() > bytes_max {
            return Err(LineError { line: number, problem: format!("longer than {bytes_max} bytes") });
        }
        match serde_json::from_str(text) {
            Ok(Value::Object(mut fields)) => {
                let text = match fields.values_mut().map(respell_whole_numbers).sum::<usize>() {
                    0 => Cow::Borrowed(text),
                    _ => Cow::Owned(Value::Object(fields.clone()).to_string()),
                };
                Ok(Line { number, text, fields })
            }
            Ok(_) => Err(LineError { line: number, problem: "not a JSON object".into() }),
            Err(error) => Err(LineError { line: number, problem: format_parse_error(&error) }),
        }
    })
}

/// Turns numbers such as `1.5e6` and `20.0`, as scripts write them, into integers. Returns how many there were.
fn respell_whole_numbers(value: &mut Value) -> usize {
    match value {
        Value::Object(fields) => fields.values_mut().map(respell_whole_numbers).sum(),
        Value::Array(items) => items.iter_mut().map(respell_whole_numbers).sum(),
        Value::Number(number) if number.is_f64() => {
            let whole = number.as_f64().and_then(|float| float.to_string().parse::<i64>().ok());
            let Some(whole) = whole.filter(|whole| whole.unsigned_abs() <= RESPELLED_MAX) else { return 0 };
            *number = whole.into();
            1
        }
        Value::Number(_) | Value::String(_) | Value::Bool(_) | Value::Null => 0,
    }
}

/// Reads a file in UTF-8, or in UTF-16 with a byte order mark, subject to the size limit.
pub(crate) fn read_file(file: &std::path::Path) -> Result<String, TraceError> {
    let file_error = |source| TraceError::File { file: file.to_owned(), source };
    if std::fs::metadata(file).map_err(file_error)?.len() > FILE_BYTES_MAX {
        return Err(TraceError::TooLong { file: file.to_owned() });
    }

    let bytes = std::fs::read(file).map_err(file_error)?;
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(&bytes);
    // ASCII in UTF-16 is also valid UTF-8, with a zero beside each character.
    if has_errors || text.chars().take(2).any(|character| character == '\0') {
        let problem = "the file is not UTF-8 text, or UTF-16 with a byte order mark; save it as UTF-8";
        return Err(file_error(std::io::Error::new(std::io::ErrorKind::InvalidData, problem)));
    }
    Ok(text.into_owned())
}

/// Appends a value as one line.
pub(crate) fn push_line<T: Serialize>(text: &mut String, value: &T) {
    text.push_str(&to_text(value));
    text.push('\n');
}

pub(crate) fn to_text<T: Serialize>(value: &T) -> String {
    serde_json::to_string(value).expect("trace types have only string keys")
}

/// Parses the result of [`to_text`].
pub(crate) fn to_tree(text: &str) -> Value {
    serde_json::from_str(text).expect("a serializer writes valid JSON")
}
