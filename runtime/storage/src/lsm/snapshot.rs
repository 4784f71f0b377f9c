//! The tree as of one position: what a thread reads beside the store, and what it means when it cannot.

use quorate_core::types::id::LogPosition;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use lsm_tree::{AbstractTree, AnyTree, Guard, TableId};
use quorate_core::io::storage_op::StoreError;
use quorate_core::storage::store::Piece;
use quorate_core::types::row::{Row, RowRange};

use super::decode;
use crate::alarms::Troubles;
use crate::compactor::name_damage;
use crate::fault::{Fault, FaultKind, fenced};
use crate::loss::Loss;

/// The tree as of one position, for a thread that reads beside the store.
pub struct Moment {
    pub(super) tree: AnyTree,
    pub(super) folder: PathBuf,
    pub(super) troubles: Troubles,
    pub(super) lost: Arc<BTreeMap<u32, Loss>>,
    pub(super) position: LogPosition,
}

impl Moment {
    /// Which one.
    pub fn position(&self) -> LogPosition {
        self.position
    }

    /// As [`Tree::scan`], of the rows as they were at this moment.
    ///
    /// # Errors
    /// As there.
    pub fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let mut from = BytesMut::from(&range.encode()[..]);
        if let Some(after) = after {
            from.extend_from_slice(after);
            // The next name there can be.
            from.extend_from_slice(&[0]);
        }
        let read = || {
            let mut piece = Piece::default();
            for guard in self.tree.range(&from[..].., self.position.0 + 1, None) {
                let (name, value) = guard.into_inner()?;
                if !name.starts_with(&range.encode()) {
                    break;
                }
                // Copied: blocks are larger than most rows, and a piece may be kept for long.
                let key = Bytes::copy_from_slice(&name[RowRange::ENCODED_BYTES..]);
                let value = match decode(range.kind, Bytes::from(value)) {
                    Ok(value) => value,
                    Err(error) => return Ok(Err(error)),
                };
                if piece.push(key, value, bytes_max) {
                    break;
                }
            }
            Ok(Ok(piece))
        };
        let mut to = range.encode().to_vec();
        to.resize(to.len() + Row::KEY_BYTES_MAX, 0xff);
        let piece = fenced(read)
            .map_err(|fault| unreadable(&self.tree, &self.folder, &self.troubles, [&from, &to], &fault))??;
        let to = piece.resume.as_ref().map_or(to, |resume| range.row(resume.clone()).encode().to_vec());
        match self.lost.values().any(|loss| loss.takes(range, &from, &to)) {
            true => Err(StoreError::Corrupt),
            false => Ok(piece),
        }
    }
}

/// A row between these names could not be read: what that means to the store; the board is told which table is to blame.
pub(super) fn unreadable(
    tree: &AnyTree,
    folder: &Path,
    troubles: &Troubles,
    [from, to]: [&[u8]; 2],
    fault: &Fault,
) -> StoreError {
    match fault.kind {
        // Nobody knows what is there, but it may well be known again: too many open files, or no memory.
        FaultKind::Passing => StoreError::Io,
        FaultKind::Refused | FaultKind::Damaged => {
            let holds = |table: &&lsm_tree::Table| {
                let range = &table.metadata.key_range;
                range.min().as_ref() <= to && range.max().as_ref() >= from
            };
            let tables = fenced(|| {
                let version = tree.current_version();
                Ok(version.iter_tables().filter(holds).map(lsm_tree::Table::id).collect())
            });
            let tables: Vec<TableId> = tables.unwrap_or_default();
            name_damage(tree, folder, &tables, fault, troubles);
            StoreError::Corrupt
        }
    }
}
