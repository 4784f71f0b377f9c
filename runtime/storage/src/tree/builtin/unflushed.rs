//! The unflushed rows of the built-in backend: its active and sealed memtables, and reads that overlay them on the tables.
//!
//! A reader looks at the memtables before the tables, and a flush adds its tables before it releases its memtables. A
//! row that is being flushed is therefore found at least once.

use std::iter::from_fn;
use std::ops::Bound;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use lsm_tree::{InternalValue, Result, SeqNo, ValueType};
use quorate_core::types::id::LogPosition;

use super::index_log::IndexLog;
use super::memtable::{Memtable, RowVersion, SortKey};
use super::tables::Tables;
use crate::tree::backend::RowSink;

/// A scan copies this many rows or bytes at a time, because the writer waits meanwhile.
const COPY_ROWS_MAX: usize = 32;
const COPY_BYTES_MAX: usize = 16 << 10;

type SharedMemtable = Arc<RwLock<Memtable>>;
/// One version per key, in key order.
type Versions = Box<dyn Iterator<Item = Result<RowVersion>> + Send>;

/// See the module documentation.
pub(crate) struct Unflushed {
    /// Oldest first. The last one is active.
    memtables: RwLock<Vec<SharedMemtable>>,
}

impl Default for Unflushed {
    fn default() -> Self {
        Self { memtables: RwLock::new(vec![SharedMemtable::default()]) }
    }
}

impl Unflushed {
    fn active(&self) -> SharedMemtable {
        Arc::clone(read(&self.memtables).last().expect("the active memtable is never released"))
    }

    pub(crate) fn active_bytes(&self) -> u64 {
        read(&self.active()).bytes()
    }

    pub(crate) fn write(&self, rows: impl FnOnce(&mut RowSink<'_>), at: LogPosition) {
        let active = self.active();
        let mut active = write(&active);
        rows(&mut |key, value| active.insert(key, value, at));
    }

    /// Seals the active memtable. Returns false if it is empty.
    pub(crate) fn rotate(&self) -> bool {
        let has_rows = self.active_bytes() > 0;
        write(&self.memtables).extend(has_rows.then(SharedMemtable::default));
        has_rows
    }

    /// Returns the newest value of a key, or `None` if only the tables know it.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        read(&self.memtables).iter().rev().find_map(|memtable| read(memtable).get(key))
    }

    /// Returns the newest value of a key, from memory or from the rows of `tables` with a sequence number below `below`.
    pub(crate) fn get_over(&self, tables: &dyn Tables, key: &[u8], below: SeqNo) -> Result<Option<Bytes>> {
        self.get(key).map_or_else(|| Ok(tables.value(key, below)?.map(Bytes::from)), Ok)
    }

    /// Begins a scan of the rows as of `at`, from `from` up to but excluding `to`. It reads nothing yet.
    pub(crate) fn scan_over(
        &self,
        tables: &dyn Tables,
        [from, to]: [&[u8]; 2],
        at: LogPosition,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes)>> + use<> {
        let memtables = read(&self.memtables).clone();
        let flushed = tables.rows(from..to, at.0.saturating_add(1)).map(move |row| {
            row.map(|(key, value)| RowVersion { key: key.into(), value: Some(value.into()), position: at })
        });
        let newer = memtables.into_iter().map(|memtable| scan(memtable, from, Some(to), at));
        let versions = newer.fold(Box::new(flushed) as Versions, overlay);
        versions.filter_map(|row| row.map(|row| Some((row.key, row.value?))).transpose())
    }

    /// Passes the newest rows of all sealed memtables to `flush`, and releases the memtables unless that fails. Returns false
    /// if there are none. Only one thread may flush.
    pub(super) fn flush_with(&self, flush: impl FnOnce(Versions) -> Result<()>) -> Result<bool> {
        let mut sealed = read(&self.memtables).clone();
        sealed.pop();
        let all = |memtable| scan(Arc::clone(memtable), &[], None, LogPosition(u64::MAX));
        let Some(versions) = sealed.iter().map(all).reduce(overlay) else { return Ok(false) };
        flush(versions)?;
        // `sealed` outlives the lock, so that no reader waits while the memory is freed.
        write(&self.memtables).drain(..sealed.len());
        Ok(true)
    }
}

/// Returns a row as a table holds it. `store` returns the value, or a pointer to it.
pub(super) fn to_table_row(
    RowVersion { key, value, position }: RowVersion,
    store: impl FnOnce(&Bytes, Bytes) -> std::io::Result<Bytes>,
) -> Result<InternalValue> {
    let kind = if value.is_some() { ValueType::Value } else { ValueType::Tombstone };
    let stored = store(&key, value.unwrap_or_default())?;
    Ok(InternalValue::from_components(key, stored, position.0, kind))
}

/// Scans a memtable that may be written meanwhile.
fn scan(memtable: SharedMemtable, from: &[u8], to: Option<&[u8]>, at: LogPosition) -> Versions {
    // The logs are taken first, because their rows may move to the B-tree.
    let logs = read(&memtable).index_logs.between(from, to);
    let end = to.map_or(Bound::Unbounded, |to| Bound::Excluded(SortKey::of(to)));
    let sorted = scan_sorted(memtable, (Bound::Included(SortKey::of(from)), end), at);
    if logs.is_empty() {
        return sorted;
    }
    let (from, to) = (from.to_vec(), to.map(<[u8]>::to_vec));
    let rows_of = move |log: IndexLog| -> Vec<RowVersion> {
        let writes = log.sorted(|&(key, _, position)| {
            position <= at && key >= &from[..] && to.as_deref().is_none_or(|to| key < to)
        });
        let copy = Bytes::copy_from_slice;
        writes
            .into_iter()
            .map(|(key, value, position)| RowVersion { key: copy(key), value: value.map(copy), position })
            .collect()
    };
    overlay(sorted, Box::new(logs.into_iter().flat_map(rows_of).map(Ok)))
}

