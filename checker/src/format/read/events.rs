//! Events of clients, whatever form they came in: put in order, told apart by key, joined to operations.
//!
//! The order of the events is the record: the order of their numbers (`:index`) where each has one of its own, else that
//! of the file. Times are made to follow it, so that events of one tick stay apart; where times say otherwise, that is
//! told. Only a file merged from several recorders is judged by times alone ([`Order::Times`]).

use std::borrow::Cow;

use super::completion::{Told, complete};
use super::limits::Room;
use super::{Keys, NilReads, Order, ReadError, ReadOptions};
use crate::Value;
use crate::history::value::FastMap;
use crate::history::{Clock, History, Kind, Meaning, NEVER, Names, Operation, OperationId, Outcome, TIME_MIN, Time};

/// What an event says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Invoke,
    Ended(Outcome),
}

impl Phase {
    /// Jepsen's four types.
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
    /// Absent where nothing is told.
    pub(crate) value: Value,
    pub(crate) time: Option<Time>,
    /// Its number in the record.
    pub(crate) index: Option<i64>,
    pub(crate) more: Option<Box<More<'a>>>,
}

/// What few events tell.
#[derive(Debug, Default)]
pub(crate) struct More<'a> {
    /// The key, where it stands beside the value.
    pub(crate) key: Option<Cow<'a, str>>,
    /// The client, where it goes on as another process.
    pub(crate) client: Option<Cow<'a, str>>,
    /// The record's word for what went wrong.
    pub(crate) error: Option<String>,
    pub(crate) version: Option<Value>,
    pub(crate) seen: Option<Value>,
    pub(crate) level: crate::Level,
}

impl Event<'_> {
    /// What it takes in memory, about.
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

/// What the events were found to be.
pub(crate) struct Joined {
    pub(crate) history: History,
    /// What a reader of the report should know of how they were read.
    pub(crate) notes: Vec<String>,
    /// How reads that ended with nil were taken.
    pub(crate) nil: NilReads,
}

/// What the form of the events says.
pub(crate) struct Form {
    pub(crate) nil: NilReads,
    pub(crate) meaning: Meaning,
    pub(crate) passed_over: u64,
    pub(crate) order: Order,
}

/// Joins events to operations.
pub(crate) fn join(
    mut events: Vec<Event<'_>>,
    form: Form,
    options: &ReadOptions,
    room: &mut Room,
) -> Result<Joined, ReadError> {
    let mut notes = Vec::new();
    let nil = options.nil.unwrap_or(form.nil);
    if form.passed_over > 0 {
        notes.push(format!("{} events of :nemesis passed over", form.passed_over));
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

/// The order of the record.
fn put_in_order(events: &mut [Event<'_>], order: Order, notes: &mut Vec<String>) -> Result<(), ReadError> {
    if order == Order::Times {
        if let Some(event) = events.iter().find(|event| event.time.is_none()) {
            return Err(ReadError::at(event.line, "the event has no time, and times are to be the order"));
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
        notes.push("some :index is there twice, so the order of the events is that of the file".to_string());
    } else {
        events.sort_by_key(|event| event.index);
        notes.push("the events were put in the order of :index".to_string());
    }
    Ok(())
}

/// The time of each event: later for each than for the one before, unless times are the order.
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
            notes.push(format!("the event on line {} has no time that can be used: positions count", without.line));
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
            "{back} times go back against the order of the events, by at most {} (line {line}); the order of the events counts (--order times: the times)",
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

/// Does every invocation hold a key and a value? Never guessed from some: one that does not means that there is one key.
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
        // Whoever says so may leave open what a read or a swap holds.
        Keys::Tuples => match invocations.find(|event| two(&event.value).is_none()) {
            None => Ok(true),
            Some(event) => Err(ReadError::at(event.line, "the value is no [k v] tuple, as --keys tuples wants it")),
        },
    }
}

/// Joins invocations with their completions.
struct Pairing<'r> {
    room: &'r mut Room,
    history: History,
    /// Which processes have a call open, which is not to say clients.
    open: FastMap<u32, OperationId>,
    processes: Names,
    nil: NilReads,
    tuples: bool,
    told: Told,
    /// Which key has a name: `1` and `"1"` look alike.
    keys: FastMap<String, Value>,
}

impl Pairing<'_> {
    /// The name of a key, another one for every key.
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
            return Err(ReadError::at(event.line, format!("process {} already has an operation open", event.client)));
        }
        Ok(())
    }

    fn end(&mut self, event: Event<'_>, outcome: Outcome, time: Time) -> Result<(), ReadError> {
        let wrong = |reason: String| ReadError::at(event.line, reason);
        let open = self.processes.find(&event.client).and_then(|process| self.open.remove(&process));
        let Some(id) = open else {
            return Err(wrong(format!("process {} has no operation open", event.client)));
        };
        let more = event.more.unwrap_or_default();
        let (kind, key) = (self.history.operation(id).kind, self.history.operation(id).key);
        if kind != event.kind {
            let (began, ended) = (kind.name(), event.kind.name());
            return Err(wrong(format!("a {ended} ends what began as a {began}")));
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
                return Err(wrong(format!("the completion names key {named}, but its invocation key {known}")));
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

    /// The value of a completion whose invocation named a key. One that lost its key has its invocation's.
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
        Err(format!("the completion names key {named}, but its invocation key {known}"))
    }
}

/// Says which clients have names: Jepsen would leave them out.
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
            "{} processes have names and are judged as clients ({shown}{more}); Jepsen's checkers leave such out",
            named.len()
        ));
    }
}
