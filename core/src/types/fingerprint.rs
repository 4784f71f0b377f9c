//! Write fingerprints: tell the retry of a chain write from another write that reuses its request id.
//!
//! From cluster version 4 on, the head hashes the request, and the hash travels with the update. It covers the key, and the
//! kind and operand of each operation. It leaves out conditions, so that a put can read the result of a compare-and-set,
//! and the length of a TTL, which a host computes anew from an absolute time.
//!
//! An earlier update has no such hash, and its fingerprint is computed from what it wrote. That verifies a put or a
//! delete, but no edit that depends on the old value.
//!
//! Fingerprints are stored and transmitted, so the hashes never change.

use super::chain_update::{Edit, RequestHash};
use super::id::Key;
use super::operation::{Operation, Ttl};
use super::time::WallTime;
use super::transaction::Transaction;
use super::version::{Content, VersionedValue};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The fingerprints of a full deduplication table must fit in the meta of one message.
type ShortHash = [u8; 3];

/// What is known of the request behind a result. In postcard, the first two variants read as an `Option`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Fingerprint {
    /// Release 0.2.0 or an earlier one has stored or sent the result, or only its stub is left.
    #[default]
    Missing,
    OfUpdate(UpdateHash),
    /// Needs cluster version 4.
    OfRequest(RequestHash),
}

/// Hashes of an update's key and of what it wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UpdateHash {
    key: ShortHash,
    content: ShortHash,
}

/// The result of comparing a request with the fingerprint that is recorded for its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Same,
    Different,
    /// The key is the same, but the fingerprint does not show the operand.
    Undecided,
}

impl Fingerprint {
    /// Compares a transaction on `key` with the recorded request. `is_met` says whether that has written.
    pub(crate) fn compare(self, is_met: bool, key: &Key, transaction: &Transaction, now: WallTime) -> Comparison {
        if !is_met && transaction.is_unconditional() {
            return Comparison::Different;
        }
        let is_same = match self {
            Self::OfRequest(hash) => Some(hash == RequestHash::of(key, transaction)),
            Self::OfUpdate(hash) if hash.key != key_hash(key) => Some(false),
            Self::OfUpdate(hash) if is_met => hash.is_result_of(transaction, now),
            // The result says only that nothing was written, which is true for any request.
            Self::OfUpdate(_) | Self::Missing => (!is_met).then_some(true),
        };
        match is_same {
            Some(true) => Comparison::Same,
            Some(false) => Comparison::Different,
            None => Comparison::Undecided,
        }
    }
}

impl UpdateHash {
    /// `written` is `None` if the update's condition failed.
    pub(crate) fn of(key: &Key, written: Option<&VersionedValue>) -> Self {
        let content = match written {
            Some(VersionedValue { content: Content::Value(value), expiry, .. }) => {
                content_hash(Some(value), expiry.is_some())
            }
            Some(VersionedValue { content: Content::Tombstone, .. }) | None => content_hash(None, false),
        };
        Self { key: key_hash(key), content: shorten(content) }
    }

    /// Returns whether a transaction writes this content, or `None` if that depends on the old value, which is not kept.
    fn is_result_of(self, transaction: &Transaction, now: WallTime) -> Option<bool> {
        let wrote = |value: Option<&[u8]>, has_ttl| self.content == shorten(content_hash(value, has_ttl));
        Some(match transaction.operations() {
            [Operation::Write { then: Edit::Delete, .. }] => wrote(None, false),
            [Operation::Write { then: Edit::Put(value), ttl, .. }] => match ttl {
                Ttl::Clear => wrote(Some(value), false),
                Ttl::Keep => wrote(Some(value), false) || wrote(Some(value), true),
                Ttl::After(_) | Ttl::At(_) => wrote(Some(value), true) || ttl.has_passed(now) && wrote(None, false),
            },
            _ => return None,
        })
    }
}

