//! Values in a history. They are compared for equality and never interpreted.
//!
//! A value is 16 bytes, so that ten million operations fit in memory: integers and strings of up to 14 bytes are stored
//! inline, and longer ones behind a shared pointer. Null, `0` and `""` are distinct values, as are the number `1` and
//! the string `"1"`.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::sync::Arc;

const SHORT_BYTES_MAX: usize = 14;

/// A string of at most 14 bytes, stored inline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Short {
    len: u8,
    bytes: [u8; SHORT_BYTES_MAX],
}

impl Short {
    /// Returns an inline string, or `None` if `text` is too long.
    #[inline]
    pub(crate) fn new(text: &[u8]) -> Option<Self> {
        let mut short = Short { len: text.len() as u8, bytes: [0; SHORT_BYTES_MAX] };
        short.bytes.get_mut(..text.len())?.copy_from_slice(text);
        Some(short)
    }

    /// Returns the bytes of the string.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

/// A value that an operation wrote, read, expected or observed.
#[derive(Clone, Eq, PartialOrd, Ord)]
pub enum Value {
    /// No value is stored: a miss, a tombstone or null.
    Absent,
    /// The result of a read that did not report its value. It imposes no constraint.
    Any,
    /// An integer.
    Int(i64),
    /// A text or byte string of at most 14 bytes.
    Short(Short),
    /// A longer text or byte string.
    Long(Arc<Vec<u8>>),
    /// One byte repeated `len` times. Recorders use this compact form for large values.
    Fill {
        /// The repeated byte.
        byte: u8,
        /// The length in bytes.
        len: u32,
    },
    /// A token of the source format that is neither a string nor an integer (`true`, `1.5`, `:keyword`).
    Token(Arc<String>),
    /// An ordered collection, such as a tuple or the elements that a read returned.
    List(Arc<Vec<Value>>),
    /// An unordered collection of distinct elements. They are sorted, so that equal sets compare equal. See
    /// [`Value::set`].
    Set(Arc<Vec<Value>>),
    /// Key-value pairs, sorted by key. See [`Value::map`].
    Map(Arc<Vec<(Value, Value)>>),
}

impl Value {
    /// Creates a text or byte string.
    pub fn bytes(bytes: &[u8]) -> Self {
        match Short::new(bytes) {
            Some(short) => Value::Short(short),
            None => Value::Long(Arc::new(bytes.to_vec())),
        }
    }

    /// Creates a text string.
    pub fn text(text: &str) -> Self {
        Self::bytes(text.as_bytes())
    }

    /// Creates a list.
    pub fn list(mut items: Vec<Value>) -> Self {
        // The list never grows again, and a history may hold millions of lists.
        items.shrink_to_fit();
        Value::List(Arc::new(items))
    }

    /// Creates a set. Returns `None` if an element occurs twice.
    pub fn set(mut items: Vec<Value>) -> Option<Self> {
        items.sort_unstable();
        let distinct = items.array_windows().all(|[a, b]| a != b);
        distinct.then(|| Value::Set(Arc::new(items)))
    }

    /// Creates a map. Returns `None` if a key occurs twice.
    pub fn map(mut entries: Vec<(Value, Value)>) -> Option<Self> {
        entries.sort_unstable();
        let distinct = entries.array_windows().all(|[a, b]| a.0 != b.0);
        distinct.then(|| Value::Map(Arc::new(entries)))
    }

    /// Creates a token of the source format.
    pub fn token(token: &str) -> Self {
        Value::Token(Arc::new(token.to_string()))
    }

    /// Returns the elements if the value is a list or a set.
    pub fn items(&self) -> Option<&[Value]> {
        match self {
            Value::List(items) | Value::Set(items) => Some(items),
            _ => None,
        }
    }

    /// Returns the number if the value is an integer, including one too large for `i64`.
    pub fn as_integer(&self) -> Option<i128> {
        match self {
            Value::Int(number) => Some(i128::from(*number)),
            Value::Token(digits) => digits.parse().ok(),
            _ => None,
        }
    }

    /// Returns the number in a version or a fencing token. Unlike data, these may be quoted, as 64-bit integers often
    /// are in JSON.
    pub(crate) fn as_ordinal(&self) -> Option<i128> {
        self.as_integer().or_else(|| std::str::from_utf8(self.as_bytes()?).ok()?.parse().ok())
    }

    /// Creates an integer value. A number too large for `i64` is stored as a token.
    pub fn integer(number: i128) -> Self {
        i64::try_from(number).map_or_else(|_| Value::token(&number.to_string()), Value::Int)
    }

