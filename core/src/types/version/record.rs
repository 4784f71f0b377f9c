//! Records: a replica's state for one key, consisting of its values and their causal metadata.
//!
//! A record carries its own kind, so storage, messaging and repair can handle it without knowing its keyspace. `lww`
//! and `register` keyspaces store one versioned value, and [`Record::join`] keeps the higher version. `siblings`
//! keyspaces store every value that has not been superseded: see [`Siblings`]. For every kind, `join` is associative,
//! commutative and idempotent, so a replica may receive writes in any order and any number of times.
//!
//! Protocols never pick the greater of two records. They compare summaries with `covers`, and join the records.

use super::siblings::{Siblings, VERSION_BYTES, put_version, take_version};
use super::{Expiry, Hlc, Summary, Version};
use crate::types::non_empty::Several;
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
    Stamped(Stamped),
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
pub struct Stamped {
    /// The write's position in the key's order.
    pub version: Version,
    /// The written content. Becomes a tombstone when an expired value is removed.
    pub content: Content,
    /// The value's expiry, if one was ever set. Boxed to keep records without a TTL small.
    pub expiry: Option<Box<Expiry>>,
}

/// The current values of a key: one value, or concurrent siblings in the same order on every node.
pub type Values = Several<Bytes>;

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

impl core::fmt::Debug for Stamped {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut told = f.debug_struct("Stamped");
        told.field("version", &self.version).field("content", &self.content);
        // Most records never have an expiry.
        if let Some(expiry) = &self.expiry {
            told.field("expiry", expiry);
        }
        told.finish()
    }
}

impl Record {
    /// Creates a record of a single write, without an expiry.
    pub const fn stamped(version: Version, content: Content) -> Self {
        Self::Stamped(Stamped { version, content, expiry: None })
    }

    /// Returns this record with its expiry replaced. Has no effect on a `siblings` record.
    #[must_use]
    pub fn ending(self, expiry: Option<Expiry>) -> Self {
        match self {
            Self::Stamped(stamped) => Self::Stamped(Stamped { expiry: expiry.map(Box::new), ..stamped }),
            // Each sibling has its own expiry.
            Self::Siblings(_) => self,
        }
    }

    /// Returns the summary of the writes this record has seen.
    pub fn summary(&self) -> Summary {
        match self {
            Self::Stamped(Stamped { version, expiry, .. }) => Summary::ending(*version, expiry.as_deref()),
            Self::Siblings(siblings) => siblings.summary(),
        }
    }

