//! Histories: who called what, on which key, in which closed interval, and how it ended.
//!
//! A history is a list of operations and nothing else; nothing here knows how to judge. Times are integers of one
//! clock, in any unit. Intervals are *closed*: a call that ends at 5 and one that starts at 5 may have overlapped,
//! since a clock may return the same value twice. An operation whose outcome is unknown has no end
//! ([`NEVER`]): it may take effect at any later time, or not at all.

mod clock;
mod kind;
pub(crate) mod log_messages;
mod micro;
mod names;
mod operation;
pub(crate) mod value;

pub use clock::Clock;
pub use kind::{FailedCas, Kind, Level, Meaning, Outcome};
pub(crate) use micro::{Micro, micro};
pub use names::Names;
pub use operation::Operation;

/// A point in time, in whatever unit the recorder used. Negative times are allowed.
pub type Time = i64;

/// The end of an operation that has none.
pub const NEVER: Time = Time::MAX;

/// The earliest time an operation may carry; what lies before belongs to the initial value.
pub const TIME_MIN: Time = Time::MIN + 1;

/// Position of an operation in its [`History`].
pub type OperationId = u32;

/// A client (a session, a process), numbered in order of appearance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClientId(pub u32);

/// A key, numbered in order of appearance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct KeyId(pub u32);

/// Recorded operations, in the order of the record.
#[derive(Clone, Debug, Default)]
pub struct History {
    clock: Clock,
    operations: Vec<Operation>,
    clients: Names,
    keys: Names,
    meaning: Meaning,
    /// One bit for each kind of call that was ever pushed.
    kinds: u32,
}

impl History {
    /// A history without operations.
    pub fn new() -> Self {
        Self::default()
    }

    /// The clock its times were read from.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Says which clock its times were read from.
    pub fn set_clock(&mut self, clock: Clock) {
        self.clock = clock;
    }

    /// What its form means by what it leaves unsaid.
    pub fn meaning(&self) -> &Meaning {
        &self.meaning
    }

    /// Says what its form means by what it leaves unsaid.
    pub fn set_meaning(&mut self, meaning: Meaning) {
        self.meaning = meaning;
    }

    /// The client of that name.
    pub fn client(&mut self, name: &str) -> ClientId {
        ClientId(self.clients.number(name))
    }

    /// The key of that name.
    pub fn key(&mut self, name: &str) -> KeyId {
        KeyId(self.keys.number(name))
    }

    /// Adds an operation.
    ///
    /// # Panics
    /// If it returns before it was invoked, or its times are outside `TIME_MIN..NEVER`: a recorder that does this is
    /// wrong. Readers of files check first and report the line.
    pub fn push(&mut self, operation: Operation) -> OperationId {
        assert!(operation.invoke <= operation.ret, "an operation cannot return before it was invoked");
        assert!(operation.invoke >= TIME_MIN && operation.invoke < NEVER);
        let id = OperationId::try_from(self.operations.len()).expect("fewer than 2^32 operations");
        self.kinds |= operation.kind.bit();
        self.operations.push(operation);
        id
    }

    /// All operations, in the order of the record.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// Was such a call made on any key? A part of a history answers for the whole.
    pub(crate) fn calls(&self, kind: Kind) -> bool {
        self.kinds & kind.bit() != 0
    }

    /// One operation.
    pub fn operation(&self, id: OperationId) -> &Operation {
        &self.operations[id as usize]
    }

    /// How many operations there are.
    pub fn len(&self) -> usize {
        self.operations.len()
    }

    /// Is there no operation?
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// The keys that occur.
    pub fn keys(&self) -> &Names {
        &self.keys
    }

    /// The clients that occur.
    pub fn clients(&self) -> &Names {
        &self.clients
    }

    /// The name of a key.
    pub fn key_name(&self, key: KeyId) -> &str {
        self.keys.name(key.0)
    }

    /// The name of a client.
    pub fn client_name(&self, client: ClientId) -> &str {
        self.clients.name(client.0)
    }

    /// The operations of each key, in the order of the record.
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

    /// A history of some of the operations, with the same clients and keys.
    #[must_use]
    pub fn subset(&self, operations: &[OperationId]) -> History {
        let operations = operations.iter().map(|id| self.operation(*id).clone()).collect();
        History {
            clock: self.clock,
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
    /// The operations of one key.
    pub fn of(&self, key: KeyId) -> &[OperationId] {
        let key = key.0 as usize;
        &self.order[self.starts[key]..self.starts[key + 1]]
    }

    /// How many keys there are.
    pub fn keys(&self) -> usize {
        self.starts.len() - 1
    }
}
