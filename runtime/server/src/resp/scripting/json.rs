//! `cjson.decode`: parses JSON straight into Lua values, so that the script's limits cover it.
//!
//! It reads what `cjson.encode` writes, which a strict parser does not: a string may hold any bytes, and tables nest
//! 1,000 deep. A number becomes the nearest double, as with `tonumber`.

use mlua::{Lua, Table, Value};

use super::values::Check;

const BYTES_MAX: usize = 1 << 20;
const DEPTH_MAX: usize = 1_000;
/// Strings or keys with equal hashes make each value slower than the one before it.
const VALUES_PER_CHECK: usize = 64;

enum Failure {
    /// The document is invalid; this was expected instead.
    Expected(&'static str),
    /// The script has exceeded a limit.
    Aborted(mlua::Error),
}

struct Parser<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
    check: Check<'a>,
    values: usize,
}

impl From<mlua::Error> for Failure {
    fn from(error: mlua::Error) -> Self {
        Self::Aborted(error)
    }
}

/// Returns a document's value, or nil and the reason why it is invalid.
pub(super) fn decode(lua: &Lua, text: &[u8], check: Check<'_>) -> mlua::Result<(Value, Option<String>)> {
    if text.len() > BYTES_MAX {
        return Ok((Value::Nil, Some("the JSON text exceeds 1 MiB".to_owned())));
    }
    let mut parser = Parser { lua, rest: text, check, values: 0 };
    match parser.document() {
        Ok(value) => Ok((value, None)),
        Err(Failure::Expected(what)) => {
            Ok((Value::Nil, Some(format!("Expected {what} at character {}", text.len() - parser.rest.len() + 1))))
        }
        Err(Failure::Aborted(error)) => Err(error),
    }
}

impl Parser<'_> {
    fn document(&mut self) -> Result<Value, Failure> {
        let value = self.value(0)?;
        self.skip_space();
        if self.rest.is_empty() { Ok(value) } else { Err(Failure::Expected("the end")) }
    }

    fn value(&mut self, depth: usize) -> Result<Value, Failure> {
        if self.values.is_multiple_of(VALUES_PER_CHECK) {
            (self.check)()?;
        }
        self.values += 1;

        if self.accept(b'"') {
            self.string()
        } else if self.accept(b'[') {
            self.array(depth + 1).map(Value::Table)
        } else if self.accept(b'{') {
            self.object(depth + 1).map(Value::Table)
        } else {
            self.word()
        }
    }

    fn array(&mut self, depth: usize) -> Result<Table, Failure> {
        let (table, mut count) = (self.new_table(depth)?, 0);
        while !self.accept(b']') {
            if count > 0 {
                self.expect(b',', "a comma or the end of the array")?;
            }
            count += 1;
            table.raw_seti(count, self.value(depth)?)?;
        }
        Ok(table)
    }

    fn object(&mut self, depth: usize) -> Result<Table, Failure> {
        let (table, mut is_first) = (self.new_table(depth)?, true);
        while !self.accept(b'}') {
            if !std::mem::take(&mut is_first) {
                self.expect(b',', "a comma or the end of the object")?;
            }
            self.expect(b'"', "a key")?;
            let key = self.string()?;
            self.expect(b':', "a colon")?;
            table.raw_set(key, self.value(depth)?)?;
        }
        Ok(table)
    }

    fn new_table(&self, depth: usize) -> Result<Table, Failure> {
        if depth > DEPTH_MAX {
            return Err(Failure::Expected("at most 1,000 levels of nesting"));
        }
        Ok(self.lua.create_table()?)
    }

    /// Parses a literal or a number.
    fn word(&mut self) -> Result<Value, Failure> {
        let is_in_word = |byte: &&u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
        let (word, rest) = self.rest.split_at(self.rest.iter().take_while(is_in_word).count());
        let value = match word {
            b"null" => Some(Value::NULL),
            b"true" => Some(Value::Boolean(true)),
            b"false" => Some(Value::Boolean(false)),
            [b'.', ..] => None,
            // Like Redis, this accepts `+1`, `01`, `NaN` and `Infinity`.
            _ => str::from_utf8(word).ok().and_then(|word| word.parse().ok()).map(Value::Number),
        };
        let value = value.ok_or(Failure::Expected("a value"))?;
        self.rest = rest;
        Ok(value)
    }

    /// Parses a string after its opening quote.
    fn string(&mut self) -> Result<Value, Failure> {
        let mut bytes = Vec::new();
        loop {
            let end = memchr::memchr2(b'"', b'\\', self.rest).ok_or(Failure::Expected("the end of the string"))?;
            bytes.extend_from_slice(&self.rest[..end]);
            let is_closed = self.rest[end] == b'"';
            self.rest = &self.rest[end + 1..];
            if is_closed {
                return Ok(Value::String(self.lua.create_string(bytes)?));
            }
            let character = self.escape().ok_or(Failure::Expected("a valid escape code"))?;
            bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }

    /// Parses an escape code after its backslash.
    fn escape(&mut self) -> Option<char> {
        match *self.rest.split_off_first()? {
            literal @ (b'"' | b'\\' | b'/') => Some(literal.into()),
            b'b' => Some('\x08'),
            b'f' => Some('\x0c'),
            b'n' => Some('\n'),
            b'r' => Some('\r'),
            b't' => Some('\t'),
            b'u' => {
                let first = self.code_unit()?;
                char::from_u32(first.into()).or_else(|| {
                    self.rest = self.rest.strip_prefix(b"\\u")?;
                    char::decode_utf16([first, self.code_unit()?]).next()?.ok()
                })
            }
            _ => None,
        }
    }

    fn code_unit(&mut self) -> Option<u16> {
        let digits = self.rest.split_off(..4)?;
        digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
    }

    fn expect(&mut self, byte: u8, name: &'static str) -> Result<(), Failure> {
        self.accept(byte).ok_or_else(|| Failure::Expected(name))
    }

    /// Skips white space, and then `byte` if it comes next. Returns whether it does.
    fn accept(&mut self, byte: u8) -> bool {
        self.skip_space();
        let is_next = self.rest.first() == Some(&byte);
        self.rest = &self.rest[usize::from(is_next)..];
        is_next
    }

    fn skip_space(&mut self) {
        while let [b' ' | b'\t' | b'\n' | b'\r', rest @ ..] = self.rest {
            self.rest = rest;
        }
    }
}
