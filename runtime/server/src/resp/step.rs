//! Steps: string commands as operations of a chain transaction, and the replies that follow from their results.
//!
//! A command has the same step alone and inside `MULTI`, so both give the same reply.

use super::output::Output;
use super::projection::{Projection, Reading, write_value_or_null};
use super::reply::{Protocol, Writer};
use crate::service::checks::NOT_ADDED;
use bytes::Bytes;
use quorate_core::io::effect::Outcome;
use quorate_core::types::chain_position::ChainPosition;
use quorate_core::types::chain_update::{Condition, Edit, parse_integer};
use quorate_core::types::operation::{KeyState, Operation, OperationError, Ttl, TtlCondition};
use quorate_core::types::time::{Duration, WallTime};
use quorate_core::types::transaction::{OperationResult, Transaction};
use quorate_core::types::version::{Hlc, Version};

/// If the head's time is further than this from the time of its response, replies show the latter.
const HEAD_SKEW_MAX: Duration = Duration::from_millis(250);

/// One parsed command on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) operation: Operation,
    pub(super) reply: StepReply,
}

/// The reply of a step whose operation has a valid result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum StepReply {
    /// `OK`, or null if the condition does not hold.
    OkOrNull,
    /// 1, or 0 if the condition does not hold.
    Flag,
    /// `OK`, or an error if the addition has no valid result.
    Added,
    /// The key before the operation.
    Before(Projection),
    /// The key after it.
    After(Projection),
    /// The new value, as an integer.
    Sum,
    /// The time of the evaluation.
    Time,
    /// Replies that do not depend on the key.
    Status(&'static str),
    Text(Bytes),
    Error(String),
}

/// A transaction in flight and the form of its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) transaction: Transaction,
    replies: Vec<StepReply>,
    /// Whether the reply is the array of an `EXEC`. Otherwise each step is a command of its own.
    is_exec: bool,
}

impl Step {
    /// Creates a step that writes nothing.
    pub(super) const fn replying(reply: StepReply) -> Self {
        Self { operation: Operation::Read, reply }
    }

    /// Returns whether the step reads or writes a key.
    pub(super) fn uses_key(&self) -> bool {
        self.operation != Operation::Read || matches!(self.reply, StepReply::Before(_))
    }

    /// Returns whether the reply needs more than the outcome. One that does not survives a failure of the head.
    pub(super) fn needs_results(&self) -> bool {
        !matches!(self.reply, StepReply::OkOrNull | StepReply::Flag | StepReply::Added)
    }

    /// Returns whether the step shows the time, or compares an expiry time with it.
    pub(super) fn uses_absolute_time(&self) -> bool {
        self.reply == StepReply::Time
            || matches!(
                self.operation,
                Operation::Write { ttl: Ttl::At(_), .. } | Operation::Expire { ttl: Ttl::At(_), .. }
            )
    }

    /// Returns whether the reply shows the key's TTL or expiry time.
    pub(super) const fn shows_ttl(&self) -> bool {
        matches!(self.reply, StepReply::Before(Projection::Ttl { .. }))
    }

    /// Returns whether the reply reveals the key's state, so that the right to write is not enough.
    pub(super) fn needs_read_right(&self) -> bool {
        match (&self.operation, &self.reply) {
            (Operation::Read, reply) => matches!(reply, StepReply::Before(_)),
            (Operation::Write { when: Condition::Always, then: Edit::Put(_), .. }, StepReply::OkOrNull) => false,
            (Operation::Expire { when, .. }, StepReply::Flag) => *when != TtlCondition::default(),
            _ => true,
        }
    }
}

/// The state of a key when it was watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Watched {
    pub(super) version: Version,
    /// Set if the key had no value.
    pub(super) missing_since: Option<ChainPosition>,
}

impl Watched {
    /// Makes a transaction conditional on this state.
    pub(super) fn guard(self, transaction: Transaction) -> Transaction {
        match self.missing_since {
            Some(since) => transaction.watching_missing(self.version, since),
            None => transaction.watching(self.version),
        }
    }
}

impl Plan {
    /// Plans a command outside `MULTI`.
    pub(super) fn single(step: Step) -> Self {
        Self::combined(vec![step])
    }

    /// Plans consecutive commands outside `MULTI`. If there are several, none may have a condition.
    pub(super) fn combined(steps: Vec<Step>) -> Self {
        let needs_results = steps.iter().any(Step::needs_results);
        let (operations, replies) = steps.into_iter().map(|step| (step.operation, step.reply)).unzip();
        let transaction = Transaction::new(operations);
        Self {
            transaction: if needs_results { transaction.with_results() } else { transaction },
            replies,
            is_exec: false,
        }
    }

    /// Returns the argument of [`Self::single`], if the plan was made that way.
    pub(super) fn single_step(&self) -> Option<Step> {
        match (self.transaction.operations(), &self.replies[..], self.is_exec) {
            ([operation], [reply], false) => Some(Step { operation: operation.clone(), reply: reply.clone() }),
            _ => None,
        }
    }

