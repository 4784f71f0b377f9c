//! Streaming check of the native format, with memory proportional to the open operations.
//!
//! The lines must be events in time order, as a recorder writes them: an invocation when an operation begins and a
//! completion when it ends. Line order breaks ties. Completed operations are not kept, so there is no witness, and
//! anomalies refer to line numbers.

use std::io::Read;

use super::clock_time::RawTime;
use super::jsonl::{self, Chunk, ExactTimes, Item, PresentFields};
use super::limits::ReadLimits;
use super::missing_keys::missing_key;
use super::unknown_fields::IgnoredFields;
use super::{Layers, ReadError, archive};
use crate::Value;
use crate::history::value::FastMap;
use crate::history::{
    ClientId, FailedCas, KeyId, KeySelection, Meaning, NEVER, Names, Operation, OperationId, TIME_MIN, Time,
};
use crate::linearizable::online::{Illegal, Online, OnlineStatus};
use crate::options::{Budget, Options};
use crate::report::Verdict;

/// Maximum number of illegal returns that are reported in detail.
const REPORTED_ILLEGAL_MAX: usize = 100;

/// The result of a streaming check.
#[derive(Debug)]
pub struct StreamReport {
    /// The verdict. It is `Ok` only if every operation was checked, and some operation succeeded.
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

/// What a report needs beyond the released [`StreamReport`].
pub(crate) struct StreamDetails {
    /// The time of each illegal return, as the input has it.
    pub(crate) times: Vec<String>,
    /// The operation of the first illegal return.
    pub(crate) first_illegal: Option<Operation>,
    /// The number of operations on keys that are not selected.
    pub(crate) unselected: usize,
    pub(crate) ignored: IgnoredFields,
}

/// Receives each selected operation once its outcome is known, with the names of the keys.
type OnOperation<'a> = &'a mut dyn FnMut(&Operation, &Names, FailedCas);

/// Estimated memory per item held by the online checker, including table overhead. Measured: 436 MB for 579,335 items
/// and a million names.
const BYTES_PER_ITEM: usize = 448;

/// The state of a streaming check.
struct StreamChecker<'a> {
    options_for: &'a dyn Fn(&Meaning) -> Options,
    selection: KeySelection<'a>,
    unselected: usize,
    meaning: Meaning,
    failed_cas: FailedCas,
    online: Online,
    clients: Names,
    keys: Names,
    open: FastMap<ClientId, Operation>,
    /// The first illegal returns, each with its time as the input has it.
    illegal: Vec<(Illegal, String)>,
    first_illegal: Option<Operation>,
    on_operation: OnOperation<'a>,
    ignored: IgnoredFields,
    operations: u64,
    /// The first line with the empty key.
    keyless_line: Option<u64>,
    names_empty_key: bool,
    tie_breaker: TieBreaker,
}

/// Checks the selected keys of a stream, with options that depend on its header. The verdict does not yet account for
/// how much was checked.
pub(crate) fn check_events(
    input: impl Read,
    selection: KeySelection<'_>,
    options_for: &dyn Fn(&Meaning) -> Options,
    on_operation: OnOperation<'_>,
) -> Result<(StreamReport, StreamDetails), ReadError> {
    let options = options_for(&Meaning::default());
    let mut checker = StreamChecker {
        options_for,
        selection,
        unselected: 0,
        meaning: Meaning::default(),
        failed_cas: options.failed_cas,
        online: Online::new(&options),
        clients: Names::default(),
        keys: Names::default(),
        open: FastMap::default(),
        illegal: Vec::new(),
        first_illegal: None,
        on_operation,
        ignored: IgnoredFields::default(),
        operations: 0,
        keyless_line: None,
        names_empty_key: false,
        tie_breaker: TieBreaker { last_recorded: i128::MIN, last_assigned: TIME_MIN },
    };
    // A stream has no time limit.
    let mut limits = ReadLimits::new(&Options { budget: Budget { time: None, ..options.budget }, ..options });
    let mut held_max = 0;
    let read = archive::unpack(Box::new(input), &mut Layers::default(), &mut limits).and_then(|input| {
        jsonl::for_each_chunk(input, &limits, |chunk, first_line| {
            checker.on_chunk(chunk, first_line)?;
            let held = checker.online.status().held;
            held_max = held_max.max(held);
            let names = checker.clients.bytes() + checker.keys.bytes();
            limits.clone().charge(names.saturating_add(held.saturating_mul(BYTES_PER_ITEM)), first_line + 1)
        })
    });
    let StreamChecker {
        online,
        keys,
        illegal,
        first_illegal,
        on_operation,
        failed_cas,
        ignored,
        unselected,
        operations,
        open,
        ..
    } = checker;
    let ended = match read {
        Err(ReadError::Ended(cause)) => Some(cause),
        // A violation that was already found stands, whatever input would have followed.
        Err(ReadError::Memory { .. }) if !illegal.is_empty() => Some("memory"),
        read => read.map(|()| None)?,
    };
    let mut unfinished: Vec<&Operation> =
        open.values().filter(|operation| selection.contains(keys.name(operation.key.0))).collect();
    unfinished.sort_by_key(|operation| operation.line);
    for operation in unfinished {
        on_operation(operation, &keys, failed_cas);
        if ended.is_none() {
            jsonl::check_unfinished(operation, None)?;
        }
    }
    let standing = online.status();
    // If the check stopped early, the rest of the stream is unchecked.
    let verdict = standing.verdict().max(if ended.is_some() { Verdict::Unknown } else { Verdict::Ok });
    let (illegal, times) = illegal.into_iter().unzip();
    Ok((
        StreamReport { verdict, operations, standing, held_max, illegal, keys, ended },
        StreamDetails { times, first_illegal, unselected, ignored },
    ))
}

