//! Records: a replica's state for one key, consisting of its values and their causal metadata.
//!
//! A record carries its own kind, so storage, messaging and repair can handle it without knowing its keyspace. `lww`
//! and `register` keyspaces store one versioned value, and [`Record::join`] keeps the higher version. `siblings`
//! keyspaces store every value that has not been superseded: see [`Siblings`]. For every kind, `join` is associative,
//! commutative and idempotent, so a replica may receive writes in any order and any number of times.
//!
//! Protocols never pick the greater of two records. They compare summaries with `covers`, and join the records.

use super::siblings::{Siblings, VERSION_BYTES, decode_version, encode_version, take_version};
use super::{Expiry, Hlc, Summary, Version};
use crate::types::non_empty::NonEmpty;
use alloc::boxed::Box;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// The payload of a write: a value or a tombstone.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// A value of 0 bytes to 1 MiB.
    Value(Bytes),
    /// A deletion. It is stored so that an older write arriving late cannot resurrect the key.
    Tombstone,
}

/// A replica's state for one key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Record {
    /// The newest write (last-write-wins).
    Stamped(VersionedValue),
    /// All writes that have not been superseded. Boxed to keep the enum small.
    Siblings(Box<Siblings>),
}

impl From<Siblings> for Record {
    fn from(siblings: Siblings) -> Self {
        Self::Siblings(Box::new(siblings))
    }
}

/// A single write: its version, content and expiry.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionedValue {
    /// The write's position in the key's order.
    pub version: Version,
    /// The written content. Becomes a tombstone when an expired value is removed.
    pub content: Content,
    /// The value's expiry, if one was ever set. Boxed to keep records without a TTL small.
    pub expiry: Option<Box<Expiry>>,
}

/// The current values of a key: one value, or concurrent siblings in the same order on every node.
pub type Values = NonEmpty<Bytes>;

impl Content {
    /// Returns the length of the value in bytes, or 0 for a tombstone.
    pub fn len(&self) -> usize {
        match self {
            Self::Value(value) => value.len(),
            Self::Tombstone => 0,
        }
    }
    /// Returns whether this is an empty value or a tombstone.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl core::fmt::Debug for Content {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Value(value) if value.len() <= 32 => write!(f, "\"{}\"", value.escape_ascii()),
            Self::Value(value) => write!(f, "\"{}\"… ({} bytes)", value.slice(..32).escape_ascii(), value.len()),
            Self::Tombstone => f.write_str("tombstone"),
        }
    }
}

impl core::fmt::Debug for VersionedValue {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut debug = f.debug_struct("Stamped");
        debug.field("version", &self.version).field("content", &self.content);
        // Most records never have an expiry.
        if let Some(expiry) = &self.expiry {
            debug.field("expiry", expiry);
        }
        debug.finish()
    }
}

impl Record {
    /// Creates a record of a single write, without an expiry.
    pub const fn versioned(version: Version, content: Content) -> Self {
        Self::Stamped(VersionedValue { version, content, expiry: None })
    }

    /// Returns this record with its expiry replaced. Has no effect on a `siblings` record.
    #[must_use]
    #[inline]
    pub fn with_expiry(self, expiry: Option<Expiry>) -> Self {
        match self {
            Self::Stamped(versioned) => Self::Stamped(VersionedValue { expiry: expiry.map(Box::new), ..versioned }),
            // Each sibling has its own expiry.
            Self::Siblings(_) => self,
        }
    }

    /// Returns the summary of the writes this record has seen.
    #[inline]
    pub fn summary(&self) -> Summary {
        match self {
            Self::Stamped(VersionedValue { version, expiry, .. }) => Summary::with_expiry(*version, expiry.as_deref()),
            Self::Siblings(siblings) => siblings.summary(),
        }
    }

