//! A decoder for Fressian, the binary format in which Jepsen stores values.
//!
//! Each value starts with a code byte, which also holds small numbers and short lengths. Frequent values and structure
//! tags are cached: they are written once and then referenced by index. Values are converted to their EDN equivalents,
//! so that a test means the same in both formats.

use std::rc::Rc;

use crate::Value;

/// Maximum nesting depth. A test stored by Jepsen nests about ten levels deep.
const DEPTH_MAX: usize = 200;
/// Maximum memory for one decoded value, regardless of the budget. With caching, a few bytes can expand enormously.
const VALUE_BYTES_MAX: usize = 1 << 30;

/// The reason a value could not be decoded.
#[derive(Debug, PartialEq)]
pub(crate) enum Wrong {
    /// The input ends in the middle of the value.
    Ended,
    /// The value exceeds the memory limit.
    Memory,
    /// The encoding is invalid.
    Damaged(String),
}

type Read<T> = Result<T, Wrong>;

fn damaged<T>(reason: impl Into<String>) -> Read<T> {
    Err(Wrong::Damaged(reason.into()))
}

/// Decodes a sequence of values.
pub(crate) struct Decoder<'a> {
    bytes: &'a [u8],
    at: usize,
    /// Cached values with their memory cost. An entry is `None` while its value is still being decoded.
    shared: Vec<Option<(Value, usize)>>,
    /// Cached structure tags with their field counts.
    tags: Vec<(Rc<str>, usize)>,
    /// Remaining memory allowance of the value being decoded, in bytes.
    left: usize,
}

/// The packed integer encodings, whose high bits are in the code: the first code of each range, the code that means
/// zero, and the number of bytes that follow.
const PACKED: [(u8, i64, usize); 7] =
    [(0x7c, 0x7e, 6), (0x78, 0x7a, 5), (0x74, 0x76, 4), (0x70, 0x72, 3), (0x60, 0x68, 2), (0x40, 0x50, 1), (0, 0, 0)];

