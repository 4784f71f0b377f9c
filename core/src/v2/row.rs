//! The released identifiers of rows.

use super::mirror::mirror;
use crate::types::id::{ClientId, GroupId, Key, PartitionId};
use crate::types::{chain_update, dedup, row as new};
use bytes::{BufMut, Bytes};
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
    Floor = 4,
    /// The progress of a replica's rebuild.
    Session = 5,
    /// A fact about this node itself.
    Fact = 6,
    /// A Raft log entry.
    Config = 7,
    /// A key-only hint: the key of a local data record that a replica missed a write to.
    Missed = 8,
    /// A chain's update log.
    Chain = 9,
}

mirror! {
    enum RowKind = new::RowKind {
        Data,
        Expiry,
        Hint,
        Floor => Index,
        Session => Progress,
        Fact,
        Config,
        Missed,
        Chain,
    }
}

impl RowKind {
    /// All kinds, in order.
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

    /// Returns the kind with this discriminant.
    pub fn of(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }

    /// Returns whether rows of this kind hold records, which are merged. All other rows hold bytes, which are
    /// overwritten.
    pub fn holds_records(self) -> bool {
        new::RowKind::from(self).holds_records()
    }

    /// Returns whether rows of this kind belong to the node as a whole and not to a partition.
    pub fn is_own(self) -> bool {
        new::RowKind::from(self).is_own()
    }
}

/// All rows of one kind in one partition of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RowRange {
    /// The kind of the rows.
    pub kind: RowKind,
    /// The partition's placement group.
    pub group: GroupId,
    /// The partition.
    pub partition: PartitionId,
}

mirror!(struct RowRange { kind, group, partition } = new::RowRange);

/// The identifier of a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Row {
    /// The range that contains the row.
    pub range: RowRange,
    /// The row's key within the range: a record's key, a number, or empty if a partition has only one such row.
    pub key: Bytes,
}

mirror!(struct Row { range, key } = new::Row);

impl RowRange {
    /// Length of the range prefix of an encoded row key.
    pub const ENCODED_BYTES: usize = new::RowRange::ENCODED_BYTES;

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

    /// Returns the prefix shared by the encoded keys of all rows in the range.
    pub fn encode(self) -> [u8; Self::ENCODED_BYTES] {
        new::RowRange::from(self).encode()
    }

    /// Decodes a range prefix. Returns `None` if it is invalid.
    pub fn decode(bytes: [u8; Self::ENCODED_BYTES]) -> Option<Self> {
        new::RowRange::decode(bytes).map(Self::from)
    }
}

impl Row {
    /// Maximum length of a row's key: a record's key plus space for a kind-specific prefix.
    pub const KEY_BYTES_MAX: usize = new::Row::KEY_BYTES_MAX;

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
        new::Row::from(self.clone()).encode()
    }

    /// Decodes a row, whose key is then a slice of `bytes`. Returns `None` if the encoding is invalid.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        new::Row::decode(bytes).map(Self::from)
    }
}

/// The row kind and partition that a log record wrote to. It is kept in the log's index, so it survives corruption of
/// the record. Packed into 32 bits: kind in the upper 4, then 14 for the group and 14 for the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label(pub RowRange);

impl Label {
    /// Returns the packed form that the log stores.
    pub fn number(self) -> u32 {
        new::Label(self.0.into()).number()
    }

    /// Unpacks a label. Returns `None` if the number is not a valid label.
    pub fn of(number: u32) -> Option<Self> {
        new::Label::of(number).map(|label| Self(label.0.into()))
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        new::Label(self.0.into()).fmt(f)
    }
}

/// Returns the row range of a partition's updates.
pub fn update_range(group: GroupId, partition: PartitionId) -> RowRange {
    chain_update::update_range(group, partition).into()
}

/// Returns the row of the update with a given sequence number. Row 0 sorts first and holds the checkpoint.
pub fn row_at(range: RowRange, sequence: u64) -> Row {
    chain_update::row_at(range.into(), sequence).into()
}

/// Returns the row of a client's results.
pub fn row_of(range: RowRange, client: &ClientId) -> Row {
    dedup::row_of(range.into(), client).into()
}
