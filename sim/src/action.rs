//! Human-readable descriptions of what an event caused: messages sent, storage operations and client replies.
//!
//! A message is described from its `Debug` output, without the fields common to all messages and without the names of
//! wrapper types. The messages of a new protocol are therefore readable without any change here.

use quorate_core::types::id::NodeId;
use quorate_traces::MessageName;
use std::fmt::Debug;

/// An action that took place while an event was being handled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deed {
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

impl Deed {
    /// Creates an action that is local to the node with index `node`.
    pub(crate) fn by(node: usize, words: String) -> Self {
        Self { node: Some(NodeId(node as u32 + 1)), message: None, is_lost: false, request: None, op: None, words }
    }
}

/// Fields that identify a message's request rather than its content. They are left out of descriptions.
const SILENT: [&str; 2] = ["round", "within"];

/// Default-like values. A field with one of these values is left out of descriptions.
const NOTHING: [&str; 4] = ["false", "[]", "None", "Direct"];

/// Describes the fields of `message` without its variant name, e.g. `key lww/a, record 17.n2.i9.4 "red", stamp Fresh`.
/// Returns the variant name if there are no fields to show.
pub(crate) fn brief(said: &impl Debug) -> String {
    let (word, rest) = word_and_rest(said);
    if rest.is_empty() { word } else { rest }
}

/// Like `describe_fields`, but starts with the variant name. Used where no other label identifies the value.
pub(crate) fn in_full(said: &impl Debug) -> String {
    let (word, rest) = word_and_rest(said);
    format!("{word} {rest}").trim_end().to_owned()
}

fn word_and_rest(said: &impl Debug) -> (String, String) {
    let text = format!("{said:?}");
    let mut inner = &text[..];
    // Strip the wrapper variants that only name the protocol.
    while let Some(wrapped) = unwrapped(inner) {
        inner = wrapped;
    }
    let Some((word, fields)) = braced(inner) else { return (inner.to_owned(), String::new()) };
    let told = split(fields).into_iter().filter_map(|field| field.split_once(": "));
    let told = told.filter(|(name, value)| !SILENT.contains(name) && !NOTHING.contains(value));
    let told: Vec<String> = told.map(|(name, value)| format!("{name} {}", plain(value))).collect();
    (word.to_owned(), told.join(", "))
}

/// Returns the `Debug` text of the request ID in `message`, if it has one.
pub(crate) fn request_of(said: &impl Debug) -> Option<String> {
    let text = format!("{said:?}");
    let (_, rest) = text.split_once("request: ")?;
    let end = rest.find('}')?;
    Some(rest[..=end].to_owned())
}

/// Returns whether `text` contains `key` as a whole word, not as the prefix or suffix of another key.
pub(crate) fn names(words: &str, key: &str) -> bool {
    let is_end = |byte: Option<&u8>| byte.is_none_or(|byte| matches!(byte, b' ' | b',' | b'"' | b':'));
    words.match_indices(key).any(|(at, _)| {
        let bytes = words.as_bytes();
        is_end(at.checked_sub(1).map(|before| &bytes[before])) && is_end(bytes.get(at + key.len()))
    })
}

/// Strips type and field names from the `Debug` text of a value.
fn plain(value: &str) -> String {
    if let Some(inner) = unwrapped(value) {
        return plain(inner);
    }
    match braced(value) {
        Some((_, fields)) => {
            let values =
                split(fields).into_iter().map(|field| plain(field.split_once(": ").map_or(field, |(_, value)| value)));
            values.collect::<Vec<_>>().join(" ")
        }
        None => value.to_owned(),
    }
}

/// Returns `x` if `text` has the form `Name(x)` with a single field.
fn unwrapped(text: &str) -> Option<&str> {
    let (name, rest) = text.split_once('(')?;
    let is_name = !name.is_empty() && name.chars().all(char::is_alphanumeric);
    rest.strip_suffix(')').filter(|inner| is_name && split(inner).len() == 1)
}

/// Splits `Name { … }` into its name and its fields.
fn braced(text: &str) -> Option<(&str, &str)> {
    let (name, rest) = text.split_once(" { ")?;
    let fields = rest.strip_suffix(" }").filter(|_| name.chars().all(char::is_alphanumeric))?;
    Some((name, fields))
}

/// Splits `text` at the commas that are outside brackets and quotes.
fn split(text: &str) -> Vec<&str> {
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
    fn a_key_is_not_taken_for_one_that_begins_like_it() {
        assert!(names("Store  key lww/a, record 1", "lww/a") && names("reads lww/a", "lww/a"));
        assert!(!names("Store  key lww/ab, record 1", "lww/a") && !names("x/lww/a", "lww/a"));
    }

    #[test]
    fn a_message_says_what_it_is_and_what_it_brings() {
        let text = Text { size: 3, words: "a, {b" };
        let post = Body::Letters(Letter::Post { round: Round { request: text.clone() }, to: Some(4), text });
        assert_eq!(brief(&post), r#"to 4, text 3 "a, {b""#);
        assert_eq!(in_full(&post), r#"Post to 4, text 3 "a, {b""#);
        assert_eq!([brief, in_full].map(|words| words(&Body::Letters(Letter::Wait))), ["Wait", "Wait"]);
        assert!(request_of(&post).is_some());
        assert_eq!(request_of(&Body::Letters(Letter::Wait)), None);
    }
}
