//! Assembles parsed lines into a history: pairs invocations with completions.

use super::times::{enforce_event_order, scale_times};
use super::{Chunk, ExactTimes, Item, NO_CLIENT};
use crate::Value;
use crate::format::read::limits::ReadLimits;
use crate::format::read::lookalike::UnknownFields;
use crate::format::read::micro_operations::{is_transaction, rename_transactions};
use crate::format::read::missing_keys::{EmptyKey, check_keys};
use crate::format::read::result_fields::{check_expected, reconcile};
use crate::format::read::unknown_fields::IgnoredFields;
use crate::format::read::{Order, ParsedHistory, ReadError, no_effect, reply};
use crate::history::log_messages::reported_messages;
use crate::history::value::FastMap;
use crate::history::{
    ClientId, Clock, History, KeyId, Kind, MicroOpKind, NEVER, Operation, OperationId, Outcome, parse_micro_op,
};

/// The fields present on a completion line. The others are taken from the invocation.
#[derive(Debug, Default)]
pub(crate) struct PresentFields {
    pub(super) kind: bool,
    pub(super) is_delete: bool,
    pub(crate) key: bool,
    pub(super) value: bool,
    /// Whether the value is missing, and an unknown field resembles it.
    pub(super) misnamed_value: bool,
    pub(super) expected: bool,
    pub(super) version: bool,
    pub(super) seen: bool,
    pub(super) level: bool,
    pub(super) is_final: bool,
    pub(super) error: bool,
    pub(super) unknown: Option<Box<UnknownFields>>,
}

impl PresentFields {
    /// Fails if the operation's result seems to be in a misnamed field.
    pub(super) fn check_result(&self, kind: Kind, outcome: Outcome) -> Result<(), &'static str> {
        if self.misnamed_value && outcome == Outcome::Ok && kind.value_comes_from_result() {
            return Err("the result has no value, but an unknown field resembles one; name it \"v\"");
        }
        Ok(())
    }

    /// Fails if an unknown field holds a result of the completed operation.
    pub(super) fn check_unknown_fields(&self, operation: &Operation) -> Result<(), String> {
        let Some(unknown) = &self.unknown else { return Ok(()) };
        unknown.claims.check(operation.kind, operation.outcome, operation.value.is_absent())
    }
}

/// Builds a history from the lines of successive chunks.
pub(super) struct HistoryAssembler {
    history: History,
    order: Option<Order>,
    open_operations: FastMap<ClientId, OperationId>,
    /// The first unknown field of each client's latest invocation that had one, with the operation.
    unknown_fields: FastMap<ClientId, (OperationId, Box<str>)>,
    /// Events in file order: the operation, and whether the event is its return.
    events: Vec<(OperationId, bool)>,
    /// The exact times of each operation, up to the last one whose times are not plain integers.
    exact_times: Vec<ExactTimes>,
    /// Number of lines that hold a complete operation.
    complete_lines: u64,
    anonymous_clients: u64,
    comments: u64,
    ignored: IgnoredFields,
    empty_key: EmptyKey,
    clock: Option<Clock>,
}

impl HistoryAssembler {
    pub(super) fn new(order: Option<Order>) -> Self {
        HistoryAssembler {
            history: History::new(),
            order,
            open_operations: FastMap::default(),
            unknown_fields: FastMap::default(),
            events: Vec::new(),
            exact_times: Vec::new(),
            complete_lines: 0,
            anonymous_clients: 0,
            comments: 0,
            ignored: IgnoredFields::default(),
            empty_key: EmptyKey::Missing,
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
        if chunk.names_empty_key {
            self.empty_key = EmptyKey::Named;
        }
        self.comments += std::mem::take(&mut chunk.comments);
        self.ignored.append(&mut chunk.ignored);
        history.operations_mut().reserve(chunk.items.len());
        let mut exact = None;
        for item in chunk.items.drain(..) {
            let id = match item {
                Item::Times(times) => {
                    exact = Some(times);
                    continue;
                }
                Item::Clock(clock) => {
                    if self.clock.is_some_and(|before| before != clock) && !self.history.is_empty() {
                        return Err(ReadError::at(first_line + 1, "the clock unit changes within the file"));
                    }
                    self.clock = Some(clock);
                    continue;
                }
                Item::Meaning(meaning) => {
                    self.history.set_meaning(meaning);
                    continue;
                }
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
                    self.history.push(operation)
                }
                Item::Invoke(mut operation, unknown_field) => {
                    operation.line = operation.line.saturating_add(first_line as u32);
                    operation.key = keys[operation.key.0 as usize];
                    operation.client = clients[operation.client.0 as usize];
                    budget.charge_operation(&operation)?;
                    let client = operation.client;
                    let id = self.invoke(operation)?;
                    self.unknown_fields.extend(unknown_field.map(|name| (client, (id, name))));
                    id
                }
                Item::Return(operation, present) => {
                    let line = u64::from(operation.line) + first_line;
                    let client = clients[operation.client.0 as usize];
                    let key = present.key.then(|| keys[operation.key.0 as usize]);
                    budget.charge(operation.heap_bytes(), line)?;
                    self.complete(client, key, operation, present, line)?
                }
            };
            if let Some(times) = exact.take() {
                self.keep_exact_times(id, times, budget)?;
            }
        }
        if self.anonymous_clients > 0 {
            budget.charge_names(&self.history, first_line + 1)?;
        }
        Ok(())
    }

    fn keep_exact_times(
        &mut self,
        id: OperationId,
        [invoke, ret]: ExactTimes,
        budget: &mut ReadLimits,
    ) -> Result<(), ReadError> {
        let added = self.history.len() - self.exact_times.len();
        budget.charge(added * size_of::<ExactTimes>(), u64::from(self.history.operation(id).line))?;
        self.exact_times.resize(self.history.len(), ExactTimes::default());
        let kept = &mut self.exact_times[id as usize];
        *kept = [invoke.or(kept[0]), ret];
        Ok(())
    }

