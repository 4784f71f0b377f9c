//! The row model of a node's storage: every row is identified by a kind, a partition and a key.
//!
//! Rows are ordered by (kind, group, partition, key), so all rows of one kind in one partition are contiguous. They
//! form a [`RowRange`], which can be scanned in chunks, streamed or dropped without touching other rows.
//!
//! The byte encoding preserves that order: kind as `u8`, group and partition as big-endian `u16`, then the raw key. The
//! key comes last, so it needs no length prefix or escaping.
//!
//! This module does no I/O.

use crate::types::id::{GroupId, Key, PartitionId, PartitionRef};
use crate::types::version::Record;
use bytes::{BufMut, Bytes, BytesMut};
use core::cmp::Ordering;
use core::fmt;
use serde::{Deserialize, Serialize};

/// The kind of a row. The discriminants are stored on disk and must never be reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum RowKind {
    /// The record of a key.
    Data = 1,
    /// An expiry index entry, ordered by expiry time and then by the record's key.
    Expiry = 2,
    /// A record held as a fallback for an unreachable replica.
    Hint = 3,
    /// A row of a partition's index, which the store maintains: Merkle leaves, entry hashes and tombstones by age.
    Index = 4,
    /// The progress of a replica's rebuild.
    Progress = 5,
    /// A fact about this node itself.
    Fact = 6,
    /// A Raft log entry.
    Config = 7,
    /// A key-only hint: the key of a local data record that a replica missed a write to.
    Missed = 8,
    /// A chain's update log.
    Chain = 9,
}

impl RowKind {
    /// All kinds, in order.
    pub const ALL: [Self; 9] = [
        Self::Data,
        Self::Expiry,
        Self::Hint,
        Self::Index,
        Self::Progress,
        Self::Fact,
        Self::Config,
        Self::Missed,
        Self::Chain,
    ];

    /// Returns the kind with this discriminant.
    pub fn of(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }

    /// Returns whether rows of this kind hold records, which are merged. All other rows hold bytes, which are
    /// overwritten.
    pub fn holds_records(self) -> bool {
        match self {
            Self::Data | Self::Hint => true,
            Self::Expiry | Self::Index | Self::Progress | Self::Fact | Self::Config | Self::Missed | Self::Chain => {
                false
            }
        }
    }

    /// Returns whether rows of this kind belong to the node as a whole and not to a partition.
    pub fn is_own(self) -> bool {
        match self {
            Self::Fact | Self::Config => true,
            Self::Data | Self::Expiry | Self::Hint | Self::Index | Self::Progress | Self::Missed | Self::Chain => false,
        }
    }
}

/// All rows of one kind in one partition of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RowRange {
    /// The kind of the rows.
    pub kind: RowKind,
    /// The partition's placement group.
    pub group: GroupId,
    /// The partition.
    pub partition: PartitionId,
}

/// Compares all fields as one integer, because every row lookup compares about a dozen ranges.
impl Ord for RowRange {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.packed().cmp(&other.packed())
    }
}

impl PartialOrd for RowRange {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The identifier of a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Row {
    /// The range that contains the row.
    pub range: RowRange,
    /// The row's key within the range: a record's key, a number, or empty if a partition has only one such row.
    pub key: Bytes,
}

/// The value of a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowValue {
    /// A record, for kinds that hold records.
    Record(Record),
    /// Opaque bytes, interpreted by the protocol that owns the row.
    Bytes(Bytes),
}

impl RowRange {
    /// Length of the range prefix of an encoded row key.
    pub const ENCODED_BYTES: usize = 5;

    /// Returns the range of a partition's data records.
    pub const fn data(group: GroupId, partition: PartitionId) -> Self {
        Self { kind: RowKind::Data, group, partition }
    }

    /// Returns the range of the node's own rows of a kind.
    pub const fn own(kind: RowKind) -> Self {
        Self { kind, group: GroupId(0), partition: PartitionId(0) }
    }

    /// Returns the row with this key in the range.
    pub fn row(self, key: Bytes) -> Row {
        Row { range: self, key }
    }

    #[inline]
    pub(crate) fn partition_ref(self) -> PartitionRef {
        PartitionRef::new(self.group, self.partition)
    }

    /// Returns all fields as one number that sorts like the range.
    #[inline]
    pub(crate) fn packed(self) -> u32 {
        (self.kind as u32) << 24 | u32::from(self.group.0) << 16 | u32::from(self.partition.0)
    }

    /// Returns the prefix shared by the encoded keys of all rows in the range.
    pub fn encode(self) -> [u8; Self::ENCODED_BYTES] {
        let ([g, h], [p, q]) = (u16::from(self.group.0).to_be_bytes(), self.partition.0.to_be_bytes());
        [self.kind as u8, g, h, p, q]
    }

    /// Decodes a range prefix. Returns `None` if it is invalid.
    pub fn decode(bytes: [u8; Self::ENCODED_BYTES]) -> Option<Self> {
        let [kind, g, h, p, q] = bytes;
        let group = GroupId(u8::try_from(u16::from_be_bytes([g, h])).ok()?);
        Some(Self { kind: RowKind::of(kind)?, group, partition: PartitionId(u16::from_be_bytes([p, q])) })
    }
}

impl Row {
    /// Maximum length of a row's key: a record's key plus space for a kind-specific prefix.
    pub const KEY_BYTES_MAX: usize = Key::BYTES_MAX + 32;

