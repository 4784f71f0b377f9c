//! Parses the log messages that send and poll operations report (the Kafka workload).

use crate::Value;
use crate::history::Kind;

/// The name of a log, or `None` if the key identifies it.
pub(crate) type Log<'a> = Option<&'a Value>;

/// The logs in which a consumer may have moved since its previous poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Seek {
    AllLogs,
    Logs(Vec<Value>),
}

impl Seek {
    pub(crate) fn covers(&self, log: Log<'_>) -> bool {
        match self {
            Seek::AllLogs => true,
            Seek::Logs(logs) => log.is_none_or(|log| logs.contains(log)),
        }
    }

    /// Returns the value of the field `seek`.
    pub(crate) fn to_value(&self) -> Value {
        match self {
            Seek::AllLogs => Value::token("true"),
            Seek::Logs(logs) => Value::list(logs.clone()),
        }
    }
}

/// One log message, as reported by a send or a poll.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogMessage<'a> {
    pub(crate) log: Log<'a>,
    pub(crate) offset: Option<i128>,
    pub(crate) message: &'a Value,
}

/// Returns whether `value` is the micro-operation name `name`, as a keyword (`:send`) or a string (`send`).
fn is_named(value: &Value, name: &str) -> bool {
    match value {
        Value::Token(token) => token.trim_start_matches(':') == name,
        value => value.as_bytes() == Some(name.as_bytes()),
    }
}

/// Returns whether `step` is a send or a poll in Jepsen's form, according to `kind`.
pub(crate) fn is_step(step: &Value, kind: Kind) -> bool {
    step.items().and_then(|parts| parts.first()).is_some_and(|first| is_named(first, kind.name()))
}

fn pair(value: &Value) -> Option<(&Value, &Value)> {
    match value.items()? {
        [one, other] => Some((one, other)),
        _ => None,
    }
}

/// Returns the messages that a send or a poll reports, or `None` if the value is malformed.
///
/// Jepsen's forms are `[[:send log [offset message]]]` and `[[:poll {log [[offset message]]}]]`. In the native form, a
/// send has the message as its value and the offset as its version, and a poll has a list of offset and message pairs.
pub(crate) fn reported_messages<'a>(
    kind: Kind,
    value: &'a Value,
    version: Option<&Value>,
) -> Option<Vec<LogMessage<'a>>> {
    let parse_native = || match kind {
        Kind::Send => {
            let offset = version.and_then(Value::as_integer);
            Some(vec![LogMessage { log: None, offset, message: value }])
        }
        _ if value.is_absent() || *value == Value::Any => Some(Vec::new()),
        _ => value.items()?.iter().map(|item| message_at_offset(None, item)).collect(),
    };
    let steps = value.items().unwrap_or_default();
    if steps.is_empty() || !steps.iter().all(|step| is_step(step, kind)) {
        return parse_native();
    }
    let mut all = Vec::new();
    for step in steps {
        match step.items()? {
            [_, log, message] if kind == Kind::Send => {
                all.push(message_at_offset(Some(log), message).unwrap_or(LogMessage {
                    log: Some(log),
                    offset: None,
                    message,
                }))
            }
            [_] if kind == Kind::Poll => {}
            [_, Value::Map(logs)] if kind == Kind::Poll => {
                for (log, messages) in logs.iter() {
                    all.extend(
                        messages
                            .items()?
                            .iter()
                            .map(|item| message_at_offset(Some(log), item))
                            .collect::<Option<Vec<_>>>()?,
                    );
                }
            }
            [_, Value::Absent] if kind == Kind::Poll => {}
            _ => return None,
        }
    }
    Some(all)
}

fn message_at_offset<'a>(log: Log<'a>, item: &'a Value) -> Option<LogMessage<'a>> {
    let (offset, message) = pair(item)?;
    let offset = if offset.is_absent() { None } else { Some(offset.as_integer()?) };
    Some(LogMessage { log, offset, message })
}