    /// Merges two records into one that has seen the writes of both.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        match (self, other) {
            (Self::Stamped(stored), Self::Stamped(incoming)) => {
                let order = (incoming.version, &incoming.expiry).cmp(&(stored.version, &stored.expiry));
                // At equal version and expiry, a tombstone means that the value expired. It must not be resurrected.
                let has_expired = order.is_eq() && incoming.content == Content::Tombstone;
                Self::Stamped(if order.is_gt() || has_expired { incoming } else { stored })
            }
            (Self::Siblings(stored), Self::Siblings(incoming)) => (*stored).join(*incoming).into(),
            // A key never changes its mode, and replicas reject records of another mode, so a correct peer cannot cause
            // this.
            (siblings @ Self::Siblings(_), Self::Stamped(_)) | (Self::Stamped(_), siblings @ Self::Siblings(_)) => {
                siblings
            }
        }
    }

    /// Merges `incoming` into the `stored` record, if there is one.
    #[must_use]
    pub fn joined(stored: Option<Self>, incoming: Self) -> Self {
        match stored {
            Some(stored) => stored.join(incoming),
            None => incoming,
        }
    }

    /// Returns the values that are live at time `at`, newest first. Returns `None` if the key is deleted or all values
    /// have expired.
    pub fn values(&self, at: Hlc) -> Option<Values> {
        let is_live = |expires_at: Option<Hlc>| expires_at.is_none_or(|expires_at| expires_at > at);
        match self {
            Self::Siblings(siblings) => {
                let live = siblings.values().iter().rev().filter(|sibling| is_live(sibling.ends));
                NonEmpty::of(live.map(|sibling| sibling.value.clone()).collect())
            }
            Self::Stamped(VersionedValue { content: Content::Value(value), expiry, .. }) => {
                let expires_at = expiry.as_ref().and_then(|expiry| expiry.ends);
                is_live(expires_at).then(|| Values::one(value.clone()))
            }
            Self::Stamped(VersionedValue { content: Content::Tombstone, .. }) => None,
        }
    }

    /// Returns the causal context for a client that is shown only the newest value live at `at`. Returns `None` unless
    /// the record has multiple siblings.
    pub(crate) fn context_of_newest_value(&self, at: Hlc) -> Option<Summary> {
        match self {
            Self::Siblings(siblings) if siblings.values().len() > 1 => Some(siblings.context_of_newest_value(at)),
            Self::Siblings(_) | Self::Stamped(_) => None,
        }
    }

    /// Returns the expiry time of the newest value that is live at `at`, if it has one.
    pub(crate) fn newest_value_expiry(&self, at: Hlc) -> Option<Hlc> {
        let is_live = |expires_at: &Option<Hlc>| expires_at.is_none_or(|expires_at| expires_at > at);
        match self {
            Self::Siblings(siblings) => siblings.values().iter().rev().map(|sibling| sibling.ends).find(is_live)?,
            Self::Stamped(_) => self.earliest_expiry().filter(|expires_at| *expires_at > at),
        }
    }

    /// Returns the time by which all values have expired, unless one never does.
    pub(crate) fn last_expiry(&self) -> Option<Hlc> {
        match self {
            Self::Siblings(siblings) => {
                siblings.values().iter().try_fold(Hlc::ZERO, |last, sibling| Some(last.max(sibling.ends?)))
            }
            Self::Stamped(_) => self.earliest_expiry(),
        }
    }

    /// Returns the earliest expiry time of any value.
    pub fn earliest_expiry(&self) -> Option<Hlc> {
        match self {
            Self::Siblings(siblings) => siblings.earliest_expiry(),
            Self::Stamped(VersionedValue { content: Content::Value(_), expiry: Some(expiry), .. }) => expiry.ends,
            Self::Stamped(_) => None,
        }
    }

    /// Removes the values that have expired by time `by`. The summary is unchanged.
    #[must_use]
    pub fn without_expired(self, by: Hlc) -> Self {
        match self {
            Self::Siblings(siblings) => siblings.without_expired(by).into(),
            Self::Stamped(versioned)
                if versioned.expiry.as_ref().and_then(|expiry| expiry.ends).is_some_and(|at| at <= by) =>
            {
                Self::Stamped(VersionedValue { content: Content::Tombstone, ..versioned })
            }
            Self::Stamped(_) => self,
        }
    }

    /// Takes each value from the same version in `source`. Returns `None` if that lacks one of them.
    pub(crate) fn with_values_of(self, source: &Self) -> Option<Self> {
        match (self, source) {
            (record, _) if record.is_deleted() => Some(record),
            (Self::Stamped(own), Self::Stamped(other)) => {
                let has_value = own.version == other.version && !source.is_deleted();
                has_value.then(|| Self::Stamped(VersionedValue { content: other.content.clone(), ..own }))
            }
            (Self::Siblings(own), Self::Siblings(other)) => own.with_values_of(other).map(Self::from),
            (Self::Stamped(_), Self::Siblings(_)) | (Self::Siblings(_), Self::Stamped(_)) => None,
        }
    }

    /// Returns whether the record has no value, which means that the key is deleted.
    pub fn is_deleted(&self) -> bool {
        match self {
            Self::Stamped(VersionedValue { content, .. }) => *content == Content::Tombstone,
            Self::Siblings(siblings) => siblings.values().is_empty(),
        }
    }

    /// Returns the version of each value, expired or not.
    pub fn value_versions(&self) -> impl Iterator<Item = Version> + '_ {
        let (single, siblings) = match self {
            Self::Stamped(versioned) => ((!self.is_deleted()).then_some(versioned.version), &[][..]),
            Self::Siblings(siblings) => (None, siblings.values()),
        };
        single.into_iter().chain(siblings.iter().map(|sibling| sibling.version))
    }

    /// Returns whether the record has a value at or below a GC floor. A floor of zero has never been raised.
    pub(crate) fn has_value_up_to(&self, floor: Hlc) -> bool {
        floor > Hlc::ZERO && self.value_versions().any(|version| version.hlc <= floor)
    }

    /// Returns the total size of the values in bytes.
    pub fn value_bytes(&self) -> usize {
        match self {
            Self::Stamped(VersionedValue { content, .. }) => content.len(),
            Self::Siblings(siblings) => siblings.value_bytes(),
        }
    }
}

