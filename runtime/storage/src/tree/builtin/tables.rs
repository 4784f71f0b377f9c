//! Reads of the built-in backend's tables that never wait for a flush or compaction.
//!
//! The library locks out readers while it installs a new set of tables, which takes several syncs. A node therefore
//! reads from a *pinned* set, which is replaced afterwards. The old set stays correct meanwhile: a compaction changes no
//! visible row, and a flush keeps its memtables until its tables are pinned. Pinned files are not deleted.

use std::collections::HashSet;
use std::ops::Range;
use std::panic::RefUnwindSafe;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use lsm_tree::table::filter::standard_bloom;
use lsm_tree::{AbstractTree, AnyTree, Guard, InternalValue, Result, SeqNo, Slice, Table, TableId, Tree};

use super::gradual_deletion::GradualDeletion;

type TableRows = Box<dyn Iterator<Item = Result<(Slice, Slice)>> + Send>;

/// The rows that the library holds. Reads see those with a sequence number below `below`.
pub(crate) trait Tables: Send + Sync + RefUnwindSafe {
    fn value(&self, key: &[u8], below: SeqNo) -> Result<Option<Slice>>;

    fn rows(&self, keys: Range<&[u8]>, below: SeqNo) -> TableRows;

    /// Returns the number of overlapping runs at the top level.
    fn overlapping_runs(&self) -> usize;

    fn file_bytes(&self) -> u64;

    /// Makes reads use the tree's current tables.
    fn refresh(&self) {}
}

/// See the module documentation. The library's memtable must stay empty.
pub(crate) struct PinnedTables {
    /// The lock keeps an older set from replacing a newer one.
    tree: Mutex<(AnyTree, GradualDeletion)>,
    set: RwLock<Arc<TableSet>>,
}

struct TableSet {
    /// Newest first. The tables of a run are sorted and do not overlap.
    runs: Vec<Vec<Table>>,
    /// A closure, because the library does not export the type that it holds.
    scan: Box<dyn Fn(Range<Slice>, SeqNo) -> TableRows + Send + Sync>,
    overlapping_runs: usize,
    file_bytes: u64,
}

impl PinnedTables {
    pub(crate) fn new(tree: AnyTree) -> Self {
        let set = RwLock::new(Arc::new(TableSet::of(&tree)));
        Self { set, tree: Mutex::new((tree, GradualDeletion::start())) }
    }

    fn set(&self) -> Arc<TableSet> {
        Arc::clone(&self.set.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Tables for PinnedTables {
    fn value(&self, key: &[u8], below: SeqNo) -> Result<Option<Slice>> {
        let (set, hash) = (self.set(), standard_bloom::Builder::get_hash(key));
        let newest = set.runs.iter().find_map(|run| row_in_run(run, key, below, hash).transpose()).transpose()?;
        Ok(newest.filter(|(_, row)| !row.is_tombstone()).map(|(_, row)| row.value))
    }

    fn rows(&self, keys: Range<&[u8]>, below: SeqNo) -> TableRows {
        (self.set().scan)(keys.start.into()..keys.end.into(), below)
    }

    fn overlapping_runs(&self) -> usize {
        self.set().overlapping_runs
    }

    fn file_bytes(&self) -> u64 {
        self.set().file_bytes
    }

    fn refresh(&self) {
        let (tree, deletion) = &*self.tree.lock().unwrap_or_else(PoisonError::into_inner);
        let new = Arc::new(TableSet::of(tree));
        let kept: HashSet<_> = new.runs.iter().flatten().map(Table::id).collect();
        let old = std::mem::replace(&mut *self.set.write().unwrap_or_else(PoisonError::into_inner), new);
        let replaced = old.runs.iter().flatten().filter(|table| !kept.contains(&table.id()));
        replaced.for_each(|table| deletion.add(table));
    }
}

impl TableSet {
    fn of(tree: &AnyTree) -> Self {
        let version = tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter()).map(|run| run.to_vec()).collect();
        let latest = tree.get_version_history_lock().latest_version();
        let scan = move |keys: Range<Slice>, below| -> TableRows {
            let rows = Tree::create_internal_range(latest.clone(), &keys, below, None);
            Box::new(rows.map(|row| row.map(|row| (row.key.user_key, row.value))))
        };
        Self { runs, scan: Box::new(scan), overlapping_runs: tree.l0_run_count(), file_bytes: tree.disk_space() }
    }
}

/// Reads through the library's lock, and includes its memtable.
impl Tables for AnyTree {
    fn value(&self, key: &[u8], below: SeqNo) -> Result<Option<Slice>> {
        self.get(key, below)
    }

    fn rows(&self, keys: Range<&[u8]>, below: SeqNo) -> TableRows {
        Box::new(self.range(keys, below, None).map(Guard::into_inner))
    }

    fn overlapping_runs(&self) -> usize {
        self.l0_run_count()
    }

    fn file_bytes(&self) -> u64 {
        self.disk_space()
    }
}

/// Returns the newest row of a key in a sorted run, and its table. `hash` is the key's hash for Bloom filters.
pub(super) fn row_in_run(
    run: &[Table],
    key: &[u8],
    below: SeqNo,
    hash: u64,
) -> Result<Option<(TableId, InternalValue)>> {
    let table = run.get(run.partition_point(|table| table.metadata.key_range.max().as_ref() < key));
    let Some(table) = table.filter(|table| table.metadata.key_range.contains_key(key)) else { return Ok(None) };
    Ok(table.get(key, below, hash)?.map(|row| (table.id(), row)))
}
