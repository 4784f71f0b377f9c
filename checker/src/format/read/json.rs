//! A fast scanner for flat JSON objects, one per line. It builds no tree, and does not copy strings that have no
//! escapes.

use std::borrow::Cow;

use super::clock_time::RawTime;
use crate::Value;
use crate::format::base64::decode_base64;
use crate::history::value::normalize_decimal;

/// Maximum nesting depth, so that hostile input cannot overflow the stack.
const DEPTH_MAX: usize = 16;
/// Sanity limit on the length of `{"fill":..,"len":..}`. It is stored as two numbers, so its length costs no memory.
const FILL_BYTES_MAX: i64 = 1 << 30;

/// Sets the top bit of each byte in `word` that ends a string or needs escaping: quotes, backslashes and control
/// characters. Only the lowest set bit is reliable.
#[inline]
fn special_byte_mask(word: [u8; 8]) -> u64 {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    const HIGH_BITS: u64 = u64::from_le_bytes([0x80; 8]);
    let below = |word: u64, bound: u8| word.wrapping_sub(ONES * u64::from(bound)) & !word;
    let word = u64::from_le_bytes(word);
    let quote = below(word ^ (ONES * u64::from(b'"')), 1);
    let backslash = below(word ^ (ONES * u64::from(b'\\')), 1);
    (quote | backslash | below(word, b' ')) & HIGH_BITS
}

/// Returns the offset of the first byte that [`special_byte_mask`] would flag.
fn find_special_byte(text: &[u8]) -> Option<usize> {
    let (words, rest) = text.as_chunks::<8>();
    if let Some(at) = words.iter().position(|word| special_byte_mask(*word) != 0) {
        return Some(at * 8 + special_byte_mask(words[at]).trailing_zeros() as usize / 8);
    }
    let stop = rest.iter().position(|byte| *byte < b' ' || matches!(byte, b'"' | b'\\'))?;
    Some(words.len() * 8 + stop)
}

/// A cursor within one line.
pub(crate) struct Scanner<'a> {
    line_bytes: usize,
    rest: &'a [u8],
}

type ScanResult<T> = Result<T, String>;

/// What the field names of a text's first object imply about its format.
pub(crate) struct FirstObject {
    /// Whether it has the fields of a Jepsen event.
    pub(crate) is_event: bool,
}

/// Classifies the first object of a text that starts with a JSON object or a list of them. Returns `None` for any other
/// text.
pub(crate) fn classify_first_object(text: &[u8]) -> Option<FirstObject> {
    let inside = text.iter().position(|byte| !matches!(byte, b'[' | b' ' | b'\t' | b'\r' | b'\n'))?;
    let object = &text[inside..];
    if object.first() != Some(&b'{') {
        // An empty list looks the same in every format.
        return None;
    }
    let (mut names, mut scanner) = (Vec::new(), Scanner::new(object));
    let read = scanner.object(|scanner, name| {
        names.push(name.to_vec());
        scanner.skip_value()
    });
    if names.is_empty() {
        return None;
    }
    let has = |wanted: &str| names.iter().any(|name| name == wanted.as_bytes());
    let is_native = has("inv") || has("invoke") || has("ret") || has("return") || has("quorate_history") || has("p");
    // A truncated or damaged object is still classified.
    let is_event = !is_native && (has("type") || has("process") || read.is_err() && has("index"));
    Some(FirstObject { is_event })
}

/// Returns whether the first object describes a whole test, with a `history` field.
pub(crate) fn has_history_field(text: &[u8]) -> bool {
    let mut found = false;
    let mut scanner = Scanner::new(text.trim_ascii_start());
    // An object that extends past the inspected prefix fails to parse, but the names seen so far are enough.
    let _ = scanner.object(|scanner, name| {
        found |= name == b"history";
        scanner.skip_value()
    });
    found
}