    /// Returns the data row of a key.
    pub fn data(group: GroupId, partition: PartitionId, key: Key) -> Self {
        RowRange::data(group, partition).row(key.into_bytes())
    }

    /// Appends the row's order-preserving encoding to `out`.
    pub fn put(&self, out: &mut impl BufMut) {
        out.put_slice(&self.range.encode());
        out.put_slice(&self.key);
    }

    /// Returns the row's order-preserving encoding.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(RowRange::ENCODED_BYTES + self.key.len());
        self.put(&mut out);
        out.freeze()
    }

    /// Decodes a row, whose key is then a slice of `bytes`. Returns `None` if the encoding is invalid.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let range = RowRange::decode(*bytes.first_chunk()?)?;
        let key = bytes.slice(RowRange::ENCODED_BYTES..);
        (key.len() <= Self::KEY_BYTES_MAX).then_some(Self { range, key })
    }
}

impl RowValue {
    /// Returns the record, if the row holds one.
    pub fn record(&self) -> Option<&Record> {
        match self {
            Self::Record(record) => Some(record),
            Self::Bytes(_) => None,
        }
    }

    /// Returns the record, if the row holds one.
    pub fn into_record(self) -> Option<Record> {
        match self {
            Self::Record(record) => Some(record),
            Self::Bytes(_) => None,
        }
    }

    /// Returns the approximate size in bytes, as counted by scan limits.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Record(record) => record.encoded_bytes(),
            Self::Bytes(bytes) => bytes.len(),
        }
    }
}

/// The row kind and partition that a log record wrote to. It is kept in the log's index, so it survives corruption of
/// the record. Packed into 32 bits: kind in the upper 4, then 14 for the group and 14 for the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label(pub RowRange);

impl Label {
    const BITS: u32 = 14;
    const MASK: u32 = (1 << Self::BITS) - 1;

    /// Returns the packed form that the log stores.
    pub fn number(self) -> u32 {
        let Self(RowRange { kind, group, partition }) = self;
        let (group, partition) = (u32::from(group.0), u32::from(partition.0));
        assert!(partition <= Self::MASK, "there are at most 16,384 partitions");
        u32::from(kind as u8) << (2 * Self::BITS) | group << Self::BITS | partition
    }

    /// Unpacks a label. Returns `None` if the number is not a valid label.
    pub fn of(number: u32) -> Option<Self> {
        let kind = RowKind::of((number >> (2 * Self::BITS)) as u8)?;
        let group = GroupId(u8::try_from(number >> Self::BITS & Self::MASK).ok()?);
        let partition = PartitionId((number & Self::MASK) as u16);
        Some(Self(RowRange { kind, group, partition }))
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(RowRange { kind, group, partition }) = self;
        match kind.is_own() {
            true => write!(f, "{kind:?} of the node itself"),
            false => write!(f, "{kind:?} of partition {partition} of group {group}"),
        }
    }
}

/// Returns a key just below `prefix`, because the start of a scan is exclusive and the prefix itself can be a key.
pub(crate) fn key_before(prefix: &[u8]) -> Option<Bytes> {
    match prefix.split_last()? {
        (0, []) => None,
        (0, rest) => Some(Bytes::copy_from_slice(rest)),
        (last, rest) => Some([rest, &[last - 1, u8::MAX]].concat().into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use proptest::prelude::*;

    fn range() -> impl Strategy<Value = RowRange> {
        let number = || prop_oneof![0u16..3, 254u16..258, Just(16_383u16)];
        (0..RowKind::ALL.len(), number(), number()).prop_map(|(kind, group, partition)| RowRange {
            kind: RowKind::ALL[kind],
            group: GroupId(group as u8),
            partition: PartitionId(partition),
        })
    }
    fn row() -> impl Strategy<Value = Row> {
        let byte = prop_oneof![Just(0u8), Just(1), Just(0xff), any::<u8>()];
        (range(), proptest::collection::vec(byte, 0..4)).prop_map(|(range, key)| range.row(key.into()))
    }

    proptest! {
        #[test]
        fn row_encoding_preserves_order_and_round_trips(a in row(), b in row()) {
            prop_assert_eq!(a.encode().cmp(&b.encode()), a.cmp(&b));
            prop_assert_eq!(Row::decode(&a.encode()), Some(a.clone()));
            let has_prefix = a.encode().starts_with(&b.range.encode());
            prop_assert_eq!(has_prefix, a.range == b.range, "a row is in a range exactly if it starts with the range's prefix");
        }
        #[test]
        fn label_round_trips(range in range()) {
            prop_assert_eq!(Label::of(Label(range).number()), Some(Label(range)));
        }
    }

    #[test]
    fn invalid_encodings_are_rejected() {
        let good = RowRange::own(RowKind::Fact).row(Bytes::from_static(b"k")).encode();
        for length in 0..RowRange::ENCODED_BYTES {
            assert_eq!(Row::decode(&good.slice(..length)), None);
        }
        for kind in [0, 10, 0xff] {
            let mut bytes: Vec<u8> = good.to_vec();
            bytes[0] = kind;
            assert_eq!(Row::decode(&bytes.into()), None);
            assert_eq!(Label::of(u32::from(kind) << 28), None);
        }
    }
}
