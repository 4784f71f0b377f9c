//! The output of one compaction step. Its errors are kept apart from those of reads, because they say nothing about the
//! stored data.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use lsm_tree::InternalValue;

use super::levels::{Edit, bytes_of};
use super::pacing::Pacer;
use super::run_writer::{RunWriter, TableFormat};
use super::table::Table;
use super::tables::LiveTables;
use crate::tree::fault::{Fault, catch_faults};

/// The reason why a compaction step has ended early. The tree is valid, and may have changed.
#[derive(Debug)]
pub(super) enum StepError {
    Interrupted,
    Read(Fault),
    Write(Fault),
}

/// See the module documentation.
pub(super) struct Output<'a> {
    format: &'a TableFormat,
    tables: &'a LiveTables,
    writer: RunWriter<'a>,
    pacer: Pacer,
    is_interrupted: &'a AtomicBool,
}

impl From<lsm_tree::Error> for StepError {
    fn from(error: lsm_tree::Error) -> Self {
        Self::Read(error.into())
    }
}

impl<'a> Output<'a> {
    pub(super) fn new(
        format: &'a TableFormat,
        tables: &'a LiveTables,
        pacer: Pacer,
        is_interrupted: &'a AtomicBool,
    ) -> Self {
        Self { format, tables, writer: RunWriter::for_compaction(format, tables), pacer, is_interrupted }
    }

    pub(super) fn table_bytes(&self) -> u64 {
        self.format.table_bytes()
    }

    /// Returns about how much space the rows since the last [`Self::replace`] will occupy.
    pub(super) fn bytes(&self) -> u64 {
        self.writer.bytes()
    }

    /// Counts a row that was read. This may pause for clients.
    pub(super) fn on_row(&mut self) -> Result<(), StepError> {
        self.pacer.on_row();
        if self.is_interrupted.load(Relaxed) { Err(StepError::Interrupted) } else { Ok(()) }
    }

    pub(super) fn write(&mut self, row: InternalValue) -> Result<(), StepError> {
        self.writer.write(row).map_err(|error| StepError::Write(error.into()))
    }

    /// Replaces tables with the rows written so far, and returns the size of those.
    pub(super) fn replace(&mut self, removed: Vec<Table>, level: usize) -> Result<u64, StepError> {
        let added = catch_faults(|| self.writer.take()).map_err(StepError::Write)?;
        let bytes = bytes_of(&added);
        self.apply(Edit { removed, added, level }).map(|()| bytes)
    }

    pub(super) fn apply(&self, edit: Edit) -> Result<(), StepError> {
        self.tables.apply(edit, None).map_err(|failed| StepError::Write(failed.error.into()))
    }
}
