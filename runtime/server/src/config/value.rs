//! Configuration value types: parsing, formatting and allowed values.

use quorate_console::units::{parse_duration, parse_size};
use quorate_core::types::time::Duration;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

/// A type that a configuration key can have.
pub(super) trait Setting: Sized {
    /// Description of the expected format, for error messages.
    const EXPECTED_FORMAT: &'static str;
    /// Parses a value from the configuration file.
    fn from_toml(value: &toml::Value) -> Option<Self>;
    /// Parses a value from a flag or an environment variable.
    fn from_text(text: &str) -> Option<Self>;
    /// Formats the value in TOML syntax.
    fn show(&self) -> String;
}

impl Setting for String {
    const EXPECTED_FORMAT: &'static str = "a string";
    fn from_toml(value: &toml::Value) -> Option<Self> {
        value.as_str().map(str::to_owned)
    }
    fn from_text(text: &str) -> Option<Self> {
        Some(text.to_owned())
    }
    fn show(&self) -> String {
        let mut text = String::from('"');
        for character in self.chars() {
            match character {
                '"' | '\\' | '\n' | '\r' | '\t' => text.extend(character.escape_default()),
                // TOML has neither Rust's `\u{1b}` nor its `\0`.
                _ if character.is_control() => text += &format!("\\u{:04X}", u32::from(character)),
                _ => text.push(character),
            }
        }
        text + "\""
    }
}

impl Setting for bool {
    const EXPECTED_FORMAT: &'static str = "true or false";
    fn from_toml(value: &toml::Value) -> Option<Self> {
        value.as_bool()
    }
    fn from_text(text: &str) -> Option<Self> {
        text.parse().ok()
    }
    fn show(&self) -> String {
        self.to_string()
    }
}

macro_rules! counts {
    ($($count:ty, $expected:literal);+) => { $(
        impl Setting for $count {
            const EXPECTED_FORMAT: &'static str = $expected;
            fn from_toml(value: &toml::Value) -> Option<Self> {
                value.as_integer().and_then(|value| value.try_into().ok())
            }
            fn from_text(text: &str) -> Option<Self> {
                text.parse().ok()
            }
            fn show(&self) -> String {
                self.to_string()
            }
        }
    )+ };
}

/// A count per name, such as replicas per region.
impl Setting for BTreeMap<String, u8> {
    const EXPECTED_FORMAT: &'static str = "a table of counts, such as { eu = 2, us = 1 }";
    fn from_toml(value: &toml::Value) -> Option<Self> {
        value.as_table()?.iter().map(|(name, count)| Some((name.clone(), u8::from_toml(count)?))).collect()
    }
    fn from_text(text: &str) -> Option<Self> {
        let table: toml::Table = format!("it = {text}").parse().ok()?;
        Self::from_toml(table.get("it")?)
    }
    fn show(&self) -> String {
        let counts: Vec<String> = self.iter().map(|(name, count)| format!("{} = {count}", name.show())).collect();
        format!("{{ {} }}", counts.join(", "))
    }
}

counts! { u8, "an integer from 0 to 255"; u16, "an integer from 0 to 65535"; u32, "a non-negative integer"; usize, "a non-negative integer" }

/// A duration, written as `250ms`, `10s` or `3h`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(pub Duration);

/// The units in which durations are shown, in microseconds, longest first.
const TIME_UNITS: [(&str, u64); 5] =
    [("h", 3_600_000_000), ("m", 60_000_000), ("s", 1_000_000), ("ms", 1_000), ("us", 1)];

impl Span {
    /// Creates a duration from milliseconds.
    pub(crate) const fn millis(millis: u64) -> Self {
        Self(Duration::from_millis(millis))
    }

    /// Converts to a `std::time::Duration`.
    pub(crate) fn to_std(self) -> std::time::Duration {
        std::time::Duration::from_micros(self.0.as_micros())
    }
}

impl Setting for Span {
    const EXPECTED_FORMAT: &'static str = "a duration such as 250ms, 10s or 3h";
    fn from_toml(value: &toml::Value) -> Option<Self> {
        Self::from_text(value.as_str()?)
    }
    fn from_text(text: &str) -> Option<Self> {
        // A node measures time in microseconds. Rounding a finer value could turn it into zero, so reject it.
        let duration = parse_duration(text).filter(|duration| duration.subsec_nanos().is_multiple_of(1_000))?;
        Some(Self(Duration::from_micros(duration.as_micros().try_into().ok()?)))
    }
    fn show(&self) -> String {
        format!("\"{self}\"")
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let micros = self.0.as_micros();
        if micros == 0 {
            return f.write_str("0s");
        }
        let (unit, factor) = TIME_UNITS.iter().find(|(_, factor)| micros.is_multiple_of(*factor)).unwrap_or(&("us", 1));
        write!(f, "{}{unit}", micros / factor)
    }
}

/// A size in bytes, written as `1048576`, `64KiB`, `1MiB` or `2GB`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size(pub u64);

