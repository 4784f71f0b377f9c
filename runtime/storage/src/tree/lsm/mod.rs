//! The LSM tree below the WAL: adapts a library, its [`Backend`], to Quorate's rows, WAL positions and flush points.
//!
//! The backend provides sorted tables, Bloom filters, block caches and compaction. This module makes batches atomic:
//! each WAL batch is inserted into the memtable together with the row `applied`, and the memtable is rotated only
//! between batches. The flushed data is therefore always a consistent snapshot that records the WAL position it covers.
//!
//! Rows, in key order:
//!
//! ```text
//! 0 | applied       position u64, number of keys with a value u64, number of keys with a TTL u64, sum of their
//!                   expiry times u128 (little-endian; the counts are recomputed if missing), and the byte 1
//!                   while a loss has made the counts wrong
//! 0 | format        number u32 (little-endian)
//! 0 | lost | number a range of rows that must not be read: a `LostRange`, in postcard encoding
//! a row's key       as encoded by the core's `Row`; kinds start at 1
//!                   the value is a record in its WAL encoding, or raw bytes; a table may point to a large record (`blobs`)
//! ```
//!
//! Unreadable data fails the affected row and raises an alarm, but never stops the node. The library does not skip what
//! it cannot read, so a read error never exposes an older row.
//!
//! State: the library's tree; an in-memory copy of the node's own rows, which are few and must not depend on the tree
//! being readable; a running count of the keys that have a value; and a record cache bounded in bytes.
//!
//! This module never syncs. Between flushes, the WAL provides durability.

mod cache;
mod expiry_front;
mod losses;
mod recount;
mod snapshot;
#[cfg(test)]
mod tests;

use quorate_core::types::id::{LogPosition, StoreToken};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};
use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use lsm_tree::config::{
    BloomConstructionPolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry, PartitioningPolicy,
};
use lsm_tree::{AnyTree, Cache, CompressionType, DescriptorTable, SequenceNumberCounter};
use quorate_core::io::storage_op::{LostRows, Restored, SpanRows, StoreError, WrittenOff};
use quorate_core::storage::store::{HashUpdate, Piece, Tree, TreeBatch};
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};
use quorate_core::types::span::Span;
use quorate_core::types::version::Record;

use super::backend::{Backend, RowSink, Rows};
use super::builtin::{Builtin, LibraryTree};
use super::descriptors::open_tables_max;
use super::fault::{Fault, FaultKind};
use super::loss::LostRange;
use super::metadata_backup::{MetadataBackup, POSITION_MAX};
use crate::alarms::{AlarmKind, Alarms};
use crate::expiring::ExpiringKeys;
use crate::packed::{encode_in, pack_key};
use cache::RowCache;
pub(crate) use cache::{Detail, Prefetched};
use expiry_front::ExpiryFronts;
pub(crate) use recount::{CountJob, CountResult};
use recount::{KeyCounts, Recount};
pub(crate) use snapshot::{Cursor, ScanDetail, TreeSnapshot};

const APPLIED: &[u8] = b"\0applied";
pub(crate) const FORMAT_ROW: &[u8] = b"\0format";
const LOST: &[u8] = b"\0lost";
/// The tree format version. Format 1 had keys without partitions and stored all facts in one row; format 2 had no
/// keyspaces with sloppy quorums.
pub(crate) const FORMAT: u32 = 3;
/// A row that exists in every non-empty tree of format 1.
pub(crate) const APPLIED_OF_FORMAT_1: &[u8] = b"sapplied";
/// A value smaller than this is copied out of the block it was read from, so that the cache does not keep a whole block
/// alive for a few bytes.
const COPY_BELOW: usize = 16 * 1024;

/// A failure to open a tree. Nothing was modified.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TreeOpenError {
    /// A file is missing, corrupt or unreadable.
    #[error(transparent)]
    Fault(#[from] Fault),
    /// The tree was written in a different format.
    #[error(
        "it has format {theirs}, but this release reads format {FORMAT}; start the release that wrote it, or set \
         the log and tree directories aside and let the node start empty"
    )]
    Format {
        /// The format version of the tree.
        theirs: u32,
    },
}

