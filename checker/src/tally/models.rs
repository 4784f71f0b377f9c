//! What each model examines of an operation. The matches name every model, so a new one must say what it counts.

use super::{Check, Tally, Usage};
use crate::Value;
use crate::history::log_messages::reported_messages;
use crate::history::{FailedCas, FailedSwap, Kind, MicroOpKind, Operation, Outcome, is_weak_read, parse_micro_op};
use crate::model::ModelKind;

/// How a check treats reads at an eventual level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WeakReads {
    /// They may be stale, so the check of linearizability leaves them out.
    LeftOut,
    Checked,
}

impl Tally {
    /// Counts an operation on a key that is checked as `model`. Returns what the model did with it.
    #[inline]
    pub(crate) fn record_operation(
        &mut self,
        operation: &Operation,
        model: ModelKind,
        failed_cas: FailedCas,
        weak_reads: WeakReads,
    ) -> Usage {
        let check = *model.checks().first().expect("the model of a key is resolved");
        let is_left_out = weak_reads == WeakReads::LeftOut && is_weak_read(operation) && !model.is_workload();
        let usage = if is_left_out { Usage::Empty } else { model.usage(operation, failed_cas) };
        // Reads without a result do not show the type of their key, so they do not ask for the check of that type.
        if usage != Usage::Empty || operation.kind != Kind::Read {
            self.record(check, usage, operation.line);
        }

        let count = self.count_mut(check);
        if !count.has_answer {
            count.has_answer = is_observation(operation, failed_cas);
            count.has_unanswered_read |= operation.outcome != Outcome::Ok && is_read(operation);
        }

        if model == ModelKind::FencedLock {
            self.record(Check::Tokens, token_usage(operation), operation.line);
        }
        if self.count_mut(Check::Versions).is_required {
            self.record(Check::Versions, version_usage(operation), operation.line);
        }
        usage
    }
}

impl ModelKind {
    /// Returns the checks that the model stands for. The first counts its operations.
    pub(crate) fn checks(self) -> &'static [Check] {
        match self {
            ModelKind::Auto => &[],
            ModelKind::Register | ModelKind::Kv => &[Check::Registers],
            ModelKind::MultiRegister => &[Check::Transactions],
            ModelKind::Set | ModelKind::SetFull | ModelKind::Broadcast | ModelKind::Counter => {
                &[Check::SetsAndCounters]
            }
            ModelKind::Queue | ModelKind::UnorderedQueue | ModelKind::TotalQueue => &[Check::Queues],
            ModelKind::Mutex => &[Check::Locks],
            ModelKind::FencedLock => &[Check::Locks, Check::Tokens],
            ModelKind::UniqueIds => &[Check::Ids],
            ModelKind::Kafka => &[Check::Logs],
        }
    }

    #[inline]
    fn usage(self, operation: &Operation, failed_cas: FailedCas) -> Usage {
        if operation.outcome != Outcome::Ok {
            return checked_if(is_observation(operation, failed_cas));
        }

        let value = &operation.value;
        match self {
            ModelKind::Auto => unreachable!("the model of a key is resolved"),
            ModelKind::Register | ModelKind::Kv | ModelKind::Mutex | ModelKind::FencedLock => {
                checked_if(*value != Value::Any || operation.kind != Kind::Read)
            }
            ModelKind::Set
            | ModelKind::SetFull
            | ModelKind::Broadcast
            | ModelKind::Counter
            | ModelKind::Queue
            | ModelKind::UnorderedQueue => match self.understands(operation) {
                true => checked_if(*value != Value::Any),
                false => Usage::Skipped("its type does not fit the model"),
            },
            // This model only accounts for elements, so an empty queue tells it nothing.
            ModelKind::TotalQueue => checked_if(match operation.kind {
                Kind::Drain => value.items().is_some_and(|elements| !elements.is_empty()),
                _ => !matches!(value, Value::Absent | Value::Any),
            }),
            ModelKind::MultiRegister => checked_if(steps(operation).any(|(_, value)| *value != Value::Any)),
            ModelKind::UniqueIds | ModelKind::Kafka if operation.kind == Kind::Read => Usage::Empty,
            ModelKind::UniqueIds if matches!(value, Value::Absent | Value::Any) => Usage::Skipped("it has no value"),
            ModelKind::UniqueIds => Usage::Checked,
            ModelKind::Kafka => log_usage(operation),
        }
    }
}

/// Returns whether the operation's result could reveal a violation.
pub(crate) fn is_observation(operation: &Operation, failed_cas: FailedCas) -> bool {
    match (operation.kind, operation.outcome) {
        (Kind::Read, Outcome::Ok) => operation.value != Value::Any,
        (Kind::Cas, Outcome::Fail) => operation.failed_swap(failed_cas) != FailedSwap::Nothing,
        (Kind::Txn, Outcome::Ok) => is_read(operation),
        (Kind::Cas | Kind::Dequeue | Kind::Acquire | Kind::Release | Kind::Drain, Outcome::Ok) => true,
        (Kind::Send | Kind::Poll | Kind::Generate, Outcome::Ok) => true,
        (Kind::Write | Kind::Append | Kind::Add | Kind::Remove | Kind::Enqueue, Outcome::Ok) => false,
        (_, Outcome::Fail | Outcome::Unknown) => false,
    }
}

/// Returns whether the operation asks for the contents of an object.
fn is_read(operation: &Operation) -> bool {
    match operation.kind {
        Kind::Read | Kind::Dequeue | Kind::Drain | Kind::Poll => true,
        Kind::Txn => steps(operation).any(|(kind, _)| kind == MicroOpKind::Read),
        Kind::Write | Kind::Cas | Kind::Append | Kind::Add | Kind::Remove | Kind::Enqueue => false,
        Kind::Acquire | Kind::Release | Kind::Send | Kind::Generate => false,
    }
}

fn steps(transaction: &Operation) -> impl Iterator<Item = (MicroOpKind, &Value)> {
    let all = transaction.value.items().unwrap_or_default();
    all.iter().filter_map(parse_micro_op).map(|(kind, _, value)| (kind, value))
}

fn token_usage(operation: &Operation) -> Usage {
    match &operation.value {
        _ if operation.kind != Kind::Acquire || operation.outcome != Outcome::Ok => Usage::Empty,
        Value::Absent | Value::Any => Usage::Skipped("the acquire has no value"),
        token if token.as_ordinal().is_none() => Usage::Skipped("it is not an integer"),
        _ => Usage::Checked,
    }
}

fn version_usage(operation: &Operation) -> Usage {
    match operation.promised_version().map(Value::as_ordinal) {
        None => Usage::Empty,
        Some(None) => Usage::Skipped("it is not an integer"),
        Some(Some(_)) => Usage::Checked,
    }
}

/// Returns the usage of a send or poll that succeeded. A send may leave it to a poll to report the offset.
fn log_usage(operation: &Operation) -> Usage {
    let Some(messages) = reported_messages(operation.kind, &operation.value, operation.version()) else {
        return Usage::Skipped("its value is not a list of messages");
    };
    let needs_offset = operation.kind == Kind::Poll || operation.version().is_some();
    if needs_offset && messages.iter().any(|message| message.offset.is_none()) {
        return Usage::Skipped("a message has no integer offset");
    }
    checked_if(!messages.is_empty())
}

fn checked_if(is_checked: bool) -> Usage {
    if is_checked { Usage::Checked } else { Usage::Empty }
}
