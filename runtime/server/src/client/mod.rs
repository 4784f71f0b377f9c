//! A minimal client for Quorate nodes: sends one operation and interprets the reply.
//!
//! With `META`, the replies to `Q.GET`, `Q.PUT` and `Q.DEL` include the version. An error states whether the write may
//! have been applied ("indeterminate") and with which version. A retry passes that version back, so that it counts as
//! the same write.

use std::io;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};

mod connector;
mod grpc;

pub use connector::{Connector, explain_error};
pub use grpc::GrpcChannel;
pub use quorate_client::internal::connection::{Connection, Reply, dial, encode};

/// The kind of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Read a key.
    Get,
    /// Write a value.
    Put,
    /// Write a value if a condition on the current value holds.
    Cas,
    /// Delete a key.
    Delete,
}

/// The outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The read returned this value.
    Value(Vec<u8>),
    /// The key has no value.
    Missing,
    /// The write was acknowledged.
    Stored,
    /// The condition did not hold, and nothing was changed.
    Unmet,
    /// The operation had no effect. The message gives the reason: no quorum, overload or rejection.
    Failed(String),
    /// The outcome is indeterminate: the write may have been applied, or may still be.
    Unknown(String),
}

/// The outcome of an operation, with its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyResponse {
    /// The outcome.
    pub answer: Answer,
    /// The version that was read or assigned, if the reply includes one.
    pub version: Option<String>,
    /// The causal context, which a later write passes back as `CTX`.
    pub context: Option<String>,
    /// Additional values, written concurrently with the one in `answer`.
    pub siblings: Vec<Vec<u8>>,
    /// For a read: the replicas that contributed to the result.
    pub via: Vec<String>,
    /// For a read: the age of the newest value, in milliseconds.
    pub age_ms: Option<i64>,
    /// The number of replicas that were replaced by fallback replicas.
    pub hints: u8,
}

impl KeyResponse {
    /// Creates a response without metadata.
    pub fn without_metadata(answer: Answer) -> Self {
        KeyResponse {
            answer,
            version: None,
            context: None,
            siblings: Vec::new(),
            via: Vec::new(),
            age_ms: None,
            hints: 0,
        }
    }

    /// Interprets the reply to a conditional write.
    pub fn from_conditional_reply(reply: Reply) -> Self {
        match reply {
            Reply::Error(text) => interpret_error(text),
            Reply::Integer(0) | Reply::Null => Self::without_metadata(Answer::Unmet),
            _ => Self::without_metadata(Answer::Stored),
        }
    }

    /// Returns whether fallback replicas took part. If so, the result does not come from a strict quorum, whatever
    /// level was requested.
    pub fn is_sloppy(&self) -> bool {
        self.hints > 0
    }

    /// Returns whether the operation completed with a definite result.
    pub fn is_served(&self) -> bool {
        !matches!(self.answer, Answer::Failed(_) | Answer::Unknown(_))
    }
}

/// The parameters of one operation.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyRequest<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value to write.
    pub value: &'a [u8],
    /// The condition of a compare-and-set, as `Q.CAS` arguments.
    pub when: &'a [&'a [u8]],
    /// The consistency level. `None` uses the keyspace's default.
    pub level: Option<&'a str>,
    /// The causal context from an earlier reply.
    pub context: Option<&'a str>,
    /// For a retry: the version from the indeterminate reply.
    pub presented: Option<&'a str>,
    /// For chain keyspaces, the request ID: the client ID assigned by a node, and the client's sequence number.
    pub id: Option<(&'a str, u64)>,
}

/// Sends one operation to a node and interprets the reply.
///
/// # Errors
/// Fails if no reply arrives. The outcome of a write is then unknown.
pub async fn send_request<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut Connection<S>,
    verb: Verb,
    request: &KeyRequest<'_>,
    timeout: Duration,
) -> io::Result<KeyResponse> {
    let mut arguments: Vec<&[u8]> = match verb {
        Verb::Get => vec![b"Q.GET", request.key],
        Verb::Put => vec![b"Q.PUT", request.key, request.value],
        Verb::Delete => vec![b"Q.DEL", request.key],
        Verb::Cas => [&[&b"Q.CAS"[..], request.key], request.when, &[request.value]].concat(),
    };
    let options = [("LEVEL", request.level), ("CTX", request.context), ("VERSION", request.presented)];
    for (name, value) in options {
        if let Some(value) = value {
            arguments.extend([name.as_bytes(), value.as_bytes()]);
        }
    }
    let sequence = request.id.map_or_default(|(_, sequence)| sequence.to_string());
    if let Some((client, _)) = request.id {
        arguments.extend([b"ID", client.as_bytes(), sequence.as_bytes()]);
    }
    if verb != Verb::Cas {
        arguments.push(b"META");
    }
    Ok(interpret(verb, connection.call(&arguments, timeout).await?))
}