impl Size {
    /// Returns the size as a `usize`, saturating on overflow.
    pub fn bytes(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

/// The units in which sizes are shown, in bytes, largest first.
const SIZE_UNITS: [(&str, u64); 4] = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];

impl Setting for Size {
    const EXPECTED_FORMAT: &'static str = "a size such as 64KiB, 1MiB or 2GB";
    fn from_toml(value: &toml::Value) -> Option<Self> {
        match value {
            toml::Value::Integer(bytes) => (*bytes).try_into().ok().map(Self),
            other => Self::from_text(other.as_str()?),
        }
    }
    fn from_text(text: &str) -> Option<Self> {
        parse_size(text).map(Self)
    }
    fn show(&self) -> String {
        format!("\"{self}\"")
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fits = |&&(_, factor): &&(&str, u64)| self.0 > 0 && self.0.is_multiple_of(factor);
        match SIZE_UNITS.iter().find(fits) {
            Some((unit, factor)) => write!(f, "{}{unit}", self.0 / factor),
            None => write!(f, "{}B", self.0),
        }
    }
}

/// A percentage, written as `95%`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Share(pub u8);

impl Setting for Share {
    const EXPECTED_FORMAT: &'static str = "a percentage such as 95%";
    fn from_toml(value: &toml::Value) -> Option<Self> {
        Self::from_text(value.as_str()?)
    }
    fn from_text(text: &str) -> Option<Self> {
        text.strip_suffix('%')?.parse().ok().map(Self)
    }
    fn show(&self) -> String {
        format!("\"{self}\"")
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}%", self.0)
    }
}

/// A constraint on the values of a key.
pub(super) trait Allowed<T> {
    /// Returns a message stating what is allowed if `value` violates the constraint.
    fn problem(&self, value: &T) -> Option<String>;
}

impl<T: PartialOrd + fmt::Display> Allowed<T> for RangeInclusive<T> {
    fn problem(&self, value: &T) -> Option<String> {
        let (min, max) = (self.start(), self.end());
        (!self.contains(value)).then(|| format!("is {value}; it must be between {min} and {max}"))
    }
}

impl<const N: usize> Allowed<String> for [&str; N] {
    fn problem(&self, value: &String) -> Option<String> {
        (!self.contains(&value.as_str())).then(|| format!("is {value:?}; allowed values: {}", self.join(", ")))
    }
}

impl<const N: usize> Allowed<u8> for [u8; N] {
    fn problem(&self, value: &u8) -> Option<String> {
        (!self.contains(value))
            .then(|| format!("is {value}; allowed values: {}", self.map(|count| count.to_string()).join(", ")))
    }
}

/// Allows zero, which turns a feature off, and the durations in a range.
pub(super) struct OffOr(pub(super) RangeInclusive<Span>);

impl Allowed<Span> for OffOr {
    fn problem(&self, value: &Span) -> Option<String> {
        self.0.problem(value).filter(|_| *value != Span::millis(0)).map(|problem| format!("{problem}, or 0s"))
    }
}

/// Allows any non-empty string. The field is the advice shown for an empty one.
pub(super) struct NonEmptyString(pub(super) &'static str);

impl Allowed<String> for NonEmptyString {
    fn problem(&self, value: &String) -> Option<String> {
        value.is_empty().then(|| format!("is empty; {}", self.0))
    }
}

/// Returns the name most similar to `wrong`, if it is similar enough to suggest.
pub(super) fn nearest<'a>(wrong: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let close = names.into_iter().map(|name| (strsim::levenshtein(wrong, name), name)).min()?;
    (close.0 <= (wrong.len() / 3).max(2)).then_some(close.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_sizes_parse_and_format() {
        for (text, micros, shown) in [
            ("250ms", 250_000, "250ms"),
            ("1000ms", 1_000_000, "1s"),
            ("90s", 90_000_000, "90s"),
            ("3h", 10_800_000_000, "3h"),
            ("0s", 0, "0s"),
            ("1.5s", 1_500_000, "1500ms"),
            ("5 s", 5_000_000, "5s"),
            ("18446744073709551615us", u64::MAX, "18446744073709551615us"),
        ] {
            let span = Span::from_text(text).unwrap();
            assert_eq!((span.0.as_micros(), span.to_string().as_str()), (micros, shown));
        }
        for (text, bytes, shown) in [
            ("1MiB", 1 << 20, "1MiB"),
            ("1048576", 1 << 20, "1MiB"),
            ("1MB", 1_000_000, "1000000B"),
            ("0", 0, "0B"),
            ("1.5 MiB", 3 << 19, "1536KiB"),
        ] {
            let size = Size::from_text(text).unwrap();
            assert_eq!((size.0, size.to_string().as_str()), (bytes, shown));
        }
        for wrong in ["", "ms", "5", "-5s", "1ns", "1.5us", "5x", "99999999999999999999s", "18446744073709551615h"] {
            assert_eq!(Span::from_text(wrong), None, "{wrong}");
        }
        for wrong in ["", "MiB", "1mib", "-1", "1.5", "18446744073709551615KiB"] {
            assert_eq!(Size::from_text(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn only_similar_names_are_suggested() {
        let names = ["client", "peer", "admin"];
        assert_eq!(nearest("clinet", names), Some("client"));
        assert_eq!(nearest("pear", names), Some("peer"));
        assert_eq!(nearest("grpc", names), None);
    }
}
