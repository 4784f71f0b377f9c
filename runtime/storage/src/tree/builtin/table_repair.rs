//! Table repair: replaces a corrupt table with a copy of its readable blocks, while the node runs.
//!
//! A block's digest tells whether it is intact, and the block index which keys it may have held. The rows of the other
//! blocks are lost, and older rows of the same keys would show through. The store must therefore have recorded those
//! ranges as lost, durably, before the table is replaced. Damage that spares the data blocks, their index and their digests
//! loses nothing.
//!
//! In a table without digests, nothing tells an intact block from a stale one. All its rows are lost.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use lsm_tree::{InternalValue, SeqNo, Slice};

use super::block_index::BlockIndex;
use super::levels::Levels;
use super::output::{Output, StepError};
use super::overlay::newest_versions;
use super::rewrite::Rewrite;
use super::table::Table;
use crate::tree::fault::{Fault, FaultKind, catch_faults};
use crate::tree::loss::LostRange;

/// Every read is compared with each lost range, so the last one covers all further damage.
const LOST_RANGES_MAX: usize = 16;

/// The keys of a table, in consecutive parts that are each readable or not.
pub(super) struct TableRepair<'a> {
    rewrite: Rewrite<'a>,
    parts: Vec<(RangeInclusive<Slice>, Option<Fault>)>,
    /// Whether a block that can be read, such as a filter, is known to be the table's own.
    are_blocks_trusted: bool,
}

impl<'a> TableRepair<'a> {
    /// Reads every block. Fails if one is unreadable for a reason that leaves it intact, such as the file's permissions.
    pub(super) fn survey(rewrite: Rewrite<'a>, output: &mut Output<'_>) -> Result<Self, StepError> {
        let (table, mut parts) = (rewrite.table, Vec::<(RangeInclusive<Slice>, Option<Fault>)>::new());
        let (mut first, mut lost_ranges) = (table.metadata.key_range.min().clone(), 0);
        if let Some(fault) = damage_of(|| table.verify_file_without_digests())? {
            parts.push((first..=table.metadata.key_range.max().clone(), Some(fault)));
            return Ok(Self { rewrite, parts, are_blocks_trusted: false });
        }

        for last in block_ends(table) {
            output.on_row()?;
            let keys = std::mem::replace(&mut first, successor(&last))..=last;
            let fault = damage_of(|| rows(table, &keys).try_for_each(|row| row.map(drop)))?;

            match parts.last_mut() {
                Some((part, known)) if known.is_some() == fault.is_some() || lost_ranges == LOST_RANGES_MAX => {
                    *part = part.start().clone()..=keys.end().clone();
                }
                Some(_) | None => {
                    lost_ranges += usize::from(fault.is_some());
                    parts.push((keys, fault));
                }
            }
        }
        Ok(Self { rewrite, parts, are_blocks_trusted: true })
    }

    pub(super) fn lost_ranges(&self) -> Vec<LostRange> {
        let table = self.rewrite.table;
        let lost = |(keys, fault): &(RangeInclusive<Slice>, Option<Fault>)| {
            let bounds = [keys.start(), keys.end()].map(|key| Bytes::copy_from_slice(key));
            let loss = LostRange::new(bounds, table.path.to_path_buf(), fault.as_ref()?.reason.clone());
            // Without the filters, every key of the range counts as lost.
            let filters = self.are_blocks_trusted.then(|| catch_faults(|| BlockIndex::read(table)?.filters(keys)));
            Some(loss.with_filters(filters.and_then(Result::ok).unwrap_or_default()))
        };
        self.parts.iter().filter_map(lost).collect()
    }

    pub(super) fn run(self, output: &mut Output<'_>) -> Result<(), StepError> {
        let Rewrite { levels, run, table } = self.rewrite;
        for (keys, fault) in &self.parts {
            if fault.is_none() {
                for row in newest_versions(rows(table, keys)) {
                    output.on_row()?;
                    output.write(row?)?;
                }
                continue;
            }

            // No rebuild corrects the node's own rows. The store has written them again, and the older ones must not return.
            for own in own_keys_within(keys) {
                for row in Levels::rows(&levels.runs[run + 1..], &own, SeqNo::MAX) {
                    let hidden = row?.key;
                    output.write(InternalValue::new_tombstone(hidden.user_key, hidden.seqno + 1))?;
                }
            }
        }
        output.replace(vec![table.clone()], self.rewrite.level()).map(drop)
    }
}

/// Returns the damage that a read meets twice, since an intact file can fail once. Any other failure is an error.
fn damage_of(read: impl Fn() -> lsm_tree::Result<()>) -> Result<Option<Fault>, StepError> {
    match catch_faults(&read).or_else(|_| catch_faults(&read)) {
        Err(fault) if fault.kind != FaultKind::Damaged => Err(StepError::Read(fault)),
        read => Ok(read.err()),
    }
}

/// Returns the last key of each block. Blocks whose index is unreadable count as one.
fn block_ends(table: &Table) -> Vec<Slice> {
    let mut ends = catch_faults(|| Ok(BlockIndex::read(table)?.block_ends())).unwrap_or_default();
    ends.push(table.metadata.key_range.max().clone());
    ends.dedup();
    ends
}

/// Reads the rows up to the end of a block, without touching the next.
fn rows(
    table: &Table,
    keys: &RangeInclusive<Slice>,
) -> impl Iterator<Item = lsm_tree::Result<InternalValue>> + Send + use<> {
    let (mut rows, last) = (Some(table.range(keys.start().clone(), None)), keys.end().clone());
    std::iter::from_fn(move || {
        let row = rows.as_mut()?.next()?;
        rows.take_if(|_| row.as_ref().map_or(true, |row| row.key.user_key >= last));
        Some(row)
    })
}

fn successor(key: &[u8]) -> Slice {
    [key, &[0]].concat().into()
}

fn own_keys_within(keys: &RangeInclusive<Slice>) -> impl Iterator<Item = Range<Slice>> {
    let [[first_data, first_own], [after_own, _]] = LostRange::PARTITION_KEY_RANGES;
    let within = |[from, to]: [&[u8]; 2]| {
        Slice::from(from).max(keys.start().clone())..Slice::from(to).min(successor(keys.end()))
    };
    [[&[][..], first_data], [first_own, after_own]].map(within).into_iter().filter(|own| !own.is_empty())
}