fn interpret(verb: Verb, reply: Reply) -> KeyResponse {
    let fields = match reply {
        Reply::Error(text) => return interpret_error(text),
        Reply::Integer(_) if verb == Verb::Cas => return KeyResponse::from_conditional_reply(reply),
        Reply::Array(_) => map_entries(reply),
        other => {
            let answer = Answer::Failed(format!("unexpected reply, is this a Quorate node? {other:?}"));
            return KeyResponse::without_metadata(answer);
        }
    };
    let mut response = KeyResponse::without_metadata(if verb == Verb::Get { Answer::Missing } else { Answer::Stored });
    for (name, value) in fields {
        match (&name[..], value) {
            ("values", Reply::Array(values)) if verb == Verb::Get => {
                let bytes = |value| if let Reply::BulkString(bytes) = value { Some(bytes) } else { None };
                let mut values = values.into_iter().filter_map(bytes);
                if let Some(value) = values.next() {
                    response.answer = Answer::Value(value);
                    response.siblings = values.collect();
                }
            }
            ("version", value) => response.version = reply_text(&value),
            ("ctx", value) => response.context = reply_text(&value),
            ("via", Reply::Array(replicas)) => response.via = replicas.iter().filter_map(reply_text).collect(),
            ("age_ms", Reply::Integer(millis)) => response.age_ms = Some(millis),
            ("hints", Reply::Integer(replicas)) => response.hints = u8::try_from(replicas).unwrap_or(u8::MAX),
            _ => {}
        }
    }
    response
}

fn interpret_error(text: String) -> KeyResponse {
    let version_text = text.split_once(" version=").map(|(_, version)| version);
    let version = version_text.and_then(|version| version.split([' ', ';']).next()).map(str::to_string);
    let unknown = text.contains("(indeterminate)");
    let answer = if unknown { Answer::Unknown(text) } else { Answer::Failed(text) };
    KeyResponse { version, ..KeyResponse::without_metadata(answer) }
}

/// Returns the entries of a map reply, which RESP2 encodes as an array of alternating names and values.
pub fn map_entries(map: Reply) -> Vec<(String, Reply)> {
    let Reply::Array(fields) = map else { return Vec::new() };
    let (mut entries, mut fields) = (Vec::new(), fields.into_iter());
    while let (Some(name), Some(value)) = (fields.next(), fields.next()) {
        entries.extend(reply_text(&name).map(|name| (name, value)));
    }
    entries
}

/// Returns the text of a simple or bulk string reply.
pub fn reply_text(reply: &Reply) -> Option<String> {
    match reply {
        Reply::BulkString(bytes) | Reply::SimpleString(bytes) => String::from_utf8(bytes.clone()).ok(),
        Reply::Error(_) | Reply::Integer(_) | Reply::Array(_) | Reply::Null => None,
    }
}

/// Encodes a value for JSON histories and responses: as a string if it is UTF-8, otherwise as base64.
pub fn text_or_base64(bytes: &[u8]) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) => json!(text),
        Err(_) => json!({"b64": BASE64_STANDARD.encode(bytes)}),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    fn bulk(text: &str) -> Reply {
        Reply::BulkString(text.as_bytes().to_vec())
    }

    #[test]
    fn only_indeterminate_errors_give_unknown_outcome() {
        for (text, unknown, version) in [
            ("QUORUM have 1 need 2 (indeterminate) version=17.n2.i9.4", true, Some("17.n2.i9.4")),
            ("QUORUM have 1 need 2 (indeterminate)", true, None),
            (
                "QUORUM have 2 need 2 (indeterminate) version=17.n2.i9.4; a value with a timestamp 0.900 s ahead of this \
                 node's clock may supersede it: write again to replace both",
                true,
                Some("17.n2.i9.4"),
            ),
            ("QUORUM have 1 need 2 (timed out; nothing was written)", false, None),
            (
                "ERR request ID is older than this node's deduplication history, so it may have been applied \
                 (indeterminate); read the key before retrying",
                true,
                None,
            ),
            ("LOADING this node has just started", false, None),
        ] {
            let response = interpret(Verb::Put, Reply::Error(text.to_string()));
            assert_eq!(matches!(response.answer, Answer::Unknown(_)), unknown, "{text}");
            assert_eq!(response.version.as_deref(), version, "{text}");
        }
    }

    #[test]
    fn reply_yields_value_version_and_context() {
        let fields = |values: Vec<Reply>| {
            Reply::Array(vec![
                bulk("values"),
                Reply::Array(values),
                bulk("ctx"),
                bulk("q1ff"),
                bulk("version"),
                bulk("17.n2.i9.4"),
            ])
        };
        let response = interpret(Verb::Get, fields(vec![bulk("v")]));
        assert_eq!(response.answer, Answer::Value(b"v".to_vec()));
        assert_eq!((response.version.as_deref(), response.context.as_deref()), (Some("17.n2.i9.4"), Some("q1ff")));
        let with_siblings = interpret(Verb::Get, fields(vec![bulk("v"), bulk("w")]));
        assert_eq!((with_siblings.answer, with_siblings.siblings), (Answer::Value(b"v".to_vec()), vec![b"w".to_vec()]));
        assert_eq!(interpret(Verb::Get, fields(vec![])).answer, Answer::Missing);
        assert_eq!(interpret(Verb::Put, fields(vec![])).answer, Answer::Stored);
        assert_matches!(interpret(Verb::Put, Reply::Integer(1)).answer, Answer::Failed(_));
        let cas_answer = |flag| interpret(Verb::Cas, Reply::Integer(flag)).answer;
        assert_eq!((cas_answer(1), cas_answer(0)), (Answer::Stored, Answer::Unmet));
    }

    #[test]
    fn binary_values_are_encoded_as_padded_base64() {
        assert_eq!(text_or_base64(b"foo"), json!("foo"));
        for (bytes, text) in [(&b"\xff"[..], "/w=="), (b"\xfb\xff", "+/8="), (b"\xff\0\x01", "/wAB")] {
            assert_eq!(text_or_base64(bytes), json!({"b64": text}));
        }
    }
}
