//! What a node keeps on its disk, as rows: which kind of thing, whose partition, and the thing's own name there.
//!
//! A filing cabinet: a drawer for each kind, a folder in it for each partition of each group, sheets in order of their
//! names. Rows are ordered by (kind, group, partition, key), so everything of one kind in one partition stands together:
//! it is one [`RowRange`], to be read in pieces, streamed or dropped, without meeting anything else.
//!
//! A row as bytes keeps that order: kind `u8`, group `u16` and partition `u16` big-endian, then the key as it is. The key
//! comes last, so it needs neither a length nor an escape.
//!
//! Nothing here touches a disk.

use crate::types::id::{GroupId, Key, PartitionId};
use crate::types::version::Record;
use bytes::{BufMut, Bytes, BytesMut};
use core::cmp::Ordering;
use core::fmt;
use serde::{Deserialize, Serialize};

/// What a row is. The numbers are those on disk; none is ever used again for something else.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum RowKind {
    /// A record of a key.
    Data = 1,
    /// That a value among the data ends, and when: by that, and then by the record's key.
    Expiry = 2,
    /// A record kept for a home that was away.
    Hint = 3,
    /// Below which stamp deletions of a partition are settled.
    Floor = 4,
    /// What is known of a client's session in a partition.
    Session = 5,
    /// A fact about this node itself.
    Fact = 6,
    /// An entry of the configuration log.
    Config = 7,
    /// The key of a record that stands here among the data, and of which a home has missed something.
    Missed = 8,
    /// Updates of a chain: see [`crate::update`].
    Chain = 9,
}

impl RowKind {
    /// Every kind, in order.
    pub const ALL: [Self; 9] = [
        Self::Data,
        Self::Expiry,
        Self::Hint,
        Self::Floor,
        Self::Session,
        Self::Fact,
        Self::Config,
        Self::Missed,
        Self::Chain,
    ];

    /// The kind of this number.
    pub fn of(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }

    /// Whether its rows hold records, which merge; all others hold bytes, which are replaced.
    pub fn holds_records(self) -> bool {
        match self {
            Self::Data | Self::Hint => true,
            Self::Expiry | Self::Floor | Self::Session | Self::Fact | Self::Config | Self::Missed | Self::Chain => {
                false
            }
        }
    }

    /// Whether its rows belong to the node as a whole and to no partition.
    pub fn is_own(self) -> bool {
        match self {
            Self::Fact | Self::Config => true,
            Self::Data | Self::Expiry | Self::Hint | Self::Floor | Self::Session | Self::Missed | Self::Chain => false,
        }
    }
}

/// All rows of one kind in one partition of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RowRange {
    /// What they are.
    pub kind: RowKind,
    /// Whose partition.
    pub group: GroupId,
    /// Which partition of it.
    pub partition: PartitionId,
}

/// Field by field, in one comparison: every look at a row compares a dozen ranges.
impl Ord for RowRange {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let number = |of: &Self| (of.kind as u32) << 24 | u32::from(of.group.0) << 16 | u32::from(of.partition.0);
        number(self).cmp(&number(other))
    }
}

impl PartialOrd for RowRange {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The name of one row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Row {
    /// Where it stands.
    pub range: RowRange,
    /// Its own name there: the record's key, a number, or nothing where a partition has one such row.
    pub key: Bytes,
}

/// What a row holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowValue {
    /// In rows whose kind holds records.
    Record(Record),
    /// In all others: their protocol knows what it means.
    Bytes(Bytes),
}

impl RowRange {
    /// Bytes of a range at the beginning of its rows' names.
    pub const ENCODED_BYTES: usize = 5;

    /// The records of a partition.
    pub const fn data(group: GroupId, partition: PartitionId) -> Self {
        Self { kind: RowKind::Data, group, partition }
    }

    /// The node's own rows of a kind.
    pub const fn own(kind: RowKind) -> Self {
        Self { kind, group: GroupId(0), partition: PartitionId(0) }
    }

