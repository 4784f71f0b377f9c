//! Human-readable descriptions of what an event caused: messages sent, storage operations and client replies.
//!
//! A message is described from its `Debug` output, without the fields common to all messages and without the names of
//! wrapper types. The messages of a new protocol are therefore readable without any change here.

use quorate_core::types::id::NodeId;
use quorate_core::types::version::Version;
use quorate_traces::MessageName;
use std::fmt::Debug;

/// An action that took place while an event was being handled.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Action {
    /// The node that acted, or `None` for the network.
    pub node: Option<NodeId>,
    /// The message that was sent or lost.
    pub message: Option<MessageName>,
    /// Whether the message was dropped.
    pub is_lost: bool,
    /// The coordinator request that the message belongs to, if it names one.
    pub request: Option<String>,
    /// The client operation that is started or answered.
    pub op: Option<u32>,
    /// A human-readable description.
    pub words: String,
}

impl Action {
    /// Creates an action that is local to the node with index `node`.
    pub(crate) fn by_node(node: usize, text: String) -> Self {
        Self {
            node: Some(NodeId(node as u32 + 1)),
            message: None,
            is_lost: false,
            request: None,
            op: None,
            words: text,
        }
    }
}

/// Fields that identify a message's request rather than its content. They are left out of descriptions.
const OMITTED_FIELDS: [&str; 2] = ["round", "within"];

/// Default-like values. A field with one of these values is left out of descriptions.
const OMITTED_VALUES: [&str; 4] = ["false", "[]", "None", "Direct"];

/// Describes the fields of `message` without its variant name, e.g. `key lww/a, record version 17.n2.i9.4 "red"`.
/// Returns the variant name if there are no fields to show.
pub(crate) fn describe_fields(message: &impl Debug) -> String {
    let (variant, rest) = variant_and_fields(message);
    if rest.is_empty() { variant } else { rest }
}

/// Like `describe_fields`, but starts with the variant name. Used where no other label identifies the value.
pub(crate) fn describe_with_variant(message: &impl Debug) -> String {
    let (variant, rest) = variant_and_fields(message);
    format!("{variant} {rest}").trim_end().to_owned()
}

fn variant_and_fields(message: &impl Debug) -> (String, String) {
    let text = format!("{message:?}");
    let mut inner = &text[..];
    // Strip the wrapper variants that only name the protocol.
    while let Some(wrapped) = unwrap_newtype(inner) {
        inner = wrapped;
    }
    let Some((variant, fields)) = split_struct(inner) else { return (inner.to_owned(), String::new()) };
    let shown = split_top_level(fields).into_iter().filter_map(|field| field.split_once(": "));
    let shown = shown.filter(|(name, value)| !OMITTED_FIELDS.contains(name) && !OMITTED_VALUES.contains(value));
    let shown: Vec<String> = shown.map(|(name, value)| describe_field(name, value)).collect();
    (variant.to_owned(), shown.join(", "))
}

/// Returns the `Debug` text of the request ID in `message`, if it has one.
pub(crate) fn request_of(message: &impl Debug) -> Option<String> {
    let text = format!("{message:?}");
    let (_, rest) = text.split_once("request: ")?;
    let end = rest.find('}')?;
    Some(rest[..=end].to_owned())
}

/// Returns whether `text` contains `key` as a whole word, not as the prefix or suffix of another key.
pub(crate) fn mentions_key(text: &str, key: &str) -> bool {
    let is_boundary = |byte: Option<&u8>| byte.is_none_or(|byte| matches!(byte, b' ' | b',' | b'"' | b':'));
    text.match_indices(key).any(|(at, _)| {
        let bytes = text.as_bytes();
        is_boundary(at.checked_sub(1).map(|before| &bytes[before])) && is_boundary(bytes.get(at + key.len()))
    })
}

/// Describes one field of a message, given the `Debug` text of its value.
fn describe_field(name: &str, value: &str) -> String {
    let value = strip_names(value);
    // A field named `version` would otherwise be labelled twice.
    if name == "version" && value.starts_with("version ") { value } else { format!("{name} {value}") }
}

/// Labels `value` if it starts with a version. The zero version, which stands for an absent key, becomes `nothing`.
fn label_version(value: &str) -> String {
    match value.split(' ').next().and_then(|word| word.parse::<Version>().ok()) {
        Some(version) if version.is_absent() && !value.contains(' ') => "nothing".to_owned(),
        Some(_) => format!("version {value}"),
        None => value.to_owned(),
    }
}