/// Options of the LSM tree.
#[derive(Clone, Debug)]
pub struct LsmOptions {
    /// Size of the record cache in front of the tree, in bytes.
    pub record_cache_bytes: u64,
    /// Size of the library's block cache, in bytes.
    pub block_cache_bytes: u64,
    /// Bloom filter bits per key.
    pub bloom_bits: u8,
    /// Whether blocks are compressed (lz4).
    pub compress: bool,
}

/// The LSM tree with its record cache. See the module documentation.
pub struct LsmTree {
    backend: Arc<dyn Backend>,
    alarms: Alarms,
    /// All of the node's own rows.
    metadata_rows: BTreeMap<Row, Bytes>,
    /// The lost ranges, by id.
    lost: Arc<BTreeMap<u32, LostRange>>,
    /// The same before the restore that is being applied.
    lost_before_restore: Option<Arc<BTreeMap<u32, LostRange>>>,
    /// The number of keys that have a value.
    keys: u64,
    expiring: ExpiringKeys,
    cache: RefCell<RowCache>,
    expiry_fronts: RefCell<ExpiryFronts>,
    /// Whether the tree is known to have a table.
    has_tables: Cell<bool>,
    /// The number of rows and pages that were read through [`Tree`], and may have needed the disk.
    blocking_reads: Cell<u64>,
    applied: LogPosition,
    /// The number of rows and values that were deleted since the tree was opened.
    deletions: u64,
    /// Whether replay has added to the lost ranges.
    has_replay_losses: bool,
    recount: Option<Recount>,
}

/// The contents of the row `applied`.
#[derive(Default)]
struct Applied {
    position: LogPosition,
    keys: Option<u64>,
    expiring: Option<ExpiringKeys>,
    needs_recount: bool,
}

impl LsmTree {
    /// Opens the tree in `folder`, or creates an empty one.
    ///
    /// # Errors
    /// Returns a `TreeOpenError`. Nothing was modified.
    pub fn open(folder: &Path, options: &LsmOptions, alarms: &Alarms) -> Result<Self, TreeOpenError> {
        let backend = LibraryTree::open(folder, library_config(folder, options), alarms)?;
        Self::with_backend(Arc::new(backend), options, alarms)
    }

    /// Like [`Self::open`], with the backend that a node uses.
    pub(crate) fn open_builtin(folder: &Path, options: &LsmOptions, alarms: &Alarms) -> Result<Self, TreeOpenError> {
        let backend = Builtin::open(folder, library_config(folder, options), options.compress, alarms)?;
        Self::with_backend(Arc::new(backend), options, alarms)
    }

    pub(crate) fn with_backend(
        backend: Arc<dyn Backend>,
        options: &LsmOptions,
        alarms: &Alarms,
    ) -> Result<Self, TreeOpenError> {
        let Applied { position: applied, keys, expiring, needs_recount } = check_format(&*backend)?;
        // A tree from a release that did not store the key count needs one full count.
        let is_uncounted = keys.is_none() && applied > LogPosition::ZERO;
        let mut tree = Self {
            backend,
            alarms: alarms.clone(),
            metadata_rows: BTreeMap::new(),
            lost: Arc::default(),
            lost_before_restore: None,
            keys: keys.unwrap_or(0),
            expiring: expiring.unwrap_or_default(),
            cache: RefCell::new(RowCache::new(options.record_cache_bytes)),
            expiry_fronts: RefCell::default(),
            has_tables: Cell::new(false),
            blocking_reads: Cell::new(0),
            applied,
            deletions: 0,
            has_replay_losses: false,
            recount: needs_recount.then(Recount::new),
        };
        tree.metadata_rows = tree.read_metadata_rows()?;
        tree.lost = Arc::new(tree.read_lost()?);
        for loss in tree.lost.values() {
            alarms.raise(AlarmKind::Damaged, &loss.file, None, loss.to_string());
        }
        if is_uncounted {
            tree.keys = tree.count_keys().totals().0;
        }
        if expiring.is_none() {
            tree.expiring = tree.count_expiring_keys();
        }
        Ok(tree)
    }

    /// Scans the newest rows whose key starts with `prefix`.
    fn rows_with_prefix(&self, prefix: &[u8]) -> Result<Rows, Fault> {
        self.backend.scan(prefix, &end_of_prefix(prefix), LogPosition(u64::MAX))
    }