/// Replaces everything around the `history` value with spaces, which preserves line and column numbers.
pub(crate) fn unwrap_history(text: &mut [u8]) -> Result<(), String> {
    let begin = text.len() - text.trim_ascii_start().len();
    let mut inside = None;
    let mut scanner = Scanner::new(&text[begin..]);
    scanner.object(|scanner, name| {
        scanner.skip_space();
        let from = scanner.position();
        scanner.skip_value()?;
        if name == b"history" && inside.replace(begin + from..begin + scanner.position()).is_some() {
            return Err("\"history\" appears twice".to_string());
        }
        Ok(())
    })?;
    let inside = inside.ok_or("\"history\" is missing")?;
    let around = text.iter_mut().enumerate().filter(|(at, byte)| !inside.contains(at) && **byte != b'\n');
    around.for_each(|(_, byte)| *byte = b' ');
    Ok(())
}

/// Returns whether the inspected prefix appears to have one object per line.
pub(crate) fn is_one_object_per_line(prefix: &[u8]) -> bool {
    if prefix.contains(&b'\r') && !prefix.contains(&b'\n') {
        return false;
    }
    let is_data = |line: &&[u8]| !line.is_empty() && line[0] != b'#' && !line.starts_with(b"//");
    let first = prefix.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).find(is_data);
    match first {
        Some(line) if line.len() < prefix.len() || prefix.len() < super::DETECTION_BYTES => {
            let mut scanner = Scanner::new(line);
            let read = scanner.object(|scanner, _| scanner.skip_value());
            // Treat an invalid line as a line of its own, so that the error names it, unless the object continues on
            // the next line.
            read.is_ok()
                || line.first() == Some(&b'{') && (line.ends_with(b"}") || !prefix.trim_ascii().contains(&b'\n'))
        }
        // A single line that is longer than the inspected prefix.
        first => first.is_some_and(|line| line.first() == Some(&b'{')),
    }
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(line: &'a [u8]) -> Self {
        Scanner { line_bytes: line.len(), rest: line }
    }

    /// Returns the number of bytes consumed.
    pub(crate) fn position(&self) -> usize {
        self.line_bytes - self.rest.len()
    }

    /// Appends the current column to `reason`, unless it already names one.
    #[cold]
    pub(crate) fn with_column(&self, reason: String) -> String {
        if reason.contains(" column ") { reason } else { format!("{reason} (near column {})", self.position() + 1) }
    }

    /// Returns the next byte, or 0 at the end.
    #[inline]
    fn peek(&self) -> u8 {
        self.rest.first().copied().unwrap_or(0)
    }

    #[inline]
    fn advance(&mut self, bytes: usize) {
        self.rest = &self.rest[bytes..];
    }

    #[inline]
    fn skip_space(&mut self) {
        if self.peek() <= b' ' {
            self.skip_spaces();
        }
    }

    #[cold]
    fn skip_spaces(&mut self) {
        while let [b' ' | b'\t' | b'\r' | b'\n', rest @ ..] = self.rest {
            self.rest = rest;
        }
    }

    #[inline]
    pub(crate) fn expect(&mut self, byte: u8) -> ScanResult<()> {
        match self.rest {
            [first, rest @ ..] if *first == byte => {
                self.rest = rest;
                Ok(())
            }
            _ => self.expect_after_space(byte),
        }
    }

    #[cold]
    fn expect_after_space(&mut self, byte: u8) -> ScanResult<()> {
        self.skip_space();
        match self.rest {
            [first, rest @ ..] if *first == byte => {
                self.rest = rest;
                Ok(())
            }
            _ => Err(self.expected_error(&format!("'{}'", char::from(byte)))),
        }
    }

    #[cold]
    fn expected_error(&self, wanted: &str) -> String {
        let column = self.line_bytes - self.rest.len() + 1;
        match self.rest.first() {
            Some(byte) => format!("expected {wanted} at column {column}, found '{}'", byte.escape_ascii()),
            None => format!("expected {wanted}, but the line ends"),
        }
    }

    /// Parses an object, calling `field` with each field's name. The callback must consume the value.
    #[inline(always)]
    pub(crate) fn object(&mut self, mut field: impl FnMut(&mut Self, &[u8]) -> ScanResult<()>) -> ScanResult<()> {
        self.expect(b'{')?;
        self.skip_space();
        if self.peek() == b'}' {
            self.advance(1);
            return Ok(());
        }
        loop {
            let long_name;
            let name = match self.rest {
                // Fast path: most names have one or three letters.
                [b'"', b'a'..=b'z', b'"', b':', ..] => self.take_short_name(1),
                [b'"', b'a'..=b'z', b'a'..=b'z', b'a'..=b'z', b'"', b':', ..] => self.take_short_name(3),
                _ => {
                    self.skip_space();
                    // Accept a trailing comma after the last field.
                    if self.peek() == b'}' {
                        self.advance(1);
                        return Ok(());
                    }
                    long_name = self.string()?;
                    self.expect(b':')?;
                    &long_name
                }
            };
            field(self, name)?;
            self.skip_space();
            match self.rest {
                [b',', rest @ ..] => self.rest = rest,
                [b'}', rest @ ..] => {
                    self.rest = rest;
                    return Ok(());
                }
                _ => return Err(self.expected_error("',' or '}'")),
            }
        }
    }

    /// Consumes a field name of `length` letters, with its quotes and colon, and returns the name.
    #[inline]
    fn take_short_name(&mut self, length: usize) -> &'a [u8] {
        let (name, rest) = self.rest.split_at(length + 3);
        self.rest = rest;
        &name[1..=length]
    }

    pub(crate) fn end(&mut self) -> ScanResult<()> {
        self.skip_space();
        // Accept a trailing comma, as in a list whose brackets are on lines of their own.
        if self.peek() == b',' {
            self.advance(1);
            self.skip_space();
        }
        self.rest.is_empty().ok_or_else(|| self.expected_error("the end of the line"))
    }

    #[inline(always)]
    pub(crate) fn string(&mut self) -> ScanResult<Cow<'a, [u8]>> {
        // Fast path: most strings are shorter than a machine word.
        if let [b'"', text @ ..] = self.rest
            && let Some(word) = text.first_chunk()
        {
            let stop = special_byte_mask(*word).trailing_zeros() as usize / 8;
            if let Some((text, [b'"', rest @ ..])) = text.split_at_checked(stop) {
                self.rest = rest;
                return Ok(Cow::Borrowed(text));
            }
        }
        self.string_slow()
    }

    #[inline(never)]
    fn string_slow(&mut self) -> ScanResult<Cow<'a, [u8]>> {
        self.expect(b'"')?;
        match find_special_byte(self.rest) {
            Some(stop) if self.rest[stop] == b'"' => {
                let text = &self.rest[..stop];
                self.advance(stop + 1);
                Ok(Cow::Borrowed(text))
            }
            Some(_) => self.escaped_string().map(Cow::Owned),
            None => Err("a string is not closed".to_string()),
        }
    }

    /// Parses the rest of a string that contains escapes.
    #[cold]
    fn escaped_string(&mut self) -> ScanResult<Vec<u8>> {
        let mut bytes = Vec::new();
        loop {
            match self.peek() {
                b'"' => {
                    self.advance(1);
                    return Ok(bytes);
                }
                b'\\' => self.escape(&mut bytes)?,
                0..b' ' => return Err(self.expected_error("a closing '\"'")),
                byte => {
                    bytes.push(byte);
                    self.advance(1);
                }
            }
        }
    }

    fn escape(&mut self, bytes: &mut Vec<u8>) -> ScanResult<()> {
        let [_, code_byte, rest @ ..] = self.rest else { return Err("a string is not closed".to_string()) };
        let code_byte = *code_byte;
        self.rest = rest;
        let plain = match code_byte {
            b'"' | b'\\' | b'/' => code_byte,
            b'n' => b'\n',
            b't' => b'\t',
            b'r' => b'\r',
            b'b' => 8,
            b'f' => 12,
            b'u' => {
                let mut code = self.hex4()?;
                if (0xd800..0xdc00).contains(&code) && self.rest.starts_with(b"\\u") {
                    self.advance(2);
                    let low = self.hex4()?;
                    code = 0x10000 + ((code - 0xd800) << 10) + (low.wrapping_sub(0xdc00) & 0x3ff);
                }
                let character = char::from_u32(code).ok_or("a lone surrogate in a string")?;
                bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                return Ok(());
            }
            _ => return Err("unknown escape in a string".to_string()),
        };
        bytes.push(plain);
        Ok(())
    }

    fn hex4(&mut self) -> ScanResult<u32> {
        let digits = self.rest.get(..4).and_then(|digits| std::str::from_utf8(digits).ok());
        let code = digits.and_then(|digits| u32::from_str_radix(digits, 16).ok()).ok_or("invalid \\u escape")?;
        self.advance(4);
        Ok(code)
    }

    #[inline]
    pub(crate) fn integer(&mut self) -> ScanResult<i64> {
        /// Any number with at most this many digits fits in an `i64`.
        const DIGITS_SAFE: usize = 18;
        self.skip_space();
        let sign = usize::from(self.peek() == b'-');
        let (mut number, mut at) = (0i64, sign);
        while let Some(byte @ b'0'..=b'9') = self.rest.get(at) {
            number = number.wrapping_mul(10).wrapping_add(i64::from(byte - b'0'));
            at += 1;
        }
        if at == sign || matches!(self.rest.get(at), Some(b'.' | b'e' | b'E')) {
            return Err(self.expected_error("an integer"));
        }
        let (text, rest) = self.rest.split_at(at);
        if at - sign > DIGITS_SAFE {
            let number = std::str::from_utf8(text).expect("the token is ASCII").parse();
            self.rest = rest;
            return number.map_err(|_| "a number is out of range".to_string());
        }
        self.rest = rest;
        Ok(if sign == 1 { -number } else { number })
    }

    /// Consumes any value, and returns it if it is a timestamp, as a number or a string.
    pub(crate) fn timestamp(&mut self) -> ScanResult<Option<RawTime>> {
        let text = if self.is_string() {
            self.string()?
        } else if let Some(number) = self.plain_integer() {
            return Ok(Some(RawTime::integer(number)));
        } else {
            Cow::Borrowed(self.raw_value()?)
        };
        Ok(RawTime::parse(&String::from_utf8_lossy(&text), false))
    }

    /// Parses an integer. Consumes nothing if the value is something else.
    #[inline]
    pub(crate) fn plain_integer(&mut self) -> Option<i64> {
        let begin = self.rest;
        self.integer().inspect_err(|_| self.rest = begin).ok()
    }

    /// Consumes any value and returns its text.
    pub(crate) fn raw_value(&mut self) -> ScanResult<&'a [u8]> {
        self.skip_space();
        let begin = self.rest;
        self.skip_value()?;
        Ok(&begin[..begin.len() - self.rest.len()])
    }

    pub(crate) fn is_empty_string(&mut self) -> bool {
        self.skip_space();
        self.rest.starts_with(b"\"\"")
    }

    pub(crate) fn is_string(&mut self) -> bool {
        self.skip_space();
        self.peek() == b'"'
    }

    /// Consumes positive infinity, as Python and JavaScript print it. JSON itself has no such number.
    pub(crate) fn is_infinity(&mut self) -> bool {
        self.skip_space();
        let spellings = ["Infinity", "\"Infinity\"", "\"inf\""];
        let found = spellings.into_iter().find(|spelling| self.rest.starts_with(spelling.as_bytes()));
        self.advance(found.map_or(0, str::len));
        found.is_some()
    }

    pub(crate) fn is_null(&mut self) -> bool {
        self.skip_space();
        let null = self.rest.starts_with(b"null");
        self.advance(if null { 4 } else { 0 });
        null
    }

    /// Parses any JSON value as a [`Value`].
    ///
    /// Some objects are special: `{"b64":..}` and `{"fill":..,"len":..}` are byte strings, `{"set":[..]}` is a set,
    /// `{"map":[[name,value],..]}` is a map with arbitrary keys, `{"edn":".."}` is a token that JSON cannot express,
    /// and `{"any":1}` is a read that did not report its value.
    pub(crate) fn value(&mut self) -> ScanResult<Value> {
        self.nested_value(0)
    }

    fn nested_value(&mut self, depth: usize) -> ScanResult<Value> {
        if depth > DEPTH_MAX {
            return Err(format!("values are nested deeper than {DEPTH_MAX}"));
        }
        self.skip_space();
        match self.peek() {
            b'"' => Ok(Value::bytes(&self.string()?)),
            b'n' if self.is_null() => Ok(Value::Absent),
            b'-' | b'0' if matches!(self.rest, [b'0', b'0'..=b'9', ..] | [b'-', b'0', b'0'..=b'9', ..]) => {
                Err("a JSON number has no leading zeros; remove them, or put the value in quotes".to_string())
            }
            b'-' | b'0'..=b'9' => self.plain_integer().map_or_else(|| self.token(), |number| Ok(Value::Int(number))),
            b'{' => self.object_value(depth),
            b'[' => {
                let mut items = Vec::new();
                self.list(|scanner| {
                    items.push(scanner.nested_value(depth + 1)?);
                    Ok(())
                })?;
                Ok(Value::list(items))
            }
            _ => self.token(),
        }
    }

    /// Parses a list, calling `each` to consume every element.
    fn list(&mut self, mut each: impl FnMut(&mut Self) -> ScanResult<()>) -> ScanResult<()> {
        self.advance(1);
        self.skip_space();
        // A trailing comma after the last element is accepted.
        while self.peek() != b']' {
            each(self)?;
            self.skip_space();
            match self.rest {
                [b',', rest @ ..] => self.rest = rest,
                [b']', ..] => {}
                _ => return Err(self.expected_error("',' or ']'")),
            }
            self.skip_space();
        }
        self.advance(1);
        Ok(())
    }

    /// Skips any JSON value.
    pub(crate) fn skip_value(&mut self) -> ScanResult<()> {
        self.skip_nested(0)
    }

    fn skip_nested(&mut self, depth: usize) -> ScanResult<()> {
        if depth > DEPTH_MAX {
            return Err(format!("values are nested deeper than {DEPTH_MAX}"));
        }
        self.skip_space();
        match self.peek() {
            b'"' => self.string().map(|_| ()),
            b'{' => self.object(|scanner, _| scanner.skip_nested(depth + 1)),
            b'[' => self.list(|scanner| scanner.skip_nested(depth + 1)),
            b'n' if self.is_null() => Ok(()),
            _ => self.token().map(|_| ()),
        }
    }

    /// Parses `true`, `false`, or a number that is not an `i64`.
    fn token(&mut self) -> ScanResult<Value> {
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.');
        let token = &self.rest[..self.rest.iter().position(|byte| !is_part(byte)).unwrap_or(self.rest.len())];
        let text = std::str::from_utf8(token).expect("the token is ASCII");
        let number =
            text.starts_with(|first: char| first.is_ascii_digit() || first == '-') && text.parse::<f64>().is_ok();
        if !number && !matches!(text, "true" | "false") {
            return Err(self.expected_error("a value"));
        }
        self.rest = &self.rest[token.len()..];
        // JSON has only one number type, so 1.0 equals 1.
        let plain = normalize_decimal(text);
        let whole = plain.strip_suffix(".0").and_then(|whole| whole.parse().ok());
        Ok(whole.map_or_else(|| Value::token(&plain), Value::integer))
    }

    /// Parses an object as a map, or as one of the special encodings of values that JSON cannot express.
    fn object_value(&mut self, depth: usize) -> ScanResult<Value> {
        let mut entries = Vec::new();
        self.object(|scanner, name| {
            let value = scanner.nested_value(depth + 1)?;
            entries.push((Value::bytes(name), value));
            Ok(())
        })?;
        let named = |entry: &(Value, Value), wanted: &str| entry.0.as_bytes() == Some(wanted.as_bytes());
        match entries.as_slice() {
            [(_, Value::Int(1))] if named(&entries[0], "any") => return Ok(Value::Any),
            [(_, text)] if named(&entries[0], "b64") => {
                let text = text.as_bytes().ok_or("\"b64\" must be a string")?;
                return decode_base64(text).map(|bytes| Value::bytes(&bytes));
            }
            [(_, Value::List(items))] if named(&entries[0], "set") => {
                return Value::set(items.to_vec()).ok_or_else(|| "a set has a duplicate element".to_string());
            }
            [(_, token)] if named(&entries[0], "edn") => {
                let token = token.as_bytes().and_then(|token| std::str::from_utf8(token).ok());
                return token.map(Value::token).ok_or_else(|| "\"edn\" must be a string".to_string());
            }
            [(_, Value::List(pairs))] if named(&entries[0], "map") => entries = entries_of(pairs)?,
            [one, other] if named(one, "fill") && named(other, "len") => {
                return match (&one.1, &other.1) {
                    (Value::Int(byte @ 0..=255), Value::Int(len @ 0..=FILL_BYTES_MAX)) => {
                        Ok(Value::Fill { byte: *byte as u8, len: *len as u32 })
                    }
                    _ => Err("a fill value must have the form {\"fill\":0..255,\"len\":..}".to_string()),
                };
            }
            _ => {}
        }
        Value::map(entries).ok_or_else(|| "an object has a duplicate field name".to_string())
    }
}