/// Strips type and field names from the `Debug` text of a value. Numbers and booleans keep their field names, without
/// which they would be meaningless.
fn strip_names(value: &str) -> String {
    if let Some(inner) = unwrap_newtype(value) {
        return strip_names(inner);
    }
    match split_struct(value) {
        Some((_, fields)) => {
            let values = split_top_level(fields).into_iter().map(|field| {
                let Some((name, value)) = field.split_once(": ") else { return strip_names(field) };
                let value = strip_names(value);
                let needs_name = value.parse::<i128>().is_ok() || value.parse::<bool>().is_ok();
                if needs_name { format!("{name} {value}") } else { value }
            });
            values.collect::<Vec<_>>().join(" ")
        }
        None => label_version(value),
    }
}

/// Returns `x` if `text` has the form `Name(x)` with a single field.
fn unwrap_newtype(text: &str) -> Option<&str> {
    let (name, rest) = text.split_once('(')?;
    let is_name = !name.is_empty() && name.chars().all(char::is_alphanumeric);
    rest.strip_suffix(')').filter(|inner| is_name && split_top_level(inner).len() == 1)
}

/// Splits `Name { … }` into its name and its fields.
fn split_struct(text: &str) -> Option<(&str, &str)> {
    let (name, rest) = text.split_once(" { ")?;
    let fields = rest.strip_suffix(" }").filter(|_| name.chars().all(char::is_alphanumeric))?;
    Some((name, fields))
}

/// Splits `text` at the commas that are outside brackets and quotes.
fn split_top_level(text: &str) -> Vec<&str> {
    let (mut parts, mut from, mut depth, mut quoted, mut escaped) = (Vec::new(), 0, 0u32, false, false);
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => quoted = !quoted,
            _ if quoted => {}
            b'(' | b'[' | b'{' => depth += 1,
            b')' | b']' | b'}' => depth = depth.saturating_sub(1),
            b',' if depth == 0 => {
                parts.push(text[from..at].trim());
                from = at + 1;
            }
            _ => {}
        }
    }
    parts.push(text[from..].trim());
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    #[allow(dead_code, reason = "read only by the Debug impl")]
    enum Body {
        Letters(Letter),
    }
    #[derive(Debug)]
    #[allow(dead_code, reason = "read only by the Debug impl")]
    enum Letter {
        Post { round: Round, to: Option<u32>, text: Text },
        Wait,
    }
    #[derive(Clone, Debug)]
    #[allow(dead_code, reason = "read only by the Debug impl")]
    struct Round {
        request: Text,
    }
    #[derive(Clone, Debug)]
    #[allow(dead_code, reason = "read only by the Debug impl")]
    struct Text {
        size: u32,
        words: &'static str,
    }

    #[test]
    fn key_does_not_match_a_longer_key() {
        assert!(mentions_key("Store  key lww/a, record 1", "lww/a") && mentions_key("reads lww/a", "lww/a"));
        assert!(!mentions_key("Store  key lww/ab, record 1", "lww/a") && !mentions_key("x/lww/a", "lww/a"));
    }

    #[test]
    fn versions_are_labelled_and_zero_version_is_not_shown() {
        assert_eq!(describe_field("held", "17.n2.i9.4"), "held version 17.n2.i9.4");
        assert_eq!(describe_field("version", "Some(17.n2.i9.4)"), "version 17.n2.i9.4");
        assert_eq!(describe_field("found", &format!("{:?}", Version::ABSENT)), "found nothing");
        assert_eq!(describe_field("end", "Done { version: 17.n2.i9.4, acks: 3 }"), "end version 17.n2.i9.4 acks 3");
    }

    #[test]
    fn description_shows_variant_and_content_fields() {
        let text = Text { size: 3, words: "a, {b" };
        let post = Body::Letters(Letter::Post { round: Round { request: text.clone() }, to: Some(4), text });
        assert_eq!(describe_fields(&post), r#"to 4, text size 3 "a, {b""#);
        assert_eq!(describe_with_variant(&post), r#"Post to 4, text size 3 "a, {b""#);
        assert_eq!(
            [describe_fields, describe_with_variant].map(|describe| describe(&Body::Letters(Letter::Wait))),
            ["Wait", "Wait"]
        );
        assert!(request_of(&post).is_some());
        assert_eq!(request_of(&Body::Letters(Letter::Wait)), None);
    }
}
