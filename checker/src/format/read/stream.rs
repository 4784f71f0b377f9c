//! Streaming check of the native format, with memory proportional to the open operations.
//!
//! The lines must be events in time order, as a recorder writes them: an invocation when an operation begins and a
//! completion when it ends. Line order breaks ties. Completed operations are not kept, so there is no witness, and
//! anomalies refer to line numbers.

use std::io::Read;

use super::ReadError;
use super::jsonl::{self, Item};
use super::limits::Room;
use crate::Value;
use crate::history::value::FastMap;
use crate::history::{ClientId, KeyId, Names, Operation, OperationId, Time};
use crate::linearizable::online::{Illegal, Online, Standing};
use crate::options::{Budget, Options};
use crate::report::Verdict;

/// Maximum number of illegal returns that are reported in detail.
const KEPT_ILLEGAL_MAX: usize = 100;

/// The result of a streaming check.
#[derive(Debug)]
pub struct StreamReport {
    /// The verdict. It is `Ok` only if every operation was checked.
    pub verdict: Verdict,
    /// Number of operations invoked.
    pub operations: u64,
    /// The status of the online checker at the end.
    pub standing: Standing,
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
const HELD_BYTES: usize = 448;

/// Checks a stream of events in the native format.
pub fn check_stream(input: impl Read, options: &Options) -> Result<StreamReport, ReadError> {
    let mut online = Online::new(options);
    let (mut clients, mut keys) = (Names::default(), Names::default());
    let mut open: FastMap<ClientId, Operation> = FastMap::default();
    let mut illegal = Vec::new();
    let (mut operations, mut held_max) = (0, 0);
    // A stream has no time limit.
    let untimed = Options { budget: Budget { time: None, ..options.budget }, ..options.clone() };
    let mut order = Ordered { said: crate::TIME_MIN, placed: crate::TIME_MIN };
    let read = jsonl::for_each_chunk(input, usize::MAX, |chunk, first_line| {
        let client_of: Vec<ClientId> =
            (0..chunk.clients.len()).map(|at| ClientId(clients.number(chunk.clients.name(at as u32)))).collect();
        let key_of: Vec<KeyId> =
            (0..chunk.keys.len()).map(|at| KeyId(keys.number(chunk.keys.name(at as u32)))).collect();
        for item in chunk.items.drain(..) {
            match item {
                Item::Clock(_) | Item::Meaning(_) => {}
                Item::Whole(operation) => {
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
                    operation.invoke = order.next(operation.invoke, line)?;
                    online.on_invoke(id(line), &operation);
                    operations += 1;
                    let client = operation.client;
                    operation.line = line as OperationId;
                    if open.insert(client, operation.unknown()).is_some() {
                        let reason = format!("client {} already has an open operation", clients.name(client.0));
                        return Err(ReadError::at(line, reason));
                    }
                }
                Item::Return(mut closing, given) => {
                    let line = first_line + u64::from(closing.line);
                    let client = client_of[closing.client.0 as usize];
                    let Some(mut operation) = open.remove(&client) else {
                        let reason = format!("client {} has no open operation", clients.name(client.0));
                        return Err(ReadError::at(line, reason));
                    };
                    let said = closing.ret;
                    if said != crate::NEVER {
                        closing.ret = order.next(said, line)?;
                    }
                    jsonl::close(&mut operation, closing, given, false)
                        .map_err(|reason| ReadError::at(line, reason))?;
                    if let Err(mut found) = online.on_return(id(u64::from(operation.line)), &operation)
                        && illegal.len() < KEPT_ILLEGAL_MAX
                    {
                        found.at = said;
                        illegal.push(found);
                    }
                }
            }
        }
        let held = online.standing().held;
        held_max = held_max.max(held);
        let names = clients.bytes() + keys.bytes();
        let mut room = Room::new(&untimed);
        room.take(names.saturating_add(held.saturating_mul(HELD_BYTES)), first_line + 1)
    });
    let ended = match read {
        Err(ReadError::Ended(by)) => Some(by),
        // A violation that was already found stands, whatever input would have followed.
        Err(ReadError::Memory { .. }) if !illegal.is_empty() => Some("memory"),
        read => read.map(|()| None)?,
    };
    let standing = online.standing();
    // If the check stopped early, the rest of the stream is unchecked.
    let verdict = standing.verdict().max(if ended.is_some() { Verdict::Unknown } else { Verdict::Ok });
    Ok(StreamReport { verdict, operations, standing, held_max, illegal, keys, ended })
}

/// Returns the ID of the operation invoked on `line`, truncated to the width of an operation's line field.
fn id(line: u64) -> u64 {
    u64::from(line as OperationId)
}

/// Assigns strictly increasing times to events, so that line order breaks ties.
struct Ordered {
    /// The last recorded time. The next field is the time that was assigned to it.
    said: Time,
    placed: Time,
}

impl Ordered {
    fn next(&mut self, time: Time, line: u64) -> Result<Time, ReadError> {
        if time < self.said {
            return Err(ReadError::at(line, "the events of a stream must be in time order"));
        }
        self.said = time;
        self.placed = time.max(self.placed + 1);
        match self.placed {
            crate::NEVER => Err(ReadError::at(line, "the event's time is too large to be adjusted")),
            placed => Ok(placed),
        }
    }
}
