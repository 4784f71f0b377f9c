//! Finds the history file in a test's directory or in an archive of one.
//!
//! Jepsen stores the same history in multiple formats side by side. The first one found is read, and the report names
//! it.

use std::path::{Path, PathBuf};

use super::ReadError;

/// History file names in order of preference. EDN keeps everything that the text and log formats omit.
const HISTORY_FILE_NAMES: [&str; 7] =
    ["history.edn", "history.json", "history.jsonl", "history.csv", "history.txt", "jepsen.log", "test.jepsen"];

/// The file names to list in error messages.
const EXPECTED_NAMES: &str =
    "history.edn, history.json, history.jsonl, history.csv, history.txt, jepsen.log, test.jepsen";

/// Returns every accepted file name, plain or compressed, in order of preference.
fn file_names() -> impl Iterator<Item = String> {
    HISTORY_FILE_NAMES.into_iter().flat_map(|name| ["", ".gz", ".zst"].map(|suffix| format!("{name}{suffix}")))
}

/// Selects the history file of an archive: the one nearest to the root, then the one in the preferred format.
pub(crate) fn select_history_file<'a>(paths: impl Iterator<Item = &'a str>) -> Result<&'a str, ReadError> {
    let rank = |path: &str| {
        let name = path.rsplit('/').next().unwrap_or(path);
        file_names().position(|known| known == name).map(|rank| (path.matches('/').count(), rank))
    };
    let mut all: Vec<&str> = paths.collect();
    let ranked = all.iter().filter_map(|path| Some((rank(path)?, *path))).min();
    if let Some((best, path)) = ranked {
        let tie_count = all.iter().filter(|other| rank(other).is_some_and(|rank| rank == best)).count();
        return if tie_count == 1 { Ok(path) } else { Err(ambiguous_history_error(tie_count)) };
    }
    // If the archive contains a single file, use it whatever its name.
    all.retain(|path| !path.ends_with('/'));
    match all.as_slice() {
        [only] => Ok(only),
        _ => Err(ReadError::at(0, format!("no history found in this archive; expected one of {EXPECTED_NAMES}"))),
    }
}

fn ambiguous_history_error(count: usize) -> ReadError {
    ReadError::at(0, format!("found {count} histories side by side; specify the one to check"))
}

/// Returns the history file in a directory. Jepsen links the most recent run of a test as `latest`.
pub(crate) fn find_history_file(folder: &Path) -> Result<PathBuf, ReadError> {
    for folder in [folder.to_path_buf(), folder.join("latest"), folder.join("current")] {
        let is_non_empty_file =
            |path: &PathBuf| path.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() > 0);
        if let Some(path) = file_names().map(|name| folder.join(name)).find(is_non_empty_file) {
            return Ok(path);
        }
    }
    let mut subdirectories: Vec<PathBuf> =
        std::fs::read_dir(folder)?.filter_map(|entry| Some(entry.ok()?.path())).collect();
    subdirectories.retain(|path| path.is_dir() && file_names().any(|name| path.join(name).is_file()));
    subdirectories.sort();
    match subdirectories.as_slice() {
        [] => Err(ReadError::at(0, format!("no history found in this directory; expected one of {EXPECTED_NAMES}"))),
        [only] => find_history_file(only),
        all => Err(ambiguous_history_error(all.len())),
    }
}
