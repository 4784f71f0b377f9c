//! Assembles parsed lines into a history: pairs invocations with completions, and uses event order to break ties
//! between equal times.

use super::{Chunk, Item, NO_CLIENT};
use crate::Value;
use crate::format::read::limits::ReadLimits;
use crate::format::read::{Order, ParsedHistory, ReadError};
use crate::history::value::FastMap;
use crate::history::{ClientId, Clock, History, KeyId, Kind, NEVER, Operation, OperationId, Outcome, TIME_MIN, Time};

/// The fields present on a completion line. The others are taken from the invocation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PresentFields {
    pub(super) key: bool,
    pub(super) value: bool,
    pub(super) expected: bool,
    pub(super) version: bool,
    pub(super) seen: bool,
    pub(super) level: bool,
    pub(super) is_final: bool,
    pub(super) error: bool,
}

/// Builds a history from the lines of successive chunks.
pub(super) struct HistoryAssembler {
    history: History,
    order: Order,
    open_operations: FastMap<ClientId, OperationId>,
    /// Events in file order: the operation, and whether the event is its return.
    events: Vec<(OperationId, bool)>,
    /// Number of lines that hold a complete operation.
    complete_lines: u64,
    anonymous_clients: u64,
    comments: u64,
    clock: Option<Clock>,
}

impl HistoryAssembler {
    pub(super) fn new(order: Order) -> Self {
        HistoryAssembler {
            history: History::new(),
            order,
            open_operations: FastMap::default(),
            events: Vec::new(),
            complete_lines: 0,
            anonymous_clients: 0,
            comments: 0,
            clock: None,
        }
    }

    pub(super) fn add_chunk(
        &mut self,
        chunk: &mut Chunk,
        first_line: u64,
        budget: &mut ReadLimits,
    ) -> Result<(), ReadError> {
        let history = &mut self.history;
        let clients: Vec<ClientId> =
            (0..chunk.clients.len()).map(|n| history.client(chunk.clients.name(n as u32))).collect();
        let keys: Vec<KeyId> = (0..chunk.keys.len()).map(|n| history.key(chunk.keys.name(n as u32))).collect();
        budget.charge_names(history, first_line + 1)?;
        self.comments += std::mem::take(&mut chunk.comments);
        history.operations_mut().reserve(chunk.items.len());
        for item in chunk.items.drain(..) {
            match item {
                Item::Clock(clock) => {
                    if self.clock.is_some_and(|before| before != clock) && !self.history.is_empty() {
                        return Err(ReadError::at(first_line + 1, "the clock unit changes within the file"));
                    }
                    self.clock = Some(clock);
                    self.history.set_clock(clock);
                }
                Item::Meaning(meaning) => self.history.set_meaning(meaning),
                Item::Complete(mut operation) => {
                    self.complete_lines += 1;
                    operation.line = operation.line.saturating_add(first_line as u32);
                    operation.key = keys[operation.key.0 as usize];
                    operation.client = if operation.client == NO_CLIENT {
                        self.anonymous_clients += 1;
                        self.history.client(&format!("line {}", operation.line))
                    } else {
                        clients[operation.client.0 as usize]
                    };
                    budget.charge_operation(&operation)?;
                    self.history.push(operation);
                }
                Item::Invoke(mut operation) => {
                    operation.line = operation.line.saturating_add(first_line as u32);
                    operation.key = keys[operation.key.0 as usize];
                    operation.client = clients[operation.client.0 as usize];
                    budget.charge_operation(&operation)?;
                    self.invoke(operation)?;
                }
                Item::Return(operation, present) => {
                    let line = u64::from(operation.line) + first_line;
                    let client = clients[operation.client.0 as usize];
                    let key = present.key.then(|| keys[operation.key.0 as usize]);
                    budget.charge(operation.heap_bytes(), line)?;
                    self.complete(client, key, operation, present, line)?;
                }
            }
        }
        if self.anonymous_clients > 0 {
            budget.charge_names(&self.history, first_line + 1)?;
        }
        Ok(())
    }

