//! Splits a text into JSON objects, in any layout: one per line, spread over multiple lines, or inside lists. Stray
//! commas and `//` or `#` comments are skipped.

use super::ReadError;
use super::json::Scanner;

/// A cursor over the top-level objects of a text.
pub(crate) struct ObjectSplitter<'a> {
    bytes: &'a [u8],
    at: usize,
    line: u64,
    line_begin: usize,
    comments: u64,
    open_lists: Vec<(u64, usize)>,
}

impl<'a> ObjectSplitter<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        ObjectSplitter { bytes, at: 0, line: 1, line_begin: 0, comments: 0, open_lists: Vec::new() }
    }

    /// Returns a note for the report if comments were skipped.
    pub(crate) fn note(&self) -> Option<String> {
        (self.comments > 0).then(|| format!("skipped {} comment lines", self.comments))
    }

    fn error_here(&self, reason: &str) -> ReadError {
        let column = column(&self.bytes[self.line_begin..self.at]);
        ReadError::at(self.line, format!("{reason} (column {column})"))
    }

    /// Builds the error for an object that began on `line`, located at the scanner's position within it.
    pub(crate) fn locate_error(&self, line: u64, object: &[u8], scanner: &Scanner<'_>, reason: &str) -> ReadError {
        let consumed = &object[..scanner.position().min(object.len())];
        let lines = consumed.iter().filter(|byte| **byte == b'\n').count() as u64;
        let column = match consumed.iter().rposition(|byte| *byte == b'\n') {
            Some(at) => column(&consumed[at + 1..]),
            None => {
                // The object may not start at the beginning of its line.
                let begin = self.at - object.len();
                let line_begin = self.bytes[..begin].iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
                column(&self.bytes[line_begin..begin + consumed.len()])
            }
        };
        let reason = reason.split(" at column ").next().unwrap_or(reason);
        ReadError::at(line + lines, format!("{reason} (column {column})"))
    }

    /// Returns the next object and the line on which it begins.
    pub(crate) fn next_object(&mut self) -> Result<Option<(u64, &'a [u8])>, ReadError> {
        while let Some(byte) = self.bytes.get(self.at) {
            match byte {
                b'\n' => {
                    self.line += 1;
                    self.line_begin = self.at + 1;
                }
                b' ' | b'\t' | b'\r' | b',' | 0x0c | 0x1e => {}
                b'[' => self.open_lists.push((self.line, self.at)),
                b']' if self.open_lists.pop().is_some() => {}
                b'#' => self.skip_comment(),
                b'/' if self.bytes.get(self.at + 1) == Some(&b'/') => self.skip_comment(),
                b'{' => return self.object().map(Some),
                _ => return Err(self.error_here("expected the start of an object")),
            }
            self.at += 1;
        }
        match self.open_lists.pop() {
            None => Ok(None),
            Some((line, _)) => Err(ReadError::at(line, "the closing ']' is missing")),
        }
    }

    fn skip_comment(&mut self) {
        self.comments += 1;
        let rest = &self.bytes[self.at..];
        self.at += rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len()) - 1;
    }

    fn object(&mut self) -> Result<(u64, &'a [u8]), ReadError> {
        let (begin, line) = (self.at, self.line);
        let (mut depth, mut in_string) = (0u32, false);
        while let Some(byte) = self.bytes.get(self.at) {
            self.at += 1;
            match byte {
                b'\\' if in_string => self.at += 1,
                b'"' => in_string = !in_string,
                b'\n' => {
                    self.line += 1;
                    self.line_begin = self.at;
                }
                b'{' if !in_string => depth += 1,
                b'}' if !in_string => {
                    depth -= 1;
                    if depth == 0 {
                        return Ok((line, &self.bytes[begin..self.at]));
                    }
                }
                _ => {}
            }
        }
        let reason = if in_string { "a string or an object is not closed" } else { "an object is not closed" };
        Err(ReadError::at(line, reason))
    }
}

/// Returns the 1-based column, in characters, that follows the line prefix `before`.
fn column(before: &[u8]) -> usize {
    before.iter().filter(|byte| **byte & 0xc0 != 0x80).count() + 1
}