/// Converts the pairs of a `"map"` encoding, whose keys need not be strings, to map entries.
fn entries_of(pairs: &[Value]) -> ScanResult<Vec<(Value, Value)>> {
    let pair = |pair: &Value| match pair {
        Value::List(both) if both.len() == 2 => Ok((both[0].clone(), both[1].clone())),
        _ => Err("\"map\" must be a list of pairs".to_string()),
    };
    pairs.iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_end_is_found_at_every_offset() {
        for length in 0..40 {
            for special in [b'"', b'\\', b'\n', 0x1f, b' ', b'!', b'#', b'[', 0x7f, 0x80, 0xa2, 0xff] {
                for at in 0..length {
                    let mut text = vec![b'a'; length];
                    text[at] = special;
                    let naive = text.iter().position(|byte| *byte < b' ' || matches!(byte, b'"' | b'\\'));
                    assert_eq!(find_special_byte(&text), naive, "{special} at {at} of {length}");
                    let line = [b"\"".as_slice(), &text, b"\"  "].concat();
                    let read = Scanner::new(&line).string();
                    match special {
                        b'"' => assert_eq!(read.as_deref(), Ok(&text[..at])),
                        b'\\' | b'\n' | 0x1f => assert!(read.is_err(), "{special} at {at} of {length}"),
                        _ => assert_eq!(read.as_deref(), Ok(text.as_slice())),
                    }
                }
            }
        }
    }

    #[test]
    fn integers_outside_i64_are_rejected() {
        let read = |text: &str| Scanner::new(text.as_bytes()).integer().ok();
        for number in [0, 7, -7, 999_999_999_999_999_999, i64::MAX - 1, i64::MAX, i64::MIN + 1, i64::MIN] {
            assert_eq!(read(&number.to_string()), Some(number));
            assert_eq!(read(&format!(" {number},")), Some(number));
        }
        for text in ["", "-", "+1", "1.5", "1e3", "9223372036854775808", "-9223372036854775809", "x"] {
            assert_eq!(read(text), None, "{text}");
        }
        assert_eq!(read("00000000000000000000000007"), Some(7));
    }
}