    /// Returns the bytes if the value is a text or byte string.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Value::Short(short) => Some(short.as_bytes()),
            Value::Long(long) => Some(long),
            Value::Absent | Value::Any | Value::Int(_) | Value::Fill { .. } | Value::Token(_) => None,
            Value::List(_) | Value::Set(_) | Value::Map(_) => None,
        }
    }

    fn eq_slow(&self, other: &Self) -> bool {
        match (self, other) {
            (Value::Absent, Value::Absent) | (Value::Any, Value::Any) => true,
            (Value::Int(one), Value::Int(other)) => one == other,
            (Value::Short(one), Value::Short(other)) => one == other,
            (Value::Long(one), Value::Long(other)) => one == other,
            (Value::Fill { byte, len }, Value::Fill { byte: other_byte, len: other_len }) => {
                byte == other_byte && len == other_len
            }
            (Value::Token(one), Value::Token(other)) => one == other,
            (Value::List(one), Value::List(other)) | (Value::Set(one), Value::Set(other)) => one == other,
            (Value::Map(one), Value::Map(other)) => one == other,
            _ => false,
        }
    }

    /// Returns the approximate heap size of the value in bytes.
    #[inline]
    pub(crate) fn heap_bytes(&self) -> usize {
        // Two reference counts, the buffer's length and pointer, and the allocator's overhead for both allocations.
        const ARC_OVERHEAD_BYTES: usize = 64;
        match self {
            Value::Absent | Value::Any | Value::Int(_) | Value::Short(_) | Value::Fill { .. } => 0,
            Value::Long(long) => ARC_OVERHEAD_BYTES + long.len(),
            Value::Token(token) => ARC_OVERHEAD_BYTES + token.len(),
            Value::List(items) | Value::Set(items) => {
                ARC_OVERHEAD_BYTES + items.iter().map(|item| size_of::<Value>() + item.heap_bytes()).sum::<usize>()
            }
            Value::Map(entries) => {
                let entry = |(name, value): &(Value, Value)| name.heap_bytes() + value.heap_bytes();
                ARC_OVERHEAD_BYTES + entries.iter().map(|both| 2 * size_of::<Value>() + entry(both)).sum::<usize>()
            }
        }
    }

    /// Returns whether the value is [`Value::Absent`].
    pub fn is_absent(&self) -> bool {
        matches!(self, Value::Absent)
    }
}

/// Has a fast path for the common variants, because comparing and hashing values is the hot path of every checker.
impl PartialEq for Value {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Value::Short(one), Value::Short(other)) => one == other,
            (Value::Int(one), Value::Int(other)) => one == other,
            (one, other) => one.eq_slow(other),
        }
    }
}

/// Hashes at most two machine words for the common variants.
impl Hash for Value {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Value::Absent => state.write_u64(1),
            Value::Any => state.write_u64(2),
            Value::Int(number) => state.write_u64(*number as u64),
            Value::Short(short) => short.hash(state),
            Value::Long(long) => state.write(long),
            Value::Fill { byte, len } => state.write_u64(u64::from(*byte) << 32 | u64::from(*len)),
            Value::Token(token) => state.write(token.as_bytes()),
            Value::List(items) | Value::Set(items) => items.hash(state),
            Value::Map(entries) => entries.hash(state),
        }
    }
}

impl Hash for Short {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        let mut words = [0; 16];
        words[..SHORT_BYTES_MAX].copy_from_slice(&self.bytes);
        words[15] = self.len;
        let words = u128::from_le_bytes(words);
        state.write_u64(words as u64);
        state.write_u64((words >> 64) as u64);
    }
}

/// A folded-multiplication hasher. It takes a few cycles per word, and its quality is sufficient for recorded values.
#[derive(Clone, Copy, Default)]
pub(crate) struct FoldedHasher(u64);

/// A hash map with a fast hasher, for keys that are values or small integers.
pub(crate) type FastMap<K, V> = HashMap<K, V, BuildHasherDefault<FoldedHasher>>;
/// A hash set with a fast hasher, for values or small integers.
pub(crate) type FastSet<K> = HashSet<K, BuildHasherDefault<FoldedHasher>>;

