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
pub(crate) enum DecodeError {
    /// The input ends in the middle of the value.
    Truncated,
    /// The value exceeds the memory limit.
    MemoryLimit,
    /// The encoding is invalid.
    Corrupt(String),
}

type DecodeResult<T> = Result<T, DecodeError>;

fn corrupt<T>(reason: impl Into<String>) -> DecodeResult<T> {
    Err(DecodeError::Corrupt(reason.into()))
}

/// Decodes a sequence of values.
pub(crate) struct Decoder<'a> {
    bytes: &'a [u8],
    at: usize,
    /// Cached values with their memory cost. An entry is `None` while its value is still being decoded.
    cached_values: Vec<Option<(Value, usize)>>,
    /// Cached structure tags with their field counts.
    tags: Vec<(Rc<str>, usize)>,
    /// Remaining memory allowance of the value being decoded, in bytes.
    bytes_left: usize,
}

/// The packed integer encodings, whose high bits are in the code: the first code of each range, the code that means
/// zero, and the number of bytes that follow.
const PACKED: [(u8, i64, usize); 7] =
    [(0x7c, 0x7e, 6), (0x78, 0x7a, 5), (0x74, 0x76, 4), (0x70, 0x72, 3), (0x60, 0x68, 2), (0x40, 0x50, 1), (0, 0, 0)];

