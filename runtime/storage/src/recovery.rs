//! Opening a tree that may not be what it was.
//!
//! Somebody comes home and looks at each room before going to bed. A tree that the library cannot open, or that has less
//! than its ledger says, is damaged, exchanged or gone; whichever it is, the node must neither end over it again and again
//! nor show what lies below the hole. Nor does a tree stay as it is of which a table was found to be damaged while it served, if
//! other nodes have copies of all that it holds: they bring back only what was given up. In this order:
//!
//! 1. The log still has every record from the first one on: a new tree is made from it, and nothing is lost.
//! 2. Some tables are whole and it is known what the others may have held: a new tree is made of them that *refuses* the
//!    rest, row by row and durably (`salvage`).
//! 3. The ledger has the node's own rows: a new tree is made that holds them and refuses every other row. In both cases
//!    the node stays up and serves its clients from the other homes; what it refuses are lost replicas.
//! 4. Nothing of these: the node must not start, and says which file is to blame.
//!
//! The tree that was found is set aside as `tree.damaged`, never deleted before the next one takes its place there. A
//! new tree is whole on disk before it gets the name, so a crash at any moment leaves one of the two.

use quorate_core::types::id::LogPosition;
use std::fs;
use std::io;
use std::path::Path;

use quorate_console::{error, warn};
use quorate_core::io::storage_op::{Fact, StoreError};
use quorate_core::storage::store::{OpenError, Opened, Store, Tree};
use quorate_core::storage::wal::{self, Disk, DiskError};
use xxhash_rust::xxh3::xxh3_128;

use crate::alarms::Troubles;
use crate::atomic_file::sync_folder;
use crate::compactor::{Tender, checksum_of, table_path};
use crate::disk::DirectoryError;
use crate::fault::{Fault, FaultKind};
use crate::loss::Loss;
use crate::lsm::{LsmOptions, LsmTree, TreeOpenError};
use crate::metadata_backup::Ledger;
use crate::salvage::{aside, clear, give_up_old_names, salvage};
use crate::table_index::{self, Catalogue};

/// What a disk store is built from.
#[derive(Clone, Debug)]
pub struct DiskOptions {
    /// Sizes of the log.
    pub log: wal::Options,
    /// Sizes of the tree.
    pub tree: LsmOptions,
    /// A memtable that is larger is exchanged and flushed.
    pub memtable_bytes: u64,
    /// The log never grows beyond this: the tree is flushed before, and if the flush is not done in time, writes wait.
    pub log_bytes_max: u64,
    /// Writes are refused while more of the disk is used, in percent; with 100 once something does not fit.
    pub full_percent: u8,
}

/// Why a store could not be opened. Nothing that was readable before has been changed.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The tree could not.
    #[error("the tree in {folder} cannot be opened: {error}")]
    Tree {
        /// Where.
        folder: String,
        /// Why.
        error: TreeOpenError,
    },
    /// The log could not, or the two do not fit.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// A folder could not be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// No thread.
    #[error("a storage thread cannot be started: {0}")]
    Thread(std::io::Error),
}

impl StartError {
    /// Whether the files are not what was written, so that no further start will do better.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Store(error) => {
                matches!(error, OpenError::Log(wal::OpenError::Mixed { .. }) | OpenError::Tree(StoreError::Corrupt))
            }
            Self::Directory(error) => error.is_damage(),
            Self::Tree { error: TreeOpenError::Fault(fault), .. } => fault.kind == FaultKind::Damaged,
            Self::Tree { error: TreeOpenError::Format { .. }, .. } | Self::Thread(_) => false,
        }
    }

    /// Whether it will work again once there is room on the disk.
    pub fn is_for_want_of_room(&self) -> bool {
        match self {
            Self::Store(error) => *error == OpenError::Log(wal::OpenError::Disk(DiskError::Full)),
            Self::Directory(error) => error.is_for_want_of_room(),
            Self::Tree { error: TreeOpenError::Fault(fault), .. } => fault.kind == FaultKind::Passing,
            Self::Tree { error: TreeOpenError::Format { .. }, .. } | Self::Thread(_) => false,
        }
    }
}

/// The library's file that names the current version of the tree.
pub(super) const CURRENT: &str = "current";
/// The library's folder of tables.
pub(super) const TABLES: &str = "tables";