    /// Returns the rows of a kind up to the first fault, for a count. A read of the same rows reports that fault.
    fn readable_rows(&self, kind: RowKind) -> impl Iterator<Item = (Bytes, Bytes)> {
        let rows = self.backend.scan_metadata(&[kind as u8], &[kind as u8 + 1], LogPosition(u64::MAX));
        rows.into_iter().flatten().map_while(Result::ok).map(|(name, (value, _))| (name, value))
    }

    fn read_lost(&self) -> Result<BTreeMap<u32, LostRange>, Fault> {
        let rows: Vec<_> = self.rows_with_prefix(LOST)?.collect::<Result<_, _>>()?;
        let loss =
            |(name, value): (Bytes, Bytes)| Some((u32::from_be_bytes(*name.last_chunk()?), LostRange::decode(&value)?));
        let lost: Option<BTreeMap<u32, LostRange>> = rows.into_iter().map(loss).collect();
        lost.ok_or_else(|| Fault::damaged("its record of lost rows cannot be decoded"))
    }

    fn read_metadata_rows(&self) -> Result<BTreeMap<Row, Bytes>, Fault> {
        let mut own = BTreeMap::new();
        for kind in RowKind::ALL.into_iter().filter(|kind| kind.is_own()) {
            // Select by the kind byte alone, to include such rows whatever partition they name.
            for row in self.rows_with_prefix(&[kind as u8])? {
                let (name, value) = row?;
                let row = Row::decode(&name)
                    .ok_or_else(|| Fault::damaged("one of the node's metadata rows has an invalid key"))?;
                own.insert(row, Bytes::copy_from_slice(&value));
            }
        }
        Ok(own)
    }

    /// Returns the node's own rows and the lost ranges, in the format of the metadata backup.
    pub(crate) fn metadata_rows(&self) -> Vec<(Bytes, Bytes)> {
        let own = self.metadata_rows.iter().map(|(row, value)| (row.encode(), value.clone()));
        own.chain(self.lost.iter().map(lost_row)).collect()
    }

    /// Counts the keys with a full scan. Needed after a loss, and for a tree that has no stored count.
    fn count_keys(&self) -> KeyCounts {
        // Rows of a lost table are not counted. Surviving rows in its range are, because they will become readable
        // again.
        let mut counts = KeyCounts::default();
        self.readable_rows(RowKind::Data).for_each(|(_, value)| counts.add(Record::decode(value).as_ref(), 1));
        counts
    }

    /// Like [`Self::count_keys`], for the keys that have a TTL. It reads only the expiry index.
    fn count_expiring_keys(&self) -> ExpiringKeys {
        let mut expiring = ExpiringKeys::default();
        for row in self.readable_rows(RowKind::Expiry).filter_map(|(name, _)| Row::decode(&name)) {
            expiring.update(&row, true, || false);
        }
        expiring
    }

    /// Returns whether a row of the expiry index exists. This asks its data row, which the batch has just read. An
    /// unreadable row only makes the count inexact.
    fn has_expiry_row(&self, Row { range, key }: &Row) -> bool {
        let Some((ticks, _)) = key.split_first_chunk() else { return false };
        let stored = self.get_metadata(&RowRange { kind: RowKind::Data, ..*range }.row(key.slice(ticks.len()..)));
        let expires_at = stored.ok().flatten().and_then(|stored| stored.record()?.earliest_expiry());
        expires_at.is_some_and(|expires_at| expires_at.as_ticks() == u64::from_be_bytes(*ticks))
    }

    /// Reads a row, from the disk if necessary.
    pub(crate) fn get_blocking(&self, row: &Row, detail: Detail) -> Result<Option<RowValue>, StoreError> {
        self.get_from_memory(row, detail).unwrap_or_else(|| {
            self.blocking_reads.update(|reads| reads + 1);
            self.get_from_library(row.range.kind, &row.encode(), detail)
        })
    }

    /// Like [`Tree::get`], but returns `None` if the row may have to be read from the disk.
    pub(crate) fn get_from_memory(&self, row: &Row, detail: Detail) -> Option<Result<Option<RowValue>, StoreError>> {
        if row.range.kind.is_own() {
            return Some(Ok(self.metadata_rows.get(row).cloned().map(RowValue::Bytes)));
        }
        let name = pack_key(row);
        if self.lost.values().any(|loss| loss.affects(row.range, &name, &name)) {
            return Some(Err(StoreError::Corrupt));
        }
        let cached = self.cache.borrow().get(&name, detail);
        cached.map(Ok).or_else(|| (!self.has_tables()).then(|| self.get_from_library(row.range.kind, &name, detail)))
    }