    fn invoke(&mut self, operation: Operation) -> Result<(), ReadError> {
        let (client, line) = (operation.client, u64::from(operation.line));
        let id = self.history.push(operation.unknown());
        self.events.push((id, false));
        if self.open_operations.insert(client, id).is_some() {
            let name = self.history.client_name(client);
            return Err(ReadError::at(line, format!("client {name} already has an open operation")));
        }
        Ok(())
    }

    fn complete(
        &mut self,
        client: ClientId,
        key: Option<KeyId>,
        completion: Operation,
        present: PresentFields,
        line: u64,
    ) -> Result<(), ReadError> {
        let Some(id) = self.open_operations.remove(&client) else {
            let name = self.history.client_name(client);
            return Err(ReadError::at(line, format!("client {name} has no open operation to complete")));
        };
        if let Some(key) = key {
            let open = self.history.operation(id).key;
            if self.history.key_name(open).is_empty() {
                self.history.operations_mut()[id as usize].key = key;
            } else if open != key {
                let (completion_key, invocation_key) = (self.history.key_name(key), self.history.key_name(open));
                return Err(ReadError::at(
                    line,
                    format!("the operation completes on key {completion_key} but was invoked on key {invocation_key}"),
                ));
            }
        }
        if completion.ret != NEVER {
            self.events.push((id, true));
        }
        let ordered = self.order == Order::Events && self.complete_lines == 0;
        let open = &mut self.history.operations_mut()[id as usize];
        complete_operation(open, completion, present, ordered).map_err(|reason| ReadError::at(line, reason))
    }

    pub(super) fn finish(mut self, budget: &mut ReadLimits) -> Result<ParsedHistory, ReadError> {
        let mut unfinished: Vec<OperationId> = self.open_operations.values().copied().collect();
        unfinished.sort_unstable();
        for id in unfinished {
            let open = &mut self.history.operations_mut()[id as usize];
            let line = u64::from(open.line);
            resolve_missing_values(open).map_err(|reason| ReadError::at(line, reason))?;
        }
        budget.charge(self.events.len() * size_of::<(OperationId, bool)>(), 0)?;
        let mut notes = Vec::new();
        if self.anonymous_clients > 0 {
            notes.push(format!(
                "{} operations have no client: each is treated as a separate client",
                self.anonymous_clients
            ));
        }
        if self.comments > 0 {
            notes.push(format!("{} comment or padding lines skipped", self.comments));
        }
        if self.order == Order::Events {
            enforce_event_order(&mut self.history, &self.events, self.complete_lines, &mut notes)?;
        }
        Ok(ParsedHistory { history: self.history, notes })
    }
}

