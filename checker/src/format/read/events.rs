//! Builds a history from client events of any format: orders them, assigns their keys, and pairs invocations with
//! completions.
//!
//! The event order is authoritative. It is the order of `:index` if every event has a distinct one, and otherwise the
//! file order. Times are adjusted to follow it, so that events in the same tick stay distinct; if the recorded times
//! contradict it, a note says so. Only a file merged from multiple recorders is ordered by time alone
//! ([`Order::Times`]).

use std::borrow::Cow;

use super::completion::{Told, complete};
use super::limits::Room;
use super::{Keys, NilReads, Order, ReadError, ReadOptions};
use crate::Value;
use crate::history::value::FastMap;
use crate::history::{Clock, History, Kind, Meaning, NEVER, Names, Operation, OperationId, Outcome, TIME_MIN, Time};

/// The type of an event: an invocation, or a completion with its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Invoke,
    Ended(Outcome),
}

impl Phase {
    /// Parses one of Jepsen's four event types.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "invoke" => Phase::Invoke,
            "ok" => Phase::Ended(Outcome::Ok),
            "fail" => Phase::Ended(Outcome::Fail),
            "info" => Phase::Ended(Outcome::Unknown),
            _ => return None,
        })
    }
}

/// One event of one client.
#[derive(Debug)]
pub(crate) struct Event<'a> {
    pub(crate) line: u64,
    pub(crate) client: Cow<'a, str>,
    pub(crate) phase: Phase,
    pub(crate) kind: Kind,
    pub(crate) is_final: bool,
    /// The value, or `Value::Absent` if the event has none.
    pub(crate) value: Value,
    pub(crate) time: Option<Time>,
    /// The event's `:index`.
    pub(crate) index: Option<i64>,
    pub(crate) more: Option<Box<More<'a>>>,
}

/// Rarely used fields of an event.
#[derive(Debug, Default)]
pub(crate) struct More<'a> {
    /// The key, if it is a separate field.
    pub(crate) key: Option<Cow<'a, str>>,
    /// The client, if it continues as another process.
    pub(crate) client: Option<Cow<'a, str>>,
    /// The error, as the input names it.
    pub(crate) error: Option<String>,
    pub(crate) version: Option<Value>,
    pub(crate) seen: Option<Value>,
    pub(crate) level: crate::Level,
}

impl Event<'_> {
    /// Returns the approximate memory use of the event in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let more = |more: &More<'_>| {
            let error = more.error.as_ref().map_or(0, String::len);
            size_of::<More<'_>>()
                + error
                + more.version.iter().chain(&more.seen).map(Value::bytes_behind).sum::<usize>()
        };
        size_of::<Event<'_>>() + self.value.bytes_behind() + self.more.as_deref().map_or(0, more)
    }
}

/// The history built from the events.
pub(crate) struct Joined {
    pub(crate) history: History,
    /// Notes for the report on how the events were interpreted.
    pub(crate) notes: Vec<String>,
    /// How nil reads were interpreted.
    pub(crate) nil: NilReads,
}

/// The defaults that the input format implies, and the number of nemesis events that its parser skipped.
pub(crate) struct Form {
    pub(crate) nil: NilReads,
    pub(crate) meaning: Meaning,
    pub(crate) passed_over: u64,
    pub(crate) order: Order,
}

/// Pairs invocations with completions and builds the history.
pub(crate) fn join(
    mut events: Vec<Event<'_>>,
    form: Form,
    options: &ReadOptions,
    room: &mut Room,
) -> Result<Joined, ReadError> {
    let mut notes = Vec::new();
    let nil = options.nil.unwrap_or(form.nil);
    if form.passed_over > 0 {
        notes.push(format!("skipped {} :nemesis events", form.passed_over));
    }
    let order = options.order.unwrap_or(form.order);
    let has_keys = events.iter().any(|event| event.more.as_ref().is_some_and(|more| more.key.is_some()));
    put_in_order(&mut events, order, &mut notes)?;
    let (clock, times) = times(&events, order, &mut notes)?;
    room.take(events.len() * size_of::<Time>(), 0)?;
    let tuples = !has_keys && are_tuples(&events, options.keys)?;
    if tuples {
        notes.push("keys from [k v] tuples".to_string());
    }
    let mut pairing = Pairing {
        room,
        history: History::new(),
        open: FastMap::default(),
        processes: Names::default(),
        nil,
        tuples,
        told: Told::default(),
        keys: FastMap::default(),
    };
    pairing.history.set_clock(clock);
    pairing.history.set_meaning(form.meaning);
    for (event, time) in events.into_iter().zip(times) {
        match event.phase {
            Phase::Invoke => pairing.invoke(event, time)?,
            Phase::Ended(outcome) => pairing.end(event, outcome, time)?,
        }
    }
    let Pairing { mut history, told, .. } = pairing;
    told.settle(&mut history, &mut notes)?;
    names_said(&history, &mut notes);
    Ok(Joined { history, notes, nil })
}

