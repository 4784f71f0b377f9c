//! Sets a fenced node's data aside at an operator's request, so that the node can start a new incarnation.
//!
//! The WAL and the LSM tree move to a directory `aside-1`, `aside-2`, ... inside the data directory, which may be a
//! separate file system. Nothing is deleted.
//!
//! The running node only records the request, by creating an empty directory. The next start moves the data while no
//! file is open, and gives the directory its number last. A crash at any point therefore leaves the request pending,
//! and the node never runs on half of its data.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use quorate_storage::atomic_file::sync_parent_dir;
use quorate_storage::disk::{DirectoryError, DirectoryLock};

/// The directory that marks a pending request.
const PENDING_DIR: &str = "aside-next";

/// Durably records that the next start must set the data aside.
pub(super) fn request(data_dir: &Path) -> Result<(), DirectoryError> {
    let pending = data_dir.join(PENDING_DIR);
    fs::create_dir_all(&pending).and_then(|()| sync_parent_dir(&pending)).map_err(io_error("create", &pending))
}

/// Returns whether the next start will set the data aside.
pub(super) fn is_requested(data_dir: &Path) -> bool {
    data_dir.join(PENDING_DIR).exists()
}

/// Sets the data aside if that was requested, and returns its new location.
pub(super) fn move_if_requested(data_dir: &Path) -> Result<Option<PathBuf>, DirectoryError> {
    let (pending, log) = (data_dir.join(PENDING_DIR), data_dir.join("log"));
    if !pending.exists() {
        return Ok(None);
    }
    let _lock = log.exists().then(|| DirectoryLock::acquire(&log)).transpose()?;
    // Move only this node's storage, and leave any other files alone.
    let is_data = |name: &String| name == "log" || name == "tree" || name.starts_with("tree.");
    for name in names(data_dir).map_err(io_error("list", data_dir))?.into_iter().filter(is_data) {
        let (from, to) = (data_dir.join(&name), pending.join(&name));
        fs::rename(&from, &to).and_then(|()| sync_parent_dir(&to)).map_err(io_error("set aside", &from))?;
    }
    let mut numbered = (1..).map(|number| data_dir.join(format!("aside-{number}")));
    let aside = numbered.find(|aside| !aside.exists()).expect("some number is unused");
    fs::rename(&pending, &aside).and_then(|()| sync_parent_dir(&aside)).map_err(io_error("rename", &pending))?;
    Ok(Some(aside))
}

/// Returns whether data of an earlier incarnation was set aside here. If so, the cluster already exists and must not be
/// bootstrapped again.
pub(super) fn has_earlier_incarnation(data_dir: &Path) -> bool {
    names(data_dir).is_ok_and(|names| names.iter().any(|name| name.starts_with("aside-")))
}

fn names(folder: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn io_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DirectoryError {
    move |source| DirectoryError::Io { operation, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted(folder: &Path) -> String {
        let mut names = names(folder).unwrap();
        names.sort();
        names.join(" ")
    }

    #[test]
    fn data_is_set_aside_only_on_request_and_completely_after_crash() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        for name in ["log", "tree", "tree.ledger", "members", "treehouse"] {
            fs::create_dir(data.join(name)).unwrap();
        }
        assert!(move_if_requested(data).unwrap().is_none() && !has_earlier_incarnation(data));
        request(data).unwrap();
        // Simulate a start that crashed after moving one directory.
        fs::rename(data.join("tree"), data.join(PENDING_DIR).join("tree")).unwrap();
        assert_eq!(sorted(&move_if_requested(data).unwrap().unwrap()), "log tree tree.ledger");
        assert!(move_if_requested(data).unwrap().is_none() && has_earlier_incarnation(data));
        fs::create_dir(data.join("log")).unwrap();
        request(data).unwrap();
        assert_eq!(sorted(&move_if_requested(data).unwrap().unwrap()), "log");
        assert_eq!(sorted(data), "aside-1 aside-2 members treehouse");
    }
}
