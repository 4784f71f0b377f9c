//! Decodes an input to UTF-8, and normalizes its line endings, padding and leading comments.
//!
//! Text is UTF-8, unless a byte order mark says that it is UTF-16. Malformed text is an error that names its line.
//! Nothing that could be an event is removed, and line numbers are preserved.

use std::borrow::Cow;
use std::io::{self, BufReader, Read};

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;

use super::{Format, ReadError};

/// The first byte of a terminal's colour codes.
pub(super) const ESCAPE: u8 = 0x1b;
/// Trailing padding: the DOS end-of-file byte, and the zeros that file systems leave after an incomplete write.
const PADDING: [u8; 2] = [0x1a, 0];

/// Fails at the first U+FFFD, which `encoding_rs_io` writes in place of malformed UTF-16 without reporting it.
///
/// The library does not split a character if the buffer has room for it, so read this through a `BufReader`.
struct StrictUtf16<R> {
    decoder: R,
    lines_before: u64,
}

impl<R: Read> Read for StrictUtf16<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = self.decoder.read(into)?;
        let text = str::from_utf8(&into[..length]).expect("the decoder writes whole characters");
        if let Some(at) = text.find(char::REPLACEMENT_CHARACTER) {
            let line = self.lines_before + line_at(text.as_bytes(), at);
            let error = ReadError::at(line, "invalid UTF-16, or the replacement character U+FFFD");
            return Err(io::Error::new(io::ErrorKind::InvalidData, error));
        }

        self.lines_before += text.matches('\n').count() as u64;
        Ok(length)
    }
}

/// Removes the byte order mark of `input`, which begins with `prefix`, and converts UTF-16 to UTF-8.
///
/// Other input passes unchanged. The parsers validate it with [`find_invalid_utf8`], on all their threads.
pub(super) fn decode<'a>(
    input: impl Read + 'a,
    prefix: &[u8],
    notes: &mut Vec<String>,
) -> Result<Box<dyn Read + 'a>, ReadError> {
    if let [0, 1..=u8::MAX, ..] | [1..=u8::MAX, 0, ..] = prefix {
        return Err(ReadError::at(1, "the input is binary, or UTF-16 without a byte order mark; save it as UTF-8"));
    }

    let decoder = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input);
    if Encoding::for_bom(prefix).is_none_or(|(encoding, _)| encoding == UTF_8) {
        return Ok(Box::new(decoder));
    }
    notes.push("read as UTF-16".to_string());
    Ok(Box::new(BufReader::new(StrictUtf16 { decoder, lines_before: 0 })))
}

/// Returns the line of the first byte that is not UTF-8, and a description of the problem.
pub(super) fn find_invalid_utf8(text: &[u8]) -> Option<(u64, String)> {
    let at = str::from_utf8(text).err()?.valid_up_to();
    let before = text[..at].rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
    let column = String::from_utf8_lossy(before).chars().count() + 1;
    Some((line_at(text, at), format!("invalid UTF-8 (column {column}); the file is damaged or in another encoding")))
}

/// Returns the 1-based line of the byte at offset `at`.
pub(super) fn line_at(text: &[u8], at: usize) -> u64 {
    1 + text[..at].iter().filter(|byte| **byte == b'\n').count() as u64
}

/// Returns the error for a line that contains [`ESCAPE`].
pub(super) fn escape_code_error(line: u64) -> ReadError {
    ReadError::at(line, "the line contains a terminal escape code; save the history without colours")
}

/// Validates a whole text. Removes its padding and its leading comments, and turns bare CRs into line feeds.
pub(super) fn normalize<'a>(
    bytes: &'a [u8],
    format: Format,
    notes: &mut Vec<String>,
) -> Result<Cow<'a, [u8]>, ReadError> {
    let end = bytes.iter().rposition(|byte| !PADDING.contains(byte)).map_or(0, |at| at + 1);
    if bytes.len() - end > 1 {
        notes.push(format!("skipped {} bytes of trailing padding", bytes.len() - end));
    }
    let mut text = Cow::Borrowed(&bytes[..end]);

    if text.contains(&b'\r') && !text.contains(&b'\n') {
        notes.push("lines end with a bare CR".to_string());
        text.to_mut().iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
    }
    if let Some((line, reason)) = find_invalid_utf8(&text) {
        return Err(ReadError::at(line, reason));
    }

    // Spaces preserve the line and column numbers.
    let begin = text.len() - skip_preamble(&text).len();
    if format != Format::JepsenLog && !text[..begin].trim_ascii().is_empty() {
        text.to_mut()[..begin].iter_mut().filter(|byte| **byte != b'\n').for_each(|byte| *byte = b' ');
    }
    Ok(text)
}

/// Returns the text from where its data begins, after any whitespace and comments.
pub(super) fn skip_preamble(text: &[u8]) -> &[u8] {
    let mut rest = text;
    loop {
        let before = rest.len();
        rest = rest.trim_ascii_start().trim_prefix("\u{a0}".as_bytes()).trim_prefix("\u{200b}".as_bytes());
        if rest.len() < before {
            continue;
        }
        let line = rest.split(|byte| *byte == b'\n' || *byte == b'\r').next().unwrap_or_default();
        if !is_comment(line) {
            return rest;
        }
        rest = &rest[line.len()..];
    }
}

fn is_comment(line: &[u8]) -> bool {
    line.starts_with(b"//")
        || line == b"#"
        || line.starts_with(b"# ")
        || line.starts_with(b"## ")
        || line.starts_with(b"#!")
}