/// Sorts the events into their authoritative order.
fn put_in_order(events: &mut [Event<'_>], order: Order, notes: &mut Vec<String>) -> Result<(), ReadError> {
    if order == Order::Times {
        if let Some(event) = events.iter().find(|event| event.time.is_none()) {
            return Err(ReadError::at(event.line, "the event has no time, but events are ordered by time"));
        }
        events.sort_by_key(|event| event.time);
        return Ok(());
    }
    if !events.iter().all(|event| event.index.is_some()) || events.is_sorted_by_key(|event| event.index) {
        return Ok(());
    }
    let mut indices: Vec<Option<i64>> = events.iter().map(|event| event.index).collect();
    indices.sort_unstable();
    if indices.windows(2).any(|pair| pair[0] == pair[1]) {
        notes.push("some :index values are duplicated, so the events are taken in file order".to_string());
    } else {
        events.sort_by_key(|event| event.index);
        notes.push("the events were sorted by :index".to_string());
    }
    Ok(())
}

/// Assigns a time to each event. The times are strictly increasing, unless the events are ordered by time.
fn times(events: &[Event<'_>], order: Order, notes: &mut Vec<String>) -> Result<(Clock, Vec<Time>), ReadError> {
    let usable = |event: &Event<'_>| event.time.filter(|time| (TIME_MIN..NEVER).contains(time));
    let given: Vec<Time> = events.iter().filter_map(usable).collect();
    if order == Order::Times {
        return match events.iter().find(|event| usable(event).is_none()) {
            Some(event) => Err(ReadError::at(event.line, "the time is out of range")),
            None => Ok((Clock::Ns, given)),
        };
    }
    let positions = || (Clock::Ticks, (0..events.len() as Time).collect());
    if given.len() < events.len() {
        if let Some(without) = events.iter().find(|event| usable(event).is_none()).filter(|_| !given.is_empty()) {
            notes.push(format!(
                "the event on line {} has no usable time, so event positions are used as times",
                without.line
            ));
        }
        return Ok(positions());
    }
    if given.len() > 1 && given.iter().all(|time| *time == given[0]) {
        return Ok(positions());
    }
    let (mut latest, mut back, mut by_most) = (TIME_MIN, 0u64, None);
    for (event, time) in events.iter().zip(&given) {
        if *time < latest {
            back += 1;
            let by = latest.saturating_sub(*time);
            by_most = by_most.max(Some((by, std::cmp::Reverse(event.line))));
        }
        latest = latest.max(*time);
    }
    if let Some((by, std::cmp::Reverse(line))) = by_most {
        notes.push(format!(
            "{back} event times contradict the event order, by at most {} (line {line}); the event order is used \
             (pass --order times to use the times)",
            Clock::Ns.show(by)
        ));
    }
    let mut last: Option<Time> = None;
    let apart = given.into_iter().map(|time| {
        let next = last.map_or(Some(time), |last| last.checked_add(1).map(|next| next.max(time)))?;
        last = Some(next);
        (next < NEVER).then_some(next)
    });
    Ok(match apart.collect::<Option<Vec<Time>>>() {
        Some(apart) => (Clock::Ns, apart),
        None => positions(),
    })
}

fn two(value: &Value) -> Option<(&Value, &Value)> {
    match value {
        Value::List(both) if both.len() == 2 => Some((&both[0], &both[1])),
        _ => None,
    }
}

/// Returns whether the values are `[k v]` tuples. Auto-detection requires every invocation to be one; otherwise there
/// is a single key.
fn are_tuples(events: &[Event<'_>], keys: Keys) -> Result<bool, ReadError> {
    let is_tuple = |event: &Event<'_>| match (event.kind, two(&event.value)) {
        (Kind::Txn, _) | (_, None) => false,
        (Kind::Cas, Some((_, value))) => two(value).is_some(),
        (Kind::Read | Kind::Dequeue | Kind::Drain | Kind::Generate, Some((_, value))) => value.is_absent(),
        (_, Some(_)) => true,
    };
    let mut invocations = events.iter().filter(|event| event.phase == Phase::Invoke).peekable();
    match keys {
        Keys::One => Ok(false),
        Keys::Auto => Ok(invocations.peek().is_some() && invocations.all(is_tuple)),
        // If tuples were requested explicitly, a read or swap may have any inner value.
        Keys::Tuples => match invocations.find(|event| two(&event.value).is_none()) {
            None => Ok(true),
            Some(event) => {
                Err(ReadError::at(event.line, "the value is not a [k v] tuple, which --keys tuples requires"))
            }
        },
    }
}

/// The state of pairing invocations with their completions.
struct Pairing<'r> {
    room: &'r mut Room,
    history: History,
    /// The open operation of each process. One client may span multiple processes.
    open: FastMap<u32, OperationId>,
    processes: Names,
    nil: NilReads,
    tuples: bool,
    told: Told,
    /// The key value behind each name, to distinguish keys such as `1` and `"1"` that print alike.
    keys: FastMap<String, Value>,
}

impl Pairing<'_> {
    /// Returns a name for `key` that differs from the names of all other keys.
    fn key_name(&mut self, key: &Value) -> String {
        let mut name = match key {
            Value::Absent => "nil".to_string(),
            key => match key.as_bytes().map(std::str::from_utf8) {
                Some(Ok(text)) => text.to_string(),
                _ => super::whole_name(key),
            },
        };
        if self.keys.get(&name).is_some_and(|known| known != key) {
            name = format!("{name:?}");
        }
        if !self.keys.contains_key(&name) {
            self.keys.insert(name.clone(), key.clone());
        }
        name
    }

    fn invoke(&mut self, event: Event<'_>, time: Time) -> Result<(), ReadError> {
        let mut more = event.more.unwrap_or_default();
        let client = self.history.client(more.client.as_deref().unwrap_or(&event.client));
        let process = self.processes.number(&event.client);
        let (key, value) = match two(&event.value) {
            Some((key, value)) if self.tuples => {
                let name = self.key_name(key);
                (self.history.key(&name), value.clone())
            }
            _ => (self.history.key(more.key.as_deref().unwrap_or_default()), event.value),
        };
        let mut operation = Operation::new(client, key, event.kind, Value::Absent, time, NEVER).unknown();
        operation.line = event.line as u32;
        operation.is_final = event.is_final;
        operation.level = more.level;
        operation.set_version(more.version.take());
        let id = self.history.len() as OperationId;
        let has_key = self.tuples || more.key.is_some();
        self.told.invoke(id, &mut operation, value, has_key);
        self.room.take_operation(&operation)?;
        self.room.take_names(&self.history, event.line)?;
        self.history.push(operation);
        if self.open.insert(process, id).is_some() {
            return Err(ReadError::at(event.line, format!("process {} already has an open operation", event.client)));
        }
        Ok(())
    }

    fn end(&mut self, event: Event<'_>, outcome: Outcome, time: Time) -> Result<(), ReadError> {
        let wrong = |reason: String| ReadError::at(event.line, reason);
        let open = self.processes.find(&event.client).and_then(|process| self.open.remove(&process));
        let Some(id) = open else {
            return Err(wrong(format!("process {} has no open operation", event.client)));
        };
        let more = event.more.unwrap_or_default();
        let (kind, key) = (self.history.operation(id).kind, self.history.operation(id).key);
        if kind != event.kind {
            let (began, ended) = (kind.name(), event.kind.name());
            return Err(wrong(format!("the completion is a {ended}, but its invocation is a {began}")));
        }
        let mut value = event.value;
        if self.tuples {
            value = self.untupled(key, value, outcome, id).map_err(wrong)?;
        } else if let Some(named) = &more.key {
            let known = self.history.key_name(key);
            if known.is_empty() && !self.told.has_key(id) {
                let key = self.history.key(named);
                self.history.operations_mut()[id as usize].key = key;
            } else if known != named {
                return Err(wrong(format!("the completion has key {named}, but its invocation has key {known}")));
            }
        }
        self.room.take(value.bytes_behind() + more.error.as_ref().map_or(0, String::len), event.line)?;
        let operation = &mut self.history.operations_mut()[id as usize];
        operation.outcome = outcome;
        if outcome != Outcome::Unknown {
            operation.ret = time;
        }
        operation.is_final |= event.is_final;
        if more.error.is_some() {
            operation.set_error(more.error.as_deref());
        }
        if more.version.is_some() {
            operation.set_version(more.version);
        }
        if more.seen.is_some() {
            operation.set_seen(more.seen);
        }
        if more.level != crate::Level::Unspecified {
            operation.level = more.level;
        }
        complete(operation, id, value, self.nil, &mut self.told, event.line)
    }

    /// Removes the key from the value of a completion whose invocation was a tuple. A completion without a key uses its
    /// invocation's.
    fn untupled(
        &mut self,
        key: crate::KeyId,
        value: Value,
        outcome: Outcome,
        id: OperationId,
    ) -> Result<Value, String> {
        let Some((named, inner)) = two(&value) else { return Ok(value) };
        let known = self.history.key_name(key).to_string();
        if self.key_name(named) == known {
            return Ok(inner.clone());
        }
        let lost_its_key = self.told.is_what_was_invoked(self.history.operation(id), &value);
        if lost_its_key || outcome != Outcome::Ok {
            return Ok(value);
        }
        Err(format!("the completion has key {named}, but its invocation has key {known}"))
    }
}

/// Adds a note listing the processes with non-numeric names, which Jepsen's checkers would ignore.
fn names_said(history: &History, notes: &mut Vec<String>) {
    const NAMED_MAX: usize = 3;
    let is_named = |name: &&str| name.parse::<i64>().is_err();
    let clients = history.clients();
    let all = (0..clients.len() as u32).map(|number| clients.name(number));
    let named: Vec<&str> = all.filter(is_named).collect();
    if !named.is_empty() {
        let shown = named[..named.len().min(NAMED_MAX)].join(", ");
        let more = if named.len() > NAMED_MAX { ", …" } else { "" };
        notes.push(format!(
            "{} processes have names instead of numbers and are checked as clients ({shown}{more}); Jepsen's \
             checkers ignore such processes",
            named.len()
        ));
    }
}