    /// A row of this range.
    pub fn row(self, key: Bytes) -> Row {
        Row { range: self, key }
    }

    /// As the bytes with which the names of its rows begin.
    pub fn encode(self) -> [u8; Self::ENCODED_BYTES] {
        let ([g, h], [p, q]) = (u16::from(self.group.0).to_be_bytes(), self.partition.0.to_be_bytes());
        [self.kind as u8, g, h, p, q]
    }

    /// The range that these bytes name.
    pub fn decode(bytes: [u8; Self::ENCODED_BYTES]) -> Option<Self> {
        let [kind, g, h, p, q] = bytes;
        let group = GroupId(u8::try_from(u16::from_be_bytes([g, h])).ok()?);
        Some(Self { kind: RowKind::of(kind)?, group, partition: PartitionId(u16::from_be_bytes([p, q])) })
    }
}

impl Row {
    /// The longest key of a row: a record's key with some room for what a kind puts before it.
    pub const KEY_BYTES_MAX: usize = Key::BYTES_MAX + 32;

    /// The record of a key.
    pub fn data(group: GroupId, partition: PartitionId, key: Key) -> Self {
        RowRange::data(group, partition).row(key.into_bytes())
    }

    /// Appends the row as bytes that sort as rows do.
    pub fn put(&self, out: &mut impl BufMut) {
        out.put_slice(&self.range.encode());
        out.put_slice(&self.key);
    }

    /// The row as bytes that sort as rows do.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(RowRange::ENCODED_BYTES + self.key.len());
        self.put(&mut out);
        out.freeze()
    }

    /// The row of these bytes; its key is a slice of them.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let range = RowRange::decode(*bytes.first_chunk()?)?;
        let key = bytes.slice(RowRange::ENCODED_BYTES..);
        (key.len() <= Self::KEY_BYTES_MAX).then_some(Self { range, key })
    }
}

impl RowValue {
    /// The record, where the kind of the row says that it is one.
    pub fn record(&self) -> Option<&Record> {
        match self {
            Self::Record(record) => Some(record),
            Self::Bytes(_) => None,
        }
    }

    /// The record, where the kind of the row says that it is one.
    pub fn into_record(self) -> Option<Record> {
        match self {
            Self::Record(record) => Some(record),
            Self::Bytes(_) => None,
        }
    }

    /// Bytes that it takes, roughly: what bounds of scans count.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Record(record) => record.encoded_bytes(),
            Self::Bytes(bytes) => bytes.len(),
        }
    }
}

/// What survives of a log record whose bytes are damaged: which kind of row it wrote and in which partition. As a number
/// for the log's index: kind in the upper 4 bits, then 14 of group and 14 of partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label(pub RowRange);

impl Label {
    const BITS: u32 = 14;
    const MASK: u32 = (1 << Self::BITS) - 1;

    /// As the log carries it.
    pub fn number(self) -> u32 {
        let Self(RowRange { kind, group, partition }) = self;
        let (group, partition) = (u32::from(group.0), u32::from(partition.0));
        assert!(partition <= Self::MASK, "there are at most 16,384 partitions");
        u32::from(kind as u8) << (2 * Self::BITS) | group << Self::BITS | partition
    }

    /// The label of a number; `None` if no record of ours has it.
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
        fn encoded_rows_sort_as_rows_do_and_come_back(a in row(), b in row()) {
            prop_assert_eq!(a.encode().cmp(&b.encode()), a.cmp(&b));
            prop_assert_eq!(Row::decode(&a.encode()), Some(a.clone()));
            let starts = a.encode().starts_with(&b.range.encode());
            prop_assert_eq!(starts, a.range == b.range, "a range is exactly what begins with its bytes");
        }
        #[test]
        fn a_label_names_its_range(range in range()) {
            prop_assert_eq!(Label::of(Label(range).number()), Some(Label(range)));
        }
    }

    #[test]
    fn what_is_no_row_is_refused() {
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
