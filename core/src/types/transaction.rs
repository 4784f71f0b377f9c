//! Single-key transactions: operations that the chain head evaluates as one atomic step, producing one update.
//!
//! Evaluation is a pure function of an *observation*: the key's state, the head's wall clock and its size limit. The
//! head replies with the observation, and the caller evaluates the operations again to get the result of each. A reply
//! therefore holds one value, however many operations there are.

use super::chain_position::ChainPosition;
use super::chain_update::{Attempt, Condition, Edit};
use super::codec;
use super::operation::{Environment, KeyState, Operation, OperationError, Ttl};
use super::time::WallTime;
use super::version::Version;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Operations on one chain key that take effect together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    operations: Vec<Operation>,
    watched: Option<Version>,
    returns_results: bool,
    /// Set if the watched version is that of a missing key. It is transmitted after the other fields.
    #[serde(skip)]
    missing_since: Option<ChainPosition>,
}

/// A write as the chain head receives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChainWrite {
    /// A conditional write. Every cluster version has it.
    Attempt(Attempt),
    /// A transaction that no attempt expresses.
    Transaction(Transaction),
    /// A read that the head orders, so that it decides whether the value has expired.
    Read,
}

/// The result of one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OperationResult {
    /// Whether the operation wrote, or why it had no valid result.
    pub is_applied: Result<bool, OperationError>,
    /// The key's state before the operation.
    pub before: KeyState,
    /// The key's state after it.
    pub after: KeyState,
    /// The head's wall clock.
    pub now: WallTime,
}

/// The input of a transaction's evaluation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    pub(crate) state: KeyState,
    pub(crate) env: Environment,
}

/// The state that a transaction writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Written {
    pub(crate) state: KeyState,
    /// Whether the transaction set the expiry time, rather than keeping it.
    pub(crate) is_expiry_new: bool,
}

impl Transaction {
    /// Creates a transaction. Its outcome is `Stored` if an operation wrote, and otherwise `Unmet`.
    ///
    /// Two transactions stand for other commands, and have their outcomes: a lone unconditional `Expire` without
    /// results is `Command::Expire`, and an empty one with results and no watched version is `Command::Get`.
    pub const fn new(operations: Vec<Operation>) -> Self {
        Self { operations, watched: None, returns_results: false, missing_since: None }
    }

    /// Makes the transaction do nothing unless the key still has this version. A key has `Version::ABSENT` again
    /// once it has been deleted and its tombstone purged.
    #[must_use]
    pub fn watching(self, version: Version) -> Self {
        Self { watched: Some(version), missing_since: None, ..self }
    }

    /// Like [`Self::watching`], for the version of a read that found no value, and also across a purge. `since` must
    /// have been taken before the client got the result of that read.
    #[must_use]
    pub fn watching_missing(self, version: Version, since: ChainPosition) -> Self {
        Self { watched: Some(version), missing_since: Some(since), ..self }
    }

    /// Returns the arguments of [`Self::watching_missing`].
    pub(crate) fn watched_absence(&self) -> Option<(Version, ChainPosition)> {
        self.watched.zip(self.missing_since)
    }

    /// Requests the data from which `Outcome::results` gives the result of each operation. Only the head that evaluated
    /// the transaction has that data, so its failure can leave the outcome `Unknown`.
    #[must_use]
    pub fn with_results(self) -> Self {
        Self { returns_results: true, ..self }
    }