/// Adjusts event times, if necessary, so that they strictly increase in file order.
fn enforce_event_order(
    history: &mut History,
    events: &[(OperationId, bool)],
    complete_lines: u64,
    notes: &mut Vec<String>,
) -> Result<(), ReadError> {
    let time = |history: &History, (id, is_return): (OperationId, bool)| {
        let operation = history.operation(id);
        if is_return { operation.ret } else { operation.invoke }
    };
    // An operation with an unknown outcome no longer has a return time.
    let timed = |event: &(OperationId, bool)| time(history, *event) != NEVER;
    let timed: Vec<(OperationId, bool)> = events.iter().copied().filter(timed).collect();
    let times = || timed.iter().map(|event| time(history, *event));
    if times().zip(times().skip(1)).all(|(one, next)| one < next) {
        return Ok(());
    }
    if complete_lines > 0 {
        notes.push(
            "the file mixes one-line and two-line operations: events with equal times are treated as concurrent"
                .to_string(),
        );
        return match timed.iter().find(|(id, is_return)| {
            *is_return && {
                let operation = history.operation(*id);
                operation.ret < operation.invoke
            }
        }) {
            Some((id, _)) => {
                Err(ReadError::at(u64::from(history.operation(*id).line), "an operation returns before it was invoked"))
            }
            None => Ok(()),
        };
    }
    let (mut latest, mut out_of_order, mut max_regression, mut line) = (TIME_MIN, 0u64, 0, 0);
    for event in &timed {
        let time = time(history, *event);
        if time < latest {
            out_of_order += 1;
            let regression = latest.saturating_sub(time);
            if regression > max_regression {
                (max_regression, line) = (regression, history.operation(event.0).line);
            }
        }
        latest = latest.max(time);
    }
    if out_of_order > 0 {
        notes.push(format!(
            "{out_of_order} event times are out of order, by at most {} (operation on line {line}); using the event order \
             (pass --order times to use the times)",
            history.clock().show(max_regression)
        ));
    }
    // Switch to nanoseconds to fit events between two clock ticks, so that displayed times stay accurate.
    let to_ns = history.clock().tick_ns();
    let fits = |time: Time| time.checked_mul(to_ns).is_some_and(|time| (TIME_MIN..NEVER).contains(&time));
    let factor = if history.clock() != Clock::Ticks && times().all(fits) { to_ns } else { 1 };
    let mut last = TIME_MIN;
    let mut adjusted_times = Vec::with_capacity(timed.len());
    for event in &timed {
        let next = (time(history, *event) * factor).max(last + 1);
        if next >= NEVER - 1 {
            return Err(ReadError::at(
                u64::from(history.operation(event.0).line),
                "the time of this event is too large to order it",
            ));
        }
        last = next;
        adjusted_times.push(next);
    }
    if factor > 1 {
        history.set_clock(Clock::Ns);
    }
    for ((id, is_return), time) in timed.into_iter().zip(adjusted_times) {
        let operation = &mut history.operations_mut()[id as usize];
        if is_return {
            operation.ret = time;
        } else {
            operation.invoke = time;
        }
    }
    Ok(())
}

/// Completes an open operation from its completion line. If line order is authoritative (`ordered`), the return time
/// may be earlier than the invocation time.
pub(crate) fn complete_operation(
    open: &mut Operation,
    completion: Operation,
    present: PresentFields,
    ordered: bool,
) -> Result<(), String> {
    if completion.ret < open.invoke && !ordered {
        return Err(format!(
            "the operation returns at time {} but was invoked at time {}",
            completion.ret, open.invoke
        ));
    }
    open.outcome = completion.outcome;
    open.ret = if completion.outcome == Outcome::Unknown { NEVER } else { completion.ret };
    if present.level {
        open.level = completion.level;
    }
    if present.version {
        open.set_version(completion.version().cloned());
    }
    open.is_final |= present.is_final && completion.is_final;
    if present.error {
        open.set_error(completion.error());
    }
    if present.seen {
        open.set_seen(completion.seen().cloned());
    }
    if present.expected && open.expected() == &Value::Any {
        open.set_expected(completion.expected().clone());
    }
    // A read gets its value at completion. A write gives it at invocation, or leaves it to the completion.
    if present.value && (open.kind.value_comes_from_result() || open.value == Value::Any) {
        open.value = completion.value;
    } else if open.kind == Kind::Read && completion.outcome == Outcome::Ok && !present.value {
        return Err("the read completed ok without a value".to_string());
    }
    resolve_missing_values(open)
}

/// Resolves values that neither the invocation nor the completion supplied. Fails if the verdict could depend on one.
fn resolve_missing_values(operation: &mut Operation) -> Result<(), String> {
    let no_value = !operation.kind.needs_no_value() && operation.value == Value::Any;
    let no_expected = operation.kind == Kind::Cas && operation.expected() == &Value::Any;
    match operation.outcome {
        Outcome::Fail if no_expected => operation.set_error(Some("the old value is not known")),
        Outcome::Ok | Outcome::Unknown if no_value => return Err("the written value is missing".to_string()),
        Outcome::Ok if no_expected => return Err("\"from\" (the expected value) of the cas is missing".to_string()),
        // Whatever the expected value was, the operation either wrote this value or had no effect.
        Outcome::Unknown if no_expected => {
            operation.kind = Kind::Write;
            operation.set_expected(Value::Absent);
        }
        _ => {}
    }
    Ok(())
}
