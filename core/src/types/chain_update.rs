//! Chain updates: the requests of a partition, as ordered and evaluated by the chain head.
//!
//! The head evaluates a request's condition once, and the result travels with the update. Successors and later heads
//! apply that result and never re-evaluate it. A request whose condition fails therefore still produces an update.
//!
//! An update's version encodes its sequence number. The timestamp field counts the partition's updates from 1 and
//! involves no clock. The dot holds the head's incarnation and the epoch in which it was head.
//!
//! Updates that have not been applied to the data rows are stored in rows of their own ([`RowKind::Chain`]), keyed by
//! sequence number. An applied update is reduced to a *stub*: its request id and result, kept to recognize retries.

use crate::types::id::{Boot, Epoch, Incarnation, Key, NamedRequest, RequestId};
use crate::types::limits::Limit;
use crate::types::row::{Row, RowKind, RowRange};
use crate::types::version::{Content, Expiry, Hlc, Record, Version, VersionedValue};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Number of stubs kept per partition.
pub const STUBS: u64 = Limit::ChainStubs.server_value() as u64;

/// A hash of a request's key and operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestHash(pub(crate) [u8; 6]);

/// One update of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    /// The update's sequence number and the head that assigned it.
    pub version: Version,
    /// The coordinator's id for the request that produced the update.
    pub request_id: RequestId,
    /// The client's id for the request, if it has one.
    pub named: Option<NamedRequest>,
    /// The hash of a request with a client's id, from cluster version 4 on.
    pub request_hash: Option<RequestHash>,
    /// The key.
    pub key: Key,
    /// The key's new content. `None` if the condition failed, and in a stub.
    pub content: Option<Content>,
    /// The TTL of the new value, if it has one.
    pub expiry: Option<Expiry>,
    /// Whether the request's condition held.
    pub is_met: bool,
}

impl Update {
    /// Returns the update's sequence number, starting at 1.
    pub fn sequence(&self) -> u64 {
        self.version.hlc.as_ticks()
    }

    /// Returns the epoch in which the update was sequenced.
    pub(crate) fn epoch(&self) -> Epoch {
        Epoch(self.version.dot.sequence)
    }

    /// Returns the version of the update with a given sequence number.
    pub fn version_at(sequence: u64, actor: crate::types::version::Actor, epoch: Epoch) -> Version {
        let hlc = Hlc::from_ticks(sequence)
            .expect("sequence numbers do not overflow: that takes 290,000 years at a million updates per second");
        Version { hlc, dot: crate::types::version::Dot { actor, sequence: epoch.0 } }
    }

    /// Returns the record that the update writes to the data rows, if any.
    pub fn record(&self) -> Option<Record> {
        Some(Record::versioned(self.version, self.content.clone()?).with_expiry(self.expiry))
    }

    /// Returns the key's state after the update, if it writes.
    pub(crate) fn written(&self) -> Option<VersionedValue> {
        Some(VersionedValue {
            version: self.version,
            content: self.content.clone()?,
            expiry: self.expiry.map(Box::new),
        })
    }

    /// Returns the expiry time of the value that the update writes, if it has one.
    pub(crate) fn expires_at(&self) -> Option<Hlc> {
        self.expiry?.ends
    }

    /// Makes the update write a value with a TTL, or without one, or a tombstone.
    pub(crate) fn writing(self, content: Content, expiry: Option<Expiry>) -> Self {
        Self { content: Some(content), expiry, is_met: true, ..self }
    }

    /// Returns a hash of the whole update. Members compare it, so it never changes.
    pub(crate) fn digest(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.encode())
    }

    /// Converts the update into its stub.
    #[must_use]
    pub fn into_stub(self) -> Self {
        Self { content: None, expiry: None, ..self }
    }

    /// Decodes a row value. Returns `None` if the bytes are not a valid update.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

/// Returns the row range of a partition's updates.
pub fn update_range(group: crate::types::id::GroupId, partition: crate::types::id::PartitionId) -> RowRange {
    RowRange { kind: RowKind::Chain, group, partition }
}

