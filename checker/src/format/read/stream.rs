//! Streaming check of the native format, with memory proportional to the open operations.
//!
//! The lines must be events in time order, as a recorder writes them: an invocation when an operation begins and a
//! completion when it ends. Line order breaks ties. Completed operations are not kept, so there is no witness, and
//! anomalies refer to line numbers.

use std::io::Read;

use super::ReadError;
use super::jsonl::{self, Item};
use super::limits::ReadLimits;
use crate::Value;
use crate::history::value::FastMap;
use crate::history::{ClientId, KeyId, Names, Operation, OperationId, Time};
use crate::linearizable::online::{Illegal, Online, OnlineStatus};
use crate::options::{Budget, Options};
use crate::report::Verdict;

/// Maximum number of illegal returns that are reported in detail.
const REPORTED_ILLEGAL_MAX: usize = 100;

/// The result of a streaming check.
#[derive(Debug)]
pub struct StreamReport {
    /// The verdict. It is `Ok` only if every operation was checked.
    pub verdict: Verdict,
    /// Number of operations invoked.
    pub operations: u64,
    /// The status of the online checker at the end.
    pub standing: OnlineStatus,
    /// Peak number of items in memory, sampled after each chunk of input.
    pub held_max: usize,
    /// The first illegal returns. Operations are identified by the line of their invocation.
    pub illegal: Vec<Illegal>,
    /// Names of the keys.
    pub keys: Names,
    /// What stopped the check before the stream ended, if anything. All earlier input was checked.
    pub ended: Option<&'static str>,
}

/// Estimated memory per item held by the online checker, including table overhead. Measured: 436 MB for 579,335 items
/// and a million names.
const BYTES_PER_ITEM: usize = 448;

/// Checks a stream of events in the native format.
pub fn check_stream(input: impl Read, options: &Options) -> Result<StreamReport, ReadError> {
    let mut online = Online::new(options);
    let (mut clients, mut keys) = (Names::default(), Names::default());
    let mut open: FastMap<ClientId, Operation> = FastMap::default();
    let mut illegal = Vec::new();
    let (mut operations, mut held_max) = (0, 0);
    // A stream has no time limit.
    let untimed = Options { budget: Budget { time: None, ..options.budget }, ..options.clone() };
    let mut tie_breaker = TieBreaker { last_recorded: crate::TIME_MIN, last_assigned: crate::TIME_MIN };
    let read = jsonl::for_each_chunk(input, usize::MAX, |chunk, first_line| {
        let client_of: Vec<ClientId> =
            (0..chunk.clients.len()).map(|at| ClientId(clients.number(chunk.clients.name(at as u32)))).collect();
        let key_of: Vec<KeyId> =
            (0..chunk.keys.len()).map(|at| KeyId(keys.number(chunk.keys.name(at as u32)))).collect();
        for item in chunk.items.drain(..) {
            match item {
                Item::Clock(_) | Item::Meaning(_) => {}
                Item::Complete(operation) => {
                    let line = first_line + u64::from(operation.line);
                    return Err(ReadError::at(
                        line,
                        "a stream must consist of events, with invocations and completions on separate lines",
                    ));
                }
                Item::Invoke(mut operation) => {
                    let line = first_line + u64::from(operation.line);
                    operation.client = client_of[operation.client.0 as usize];
                    operation.key = key_of[operation.key.0 as usize];
                    if operation.value == Value::Any || operation.expected() == &Value::Any {
                        return Err(ReadError::at(line, "in a stream, an invocation must include its value"));
                    }
                    operation.invoke = tie_breaker.next(operation.invoke, line)?;
                    online.on_invoke(call_id(line), &operation);
                    operations += 1;
                    let client = operation.client;
                    operation.line = line as OperationId;
                    if open.insert(client, operation.unknown()).is_some() {
                        let reason = format!("client {} already has an open operation", clients.name(client.0));
                        return Err(ReadError::at(line, reason));
                    }
                }
                Item::Return(mut completion, given) => {
                    let line = first_line + u64::from(completion.line);
                    let client = client_of[completion.client.0 as usize];
                    let Some(mut operation) = open.remove(&client) else {
                        let reason = format!("client {} has no open operation", clients.name(client.0));
                        return Err(ReadError::at(line, reason));
                    };
                    let recorded_time = completion.ret;
                    if recorded_time != crate::NEVER {
                        completion.ret = tie_breaker.next(recorded_time, line)?;
                    }
                    jsonl::complete_operation(&mut operation, completion, given, false)
                        .map_err(|reason| ReadError::at(line, reason))?;
                    if let Err(mut found) = online.on_return(call_id(u64::from(operation.line)), &operation)
                        && illegal.len() < REPORTED_ILLEGAL_MAX
                    {
                        found.at = recorded_time;
                        illegal.push(found);
                    }
                }
            }
        }
        let held = online.status().held;
        held_max = held_max.max(held);
        let names = clients.bytes() + keys.bytes();
        let mut limits = ReadLimits::new(&untimed);
        limits.charge(names.saturating_add(held.saturating_mul(BYTES_PER_ITEM)), first_line + 1)
    });
    let ended = match read {
        Err(ReadError::Ended(cause)) => Some(cause),
        // A violation that was already found stands, whatever input would have followed.
        Err(ReadError::Memory { .. }) if !illegal.is_empty() => Some("memory"),
        read => read.map(|()| None)?,
    };
    let standing = online.status();
    // If the check stopped early, the rest of the stream is unchecked.
    let verdict = standing.verdict().max(if ended.is_some() { Verdict::Unknown } else { Verdict::Ok });
    Ok(StreamReport { verdict, operations, standing, held_max, illegal, keys, ended })
}

/// Returns the ID of the operation invoked on `line`, truncated to the width of an operation's line field.
fn call_id(line: u64) -> u64 {
    u64::from(line as OperationId)
}

/// Assigns strictly increasing times to events, so that line order breaks ties.
struct TieBreaker {
    /// The last recorded time. The next field is the time that was assigned to it.
    last_recorded: Time,
    last_assigned: Time,
}

impl TieBreaker {
    fn next(&mut self, time: Time, line: u64) -> Result<Time, ReadError> {
        if time < self.last_recorded {
            return Err(ReadError::at(line, "the events of a stream must be in time order"));
        }
        self.last_recorded = time;
        self.last_assigned = time.max(self.last_assigned + 1);
        match self.last_assigned {
            crate::NEVER => Err(ReadError::at(line, "the event's time is too large to be adjusted")),
            assigned => Ok(assigned),
        }
    }
}
