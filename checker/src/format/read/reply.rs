//! Checks that a successful reply repeats what its invocation specified.
//!
//! A reply that differs may belong to another operation. Trusting either side could hide a violation, so the history is
//! rejected.

use super::micro_operations::is_transaction;
use super::result_fields::{is_blank, is_word};
use crate::Value;
use crate::format::print::pluralize;
use crate::history::log_messages::is_step;
use crate::history::{Kind, Level, MicroOpKind, Operation, parse_micro_op};

/// Fails if the value of a successful reply contradicts its invocation. The reply may supply what was left open.
pub(super) fn check_value(invocation: &Operation, reply: &Value) -> Result<(), String> {
    let requested = &invocation.value;
    if is_open(requested) {
        return Ok(());
    }
    match invocation.kind {
        Kind::Txn => check_steps(requested, reply, is_same_micro_op),
        // A read-only transaction may be named `read`.
        Kind::Read if is_transaction(requested) => check_steps(requested, reply, is_same_micro_op),
        Kind::Send | Kind::Poll if is_log_request(requested) => check_steps(requested, reply, is_same_log_step),
        Kind::Read | Kind::Dequeue | Kind::Acquire | Kind::Drain | Kind::Poll | Kind::Generate => Ok(()),
        Kind::Write
        | Kind::Cas
        | Kind::Append
        | Kind::Add
        | Kind::Remove
        | Kind::Enqueue
        | Kind::Release
        | Kind::Send => {
            if reply.is_absent() || is_acknowledgement(reply) {
                Ok(())
            } else {
                check_argument("value", requested, reply)
            }
        }
    }
}

/// Fails if a successful compare-and-set returned a single value that does not confirm it.
pub(super) fn check_swap_result(new: &Value, reply: &Value) -> Result<(), String> {
    let repeats_new_value = reply == new && !is_word(reply, "false");
    if is_blank(reply) || is_acknowledgement(reply) || is_word(reply, "true") || repeats_new_value {
        return Ok(());
    }
    Err(format!(
        "the completion of a cas is ok with {reply}, which is neither its arguments nor OK; record a cas that did \
         not swap as failed"
    ))
}

/// Fails if a failed compare-and-set returned a single value that may be the one that it saw.
pub(super) fn check_swap_failure(new: &Value, reply: &Value) -> Result<(), String> {
    if is_blank(reply) || reply == new || is_word(reply, "false") || matches!(reply, Value::Token(_)) {
        return Ok(());
    }
    Err(format!("the completion of a failed cas has {reply}; put a value in \"seen\", and a reason in \"error\""))
}

/// Fails if the invocation specified an argument, and the reply has another.
pub(super) fn check_argument(name: &str, requested: &Value, reply: &Value) -> Result<(), String> {
    if is_open(requested) || requested == reply {
        return Ok(());
    }
    Err(format!("the completion has the {name} {reply}, but its invocation has {requested}"))
}

/// Fails if the reply is of another kind than its invocation.
pub(super) fn check_kind(invocation: &Operation, reply: Kind, is_delete: bool) -> Result<(), String> {
    if invocation.kind == reply && (!is_delete || is_open(&invocation.value)) {
        return Ok(());
    }
    let ended = if is_delete { "del" } else { reply.name() };
    Err(format!("the completion is a {ended}, but its invocation is a {}", invocation.kind.name()))
}

/// Fails if the invocation and the reply name different consistency levels.
pub(super) fn check_level(requested: Level, reply: Level) -> Result<(), String> {
    if requested == reply || requested == Level::Unspecified || reply == Level::Unspecified {
        return Ok(());
    }
    Err(format!("the completion has level {}, but its invocation has level {}", reply.name(), requested.name()))
}

/// Returns whether a value only says that the operation succeeded, as the reply to Redis's `SET` does.
pub(super) fn is_acknowledgement(value: &Value) -> bool {
    is_word(value, "ok")
}

fn is_open(value: &Value) -> bool {
    matches!(value, Value::Absent | Value::Any)
}

fn check_steps(requested: &Value, reply: &Value, is_same: fn(&Value, &Value) -> bool) -> Result<(), String> {
    let Some(steps) = requested.items() else { return Ok(()) };
    let is_read = |step: &Value| matches!(parse_micro_op(step), Some((MicroOpKind::Read, _, Value::Absent)));
    if reply.is_absent() && !steps.iter().any(is_read) {
        return Ok(());
    }
    let replies = reply.items().unwrap_or_default();
    if steps.len() != replies.len() {
        let found = pluralize(replies.len(), "micro-operation");
        return Err(format!("the completion has {found}, but its invocation has {}", steps.len()));
    }
    match steps.iter().zip(replies).find(|(step, reply)| step != reply && !is_same(step, reply)) {
        Some((step, reply)) => Err(format!("the completion has {reply} where its invocation has {step}")),
        None => Ok(()),
    }
}

fn is_same_micro_op(step: &Value, reply: &Value) -> bool {
    let Some(((kind, key, value), (reply_kind, reply_key, reply_value))) =
        parse_micro_op(step).zip(parse_micro_op(reply))
    else {
        return false;
    };
    (kind, key) == (reply_kind, reply_key) && (kind == MicroOpKind::Read || is_open(value) || value == reply_value)
}

fn is_log_request(value: &Value) -> bool {
    value.items().is_some_and(|steps| {
        !steps.is_empty() && steps.iter().all(|step| is_step(step, Kind::Send) || is_step(step, Kind::Poll))
    })
}

/// A send adds the offset to its message, and a poll adds the messages.
fn is_same_log_step(step: &Value, reply: &Value) -> bool {
    match (step.items().unwrap_or_default(), reply.items().unwrap_or_default()) {
        ([name, log, message], [reply_name, reply_log, placed]) => {
            (name, log) == (reply_name, reply_log) && matches!(placed.items(), Some([_, sent]) if sent == message)
        }
        ([name] | [name, _], [reply_name] | [reply_name, _]) => name == reply_name,
        _ => false,
    }
}
