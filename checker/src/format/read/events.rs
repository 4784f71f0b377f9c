//! Builds a history from client events of any format: orders them, assigns their keys, and pairs invocations with
//! completions.
//!
//! The event order is authoritative. It is the order of `:index` if every event has a distinct one, and otherwise the
//! file order. Times are adjusted to follow it, so that events in the same tick stay distinct; if the recorded times
//! contradict it, a note says so. Only a file merged from multiple recorders is ordered by time alone
//! ([`Order::Times`]).

use super::clock_time::RawTime;
use super::completion::{ValueTracker, complete};
use super::consumers::apply_consumer_operations;
use super::event::{Event, Phase, ValueField};
use super::limits::ReadLimits;
use super::micro_operations::{is_transaction, normalize_micro_operations, reject_log_transaction};
use super::missing_keys::{EmptyKey, check_keys};
use super::missing_values::check_values;
use super::result_fields::reconcile;
use super::time_scale::{TimeScale, TimeUnit};
use super::unknown_fields::IgnoredFields;
use super::{Keys, NilReads, Order, ReadError, ReadOptions, no_effect, reply};
use crate::Value;
use crate::history::value::FastMap;
use crate::history::{
    Clock, History, Kind, Meaning, NEVER, Names, Operation, OperationId, Outcome, TIME_MIN, Time, TimeNotation,
};

/// The history built from the events.
pub(crate) struct PairedHistory {
    pub(crate) history: History,
    /// Notes for the report on how the events were interpreted.
    pub(crate) notes: Vec<String>,
    /// How nil reads were interpreted.
    pub(crate) nil: NilReads,
    pub(crate) unknown_fields: Vec<String>,
}

impl PairedHistory {
    /// Names the fields that the parser did not know.
    pub(super) fn with_ignored(mut self, ignored: &IgnoredFields) -> Self {
        self.notes.extend(ignored.note());
        PairedHistory { unknown_fields: ignored.names().to_vec(), ..self }
    }
}

/// The defaults that the input format implies, and the number of nemesis events that its parser skipped.
pub(crate) struct FormatDefaults {
    pub(crate) nil: NilReads,
    pub(crate) meaning: Meaning,
    pub(crate) skipped_events: u64,
    pub(crate) order: Order,
    pub(crate) unit: TimeUnit,
}

/// Jepsen records times in nanoseconds.
pub(crate) const JEPSEN_TIME_UNIT: TimeUnit = TimeUnit::Assumed(Clock::Ns);

/// Pairs invocations with completions and builds the history.
pub(crate) fn pair_events(
    mut events: Vec<Event<'_>>,
    defaults: FormatDefaults,
    options: &ReadOptions,
    limits: &mut ReadLimits,
) -> Result<PairedHistory, ReadError> {
    let mut notes = Vec::new();
    recognize_transactions(&mut events);
    for event in &events {
        reject_log_transaction(event.kind, &event.value).map_err(|reason| ReadError::at(event.line, reason))?;
    }
    let nil = options.nil.unwrap_or(defaults.nil);
    if defaults.skipped_events > 0 {
        notes.push(format!("skipped {} :nemesis events", defaults.skipped_events));
    }
    let order = options.order.unwrap_or(defaults.order);
    let has_keys = events.iter().any(|event| event.key().is_some());
    let names_empty_key = events.iter().any(|event| event.key() == Some(""));
    sort_events(&mut events, order, &mut notes)?;
    notes.extend(apply_consumer_operations(&mut events)?);
    check_values(&events)?;
    let (scale, event_times) = assign_times(&events, order, defaults.unit, &mut notes)?;
    limits.charge(size_of_val(&event_times[..]) + size_of_val(&scale.notation.moved[..]), 0)?;
    let tuples = !has_keys && are_tuples(&events, options.keys)?;
    if has_keys && options.keys != Keys::Auto {
        notes.push(no_effect("--keys", "the key is a field of its own"));
    }
    if tuples {
        notes.push("keys from [k v] tuples".to_string());
    }
    let mut pairing = Pairing {
        limits,
        history: History::new(),
        open: FastMap::default(),
        processes: Names::default(),
        nil,
        tuples,
        tracker: ValueTracker::default(),
        keys: FastMap::default(),
    };
    pairing.history.set_notation(scale.clock, scale.notation);
    pairing.history.set_meaning(defaults.meaning);
    for (event, time) in events.into_iter().zip(event_times) {
        match event.phase {
            Phase::Invoke => pairing.on_invoke(event, time)?,
            Phase::Completed(outcome) => pairing.on_completion(event, outcome, time)?,
        }
    }
    let Pairing { mut history, tracker, .. } = pairing;
    tracker.finish(&mut history, &mut notes)?;
    if has_keys {
        notes.extend(check_keys(&history, if names_empty_key { EmptyKey::Named } else { EmptyKey::Missing })?);
    }
    note_named_processes(&history, &mut notes);
    Ok(PairedHistory { history, notes, nil, unknown_fields: Vec::new() })
}

