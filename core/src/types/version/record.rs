//! What a home keeps for a key: what was written and what it has seen.
//!
//! A record says itself of which kind it is, so that whoever stores, sends or repairs records needs no keyspace to read
//! one. `lww` and `register` keyspaces keep one value under its version, and [`Record::join`] keeps the higher one;
//! `siblings` keyspaces keep every value that nobody has replaced: see [`Siblings`]. Every kind's join is associative,
//! commutative and idempotent (invariant A2), so a home may learn writes in any order, any number of times.
//!
//! Protocols never look for the greater of two records. They ask for summaries, whether one covers another, and for the
//! join of both.

use super::siblings::{Siblings, VERSION_BYTES, put_version, take_version};
use super::{Expiry, Hlc, Summary, Version};
use crate::types::non_empty::Several;
use alloc::boxed::Box;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// What a write left behind.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// A value of 0 bytes to 1 MiB.
    Value(Bytes),
    /// A deletion. Kept, so that an older write that arrives late stays buried.
    Tombstone,
}

/// What a home holds of a key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Record {
    /// One write, the newest.
    Stamped(Stamped),
    /// All writes that no other has replaced. Boxed, so that it costs the other kind nothing.
    Siblings(Box<Siblings>),
}

impl From<Siblings> for Record {
    fn from(siblings: Siblings) -> Self {
        Self::Siblings(Box::new(siblings))
    }
}

/// A version with its content.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamped {
    /// Where the write stands in the key's order.
    pub version: Version,
    /// What it wrote; a deletion, once a value that ends was taken away.
    pub content: Content,
    /// When the value ends, where that was ever said. Boxed, so that it costs the others nothing.
    pub expiry: Option<Box<Expiry>>,
}

/// The values of a key that no write has replaced: one, or several that did not know of each other, in an order that is
/// equal on every node.
pub type Values = Several<Bytes>;

impl Content {
    /// Bytes of value; a tombstone has none.
    pub fn len(&self) -> usize {
        match self {
            Self::Value(value) => value.len(),
            Self::Tombstone => 0,
        }
    }
    /// Whether it carries no bytes.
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
        // Mostly nothing was ever said of that.
        if let Some(expiry) = &self.expiry {
            told.field("expiry", expiry);
        }
        told.finish()
    }
}

impl Record {
    /// One write under its version.
    pub const fn stamped(version: Version, content: Content) -> Self {
        Self::Stamped(Stamped { version, content, expiry: None })
    }

    /// The same, whose value ends; or it was said that it does not after all.
    #[must_use]
    pub fn ending(self, expiry: Option<Expiry>) -> Self {
        match self {
            Self::Stamped(stamped) => Self::Stamped(Stamped { expiry: expiry.map(Box::new), ..stamped }),
            // Each of their values has an end of its own.
            Self::Siblings(_) => self,
        }
    }

    /// What it has seen.
    pub fn summary(&self) -> Summary {
        match self {
            Self::Stamped(Stamped { version, expiry, .. }) => Summary::ending(*version, expiry.as_deref()),
            Self::Siblings(siblings) => siblings.summary(),
        }
    }