    /// Returns the number of commands that wait for a reply.
    pub(super) fn commands(&self) -> usize {
        if self.is_exec { 1 } else { self.replies.len() }
    }

    /// Plans an `EXEC`.
    pub(super) fn exec(steps: Vec<Step>, watched: Option<Watched>) -> Self {
        let (operations, replies) = steps.into_iter().map(|step| (step.operation, step.reply)).unzip();
        let mut transaction = Transaction::new(operations).with_results();
        if let Some(watched) = watched {
            transaction = watched.guard(transaction);
        }
        Self { transaction, replies, is_exec: true }
    }

    /// Writes the reply to an outcome that arrived at `now`. Once it has grown beyond `bytes_max`, errors take the place
    /// of the remaining results.
    pub(super) fn write(
        self,
        outcome: Outcome,
        now: WallTime,
        protocol: Protocol,
        output: &mut Output,
        bytes_max: usize,
    ) {
        let end = output.len() + bytes_max;
        let mut writer = Writer::new(output.tail(), protocol);
        let is_applied =
            matches!(outcome, Outcome::Stored | Outcome::Changed { .. } | Outcome::Evaluated { is_applied: true, .. });
        let Some(results) = outcome.results(&self.transaction) else {
            return match self.is_exec {
                // The watched key has changed.
                true => writer.null_array(),
                false => self.replies.iter().for_each(|reply| write_condition(reply, is_applied, &mut writer)),
            };
        };
        if self.is_exec {
            writer.array(self.replies.len());
        }
        // A head sets a TTL only with a trusted clock, but evaluates anything else even with a wrong one.
        let is_head_trusted = self.transaction.operations().iter().any(sets_expiry);
        for (reply, mut result) in self.replies.iter().zip(results) {
            if !is_head_trusted && result.now.as_micros().abs_diff(now.as_micros()) > HEAD_SKEW_MAX.as_micros() {
                result.now = now;
            }
            match output.len() > end {
                true => Writer::new(output.tail(), protocol).error(REPLY_TOO_LARGE),
                false => write_result(reply, result, protocol, output),
            }
        }
    }
}

const fn sets_expiry(operation: &Operation) -> bool {
    let (Operation::Write { ttl, .. } | Operation::Expire { ttl, .. }) = operation else { return false };
    matches!(ttl, Ttl::After(_) | Ttl::At(_))
}

fn write_condition(reply: &StepReply, is_applied: bool, writer: &mut Writer<'_>) {
    match (reply, is_applied) {
        (StepReply::Flag, _) => writer.integer(i64::from(is_applied)),
        (_, true) => writer.ok(),
        (StepReply::Added, false) => writer.error(format_args!("ERR {NOT_ADDED}")),
        (_, false) => writer.null(),
    }
}

pub(super) fn write_result(reply: &StepReply, result: OperationResult, protocol: Protocol, output: &mut Output) {
    let OperationResult { is_applied, before, after, now, .. } = result;
    let mut writer = Writer::new(output.tail(), protocol);
    let is_applied = match is_applied {
        Ok(is_applied) => is_applied,
        Err(error) => return writer.error(error_text(error)),
    };
    match reply {
        StepReply::OkOrNull | StepReply::Flag | StepReply::Added => write_condition(reply, is_applied, &mut writer),
        StepReply::Before(projection) => projection.write(reading(before, now), protocol, output),
        StepReply::After(projection) => projection.write(reading(after, now), protocol, output),
        StepReply::Sum => {
            writer.integer(after.value.and_then(|sum| parse_integer(&sum)).expect("an addition writes an integer"))
        }
        StepReply::Status(text) => writer.simple(text),
        StepReply::Time => write_time(now, &mut writer),
        StepReply::Text(text) => write_value_or_null(Some(text.clone()), protocol, output),
        StepReply::Error(text) => writer.error(text),
    }
}

/// Writes the reply of `TIME`.
pub(super) fn write_time(now: WallTime, writer: &mut Writer<'_>) {
    writer.array(2);
    writer.bulk((now.as_micros() / 1_000_000).to_string().as_bytes());
    writer.bulk((now.as_micros() % 1_000_000).to_string().as_bytes());
}

fn reading(state: KeyState, now: WallTime) -> Reading {
    let ttl = state.expires_at.map(|expires_at| expires_at.ttl_at(Hlc::of_wall_clock(now)));
    Reading { value: state.value, ttl, now }
}

const REPLY_TOO_LARGE: &str = "ERR the command was executed, but the transaction's reply has no room for its result";

/// The error for an argument or a value that is not an integer in canonical form.
pub(super) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

pub(super) fn error_text(error: OperationError) -> &'static str {
    match error {
        OperationError::NotAnInteger => NOT_AN_INTEGER,
        OperationError::NotADecimal => "ERR value is not a valid float",
        OperationError::IntegerOverflow => "ERR increment or decrement would overflow",
        OperationError::DecimalOverflow => "ERR increment would produce NaN or Infinity",
        OperationError::TooLarge => "ERR the resulting value would exceed storage.max_value; nothing was written",
        _ => "ERR the operation has no valid result; nothing was written",
    }
}