    /// Reads the memory of those of these rows that the record cache has, and passes the others to `on_miss`.
    pub(crate) fn warm_cpu_cache<'a>(&self, rows: impl Iterator<Item = &'a Row>, mut on_miss: impl FnMut(&'a Row)) {
        // The second loop is short, so that the cache misses of several rows overlap.
        let names: Vec<_> = rows.map(|row| (pack_key(row), row)).collect();
        let cache = self.cache.borrow();
        names.iter().filter(|(name, _)| !cache.warm_cpu_cache(name)).for_each(|(_, row)| on_miss(row));
    }

    fn get_from_library(&self, kind: RowKind, name: &[u8], detail: Detail) -> Result<Option<RowValue>, StoreError> {
        let value = snapshot::get_newest(&*self.backend, kind, name, detail)?;
        self.cache_record(
            name,
            value.as_ref().filter(|value| value.record().is_some_and(|record| detail.is_whole(record))),
        );
        Ok(value)
    }

    /// Returns a row that was written since the last flush. Call it only after [`Self::get_from_memory`] has missed.
    pub(crate) fn get_unflushed(&self, row: &Row) -> Option<Result<Option<RowValue>, StoreError>> {
        let name = pack_key(row);
        let found = self.backend.get_unflushed(&name)?.map(|bytes| decode(row.range.kind, bytes)).transpose();
        Some(found.inspect(|value| self.cache_record(&name, value.as_ref())))
    }

    fn cache_record(&self, name: &[u8], value: Option<&RowValue>) {
        if let Some(RowValue::Record(record)) = value {
            self.cache.borrow_mut().insert(name, record.clone());
        }
    }

    /// Returns whether any rows are on the disk.
    pub(crate) fn has_tables(&self) -> bool {
        self.has_tables.update(|known| known || self.backend.may_have_tables());
        self.has_tables.get()
    }

    /// Records that another thread starts to read a row.
    pub(crate) fn begin_fill(&mut self, row: &Row, read: StoreToken) {
        self.cache.get_mut().begin_fill(row.encode(), read);
    }

    /// Caches the result of such a read, if it is still the newest.
    pub(crate) fn end_fill(&mut self, row: &Row, read: StoreToken, found: Option<&Record>) {
        self.cache.get_mut().end_fill(row.encode(), read, found);
    }

    /// Keeps rows until the next batch has been applied. They must have been read since the last one.
    pub(crate) fn add_prefetched(&mut self, prefetched: Prefetched) {
        self.cache.get_mut().add_prefetched(prefetched);
    }

    pub(crate) fn forget_prefetched(&mut self) {
        self.cache.get_mut().forget_prefetched();
    }

    pub(crate) fn blocking_reads(&self) -> u64 {
        self.blocking_reads.get()
    }

    pub(crate) fn expiring_keys(&self) -> ExpiringKeys {
        self.expiring
    }

    /// Returns a snapshot of the tree. Until it is dropped, flushes and compactions must keep all shadowed rows.
    pub fn snapshot(&self) -> TreeSnapshot {
        TreeSnapshot {
            backend: self.backend(),
            lost: Arc::clone(&self.lost),
            position: self.applied,
            expiry_front: None,
        }
    }

    /// Like [`Self::snapshot`], for work in the partition of `range`. It scans that partition's expiry index faster.
    pub(crate) fn snapshot_for(&self, range: RowRange) -> TreeSnapshot {
        let index = RowRange { kind: RowKind::Expiry, ..range };
        TreeSnapshot {
            expiry_front: self.expiry_fronts.borrow().get(index).map(|front| (index, front)),
            ..self.snapshot()
        }
    }

    /// Reports the first page of a range, which a snapshot of position `at` has returned.
    pub(crate) fn on_first_page(&self, range: RowRange, page: &Piece, at: LogPosition) {
        self.expiry_fronts.borrow_mut().on_scanned(range, &page.rows, page.resume.as_ref(), at);
    }

    /// Returns the data rows whose value has proved unreadable since the last call.
    pub(crate) fn take_damaged_values(&mut self) -> Vec<Row> {
        let names = self.backend.take_damaged_values();
        // A cached copy would hide the damage from the repair.
        names.iter().for_each(|name| self.cache.get_mut().remove(name));
        names.iter().filter_map(Row::decode).collect()
    }

