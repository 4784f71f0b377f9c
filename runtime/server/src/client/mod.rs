//! A client of our own nodes: one operation, and what its answer means.
//!
//! `Q.GET`, `Q.PUT` and `Q.DEL` with `META` tell the version; an error says whether the write may have happened
//! ("indeterminate") and under which version, which a retry presents to be the same write.

use std::io;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};

mod connection;

pub use connection::{Connection, Reply, dial, encode};

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// What does a key hold?
    Get,
    /// It is to hold this.
    Put,
    /// The same, if it holds what its writer says.
    Cas,
    /// It is to hold nothing.
    Delete,
}

/// What an answer means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A value.
    Value(Vec<u8>),
    /// There is none.
    Missing,
    /// It is done.
    Stored,
    /// Nothing was changed: the key does not hold what it had to.
    Unmet,
    /// It did not happen: no quorum, overloaded, refused. The words say which.
    Failed(String),
    /// It may have happened, or may yet.
    Unknown(String),
}

/// An answer with what came beside it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answered {
    /// What it means.
    pub answer: Answer,
    /// The version seen or chosen, where the answer names one.
    pub version: Option<String>,
    /// What a later write passes back as `CTX`.
    pub context: Option<String>,
    /// Values that stand beside that of the answer, since their writers did not know of each other.
    pub siblings: Vec<Vec<u8>>,
    /// Of a read: whose copies stand behind it.
    pub via: Vec<String>,
    /// Of a read: how long ago the newest of it was written.
    pub age_ms: Option<i64>,
    /// For how many homes others stood in.
    pub hints: u8,
}

impl Answered {
    /// An answer without anything beside it.
    pub fn plain(answer: Answer) -> Self {
        Answered { answer, version: None, context: None, siblings: Vec::new(), via: Vec::new(), age_ms: None, hints: 0 }
    }

    /// What came of a command that looks at a key and writes it in one step, if that went well.
    pub fn of_attempt(reply: Reply) -> Self {
        match reply {
            Reply::Error(text) => failure(text),
            Reply::Integer(0) | Reply::Null => Self::plain(Answer::Unmet),
            _ => Self::plain(Answer::Stored),
        }
    }

    /// Whether others stood in for homes. Then it is no quorum, whatever level was asked for.
    pub fn is_sloppy(&self) -> bool {
        self.hints > 0
    }

    /// Whether it is what was asked for.
    pub fn is_served(&self) -> bool {
        !matches!(self.answer, Answer::Failed(_) | Answer::Unknown(_))
    }
}

/// One operation to ask for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Asked<'a> {
    /// Which key.
    pub key: &'a [u8],
    /// What a put writes.
    pub value: &'a [u8],
    /// What has to be there for that, in the words of `Q.CAS`.
    pub when: &'a [&'a [u8]],
    /// The consistency level; that of the keyspace if absent.
    pub level: Option<&'a str>,
    /// What its client has seen.
    pub context: Option<&'a str>,
    /// A retry: the version that an indeterminate answer named.
    pub presented: Option<&'a str>,
    /// For keys of chains: the name that a node gave the client, and the client's count.
    pub id: Option<(&'a str, u64)>,
}

/// Asks a node.
///
/// # Errors
/// No answer came: nobody knows what became of a write.
pub async fn ask<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut Connection<S>,
    verb: Verb,
    asked: &Asked<'_>,
    patience: Duration,
) -> io::Result<Answered> {
    let mut words: Vec<&[u8]> = match verb {
        Verb::Get => vec![b"Q.GET", asked.key],
        Verb::Put => vec![b"Q.PUT", asked.key, asked.value],
        Verb::Delete => vec![b"Q.DEL", asked.key],
        Verb::Cas => [&[&b"Q.CAS"[..], asked.key], asked.when, &[asked.value]].concat(),
    };
    let options = [("LEVEL", asked.level), ("CTX", asked.context), ("VERSION", asked.presented)];
    for (name, value) in options {
        if let Some(value) = value {
            words.extend([name.as_bytes(), value.as_bytes()]);
        }
    }
    let sequence = asked.id.map(|(_, sequence)| sequence.to_string()).unwrap_or_default();
    if let Some((client, _)) = asked.id {
        words.extend([b"ID", client.as_bytes(), sequence.as_bytes()]);
    }
    if verb != Verb::Cas {
        words.push(b"META");
    }
    Ok(interpret(verb, connection.call(&words, patience).await?))
}