impl Hasher for FoldedHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        words.iter().for_each(|word| self.write_u64(u64::from_le_bytes(*word)));
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        self.write_u64(u64::from_le_bytes(last) ^ (bytes.len() as u64) << 56);
    }

    fn write_u64(&mut self, word: u64) {
        const K: u128 = 0x9e37_79b9_7f4a_7c15;
        let product = u128::from(self.0.rotate_left(23) ^ word ^ 0xa076_1d64_78bd_642f) * K;
        self.0 = (product >> 64) as u64 ^ product as u64;
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(u64::from(word));
    }

    fn write_u8(&mut self, word: u8) {
        self.write_u64(u64::from(word));
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }
}

/// Normalizes a decimal number by removing trailing zeros, so that `1.50` equals `1.5`. Other tokens are returned
/// unchanged.
pub(crate) fn normalize_decimal(token: &str) -> Cow<'_, str> {
    let is_number = |text: &str| text.bytes().next().is_some_and(|byte| byte.is_ascii_digit() || byte == b'-');
    let (digits, suffix) = match token.strip_suffix('M') {
        Some(digits) => (digits, "M"),
        None => (token, ""),
    };
    if !is_number(digits) || digits.parse::<f64>().is_err() {
        return Cow::Borrowed(token);
    }
    if digits.contains(['e', 'E']) {
        // Numbers beyond the range of a float must not all become infinity.
        let number = digits.parse::<f64>().ok().filter(|number| number.is_finite());
        return number.map_or(Cow::Borrowed(token), |number| format!("{number:?}{suffix}").into());
    }
    match digits.split_once('.') {
        Some((integer_part, fraction)) => {
            let fraction = fraction.trim_end_matches('0');
            format!("{integer_part}.{}{suffix}", if fraction.is_empty() { "0" } else { fraction }).into()
        }
        None => Cow::Borrowed(token),
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Value::text(text)
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Value::bytes(bytes)
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Value::Int(number)
    }
}

/// Formats the value with a bounded length: long strings are truncated, and non-UTF-8 bytes are shown in hex.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_BYTES_MAX: usize = 32;
        const SHOWN_ITEMS_MAX: usize = 32;
        match self {
            Value::Absent => f.write_str("absent"),
            Value::Any => f.write_str("?"),
            Value::Int(number) => write!(f, "{number}"),
            Value::Fill { byte, len } => write!(f, "{len} x {byte:#04x}"),
            Value::Token(token) => f.write_str(&crate::escape(token)),
            Value::Short(_) | Value::Long(_) => {
                let bytes = self.as_bytes().expect("both variants are byte strings");
                let shown = &bytes[..bytes.len().min(SHOWN_BYTES_MAX)];
                match std::str::from_utf8(bytes) {
                    Ok("") => f.write_str("\"\"")?,
                    Ok(_) => f.write_str(&crate::escape(&String::from_utf8_lossy(shown)))?,
                    Err(_) => shown.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?,
                }
                if shown.len() < bytes.len() { write!(f, "…({} bytes)", bytes.len()) } else { Ok(()) }
            }
            Value::List(items) | Value::Set(items) => {
                let (open, close) = if matches!(self, Value::List(_)) { ("[", "]") } else { ("#{", "}") };
                f.write_str(open)?;
                for (at, item) in items.iter().take(SHOWN_ITEMS_MAX).enumerate() {
                    write!(f, "{}{item}", if at == 0 { "" } else { " " })?;
                }
                write!(f, "{}{close}", if items.len() > SHOWN_ITEMS_MAX { " …" } else { "" })
            }
            Value::Map(entries) => {
                f.write_str("{")?;
                for (at, (name, value)) in entries.iter().take(SHOWN_ITEMS_MAX).enumerate() {
                    write!(f, "{}{name} {value}", if at == 0 { "" } else { ", " })?;
                }
                f.write_str(if entries.len() > SHOWN_ITEMS_MAX { " …}" } else { "}" })
            }
        }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_zero_and_empty_string_are_distinct() {
        let all = [Value::Absent, Value::Int(0), Value::text(""), Value::text("0"), Value::Any];
        for (i, a) in all.iter().enumerate() {
            for (j, b) in all.iter().enumerate() {
                assert_eq!(a == b, i == j, "{a} {b}");
            }
        }
        assert_eq!(std::mem::size_of::<Value>(), 16);
    }

    #[test]
    fn text_and_bytes_constructors_give_equal_values() {
        for text in ["", "fourteen bytes", "fifteen bytes !", "a much longer text than fits in place"] {
            assert_eq!(Value::text(text), Value::bytes(text.as_bytes()));
            assert_eq!(Value::text(text).as_bytes(), Some(text.as_bytes()));
        }
    }
}