    /// Returns a handle to the backend, for the threads that flush, compact and scrub.
    pub(crate) fn backend(&self) -> Arc<dyn Backend> {
        Arc::clone(&self.backend)
    }

    /// Flushes a tree that no store uses yet, with a metadata backup for `position`.
    pub(crate) fn flush(&self, position: LogPosition) -> Result<(), Fault> {
        self.backend.rotate_memtable();
        self.backend.flush(MetadataBackup { cut: position, own: self.metadata_rows() })
    }

    pub(crate) fn has_replay_losses(&self) -> bool {
        self.has_replay_losses
    }

    /// Returns whether reading these rows fails for a reason that leaves them intact, such as a file's permissions.
    fn is_inaccessible(&self, first: &[u8], last: &[u8]) -> bool {
        let rows = self.backend.scan(first, &[last, &[0]].concat(), LogPosition(u64::MAX));
        let read = rows.and_then(|mut rows| rows.try_for_each(|row| row.map(drop)));
        read.is_err_and(|fault| fault.kind != FaultKind::Damaged)
    }

    pub(crate) fn deletions(&self) -> u64 {
        self.deletions
    }

    /// Returns a second handle to the library's tree.
    pub(crate) fn inner(&self) -> AnyTree {
        self.backend.as_library().expect("`open` uses the library's backend, and no other tree is public").clone()
    }

    /// Returns the size of the active memtable.
    pub(crate) fn memtable_bytes(&self) -> u64 {
        self.backend.memtable_bytes()
    }

    /// Returns the number of overlapping runs at the top level. More of them mean slower reads and lagging compaction.
    pub fn overlapping_tables(&self) -> usize {
        self.backend.overlapping_tables()
    }

    /// Returns the total size of all tables.
    pub(crate) fn table_bytes(&self) -> u64 {
        self.backend.table_bytes()
    }

    /// The number of keys that have a value.
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// Seals the active memtable, so that everything applied so far can be flushed as one consistent snapshot. Returns
    /// false if it is empty.
    pub(crate) fn rotate_memtable(&mut self) -> bool {
        self.backend.rotate_memtable()
    }
}

/// Returns the library's configuration for the tree in `folder`.
pub(crate) fn library_config(folder: &Path, options: &LsmOptions) -> lsm_tree::Config {
    let bloom = FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(f32::from(options.bloom_bits)));
    let config = lsm_tree::Config::new(folder, SequenceNumberCounter::default(), SequenceNumberCounter::default())
        .use_descriptor_table(Some(Arc::new(DescriptorTable::new(open_tables_max()))))
        .use_cache(Arc::new(Cache::with_capacity_bytes(options.block_cache_bytes)))
        // The cache has four shards per core and admits no block above 80% of one. On a large machine, a table's whole
        // index or filter would not be admitted, and every lookup would read it again.
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_policy(FilterPolicy::all(bloom));
    match options.compress {
        true => config,
        false => config.data_block_compression_policy(CompressionPolicy::all(CompressionType::None)),
    }
}

/// Returns the smallest key after all those that start with `prefix`.
fn end_of_prefix(prefix: &[u8]) -> Vec<u8> {
    let last = prefix.iter().rposition(|byte| *byte < 0xff).expect("no row kind is 0xff");
    [&prefix[..last], &[prefix[last] + 1]].concat()
}

fn applied_row(applied: LogPosition, keys: u64, expiring: ExpiringKeys, needs_recount: bool) -> (Bytes, Option<Bytes>) {
    let flag: &[u8] = if needs_recount { &[1] } else { &[] };
    let value = [&applied.0.to_le_bytes()[..], &keys.to_le_bytes(), &expiring.encode(), flag].concat();
    (APPLIED.into(), Some(value.into()))
}

fn format_row() -> (Bytes, Option<Bytes>) {
    (FORMAT_ROW.into(), Some(Bytes::copy_from_slice(&FORMAT.to_le_bytes())))
}

fn lost_row((number, loss): (&u32, &LostRange)) -> (Bytes, Bytes) {
    (lost_row_key(*number), loss.encode().into())
}

fn lost_row_key(number: u32) -> Bytes {
    [LOST, &number.to_be_bytes()].concat().into()
}

