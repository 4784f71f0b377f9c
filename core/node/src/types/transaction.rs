//! Single-key transactions: operations that the chain head evaluates as one atomic step, producing one update.
//!
//! Evaluation is a pure function of an *observation*: the key's state, the head's wall clock and its size limit. The
//! head replies with the observation, and the caller evaluates the operations again to get the result of each. A reply
//! therefore holds one value, however many operations there are.
//!
//! A transaction needs cluster version 2, and travels in an envelope, unless a plain [`Attempt`] expresses it.

use super::chain_position::ChainPosition;
use super::chain_update::{Attempt, Condition, Edit};
use super::codec;
use super::envelope::Envelope;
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
    /// Set if the watched version is that of a missing key. It is transmitted in the [`Payload`].
    #[serde(skip)]
    missing_since: Option<ChainPosition>,
}

/// The content of a transaction's envelope. Release 0.2.0 neither sends nor reads the second field.
#[derive(Deserialize)]
struct Payload(Transaction, #[serde(deserialize_with = "codec::if_present")] Option<ChainPosition>);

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
pub(crate) struct Observation {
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
    #[doc(hidden)]
    #[must_use]
    pub fn watching_missing(self, version: Version, since: ChainPosition) -> Self {
        Self { watched: Some(version), missing_since: Some(since), ..self }
    }

    /// Returns the arguments of [`Self::watching_missing`].
    pub(crate) fn watched_absence(&self) -> Option<(Version, ChainPosition)> {
        self.watched.zip(self.missing_since)
    }

    /// Requests the data for [`Self::results`]: the outcome is then `Changed` or `Unmet`. Only the head that evaluated
    /// the transaction has that data, so its failure can leave the outcome `Unknown`.
    #[must_use]
    pub fn with_results(self) -> Self {
        Self { returns_results: true, ..self }
    }

    /// Returns the operations.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// Returns the payload for `Command::Attempt`.
    pub fn to_attempt(&self) -> Attempt {
        self.as_plain().unwrap_or_else(|| {
            let sealed = match self.missing_since {
                Some(_) => Envelope::Transaction.seal(&(self, self.missing_since)),
                None => Envelope::Transaction.seal(self),
            };
            Attempt { tells: self.returns_results, ..sealed }
        })
    }

    /// Returns the transaction that an attempt expresses. A malformed envelope is a condition that fails.
    pub fn of_attempt(attempt: &Attempt) -> Self {
        if let Some(Payload(transaction, missing_since)) = Envelope::Transaction.open(attempt) {
            return Self { missing_since, ..transaction };
        }
        let Attempt { when, then, tells } = attempt.clone();
        let operations = Vec::from([Operation::Write { when, ttl: implied_ttl(&then), then }]);
        Self { returns_results: tells, ..Self::new(operations) }
    }

    fn as_plain(&self) -> Option<Attempt> {
        let ([Operation::Write { when, then, ttl }], None) = (&self.operations[..], self.watched) else { return None };
        // The reply to a plain attempt does not include the previous version.
        let needs_version = self.returns_results && matches!(when, Condition::Version(_));
        (*ttl == implied_ttl(then) && !needs_version).then(|| Attempt {
            when: when.clone(),
            then: then.clone(),
            tells: self.returns_results,
        })
    }

    /// Returns the result of each operation, given the content of the outcome: `Ok(before)` for `Changed`, `Err(held)`
    /// for `Unmet`. Returns `None` if the watched version has changed, or if results were not requested. The results
    /// of a lone `Write` that a plain [`Attempt`] expresses do not show expiry times.
    pub fn results(
        &self,
        outcome: Result<Option<Bytes>, Option<Bytes>>,
    ) -> Option<impl Iterator<Item = OperationResult> + '_> {
        // The size limit of a plain attempt is not reported, but its effect is.
        let value_bytes_max = if outcome.is_ok() { usize::MAX } else { 0 };
        let (Ok(reported) | Err(reported)) = outcome;
        let observation = match self.as_plain() {
            _ if !self.returns_results => return None,
            Some(_) => Observation {
                state: KeyState { value: reported, expires_at: None },
                env: Environment { version: Version::ABSENT, now: WallTime::default(), value_bytes_max },
            },
            None => Observation::decode(&reported?)?,
        };
        self.evaluate(observation)
    }

    fn evaluate(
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

    /// Returns whether this is one put or delete without a condition.
    pub(crate) fn is_unconditional(&self) -> bool {
        let is_overwrite = matches!(
            self.operations[..],
            [Operation::Write { when: Condition::Always, then: Edit::Put(_) | Edit::Delete, .. }]
        );
        is_overwrite && self.watched.is_none()
    }

    /// Returns whether an operation may set an expiry time.
    pub(crate) fn needs_clock(&self) -> bool {
        self.operations.iter().any(|operation| operation.ttl().needs_clock())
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
    pub(crate) fn encode(&self) -> Bytes {
        super::codec::encode(self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}
