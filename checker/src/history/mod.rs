//! Histories: for each operation, its client, key, closed time interval and outcome.
//!
//! A history is only a list of operations; this module contains no checking logic. Times are integers from one clock,
//! in any unit. Intervals are *closed*: an operation that ends at 5 and one that starts at 5 may have overlapped,
//! because a clock may return the same value twice. An operation with an unknown outcome has no end ([`NEVER`]): it may
//! take effect at any later time, or not at all.

mod clock;
mod kind;
pub(crate) mod log_messages;
mod micro;
mod names;
mod notation;
mod operation;
mod selection;
pub(crate) mod value;

pub use clock::Clock;
pub use kind::{FailedCas, Kind, Level, Meaning, Outcome};
pub(crate) use micro::{MicroOpKind, parse_micro_op};
pub use names::Names;
pub(crate) use notation::TimeNotation;
pub use operation::Operation;
pub(crate) use operation::{FailedSwap, is_no_error, is_weak_read};
pub(crate) use selection::KeySelection;

/// A point in time, in the recorder's unit. Negative times are allowed.
pub type Time = i64;

/// The end time of an operation that never returned.
pub const NEVER: Time = Time::MAX;

/// The earliest time that an operation may have. Earlier times are reserved for the initial value.
pub const TIME_MIN: Time = Time::MIN + 1;

/// Index of an operation in its [`History`].
pub type OperationId = u32;

/// A client (a session or process), numbered in order of first appearance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClientId(pub u32);

/// A key, numbered in order of first appearance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct KeyId(pub u32);

/// A list of operations, in the order in which they were recorded.
#[derive(Clone, Debug, Default)]
pub struct History {
    clock: Clock,
    /// Present if the times came from a file.
    notation: Option<TimeNotation>,
    operations: Vec<Operation>,
    clients: Names,
    keys: Names,
    meaning: Meaning,
    /// Bit set of the operation kinds that were ever pushed.
    kinds: u32,
}

impl History {
    /// Creates an empty history.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the unit of the history's times.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Sets the unit of the history's times.
    pub fn set_clock(&mut self, clock: Clock) {
        (self.clock, self.notation) = (clock, None);
    }

    pub(crate) fn notation(&self) -> Option<&TimeNotation> {
        self.notation.as_ref()
    }

    pub(crate) fn set_notation(&mut self, clock: Clock, notation: TimeNotation) {
        (self.clock, self.notation) = (clock, Some(notation));
    }

    /// Formats the time of an event as the history's file has it, or like [`Clock::show`] if there is no file.
    pub fn show_time(&self, time: Time) -> String {
        match &self.notation {
            Some(notation) if time != NEVER => notation.show(time),
            _ => self.clock.show(time),
        }
    }

    /// Formats the difference between two times: in seconds if the clock has a unit, otherwise in the file's scale.
    pub fn show_duration(&self, duration: Time) -> String {
        match &self.notation {
            Some(notation) if duration != NEVER => notation.show_duration(self.clock, duration),
            _ => self.clock.show(duration),
        }
    }

    /// Returns the semantics that the history's format implies: the initial value and the meaning of failed swaps.
    pub fn meaning(&self) -> &Meaning {
        &self.meaning
    }

    /// Sets the semantics that the history's format implies.
    pub fn set_meaning(&mut self, meaning: Meaning) {
        self.meaning = meaning;
    }

    /// Returns the ID of the client called `name`, registering it if it is new.
    pub fn client(&mut self, name: &str) -> ClientId {
        ClientId(self.clients.number(name))
    }

    /// Returns the ID of the key called `name`, registering it if it is new.
    pub fn key(&mut self, name: &str) -> KeyId {
        KeyId(self.keys.number(name))
    }

    /// Appends an operation and returns its ID.
    ///
    /// # Panics
    /// If the operation returns before it was invoked, or its times are outside `TIME_MIN..NEVER`. That is a bug in the
    /// recorder. The file parsers check this first and report the line.
    pub fn push(&mut self, operation: Operation) -> OperationId {
        assert!(operation.invoke <= operation.ret, "an operation cannot return before it was invoked");
        assert!(operation.invoke >= TIME_MIN && operation.invoke < NEVER);
        let id = OperationId::try_from(self.operations.len()).expect("fewer than 2^32 operations");
        self.kinds |= operation.kind.bit();
        self.operations.push(operation);
        id
    }

    /// Returns all operations, in recorded order.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// Returns whether any key has an operation of this kind. For a subset, the answer is that of the whole history.
    pub(crate) fn contains_kind(&self, kind: Kind) -> bool {
        self.kinds & kind.bit() != 0
    }

    pub(crate) fn set_every_kind(&mut self, kind: Kind) {
        self.operations.iter_mut().for_each(|operation| operation.kind = kind);
        self.kinds = kind.bit();
    }

    /// Returns the operation with this ID.
    pub fn operation(&self, id: OperationId) -> &Operation {
        &self.operations[id as usize]
    }

    /// Returns the number of operations.
    pub fn len(&self) -> usize {
        self.operations.len()
    }

    /// Returns whether the history has no operations.
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// Returns the names of the keys.
    pub fn keys(&self) -> &Names {
        &self.keys
    }

    /// Returns the names of the clients.
    pub fn clients(&self) -> &Names {
        &self.clients
    }

    /// Returns the name of a key.
    pub fn key_name(&self, key: KeyId) -> &str {
        self.keys.name(key.0)
    }

    /// Returns the name of a client.
    pub fn client_name(&self, client: ClientId) -> &str {
        self.clients.name(client.0)
    }

    /// Groups the operations by key, keeping their recorded order.
    pub fn by_key(&self) -> ByKey {
        let mut starts = vec![0usize; self.keys.len() + 1];
        for operation in &self.operations {
            starts[operation.key.0 as usize + 1] += 1;
        }
        for at in 1..starts.len() {
            starts[at] += starts[at - 1];
        }
        let mut next = starts.clone();
        let mut order = vec![0; self.operations.len()];
        for (id, operation) in self.operations.iter().enumerate() {
            let at = &mut next[operation.key.0 as usize];
            order[*at] = id as OperationId;
            *at += 1;
        }
        ByKey { starts, order }
    }

    pub(crate) fn operations_mut(&mut self) -> &mut Vec<Operation> {
        &mut self.operations
    }

    /// Returns a history of only the given operations, with the same clients and keys.
    #[must_use]
    pub fn subset(&self, operations: &[OperationId]) -> History {
        let operations = operations.iter().map(|id| self.operation(*id).clone()).collect();
        History {
            clock: self.clock,
            notation: self.notation.clone(),
            operations,
            clients: self.clients.clone(),
            keys: self.keys.clone(),
            meaning: self.meaning.clone(),
            kinds: self.kinds,
        }
    }
}

/// The operations of a history, grouped by key.
#[derive(Clone, Debug)]
pub struct ByKey {
    starts: Vec<usize>,
    order: Vec<OperationId>,
}

impl ByKey {
    /// Returns the operations of one key.
    pub fn of(&self, key: KeyId) -> &[OperationId] {
        let key = key.0 as usize;
        &self.order[self.starts[key]..self.starts[key + 1]]
    }

    /// Returns the number of keys.
    pub fn keys(&self) -> usize {
        self.starts.len() - 1
    }
}
