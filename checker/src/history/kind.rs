//! Attributes of an operation (kind, outcome and consistency level), and the semantics that a history's format implies.

use crate::Value;

/// The kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// Reads the key; [`super::Operation::value`] is the value returned.
    Read,
    /// Writes [`super::Operation::value`]; a delete is a write of [`Value::Absent`].
    Write,
    /// Writes [`super::Operation::value`] if the key holds [`super::Operation::expected`].
    Cas,
    /// Appends [`super::Operation::value`] to the key's text.
    Append,
    /// Adds an element to a set, or a number to a counter.
    Add,
    /// Removes an element from a set.
    Remove,
    /// Adds an element at the end of a queue.
    Enqueue,
    /// Removes and returns the element at the front of a queue. The value is absent if the queue was empty.
    Dequeue,
    /// Acquires a lock. A fenced lock returns its token.
    Acquire,
    /// Releases a lock.
    Release,
    /// Dequeues elements until the queue is empty, and returns them as a list.
    Drain,
    /// A transaction. [`super::Operation::value`] is the list of its micro-operations as last reported, each a list of
    /// a name, a key and a value: `[["append", k, v], ["r", k, null]]`.
    Txn,
    /// Appends a message to a log and returns its offset.
    Send,
    /// Reads messages from a log, with their offsets.
    Poll,
    /// Generates an ID that was never issued before.
    Generate,
}

impl Kind {
    /// Returns this kind's bit in a bit set of kinds.
    pub(crate) fn bit(self) -> u32 {
        1 << self as u32
    }

    const ALL: [Kind; 15] = [
        Kind::Read,
        Kind::Write,
        Kind::Cas,
        Kind::Append,
        Kind::Add,
        Kind::Remove,
        Kind::Enqueue,
        Kind::Dequeue,
        Kind::Acquire,
        Kind::Release,
        Kind::Drain,
        Kind::Txn,
        Kind::Send,
        Kind::Poll,
        Kind::Generate,
    ];

    /// Returns the name used in the native format. There, a write of [`Value::Absent`] is called `del`.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Read => "get",
            Kind::Write => "put",
            Kind::Cas => "cas",
            Kind::Append => "append",
            Kind::Add => "add",
            Kind::Remove => "remove",
            Kind::Enqueue => "enqueue",
            Kind::Dequeue => "dequeue",
            Kind::Acquire => "acquire",
            Kind::Release => "release",
            Kind::Drain => "drain",
            Kind::Txn => "txn",
            Kind::Send => "send",
            Kind::Poll => "poll",
            Kind::Generate => "generate",
        }
    }

    /// Parses an operation name of any format, ignoring case and punctuation.
    pub(crate) fn from_name(name: &[u8]) -> Option<Self> {
        Kind::from_plain_name(name).or_else(|| Kind::from_plain_name(&plain_letters(name).collect::<Vec<u8>>()))
    }

    /// Returns whether the name is that of a write of [`Value::Absent`].
    pub(crate) fn is_delete_name(name: &[u8]) -> bool {
        ["del", "delete"].iter().any(|delete| plain_letters(name).eq(delete.bytes()))
    }

    fn from_plain_name(name: &[u8]) -> Option<Self> {
        Some(match name {
            b"read" | b"r" => Kind::Read,
            b"write" | b"w" | b"del" | b"delete" | b"set" => Kind::Write,
            b"compareandset" | b"compareandswap" => Kind::Cas,
            b"inc" | b"increment" | b"broadcast" => Kind::Add,
            name => return Kind::ALL.into_iter().find(|kind| kind.name().as_bytes() == name),
        })
    }

    /// Returns whether the operation's value, or an essential part of it, is known only from its result.
    pub fn value_comes_from_result(self) -> bool {
        match self {
            Kind::Read | Kind::Dequeue | Kind::Acquire | Kind::Drain | Kind::Poll | Kind::Generate => true,
            // The value comes partly from the invocation and partly from the result.
            Kind::Txn | Kind::Send => true,
            Kind::Write | Kind::Cas | Kind::Append | Kind::Add | Kind::Remove | Kind::Enqueue | Kind::Release => false,
        }
    }

    /// Returns whether the result reveals something about the previous state.
    pub(crate) fn observes_state(self) -> bool {
        match self {
            Kind::Read | Kind::Cas | Kind::Dequeue | Kind::Drain | Kind::Acquire | Kind::Release => true,
            Kind::Write | Kind::Append | Kind::Add | Kind::Remove | Kind::Enqueue => false,
            Kind::Txn | Kind::Send | Kind::Poll | Kind::Generate => true,
        }
    }

    /// Returns whether an operation of this kind is valid without a value.
    pub fn needs_no_value(self) -> bool {
        self == Kind::Release || self.value_comes_from_result() && !matches!(self, Kind::Txn | Kind::Send)
    }
}

fn plain_letters(name: &[u8]) -> impl Iterator<Item = u8> {
    name.iter().filter(|byte| !byte.is_ascii_punctuation() && !byte.is_ascii_whitespace()).map(u8::to_ascii_lowercase)
}

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Outcome {
    /// It took effect between its invocation and its return.
    Ok,
    /// It definitely had no effect. [`crate::FailedCas`] defines what a failed compare-and-set implies.
    Fail,
    /// Indeterminate: it may take effect at any time after its invocation, or never.
    Unknown,
}

/// How a failed compare-and-set is interpreted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FailedCas {
    /// At some point in its interval, the key held a value other than the expected one.
    #[default]
    Mismatch,
    /// It never happened, like Jepsen's `:fail`. It implies nothing, unless it reports a value that it saw.
    Never,
}

/// The semantics that a history's format implies without stating them in each operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meaning {
    /// The initial value of every key.
    pub init: Value,
    /// How a failed compare-and-set is interpreted.
    pub failed_cas: FailedCas,
}

impl Default for Meaning {
    fn default() -> Self {
        Meaning { init: Value::Absent, failed_cas: FailedCas::Mismatch }
    }
}

/// The consistency level that an operation requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Level {
    /// No level was recorded. The operation is checked as linearizable.
    #[default]
    Unspecified,
    One,
    Two,
    LocalOne,
    LocalQuorum,
    EachQuorum,
    Quorum,
    All,
    Linearizable,
}

impl Level {
    /// Returns whether a read at this level may be stale by design. Such reads are not checked for linearizability.
    pub fn is_eventual(self) -> bool {
        match self {
            Level::One | Level::Two | Level::LocalOne | Level::LocalQuorum => true,
            Level::Unspecified | Level::EachQuorum | Level::Quorum | Level::All | Level::Linearizable => false,
        }
    }

    /// Returns the name used in files.
    pub fn name(self) -> &'static str {
        match self {
            Level::Unspecified => "",
            Level::One => "one",
            Level::Two => "two",
            Level::LocalOne => "local_one",
            Level::LocalQuorum => "local_quorum",
            Level::EachQuorum => "each_quorum",
            Level::Quorum => "quorum",
            Level::All => "all",
            Level::Linearizable => "linearizable",
        }
    }

    /// Parses the name used in files, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        const ALL: [Level; 9] = [
            Level::Unspecified,
            Level::One,
            Level::Two,
            Level::LocalOne,
            Level::LocalQuorum,
            Level::EachQuorum,
            Level::Quorum,
            Level::All,
            Level::Linearizable,
        ];
        ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(name))
    }
}
