//! The methods whose signatures have the released types of `quorate-core`. Each converts, and calls the internal one.

use crate::alarms::Alarms;
use crate::log::disk::DirectoryGuard;
use crate::operations::Operations;
use crate::{DiskEngine, DiskOptions, DiskStore, Engine, Failure, LsmTree, MemoryStore, StartError, Wake};
use bytes::Bytes;
use quorate_core::internal::{internal_batch, released_opened};
use quorate_core::io::storage_op::{LostRows, StoreError, StoreOp, StoreOutcome, WrittenOff};
use quorate_core::storage::store::{Opened, Piece, Tree, TreeBatch};
use quorate_core::storage::wal::Disk;
use quorate_core::types::id::{LogPosition, StoreToken};
use quorate_core::types::row::{Row, RowRange, RowValue};
use quorate_node::storage::store;
use quorate_node::types::id;
use std::ops::RangeInclusive;
use std::path::Path;

impl<D: Disk + Send + 'static> DiskStore<D> {
    /// Recovers from `disk` and the tree in `tree_folder`.
    ///
    /// `second` is another handle to the same disk, used to create and delete segments concurrently with syncs. `wake`
    /// is called whenever [`Self::collect`] has something to collect. `claim` covers the directories that must not be
    /// replaced while the node runs. Faults are reported to `alarms`.
    ///
    /// # Errors
    /// Returns a [`StartError`] if the node must not serve.
    pub fn open(
        disk: D,
        second: D,
        tree_folder: &Path,
        options: DiskOptions,
        wake: &Wake,
        claim: DirectoryGuard,
        alarms: &Alarms,
    ) -> Result<(Self, Opened), StartError> {
        Self::open_with_engine(DiskEngine::Lsm, [disk, second], tree_folder, options, wake, claim, alarms)
    }

    /// Like [`Self::open`], with a choice of engine. Call [`DiskEngine::record`] first, so that releases without that
    /// engine refuse the data directory.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub fn open_with_engine(
        engine: DiskEngine,
        disks: [D; 2],
        tree_folder: &Path,
        options: DiskOptions,
        wake: &Wake,
        claim: DirectoryGuard,
        alarms: &Alarms,
    ) -> Result<(Self, Opened), StartError> {
        let (store, opened) = Self::recover(engine, disks, tree_folder, options, wake, claim, alarms)?;
        Ok((store, released_opened(opened)))
    }

    /// Submits an operation; see [`quorate_core::storage::store::Store::submit`]. A scan completes in [`Self::collect`].
    pub fn submit(&mut self, token: StoreToken, op: StoreOp) -> Option<StoreOutcome> {
        self.issue(token.into(), op.into())
    }

    /// Commits the pending writes as one batch.
    ///
    /// With `inline`, a small batch is written and synced immediately, and its completions are appended to
    /// `completions`. Otherwise the batch goes to the sync thread, and [`Self::collect`] returns the completions.
    ///
    /// # Errors
    /// Returns a [`Failure`] if the node must stop.
    pub fn commit(&mut self, inline: bool, completions: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        with_released_tokens(completions, |completed| self.commit_writes(inline, completed))
    }

    /// Collects the results of the worker threads, and appends completed operations to `completions`.
    ///
    /// # Errors
    /// Returns a [`Failure`] if the node must stop.
    pub fn collect(&mut self, completions: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        with_released_tokens(completions, |completed| self.collect_completions(completed))
    }
}

impl<D: Disk + Send + 'static> Engine<D> {
    /// Submits an operation. Returns its outcome if it completed immediately.
    pub fn submit(&mut self, token: StoreToken, op: StoreOp) -> Option<StoreOutcome> {
        self.issue(token.into(), op.into())
    }

    /// See [`DiskStore::commit`].
    ///
    /// # Errors
    /// Returns a [`Failure`] if the node must stop.
    pub fn commit(&mut self, inline: bool, completions: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        with_released_tokens(completions, |completed| self.commit_writes(inline, completed))
    }

    /// See [`DiskStore::collect`].
    ///
    /// # Errors
    /// Returns a [`Failure`] if the node must stop.
    pub fn collect(&mut self, completions: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        with_released_tokens(completions, |completed| self.collect_completions(completed))
    }
}

impl MemoryStore {
    /// Executes an operation.
    pub fn submit(&mut self, op: StoreOp) -> StoreOutcome {
        self.issue(op.into())
    }
}

fn with_released_tokens(
    completions: &mut Vec<(StoreToken, StoreOutcome)>,
    run: impl FnOnce(&mut Vec<(id::StoreToken, StoreOutcome)>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut completed = Vec::new();
    let result = run(&mut completed);
    completions.extend(completed.into_iter().map(|(token, outcome)| (token.into(), outcome)));
    result
}

impl Tree for LsmTree {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        store::Tree::get(self, &row.clone().into())
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        store::Tree::scan(self, range.into(), after, bytes_max)
    }

    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        store::Tree::apply(self, internal_batch(batch))
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        store::Tree::cut(self)
    }

    fn indexes_hashes(&self) -> bool {
        store::Tree::indexes_hashes(self)
    }

    fn lost(&self) -> Vec<LostRows> {
        store::Tree::lost(self)
    }

    fn mark_lost(&mut self, spans: &[RangeInclusive<Row>], at: LogPosition) -> Result<(), StoreError> {
        let internal = |span: &RangeInclusive<Row>| span.start().clone().into()..=span.end().clone().into();
        store::Tree::mark_lost(self, &spans.iter().map(internal).collect::<Vec<_>>(), at)
    }

    fn write_off(&mut self, written_off: &WrittenOff, at: LogPosition) -> Result<(), StoreError> {
        store::Tree::write_off(self, written_off, at)
    }
}
