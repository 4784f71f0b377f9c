//! Permanent data loss in an LSM tree, recorded as a range of row keys.
//!
//! A lost table may have shadowed older versions, and values that were deleted since, in the tables below it. Reading
//! past the gap would resurrect them. Every key in the range is therefore reported as corrupt, unless the table's Bloom
//! filters are known and rule it out. With them, recording a loss fails hardly a read that the damage had not failed already,
//! so two replicas can do that at once.
//!
//! The node ends a loss span by span, as it restores the rows from other nodes, or writes it off for whole partitions. The
//! surviving rows are then readable again.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use bytes::Bytes;
use lsm_tree::table::filter::standard_bloom::{Builder, StandardBloomFilterReader};
use quorate_core::types::id::{GroupId, PartitionId};
use quorate_core::types::row::{RowKind, RowRange};
use quorate_core::types::span::Span;
use serde::{Deserialize, Serialize};

/// A range of lost rows. See the module documentation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LostRange {
    /// The key of the first row that may be lost.
    pub(crate) first: Bytes,
    /// The key of the last row that may be lost.
    pub(crate) last: Bytes,
    /// The file that held the rows, or the path to which it was set aside.
    pub(crate) file: PathBuf,
    /// The reason why the file was unusable.
    pub(crate) why: String,
    /// Partitions for which the loss has been written off. Encoded after the other fields, because older versions lack
    /// it.
    #[serde(skip)]
    pub(crate) written_off: BTreeSet<(GroupId, PartitionId)>,
    /// Bloom filters, of which at least one has each lost key. Empty if they are unknown. Encoded next, if there are any.
    #[serde(skip)]
    filters: Vec<Bytes>,
    /// The first and the last key of each part that has not been restored. Encoded last, once any part has been.
    #[serde(skip)]
    parts: Vec<[Bytes; 2]>,
}

impl LostRange {
    /// The two key ranges that hold partition rows, before and after the node's own rows.
    pub(crate) const PARTITION_KEY_RANGES: [[&[u8]; 2]; 2] =
        [[&[RowKind::Data as u8], &[RowKind::Fact as u8]], [&[RowKind::Missed as u8], &[0xff]]];

    pub(crate) fn new([first, last]: [Bytes; 2], file: PathBuf, reason: String) -> Self {
        let parts = vec![[first.clone(), last.clone()]];
        Self { first, last, file, why: reason, written_off: BTreeSet::new(), filters: Vec::new(), parts }
    }

    pub(crate) fn with_filters(self, filters: Vec<Bytes>) -> Self {
        Self { filters, ..self }
    }

    /// Returns a loss that covers every row of every partition.
    pub(crate) fn everything(file: PathBuf, reason: String) -> Self {
        let [[first, _], [_, last]] = Self::PARTITION_KEY_RANGES;
        Self::new([first, last].map(Bytes::from_static), file, reason)
    }