/// Rejects a tree of another format, and writes the format row into a new one.
fn check_format(backend: &dyn Backend) -> Result<Applied, TreeOpenError> {
    let number = |name: &[u8]| -> Result<Option<u128>, Fault> {
        let row = backend.get(name)?;
        Ok(row.map(|row| row.iter().rev().fold(0, |number, &byte| number << 8 | u128::from(byte))))
    };
    match number(FORMAT_ROW)? {
        Some(found_format) if found_format != u128::from(FORMAT) => {
            return Err(TreeOpenError::Format { theirs: u32::try_from(found_format).unwrap_or(u32::MAX) });
        }
        Some(_) => {}
        None if number(APPLIED_OF_FORMAT_1)?.is_some() => return Err(TreeOpenError::Format { theirs: 1 }),
        // The format row becomes durable in the same flush as the first rows.
        None => backend.write(&mut std::iter::once(format_row()), LogPosition::ZERO)?,
    }
    let Some(row) = backend.get(APPLIED)? else { return Ok(Applied::default()) };
    let part =
        |at: usize| Some(u64::from_le_bytes(row.get(at..at + 8)?.try_into().expect("the slice has eight bytes")));
    let applied = part(0).filter(|applied| *applied <= POSITION_MAX.0);
    let applied = applied.ok_or_else(|| Fault::damaged("its applied position cannot be decoded"))?;
    let expiring = row.get(16..).and_then(ExpiringKeys::decode);
    Ok(Applied { position: LogPosition(applied), keys: part(8), expiring, needs_recount: row.get(40) == Some(&1) })
}