impl<'a> Decoder<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Decoder { bytes, at: 0, shared: Vec::new(), tags: Vec::new(), left: 0 }
    }

    /// Returns the number of bytes consumed.
    pub(crate) fn at(&self) -> usize {
        self.at
    }

    /// Decodes the next value within `bytes_max` bytes of memory. Returns it with its approximate size, or `None` at
    /// the end of the input.
    pub(crate) fn next(&mut self, bytes_max: usize) -> Read<Option<(Value, usize)>> {
        if self.at == self.bytes.len() {
            return Ok(None);
        }
        let room = bytes_max.min(VALUE_BYTES_MAX);
        self.left = room;
        let value = self.value(0)?;
        Ok(Some((value, room - self.left)))
    }

    fn take(&mut self, count: usize) -> Read<&'a [u8]> {
        let taken = self.bytes[self.at..].get(..count).ok_or(Wrong::Ended)?;
        self.at += count;
        Ok(taken)
    }

    fn byte(&mut self) -> Read<u8> {
        Ok(self.take(1)?[0])
    }

    fn spend(&mut self, bytes: usize) -> Read<()> {
        self.left = self.left.checked_sub(bytes).ok_or(Wrong::Memory)?;
        Ok(())
    }

    fn unsigned(&mut self, width: usize) -> Read<u64> {
        Ok(self.take(width)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Decodes the integer that `code` begins. Returns `None` if it is not an integer code.
    fn integer(&mut self, code: u8) -> Read<Option<i64>> {
        Ok(Some(match code {
            0xff => -1,
            0xf8 => self.unsigned(8)? as i64,
            0..0x80 => {
                let (_, zero, width) =
                    PACKED.into_iter().find(|(begin, _, _)| code >= *begin).expect("the last range matches every code");
                (i64::from(code) - zero) << (8 * width) | self.unsigned(width)? as i64
            }
            _ => return Ok(None),
        }))
    }

    fn count(&mut self) -> Read<usize> {
        let code = self.byte()?;
        match self.integer(code)?.map(usize::try_from) {
            Some(Ok(count)) => Ok(count),
            _ => damaged("a count is not a non-negative integer"),
        }
    }

    fn value(&mut self, depth: usize) -> Read<Value> {
        if depth > DEPTH_MAX {
            return damaged(format!("values are nested deeper than {DEPTH_MAX}"));
        }
        self.spend(size_of::<Value>())?;
        let code = self.byte()?;
        if let Some(number) = self.integer(code)? {
            return Ok(Value::Int(number));
        }
        match code {
            0x80..0xa0 => self.called(usize::from(code - 0x80)),
            0xcc => {
                let number = self.count()?;
                self.called(number)
            }
            0xcd => self.share(depth),
            0xce => {
                self.share(depth)?;
                self.value(depth + 1)
            }
            0xa0..0xb0 => self.tagged(usize::from(code - 0xa0), depth),
            0xf0 => {
                let number = self.count()?;
                self.tagged(number, depth)
            }
            0xef => {
                let tag = self.value(depth + 1)?;
                let fields = self.count()?;
                self.tags.push((text(&tag)?.into(), fields));
                self.tagged(self.tags.len() - 1, depth)
            }
            0xb0..0xb6 => self.array(depth),
            0xc0 => self.structure("map", 1, depth),
            0xc1 => self.structure("set", 1, depth),
            0xc3 => self.structure("uuid", 1, depth),
            0xc4 => self.structure("regex", 1, depth),
            0xc5 => self.structure("uri", 1, depth),
            0xc6 => self.structure("bigint", 1, depth),
            0xc7 => self.structure("bigdec", 2, depth),
            0xc8 => self.structure("inst", 1, depth),
            0xc9 => self.structure("sym", 2, depth),
            0xca => self.structure("key", 2, depth),
            0xcf => self.after_footer(depth),
            0xd0..0xda => Ok(Value::bytes(&self.chunks(code, 0xd0)?)),
            0xda..0xe4 => Ok(Value::text(&from_java(self.chunks(code, 0xda)?)?)),
            0xe4..0xec => self.many(Some(usize::from(code - 0xe4)), depth),
            0xec => {
                let count = self.count()?;
                self.many(Some(count), depth)
            }
            0xed | 0xee => self.many(None, depth),
            0xf5 => Ok(Value::token("true")),
            0xf6 => Ok(Value::token("false")),
            0xf7 => Ok(Value::Absent),
            0xf9 => Ok(decimal(&format!("{:?}", f32::from_bits(self.unsigned(4)? as u32)))),
            0xfa => Ok(decimal(&format!("{:?}", f64::from_bits(self.unsigned(8)?)))),
            0xfb => Ok(decimal("0.0")),
            0xfc => Ok(decimal("1.0")),
            0xfe => {
                self.forget();
                self.value(depth + 1)
            }
            _ => damaged(format!("invalid value code {code:#04x}")),
        }
    }

    fn forget(&mut self) {
        self.shared.clear();
        self.tags.clear();
    }

    /// Skips a footer (magic number, length and checksum) and decodes the value after it. Blocks have their own
    /// checksums.
    fn after_footer(&mut self, depth: usize) -> Read<Value> {
        self.take(3 + 4 + 4)?;
        self.forget();
        self.value(depth + 1)
    }

    /// Decodes a value and caches it. Cached values nested inside it get higher indexes.
    fn share(&mut self, depth: usize) -> Read<Value> {
        let number = self.shared.len();
        self.shared.push(None);
        let before = self.left;
        let value = self.value(depth + 1)?;
        if let Some(place) = self.shared.get_mut(number) {
            *place = Some((value.clone(), before - self.left));
        }
        Ok(value)
    }

    fn called(&mut self, number: usize) -> Read<Value> {
        let Some(Some((value, bytes))) = self.shared.get(number).cloned() else {
            return damaged(format!("reference to undefined cached value {number}"));
        };
        self.spend(bytes)?;
        Ok(value)
    }

    /// Reads a byte string in one or more chunks. `first` is the code of an empty chunk; `first + 8` marks a chunk that
    /// is followed by more, and `first + 9` the last chunk.
    fn chunks(&mut self, code: u8, first: u8) -> Read<Vec<u8>> {
        const MORE: u8 = 8;
        let (mut code, mut all) = (code, Vec::new());
        loop {
            let kind = code.wrapping_sub(first);
            let len = match kind {
                0..MORE => usize::from(kind),
                MORE | 9 => self.count()?,
                _ => return damaged("a chunked string continues with a value of another type"),
            };
            self.spend(len)?;
            all.extend_from_slice(self.take(len)?);
            if kind != MORE {
                return Ok(all);
            }
            code = self.byte()?;
        }
    }

    /// Decodes the elements of a list, up to its end marker if `count` is `None`.
    fn many(&mut self, count: Option<usize>, depth: usize) -> Read<Value> {
        const END: u8 = 0xfd;
        let mut items = Vec::new();
        while count.is_none_or(|count| items.len() < count) {
            if count.is_none() && self.bytes.get(self.at) == Some(&END) {
                self.at += 1;
                break;
            }
            items.push(self.value(depth + 1)?);
        }
        Ok(Value::list(items))
    }

    /// Decodes an array, whose length is a separate field.
    fn array(&mut self, depth: usize) -> Read<Value> {
        let count = self.count()?;
        self.many(Some(count), depth)
    }

    fn tagged(&mut self, number: usize, depth: usize) -> Read<Value> {
        let Some((tag, fields)) = self.tags.get(number).cloned() else {
            return damaged(format!("reference to undefined tag {number}"));
        };
        self.structure(&tag, fields, depth)
    }

    fn structure(&mut self, tag: &str, fields: usize, depth: usize) -> Read<Value> {
        if tag.ends_with("[]") {
            return self.array(depth);
        }
        let Value::List(fields) = self.many(Some(fields), depth)? else {
            unreachable!("decode_list always returns a list")
        };
        self.spend(size_of::<Value>() * fields.len())?;
        meaning(tag, &fields)
    }
}

fn text(value: &Value) -> Read<&str> {
    match value.as_bytes().map(std::str::from_utf8) {
        Some(Ok(text)) => Ok(text),
        _ => damaged("a name is not a string"),
    }
}

/// Decodes Java's modified UTF-8, which encodes a character above U+FFFF as a surrogate pair.
fn from_java(bytes: Vec<u8>) -> Read<String> {
    let bytes = match String::from_utf8(bytes) {
        Ok(text) => return Ok(text),
        Err(error) => error.into_bytes(),
    };
    let (mut units, mut rest) = (Vec::with_capacity(bytes.len()), bytes.as_slice());
    while let [first, behind @ ..] = rest {
        let low = |at: usize| behind.get(at).map_or(0, |byte| u16::from(*byte & 0x3f));
        let (unit, len) = match first {
            0..0x80 => (u16::from(*first), 1),
            0xc0..0xe0 => (u16::from(*first & 0x1f) << 6 | low(0), 2),
            0xe0..0xf0 => (u16::from(*first & 0xf) << 12 | low(0) << 6 | low(1), 3),
            _ => return damaged("invalid string encoding"),
        };
        units.push(unit);
        rest = rest.get(len..).ok_or(Wrong::Damaged("a string ends in the middle of a character".to_string()))?;
    }
    String::from_utf16(&units).or_else(|_| damaged("a string contains an unpaired surrogate"))
}

/// Returns the token that Clojure would print for a floating-point number.
fn decimal(shown: &str) -> Value {
    Value::token(match shown {
        "NaN" => "##NaN",
        "inf" => "##Inf",
        "-inf" => "##-Inf",
        shown => shown,
    })
}

/// Converts a tagged structure to its EDN equivalent.
fn meaning(tag: &str, fields: &[Value]) -> Read<Value> {
    Ok(match (tag, fields) {
        ("map", [Value::List(flat)]) => map(flat.as_chunks::<2>().0.to_vec(), flat.len() % 2 == 0)?,
        ("set" | "persistent-hash-set" | "persistent-sorted-set", [elements @ (Value::List(_) | Value::Absent)]) => {
            let elements = elements.items().unwrap_or_default().to_vec();
            Value::set(elements).ok_or(Wrong::Damaged("a set has a duplicate element".to_string()))?
        }
        ("key", [space, name]) => word(":", space, name)?,
        ("sym", [space, name]) => word("", space, name)?,
        ("char", [Value::Int(code)]) => character(*code)?,
        ("bigint", [digits]) => big(digits)?,
        ("ratio", [above, below]) => Value::token(&format!("{above}/{below}")),
        ("bigdec", [digits, Value::Int(scale)]) => big_decimal(&big(digits)?, *scale),
        ("uuid", [bytes]) => tagged("uuid", Value::text(&uuid(bytes.as_bytes().unwrap_or_default()))),
        ("byte" | "vec" | "atom", [inner]) => inner.clone(),
        ("map-entry", both) => Value::list(both.to_vec()),
        // A record's tag only names its class, so keep just the map.
        ("record", [_, entries @ Value::Map(_)]) => entries.clone(),
        ("multiset", [Value::Map(counts)]) => repeated(counts)?,
        ("jepsen.history.Op", [index, time, kind, process, f, value, more]) => {
            let names = [":index", ":time", ":type", ":process", ":f", ":value"].map(Value::token);
            let told = [index, time, kind, process, f, value].map(Value::clone);
            let mut entries: Vec<[Value; 2]> = names.into_iter().zip(told).map(|(name, told)| [name, told]).collect();
            if let Value::Map(more) = more {
                entries.extend(more.iter().map(|(name, value)| [name.clone(), value.clone()]));
            }
            map(entries, true)?
        }
        (tag, [inner]) => tagged(tag, inner.clone()),
        (tag, fields) => tagged(tag, Value::list(fields.to_vec())),
    })
}

fn map(entries: Vec<[Value; 2]>, is_whole: bool) -> Read<Value> {
    let entries = entries.into_iter().map(|[name, value]| (name, value)).collect();
    match Value::map(entries) {
        Some(map) if is_whole => Ok(map),
        Some(_) => damaged("a map has a key without a value"),
        None => damaged("a map has a duplicate key"),
    }
}

/// Builds a tagged value. A tag that is not a valid EDN tag is stored as a string inside the value.
fn tagged(tag: &str, inner: Value) -> Value {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./*+!?".contains(&byte);
    if tag.starts_with(|first: char| first.is_ascii_alphabetic()) && tag.bytes().all(is_plain) {
        Value::list(vec![Value::token(&format!("#{tag}")), inner])
    } else {
        Value::list(vec![Value::token("#jepsen/other"), Value::list(vec![Value::text(tag), inner])])
    }
}

/// Builds a keyword or a symbol.
fn word(mark: &str, space: &Value, name: &Value) -> Read<Value> {
    let word = match space {
        Value::Absent => format!("{mark}{}", text(name)?),
        space => format!("{mark}{}/{}", text(space)?, text(name)?),
    };
    // Clojure allows any string as a name. One that is not a valid EDN token is kept as a string.
    let is_token = !word.contains(|byte: char| byte.is_whitespace() || ",;\"()[]{}\\".contains(byte));
    Ok(if is_token { Value::token(&word) } else { Value::text(&word) })
}

fn character(code: i64) -> Read<Value> {
    let Some(character) = u32::try_from(code).ok().and_then(char::from_u32) else {
        return damaged("invalid character code");
    };
    Ok(Value::token(&match character {
        '\n' => "\\newline".to_string(),
        ' ' => "\\space".to_string(),
        '\t' => "\\tab".to_string(),
        '\r' => "\\return".to_string(),
        '\u{8}' => "\\backspace".to_string(),
        '\u{c}' => "\\formfeed".to_string(),
        other => format!("\\{other}"),
    }))
}

/// Converts a big integer. One that exceeds 128 bits is represented by its bytes in hex.
fn big(digits: &Value) -> Read<Value> {
    let Some(bytes) = digits.as_bytes().filter(|bytes| !bytes.is_empty()) else {
        return damaged("a big integer has no digits");
    };
    let is_negative = bytes[0] >= 0x80;
    if bytes.len() <= size_of::<i128>() {
        let number =
            bytes.iter().fold(if is_negative { -1 } else { 0 }, |number: i128, byte| number << 8 | i128::from(*byte));
        return Ok(Value::integer(number));
    }
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(tagged("jepsen/integer", Value::text(&digits)))
}

fn big_decimal(digits: &Value, scale: i64) -> Value {
    const PLACES_MAX: i64 = 100;
    let Some(number) = digits.as_integer().filter(|_| (0..=PLACES_MAX).contains(&scale)) else {
        return tagged("jepsen/decimal", Value::list(vec![digits.clone(), Value::Int(scale)]));
    };
    let places = scale as usize;
    let shown = format!("{:0>width$}", number.unsigned_abs(), width = places + 1);
    let (whole, part) = shown.split_at(shown.len() - places);
    let point = if places > 0 { "." } else { "" };
    Value::token(&format!("{}{whole}{point}{part}M", if number < 0 { "-" } else { "" }))
}

fn uuid(bytes: &[u8]) -> String {
    const DASHES_BEFORE: [usize; 4] = [4, 6, 8, 10];
    let digits = bytes.iter().enumerate().map(|(at, byte)| {
        let dash = if DASHES_BEFORE.contains(&at) { "-" } else { "" };
        format!("{dash}{byte:02x}")
    });
    digits.collect()
}

/// Expands a multiset into a list, repeating each element by its count.
fn repeated(counts: &[(Value, Value)]) -> Read<Value> {
    const REPEATED_MAX: usize = 1 << 20;
    let mut all = Vec::new();
    for (element, count) in counts {
        match count {
            Value::Int(count @ 1..) if all.len() + *count as usize <= REPEATED_MAX => {
                all.extend(std::iter::repeat_n(element.clone(), *count as usize));
            }
            _ => return damaged("a multiset has an invalid or excessive count"),
        }
    }
    Ok(Value::list(all))
}
