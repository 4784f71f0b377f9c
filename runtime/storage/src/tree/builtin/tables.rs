//! The current tables of the built-in backend, whose reads never wait for a flush or compaction.
//!
//! A read takes the current [`Levels`], which an edit replaces only once its manifest is durable. The old version stays
//! correct meanwhile: a compaction changes no visible row, and a flush keeps its memtables until its tables are current. A
//! replaced file is deleted when its last reader ends.

use std::fs;
use std::io;
use std::ops::Range;
use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use lsm_tree::{AbstractTree, AnyTree, Guard, Result, SeqNo, Slice, TableId};
use quorate_core::types::id::LogPosition;
use tracing::debug;

use super::gradual_deletion::GradualDeletion;
use super::levels::{Edit, Levels};
use super::manifest;
use crate::tree::table_index::{TableIndex, current_version};

type VisibleRows = Box<dyn Iterator<Item = Result<(Slice, Slice)>> + Send>;

/// The rows of a tree's tables. Reads see those with a sequence number below `below`.
pub(crate) trait Tables: Send + Sync + RefUnwindSafe {
    fn value(&self, key: &[u8], below: SeqNo) -> Result<Option<Slice>>;

    fn rows(&self, keys: Range<&[u8]>, below: SeqNo) -> VisibleRows;
}

/// See the module documentation.
pub(crate) struct LiveTables {
    folder: PathBuf,
    current: RwLock<Arc<Levels>>,
    editor: Mutex<Editor>,
    next_id: AtomicU64,
}

struct Editor {
    /// The last version whose manifest was begun. That of a failed edit may be current on the disk, and must stay whole.
    last_version: u64,
    index: Option<TableIndex>,
    deletion: GradualDeletion,
}

/// An edit that has changed nothing for reads.
#[derive(Debug)]
pub(super) struct EditError {
    pub(super) error: io::Error,
    /// Whether the next start may open the new tables all the same.
    pub(super) may_be_durable: bool,
}

impl LiveTables {
    /// Takes over the tables that the library has opened. Its tree must not be used afterwards.
    pub(crate) fn new(tree: &AnyTree, folder: &Path) -> Result<Self> {
        let levels = Levels::of(tree)?;
        let editor = Editor {
            last_version: levels.version,
            index: TableIndex::read(folder),
            deletion: GradualDeletion::start(),
        };
        Ok(Self {
            folder: folder.to_owned(),
            current: RwLock::new(Arc::new(levels)),
            editor: Mutex::new(editor),
            next_id: AtomicU64::new(tree.get_next_table_id()),
        })
    }

    pub(crate) fn current(&self) -> Arc<Levels> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn next_id(&self) -> TableId {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Writes the table index of a tree that is flushed up to `position`.
    pub(super) fn index_tables(&self, position: LogPosition) {
        let mut editor = self.editor.lock().unwrap_or_else(PoisonError::into_inner);
        self.update_index(&mut editor.index, Some(position));
    }

    /// Applies an edit durably. A flush passes the position that it has reached. After a failure, the new tables are deleted
    /// unless the next start may need them.
    pub(super) fn apply(&self, edit: Edit, flushed: Option<LogPosition>) -> std::result::Result<(), EditError> {
        let mut editor = self.editor.lock().unwrap_or_else(PoisonError::into_inner);
        editor.last_version += 1;
        let old = self.current();
        let new = Arc::new(old.edited(&edit, editor.last_version));
        let Edit { removed, added, .. } = edit;

        if let Err(error) = manifest::write(&self.folder, &new) {
            let may_be_durable = current_version(&self.folder).is_none_or(|version| version == new.version);
            if !may_be_durable {
                added
                    .iter()
                    .filter(|table| old.table(table.id()).is_none())
                    .for_each(|table| table.delete_when_unused());
                self.remove_manifest(new.version);
            }
            return Err(EditError { error, may_be_durable });
        }

        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(&new);
        self.remove_manifest(old.version);
        self.update_index(&mut editor.index, flushed);
        for table in removed.iter().filter(|table| added.iter().all(|moved| moved.id() != table.id())) {
            table.delete_when_unused();
            editor.deletion.add(table);
        }
        Ok(())
    }

    fn remove_manifest(&self, version: u64) {
        // After an error the file does not exist, or the next start removes it.
        let _ = fs::remove_file(manifest::path(&self.folder, version));
    }

    /// Updates the table index. If that fails, corruption of one table makes more keys unavailable than the table held.
    fn update_index(&self, index: &mut Option<TableIndex>, flushed: Option<LogPosition>) {
        let position = flushed.or(index.as_ref().map(|known| known.cut)).unwrap_or(LogPosition::ZERO);
        let levels = self.current();
        let runs = levels.runs.iter().map(|run| &run.tables[..]);
        let Ok(new) = TableIndex::build(levels.version, runs, position, index.as_ref()) else {
            return index.iter_mut().for_each(|outdated| outdated.cut = position);
        };
        if let Err(error) = new.write(&self.folder) {
            debug!("could not write the table index: {error}");
        }
        *index = Some(new);
    }
}

impl Tables for LiveTables {
    fn value(&self, key: &[u8], below: SeqNo) -> Result<Option<Slice>> {
        Ok(Levels::row(&self.current().runs, key, below)?.filter(|row| !row.is_tombstone()).map(|row| row.value))
    }

    fn rows(&self, keys: Range<&[u8]>, below: SeqNo) -> VisibleRows {
        let rows = Levels::rows(&self.current().runs, &(keys.start.into()..keys.end.into()), below);
        let visible = rows.filter(|row| !row.as_ref().is_ok_and(|row| row.is_tombstone()));
        Box::new(visible.map(|row| row.map(|row| (row.key.user_key, row.value))))
    }
}

/// Reads through the library's lock, and includes its memtable.
impl Tables for AnyTree {
    fn value(&self, key: &[u8], below: SeqNo) -> Result<Option<Slice>> {
        self.get(key, below)
    }

    fn rows(&self, keys: Range<&[u8]>, below: SeqNo) -> VisibleRows {
        Box::new(self.range(keys, below, None).map(Guard::into_inner))
    }
}

/// Returns the path of a table file.
pub(crate) fn table_path(folder: &Path, table: TableId) -> PathBuf {
    folder.join("tables").join(table.to_string())
}
