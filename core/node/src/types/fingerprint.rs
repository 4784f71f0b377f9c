//! Write fingerprints: tell the retry of a chain write from another write that reuses its request id.
//!
//! A fingerprint is computed from the update, which is all that the head's successors see. It covers the key, the value
//! written and whether that has a TTL. It does not cover the request's condition, the length of a TTL, or the operand of
//! an edit that depends on the old value.
//!
//! Fingerprints are stored and transmitted, so the hashes never change.

use super::chain_update::Edit;
use super::id::Key;
use super::operation::{Operation, Ttl};
use super::time::WallTime;
use super::transaction::Transaction;
use super::version::{Content, VersionedValue};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The fingerprints of a full deduplication table must fit in the meta of one message.
type ShortHash = [u8; 3];

/// Hashes of an update's key and of what it wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    key: ShortHash,
    content: ShortHash,
}

impl Fingerprint {
    /// Returns the fingerprint of an update. `written` is `None` if its condition failed.
    pub(crate) fn of(key: &Key, written: Option<&VersionedValue>) -> Self {
        let content = match written {
            Some(VersionedValue { content: Content::Value(value), expiry, .. }) => {
                content_hash(Some(value), expiry.is_some())
            }
            Some(VersionedValue { content: Content::Tombstone, .. }) | None => content_hash(None, false),
        };
        Self { key: key_hash(key), content: shorten(content) }
    }

    /// Returns whether a transaction on `key` can have produced the update. `is_met` says whether the update wrote.
    pub(crate) fn matches(self, is_met: bool, key: &Key, transaction: &Transaction, now: WallTime) -> bool {
        if self.key != key_hash(key) {
            return false;
        }
        if !is_met {
            return !transaction.is_unconditional();
        }
        let wrote = |value: Option<&[u8]>, has_ttl| self.content == shorten(content_hash(value, has_ttl));
        match transaction.operations() {
            [Operation::Write { then: Edit::Delete, .. }] => wrote(None, false),
            [Operation::Write { then: Edit::Put(value), ttl, .. }] => match ttl {
                Ttl::Clear => wrote(Some(value), false),
                Ttl::Keep => wrote(Some(value), false) || wrote(Some(value), true),
                Ttl::After(_) | Ttl::At(_) => wrote(Some(value), true) || ttl.has_passed(now) && wrote(None, false),
            },
            // The result depends on the old value, which is not kept.
            _ => true,
        }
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