/// Returns the row of the update with a given sequence number. Row 0 sorts first and holds the [`ChainCheckpoint`].
pub fn row_at(range: RowRange, sequence: u64) -> Row {
    range.row(Bytes::copy_from_slice(&sequence.to_be_bytes()))
}

/// The durable progress of one chain replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainCheckpoint {
    /// All updates up to this sequence number have been applied to the data rows, except as `lacks` indicates.
    pub settled: u64,
    /// Set if the replica was still incomplete: writes after this sequence number may be missing.
    pub lacks: Option<u64>,
    /// The epoch in which the replica resumed taking updates after the chain had continued without it.
    pub joined: Epoch,
    /// Requests up to these ids no longer have a stub. A retry of one may already have been applied.
    pub forgotten: Forgotten,
    /// The same for client ids: a client up to these ids is unknown unless it has a row.
    pub strangers: Forgotten,
}

/// Eviction watermarks: for each node incarnation, the boot and number of the latest evicted request id or client id.
pub type Forgotten = BTreeMap<Incarnation, (Boot, u64)>;

/// Raises the watermark to cover a request.
pub fn forget(forgotten: &mut Forgotten, request: &RequestId) {
    let watermark = forgotten.entry(request.incarnation).or_default();
    *watermark = (*watermark).max((request.boot, request.counter));
}

impl ChainCheckpoint {
    /// Encodes it as a row value.
    pub fn encode(&self) -> Bytes {
        crate::types::codec::encode(self)
    }

    /// Decodes a row value. Returns `None` if the bytes are not a valid checkpoint.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

/// An atomic conditional write to one key of a chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The condition. If it fails, nothing changes.
    pub when: Condition,
    /// The edit to apply.
    pub then: Edit,
    /// Whether the reply includes the previous value.
    pub tells: bool,
}

/// A condition on a key's current state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// Always holds.
    #[default]
    Always,
    /// The key has no value.
    Absent,
    /// The key has a value.
    Present,
    /// The key's latest write, which may be a delete, has this version.
    Version(Version),
    /// The key has this value.
    Value(Bytes),
}

/// A change to a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    /// Sets the value.
    Put(Bytes),
    /// Deletes the value.
    Delete,
    /// Adds to a decimal integer value; a missing value counts as 0. Any other value fails the condition.
    Add(i64),
    /// Appends bytes to the value; a missing value counts as empty.
    Append(Bytes),
}

impl Condition {
    /// Returns whether the condition holds for a key with this version and value.
    pub(crate) fn holds(&self, version: Version, value: Option<&Bytes>) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => value.is_none(),
            Self::Present => value.is_some(),
            Self::Version(expected) => version == *expected,
            Self::Value(expected) => value == Some(expected),
        }
    }

    /// Returns the length of the value to compare with.
    pub(crate) fn bytes(&self) -> usize {
        if let Self::Value(value) = self { value.len() } else { 0 }
    }
}

impl Edit {
    /// Returns the length of the value to write.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Put(value) | Self::Append(value) => value.len(),
            Self::Delete | Self::Add(_) => 0,
        }
    }
}

impl Attempt {
    /// Creates an unconditional write that does not return the previous value.
    pub const fn unconditional(then: Edit) -> Self {
        Self { when: Condition::Always, then, tells: false }
    }

    /// Returns the lengths of the value to compare with and of the value to write.
    pub fn lengths(&self) -> [usize; 2] {
        [self.when.bytes(), self.then.bytes()]
    }

    /// Returns the total length of both values.
    pub fn bytes(&self) -> usize {
        self.lengths().iter().sum()
    }

