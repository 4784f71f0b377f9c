//! Requests inside an [`Attempt`]: a compare-and-set on a *marker* version, whose value is a postcard payload.
//!
//! A marker's timestamp is above [`Hlc::MAX`], so no write has it.

use super::mirror::serde_as;
use crate::io::scan::ScanQuery;
use crate::types::chain_position::ChainPosition;
use crate::types::chain_update::{Attempt, Condition, Edit};
use crate::types::codec;
use crate::types::id::Key;
use crate::types::transaction::{ChainWrite, Transaction};
use crate::types::version::{Dot, Hlc, Version};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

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

    /// Returns the payload. Returns `None` if the attempt is not an envelope of this kind, or is malformed.
    pub(super) fn open<T: DeserializeOwned>(self, attempt: &Attempt) -> Option<T> {
        postcard::from_bytes(self.payload(attempt)?).ok()
    }

    fn payload(self, attempt: &Attempt) -> Option<&Bytes> {
        match &attempt.then {
            Edit::Put(payload) if attempt.when == Condition::Version(self.marker()) => Some(payload),
            Edit::Put(_) | Edit::Delete | Edit::Add(_) | Edit::Append(_) => None,
        }
    }
}

/// Returns the key of the messages that carry a scan.
pub(super) fn placeholder_key() -> Key {
    Key::new(Bytes::from_static(b"scan")).expect("the key has a valid length")
}

/// Returns the transaction in an envelope. A position may follow it.
fn open_transaction(attempt: &Attempt) -> Option<Transaction> {
    let (transaction, rest): (Transaction, _) =
        postcard::take_from_bytes(Envelope::Transaction.payload(attempt)?).ok()?;
    let (missing_since, _) = codec::take_if_present::<Option<ChainPosition>>(rest)?;
    Some(transaction.with_missing_since(missing_since))
}

impl From<Attempt> for ChainWrite {
    fn from(attempt: Attempt) -> Self {
        match open_transaction(&attempt) {
            Some(transaction) => Self::of(transaction),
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

/// Returns the scan that a client's attempt carries in a node recording of format 1.
pub fn open_scan_query(attempt: &Attempt) -> Option<ScanQuery> {
    let query: ScanQuery = Envelope::Scan.open(attempt)?;
    // The payload comes from a file, so the bounds of the builders are applied again.
    let (limit, prefix) = (query.limit, query.prefix.clone());
    Some(query.with_limit(limit).with_prefix(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{Epoch, GroupId};
    use alloc::vec::Vec;

    #[test]
    fn transaction_may_end_before_its_position_but_not_within_it() {
        let since = ChainPosition { group: GroupId(1), epoch: Epoch(300), sequence: 70_000 };
        let whole = Transaction::new(Vec::new()).watching_missing(Version::ABSENT, since);
        let without_position = whole.clone().with_missing_since(None);
        let attempt = Attempt::from(ChainWrite::of(whole.clone()));
        let bytes = Envelope::Transaction.payload(&attempt).unwrap();

        let open = |length| open_transaction(&Attempt { then: Edit::Put(bytes.slice(..length)), ..attempt.clone() });
        let opened: Vec<_> = (0..=bytes.len()).filter_map(|length| Some((length, open(length)?))).collect();

        assert_eq!(opened, [(codec::encoded_size(&without_position), without_position), (bytes.len(), whole)]);
    }
}