    fn invoke(&mut self, operation: Operation) -> Result<OperationId, ReadError> {
        let (client, line) = (operation.client, u64::from(operation.line));
        let id = self.history.push(operation.unknown());
        self.events.push((id, false));
        if self.open_operations.insert(client, id).is_some() {
            let name = self.history.client_name(client);
            return Err(ReadError::at(line, format!("client {name} already has an open operation")));
        }
        Ok(id)
    }

    fn complete(
        &mut self,
        client: ClientId,
        key: Option<KeyId>,
        completion: Operation,
        present: PresentFields,
        line: u64,
    ) -> Result<OperationId, ReadError> {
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
        let ordered = self.order != Some(Order::Times) && self.complete_lines == 0;
        let open = &mut self.history.operations_mut()[id as usize];
        complete_operation(open, completion, present, ordered).map_err(|reason| ReadError::at(line, reason))?;
        Ok(id)
    }

    pub(super) fn finish(mut self, budget: &mut ReadLimits) -> Result<ParsedHistory, ReadError> {
        let mut unfinished: Vec<OperationId> = self.open_operations.values().copied().collect();
        unfinished.sort_unstable();
        for id in unfinished {
            let open = &mut self.history.operations_mut()[id as usize];
            let line = u64::from(open.line);
            let unknown_field = self.unknown_fields.get(&open.client).filter(|(of, _)| *of == id);
            check_unfinished(open, unknown_field.map(|(_, name)| &**name))?;
            resolve_missing_values(open).map_err(|reason| ReadError::at(line, reason))?;
        }
        budget.charge(self.events.len() * size_of::<(OperationId, bool)>(), 0)?;
        rename_transactions(&mut self.history);
        let mut notes = Vec::from_iter(check_keys(&self.history, self.empty_key)?);
        if self.anonymous_clients > 0 {
            notes.push(format!(
                "{} operations have no client: each is treated as a separate client",
                self.anonymous_clients
            ));
        }
        notes.extend(self.ignored.note());
        if self.comments > 0 {
            notes.push(format!("{} comment or padding lines skipped", self.comments));
        }
        if self.order.is_some() && self.complete_lines > 0 {
            notes.push(no_effect("--order", "one-line operations are always ordered by time"));
        }
        let is_ordered = self.order != Some(Order::Times) && self.complete_lines == 0;
        let mut scale = scale_times(&mut self.history, &self.exact_times, self.clock, is_ordered)?;
        if self.order != Some(Order::Times) {
            enforce_event_order(&mut self.history, &mut scale, &self.events, self.complete_lines, &mut notes)?;
        }
        budget.charge(size_of_val(&scale.notation.moved[..]), 0)?;
        self.history.set_notation(scale.clock, scale.notation);
        Ok(ParsedHistory { history: self.history, notes, unknown_fields: self.ignored.names().to_vec() })
    }
}

/// Fails if an operation that never completed has a result. Its return time is then missing or misnamed, and ignoring
/// the result could hide a violation.
pub(crate) fn check_unfinished(open: &Operation, unknown_field: Option<&str>) -> Result<(), ReadError> {
    let reads_value =
        |step: &Value| matches!(parse_micro_op(step), Some((MicroOpKind::Read, _, read)) if !read.is_absent());
    let has_result = match open.kind {
        Kind::Txn | Kind::Read if is_transaction(&open.value) => {
            open.value.items().unwrap_or_default().iter().any(reads_value)
        }
        Kind::Read | Kind::Dequeue | Kind::Drain | Kind::Generate => !open.value.is_absent(),
        Kind::Poll => reported_messages(Kind::Poll, &open.value, None).is_some_and(|messages| !messages.is_empty()),
        _ => false,
    };
    if !has_result {
        return Ok(());
    }
    let unknown = unknown_field.map_or_default(|name| format!(", and the field \"{name}\" is unknown"));
    let reason = format!("the {} has a result but no \"ret\" (return time){unknown}", open.kind.name());
    Err(ReadError::at(u64::from(open.line), reason))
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
    present.check_result(open.kind, completion.outcome)?;
    if present.kind {
        reply::check_kind(open, completion.kind, present.is_delete)?;
    }
    reply::check_level(open.level, completion.level)?;
    check_expected(open.kind, completion.expected())?;
    let matches_invocation = reply::check_value(open, &completion.value);
    let keeps_value = matches_invocation.is_err();
    if completion.outcome == Outcome::Ok {
        matches_invocation?;
        if present.expected {
            reply::check_argument("expected value", open.expected(), completion.expected())?;
        }
    }
    open.mark_seek(completion.seek().cloned());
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
    let is_open = |value: &Value| *value == Value::Any || value.is_absent() && completion.outcome == Outcome::Ok;
    if present.expected && is_open(open.expected()) {
        open.set_expected(completion.expected().clone());
    }
    // A read gets its value at completion. A write gives it at invocation, or leaves it to the completion.
    // A write of null is a delete, whose completion may have the old value or a count.
    let is_delete = open.kind == Kind::Write && open.value.is_absent();
    let takes_value = open.kind.value_comes_from_result() || is_open(&open.value) && !is_delete;
    if present.value && !keeps_value && takes_value {
        open.value = completion.value;
    } else if open.kind == Kind::Read && completion.outcome == Outcome::Ok && !present.value {
        return Err("the read completed ok without a value".to_string());
    }
    resolve_missing_values(open)?;
    reconcile(open)?;
    present.check_unknown_fields(open)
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