fn scan_sorted(
    memtable: SharedMemtable,
    (mut from, to): (Bound<SortKey>, Bound<SortKey>),
    at: LogPosition,
) -> Versions {
    let copy_more = move || {
        let memtable = read(&memtable);
        let (mut rows, mut bytes, mut last) = (Vec::new(), 0, None);
        for (key, row) in memtable.range((from.as_ref(), to.as_ref()), at).take(COPY_ROWS_MAX) {
            bytes += row.as_ref().and_then(|row| row.value.as_ref()).map_or(0, Bytes::len);
            rows.extend(row);
            last = Some(key);
            if bytes >= COPY_BYTES_MAX {
                break;
            }
        }
        from = Bound::Excluded(last?.clone());
        Some(rows)
    };
    Box::new(from_fn(copy_more).flatten().map(Ok))
}

fn overlay(older: Versions, newer: Versions) -> Versions {
    Box::new(super::overlay::overlay(older, newer, |row: &RowVersion| &row.key))
}

fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

fn write<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::builtin::levels::Edit;
    use crate::tree::builtin::run_writer::{RunWriter, TableFormat};
    use crate::tree::builtin::tables::LiveTables;
    use lsm_tree::{Config, SequenceNumberCounter};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use quorate_core::types::row::RowKind;
    use std::collections::BTreeMap;

    fn open(folder: &std::path::Path) -> (TableFormat, LiveTables) {
        let tree =
            Config::new(folder, SequenceNumberCounter::default(), SequenceNumberCounter::default()).open().unwrap();
        (TableFormat::of(&tree, folder), LiveTables::new(&tree, folder).unwrap())
    }

    fn flush(unflushed: &Unflushed, format: &TableFormat, tables: &LiveTables) -> Result<bool> {
        unflushed.flush_with(|mut rows| {
            let mut writer = RunWriter::for_flush(format, tables);
            rows.try_for_each(|row| writer.write(to_table_row(row?, |_, value| Ok(value))?))?;
            tables
                .apply(Edit { removed: Vec::new(), added: writer.take()?, level: 0 }, None)
                .map_err(|failed| failed.error.into())
        })
    }

    /// Returns keys in ascending order. The first 200 are the rows of two partition indexes.
    fn key(number: u8) -> Bytes {
        let range: &[u8] = if number < 200 { &[RowKind::Index as u8, 0, 0, 0, number / 150] } else { &[] };
        [range, &vec![number; usize::from(number % 40) + 1]].concat().into()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn scans_keep_their_snapshot_through_writes_and_flushes(
            batches in vec((vec(any::<(u8, Option<u8>)>(), 0..120), any::<[bool; 2]>()), 1..10),
        ) {
            let folder = tempfile::tempdir().unwrap();
            let ((format, tables), unflushed) = (open(folder.path()), Unflushed::default());
            let (mut model, mut scans) = (BTreeMap::new(), Vec::new());
            for (position, (rows, [rotates, flushes])) in (100..).map(LogPosition).zip(batches) {
                let value = |length: u8| Bytes::from(vec![length; usize::from(length) * 24]);
                let rows = rows.into_iter().map(|(number, length)| (key(number), length.map(value)));
                model.extend(rows.clone());
                unflushed.write(|sink| rows.for_each(|(key, value)| sink(&key, value.as_deref())), position);
                if rotates {
                    unflushed.rotate();
                }
                let live = model.range(key(10)..key(240)).filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
                let mut scan = unflushed.scan_over(&tables, [&key(10), &key(240)], position).peekable();
                scan.peek();
                scans.push((scan, live.collect::<Vec<_>>()));
                if flushes {
                    flush(&unflushed, &format, &tables).unwrap();
                }
                for (key, value) in &model {
                    prop_assert_eq!(&unflushed.get_over(&tables, key, SeqNo::MAX).unwrap(), value);
                }
            }
            for (scan, expected) in scans {
                prop_assert_eq!(scan.collect::<Result<Vec<_>>>().unwrap(), expected);
            }
        }
    }

    #[test]
    fn failed_flush_keeps_its_rows_and_the_retry_writes_only_sealed_ones() {
        let folder = tempfile::tempdir().unwrap();
        let ((format, tables), unflushed) = (open(folder.path()), Unflushed::default());
        let put = |number: u8| unflushed.write(|sink| sink(&key(number), Some(&key(0))), LogPosition(number.into()));
        std::fs::remove_dir(folder.path().join("tables")).unwrap();
        for number in [1, 2] {
            put(number);
            assert!(unflushed.rotate() && !unflushed.rotate());
            assert!(flush(&unflushed, &format, &tables).is_err());
        }
        put(3);
        std::fs::create_dir(folder.path().join("tables")).unwrap();
        flush(&unflushed, &format, &tables).unwrap();
        assert_eq!([1, 2, 3].map(|number| unflushed.get(&key(number)).is_some()), [false, false, true]);
        drop(tables);
        let (_, tables) = open(folder.path());
        assert_eq!(
            [1, 2, 3].map(|number| tables.value(&key(number), SeqNo::MAX).unwrap().is_some()),
            [true, true, false]
        );
    }
}