impl<'a> Decoder<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Decoder { bytes, at: 0, cached_values: Vec::new(), tags: Vec::new(), bytes_left: 0 }
    }

    /// Returns the number of bytes consumed.
    pub(crate) fn at(&self) -> usize {
        self.at
    }

    /// Decodes the next value within `bytes_max` bytes of memory. Returns it with its approximate size, or `None` at
    /// the end of the input.
    pub(crate) fn next(&mut self, bytes_max: usize) -> DecodeResult<Option<(Value, usize)>> {
        if self.at == self.bytes.len() {
            return Ok(None);
        }
        let allowance = bytes_max.min(VALUE_BYTES_MAX);
        self.bytes_left = allowance;
        let value = self.value(0)?;
        Ok(Some((value, allowance - self.bytes_left)))
    }

    fn take(&mut self, count: usize) -> DecodeResult<&'a [u8]> {
        let taken = self.bytes[self.at..].get(..count).ok_or(DecodeError::Truncated)?;
        self.at += count;
        Ok(taken)
    }

    fn byte(&mut self) -> DecodeResult<u8> {
        Ok(self.take(1)?[0])
    }

    fn charge(&mut self, bytes: usize) -> DecodeResult<()> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(DecodeError::MemoryLimit)?;
        Ok(())
    }

    fn unsigned(&mut self, width: usize) -> DecodeResult<u64> {
        Ok(self.take(width)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Decodes the integer that `code` begins. Returns `None` if it is not an integer code.
    fn integer(&mut self, code: u8) -> DecodeResult<Option<i64>> {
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

    fn count(&mut self) -> DecodeResult<usize> {
        let code = self.byte()?;
        match self.integer(code)?.map(usize::try_from) {
            Some(Ok(count)) => Ok(count),
            _ => corrupt("a count is not a non-negative integer"),
        }
    }

    fn value(&mut self, depth: usize) -> DecodeResult<Value> {
        if depth > DEPTH_MAX {
            return corrupt(format!("values are nested deeper than {DEPTH_MAX}"));
        }
        self.charge(size_of::<Value>())?;
        let code = self.byte()?;
        if let Some(number) = self.integer(code)? {
            return Ok(Value::Int(number));
        }
        match code {
            0x80..0xa0 => self.cached_value(usize::from(code - 0x80)),
            0xcc => {
                let number = self.count()?;
                self.cached_value(number)
            }
            0xcd => self.decode_and_cache(depth),
            0xce => {
                self.decode_and_cache(depth)?;
                self.value(depth + 1)
            }
            0xa0..0xb0 => self.decode_cached_tag(usize::from(code - 0xa0), depth),
            0xf0 => {
                let number = self.count()?;
                self.decode_cached_tag(number, depth)
            }
            0xef => {
                let tag = self.value(depth + 1)?;
                let fields = self.count()?;
                self.tags.push((text(&tag)?.into(), fields));
                self.decode_cached_tag(self.tags.len() - 1, depth)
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
            0xda..0xe4 => Ok(Value::text(&decode_modified_utf8(self.chunks(code, 0xda)?)?)),
            0xe4..0xec => self.decode_list(Some(usize::from(code - 0xe4)), depth),
            0xec => {
                let count = self.count()?;
                self.decode_list(Some(count), depth)
            }
            0xed | 0xee => self.decode_list(None, depth),
            0xf5 => Ok(Value::token("true")),
            0xf6 => Ok(Value::token("false")),
            0xf7 => Ok(Value::Absent),
            0xf9 => Ok(float_token(&format!("{:?}", f32::from_bits(self.unsigned(4)? as u32)))),
            0xfa => Ok(float_token(&format!("{:?}", f64::from_bits(self.unsigned(8)?)))),
            0xfb => Ok(float_token("0.0")),
            0xfc => Ok(float_token("1.0")),
            0xfe => {
                self.reset_caches();
                self.value(depth + 1)
            }
            _ => corrupt(format!("invalid value code {code:#04x}")),
        }
    }

    fn reset_caches(&mut self) {
        self.cached_values.clear();
        self.tags.clear();
    }

    /// Skips a footer (magic number, length and checksum) and decodes the value after it. Blocks have their own
    /// checksums.
    fn after_footer(&mut self, depth: usize) -> DecodeResult<Value> {
        self.take(3 + 4 + 4)?;
        self.reset_caches();
        self.value(depth + 1)
    }

    /// Decodes a value and caches it. Cached values nested inside it get higher indexes.
    fn decode_and_cache(&mut self, depth: usize) -> DecodeResult<Value> {
        let number = self.cached_values.len();
        self.cached_values.push(None);
        let before = self.bytes_left;
        let value = self.value(depth + 1)?;
        if let Some(entry) = self.cached_values.get_mut(number) {
            *entry = Some((value.clone(), before - self.bytes_left));
        }
        Ok(value)
    }

    fn cached_value(&mut self, number: usize) -> DecodeResult<Value> {
        let Some(Some((value, bytes))) = self.cached_values.get(number).cloned() else {
            return corrupt(format!("reference to undefined cached value {number}"));
        };
        self.charge(bytes)?;
        Ok(value)
    }

    /// Reads a byte string in one or more chunks. `first` is the code of an empty chunk; `first + 8` marks a chunk that
    /// is followed by more, and `first + 9` the last chunk.
    fn chunks(&mut self, code: u8, first: u8) -> DecodeResult<Vec<u8>> {
        const MORE: u8 = 8;
        let (mut code, mut all) = (code, Vec::new());
        loop {
            let kind = code.wrapping_sub(first);
            let len = match kind {
                0..MORE => usize::from(kind),
                MORE | 9 => self.count()?,
                _ => return corrupt("a chunked string continues with a value of another type"),
            };
            self.charge(len)?;
            all.extend_from_slice(self.take(len)?);
            if kind != MORE {
                return Ok(all);
            }
            code = self.byte()?;
        }
    }

    /// Decodes the elements of a list, up to its end marker if `count` is `None`.
    fn decode_list(&mut self, count: Option<usize>, depth: usize) -> DecodeResult<Value> {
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
    fn array(&mut self, depth: usize) -> DecodeResult<Value> {
        let count = self.count()?;
        self.decode_list(Some(count), depth)
    }

    fn decode_cached_tag(&mut self, number: usize, depth: usize) -> DecodeResult<Value> {
        let Some((tag, fields)) = self.tags.get(number).cloned() else {
            return corrupt(format!("reference to undefined tag {number}"));
        };
        self.structure(&tag, fields, depth)
    }

    fn structure(&mut self, tag: &str, fields: usize, depth: usize) -> DecodeResult<Value> {
        if tag.ends_with("[]") {
            return self.array(depth);
        }
        let Value::List(fields) = self.decode_list(Some(fields), depth)? else {
            unreachable!("decode_list always returns a list")
        };
        self.charge(size_of::<Value>() * fields.len())?;
        convert_structure(tag, &fields)
    }
}

fn text(value: &Value) -> DecodeResult<&str> {
    match value.as_bytes().map(std::str::from_utf8) {
        Some(Ok(text)) => Ok(text),
        _ => corrupt("a name is not a string"),
    }
}

/// Decodes Java's modified UTF-8, which encodes a character above U+FFFF as a surrogate pair.
fn decode_modified_utf8(bytes: Vec<u8>) -> DecodeResult<String> {
    let bytes = match String::from_utf8(bytes) {
        Ok(text) => return Ok(text),
        Err(error) => error.into_bytes(),
    };
    let (mut units, mut rest) = (Vec::with_capacity(bytes.len()), bytes.as_slice());
    while let [first, following @ ..] = rest {
        let low = |at: usize| following.get(at).map_or(0, |byte| u16::from(*byte & 0x3f));
        let (unit, len) = match first {
            0..0x80 => (u16::from(*first), 1),
            0xc0..0xe0 => (u16::from(*first & 0x1f) << 6 | low(0), 2),
            0xe0..0xf0 => (u16::from(*first & 0xf) << 12 | low(0) << 6 | low(1), 3),
            _ => return corrupt("invalid string encoding"),
        };
        units.push(unit);
        rest = rest.get(len..).ok_or(DecodeError::Corrupt("a string ends in the middle of a character".to_string()))?;
    }
    String::from_utf16(&units).or_else(|_| corrupt("a string contains an unpaired surrogate"))
}

/// Returns the token that Clojure would print for a floating-point number.
fn float_token(printed: &str) -> Value {
    Value::token(match printed {
        "NaN" => "##NaN",
        "inf" => "##Inf",
        "-inf" => "##-Inf",
        printed => printed,
    })
}

/// Converts a tagged structure to its EDN equivalent.
fn convert_structure(tag: &str, fields: &[Value]) -> DecodeResult<Value> {
    Ok(match (tag, fields) {
        ("map", [Value::List(flat)]) => map(flat.as_chunks::<2>().0.to_vec(), flat.len() % 2 == 0)?,
        ("set" | "persistent-hash-set" | "persistent-sorted-set", [elements @ (Value::List(_) | Value::Absent)]) => {
            let elements = elements.items().unwrap_or_default().to_vec();
            Value::set(elements).ok_or(DecodeError::Corrupt("a set has a duplicate element".to_string()))?
        }
        ("key", [namespace, name]) => keyword_or_symbol(":", namespace, name)?,
        ("sym", [namespace, name]) => keyword_or_symbol("", namespace, name)?,
        ("char", [Value::Int(code)]) => character(*code)?,
        ("bigint", [digits]) => big_integer(digits)?,
        ("ratio", [numerator, denominator]) => Value::token(&format!("{numerator}/{denominator}")),
        ("bigdec", [digits, Value::Int(scale)]) => big_decimal(&big_integer(digits)?, *scale),
        ("uuid", [bytes]) => tagged("uuid", Value::text(&uuid(bytes.as_bytes().unwrap_or_default()))),
        ("byte" | "vec" | "atom", [inner]) => inner.clone(),
        ("map-entry", both) => Value::list(both.to_vec()),
        // A record's tag only names its class, so keep just the map.
        ("record", [_, entries @ Value::Map(_)]) => entries.clone(),
        ("multiset", [Value::Map(counts)]) => expand_multiset(counts)?,
        ("jepsen.history.Op", [index, time, kind, process, f, value, extra_fields]) => {
            let names = [":index", ":time", ":type", ":process", ":f", ":value"].map(Value::token);
            let field_values = [index, time, kind, process, f, value].map(Value::clone);
            let mut entries: Vec<[Value; 2]> =
                names.iter().cloned().zip(field_values).map(|(name, field_values)| [name, field_values]).collect();
            if let Value::Map(extra_fields) = extra_fields {
                // The extra map may repeat a field of the record. Jepsen then reads the record's own.
                let extra_fields = extra_fields.iter().filter(|(name, _)| !names.contains(name));
                entries.extend(extra_fields.map(|(name, value)| [name.clone(), value.clone()]));
            }
            map(entries, true)?
        }
        (tag, [inner]) => tagged(tag, inner.clone()),
        (tag, fields) => tagged(tag, Value::list(fields.to_vec())),
    })
}

fn map(entries: Vec<[Value; 2]>, has_even_length: bool) -> DecodeResult<Value> {
    let entries = entries.into_iter().map(|[name, value]| (name, value)).collect();
    match Value::map(entries) {
        Some(map) if has_even_length => Ok(map),
        Some(_) => corrupt("a map has a key without a value"),
        None => corrupt("a map has a duplicate key"),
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
fn keyword_or_symbol(sigil: &str, namespace: &Value, name: &Value) -> DecodeResult<Value> {
    let full_name = match namespace {
        Value::Absent => format!("{sigil}{}", text(name)?),
        namespace => format!("{sigil}{}/{}", text(namespace)?, text(name)?),
    };
    // Clojure allows any string as a name. One that is not a valid EDN token is kept as a string.
    let is_token = !full_name.contains(|byte: char| byte.is_whitespace() || ",;\"()[]{}\\".contains(byte));
    Ok(if is_token { Value::token(&full_name) } else { Value::text(&full_name) })
}

fn character(code: i64) -> DecodeResult<Value> {
    let Some(character) = u32::try_from(code).ok().and_then(char::from_u32) else {
        return corrupt("invalid character code");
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
fn big_integer(digits: &Value) -> DecodeResult<Value> {
    let Some(bytes) = digits.as_bytes().filter(|bytes| !bytes.is_empty()) else {
        return corrupt("a big integer has no digits");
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
    let printed = format!("{:0>width$}", number.unsigned_abs(), width = places + 1);
    let (integer_part, fraction) = printed.split_at(printed.len() - places);
    let point = if places > 0 { "." } else { "" };
    Value::token(&format!("{}{integer_part}{point}{fraction}M", if number < 0 { "-" } else { "" }))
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
fn expand_multiset(counts: &[(Value, Value)]) -> DecodeResult<Value> {
    const REPEATED_MAX: usize = 1 << 20;
    let mut all = Vec::new();
    for (element, count) in counts {
        match count {
            Value::Int(count @ 1..) if all.len() + *count as usize <= REPEATED_MAX => {
                all.extend(std::iter::repeat_n(element.clone(), *count as usize));
            }
            _ => return corrupt("a multiset has an invalid or excessive count"),
        }
    }
    Ok(Value::list(all))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read_edn_value;

    #[test]
    fn extra_map_of_an_operation_may_repeat_a_field() {
        let edn = |text| read_edn_value(text).expect("the text is valid EDN");
        let fields = edn("[7 10 :ok 0 :read [1] {:f :read, :value nil, :final? true}]");
        assert_eq!(
            convert_structure("jepsen.history.Op", fields.items().expect("the fields are a list")),
            Ok(edn("{:index 7, :time 10, :type :ok, :process 0, :f :read, :value [1], :final? true}"))
        );
    }
}
