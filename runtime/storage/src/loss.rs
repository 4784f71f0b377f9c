//! What a tree has lost for good: a stretch of rows, from one name to another.
//!
//! A page torn out of a book takes its lines with it, and nobody may read on as if the pages around it were neighbours:
//! below a lost table stand older versions, and values that were deleted since. So a loss is a stretch of names, and all
//! of them are refused, whether anything stood there or not. Of some partitions the node may write that off: then what stands around
//! the hole is read again, though it may be old, since the node counts for nothing there until others have filled it.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use bytes::Bytes;
use quorate_core::types::id::{GroupId, PartitionId};
use quorate_core::types::row::{RowKind, RowRange};
use serde::{Deserialize, Serialize};

/// See the module's page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Loss {
    /// The name of the first row that may be lost.
    pub(super) first: Bytes,
    /// And of the last one.
    pub(super) last: Bytes,
    /// The file that held them, as it was set aside.
    pub(super) file: PathBuf,
    /// What was wrong with it.
    pub(super) why: String,
    /// Partitions of which nothing is refused any more. Written behind the rest, where older versions had nothing.
    #[serde(skip)]
    pub(super) written_off: BTreeSet<(GroupId, PartitionId)>,
}

impl Loss {
    /// Where rows of partitions stand: on both sides of the node's own.
    pub(super) const PARTS: [[&[u8]; 2]; 2] =
        [[&[RowKind::Data as u8], &[RowKind::Fact as u8]], [&[RowKind::Missed as u8], &[0xff]]];

    pub(super) fn new([first, last]: [Bytes; 2], file: PathBuf, why: String) -> Self {
        Self { first, last, file, why, written_off: BTreeSet::new() }
    }

    /// Every row of every partition.
    pub(super) fn everything(file: PathBuf, why: String) -> Self {
        let [[first, _], [_, last]] = Self::PARTS;
        Self::new([first, last].map(Bytes::from_static), file, why)
    }

    /// As the tree keeps it.
    pub(super) fn encode(&self) -> Vec<u8> {
        let loss = postcard::to_allocvec(self).expect("a loss is plain data");
        postcard::to_extend(&self.written_off, loss).expect("so are partitions")
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (loss, rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        let written_off = if rest.is_empty() { BTreeSet::new() } else { postcard::from_bytes(rest).ok()? };
        Some(Self { written_off, ..loss })
    }

    /// Whether it takes something of a range away between these names, both included.
    pub(super) fn takes(&self, range: RowRange, first: &[u8], last: &[u8]) -> bool {
        self.meets(first, last) && !self.written_off.contains(&(range.group, range.partition))
    }

    fn meets(&self, first: &[u8], last: &[u8]) -> bool {
        self.first[..] <= *last && *first <= self.last[..]
    }

    /// The partitions that lack something.
    fn partitions(&self) -> Option<(RowRange, RowRange)> {
        let of = |name: &Bytes| RowRange::decode(*name.first_chunk()?).filter(|range| range.kind == RowKind::Data);
        let (first, last) = (of(&self.first)?, of(&self.last)?);
        (first.group == last.group).then_some((first, last))
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { why, .. } = self;
        match self.partitions() {
            None if self.first[..] == *Self::PARTS[0][0] => write!(f, "{why}: this node's copy of all keys is lost"),
            None => write!(f, "{why}: this node's copy of some keys of many partitions is lost"),
            Some((first, last)) if first == last => {
                write!(f, "{why}: this node's copy of keys of partition {} is lost", first.partition.0)
            }
            Some((first, last)) => {
                let (first, last) = (first.partition.0, last.partition.0);
                write!(f, "{why}: this node's copy of keys of partitions {first} to {last} is lost")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::id::{GroupId, PartitionId};

    fn loss(first: (u8, u16), last: (u8, u16)) -> Loss {
        let name = |(group, partition), key: &'static [u8]| {
            RowRange::data(GroupId(group), PartitionId(partition)).row(Bytes::from_static(key)).encode()
        };
        Loss::new([name(first, b"k"), name(last, b"m")], PathBuf::new(), "gone".to_owned())
    }

    #[test]
    fn a_loss_says_which_partitions_and_takes_all_between_its_ends() {
        let lost = "gone: this node's copy of";
        assert_eq!(loss((0, 3), (0, 3)).to_string(), format!("{lost} keys of partition 3 is lost"));
        assert_eq!(loss((0, 3), (0, 9)).to_string(), format!("{lost} keys of partitions 3 to 9 is lost"));
        assert_eq!(loss((0, 3), (1, 0)).to_string(), format!("{lost} some keys of many partitions is lost"));
        let all = Loss::everything(PathBuf::new(), "gone".to_owned());
        assert_eq!(all.to_string(), format!("{lost} all keys is lost"));
        let name =
            |key: &'static [u8]| RowRange::data(GroupId(0), PartitionId(3)).row(Bytes::from_static(key)).encode();
        for (key, is_lost) in [(&b"j"[..], false), (b"k", true), (b"l", true), (b"m", true), (b"m\0", false)] {
            assert_eq!(loss((0, 3), (0, 3)).meets(&name(key), &name(key)), is_lost, "{key:?}");
            assert!(all.meets(&name(key), &name(key)));
        }
        assert!(loss((0, 3), (0, 3)).meets(&name(b"a"), &name(b"z")));
    }

    #[test]
    fn what_is_written_off_is_refused_no_more_and_an_older_form_is_read() {
        let mut lost = loss((0, 3), (0, 9));
        let old = postcard::to_allocvec(&lost).unwrap();
        assert_eq!(Loss::decode(&old), Some(lost.clone()));
        lost.written_off.insert((GroupId(0), PartitionId(4)));
        assert_eq!(Loss::decode(&lost.encode()), Some(lost.clone()));
        for (partition, is_refused) in [(4, false), (5, true)] {
            let range = RowRange::data(GroupId(0), PartitionId(partition));
            let name = range.row(Bytes::from_static(b"a")).encode();
            assert_eq!(lost.takes(range, &name, &name), is_refused);
        }
    }
}