/// Opens the store in `folder` and on `disk`, mended where it can be.
pub(super) fn open<D: Disk>(
    disk: &mut D,
    folder: &Path,
    options: &DiskOptions,
    troubles: &Troubles,
) -> Result<(Store<LsmTree>, Opened), StartError> {
    let ledger = Ledger::read(folder);
    let cut = ledger.as_ref().map_or(LogPosition::ZERO, |ledger| ledger.cut);
    let is_sound = || check_manifest(folder).and_then(|()| check_tables(folder, ledger.as_ref()));
    let fault = match settle(folder).map_err(Fault::from).and_then(|()| is_sound()) {
        Ok(()) => match plainly(disk, folder, options, troubles) {
            Ok((had, store, opened)) => {
                // A crash in a flush leaves a tree behind its ledger, and then the log has the rest.
                if had >= cut || (opened.lost.is_empty() && opened.recovered >= cut) {
                    return Ok((store, opened));
                }
                Fault::damaged(format!("it stands for record {had}, and it had come to record {cut}"))
            }
            Err(error) => fault_of(error)?,
        },
        Err(fault) => fault,
    };
    if fault.kind != FaultKind::Damaged {
        return Err(start_error(folder, fault));
    }
    error!(ev = "disk.corrupt", "the tree in {} cannot be used: {fault}", folder.display());
    let new = folder.with_extension("new");
    if !from_log(disk, folder, &new, cut, options)? {
        let Some(ledger) = &ledger else { return Err(start_error(folder, fault)) };
        if !salvage(folder, &new, ledger, &options.tree).map_err(|fault| start_error(&new, fault))? {
            refusing(folder, &new, ledger, options, &fault)?;
        }
    }
    exchange(folder, &new).map_err(|error| start_error(folder, error.into()))?;
    give_up_old_names(folder);
    table_index::acquit(folder);
    plainly(disk, folder, options, troubles).map(|(_, store, opened)| (store, opened))
}

/// Opens it as it is. Also returns the position that the tree stood for by itself.
fn plainly<D: Disk>(
    disk: &mut D,
    folder: &Path,
    options: &DiskOptions,
    troubles: &Troubles,
) -> Result<(LogPosition, Store<LsmTree>, Opened), StartError> {
    let failed = |error| StartError::Tree { folder: folder.display().to_string(), error };
    let tree = LsmTree::open(folder, &options.tree, troubles).map_err(failed)?;
    let had = tree.cut().map_err(OpenError::Tree)?;
    // What is there now is what a start may find damaged next time. Without room for it that would cost more keys.
    let _ = Catalogue::of(&tree.inner(), had, Catalogue::read(folder).as_ref()).map(|now| now.write(folder));
    let (store, opened) = Store::open(disk, tree, options.log.clone())?;
    Ok((had, store, opened))
}

/// What is wrong with the tree, if it is the tree.
fn fault_of(error: StartError) -> Result<Fault, StartError> {
    match error {
        StartError::Tree { error: TreeOpenError::Fault(fault), .. } => Ok(fault),
        StartError::Store(OpenError::Tree(StoreError::Corrupt)) => Ok(Fault::damaged("rows of it cannot be read")),
        other => Err(other),
    }
}

pub(super) fn start_error(folder: &Path, fault: Fault) -> StartError {
    StartError::Tree { folder: folder.display().to_string(), error: TreeOpenError::Fault(fault) }
}

/// Makes a whole tree from the log alone. False where the log does not reach back to its first record, or not to where
/// the tree had been.
fn from_log<D: Disk>(
    disk: &mut D,
    folder: &Path,
    new: &Path,
    cut: LogPosition,
    options: &DiskOptions,
) -> Result<bool, StartError> {
    clear(new).map_err(|error| start_error(new, error.into()))?;
    // What is met on the way is told when the tree is opened under its own name.
    let board = Troubles::default();
    let (_, mut store, opened) = plainly(disk, new, options, &board)?;
    let recovered = opened.recovered;
    if !opened.lost.is_empty() || recovered < cut || recovered == LogPosition::ZERO {
        return Ok(false);
    }
    let ledger = Ledger { cut: recovered, own: store.tree().own() };
    store.tree_mut().exchange_memtable();
    Tender::new(store.tree().inner(), new, &board).flush(ledger, 0).map_err(|fault| start_error(new, fault))?;
    warn!(
        ev = "disk.corrupt",
        records = opened.replayed,
        "{} was made anew from the log; nothing is lost",
        folder.display()
    );
    Ok(true)
}

/// Makes a tree that holds the node's own rows and refuses all others.
fn refusing(
    folder: &Path,
    new: &Path,
    ledger: &Ledger,
    options: &DiskOptions,
    fault: &Fault,
) -> Result<(), StartError> {
    clear(new).map_err(|error| start_error(new, error.into()))?;
    let failed = |error| StartError::Tree { folder: new.display().to_string(), error };
    let board = Troubles::default();
    let mut tree = LsmTree::open(new, &options.tree, &board).map_err(failed)?;
    let lost = Loss::everything(aside(folder), fault.reason.clone());
    tree.lose(ledger, ledger.cut, vec![lost]).map_err(|fault| start_error(new, fault))?;
    tree.exchange_memtable();
    let ledger = Ledger { cut: ledger.cut, own: tree.own() };
    Tender::new(tree.inner(), new, &board).flush(ledger, 0).map_err(|fault| start_error(new, fault))
}

