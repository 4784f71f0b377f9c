//! Records client operations as a history for `quorate check`, with one line per completed operation.
//!
//! All clients share one clock: microseconds since the recorder started. An operation with an unknown outcome is
//! written as `info` without a completion time. Its client must then continue under a new name ([`ClientName`]),
//! because a client may not start an operation while another may still be open.

use std::io::{self, Write};
use std::time::Instant;

use quorate_server::client::{Verb, text_or_base64};
use serde_json::{Value, json};

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpOutcome {
    Ok,
    /// The operation definitely had no effect.
    Fail,
    /// The operation may or may not have taken effect.
    Unknown,
}

/// One completed operation.
#[derive(Clone, Debug)]
pub(crate) struct Operation<'a> {
    pub(crate) client: &'a str,
    pub(crate) verb: Verb,
    pub(crate) key: &'a str,
    /// The value that a compare-and-set expected; `None` if it expected the key to be absent.
    pub(crate) expected: Option<&'a [u8]>,
    /// The value written or read; `None` for a delete or a miss.
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) invoked_us: u64,
    pub(crate) returned_us: u64,
    pub(crate) ending: OpOutcome,
    pub(crate) version: Option<&'a str>,
    pub(crate) via: Option<&'a str>,
    pub(crate) level: Option<&'a str>,
}

/// Writes a history incrementally.
pub(crate) struct Recorder {
    started: Instant,
    writer: Box<dyn Write>,
    /// The first write error. Nothing is written after it, and `flush` reports it.
    first_error: Option<io::Error>,
}

impl Recorder {
    pub(crate) fn new(to: Box<dyn Write>) -> Self {
        let mut recorder = Recorder { started: Instant::now(), writer: to, first_error: None };
        recorder.write_line(r#"{"quorate_history":1,"model":"kv","clock":"us"}"#);
        recorder
    }

    /// Returns the current time on the history's clock.
    pub(crate) fn now_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    pub(crate) fn add(&mut self, operation: &Operation<'_>) {
        self.write_line(&line(operation));
    }

    /// Flushes the history to its file, or returns an earlier write error.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        match self.first_error.take() {
            Some(error) => Err(error),
            None => self.writer.flush(),
        }
    }

    fn write_line(&mut self, line: &str) {
        if self.first_error.is_none() {
            self.first_error = self.writer.write_all(line.as_bytes()).and_then(|()| self.writer.write_all(b"\n")).err();
        }
    }
}

fn line(operation: &Operation<'_>) -> String {
    let Operation { client, verb, key, expected, value, invoked_us, returned_us, ending, version, via, level } =
        operation;
    let verb_name = match verb {
        Verb::Get => "get",
        Verb::Put => "put",
        Verb::Cas => "cas",
        Verb::Delete => "del",
    };
    let mut line = format!("{{\"p\":{},\"f\":\"{verb_name}\",\"k\":{}", json!(client), json!(key));
    let text = |value: &Option<&[u8]>| value.map_or(Value::Null, text_or_base64);
    let value = match (verb, value) {
        (Verb::Delete, _) => None,
        (Verb::Cas, value) => {
            line += &format!(",\"from\":{},\"to\":{}", text(expected), text(value));
            None
        }
        (Verb::Get, None) if *ending != OpOutcome::Ok => None,
        (Verb::Get | Verb::Put, value) => Some(text(value)),
    };
    if let Some(value) = value {
        line += &format!(",\"v\":{value}");
    }
    let (result, returned) = match ending {
        OpOutcome::Ok => ("ok", json!(returned_us)),
        OpOutcome::Fail => ("fail", json!(returned_us)),
        OpOutcome::Unknown => ("info", Value::Null),
    };
    line += &format!(",\"inv\":{invoked_us},\"ret\":{returned},\"r\":\"{result}\"");
    for (name, text) in [("ver", version), ("via", via), ("level", level)] {
        if let Some(text) = text {
            line += &format!(",\"{name}\":{}", json!(text));
        }
    }
    line.push('}');
    line
}

/// The changing name of one client: `c3`, then `c3.1`, `c3.2`, ... after each operation with an unknown outcome.
#[derive(Clone, Debug)]
pub(crate) struct ClientName {
    base: String,
    generation: u32,
    current: String,
}

impl ClientName {
    pub(crate) fn new(base: String) -> Self {
        ClientName { current: base.clone(), base, generation: 0 }
    }

    pub(crate) fn current(&self) -> &str {
        &self.current
    }

    /// Switches to a new name, because the client's last operation may still be open.
    pub(crate) fn renew(&mut self) {
        self.generation += 1;
        self.current = format!("{}.{}", self.base, self.generation);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_history_is_readable_by_the_checker() {
        let operation = |verb, value, ending| Operation {
            client: "c1",
            verb,
            key: "lin:k",
            expected: None,
            value,
            invoked_us: 10,
            returned_us: 20,
            ending,
            version: Some("7.n1.i1.1"),
            via: Some("n1"),
            level: None,
        };
        let mut text = String::new();
        for operation in [
            operation(Verb::Put, Some(b"v1".as_slice()), OpOutcome::Ok),
            operation(Verb::Get, Some(b"v1"), OpOutcome::Ok),
            operation(Verb::Get, None, OpOutcome::Fail),
            operation(Verb::Delete, None, OpOutcome::Unknown),
            operation(Verb::Get, None, OpOutcome::Ok),
            operation(Verb::Put, Some(b"\xff\x00"), OpOutcome::Ok),
        ] {
            text += &line(&operation);
            text.push('\n');
        }
        let history = quorate_checker::read_jsonl(text.as_bytes()).unwrap();
        use quorate_checker::{Kind, Outcome, Value};
        let seen: Vec<_> = history
            .operations()
            .iter()
            .map(|op| (op.kind, op.outcome, op.value.clone(), op.version().is_some()))
            .collect();
        assert_eq!(seen[0], (Kind::Write, Outcome::Ok, Value::text("v1"), true));
        assert_eq!(seen[1], (Kind::Read, Outcome::Ok, Value::text("v1"), true));
        assert_eq!((seen[2].0, seen[2].1), (Kind::Read, Outcome::Fail));
        assert_eq!(seen[3], (Kind::Write, Outcome::Unknown, Value::Absent, true));
        assert_eq!(seen[4], (Kind::Read, Outcome::Ok, Value::Absent, true));
        assert_eq!(seen[5].2, Value::bytes(b"\xff\x00"));
    }

    #[test]
    fn client_is_renamed_after_unknown_outcome() {
        let mut names = ClientName::new("c3".to_string());
        assert_eq!(names.current(), "c3");
        names.renew();
        names.renew();
        assert_eq!(names.current(), "c3.2");
    }
}
