//! Reads a store of format 1, as written by release 303aaef.
//!
//! The log has the current framing with a different magic number. The tree uses the same library, with these rows:
//!
//! ```text
//! d | key       a record: see `codec`
//! s | applied   the log position that the tree stands for, u64 little-endian
//! s | facts     all facts, postcard: see `facts`
//! ```

mod codec;
mod facts;

use std::path::{Path, PathBuf};

use bytes::Bytes;
use lsm_tree::{AbstractTree, AnyTree, Guard, SeqNo};
use quorate_core::storage::store::OpenError;
use quorate_core::storage::wal::{self, Lost};
use quorate_core::types::id::{Key, LogPosition};
use quorate_core::types::version::Record;

use super::read_only::LogView;
use crate::repair::recovery::{StartError, check_manifest, start_error};
use crate::tree::builtin::Levels;
use crate::tree::fault::{Fault, FaultKind, catch_faults};
use crate::tree::lsm::{self, APPLIED_OF_FORMAT_1, FORMAT_ROW, LsmOptions};
use crate::tree::metadata_backup::POSITION_MAX;
use codec::{Operand, decode_operand, decode_record};
use facts::Facts;
pub(crate) use facts::NodeState;

const DATA: &[u8] = b"d";
const FACTS: &[u8] = b"sfacts";

/// An opened store of format 1.
pub(crate) struct OldStore {
    tree: AnyTree,
    /// The tree's directory, for error messages.
    folder: PathBuf,
    log: PathBuf,
    /// The log position up to which the tree is flushed.
    applied: LogPosition,
}

/// The contents of a format 1 store, apart from its records.
pub(crate) struct Summary {
    /// `None` if the node never wrote anything durably.
    pub(crate) node: Option<NodeState>,
    /// The position of the last record of the log.
    pub(crate) last: LogPosition,
    /// Acknowledged records that cannot be read.
    pub(crate) lost: Vec<Lost>,
    /// An upper bound on the number of keys.
    pub(crate) records: u64,
    /// The size of the tables plus the log records that are not yet in them.
    pub(crate) bytes: u64,
}

impl OldStore {
    /// Opens the store in `data_dir`. `tree` is its tree directory, or a view of that directory.
    pub(crate) fn open(data_dir: &Path, tree: &Path, options: &LsmOptions) -> Result<Self, StartError> {
        let folder = data_dir.join("tree");
        let (tree, applied) = open_tree(tree, options).map_err(|fault| start_error(&folder, fault))?;
        Ok(Self { tree, folder, log: data_dir.join("log"), applied })
    }

    /// Reads the facts, and the whole log after the tree's position.
    pub(crate) fn summary(&self) -> Result<Summary, StartError> {
        let mut facts = match catch_faults(|| self.tree.get(FACTS, SeqNo::MAX)).map_err(|fault| self.failed(fault))? {
            Some(row) => postcard::from_bytes(&row).map_err(|_| self.damaged("the node's state cannot be decoded"))?,
            None => Facts::default(),
        };
        let mut records = self.tree.approximate_len() as u64;
        let mut bytes = catch_faults(|| Levels::of(&self.tree)).map_err(|fault| self.failed(fault))?.bytes();
        let wal::Recovered { last, lost, .. } = self.replay(|operand| {
            match operand {
                Operand::Fact(fact) => facts.apply(fact),
                Operand::Merge(key, record) => {
                    records += 1;
                    bytes += (key.bytes().len() + record.encoded_bytes()) as u64;
                }
            }
            Ok(())
        })?;
        let node =
            facts.translate().map_err(|error| self.damaged(&format!("the bootstrap record is invalid: {error}")))?;
        if node.is_none() && lost.is_empty() && last > LogPosition::ZERO {
            return Err(self.damaged("the store has records but no node identity"));
        }
        Ok(Summary { node, last, lost, records, bytes })
    }

    /// Calls `on_record` with every record of the tree, once per key.
    pub(crate) fn read_tree(
        &self,
        mut on_record: impl FnMut(Key, Record) -> Result<(), StartError>,
    ) -> Result<(), StartError> {
        let mut rows =
            catch_faults(|| Ok(self.tree.prefix(DATA, SeqNo::MAX, None))).map_err(|fault| self.failed(fault))?;
        loop {
            let row =
                catch_faults(|| rows.next().map(Guard::into_inner).transpose()).map_err(|fault| self.failed(fault))?;
            let Some((name, value)) = row else { return Ok(()) };
            let key = Key::new(Bytes::copy_from_slice(&name[DATA.len()..])).ok();
            let Some((key, record)) = key.zip(decode_record(value.into())) else {
                return Err(self.damaged("a row cannot be decoded"));
            };
            on_record(key, record)?;
        }
    }

    /// Calls `on_record` with every log record after the tree's position. The caller must merge them with earlier
    /// records.
    pub(crate) fn read_log(
        &self,
        mut on_record: impl FnMut(Key, Record) -> Result<(), StartError>,
    ) -> Result<wal::Recovered, StartError> {
        self.replay(|operand| match operand {
            Operand::Merge(key, record) => on_record(key, record),
            Operand::Fact(_) => Ok(()),
        })
    }

    fn replay(
        &self,
        mut on_operand: impl FnMut(Operand) -> Result<(), StartError>,
    ) -> Result<wal::Recovered, StartError> {
        let (mut log, mut outcome) = (LogView::new(&self.log), Ok(()));
        let recovered = wal::read_format_1(&mut log, self.applied, &mut |wal::Record { position, bytes, .. }| {
            if outcome.is_ok() {
                outcome = decode_operand(bytes).ok_or(OpenError::Record { position }.into()).and_then(&mut on_operand);
            }
        });
        outcome?;
        recovered.map_err(|error| log.explain(OpenError::Log(error)))
    }

    fn failed(&self, fault: Fault) -> StartError {
        start_error(&self.folder, fault)
    }

    fn damaged(&self, reason: &str) -> StartError {
        self.failed(Fault::damaged(reason))
    }
}

fn open_tree(folder: &Path, options: &LsmOptions) -> Result<(AnyTree, LogPosition), Fault> {
    check_manifest(folder)?;
    let tree = catch_faults(|| lsm::library_config(folder, options).open())?;
    let row = |name: &[u8]| catch_faults(|| tree.get(name, SeqNo::MAX));
    if row(FORMAT_ROW)?.is_some() {
        // Migrating would replace this tree and drop all of its newer rows.
        let reason = "the log has format 1 and the tree a later format, as after starting release 303aaef on newer \
                      data; restore the directory from a backup, or replace this member";
        return Err(Fault { kind: FaultKind::Refused, reason: reason.to_owned() });
    }
    let applied = match row(APPLIED_OF_FORMAT_1)? {
        Some(row) => row[..].try_into().ok().map(u64::from_le_bytes).map(LogPosition),
        None => Some(LogPosition::ZERO),
    };
    let applied = applied.filter(|applied| *applied <= POSITION_MAX);
    Ok((tree, applied.ok_or_else(|| Fault::damaged("the tree's log position is invalid"))?))
}