fn interpret(verb: Verb, reply: Reply) -> Answered {
    let fields = match reply {
        Reply::Error(text) => return failure(text),
        Reply::Integer(_) if verb == Verb::Cas => return Answered::of_attempt(reply),
        Reply::Array(_) => pairs(reply),
        other => {
            let answer = Answer::Failed(format!("an answer that is not of a node of ours: {other:?}"));
            return Answered::plain(answer);
        }
    };
    let mut answered = Answered::plain(if verb == Verb::Get { Answer::Missing } else { Answer::Stored });
    for (name, value) in fields {
        match (&name[..], value) {
            ("values", Reply::Array(values)) if verb == Verb::Get => {
                let bytes = |value| if let Reply::BulkString(bytes) = value { Some(bytes) } else { None };
                let mut values = values.into_iter().filter_map(bytes);
                if let Some(value) = values.next() {
                    answered.answer = Answer::Value(value);
                    answered.siblings = values.collect();
                }
            }
            ("version", value) => answered.version = word(&value),
            ("ctx", value) => answered.context = word(&value),
            ("via", Reply::Array(homes)) => answered.via = homes.iter().filter_map(word).collect(),
            ("age_ms", Reply::Integer(millis)) => answered.age_ms = Some(millis),
            ("hints", Reply::Integer(homes)) => answered.hints = u8::try_from(homes).unwrap_or(u8::MAX),
            _ => {}
        }
    }
    answered
}

fn failure(text: String) -> Answered {
    let named = text.split_once(" version=").map(|(_, version)| version);
    let version = named.and_then(|version| version.split([' ', ';']).next()).map(str::to_string);
    let unknown = text.contains("(indeterminate)");
    let answer = if unknown { Answer::Unknown(text) } else { Answer::Failed(text) };
    Answered { version, ..Answered::plain(answer) }
}

/// The fields of a map, which comes as an array of names and values in turn.
pub fn pairs(map: Reply) -> Vec<(String, Reply)> {
    let Reply::Array(fields) = map else { return Vec::new() };
    let (mut pairs, mut fields) = (Vec::new(), fields.into_iter());
    while let (Some(name), Some(value)) = (fields.next(), fields.next()) {
        pairs.extend(word(&name).map(|name| (name, value)));
    }
    pairs
}

/// A text that came alone.
pub fn word(reply: &Reply) -> Option<String> {
    match reply {
        Reply::BulkString(bytes) | Reply::SimpleString(bytes) => String::from_utf8(bytes.clone()).ok(),
        Reply::Error(_) | Reply::Integer(_) | Reply::Array(_) | Reply::Null => None,
    }
}

/// A value as histories and answers hold it: a text, or its bytes in base64 where it is none.
pub fn text_or_base64(bytes: &[u8]) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) => json!(text),
        Err(_) => json!({"b64": base64(bytes)}),
    }
}

fn base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for chunk in bytes.chunks(3) {
        let group = chunk.iter().fold(0u32, |group, byte| group << 8 | u32::from(*byte)) << (8 * (3 - chunk.len()));
        for at in 0..4 {
            let digit = DIGITS[(group >> (18 - 6 * at) & 63) as usize] as char;
            text.push(if at <= chunk.len() { digit } else { '=' });
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bulk(text: &str) -> Reply {
        Reply::BulkString(text.as_bytes().to_vec())
    }

    #[test]
    fn only_an_indeterminate_answer_leaves_a_write_open() {
        for (text, unknown, version) in [
            ("QUORUM have 1 need 2 (indeterminate) version=17.n2.i9.4", true, Some("17.n2.i9.4")),
            ("QUORUM have 1 need 2 (indeterminate)", true, None),
            (
                "QUORUM have 2 need 2 (indeterminate) version=17.n2.i9.4; a value from 0.9 s ahead may hide it",
                true,
                Some("17.n2.i9.4"),
            ),
            ("QUORUM have 1 need 2 (timed out; nothing was written)", false, None),
            (
                "ERR this ID is older than what this node remembers: it may have been done (indeterminate); read first",
                true,
                None,
            ),
            ("LOADING this node has just started", false, None),
        ] {
            let answered = interpret(Verb::Put, Reply::Error(text.to_string()));
            assert_eq!(matches!(answered.answer, Answer::Unknown(_)), unknown, "{text}");
            assert_eq!(answered.version.as_deref(), version, "{text}");
        }
    }

    #[test]
    fn an_answer_tells_value_version_and_context() {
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
        let answered = interpret(Verb::Get, fields(vec![bulk("v")]));
        assert_eq!(answered.answer, Answer::Value(b"v".to_vec()));
        assert_eq!((answered.version.as_deref(), answered.context.as_deref()), (Some("17.n2.i9.4"), Some("q1ff")));
        let several = interpret(Verb::Get, fields(vec![bulk("v"), bulk("w")]));
        assert_eq!((several.answer, several.siblings), (Answer::Value(b"v".to_vec()), vec![b"w".to_vec()]));
        assert_eq!(interpret(Verb::Get, fields(vec![])).answer, Answer::Missing);
        assert_eq!(interpret(Verb::Put, fields(vec![])).answer, Answer::Stored);
        assert!(matches!(interpret(Verb::Put, Reply::Integer(1)).answer, Answer::Failed(_)));
        let compared = |flag| interpret(Verb::Cas, Reply::Integer(flag)).answer;
        assert_eq!((compared(1), compared(0)), (Answer::Stored, Answer::Unmet));
    }

    #[test]
    fn base64_is_padded() {
        for (bytes, text) in [(&b""[..], ""), (b"f", "Zg=="), (b"fo", "Zm8="), (b"foo", "Zm9v"), (b"foob", "Zm9vYg==")]
        {
            assert_eq!(base64(bytes), text);
        }
    }
}