impl RequestHash {
    pub(crate) fn of(key: &Key, transaction: &Transaction) -> Self {
        let hash = transaction.operations().iter().fold(xxh3_64_with_seed(key.bytes(), 0), |earlier, operation| {
            let (kind, number, bytes): (u64, u64, &[u8]) = match operation {
                Operation::Read => (0, 0, &[]),
                Operation::Write { then: Edit::Put(value), .. } => (1, 0, value),
                Operation::Write { then: Edit::Delete, .. } => (2, 0, &[]),
                Operation::Write { then: Edit::Add(amount), .. } => (3, amount.cast_unsigned(), &[]),
                Operation::Write { then: Edit::Append(suffix), .. } => (4, 0, suffix),
                Operation::Expire { .. } => (5, 0, &[]),
                Operation::AddDecimal(amount) => (6, 0, amount),
                Operation::SetRange { offset, bytes } => (7, *offset, bytes),
                Operation::SetBit { offset, is_set } => (8 + u64::from(*is_set), *offset, &[]),
            };
            let ttl = match operation.ttl() {
                Ttl::Keep => 0,
                Ttl::Clear => 1,
                Ttl::After(_) | Ttl::At(_) => 2,
            };
            let fields = [earlier, kind, number, xxh3_64_with_seed(bytes, 1), ttl];
            xxh3_64_with_seed(fields.map(u64::to_le_bytes).as_flattened(), 0)
        });
        let [short @ .., _, _] = hash.to_le_bytes();
        Self(short)
    }
}

/// Returns the hash of a put of `value`, or of a delete if there is none.
pub(crate) fn content_hash(value: Option<&[u8]>, has_ttl: bool) -> u64 {
    let hash = value.map_or(0, |value| xxh3_64_with_seed(value, 1));
    // A second seed would not do: for short values, a small change of the seed can cancel a change of one byte.
    if has_ttl && value.is_some() { !hash } else { hash }
}

fn key_hash(key: &Key) -> ShortHash {
    shorten(xxh3_64_with_seed(key.bytes(), 0))
}

fn shorten(hash: u64) -> ShortHash {
    let [first, second, third, ..] = hash.to_le_bytes();
    [first, second, third]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::message::{Body, ChainMessage};
    use crate::tests::{CHAIN, REQUEST, frame, key, version};
    use crate::types::chain_update::{Condition, Update};
    use crate::types::codec;
    use crate::types::time::Duration;
    use alloc::vec;

    const GOLDEN: [u8; 6] = [149, 109, 141, 101, 233, 223];

    #[test]
    fn request_hash_is_fixed_and_ignores_conditions_and_the_length_of_a_ttl() {
        for (when, seconds) in [(Condition::Always, 1), (Condition::Present, 9)] {
            let transaction = Transaction::new(vec![
                Operation::Write { when: Condition::Always, then: Edit::Add(-5), ttl: Ttl::Keep },
                Operation::Write { when, then: Edit::Put("v".into()), ttl: Ttl::After(Duration::from_secs(seconds)) },
            ]);
            assert_eq!(RequestHash::of(&Key::new("k".into()).unwrap(), &transaction), RequestHash(GOLDEN));
        }
    }

    #[test]
    fn request_hash_has_golden_bytes_in_rows_and_survives_a_frame() {
        assert_eq!(codec::encode(&Fingerprint::OfRequest(RequestHash(GOLDEN))), [&[2][..], &GOLDEN].concat());

        let plain = Update {
            version: version(),
            request_id: REQUEST,
            named: None,
            request_hash: None,
            key: key(),
            content: Some(Content::Tombstone),
            expiry: None,
            is_met: true,
        };
        let hashed = Update { request_hash: Some(RequestHash(GOLDEN)), ..plain.clone() };
        assert_eq!(hashed.encode(), [plain.encode().strip_suffix(&[1]).unwrap(), &[2, 1], &GOLDEN].concat());
        let append = |update: Update| frame(Body::Chain(ChainMessage::Append { of: CHAIN, update: update.into() }));
        assert_ne!(append(hashed), append(plain));
    }
}