/// Turns reads and writes into transactions if every one is invoked with micro-operations. The read of a register is
/// invoked without a value, so a history of writes alone stays as it is.
fn recognize_transactions(events: &mut [Event<'_>]) {
    let is_renamed = |event: &Event<'_>| matches!(event.kind, Kind::Read | Kind::Write | Kind::Append);
    let fits = |event: &Event<'_>| event.kind == Kind::Txn || is_renamed(event) && is_transaction(&event.value);
    let invocations = || events.iter().filter(|event| event.phase == Phase::Invoke);
    if invocations().all(fits) && invocations().any(|event| event.kind != Kind::Write) {
        for event in events.iter_mut().filter(|event| is_renamed(event)) {
            event.kind = Kind::Txn;
            event.value = normalize_micro_operations(event.value.clone());
        }
    }
}

/// Sorts the events into their authoritative order.
fn sort_events(events: &mut [Event<'_>], order: Order, notes: &mut Vec<String>) -> Result<(), ReadError> {
    if order == Order::Times {
        if let Some(event) = events.iter().find(|event| event.time.is_none()) {
            return Err(ReadError::at(event.line, "the event has no time, but events are ordered by time"));
        }
        events.sort_by_key(|event| event.time.map(RawTime::exact));
        return Ok(());
    }
    if !events.iter().all(|event| event.index.is_some()) || events.is_sorted_by_key(|event| event.index) {
        return Ok(());
    }
    let mut indices: Vec<Option<i64>> = events.iter().map(|event| event.index).collect();
    indices.sort_unstable();
    if indices.array_windows().any(|[a, b]| a == b) {
        notes.push("some :index values are duplicated, so the events are taken in file order".to_string());
    } else {
        events.sort_by_key(|event| event.index);
        notes.push("the events were sorted by :index".to_string());
    }
    Ok(())
}

/// Assigns a time to each event. The times are strictly increasing, unless the events are ordered by time.
fn assign_times(
    events: &[Event<'_>],
    order: Order,
    unit: TimeUnit,
    notes: &mut Vec<String>,
) -> Result<(TimeScale, Vec<Time>), ReadError> {
    let positions =
        || (TimeScale { clock: Clock::Ticks, notation: TimeNotation::default() }, (0..events.len() as Time).collect());
    let raw_times = || events.iter().filter_map(|event| Some((event.time?, event.line)));
    if let Some(untimed) = events.iter().find(|event| event.time.is_none()) {
        if raw_times().next().is_some() {
            notes.push(format!(
                "the event on line {} has no usable time, so event positions are used as times",
                untimed.line
            ));
        }
        return Ok(positions());
    }
    let mut scale = match TimeScale::of(raw_times(), unit) {
        Err(error) if order == Order::Events => {
            notes.push(format!("event positions are used as times ({error})"));
            return Ok(positions());
        }
        scale => scale?,
    };
    let mut given: Vec<Time> = raw_times().map(|(time, _)| scale.time(time)).collect();
    let factor = scale.refine(given.iter().copied());
    given.iter_mut().for_each(|time| *time *= factor);
    if order == Order::Times {
        return Ok((scale, given));
    }
    if given.len() > 1 && given.iter().all(|time| *time == given[0]) {
        return Ok(positions());
    }
    let (mut latest, mut backward_count, mut largest_step_back) = (TIME_MIN, 0u64, None);
    for (event, time) in events.iter().zip(&given) {
        if *time < latest {
            backward_count += 1;
            let step_back = latest.saturating_sub(*time);
            largest_step_back = largest_step_back.max(Some((step_back, std::cmp::Reverse(event.line))));
        }
        latest = latest.max(*time);
    }
    if let Some((step_back, std::cmp::Reverse(line))) = largest_step_back {
        notes.push(format!(
            "{backward_count} event times contradict the event order, by at most {} (line {line}); the event order is used \
             (pass --order times to use the times)",
            scale.notation.show_duration(scale.clock, step_back)
        ));
    }
    Ok(if scale.make_increasing(&mut given).is_ok() { (scale, given) } else { positions() })
}

fn as_pair(value: &Value) -> Option<(&Value, &Value)> {
    match value {
        Value::List(both) if both.len() == 2 => Some((&both[0], &both[1])),
        _ => None,
    }
}

/// Returns whether the values are `[k v]` tuples. Auto-detection requires every invocation to be one; otherwise there
/// is a single key.
fn are_tuples(events: &[Event<'_>], keys: Keys) -> Result<bool, ReadError> {
    let is_tuple = |event: &Event<'_>| match (event.kind, as_pair(&event.value)) {
        (Kind::Txn, _) | (_, None) => false,
        (Kind::Cas, Some((_, value))) => as_pair(value).is_some(),
        (Kind::Read | Kind::Dequeue | Kind::Drain | Kind::Generate, Some((_, value))) => value.is_absent(),
        (_, Some(_)) => true,
    };
    let mut invocations = events.iter().filter(|event| event.phase == Phase::Invoke).peekable();
    match keys {
        Keys::One => Ok(false),
        Keys::Auto => {
            let mut others = invocations.clone().filter(|event| !is_tuple(event));
            let Some(first) = others.clone().next() else { return Ok(invocations.peek().is_some()) };
            // A register may hold pairs, but only a key explains a read that is invoked with `[k nil]`.
            if invocations.any(|event| event.kind == Kind::Read && is_tuple(event)) {
                let line = others.find(|event| as_pair(&event.value).is_none()).unwrap_or(first).line;
                return Err(ReadError::at(
                    line,
                    "the value is not a [k v] tuple, but others are; add its key, or pass --keys",
                ));
            }
            Ok(false)
        }
        // If tuples were requested explicitly, a read or swap may have any inner value.
        Keys::Tuples => match invocations.find(|event| as_pair(&event.value).is_none()) {
            None => Ok(true),
            Some(event) => {
                Err(ReadError::at(event.line, "the value is not a [k v] tuple, which --keys tuples requires"))
            }
        },
    }
}

/// The state of pairing invocations with their completions.
struct Pairing<'r> {
    limits: &'r mut ReadLimits,
    history: History,
    /// The open operation of each process. One client may span multiple processes.
    open: FastMap<u32, OperationId>,
    processes: Names,
    nil: NilReads,
    tuples: bool,
    tracker: ValueTracker,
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
                _ => super::canonical_name(key),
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

    fn on_invoke(&mut self, event: Event<'_>, time: Time) -> Result<(), ReadError> {
        let is_delete = event.value_field == ValueField::Unused;
        let mut extras = event.extras.unwrap_or_default();
        let client = self.history.client(extras.client.as_deref().unwrap_or(&event.client));
        let process = self.processes.number(&event.client);
        let (key, value) = match as_pair(&event.value) {
            Some((key, value)) if self.tuples => {
                let name = self.key_name(key);
                (self.history.key(&name), value.clone())
            }
            _ => (self.history.key(extras.key.as_deref().unwrap_or_default()), event.value),
        };
        let mut operation = Operation::new(client, key, event.kind, Value::Absent, time, NEVER).unknown();
        operation.line = event.line as u32;
        operation.is_final = event.is_final;
        operation.level = extras.level;
        operation.set_version(extras.version.take());
        operation.mark_seek(extras.seek.take());
        let id = self.history.len() as OperationId;
        let has_key = self.tuples || extras.key.is_some();
        self.tracker.on_invoke(id, &mut operation, (!is_delete).then_some(value), has_key);
        self.limits.charge_operation(&operation)?;
        self.limits.charge_names(&self.history, event.line)?;
        self.history.push(operation);
        if self.open.insert(process, id).is_some() {
            return Err(ReadError::at(event.line, format!("process {} already has an open operation", event.client)));
        }
        Ok(())
    }

    fn on_completion(&mut self, event: Event<'_>, outcome: Outcome, time: Time) -> Result<(), ReadError> {
        let error_at = |reason: String| ReadError::at(event.line, reason);
        let open = self.processes.find(&event.client).and_then(|process| self.open.remove(&process));
        let Some(id) = open else {
            return Err(error_at(format!("process {} has no open operation", event.client)));
        };
        let extras = event.extras.unwrap_or_default();
        let invocation = self.history.operation(id);
        reply::check_kind(invocation, event.kind, event.value_field == ValueField::Unused).map_err(error_at)?;
        reply::check_level(invocation.level, extras.level).map_err(error_at)?;
        let key = invocation.key;
        let mut value = event.value;
        if self.tuples {
            value = self.strip_key(key, value, outcome, id).map_err(error_at)?;
        } else if let Some(named) = &extras.key {
            let known = self.history.key_name(key);
            if known.is_empty() && !self.tracker.has_key(id) {
                let key = self.history.key(named);
                self.history.operations_mut()[id as usize].key = key;
            } else if known != named {
                return Err(error_at(format!("the completion has key {named}, but its invocation has key {known}")));
            }
        }
        self.limits.charge(value.heap_bytes() + extras.error.as_ref().map_or(0, String::len), event.line)?;
        let operation = &mut self.history.operations_mut()[id as usize];
        operation.outcome = outcome;
        if outcome != Outcome::Unknown {
            operation.ret = time;
        }
        operation.is_final |= event.is_final;
        operation.mark_seek(extras.seek);
        if extras.error.is_some() {
            operation.set_error(extras.error.as_deref());
        }
        if extras.version.is_some() {
            operation.set_version(extras.version);
        }
        if extras.seen.is_some() {
            operation.set_seen(extras.seen);
        }
        if extras.level != crate::Level::Unspecified {
            operation.level = extras.level;
        }
        if event.value_field != ValueField::Unused {
            complete(operation, id, value, self.nil, &mut self.tracker, event.line).map_err(error_at)?;
        }
        reconcile(operation).map_err(error_at)
    }

    /// Removes the key from the value of a completion whose invocation was a tuple. A completion without a key uses its
    /// invocation's.
    fn strip_key(
        &mut self,
        key: crate::KeyId,
        value: Value,
        outcome: Outcome,
        id: OperationId,
    ) -> Result<Value, String> {
        let Some((named, inner)) = as_pair(&value) else { return Ok(value) };
        let known = self.history.key_name(key).to_string();
        if self.key_name(named) == known {
            return Ok(inner.clone());
        }
        let omits_key = self.tracker.matches_invocation(self.history.operation(id), &value);
        if omits_key || outcome != Outcome::Ok {
            return Ok(value);
        }
        Err(format!("the completion has key {named}, but its invocation has key {known}"))
    }
}

/// Adds a note listing the processes with non-numeric names, which Jepsen's checkers would ignore.
fn note_named_processes(history: &History, notes: &mut Vec<String>) {
    const LISTED_NAMES_MAX: usize = 3;
    let is_named = |name: &&str| name.parse::<i64>().is_err();
    let clients = history.clients();
    let all = (0..clients.len() as u32).map(|number| clients.name(number));
    let named: Vec<&str> = all.filter(is_named).collect();
    if !named.is_empty() {
        let listed = named[..named.len().min(LISTED_NAMES_MAX)].join(", ");
        let ellipsis = if named.len() > LISTED_NAMES_MAX { ", …" } else { "" };
        notes.push(format!(
            "{} processes have names instead of numbers and are checked as clients ({listed}{ellipsis}); Jepsen's \
             checkers ignore such processes",
            named.len()
        ));
    }
}
