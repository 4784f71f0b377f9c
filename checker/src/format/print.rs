//! Formatting of values, strings and durations for output.

use std::time::Duration;

use crate::Value;
use crate::escape::{changes_layout, starts_log_command};
use crate::format::base64::encode_base64;

/// Prefix of the comment line that starts an EDN export. The line holds metadata that EDN cannot express.
pub(crate) const EDN_HEADER_PREFIX: &str = "; quorate ";
/// EDN tag of a base64-encoded byte string.
pub(crate) const BYTES_TAG: &str = "#quorate/bytes";
/// EDN tag of a repeated byte and its count.
pub(crate) const FILL_TAG: &str = "#quorate/fill";

/// Formats a duration with about three significant digits.
pub(crate) fn format_duration(duration: Duration) -> String {
    match duration.as_millis() {
        0..10 => format!("{:.2} ms", duration.as_secs_f64() * 1e3),
        millis @ 10..1_000 => format!("{millis} ms"),
        _ => format!("{:.1} s", duration.as_secs_f64()),
    }
}

/// Formats a count with its noun, pluralized: `1 key`, `2 keys`.
pub(crate) fn pluralize(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Formats a value as EDN, without abbreviation.
pub(crate) fn edn(value: &Value) -> String {
    match value {
        Value::Absent | Value::Any => "nil".to_string(),
        Value::Int(number) => number.to_string(),
        Value::Token(token) => token.to_string(),
        Value::Fill { byte, len } => format!("{FILL_TAG} [{byte} {len}]"),
        Value::List(items) => match items.as_slice() {
            // A tagged element is printed as it was read.
            [Value::Token(tag), inner] if tag.starts_with('#') && is_tag(tag) => format!("{tag} {}", edn(inner)),
            items => format!("[{}]", items.iter().map(edn).collect::<Vec<String>>().join(" ")),
        },
        Value::Set(items) => format!("#{{{}}}", items.iter().map(edn).collect::<Vec<String>>().join(" ")),
        Value::Map(entries) => {
            let entry = |(name, value): &(Value, Value)| format!("{} {}", edn(name), edn(value));
            format!("{{{}}}", entries.iter().map(entry).collect::<Vec<String>>().join(", "))
        }
        Value::Short(_) | Value::Long(_) => {
            let bytes = value.as_bytes().expect("both variants are byte strings");
            let mut text = String::new();
            match std::str::from_utf8(bytes) {
                Ok(utf8) => push_quoted(utf8, &mut text),
                Err(_) => text = format!("{BYTES_TAG} \"{}\"", encode_base64(bytes)),
            }
            text
        }
    }
}

/// Returns whether a token that starts with `#` is a tag for the element that follows.
fn is_tag(token: &str) -> bool {
    token.as_bytes().get(1).is_some_and(u8::is_ascii_alphabetic)
}

/// Appends `text` as a JSON string literal, which is also a valid EDN string, and safe to print.
pub(crate) fn push_quoted(text: &str, line: &mut String) {
    line.push('"');
    for (at, character) in text.char_indices() {
        match character {
            '"' => line.push_str("\\\""),
            '\\' => line.push_str("\\\\"),
            '\n' => line.push_str("\\n"),
            '\t' => line.push_str("\\t"),
            '\r' => line.push_str("\\r"),
            control if control.is_control() || changes_layout(control) || starts_log_command(&text[at..]) => {
                line.push_str(&format!("\\u{:04x}", u32::from(control)))
            }
            other => line.push(other),
        }
    }
    line.push('"');
}