/// The new tree takes the name of the old one, which is set aside.
fn exchange(folder: &Path, new: &Path) -> io::Result<()> {
    if fs::symlink_metadata(folder).is_ok() {
        clear(&aside(folder))?;
        fs::rename(folder, aside(folder))?;
    }
    table_index::exchange(folder, new)?;
    fs::rename(new, folder)?;
    sync_folder(folder)
}

/// Finishes an exchange that a crash has interrupted, and sets aside what the library would stumble over: names that it
/// never gives, as a file manager, a backup or a hand leaves them.
fn settle(folder: &Path) -> io::Result<()> {
    let new = folder.with_extension("new");
    if fs::symlink_metadata(folder).is_err() && new.join(CURRENT).exists() && aside(folder).exists() {
        exchange(folder, &new)?;
    }
    set_aside(folder, folder, is_tree_file)?;
    set_aside(folder, &folder.join(TABLES), is_table)
}

/// Whether the library gives this name to a file in its folder of tables.
pub(super) fn is_table(name: &str) -> bool {
    name.parse::<u64>().is_ok()
}

/// Whether the library gives this name to an entry of a tree's folder.
pub(super) fn is_tree_file(name: &str) -> bool {
    let is_version = name.strip_prefix('v').is_some_and(is_table);
    [CURRENT, TABLES, "blobs"].contains(&name) || is_version || name.starts_with(".tmp")
}

fn set_aside(tree: &Path, folder: &Path, is_ours: impl Fn(&str) -> bool) -> io::Result<()> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        // A folder where a table belongs is none.
        let is_folder = folder != tree && entry.file_type()?.is_dir();
        if name.to_str().is_some_and(&is_ours) && !is_folder {
            continue;
        }
        let strangers = tree.with_extension("strangers");
        fs::create_dir_all(&strangers)?;
        let mut to = (0..).map(|number| strangers.join(format!("{number}-{}", name.to_string_lossy())));
        let to = to.find(|to| fs::symlink_metadata(to).is_err()).expect("there are more numbers than files");
        fs::rename(entry.path(), &to)?;
        warn!(ev = "disk.corrupt", "{} is no file of the tree: moved to {}", entry.path().display(), to.display());
    }
    Ok(())
}

/// Whether a table is not what was written, where that was noted and other nodes can bring back what it held.
fn check_tables(folder: &Path, ledger: Option<&Ledger>) -> Result<(), Fault> {
    if !table_index::is_suspected(folder) || !ledger.is_some_and(has_copies_elsewhere) {
        return Ok(());
    }
    let Some(catalogue) = Catalogue::read(folder) else { return Ok(()) };
    for table in catalogue.runs.iter().flatten() {
        let path = table_path(folder, table.table);
        if checksum_of(&path)? != table.checksum {
            return Err(Fault::damaged(format!("{}: it is not what was written", path.display())));
        }
    }
    table_index::acquit(folder);
    Ok(())
}

/// Whether every key that this node keeps has homes beside it.
fn has_copies_elsewhere(ledger: &Ledger) -> bool {
    let identity = ledger.own.iter().find_map(|(_, value)| match Fact::decode(value) {
        Some(Fact::Identity(identity)) => Some(identity),
        _ => None,
    });
    identity.is_some_and(|identity| identity.founding.keyspaces().iter().all(|keyspace| keyspace.n > 1))
}

/// The library writes a checksum of the list of tables and never looks at it; a wrong list is a wrong tree.
pub(super) fn check_manifest(folder: &Path) -> Result<(), Fault> {
    let named = match fs::read(folder.join(CURRENT)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            // Tables without a list of them: the library would begin anew over them.
            let has_tables = fs::read_dir(folder.join(TABLES)).is_ok_and(|mut tables| tables.next().is_some());
            return if has_tables { Err(Fault::damaged(format!("{CURRENT} is missing"))) } else { Ok(()) };
        }
        named => named?,
    };
    let parts = || Some((named.first_chunk::<8>()?, named.get(8..)?.first_chunk::<16>()?));
    let Some((version, sum)) = parts() else { return Err(Fault::damaged(format!("{CURRENT} is cut short"))) };
    let name = format!("v{}", u64::from_le_bytes(*version));
    let list = fs::read(folder.join(&name)).map_err(|error| {
        let fault = Fault::from(error);
        Fault { reason: format!("{name}: {}", fault.reason), ..fault }
    })?;
    if xxh3_128(&list).to_le_bytes() != *sum {
        return Err(Fault::damaged(format!("{name} or {CURRENT}: the checksum does not fit")));
    }
    Ok(())
}