    /// Encodes the loss for storage in the tree.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = postcard::to_vec(&(self, &self.written_off)).expect("serializing a loss cannot fail");
        let is_whole = self.parts == [[self.first.clone(), self.last.clone()]];
        if !self.filters.is_empty() || !is_whole {
            postcard::to_extend(&self.filters, &mut bytes).expect("serializing bytes cannot fail");
        }
        if !is_whole {
            postcard::to_extend(&self.parts, &mut bytes).expect("serializing bytes cannot fail");
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (loss, rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        let (written_off, rest) =
            if rest.is_empty() { Default::default() } else { postcard::take_from_bytes(rest).ok()? };
        let (filters, rest) =
            if rest.is_empty() { Default::default() } else { postcard::take_from_bytes(rest).ok()? };
        let whole = || vec![[loss.first.clone(), loss.last.clone()]];
        let parts = if rest.is_empty() { whole() } else { postcard::from_bytes(rest).ok()? };
        Some(Self { written_off, filters, parts, ..loss })
    }

    pub(crate) fn parts(&self) -> &[[Bytes; 2]] {
        &self.parts
    }

    /// Ends the loss of a span's rows.
    pub(crate) fn restore(&mut self, span: &Span) {
        self.parts = self.parts.drain(..).flat_map(|part| span.remove_from(part)).collect();
    }

    /// Returns whether the loss may affect a row of a span.
    pub(crate) fn affects_span(&self, span: &Span) -> bool {
        let mut parts = self.parts.iter().filter_map(|part| Span::between(span.range, part.each_ref()));
        parts.any(|part| part.intersection(span).is_some()) && !self.is_written_off(span.range)
    }

    /// Returns whether the loss affects any row of `range` between `first` and `last`, inclusive.
    pub(crate) fn affects(&self, range: RowRange, first: &[u8], last: &[u8]) -> bool {
        self.overlaps(first, last) && !self.is_written_off(range) && (first != last || self.may_have_held(first))
    }

    fn is_written_off(&self, range: RowRange) -> bool {
        self.written_off.contains(&(range.group, range.partition))
    }

    /// Returns whether the loss includes all rows of `range` between `first` and `last`.
    pub(crate) fn includes(&self, range: RowRange, first: &[u8], last: &[u8]) -> bool {
        self.parts.iter().any(|part| part[0][..] <= *first && *last <= part[1][..])
            && self.affects(range, first, first)
            && (first == last || self.filters.is_empty())
    }

    fn may_have_held(&self, key: &[u8]) -> bool {
        let hash = Builder::get_hash(key);
        let has_key = |filter: &Bytes| StandardBloomFilterReader::new(filter).map_or(true, |it| it.contains_hash(hash));
        self.filters.is_empty() || self.filters.iter().any(has_key)
    }

    fn overlaps(&self, first: &[u8], last: &[u8]) -> bool {
        self.parts.iter().any(|part| part[0][..] <= *last && *first <= part[1][..])
    }

    /// Returns the first and last affected partition, if both ends are data rows of the same group.
    fn partitions(&self) -> Option<(RowRange, RowRange)> {
        let data_range_of =
            |name: &Bytes| RowRange::decode(*name.first_chunk()?).filter(|range| range.kind == RowKind::Data);
        let (first, last) = (data_range_of(&self.first)?, data_range_of(&self.last)?);
        (first.group == last.group).then_some((first, last))
    }
}

impl fmt::Display for LostRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { why: reason, .. } = self;
        match self.partitions() {
            None if self.first[..] == *Self::PARTITION_KEY_RANGES[0][0] => {
                write!(f, "{reason}: this node's copy of all keys is lost")
            }
            None => write!(f, "{reason}: this node's copy of some keys of many partitions is lost"),
            Some((first, last)) if first == last => {
                write!(f, "{reason}: this node's copy of keys of partition {} is lost", first.partition.0)
            }
            Some((first, last)) => {
                let (first, last) = (first.partition.0, last.partition.0);
                write!(f, "{reason}: this node's copy of keys of partitions {first} to {last} is lost")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::id::{GroupId, PartitionId};

    fn loss(first: (u8, u16), last: (u8, u16)) -> LostRange {
        let name = |(group, partition), key: &'static [u8]| {
            RowRange::data(GroupId(group), PartitionId(partition)).row(Bytes::from_static(key)).encode()
        };
        LostRange::new([name(first, b"k"), name(last, b"m")], PathBuf::new(), "gone".to_owned())
    }

    #[test]
    fn loss_names_its_partitions_and_covers_inclusive_range() {
        let lost = "gone: this node's copy of";
        assert_eq!(loss((0, 3), (0, 3)).to_string(), format!("{lost} keys of partition 3 is lost"));
        assert_eq!(loss((0, 3), (0, 9)).to_string(), format!("{lost} keys of partitions 3 to 9 is lost"));
        assert_eq!(loss((0, 3), (1, 0)).to_string(), format!("{lost} some keys of many partitions is lost"));
        let all = LostRange::everything(PathBuf::new(), "gone".to_owned());
        assert_eq!(all.to_string(), format!("{lost} all keys is lost"));
        let name =
            |key: &'static [u8]| RowRange::data(GroupId(0), PartitionId(3)).row(Bytes::from_static(key)).encode();
        for (key, is_lost) in [(&b"j"[..], false), (b"k", true), (b"l", true), (b"m", true), (b"m\0", false)] {
            assert_eq!(loss((0, 3), (0, 3)).overlaps(&name(key), &name(key)), is_lost, "{key:?}");
            assert!(all.overlaps(&name(key), &name(key)));
        }
        assert!(loss((0, 3), (0, 3)).overlaps(&name(b"a"), &name(b"z")));
    }

    #[test]
    fn written_off_partition_is_readable_and_old_encoding_decodes() {
        let mut lost = loss((0, 3), (0, 9));
        let old = postcard::to_vec(&lost).unwrap();
        assert_eq!(LostRange::decode(&old), Some(lost.clone()));
        lost.written_off.insert((GroupId(0), PartitionId(4)));
        assert_eq!(LostRange::decode(&lost.encode()), Some(lost.clone()));
        for (partition, is_refused) in [(4, false), (5, true)] {
            let range = RowRange::data(GroupId(0), PartitionId(partition));
            let name = range.row(Bytes::from_static(b"a")).encode();
            assert_eq!(lost.affects(range, &name, &name), is_refused);
        }
    }
}
