//! An EDN parser that follows the specification and the output of Clojure's printer.
//!
//! It supports nil, booleans, numbers in all notations, strings, characters, symbols, keywords, lists, vectors, sets,
//! maps, namespaced maps (`#:ns{..}`), comments, discards (`#_`), metadata (`^{..}`), regular expressions (`#".."`),
//! symbolic values (`##NaN`) and tags. The tag of a map is ignored (`#jepsen.history.Op{..}`); any other tag is part of
//! the value (`#inst ".."`). Nesting depth is bounded. Strings and names borrow from the input unless they contain
//! escapes.

use std::borrow::Cow;

use super::ReadError;
use super::limits::ReadLimits;
use crate::Value;
use crate::format::base64::decode_base64;
use crate::format::print::{BYTES_TAG, FILL_TAG};
use crate::history::value::normalize_decimal;

/// One EDN form.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Edn<'a> {
    Nil,
    Int(i64),
    Text(Cow<'a, str>),
    /// A keyword, without its colon.
    Keyword(Cow<'a, str>),
    /// Any other single token: a symbol, a number that is not an `i64`, a boolean or a character.
    Token(&'a str),
    /// A list or a vector.
    Sequence(Vec<Edn<'a>>),
    /// A set. Its elements are distinct.
    Set(Vec<Edn<'a>>),
    /// A map. Its keys are distinct.
    Map(Vec<(Edn<'a>, Edn<'a>)>),
    /// A tag, including its `#`, and the tagged form.
    Tagged(&'a str, Box<Edn<'a>>),
}

/// Maximum nesting depth.
const DEPTH_MAX: usize = 64;
/// Typical number of fields in a Jepsen event.
const TYPICAL_MAP_LEN: usize = 8;

/// Lookup table of the bytes that end a token.
const IS_TOKEN_END: [bool; 256] = {
    let (mut ends, stops) = ([false; 256], b" \t\r\n\x0b\x0c\x1a\x1c\x1d\x1e\x1f,;\"()[]{}\\");
    let mut at = 0;
    while at < stops.len() {
        ends[stops[at] as usize] = true;
        at += 1;
    }
    ends
};

/// Unicode whitespace that editors may leave between forms: no-break space, line and paragraph separators, and
/// zero-width space.
const UNICODE_SPACES: [&[u8]; 4] = [b"\xc2\xa0", b"\xe2\x80\xa8", b"\xe2\x80\xa9", b"\xe2\x80\x8b"];

impl<'a> Edn<'a> {
    /// Converts the form to a history value.
    pub(crate) fn value(&self) -> Value {
        match self {
            Edn::Nil => Value::Absent,
            Edn::Int(number) => Value::Int(*number),
            Edn::Text(text) => Value::text(text),
            Edn::Keyword(name) => Value::token(&format!(":{name}")),
            Edn::Token(token) => token_value(token),
            Edn::Sequence(items) => Value::list(items.iter().map(Edn::value).collect()),
            Edn::Set(items) => {
                Value::set(items.iter().map(Edn::value).collect()).expect("the parser rejects duplicates")
            }
            Edn::Map(pairs) => {
                let pairs = pairs.iter().map(|(name, value)| (name.value(), value.value()));
                Value::map(pairs.collect()).expect("the parser rejects duplicates")
            }
            Edn::Tagged(tag, inner) => tagged_value(tag, inner.value()),
        }
    }

    /// Returns the text of a string, keyword or symbol, as used to name an operation, event type or field.
    pub(crate) fn as_name(&self) -> Option<&str> {
        match self {
            Edn::Text(text) => Some(text),
            Edn::Keyword(name) => Some(name),
            Edn::Token(token) => Some(token),
            _ => None,
        }
    }
}

/// Converts a token to a value. Equal numbers give equal values, regardless of notation.
fn token_value(token: &str) -> Value {
    match number(token) {
        Some(number) => Value::integer(number),
        None => Value::token(&normalize_decimal(token)),
    }
}

/// Converts a tagged form to a value. Byte strings and fills have tags of their own.
fn tagged_value(tag: &str, inner: Value) -> Value {
    match (tag, &inner) {
        (BYTES_TAG, text) => {
            let bytes = text.as_bytes().and_then(|text| decode_base64(text).ok());
            bytes.map_or(inner, |bytes| Value::bytes(&bytes))
        }
        (FILL_TAG, Value::List(both)) => match both.as_slice() {
            [Value::Int(byte @ 0..=255), Value::Int(len @ 0..=0xffff_ffff)] => {
                Value::Fill { byte: *byte as u8, len: *len as u32 }
            }
            _ => inner,
        },
        // Pair the tag with the value, so that it differs from the untagged value.
        _ => Value::list(vec![Value::token(tag), inner]),
    }
}

/// Parses an integer in any of Clojure's notations: `7`, `+7`, `7N`, `0x7`, `07`, `8r7`.
fn number(token: &str) -> Option<i128> {
    let digits = token.trim_suffix('N');
    let (negative, digits) = match digits.as_bytes().first()? {
        b'-' => (true, &digits[1..]),
        b'+' => (false, &digits[1..]),
        _ => (false, digits),
    };
    if !digits.as_bytes().first()?.is_ascii_digit() {
        return None;
    }
    let of_radix = |radix, digits| i128::from_str_radix(digits, radix).ok();
    let number = if let Some(digits) = digits.strip_prefix("0x").or(digits.strip_prefix("0X")) {
        of_radix(16, digits)
    } else if let Some((radix, digits)) = digits.split_once(['r', 'R']) {
        radix.parse().ok().filter(|radix| (2..=36).contains(radix)).and_then(|radix| of_radix(radix, digits))
    } else if digits.len() > 1 && digits.starts_with('0') {
        of_radix(8, digits)
    } else {
        digits.parse().ok()
    }?;
    Some(if negative { -number } else { number })
}

/// A syntax error: its byte offset in the input and its message.
type SyntaxError = (usize, String);
type ParseResult<T> = Result<T, SyntaxError>;

/// Parses a sequence of forms and tracks the line number.
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
    counted_until: usize,
    lines: u64,
    /// The number of forms that still fit in memory, and the budget that this follows from.
    forms_left: usize,
    bytes_max: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Reader::for_line(bytes, 0, 1)
    }

    /// Creates a parser for line `number` of a file, starting at byte `at` of that line.
    pub(crate) fn for_line(line: &'a [u8], at: usize, number: u64) -> Self {
        Reader { bytes: line, at, counted_until: 0, lines: number, forms_left: usize::MAX, bytes_max: usize::MAX }
    }

    /// Limits the forms that are parsed from now on to the remaining memory. One form may hold a whole history.
    pub(crate) fn limit_memory(&mut self, limits: &ReadLimits) {
        self.forms_left = limits.remaining_bytes() / (size_of::<Edn<'_>>() + size_of::<Value>());
        self.bytes_max = limits.bytes_max();
    }

    /// Returns the 1-based line number of the next byte.
    pub(crate) fn line(&mut self) -> u64 {
        let passed = &self.bytes[self.counted_until..self.at];
        self.lines += passed.iter().filter(|byte| **byte == b'\n').count() as u64;
        self.counted_until = self.at;
        self.lines
    }

    /// Converts a syntax error to a `ReadError` with its line and column. The parser must not be used afterwards.
    fn locate_error(&mut self, (at, reason): SyntaxError) -> ReadError {
        if self.forms_left == 0 {
            return ReadError::Memory { line: self.lines, bytes_max: self.bytes_max };
        }
        let at = at.min(self.bytes.len());
        let before = &self.bytes[..at];
        let line = if at >= self.counted_until {
            self.at = at;
            self.line()
        } else {
            // The error lies before the counted position. This is rare: it happens only for an opening bracket or
            // quote.
            self.lines - self.bytes[at..self.counted_until].iter().filter(|byte| **byte == b'\n').count() as u64
        };
        let begin = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let is_char_start = |byte: &&u8| **byte & 0xc0 != 0x80;
        let column = before[begin..].iter().filter(is_char_start).count() + 1;
        ReadError::at(line, format!("{reason} (column {column})"))
    }

    /// Skips whitespace and comments. Returns the next byte, or `None` at the end of the input.
    pub(crate) fn next_byte(&mut self) -> Option<u8> {
        loop {
            match self.bytes.get(self.at)? {
                b' ' | b'\t' | b'\r' | b'\n' | b',' | 0x0b | 0x0c | 0x1a | 0x1c..=0x1f => self.at += 1,
                b';' => self.skip_line(),
                // A shebang line, such as `#!/usr/bin/env`.
                b'#' if self.bytes.get(self.at + 1) == Some(&b'!') => self.skip_line(),
                byte @ (0xc2 | 0xe2) => {
                    let rest = &self.bytes[self.at..];
                    match UNICODE_SPACES.iter().find(|space| rest.starts_with(space)) {
                        Some(space) => self.at += space.len(),
                        None => return Some(*byte),
                    }
                }
                byte => return Some(*byte),
            }
        }
    }

    fn skip_line(&mut self) {
        let rest = &self.bytes[self.at..];
        self.at += rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len());
    }

    /// Returns the remaining input.
    pub(crate) fn rest(&self) -> &'a [u8] {
        &self.bytes[self.at..]
    }

    /// Parses the next form. Returns `None` at the end of the input.
    pub(crate) fn form(&mut self) -> Result<Option<Edn<'a>>, ReadError> {
        self.parse_form(0).map_err(|error| self.locate_error(error))
    }

    /// Parses the next form of a collection. Returns `None` after its closing bracket.
    pub(crate) fn next_item(&mut self, close: u8, opened: usize) -> Result<Option<Edn<'a>>, ReadError> {
        self.item(close, opened, 0).map_err(|error| self.locate_error(error))
    }

    /// Consumes an opening bracket and returns its offset.
    pub(crate) fn consume_open_bracket(&mut self) -> usize {
        self.at += 1;
        self.at - 1
    }

    fn parse_form(&mut self, depth: usize) -> ParseResult<Option<Edn<'a>>> {
        let Some(byte) = self.next_byte() else { return Ok(None) };
        self.forms_left = self.forms_left.checked_sub(1).ok_or_else(|| (self.at, "out of memory".to_string()))?;
        if depth > DEPTH_MAX {
            return Err((self.at, format!("forms are nested deeper than {DEPTH_MAX}")));
        }
        Ok(Some(match byte {
            b'"' => Edn::Text(self.text()?),
            b'(' => Edn::Sequence(self.parse_sequence(b')', depth)?),
            b'[' => Edn::Sequence(self.parse_sequence(b']', depth)?),
            b'{' => Edn::Map(self.map(None, depth)?),
            b'#' => return self.parse_dispatch(depth),
            b'\\' => Edn::Token(self.character()?),
            b'^' => {
                self.at += 1;
                self.required_form(depth, "metadata is not followed by a form")?;
                return self.required_form(depth, "metadata is not followed by a form").map(Some);
            }
            b')' | b']' | b'}' => return Err((self.at, format!("unmatched '{}'", char::from(byte)))),
            _ => self.atom()?,
        }))
    }

    /// Parses the next form, and fails with the message `missing` if there is none.
    fn required_form(&mut self, depth: usize, missing: &str) -> ParseResult<Edn<'a>> {
        let at = self.at;
        self.parse_form(depth + 1)?.ok_or_else(|| (at, missing.to_string()))
    }

    /// Parses a form that begins with `#`.
    fn parse_dispatch(&mut self, depth: usize) -> ParseResult<Option<Edn<'a>>> {
        let begin = self.at;
        self.at += 1;
        match self.bytes.get(self.at) {
            Some(b'{') => Ok(Some(Edn::Set(self.set(depth)?))),
            Some(b'_') => {
                self.at += 1;
                self.required_form(depth, "nothing to discard after #_")?;
                self.parse_form(depth + 1)
            }
            Some(b'^') => self.parse_form(depth + 1),
            Some(b'"') => {
                self.skip_string()?;
                Ok(Some(Edn::Token(self.slice(begin)?)))
            }
            Some(b'<') => {
                self.skip_unreadable(begin)?;
                Ok(Some(Edn::Token(self.slice(begin)?)))
            }
            Some(b'#' | b'\'') => {
                self.at += 1;
                self.token()?;
                Ok(Some(Edn::Token(self.slice(begin)?)))
            }
            Some(b':') => {
                self.at += 1;
                let namespace = self.token()?;
                match self.next_byte() {
                    Some(b'{') => Ok(Some(Edn::Map(self.map(Some(namespace), depth)?))),
                    _ => Err((begin, "a namespace prefix is not followed by a map".to_string())),
                }
            }
            _ => {
                if self.token()?.is_empty() {
                    return Err((begin, "'#' is not followed by a tag or dispatch character".to_string()));
                }
                let tag = self.slice(begin)?;
                let inner = self.required_form(depth, "a tag is not followed by a form")?;
                Ok(Some(if matches!(inner, Edn::Map(_)) { inner } else { Edn::Tagged(tag, Box::new(inner)) }))
            }
        }
    }

    /// Returns the input from `begin` to the current position.
    fn slice(&self, begin: usize) -> ParseResult<&'a str> {
        std::str::from_utf8(&self.bytes[begin..self.at]).map_err(|_| (begin, "invalid UTF-8".to_string()))
    }

    /// Skips to the closing `>` of `#<Object ..>`, which old printers wrote for unreadable objects.
    fn skip_unreadable(&mut self, begin: usize) -> ParseResult<()> {
        let mut open = 0;
        while let Some(byte) = self.bytes.get(self.at) {
            self.at += 1;
            match byte {
                b'<' => open += 1,
                b'>' if open == 1 => return Ok(()),
                b'>' => open -= 1,
                _ => {}
            }
        }
        Err((begin, "'#<' is not closed".to_string()))
    }

    fn set(&mut self, depth: usize) -> ParseResult<Vec<Edn<'a>>> {
        let begin = self.at;
        let items = self.parse_sequence(b'}', depth)?;
        match Value::set(items.iter().map(Edn::value).collect()) {
            Some(_) => Ok(items),
            None => Err((begin, "a set has a duplicate element".to_string())),
        }
    }

    fn map(&mut self, namespace: Option<&str>, depth: usize) -> ParseResult<Vec<(Edn<'a>, Edn<'a>)>> {
        let begin = self.at;
        let mut pairs = Vec::with_capacity(TYPICAL_MAP_LEN);
        self.at += 1;
        while let Some(name) = self.item(b'}', begin, depth)? {
            let value = self.item(b'}', begin, depth)?.ok_or((begin, "a map has a key without a value".to_string()))?;
            let name = match (name, namespace) {
                (Edn::Keyword(name), Some(_)) if name.starts_with("_/") => Edn::Keyword(name[2..].to_string().into()),
                (Edn::Keyword(name), Some(prefix)) if !name.contains('/') => {
                    Edn::Keyword(format!("{prefix}/{name}").into())
                }
                (name, _) => name,
            };
            pairs.push((name, value));
        }
        if has_duplicate_key(&pairs) {
            return Err((begin, "a map has a duplicate key".to_string()));
        }
        Ok(pairs)
    }

    fn parse_sequence(&mut self, close: u8, depth: usize) -> ParseResult<Vec<Edn<'a>>> {
        let begin = self.at;
        self.at += 1;
        let mut items = Vec::new();
        while let Some(item) = self.item(close, begin, depth)? {
            items.push(item);
        }
        Ok(items)
    }

    /// Parses the next form of the collection that begins at offset `opened`. Returns `None` after its closing bracket.
    fn item(&mut self, close: u8, opened: usize, depth: usize) -> ParseResult<Option<Edn<'a>>> {
        loop {
            match self.next_byte() {
                None => return Err((opened, format!("the closing '{}' is missing", char::from(close)))),
                Some(byte) if byte == close => {
                    self.at += 1;
                    return Ok(None);
                }
                Some(b'#') if self.bytes.get(self.at + 1) == Some(&b'_') => {
                    self.at += 2;
                    self.required_form(depth, "nothing to discard after #_")?;
                }
                Some(_) => return self.parse_form(depth + 1),
            }
        }
    }

    fn token(&mut self) -> ParseResult<&'a str> {
        let rest = &self.bytes[self.at..];
        let length = rest.iter().position(|byte| IS_TOKEN_END[usize::from(*byte)]).unwrap_or(rest.len());
        let token = std::str::from_utf8(&rest[..length]).map_err(|_| (self.at, "invalid UTF-8".to_string()))?;
        self.at += length;
        Ok(token)
    }

    /// Parses a character literal such as `\a`, `\newline` or `\(`: any one character, followed by the rest of its
    /// name.
    fn character(&mut self) -> ParseResult<&'a str> {
        let begin = self.at;
        self.at += 1;
        let first = *self.bytes.get(self.at).ok_or((begin, "a character is missing after '\\'".to_string()))?;
        self.at += match first {
            0..0x80 => 1,
            0x80..0xe0 => 2,
            0xe0..0xf0 => 3,
            _ => 4,
        };
        self.at = self.at.min(self.bytes.len());
        self.token()?;
        self.slice(begin)
    }

    fn atom(&mut self) -> ParseResult<Edn<'a>> {
        let begin = self.at;
        let token = self.token()?;
        if let Some(name) = token.strip_prefix(':') {
            return match name {
                "" => Err((begin, "a keyword has no name after ':'".to_string())),
                name => Ok(Edn::Keyword(name.into())),
            };
        }
        match token {
            "" => Err((begin, "unexpected character at the start of a form".to_string())),
            "nil" => Ok(Edn::Nil),
            _ => Ok(match number(token).map(i64::try_from) {
                Some(Ok(number)) => Edn::Int(number),
                _ => Edn::Token(token),
            }),
        }
    }

    /// Skips the string literal at the current position, without decoding escapes.
    fn skip_string(&mut self) -> ParseResult<()> {
        let begin = self.at;
        self.at += 1;
        loop {
            match self.bytes.get(self.at) {
                None => return Err((begin, "a string is not closed".to_string())),
                Some(b'"') => {
                    self.at += 1;
                    return Ok(());
                }
                Some(b'\\') => self.at += 2,
                Some(_) => self.at += 1,
            }
        }
    }

    fn text(&mut self) -> ParseResult<Cow<'a, str>> {
        let begin = self.at;
        self.skip_string()?;
        let inside = &self.bytes[begin + 1..self.at - 1];
        let text = std::str::from_utf8(inside).map_err(|_| (begin, "a string contains invalid UTF-8".to_string()))?;
        if !text.contains('\\') {
            return Ok(Cow::Borrowed(text));
        }
        unescape(text).map(Cow::Owned).map_err(|(at, reason)| (begin + 1 + at, reason.to_string()))
    }
}