    /// Merges two records into one that has seen the writes of both.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        match (self, other) {
            (Self::Stamped(held), Self::Stamped(came)) => {
                let order = (came.version, &came.expiry).cmp(&(held.version, &held.expiry));
                // At equal version and expiry, a tombstone means that the value expired. It must not be resurrected.
                let has_ended = order.is_eq() && came.content == Content::Tombstone;
                Self::Stamped(if order.is_gt() || has_ended { came } else { held })
            }
            (Self::Siblings(held), Self::Siblings(came)) => (*held).join(*came).into(),
            // A key never changes its mode, and replicas reject records of another mode, so a correct peer cannot cause
            // this.
            (siblings @ Self::Siblings(_), Self::Stamped(_)) | (Self::Stamped(_), siblings @ Self::Siblings(_)) => {
                siblings
            }
        }
    }

    /// Merges `incoming` into the `stored` record, if there is one.
    #[must_use]
    pub fn joined(held: Option<Self>, came: Self) -> Self {
        match held {
            Some(held) => held.join(came),
            None => came,
        }
    }

    /// Returns the values that are live at time `at`, newest first. Returns `None` if the key is deleted or all values
    /// have expired.
    pub fn values(&self, at: Hlc) -> Option<Values> {
        let stands = |ends: Option<Hlc>| ends.is_none_or(|ends| ends > at);
        match self {
            Self::Siblings(siblings) => {
                let standing = siblings.values().iter().rev().filter(|sibling| stands(sibling.ends));
                Several::of(standing.map(|sibling| sibling.value.clone()).collect())
            }
            Self::Stamped(Stamped { content: Content::Value(value), expiry, .. }) => {
                let ends = expiry.as_ref().and_then(|expiry| expiry.ends);
                stands(ends).then(|| Values::one(value.clone()))
            }
            Self::Stamped(Stamped { content: Content::Tombstone, .. }) => None,
        }
    }

    /// Returns the causal context for a client that is shown only the newest value live at `at`. Returns `None` unless
    /// the record has multiple siblings.
    pub fn seen_with_newest(&self, at: Hlc) -> Option<Summary> {
        match self {
            Self::Siblings(siblings) if siblings.values().len() > 1 => Some(siblings.seen_with_newest(at)),
            Self::Siblings(_) | Self::Stamped(_) => None,
        }
    }

    /// Returns the expiry time of the newest value that is live at `at`, if it has one.
    pub fn newest_ends(&self, at: Hlc) -> Option<Hlc> {
        let stands = |ends: &Option<Hlc>| ends.is_none_or(|ends| ends > at);
        match self {
            Self::Siblings(siblings) => siblings.values().iter().rev().map(|sibling| sibling.ends).find(stands)?,
            Self::Stamped(_) => self.ends().filter(|ends| *ends > at),
        }
    }

    /// Returns the earliest expiry time of any value.
    pub fn ends(&self) -> Option<Hlc> {
        match self {
            Self::Siblings(siblings) => siblings.ends(),
            Self::Stamped(Stamped { content: Content::Value(_), expiry: Some(expiry), .. }) => expiry.ends,
            Self::Stamped(_) => None,
        }
    }

    /// Removes the values that have expired by time `by`. The summary is unchanged.
    #[must_use]
    pub fn without_ended(self, by: Hlc) -> Self {
        match self {
            Self::Siblings(siblings) => siblings.without_ended(by).into(),
            Self::Stamped(stamped)
                if stamped.expiry.as_ref().and_then(|expiry| expiry.ends).is_some_and(|at| at <= by) =>
            {
                Self::Stamped(Stamped { content: Content::Tombstone, ..stamped })
            }
            Self::Stamped(_) => self,
        }
    }

    /// Returns whether the record has no value, which means that the key is deleted.
    pub fn is_deleted(&self) -> bool {
        match self {
            Self::Stamped(Stamped { content, .. }) => *content == Content::Tombstone,
            Self::Siblings(siblings) => siblings.values().is_empty(),
        }
    }

    /// Returns the total size of the values in bytes.
    pub fn value_bytes(&self) -> usize {
        match self {
            Self::Stamped(Stamped { content, .. }) => content.len(),
            Self::Siblings(siblings) => siblings.value_bytes(),
        }
    }
}

/// Tag values for the first byte of an encoded record.
const DELETED: u8 = 1;
const VALUE: u8 = 2;
const SIBLINGS: u8 = 3;
const ENDING: u8 = 4;
const SIBLINGS_ENDING: u8 = 5;
/// Size of the tag and the version.
const STAMPED_HEAD_BYTES: usize = 1 + VERSION_BYTES;

/// The encoding of a record, shared by the log and the tree. The first byte is a tag:
///
/// - 1 (tombstone) or 2 (value): the version (HLC `u64`, node `u32`, incarnation `u64` and sequence `u64`,
///   little-endian), then the value up to the end.
/// - 3: encoded siblings.
/// - 4: an expiry, followed by a record with tag 1 or 2.
/// - 5: encoded siblings, at least one of which has an expiry.
impl Record {
    /// Returns the encoded size in bytes.
    pub fn encoded_bytes(&self) -> usize {
        match self {
            Self::Stamped(Stamped { content, expiry, .. }) => {
                STAMPED_HEAD_BYTES + content.len() + expiry.as_ref().map_or(0, |_| 1 + Expiry::BYTES)
            }
            Self::Siblings(siblings) => 1 + siblings.encoded_bytes(),
        }
    }

