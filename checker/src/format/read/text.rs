//! Removes noise that terminals, editors and other tools add around or inside a text file.
//!
//! Nothing that could be an event is removed. Anything skipped is reported in a note, and line numbers are preserved.

use std::borrow::Cow;

use super::{Format, ReadError};

pub(super) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// Trailing padding: the DOS end-of-file byte, and the zeros that file systems leave after an incomplete write.
const PADDING: [u8; 2] = [0x1a, 0];

/// Returns the text from where its data begins, after any whitespace, fences, prompts and comments.
pub(crate) fn skip_preamble(text: &[u8]) -> &[u8] {
    let mut rest = text;
    loop {
        rest = trim_leading_noise(rest);
        let line = rest.split(|byte| *byte == b'\n' || *byte == b'\r').next().unwrap_or_default();
        if line.is_empty() || !(is_fence(line) || is_prompt(line) || is_comment(line)) {
            return rest;
        }
        rest = &rest[line.len()..];
    }
}

fn trim_leading_noise(text: &[u8]) -> &[u8] {
    let mut rest = text;
    loop {
        let before = rest.len();
        rest = rest.trim_ascii_start();
        for space in [BYTE_ORDER_MARK, b"\xc2\xa0", b"\xe2\x80\x8b"] {
            rest = rest.trim_prefix(space);
        }
        if let Some((sequence, _)) = split_escape_sequence(rest) {
            rest = &rest[sequence..];
        }
        if rest.len() == before {
            return rest;
        }
    }
}

/// If `text` starts with a terminal escape sequence, returns its length and the text after it.
fn split_escape_sequence(text: &[u8]) -> Option<(usize, &[u8])> {
    let inside = text.strip_prefix(b"\x1b[")?;
    let final_byte = inside.iter().position(|byte| !matches!(byte, b'0'..=b'?'))?;
    inside[final_byte].is_ascii_alphabetic().then(|| (final_byte + 3, &inside[final_byte + 1..]))
}

/// Returns whether the line is a Markdown code fence.
fn is_fence(line: &[u8]) -> bool {
    line.starts_with(b"```") || line.starts_with(b"~~~")
}

fn is_comment(line: &[u8]) -> bool {
    line.starts_with(b"//")
        || line == b"#"
        || line.starts_with(b"# ")
        || line.starts_with(b"## ")
        || line.starts_with(b"#!")
}

/// Returns whether the line is a shell prompt, with or without a command, and has no character that could belong to an
/// event.
fn is_prompt(line: &[u8]) -> bool {
    let line = String::from_utf8_lossy(line);
    if line.contains(['{', '}', '[', '(', '"', '\t', ',']) {
        return false;
    }
    let prefix_before = |prompt_char: char| {
        let (before, typed) = line.split_once(prompt_char)?;
        (typed.is_empty() || typed.starts_with(' ')).then(|| before.to_string())
    };
    let is_prompt_prefix =
        |before: String| before.is_empty() || before.contains(['@', '~']) && before.split(' ').count() < 4;
    line.starts_with("PS ") && line.contains('>')
        || ['$', '%', '#'].into_iter().filter_map(prefix_before).any(is_prompt_prefix)
}

/// Returns the text with its noise removed.
pub(crate) fn strip_noise<'a>(
    bytes: &'a [u8],
    format: Format,
    notes: &mut Vec<String>,
) -> Result<Cow<'a, [u8]>, ReadError> {
    let mut text = Cow::Borrowed(bytes);
    let end = bytes.iter().rposition(|byte| !PADDING.contains(byte)).map_or(0, |at| at + 1);
    if bytes.len() - end > 1 {
        notes.push(format!("skipped {} bytes of trailing padding", bytes.len() - end));
    }
    text = Cow::Borrowed(match text {
        Cow::Borrowed(bytes) => &bytes[..end],
        Cow::Owned(_) => unreachable!("the text has not been copied yet"),
    });
    // A table's values need no quotes, so only a code at the start of a line shows that it was copied from a terminal.
    let starts_a_line = || text.split(|byte| *byte == b'\n').any(|line| split_escape_sequence(line).is_some());
    if text.contains(&0x1b) && (format != Format::Csv || starts_a_line()) {
        let plain = without_escapes(&text);
        if plain.len() < text.len() {
            notes.push("skipped terminal colour codes".to_string());
            text = Cow::Owned(plain);
        }
    }
    if text.contains(&b'\r') && !text.contains(&b'\n') {
        notes.push("lines end with a bare CR".to_string());
        text.to_mut().iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
    }
    if format != Format::JepsenLog {
        blank_wrapping(&mut text, notes)?;
    }
    Ok(text)
}

/// Removes terminal escape sequences, except inside quotes, where they belong to a value.
pub(super) fn without_escapes(text: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(text.len());
    let mut rest = text;
    let (mut is_quoted, mut is_escaped) = (false, false);
    while let Some(byte) = rest.first() {
        match split_escape_sequence(rest).filter(|_| !is_quoted) {
            Some((_, after)) => rest = after,
            None => {
                is_quoted = *byte != b'\n' && is_quoted != (*byte == b'"' && !is_escaped);
                is_escaped = *byte == b'\\' && !is_escaped;
                plain.push(*byte);
                rest = &rest[1..];
            }
        }
    }
    plain
}

/// Replaces prompts and fences around the data with spaces, which preserves line and column numbers.
fn blank_wrapping(text: &mut Cow<'_, [u8]>, notes: &mut Vec<String>) -> Result<(), ReadError> {
    let begin = text.len() - skip_preamble(text).len();
    let head = &text[..begin];
    let is_wrapping = |line: &&[u8]| is_fence(line.trim_ascii()) || is_prompt(line.trim_ascii());
    let fenced = head.split(|byte| *byte == b'\n').any(|line| is_fence(line.trim_ascii()));
    let mut skipped = head.split(|byte| *byte == b'\n').filter(is_wrapping).count();
    let before = 0..begin;
    let mut blanks = vec![before];
    let (mut at, mut line_number, mut closed) =
        (begin, 1 + head.iter().filter(|byte| **byte == b'\n').count() as u64, false);
    for line in text[begin..].split(|byte| *byte == b'\n') {
        let content = line.trim_ascii();
        if closed && !content.is_empty() && !is_prompt(content) && !is_comment(content) {
            return Err(ReadError::at(line_number, "unexpected text after the code fence that closes the history"));
        }
        closed |= fenced && is_fence(content);
        if closed && !content.is_empty() {
            skipped += 1;
            blanks.push(at..at + line.len());
        }
        at += line.len() + 1;
        line_number += 1;
    }
    let last_begin = text.trim_ascii_end().iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    if last_begin > begin && !closed && is_prompt(text[last_begin..].trim_ascii()) {
        skipped += 1;
        blanks.push(last_begin..text.len());
    }
    if skipped > 0 {
        notes.push(format!("skipped {skipped} lines of shell prompts or code fences around the history"));
    }
    let is_needed = |blank: &std::ops::Range<usize>| text[blank.clone()].iter().any(|byte| !byte.is_ascii_whitespace());
    for blank in blanks.into_iter().filter(|blank| is_needed(blank)).collect::<Vec<_>>() {
        text.to_mut()[blank].iter_mut().filter(|byte| **byte != b'\n').for_each(|byte| *byte = b' ');
    }
    Ok(())
}