/// Returns whether a map has a duplicate key. Events have only a few keyword keys, which are compared directly.
fn has_duplicate_key(pairs: &[(Edn<'_>, Edn<'_>)]) -> bool {
    const COMPARED_MAX: usize = 24;
    if pairs.len() <= COMPARED_MAX && pairs.iter().all(|(name, _)| matches!(name, Edn::Keyword(_))) {
        return pairs.iter().enumerate().any(|(at, (name, _))| pairs[..at].iter().any(|(other, _)| other == name));
    }
    Value::set(pairs.iter().map(|(name, _)| name.value()).collect()).is_none()
}

/// Decodes the escapes in a string. An error holds the offset and the message.
fn unescape(text: &str) -> Result<String, (usize, &'static str)> {
    const INVALID_UNICODE_ESCAPE: &str = "invalid \\u escape";
    let mut decoded = String::with_capacity(text.len());
    let mut units: Vec<u16> = Vec::new();
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        let offset = text.len() - rest.len() + at;
        if at > 0 || rest.as_bytes().get(1) != Some(&b'u') {
            decoded.push_str(&String::from_utf16(&units).map_err(|_| (offset, INVALID_UNICODE_ESCAPE))?);
            units.clear();
        }
        decoded.push_str(&rest[..at]);
        let escaped = rest[at + 1..].chars().next().ok_or((offset, "a string is not closed"))?;
        rest = &rest[at + 1 + escaped.len_utf8()..];
        let character_value = match escaped {
            'n' => '\n',
            't' => '\t',
            'r' => '\r',
            'b' => '\u{8}',
            'f' => '\u{c}',
            '"' | '\\' | '/' | '\'' => escaped,
            'u' => {
                let digits = rest.get(..4).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()));
                let unit = digits
                    .and_then(|digits| u16::from_str_radix(digits, 16).ok())
                    .ok_or((offset, INVALID_UNICODE_ESCAPE))?;
                // Collect consecutive UTF-16 units, because they may form a surrogate pair.
                units.push(unit);
                rest = &rest[4..];
                continue;
            }
            '0'..='7' => {
                let more = rest.bytes().take(2).take_while(|byte| (b'0'..=b'7').contains(byte)).count();
                let digits = format!("{escaped}{}", &rest[..more]);
                rest = &rest[more..];
                let code = u32::from_str_radix(&digits, 8).ok().filter(|code| *code <= 0o377);
                code.and_then(char::from_u32).ok_or((offset, "invalid octal escape"))?
            }
            _ => return Err((offset, "unknown escape in a string")),
        };
        decoded.push(character_value);
    }
    decoded.push_str(&String::from_utf16(&units).map_err(|_| (text.len(), INVALID_UNICODE_ESCAPE))?);
    decoded.push_str(rest);
    Ok(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_comments_and_discards_are_read() {
        let text = b"; a comment\n{:a 1, :b [nil \"x\\ny\" #{2} #_ignored -3N]} #tag (true)";
        let mut reader = Reader::new(text);
        let inner = Edn::Sequence(vec![Edn::Nil, Edn::Text("x\ny".into()), Edn::Set(vec![Edn::Int(2)]), Edn::Int(-3)]);
        let map = Edn::Map(vec![(Edn::Keyword("a".into()), Edn::Int(1)), (Edn::Keyword("b".into()), inner)]);
        assert_eq!(reader.form().unwrap(), Some(map));
        assert_eq!(reader.line(), 2);
        assert_eq!(
            reader.form().unwrap(),
            Some(Edn::Tagged("#tag", Box::new(Edn::Sequence(vec![Edn::Token("true")]))))
        );
        assert_eq!(reader.form().unwrap(), None);
    }

    #[test]
    fn value_equality_matches_clojure() {
        let value = |text: &str| Reader::new(text.as_bytes()).form().expect(text).expect(text).value();
        for (one, other) in [
            ("#{1 2}", "#{2 1}"),
            ("{:x 1 :y [2]}", "{:y [2], :x 1}"),
            ("#:a{:x 1, :b/y 2}", "{:b/y 2 :a/x 1}"),
            ("[1 2]", "(1 2)"),
            ("7N", "7"),
            ("0x1F", "31"),
            ("017", "15"),
            ("36rZ", "35"),
            ("+1.50", "+1.50"),
            ("1.50", "1.5"),
            ("1e3", "1000.0"),
            (r#""a\u0062\f\b\101""#, "\"ab\u{c}\u{8}A\""),
            (r#""\ud83d\ude00!""#, "\"\u{1f600}!\""),
            ("^{:line 3} [1]", "[1]"),
            ("#_ #_ 1 2 3", "3"),
            ("#jepsen.history.Op{:a 1}", "{:a 1}"),
            ("#inst \"2024\"", "#inst \"2024\""),
            ("\\(", "\\("),
            ("##NaN", "##NaN"),
        ] {
            assert_eq!(value(one), value(other), "{one} {other}");
        }
        for (one, other) in [
            ("#{1 2}", "[1 2]"),
            ("{:x 1}", "[:x 1]"),
            ("1", "1.0"),
            ("1", "\"1\""),
            ("\\a", "a"),
            ("\\a", "\"a\""),
            (":a", "a"),
            (":a", "\":a\""),
            ("#inst \"2024\"", "\"2024\""),
            ("#inst \"2024\"", "#uuid \"2024\""),
            ("nil", "false"),
            ("1/2", "0.5"),
            ("##Inf", "##-Inf"),
            ("#\"a\"", "\"a\""),
            ("\\(", "\\)"),
            ("9223372036854775808", "9223372036854775809"),
        ] {
            assert_ne!(value(one), value(other), "{one} {other}");
        }
    }

    #[test]
    fn errors_report_line_and_column() {
        for (text, line, column) in
            [("\n {:a", 2, 2), ("[1\n  \"ab", 2, 3), ("{:a \"x\\q\"}", 1, 7), ("[é }]", 1, 4), ("\n\n[1 #{2 2}]", 3, 5)]
        {
            let error = Reader::new(text.as_bytes()).form().expect_err(text).to_string();
            assert!(
                error.starts_with(&format!("line {line}: ")) && error.ends_with(&format!("(column {column})")),
                "{error}"
            );
        }
    }

    #[test]
    fn malformed_forms_are_errors_not_panics() {
        let deep = "[".repeat(100_000);
        for text in ["{:a}", "(", "]", "\"open", "{:a 1", "#_", "#tag", "\"\\u12\"", "\"\\q\"", &deep] {
            assert!(Reader::new(text.as_bytes()).form().is_err(), "{}", &text[..text.len().min(20)]);
        }
    }
}