    /// Appends the encoding except for the trailing value, and returns that value so that the log can share its buffer
    /// with the incoming message. Tombstones and siblings have no trailing value.
    pub fn put_head(&self, out: &mut BytesMut) -> Option<&Bytes> {
        let Stamped { version, content, expiry } = match self {
            Self::Stamped(stamped) => stamped,
            Self::Siblings(siblings) => {
                out.put_u8(if siblings.some_end() { SIBLINGS_ENDING } else { SIBLINGS });
                siblings.put(out);
                return None;
            }
        };
        if let Some(expiry) = expiry {
            out.put_u8(ENDING);
            expiry.put(out);
        }
        out.put_u8(if *content == Content::Tombstone { DELETED } else { VALUE });
        put_version(out, *version);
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
        if let SIBLINGS | SIBLINGS_ENDING = kind {
            return Siblings::take(bytes, kind == SIBLINGS_ENDING).map(Self::from);
        }
        let mut expiry = None;
        if kind == ENDING {
            expiry = Some(Expiry::take(&mut bytes)?);
            kind = bytes.try_get_u8().ok()?;
        }
        let version = take_version(&mut bytes)?;
        let content = match kind {
            DELETED if bytes.is_empty() => Content::Tombstone,
            VALUE => Content::Value(bytes),
            _ => return None,
        };
        Some(Self::stamped(version, content).ending(expiry))
    }

    /// Copies values shorter than `below` bytes into their own buffers, so that a long-lived record does not keep a
    /// whole read buffer alive.
    #[must_use]
    pub fn detached(self, below: usize) -> Self {
        match self {
            Self::Stamped(Stamped { version, content: Content::Value(value), expiry }) if value.len() < below => {
                let content = Content::Value(Bytes::copy_from_slice(&value));
                Self::Stamped(Stamped { version, content, expiry })
            }
            Self::Stamped(stamped) => Self::Stamped(stamped),
            // Siblings share one buffer, so always copy them: one value must not keep the others alive.
            Self::Siblings(siblings) => siblings.detached().into(),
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
        (0u64..4, 0u32..3, 0u64..3, expiry, any::<bool>()).prop_map(|(ticks, node, sequence, expiry, has_ended)| {
            let actor = Actor { node: NodeId(node), incarnation: Incarnation(1) };
            let version = Version { hlc: Hlc::from_ticks(ticks).unwrap(), dot: Dot { actor, sequence } };
            // A version identifies one write, so derive the content from the version.
            let content = if sequence == 0 {
                Content::Tombstone
            } else {
                Content::Value(alloc::format!("{version}").into_bytes().into())
            };
            let at = |ticks| Hlc::from_ticks(ticks).unwrap();
            let expiry = expiry.map(|(said, ends)| Expiry { said: at(said), ends: ends.map(at) });
            let record = Record::stamped(version, content).ending(expiry);
            if has_ended { record.without_ended(Hlc::MAX) } else { record }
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
        fn a_join_covers_both_and_is_summed_up_by_the_join_of_their_summaries(a in record(), b in record()) {
            let (both, mut summary) = (merged(&a, &b).summary(), a.summary());
            summary.join(&b.summary());
            prop_assert!(both.covers(&a.summary()) && both.covers(&b.summary()));
            prop_assert_eq!(both, summary);
        }
    }

    #[test]
    fn a_record_comes_back_from_its_bytes_and_others_are_refused() {
        let value = Record::stamped("17.n2.i9.4".parse().unwrap(), Content::Value(Bytes::from_static(b"v")));
        let deleted = Record::stamped("18.n2.i9.5".parse().unwrap(), Content::Tombstone);
        for record in [&value, &deleted] {
            let bytes = record.encode();
            assert_eq!((bytes.len(), Record::decode(bytes.clone())), (record.encoded_bytes(), Some(record.clone())));
            for length in 0..STAMPED_HEAD_BYTES {
                assert_eq!(Record::decode(bytes.slice(..length)), None, "{length} bytes");
            }
        }
        let changed = |at: usize, byte: u8| {
            let mut bytes = value.encode().to_vec();
            bytes[at] = byte;
            Record::decode(bytes.into())
        };
        assert_eq!(changed(0, DELETED), None, "a tombstone has no value");
        assert_eq!(changed(0, 4), None, "wrong tag");
        assert_eq!(changed(8, 0xff), None, "timestamp out of range");
    }
}