/// Tag values for the first byte of an encoded record.
const TOMBSTONE: u8 = 1;
const VALUE: u8 = 2;
const SIBLINGS: u8 = 3;
const WITH_EXPIRY: u8 = 4;
const SIBLINGS_WITH_EXPIRY: u8 = 5;
/// Size of the tag and the version.
const VERSIONED_HEADER_BYTES: usize = 1 + VERSION_BYTES;

/// The encoding of a record, shared by the log and the tree. The first byte is a tag:
///
/// - 1 (tombstone) or 2 (value): the version (HLC `u64`, node `u32`, incarnation `u64` and sequence `u64`,
///   little-endian), then the value up to the end.
/// - 3: encoded siblings.
/// - 4: an expiry, followed by a record with tag 1 or 2.
/// - 5: encoded siblings, at least one of which has an expiry.
impl Record {
    /// Returns the encoded size in bytes.
    #[inline]
    pub fn encoded_bytes(&self) -> usize {
        match self {
            Self::Stamped(VersionedValue { content, expiry, .. }) => {
                VERSIONED_HEADER_BYTES + content.len() + expiry.as_ref().map_or(0, |_| 1 + Expiry::BYTES)
            }
            Self::Siblings(siblings) => 1 + siblings.encoded_bytes(),
        }
    }

    /// Appends the encoding except for the trailing value, and returns that value so that the log can share its buffer
    /// with the incoming message. Tombstones and siblings have no trailing value.
    pub fn put_head(&self, out: &mut BytesMut) -> Option<&Bytes> {
        let VersionedValue { version, content, expiry } = match self {
            Self::Stamped(versioned) => versioned,
            Self::Siblings(siblings) => {
                out.put_u8(if siblings.has_expiry() { SIBLINGS_WITH_EXPIRY } else { SIBLINGS });
                siblings.encode_into(out);
                return None;
            }
        };
        if let Some(expiry) = expiry {
            out.put_u8(WITH_EXPIRY);
            expiry.encode_into(out);
        }
        let mut header =
            [if matches!(content, Content::Tombstone) { TOMBSTONE } else { VALUE }; VERSIONED_HEADER_BYTES];
        header[1..].copy_from_slice(&encode_version(*version));
        out.extend_from_slice(&header);
        match content {
            Content::Value(value) => Some(value),
            Content::Tombstone => None,
        }
    }

    /// Encodes the record.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.encoded_bytes());
        if let Some(value) = self.put_head(&mut out) {
            out.put_slice(value);
        }
        out.freeze()
    }

    /// Decodes a record whose values are slices of `bytes`. Returns `None` for malformed input, since a disk may return
    /// anything.
    pub fn decode(mut bytes: Bytes) -> Option<Self> {
        let mut kind = bytes.try_get_u8().ok()?;
        if let SIBLINGS | SIBLINGS_WITH_EXPIRY = kind {
            return Siblings::decode(bytes, kind == SIBLINGS_WITH_EXPIRY).map(Self::from);
        }
        let mut expiry = None;
        if kind == WITH_EXPIRY {
            expiry = Some(Expiry::decode_from(&mut bytes)?);
            kind = bytes.try_get_u8().ok()?;
        }
        let version = take_version(&mut bytes)?;
        let content = match kind {
            TOMBSTONE if bytes.is_empty() => Content::Tombstone,
            VALUE => Content::Value(bytes),
            _ => return None,
        };
        Some(Self::Stamped(VersionedValue { version, content, expiry: expiry.map(Box::new) }))
    }

    /// Copies values shorter than `below` bytes into their own buffers, so that a long-lived record does not keep a
    /// whole read buffer alive.
    #[must_use]
    pub fn detached(self, below: usize) -> Self {
        match self {
            Self::Stamped(VersionedValue { version, content: Content::Value(value), expiry })
                if value.len() < below =>
            {
                let content = Content::Value(Bytes::copy_from_slice(&value));
                Self::Stamped(VersionedValue { version, content, expiry })
            }
            Self::Stamped(versioned) => Self::Stamped(versioned),
            // Siblings share one buffer, so always copy them: one value must not keep the others alive.
            Self::Siblings(siblings) => siblings.detached().into(),
        }
    }
}

