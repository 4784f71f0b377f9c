//! The rows that the tree can return without the disk: cached records, and rows that were prefetched for a batch.
//!
//! Both must equal the tree's newest rows. A write updates the record cache, and cancels the cache fill of any read of
//! that row that is still in progress. Prefetched rows are valid only until the tree next changes.

use std::collections::hash_map::Entry;
use std::convert::identity;
use std::ops::RangeInclusive;

use bytes::Bytes;
use foldhash::HashMap;
use foldhash::quality::RandomState;
use quick_cache::Weighter;
use quick_cache::unsync::{Cache, DefaultLifecycle};
use quorate_core::storage::store::Piece;
use quorate_core::types::id::StoreToken;
use quorate_core::types::row::{RowRange, RowValue};
use quorate_core::types::version::Record;

use crate::packed::{PackedKey, PackedValue};

/// Approximate memory overhead of a cached record beyond its key and its encoding: the cache entry and its queue
/// slot.
const OVERHEAD_BYTES: u64 = 128;

/// Rows by their encoded key. See the module documentation.
pub(super) struct RowCache {
    records: Cache<PackedKey, PackedValue, RecordWeigher, RandomState>,
    /// For each row that other threads are reading, the one read whose result may enter `records`.
    filling: HashMap<Bytes, StoreToken>,
    prefetched: Prefetched,
}

/// What a read needs of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Detail {
    Values,
    /// The values may be empty.
    Metadata,
}

impl Detail {
    /// Returns whether a record that was read in this detail is sure to have its values.
    pub(crate) fn is_whole(self, record: &Record) -> bool {
        self == Self::Values || !record.has_empty_value()
    }
}

/// Rows and pages that were read ahead of the batch that needs them. The values of their records may be empty.
#[derive(Default)]
pub(crate) struct Prefetched {
    /// The rows by their encoded key, with `None` for those that do not exist.
    pub(crate) rows: HashMap<Bytes, Option<RowValue>>,
    pub(crate) pages: Vec<(PageRequest, Piece)>,
    /// Ranges of encoded keys in which all existing rows are in `rows`.
    pub(crate) spans: Vec<RangeInclusive<Bytes>>,
}

/// The arguments of a scan: its range, the key after which it starts, and its size.
pub(crate) type PageRequest = (RowRange, Option<Bytes>, u32);

#[derive(Clone)]
struct RecordWeigher;

impl Weighter<PackedKey, PackedValue> for RecordWeigher {
    fn weight(&self, name: &PackedKey, record: &PackedValue) -> u64 {
        name.len() as u64 + record.heap_bytes() as u64 + OVERHEAD_BYTES
    }
}

impl RowCache {
    pub(super) fn new(bytes: u64) -> Self {
        let records = Cache::with(bytes, RecordWeigher, RandomState::default(), DefaultLifecycle::default());
        Self { records, filling: HashMap::default(), prefetched: Prefetched::default() }
    }

    /// Returns the row, or `None` if only the tree knows whether it exists.
    pub(super) fn get(&self, name: &[u8], detail: Detail) -> Option<Option<RowValue>> {
        match self.records.get(name) {
            Some(record) if detail == Detail::Metadata => Some(Some(record.unpack_metadata())),
            Some(record) => Some(Some(record.unpack())),
            None => {
                let is_in_span = || self.prefetched.spans.iter().any(|span| span.start() <= name && span.end() >= name);
                match self.prefetched.rows.get(name) {
                    Some(Some(RowValue::Record(record))) if detail == Detail::Values && record.has_empty_value() => {
                        None
                    }
                    found => found.cloned().or_else(|| is_in_span().then_some(None)),
                }
            }
        }
    }

    pub(super) fn page(&self, request: &PageRequest) -> Option<Piece> {
        self.prefetched.pages.iter().find(|(asked, _)| asked == request).map(|(_, page)| page.clone())
    }

    /// Returns whether the row's record is cached.
    pub(super) fn warm_cpu_cache(&self, name: &[u8]) -> bool {
        self.records.peek(name).inspect(|record| record.warm_cpu_cache()).is_some()
    }

    /// Caches a record that is being written, if its row is cached already or a value overwrites it. New keys and
    /// deletions are left out, so that a bulk load or a rebuild does not evict the records that clients use.
    pub(super) fn on_written(&mut self, name: &[u8], encoded: &[u8], is_deletion: bool) {
        self.cancel_fill(name);
        let must_insert = match self.records.get_mut(name) {
            Some(mut cached) => !cached.overwrite(encoded.len(), || encoded),
            None => !is_deletion && self.prefetched.rows.get(name).is_some_and(Option::is_some),
        };
        if must_insert {
            // The record that was written may share the client's read buffer.
            let record = Record::decode(Bytes::copy_from_slice(encoded));
            self.insert(name, record.expect("a record that was just encoded decodes"));
        }
    }

    /// Sets the newest record of a row.
    pub(super) fn insert(&mut self, name: &[u8], record: Record) {
        self.cancel_fill(name);
        self.records.insert(PackedKey::from(name), PackedValue::new(RowValue::Record(record), identity));
    }

    pub(super) fn remove(&mut self, name: &[u8]) {
        self.cancel_fill(name);
        self.records.remove(name);
    }

    pub(super) fn forget_records(&mut self) {
        self.filling.clear();
        self.records.clear();
    }

    fn cancel_fill(&mut self, name: &[u8]) {
        if !self.filling.is_empty() {
            self.filling.remove(name);
        }
    }

    /// Records that another thread starts to read a row.
    pub(super) fn begin_fill(&mut self, name: Bytes, read: StoreToken) {
        self.filling.entry(name).or_insert(read);
    }

    /// Caches the result of such a read, unless the row has been written since it began.
    pub(super) fn end_fill(&mut self, name: Bytes, read: StoreToken, found: Option<&Record>) {
        if let Entry::Occupied(entry) = self.filling.entry(name)
            && *entry.get() == read
            && let ((name, _), Some(record)) = (entry.remove_entry(), found)
        {
            self.insert(&name, record.clone());
        }
    }

    pub(super) fn add_prefetched(&mut self, Prefetched { rows, pages, spans }: Prefetched) {
        self.prefetched.spans.extend(spans);
        self.prefetched.rows.extend(rows);
        self.prefetched.pages.extend(pages);
    }

    pub(super) fn forget_prefetched(&mut self) {
        self.prefetched = Prefetched::default();
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> u64 {
        self.records.weight()
    }
}