impl Tree for LsmTree {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        self.get_blocking(row, Detail::Values)
    }

    fn get_metadata(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        self.get_blocking(row, Detail::Metadata)
    }

    fn scan_metadata(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        if range.kind.is_own() {
            return self.scan(range, after, bytes_max);
        }
        let page = self.cache.borrow().page(&(range, after.cloned(), bytes_max)).map(Ok).unwrap_or_else(|| {
            self.blocking_reads.update(|reads| reads + u64::from(self.has_tables()));
            self.snapshot_for(range).scan_metadata(range, after, bytes_max)
        })?;
        if after.is_none() {
            self.on_first_page(range, &page, self.applied);
        }
        Ok(page)
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        if !range.kind.is_own() {
            self.blocking_reads.update(|reads| reads + u64::from(self.has_tables()));
            return self.snapshot().scan(range, after, bytes_max);
        }
        let mut piece = Piece::default();
        let from = after.map_or(Bound::Included(Bytes::new()), |after| Bound::Excluded(after.clone()));
        let rows = self.metadata_rows.range((from.map(|key| range.row(key)), Bound::Unbounded));
        for (row, value) in rows.take_while(|(row, _)| row.range == range) {
            if piece.push(row.key.clone(), RowValue::Bytes(value.clone()), bytes_max) {
                break;
            }
        }
        Ok(piece)
    }

    fn scan_span(&self, span: &Span, rows: SpanRows, bytes_max: u32) -> Result<Piece, StoreError> {
        let snapshot = self.snapshot();
        snapshot.read_page(snapshot.open_span(span.clone(), rows), bytes_max)
    }

    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        self.apply_with_hashes(batch, &mut [])
    }

    fn apply_with_hashes(&mut self, batch: TreeBatch, updates: &mut [HashUpdate]) -> Result<(), StoreError> {
        let TreeBatch { rows, applied, keys_more } = batch;
        let keys = self.keys.saturating_add_signed(keys_more);
        let mut expiring = self.expiring;
        for (row, value) in &rows {
            expiring.update(row, value.is_some(), || self.has_expiry_row(row));
            self.expiry_fronts.get_mut().on_written(row, value.as_ref(), applied);
            self.deletions +=
                u64::from(value.as_ref().is_none_or(|value| value.record().is_some_and(Record::is_deleted)));
        }
        self.recount_changes(&rows);
        let needs_recount = self.recount.is_some();
        let (cache, own) = (self.cache.get_mut(), &mut self.metadata_rows);
        let (mut name, mut encoded) = (Vec::with_capacity(64), BytesMut::with_capacity(256));
        let mut write_rows = |sink: &mut RowSink<'_>| {
            for (row, value) in &rows {
                name.clear();
                name.extend_from_slice(&row.range.encode());
                name.extend_from_slice(&row.key);
                match value {
                    Some(RowValue::Record(record)) => {
                        let bytes = encode_in(&mut encoded, record);
                        cache.on_written(&name, bytes, record.is_deleted());
                        sink(&name, Some(bytes));
                    }
                    Some(RowValue::Bytes(bytes)) => {
                        if row.range.kind.is_own() {
                            own.insert(row.clone(), bytes.clone());
                        }
                        sink(&name, Some(bytes));
                    }
                    None => {
                        if row.range.kind.holds_records() {
                            cache.remove(&name);
                        } else if row.range.kind.is_own() {
                            own.remove(row);
                        }
                        sink(&name, None);
                    }
                }
            }
            updates.iter().for_each(|update| update.encode(&mut name, &mut *sink));
            let (name, value) = applied_row(applied, keys, expiring, needs_recount);
            sink(&name, value.as_deref());
        };
        let written = self.backend.write_with(&mut write_rows, applied);
        self.forget_prefetched();
        written.map_err(|_| StoreError::Io)?;
        (self.applied, self.keys, self.expiring) = (applied, keys, expiring);
        Ok(())
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        Ok(self.applied)
    }

    fn lost(&self) -> Vec<LostRows> {
        self.lost.iter().flat_map(|(number, loss)| LostRows::of_parts(*number, loss.parts())).collect()
    }

    fn mark_lost(&mut self, spans: &[RangeInclusive<Row>], at: LogPosition) -> Result<(), StoreError> {
        for span in spans {
            let (first, last) = (span.start().encode(), span.end().encode());
            if self.lost.values().any(|loss| loss.includes(span.start().range, &first, &last)) {
                continue;
            }
            if self.is_inaccessible(&first, &last) {
                return Err(StoreError::Io);
            }

            let number = self.lost.last_key_value().map_or(Some(0), |(number, _)| number.checked_add(1));
            let number = number.ok_or(StoreError::Corrupt)?;
            let reason = "a WAL record cannot be replayed, because a row that it reads is damaged";
            let loss = LostRange::new([first, last], "tree".into(), reason.to_owned());
            let (name, value) = lost_row((&number, &loss));
            self.backend.write(&mut std::iter::once((name, Some(value))), at).map_err(|_| StoreError::Io)?;
            self.alarms.raise(AlarmKind::Damaged, &loss.file, None, loss.to_string());
            Arc::make_mut(&mut self.lost).insert(number, loss);
            self.has_replay_losses = true;
        }
        Ok(())
    }

    fn write_off(&mut self, off: &WrittenOff, at: LogPosition) -> Result<(), StoreError> {
        self.forget_cached_rows();

        let mut lost = BTreeMap::clone(&self.lost);
        let affected: Vec<u32> = lost.range(..=off.up_to).map(|(number, _)| *number).collect();
        let mut rows = affected.into_iter().map(|number| {
            if off.is_all {
                let loss = lost.remove(&number).expect("the id was taken from this map");
                if lost.values().all(|other| other.file != loss.file) {
                    self.alarms.clear_at(AlarmKind::Damaged, &loss.file);
                }
                (lost_row_key(number), None)
            } else {
                let loss = lost.get_mut(&number).expect("the id was taken from this map");
                loss.written_off.extend(&off.partitions);
                (lost_row_key(number), Some(loss.encode().into()))
            }
        });
        self.backend.write(&mut rows, at).map_err(|_| StoreError::Io)?;
        self.lost = Arc::new(lost);
        Ok(())
    }

    fn begin_restore(&mut self, restored: &Restored) {
        self.uncover(restored);
    }

    fn end_restore(&mut self, at: Option<LogPosition>) -> Result<(), StoreError> {
        self.keep_uncovered(at).map_err(|_| StoreError::Io)
    }
}

/// Decodes the value of a row of this kind. An invalid record is an error rather than a panic, because a disk may
/// return anything.
fn decode(kind: RowKind, bytes: Bytes) -> Result<RowValue, StoreError> {
    if !kind.holds_records() {
        return Ok(RowValue::Bytes(Bytes::copy_from_slice(&bytes)));
    }
    let record = Record::decode(bytes).ok_or(StoreError::Corrupt)?;
    Ok(RowValue::Record(record.detached(COPY_BELOW)))
}