impl StreamChecker<'_> {
    fn on_chunk(&mut self, chunk: &mut Chunk, first_line: u64) -> Result<(), ReadError> {
        let client_of: Vec<ClientId> =
            (0..chunk.clients.len()).map(|at| ClientId(self.clients.number(chunk.clients.name(at as u32)))).collect();
        let key_of: Vec<KeyId> =
            (0..chunk.keys.len()).map(|at| KeyId(self.keys.number(chunk.keys.name(at as u32)))).collect();
        let empty_key = self.keys.find("").map(KeyId);
        self.ignored.append(&mut chunk.ignored);
        self.names_empty_key |= chunk.names_empty_key;
        let [mut exact_invoke, mut exact_ret] = ExactTimes::default();
        for item in chunk.items.drain(..) {
            match item {
                Item::Clock(_) => {}
                Item::Times(times) => [exact_invoke, exact_ret] = times,
                Item::Meaning(meaning) => self.on_header(meaning)?,
                Item::Complete(operation) => {
                    return Err(ReadError::at(
                        first_line + u64::from(operation.line),
                        "a stream must consist of events, with invocations and completions on separate lines",
                    ));
                }
                Item::Invoke(mut operation, _) => {
                    let line = first_line + u64::from(operation.line);
                    operation.client = client_of[operation.client.0 as usize];
                    operation.key = key_of[operation.key.0 as usize];
                    if Some(operation.key) == empty_key {
                        self.keyless_line.get_or_insert(line);
                    }
                    let time = exact_invoke.take().unwrap_or(RawTime::integer(operation.invoke));
                    self.on_invoke(operation, time, line)?;
                }
                Item::Return(mut completion, given) => {
                    let line = first_line + u64::from(completion.line);
                    completion.client = client_of[completion.client.0 as usize];
                    if given.key {
                        completion.key = key_of[completion.key.0 as usize];
                    }
                    let time = exact_ret.take().unwrap_or(RawTime::integer(completion.ret));
                    self.on_return(completion, given, time, line)?;
                }
            }
        }
        match self.keyless_line {
            Some(line) if self.keys.len() > 1 && !self.names_empty_key => Err(missing_key(line)),
            _ => Ok(()),
        }
    }

    fn is_selected(&self, operation: &Operation) -> bool {
        self.selection.is_everything() || self.selection.contains(self.keys.name(operation.key.0))
    }

    fn on_header(&mut self, meaning: Meaning) -> Result<(), ReadError> {
        if self.operations == 0 {
            let options = (self.options_for)(&meaning);
            (self.online, self.failed_cas) = (Online::new(&options), options.failed_cas);
            self.meaning = meaning;
        } else if meaning != self.meaning {
            return Err(ReadError::at(0, "a header changes \"init\" or \"failed_cas\" within the stream"));
        }
        Ok(())
    }

    fn on_invoke(&mut self, mut operation: Operation, time: RawTime, line: u64) -> Result<(), ReadError> {
        if operation.value == Value::Any || operation.expected() == &Value::Any {
            return Err(ReadError::at(line, "in a stream, an invocation must include its value"));
        }
        operation.invoke = self.tie_breaker.next(time, line)?;
        if self.is_selected(&operation) {
            self.online.on_invoke(call_id(line), &operation);
            self.operations += 1;
        } else {
            self.unselected += 1;
        }
        let client = operation.client;
        operation.line = line as OperationId;
        if self.open.insert(client, operation.unknown()).is_some() {
            let reason = format!("client {} already has an open operation", self.clients.name(client.0));
            return Err(ReadError::at(line, reason));
        }
        Ok(())
    }

    fn on_return(
        &mut self,
        mut completion: Operation,
        given: PresentFields,
        time: RawTime,
        line: u64,
    ) -> Result<(), ReadError> {
        let Some(mut operation) = self.open.remove(&completion.client) else {
            let reason = format!("client {} has no open operation", self.clients.name(completion.client.0));
            return Err(ReadError::at(line, reason));
        };
        if given.key && completion.key != operation.key {
            return Err(ReadError::at(line, "in a stream, the key of a completion must be that of its invocation"));
        }
        if completion.ret != NEVER {
            completion.ret = self.tie_breaker.next(time, line)?;
        }
        jsonl::complete_operation(&mut operation, completion, given, false)
            .map_err(|reason| ReadError::at(line, reason))?;
        if !self.is_selected(&operation) {
            return Ok(());
        }
        (self.on_operation)(&operation, &self.keys, self.failed_cas);
        if let Err(mut found) = self.online.on_return(call_id(u64::from(operation.line)), &operation)
            && self.illegal.len() < REPORTED_ILLEGAL_MAX
        {
            found.at = time.whole;
            self.illegal.push((found, time.to_string()));
            self.first_illegal.get_or_insert(operation);
        }
        Ok(())
    }
}

/// Returns the ID of the operation invoked on `line`, truncated to the width of an operation's line field.
fn call_id(line: u64) -> u64 {
    u64::from(line as OperationId)
}

/// Assigns strictly increasing times to events, so that line order breaks ties.
struct TieBreaker {
    /// The last recorded time. The next field is the time that was assigned to it.
    last_recorded: i128,
    last_assigned: Time,
}

impl TieBreaker {
    fn next(&mut self, time: RawTime, line: u64) -> Result<Time, ReadError> {
        if time.exact() < self.last_recorded {
            return Err(ReadError::at(line, "the events of a stream must be in time order"));
        }
        self.last_recorded = time.exact();
        self.last_assigned = time.whole.max(self.last_assigned + 1);
        match self.last_assigned {
            NEVER => Err(ReadError::at(line, "the event's time is too large to be adjusted")),
            assigned => Ok(assigned),
        }
    }
}
