//! Splits CSV text into rows and fields, handling quotes, separators and line endings.

use super::columns::{SEPARATORS, column, header};
use crate::Value;
use crate::format::read::ReadError;

pub(super) struct Field {
    pub(super) text: String,
    pub(super) quoted: bool,
}

impl Field {
    pub(super) fn value(&self) -> Value {
        let text = &self.text;
        if self.quoted {
            return Value::text(text);
        }
        if text.is_empty() {
            return Value::Absent;
        }
        // Values are opaque: `007`, `+7` and `7.0` differ from `7`.
        let is_plain = !matches!(text.as_bytes(), [b'+', ..] | [b'-', b'0', ..] | [b'0', _, ..]);
        text.parse().ok().filter(|_| is_plain).map_or_else(|| Value::text(text), Value::Int)
    }
}

#[derive(Clone)]
pub(super) struct Rows<'a> {
    bytes: &'a [u8],
    at: usize,
    pub(super) line: u64,
    pub(super) separator: u8,
}

impl<'a> Rows<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Rows { bytes, at: 0, line: 1, separator: b',' }
    }

    /// Guesses the separator from the header row: the one that yields the most known column names, or the most fields
    /// if `columns` is given.
    pub(super) fn guess_separator(&self, columns: Option<&str>) -> u8 {
        let first = self.bytes.split(|byte| matches!(byte, b'\n' | b'\r')).find(|line| !line.trim_ascii().is_empty());
        let header_row = header(self.bytes).filter(|_| columns.is_none()).map(|(_, line)| line).or(first);
        let first = String::from_utf8_lossy(header_row.unwrap_or_default());
        let score = |separator: &u8| {
            let fields = first.split(char::from(*separator));
            match columns {
                Some(_) => fields.count(),
                None => fields.filter(|name| column(name.trim().trim_matches('"')).is_some()).count(),
            }
        };
        SEPARATORS.into_iter().rev().max_by_key(score).unwrap_or(b',')
    }

    pub(super) fn next_row(&mut self) -> Result<Option<Vec<Field>>, ReadError> {
        if self.at >= self.bytes.len() {
            return Ok(None);
        }
        let begin = self.line;
        let mut fields = Vec::new();
        loop {
            let number = fields.len() + 1;
            let error_at = |reason| ReadError::at(begin, format!("{reason} (field {number})"));
            let (field, last) = self.field().map_err(error_at)?;
            fields.push(field);
            if last {
                return Ok(Some(fields));
            }
        }
    }

    /// Parses one field. Also returns whether it is the last of its row.
    fn field(&mut self) -> Result<(Field, bool), String> {
        let mut bytes = Vec::new();
        while self.bytes.get(self.at) == Some(&b' ') {
            self.at += 1;
        }
        let quoted = self.bytes.get(self.at) == Some(&b'"');
        if quoted {
            self.at += 1;
            loop {
                let byte = *self.bytes.get(self.at).ok_or("a quoted field is not closed")?;
                self.at += 1;
                match byte {
                    b'"' if self.bytes.get(self.at) == Some(&b'"') => {
                        bytes.push(b'"');
                        self.at += 1;
                    }
                    b'"' => break,
                    byte => {
                        self.line += u64::from(byte == b'\n');
                        bytes.push(byte);
                    }
                }
            }
        }
        loop {
            let byte = self.bytes.get(self.at).copied();
            self.at += 1;
            let last = match byte {
                Some(byte) if byte == self.separator => false,
                Some(b'\r') if matches!(self.bytes.get(self.at), None | Some(b'\n')) => continue,
                Some(b'\n') | None => true,
                Some(b' ') if quoted => continue,
                Some(_) if quoted => return Err("unexpected text after a quoted field".to_string()),
                Some(byte) => {
                    bytes.push(byte);
                    continue;
                }
            };
            self.line += u64::from(last);
            let mut text = String::from_utf8(bytes).map_err(|_| "a field contains invalid UTF-8".to_string())?;
            if !quoted {
                text.truncate(text.trim_end().len());
            }
            return Ok((Field { text, quoted }, last));
        }
    }
}