    /// Returns the key's new content, given its current state. Returns `None` if the condition fails or the result is
    /// not a valid value.
    pub fn evaluate(&self, current: Option<&(Version, Content)>, bytes_max: usize) -> Option<Content> {
        let value = current.and_then(|(_, content)| match content {
            Content::Value(value) => Some(value),
            Content::Tombstone => None,
        });
        let is_met = self.when.holds(current.map_or(Version::ABSENT, |(version, _)| *version), value);
        let content = match &self.then {
            _ if !is_met => return None,
            Edit::Put(value) => Content::Value(value.clone()),
            Edit::Delete => Content::Tombstone,
            Edit::Add(by) => {
                let number: i64 = value.map_or(Some(0), |value| parse_integer(value))?;
                Content::Value(alloc::format!("{}", number.checked_add(*by)?).into())
            }
            Edit::Append(more) => {
                let before: &[u8] = value.map_or(&[], |value| value);
                Content::Value([before, more].concat().into())
            }
        };
        (content.len() <= bytes_max).then_some(content)
    }
}

/// Parses a value as an integer in canonical decimal form: no plus sign and no leading zeros.
pub fn parse_integer(value: &[u8]) -> Option<i64> {
    let text = core::str::from_utf8(value).ok()?;
    let number: i64 = text.parse().ok()?;
    (alloc::format!("{number}") == text).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn current(value: Option<&'static str>) -> Option<(Version, Content)> {
        let version = "7.n1.i2.3".parse().unwrap();
        value.map(|value| (version, Content::Value(Bytes::from_static(value.as_bytes()))))
    }
    fn value(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    #[test]
    fn condition_is_evaluated_against_current_state() {
        let tombstone = Some(("8.n1.i2.3".parse().unwrap(), Content::Tombstone));
        let version = |text: &str| Condition::Version(text.parse().unwrap());
        for (when, empty, deleted, present) in [
            (Condition::Always, true, true, true),
            (Condition::Absent, true, true, false),
            (Condition::Present, false, false, true),
            (Condition::Value(value("v")), false, false, true),
            (Condition::Value(value("w")), false, false, false),
            (Condition::Version(Version::ABSENT), true, false, false),
            (version("7.n1.i2.3"), false, false, true),
            (version("8.n1.i2.3"), false, true, false),
        ] {
            let attempt = Attempt { when, then: Edit::Delete, tells: true };
            let met = |held: Option<&(Version, Content)>| attempt.evaluate(held, 9).is_some();
            assert_eq!(
                (met(None), met(tombstone.as_ref()), met(current(Some("v")).as_ref())),
                (empty, deleted, present),
                "{attempt:?}"
            );
        }
    }

    #[test]
    fn edit_fails_unless_result_is_a_valid_value() {
        let on = |then: Edit, before: Option<&'static str>| {
            Attempt::unconditional(then).evaluate(current(before).as_ref(), 4)
        };
        let is = |text: &'static str| Some(Content::Value(value(text)));
        assert_eq!(on(Edit::Add(2), None), is("2"));
        assert_eq!(on(Edit::Add(-5), Some("3")), is("-2"));
        for invalid in ["", "x", "+1", "01", " 1", "1.0", "9223372036854775808"] {
            assert_eq!(on(Edit::Add(1), Some(invalid)), None, "{invalid}");
        }
        assert_eq!(on(Edit::Add(1), Some("9223372036854775807")), None, "the sum overflows");
        assert_eq!(on(Edit::Append(value("cd")), Some("ab")), is("abcd"));
        assert_eq!(on(Edit::Append(value("cde")), Some("ab")), None, "the result exceeds the size limit");
        assert_eq!(on(Edit::Append(value("")), None), is(""));
    }

    #[test]
    fn rows_sort_by_sequence_with_checkpoint_first() {
        let range = update_range(crate::types::id::GroupId(1), crate::types::id::PartitionId(2));
        let sequences = [0, 1, 255, 256, 1 << 40];
        assert!(sequences.array_windows().all(|&[a, b]| row_at(range, a) < row_at(range, b)));
        assert_eq!(Update::decode(&ChainCheckpoint::default().encode()), None);
    }
}