    /// Returns the operations.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    pub(crate) fn with_missing_since(self, missing_since: Option<ChainPosition>) -> Self {
        Self { missing_since, ..self }
    }

    pub(crate) const fn returns_results(&self) -> bool {
        self.returns_results
    }

    /// Returns the attempt that expresses this transaction, if there is one.
    pub(crate) fn as_plain(&self) -> Option<Attempt> {
        let ([Operation::Write { when, then, ttl }], None) = (&self.operations[..], self.watched) else { return None };
        // The reply to a plain attempt does not include the previous version.
        let needs_version = self.returns_results && matches!(when, Condition::Version(_));
        (*ttl == implied_ttl(then) && !needs_version).then(|| Attempt {
            when: when.clone(),
            then: then.clone(),
            tells: self.returns_results,
        })
    }

    /// Returns the result of each operation, or `None` if the watched version has changed.
    pub(crate) fn evaluate(
        &self,
        Observation { mut state, env }: Observation,
    ) -> Option<impl Iterator<Item = OperationResult> + '_> {
        if self.watched.is_some_and(|watched| watched != env.version) {
            return None;
        }
        Some(self.operations.iter().map(move |operation| {
            let before = state.clone();
            let is_applied = operation.apply(&before, env).map(|after| after.map(|after| state = after).is_some());
            OperationResult { is_applied, before, after: state.clone(), now: env.now }
        }))
    }

    /// Returns what the transaction writes, if anything.
    pub(crate) fn written(&self, observation: Observation) -> Option<Written> {
        let results = self.evaluate(observation)?.zip(&self.operations);
        results.filter(|(result, _)| result.is_applied == Ok(true)).fold(None, |earlier, (result, operation)| {
            let was_expiry_set = earlier.is_some_and(|earlier: Written| earlier.is_expiry_new);
            Some(Written { state: result.after, is_expiry_new: was_expiry_set || operation.ttl().needs_clock() })
        })
    }

    /// Returns whether the key's current state must be read first.
    pub(crate) fn needs_read(&self) -> bool {
        self.returns_results || self.watched.is_some() || self.operations.iter().any(Operation::needs_read)
    }

    /// Returns whether the result depends on the bytes of the key's value, and not only on its metadata.
    pub(crate) fn needs_value(&self) -> bool {
        let ignores_value = |operation: &Operation| {
            matches!(
                operation,
                Operation::Write {
                    when: Condition::Always | Condition::Present | Condition::Absent | Condition::Version(_),
                    then: Edit::Put(_) | Edit::Delete,
                    ..
                }
            )
        };
        self.returns_results || !self.operations.iter().all(ignores_value)
    }

    /// Returns whether this is one put or delete without a condition.
    pub(crate) fn is_unconditional(&self) -> bool {
        let is_overwrite = matches!(
            self.operations[..],
            [Operation::Write { when: Condition::Always, then: Edit::Put(_) | Edit::Delete, .. }]
        );
        is_overwrite && self.watched.is_none()
    }

    /// Returns the length of the longest value that an operation puts.
    pub(crate) fn longest_put(&self) -> usize {
        let length = |operation: &Operation| match operation {
            Operation::Write { then: Edit::Put(value), .. } => value.len(),
            _ => 0,
        };
        self.operations.iter().map(length).max().unwrap_or(0)
    }

    /// Returns whether an operation may write a value, which needs disk space.
    pub(crate) fn may_store_value(&self) -> bool {
        !self.operations.iter().all(|it| matches!(it, Operation::Read | Operation::Write { then: Edit::Delete, .. }))
    }

    /// Returns whether an operation may set an expiry time.
    pub(crate) fn needs_clock(&self) -> bool {
        self.operations.iter().any(|operation| operation.ttl().needs_clock())
    }
}

impl ChainWrite {
    /// Returns the simplest form of a transaction.
    pub(crate) fn of(transaction: Transaction) -> Self {
        match transaction.as_plain() {
            Some(attempt) => Self::Attempt(attempt),
            None if transaction == Self::Read.to_transaction() => Self::Read,
            None => Self::Transaction(transaction),
        }
    }

    /// Returns the transaction that the head evaluates.
    pub(crate) fn to_transaction(&self) -> Transaction {
        match self {
            Self::Attempt(attempt) => {
                let Attempt { when, then, tells } = attempt.clone();
                let operations = Vec::from([Operation::Write { when, ttl: implied_ttl(&then), then }]);
                Transaction { returns_results: tells, ..Transaction::new(operations) }
            }
            Self::Transaction(transaction) => transaction.clone(),
            Self::Read => Transaction::default().with_results(),
        }
    }

    /// Returns whether the answer includes the key's previous state.
    pub(crate) fn returns_previous(&self) -> bool {
        match self {
            Self::Attempt(attempt) => attempt.tells,
            Self::Transaction(transaction) => transaction.returns_results,
            Self::Read => true,
        }
    }

    /// Returns the size of the values of an attempt, or of an encoded transaction, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Attempt(attempt) => attempt.bytes(),
            Self::Transaction(transaction) => {
                let position = transaction.missing_since.map_or(0, |since| codec::encoded_size(&Some(since)));
                codec::encoded_size(transaction) + position
            }
            Self::Read => codec::encoded_size(&self.to_transaction()),
        }
    }
}

/// Returns the TTL of an edit in a plain attempt.
const fn implied_ttl(edit: &Edit) -> Ttl {
    match edit {
        Edit::Put(_) | Edit::Delete => Ttl::Clear,
        Edit::Add(_) | Edit::Append(_) => Ttl::Keep,
    }
}

impl Observation {
    /// Returns the value that the key had.
    pub const fn value(&self) -> Option<&Bytes> {
        self.state.value.as_ref()
    }

    /// Returns what the outcome of a plain attempt shows. Its size limit is not reported, but the effect of that is.
    pub(crate) fn of_plain_attempt(previous: Option<Bytes>, is_applied: bool) -> Self {
        let value_bytes_max = if is_applied { usize::MAX } else { 0 };
        let env = Environment { version: Version::ABSENT, now: WallTime::default(), value_bytes_max };
        Self { state: KeyState { value: previous, expires_at: None }, env }
    }

    pub(crate) fn encode(&self) -> Bytes {
        super::codec::encode(self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

/// Serializes a transaction with all its fields, which its own implementation does not.
pub(crate) mod whole {
    use super::{ChainWrite, Transaction};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(transaction: &Transaction, to: S) -> Result<S::Ok, S::Error> {
        ChainWrite::Transaction(transaction.clone()).serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Transaction, D::Error> {
        ChainWrite::deserialize(from).map(|write| write.to_transaction())
    }
}