    /// Everything that `self` and `other` have seen, in one record.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        match (self, other) {
            (Self::Stamped(held), Self::Stamped(came)) => {
                let order = (came.version, &came.expiry).cmp(&(held.version, &held.expiry));
                // Where one of two has lost its value already, it has ended: nothing that has ended comes back.
                let has_ended = order.is_eq() && came.content == Content::Tombstone;
                Self::Stamped(if order.is_gt() || has_ended { came } else { held })
            }
            (Self::Siblings(held), Self::Siblings(came)) => (*held).join(*came).into(),
            // A key has one mode for ever, and homes take no record of another: no peer of ours makes these meet.
            (siblings @ Self::Siblings(_), Self::Stamped(_)) | (Self::Stamped(_), siblings @ Self::Siblings(_)) => {
                siblings
            }
        }
    }

    /// What a home keeps when it holds `held`, or nothing, and learns of `came`.
    #[must_use]
    pub fn joined(held: Option<Self>, came: Self) -> Self {
        match held {
            Some(held) => held.join(came),
            None => came,
        }
    }

    /// The values that stand at that time, the newest first; none where the key was deleted, or all have ended.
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

    /// What somebody has seen who was shown the newest value that stands at that time, and none of the others; absent where there are
    /// no others.
    pub fn seen_with_newest(&self, at: Hlc) -> Option<Summary> {
        match self {
            Self::Siblings(siblings) if siblings.values().len() > 1 => Some(siblings.seen_with_newest(at)),
            Self::Siblings(_) | Self::Stamped(_) => None,
        }
    }

    /// When the newest of the values ends that stand at that time, if it does.
    pub fn newest_ends(&self, at: Hlc) -> Option<Hlc> {
        let stands = |ends: &Option<Hlc>| ends.is_none_or(|ends| ends > at);
        match self {
            Self::Siblings(siblings) => siblings.values().iter().rev().map(|sibling| sibling.ends).find(stands)?,
            Self::Stamped(_) => self.ends().filter(|ends| *ends > at),
        }
    }

    /// When the first of its values ends that does.
    pub fn ends(&self) -> Option<Hlc> {
        match self {
            Self::Siblings(siblings) => siblings.ends(),
            Self::Stamped(Stamped { content: Content::Value(_), expiry: Some(expiry), .. }) => expiry.ends,
            Self::Stamped(_) => None,
        }
    }

    /// The same without the values that have ended by then. It has seen as much as before.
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

    /// Whether no value stands: the key was deleted.
    pub fn is_deleted(&self) -> bool {
        match self {
            Self::Stamped(Stamped { content, .. }) => *content == Content::Tombstone,
            Self::Siblings(siblings) => siblings.values().is_empty(),
        }
    }

    /// Bytes of its values.
    pub fn value_bytes(&self) -> usize {
        match self {
            Self::Stamped(Stamped { content, .. }) => content.len(),
            Self::Siblings(siblings) => siblings.value_bytes(),
        }
    }
}

/// The first byte of a record on disk says what follows.
const DELETED: u8 = 1;
const VALUE: u8 = 2;
const SIBLINGS: u8 = 3;
const ENDING: u8 = 4;
const SIBLINGS_ENDING: u8 = 5;
/// That byte and a version.
const STAMPED_HEAD_BYTES: usize = 1 + VERSION_BYTES;

/// A record as bytes, for log and tree alike: 1 a deletion or 2 a value, then its version (hlc `u64`, node `u32`,
/// incarnation and sequence `u64`, little-endian), then the value up to the end; or 3 and siblings as they write themselves; or
/// 4 and an expiry before any of the first two; or 5 and siblings of which some end.
impl Record {
    /// How long its bytes are.
    pub fn encoded_bytes(&self) -> usize {
        match self {
            Self::Stamped(Stamped { content, expiry, .. }) => {
                STAMPED_HEAD_BYTES + content.len() + expiry.as_ref().map_or(0, |_| 1 + Expiry::BYTES)
            }
            Self::Siblings(siblings) => 1 + siblings.encoded_bytes(),
        }
    }

    /// Appends its bytes without the value that ends them, and returns that: a log shares it with the message that
    /// brought it. Siblings have no such value.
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

    /// Its bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.encoded_bytes());
        if let Some(value) = self.put_head(&mut out) {
            out.put_slice(value);
        }
        out.freeze()
    }

    /// The record of these bytes, its values slices of them. `None` for bytes that no record has: they come from a disk,
    /// which may return anything.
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

    /// The same with values of its own, where they are shorter than `below` and slices of a larger buffer: what is kept
    /// for long must not keep whole read buffers alive.
    #[must_use]
    pub fn detached(self, below: usize) -> Self {
        match self {
            Self::Stamped(Stamped { version, content: Content::Value(value), expiry }) if value.len() < below => {
                let content = Content::Value(Bytes::copy_from_slice(&value));
                Self::Stamped(Stamped { version, content, expiry })
            }
            Self::Stamped(stamped) => Self::Stamped(stamped),
            // Several values in one buffer: none may keep the others alive.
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
            // One version names one write: the content follows from the version.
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
        assert_eq!(changed(0, DELETED), None, "a deletion has no value");
        assert_eq!(changed(0, 4), None, "of another kind");
        assert_eq!(changed(8, 0xff), None, "no stamp of ours");
    }
}
