//! Requests inside the released [`Attempt`]: a compare-and-set on a *marker* version, whose value is a postcard payload.
//!
//! A marker's timestamp is above [`Hlc::MAX`], so no write has it. A node of version 1 sees a condition that fails.

use super::mirror::serde_as;
use crate::types::chain_position::ChainPosition;
use crate::types::chain_update::{Attempt, Condition, Edit};
use crate::types::codec;
use crate::types::id::Key;
use crate::types::transaction::{ChainWrite, Observation, OperationResult, Transaction};
use crate::types::version::{Dot, Hlc, Version};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The kind of an envelope. The numbers are transmitted and never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Envelope {
    Transaction = 1,
    Scan = 2,
}

impl Envelope {
    /// Returns the version that marks this kind of envelope.
    pub(super) const fn marker(self) -> Version {
        Version { hlc: Hlc::from_raw_ticks(u64::MAX), dot: Dot { sequence: self as u64, ..Version::ABSENT.dot } }
    }

    /// Wraps a payload.
    pub(super) fn seal(self, payload: &impl Serialize) -> Attempt {
        Attempt { when: Condition::Version(self.marker()), then: Edit::Put(codec::encode(payload)), tells: false }
    }

    /// Returns whether an attempt is an envelope of this kind.
    pub(super) fn is(self, attempt: &Attempt) -> bool {
        attempt.when == Condition::Version(self.marker())
    }

    /// Returns the payload. Returns `None` if the attempt is not an envelope of this kind, or is malformed.
    pub(super) fn open<T: DeserializeOwned>(self, attempt: &Attempt) -> Option<T> {
        match &attempt.then {
            Edit::Put(payload) if self.is(attempt) => postcard::from_bytes(payload).ok(),
            Edit::Put(_) | Edit::Delete | Edit::Add(_) | Edit::Append(_) => None,
        }
    }
}

/// Returns the key of the requests and messages that carry a scan.
pub(super) fn placeholder_key() -> Key {
    Key::new(Bytes::from_static(b"scan")).expect("the key has a valid length")
}

/// The content of a transaction's envelope. Release 0.2.0 neither sends nor reads the second field.
#[derive(Deserialize)]
struct Payload(Transaction, #[serde(deserialize_with = "codec::if_present")] Option<ChainPosition>);

impl From<Attempt> for ChainWrite {
    fn from(attempt: Attempt) -> Self {
        match Envelope::Transaction.open(&attempt) {
            Some(Payload(transaction, missing_since)) => Self::of(transaction.with_missing_since(missing_since)),
            None => Self::Attempt(attempt),
        }
    }
}

impl From<ChainWrite> for Attempt {
    fn from(write: ChainWrite) -> Self {
        let transaction = match write {
            ChainWrite::Attempt(attempt) => return attempt,
            ChainWrite::Transaction(transaction) => transaction,
            ChainWrite::Read => write.to_transaction(),
        };
        let sealed = match transaction.watched_absence() {
            Some((_, since)) => Envelope::Transaction.seal(&(&transaction, Some(since))),
            None => Envelope::Transaction.seal(&transaction),
        };
        Self { tells: transaction.returns_results(), ..sealed }
    }
}

serde_as!(ChainWrite, Attempt);

impl Transaction {
    /// Returns the payload for `Command::Attempt`.
    pub fn to_attempt(&self) -> Attempt {
        ChainWrite::of(self.clone()).into()
    }

    /// Returns the transaction that an attempt expresses.
    pub fn of_attempt(attempt: &Attempt) -> Self {
        ChainWrite::from(attempt.clone()).to_transaction()
    }

    /// Returns the result of each operation, given the content of the outcome: `Ok(before)` for `Changed`, `Err(held)`
    /// for `Unmet`. Returns `None` if the watched version has changed, or if results were not requested. The results
    /// of a lone `Write` that a plain [`Attempt`] expresses do not show expiry times.
    pub fn results(
        &self,
        outcome: Result<Option<Bytes>, Option<Bytes>>,
    ) -> Option<impl Iterator<Item = OperationResult> + '_> {
        let is_applied = outcome.is_ok();
        let (Ok(reported) | Err(reported)) = outcome;
        let observation = match self.as_plain() {
            _ if !self.returns_results() => return None,
            Some(_) => Observation::of_plain_attempt(reported, is_applied),
            None => Observation::decode(&reported?)?,
        };
        self.evaluate(observation)
    }
}
