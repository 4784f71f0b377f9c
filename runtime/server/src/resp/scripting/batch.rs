//! A batch of scripts, and the host's place to run it. Lua 5.1 cannot yield across `pcall`, so a batch occupies its thread.

use crate::frontend_limits::{FrontendLimit, FrontendLimits};
use std::fmt::Debug;
use std::time::Duration;

use quorate_core::types::key_view::KeyView;
use quorate_core::types::time::{ClockStatus, Instant};

use super::interpreter::{Execution, Interpreter, TIME_MAX};
use super::transaction;
use crate::resp::script_request::ScriptRequest;

/// A batch starts no further script after this time, or once its replies have this size.
const BATCH_TIME_MAX: Duration = Duration::from_millis(20);

/// Scripts to run in order on one view.
#[derive(Debug)]
pub(crate) struct Batch {
    /// Unique among the batches in flight.
    pub(crate) number: u64,
    /// The connection of the first call.
    pub(crate) connection: u64,
    pub(crate) view: KeyView,
    pub(crate) clock: ClockStatus,
    pub(crate) calls: Vec<ScriptRequest>,
    pub(crate) limits: FrontendLimits,
}

/// The results of the leading scripts of a batch, at least one, and the view after them.
#[derive(Debug)]
pub(crate) struct FinishedBatch {
    pub(super) number: u64,
    pub(crate) connection: u64,
    pub(super) view: KeyView,
    pub(super) executions: Vec<Execution>,
}

/// The place of a batch in its runner's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket {
    pub(crate) rank: u64,
    pub(crate) number: u64,
}

pub(crate) trait ScriptRunner: Debug {
    fn send(&mut self, now: Instant, batch: Batch) -> Ticket;

    /// Removes a batch from the queue. Returns false if it has started.
    fn withdraw(&mut self, ticket: Ticket) -> bool;

    fn try_recv(&mut self, now: Instant) -> Option<FinishedBatch>;

    /// Returns the time at which the next batch finishes, unless the runner wakes the host by itself.
    fn next_deadline(&self) -> Option<Instant>;
}

impl Batch {
    pub(crate) fn run(self, interpreter: &mut Interpreter) -> FinishedBatch {
        let Self { number, connection, mut view, clock, calls, limits } = self;
        let stopwatch = interpreter.stopwatch();
        let deadline = stopwatch() + BATCH_TIME_MAX;

        let mut executions = Vec::new();
        let mut bytes = 0;
        for call in calls {
            let execution = match call {
                ScriptRequest::Call(call) => interpreter.execute(call, &mut view, clock),
                ScriptRequest::Transaction(commands) => {
                    transaction::execute(interpreter, &commands, &mut view, clock, || stopwatch() > deadline + TIME_MAX)
                }
            };
            bytes += execution.reply.encoded.len();
            executions.push(execution);
            if limits.is_exceeded(FrontendLimit::ScriptBatchBytes, bytes) || stopwatch() > deadline {
                break;
            }
        }
        FinishedBatch { number, connection, view, executions }
    }
}
