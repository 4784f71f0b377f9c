//! One event of one client, in the formats that record invocations and completions separately.

use std::borrow::Cow;

use super::clock_time::RawTime;
use super::micro_operations::is_transaction;
use crate::Value;
use crate::history::log_messages::Seek;
use crate::history::{Kind, Outcome};

/// The type of an event: an invocation, or a completion with its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Invoke,
    Completed(Outcome),
}

impl Phase {
    /// Parses one of Jepsen's four event types.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "invoke" => Phase::Invoke,
            "ok" => Phase::Completed(Outcome::Ok),
            "fail" => Phase::Completed(Outcome::Fail),
            "info" => Phase::Completed(Outcome::Unknown),
            _ => return None,
        })
    }
}

/// One event of one client.
#[derive(Debug)]
pub(crate) struct Event<'a> {
    pub(crate) line: u64,
    pub(crate) client: Cow<'a, str>,
    pub(crate) phase: Phase,
    pub(crate) kind: Kind,
    pub(crate) is_final: bool,
    /// The value, or `Value::Absent` if the event has none.
    pub(crate) value: Value,
    pub(crate) value_field: ValueField,
    pub(crate) time: Option<RawTime>,
    /// The event's `:index`.
    pub(crate) index: Option<i64>,
    pub(crate) extras: Option<Box<EventExtras<'a>>>,
}

/// Whether an event has a field for its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueField {
    Present,
    Missing,
    /// It is missing, and an unknown field may hold the value.
    MaybeMisnamed,
    /// The event is a delete. Its value, such as the old value or a count, is not written.
    Unused,
}

impl ValueField {
    pub(crate) fn new(function: &str, is_present: bool, has_unknown_fields: bool) -> Self {
        match (is_present, has_unknown_fields) {
            _ if Kind::is_delete_name(function.as_bytes()) => ValueField::Unused,
            (true, _) => ValueField::Present,
            (false, true) => ValueField::MaybeMisnamed,
            (false, false) => ValueField::Missing,
        }
    }
}

/// Rarely used fields of an event.
#[derive(Debug, Default)]
pub(crate) struct EventExtras<'a> {
    /// The key, if it is a separate field.
    pub(crate) key: Option<Cow<'a, str>>,
    /// The client, if it continues as another process.
    pub(crate) client: Option<Cow<'a, str>>,
    /// The error, as the input names it.
    pub(crate) error: Option<String>,
    pub(crate) version: Option<Value>,
    pub(crate) seen: Option<Value>,
    pub(crate) level: crate::Level,
    /// Set if the event operates on a consumer. Such events are removed before the others are paired.
    pub(crate) consumer_operation: Option<ConsumerOperation>,
    /// For a poll, the logs that it may begin at any offset. For an assign, those that it rewinds.
    pub(crate) seek: Option<Seek>,
}

impl Event<'_> {
    /// Records the consumer operation that the event's function names, if any.
    pub(super) fn with_function(mut self, name: &str) -> Self {
        if self.kind == Kind::Poll
            && let Some(operation) = ConsumerOperation::from_name(name)
        {
            self.extras.get_or_insert_default().consumer_operation = Some(operation);
        }
        self
    }

    /// Returns the key, if it is a separate field.
    pub(crate) fn key(&self) -> Option<&str> {
        self.extras.as_ref()?.key.as_deref()
    }

    /// Returns the approximate memory use of the event in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let extras_bytes = |extras_bytes: &EventExtras<'_>| {
            let error = extras_bytes.error.as_ref().map_or(0, String::len);
            size_of::<EventExtras<'_>>()
                + error
                + extras_bytes.version.iter().chain(&extras_bytes.seen).map(Value::heap_bytes).sum::<usize>()
        };
        size_of::<Event<'_>>() + self.value.heap_bytes() + self.extras.as_deref().map_or(0, extras_bytes)
    }
}

/// Returns the kind of an event with the function `name`. Micro-operations make it a transaction if the name is missing
/// or unknown. Without a name, so does an empty list, or a completion that reports nothing. An operation on a
/// consumer counts as a poll, and must be passed to [`Event::with_function`].
pub(super) fn event_kind(name: Option<&str>, phase: Phase, value: &Value) -> Option<Kind> {
    let is_empty = value.items().map_or(value.is_absent() && phase != Phase::Invoke, <[Value]>::is_empty);
    let named = name.and_then(|name| Kind::from_name(name.as_bytes()));
    let named = named.or_else(|| name.and_then(ConsumerOperation::from_name).map(|_| Kind::Poll));
    named.or_else(|| (is_transaction(value) || name.is_none() && is_empty).then_some(Kind::Txn))
}

/// An operation on a Kafka consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConsumerOperation {
    /// Chooses the logs to poll.
    Assign,
    /// Joins a consumer group, which may move the consumer before any later poll.
    Subscribe,
    /// Replaces the consumer.
    Crash,
    /// Logs the state of the cluster.
    Debug,
}

impl ConsumerOperation {
    /// Parses a function name, with or without the colon of a keyword.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        let all = [Self::Assign, Self::Subscribe, Self::Crash, Self::Debug];
        all.into_iter().find(|operation| operation.name() == name.trim_start_matches(':'))
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Assign => "assign",
            Self::Subscribe => "subscribe",
            Self::Crash => "crash",
            Self::Debug => "debug-topic-partitions",
        }
    }
}
