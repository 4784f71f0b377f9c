//! Runs the scripts and other commands of a transaction in order, on one view of their key.
//!
//! As in Redis, an error fails only its own command. An aborted script is one that Redis would have completed, so the
//! other commands must not take effect without it: it discards the whole transaction.

use std::sync::Arc;

use bytes::Buf;
use quorate_core::types::key_view::KeyView;
use quorate_core::types::time::ClockStatus;

use super::interpreter::{Execution, Interpreter};
use super::redis_call::{Refusal, check_clock};
use super::values::REPLY_BYTES_MAX;
use crate::resp::output::Output;
use crate::resp::reply::Writer;
use crate::resp::script_request::{Part, ScriptReply, ScriptTransaction};
use crate::resp::step::write_result;

const TOO_SLOW: &str = "ERR the transaction with scripts exceeded its limit of 1 second";
const TOO_LARGE: &str = "ERR the reply of the transaction with scripts exceeds 8 MiB";

/// Runs a transaction on `view`, which stays unchanged if it is aborted. No command starts once `is_overdue`.
pub(super) fn execute(
    interpreter: &mut Interpreter,
    transaction: &ScriptTransaction,
    view: &mut KeyView,
    clock: ClockStatus,
    is_overdue: impl Fn() -> bool,
) -> Execution {
    let mut after = view.clone();
    let mut output = Output::default();
    let mut invalid_scripts = Vec::new();
    Writer::new(output.tail(), transaction.protocol).array(transaction.parts.len());

    let result = transaction.parts.iter().try_for_each(|part| {
        if is_overdue() {
            return Err(Refusal::new(TOO_SLOW));
        }
        match part {
            Part::Step(step) => {
                check_clock(step, clock)?;
                write_result(&step.reply, after.apply(&step.operation), transaction.protocol, &mut output);
            }
            Part::Script(call) => {
                let execution = interpreter.try_execute(Arc::clone(call), &mut after, clock)?;
                output.tail().extend_from_slice(&execution.reply.encoded);
                invalid_scripts.extend(execution.invalid_scripts);
            }
        }
        if output.len() > REPLY_BYTES_MAX { Err(Refusal::new(TOO_LARGE)) } else { Ok(()) }
    });
    if let Err(refusal) = result {
        let is_overrun = [TOO_SLOW, TOO_LARGE].contains(&refusal.error.as_str());
        let aborted = Execution::aborted(refusal);
        return Execution { reply: ScriptReply { is_overrun, ..aborted.reply }, invalid_scripts, ..aborted };
    }

    *view = after;
    Execution { invalid_scripts, ..Execution::replying(output.copy_to_bytes(output.len())) }
}