/// Returns the version in an encoded record that holds a single value without an expiry.
#[inline]
pub fn plain_value_version(encoded: &[u8]) -> Option<Version> {
    decode_version(encoded.strip_prefix(&[VALUE])?.first_chunk()?)
}

impl Record {
    /// Replaces every value with an empty one. The record still joins as before, but must never be stored.
    #[must_use]
    pub fn with_empty_values(self) -> Self {
        match self {
            Self::Siblings(siblings) => siblings.with_empty_values().into(),
            Self::Stamped(versioned @ VersionedValue { content: Content::Value(_), .. }) => {
                Self::Stamped(VersionedValue { content: Content::Value(Bytes::new()), ..versioned })
            }
            Self::Stamped(_) => self,
        }
    }

    /// Returns whether a value is empty. If the record was read as metadata, that value may have been left out.
    pub fn has_empty_value(&self) -> bool {
        match self {
            Self::Stamped(VersionedValue { content, .. }) => {
                matches!(content, Content::Value(value) if value.is_empty())
            }
            Self::Siblings(siblings) => siblings.values().iter().any(|sibling| sibling.value.is_empty()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{Incarnation, NodeId};
    use crate::types::version::{Actor, Dot, Hlc};
    use proptest::prelude::*;

    fn record() -> impl Strategy<Value = Record> {
        let expiry = proptest::option::of((0u64..3, proptest::option::of(0u64..3)));
        (0u64..4, 0u32..3, 0u64..3, expiry, any::<bool>()).prop_map(|(ticks, node, sequence, expiry, has_expired)| {
            let actor = Actor { node: NodeId(node), incarnation: Incarnation(1) };
            let version = Version { hlc: Hlc::from_ticks(ticks).unwrap(), dot: Dot { actor, sequence } };
            // A version identifies one write, so derive the content from the version.
            let content = if sequence == 0 {
                Content::Tombstone
            } else {
                Content::Value(alloc::format!("{version}").into_bytes().into())
            };
            let at = |ticks| Hlc::from_ticks(ticks).unwrap();
            let expiry = expiry.map(|(set_at, expires_at)| Expiry { said: at(set_at), ends: expires_at.map(at) });
            let record = Record::versioned(version, content).with_expiry(expiry);
            if has_expired { record.without_expired(Hlc::MAX) } else { record }
        })
    }
    fn merged(a: &Record, b: &Record) -> Record {
        a.clone().join(b.clone())
    }

    proptest! {
        #[test]
        fn join_is_commutative(a in record(), b in record()) {
            prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        }
        #[test]
        fn join_is_associative(a in record(), b in record(), c in record()) {
            prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        }
        #[test]
        fn join_is_idempotent(a in record(), b in record()) {
            prop_assert_eq!(merged(&merged(&a, &b), &b), merged(&a, &b));
            prop_assert_eq!(merged(&a, &a), a);
        }
        #[test]
        fn summary_of_join_is_join_of_summaries(a in record(), b in record()) {
            let (both, mut summary) = (merged(&a, &b).summary(), a.summary());
            summary.join(&b.summary());
            prop_assert!(both.covers(&a.summary()) && both.covers(&b.summary()));
            prop_assert_eq!(both, summary);
        }
    }

    #[test]
    fn record_round_trips_and_malformed_bytes_are_rejected() {
        let value = Record::versioned("17.n2.i9.4".parse().unwrap(), Content::Value(Bytes::from_static(b"v")));
        let deleted = Record::versioned("18.n2.i9.5".parse().unwrap(), Content::Tombstone);
        for record in [&value, &deleted] {
            let bytes = record.encode();
            assert_eq!((bytes.len(), Record::decode(bytes.clone())), (record.encoded_bytes(), Some(record.clone())));
            for length in 0..VERSIONED_HEADER_BYTES {
                assert_eq!(Record::decode(bytes.slice(..length)), None, "{length} bytes");
            }
        }
        let changed = |at: usize, byte: u8| {
            let mut bytes = value.encode().to_vec();
            bytes[at] = byte;
            Record::decode(bytes.into())
        };
        assert_eq!(changed(0, TOMBSTONE), None, "a tombstone has no value");
        assert_eq!(changed(0, 4), None, "wrong tag");
        assert_eq!(changed(8, 0xff), None, "timestamp out of range");
    }
}
