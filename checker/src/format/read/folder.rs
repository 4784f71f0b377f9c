//! Finds the history file in a test's directory or in an archive of one.
//!
//! Jepsen stores the same history in multiple formats side by side. The first one found is read, and the report names
//! it.

use std::path::{Path, PathBuf};

use super::ReadError;

/// History file names in order of preference. EDN keeps everything that the text and log formats omit.
const NAMES: [&str; 9] = [
    "history.edn",
    "history.edn.gz",
    "history.json",
    "history.jsonl",
    "history.csv",
    "history.txt",
    "history.txt.gz",
    "jepsen.log",
    "test.jepsen",
];

/// The file names to list in error messages.
const LOOKED_FOR: &str = "history.edn, history.json, history.jsonl, history.csv, history.txt, jepsen.log, test.jepsen";

/// Selects the history file of an archive: the one nearest to the root, then the one in the preferred format.
pub(crate) fn best_of<'a>(paths: impl Iterator<Item = &'a str>) -> Result<&'a str, ReadError> {
    let rank = |path: &str| {
        let name = path.rsplit('/').next().unwrap_or(path);
        NAMES.iter().position(|known| *known == name).map(|rank| (path.matches('/').count(), rank))
    };
    let mut all: Vec<&str> = paths.collect();
    let ranked = all.iter().filter_map(|path| Some((rank(path)?, *path))).min();
    if let Some((best, path)) = ranked {
        let same = all.iter().filter(|other| rank(other).is_some_and(|rank| rank == best)).count();
        return if same == 1 { Ok(path) } else { Err(several(same)) };
    }
    // If the archive contains a single file, use it whatever its name.
    all.retain(|path| !path.ends_with('/'));
    match all.as_slice() {
        [only] => Ok(only),
        _ => Err(ReadError::at(0, format!("no history found in this archive; expected one of {LOOKED_FOR}"))),
    }
}

fn several(count: usize) -> ReadError {
    ReadError::at(0, format!("found {count} histories side by side; specify the one to check"))
}

/// Returns the history file in a directory. Jepsen links the most recent run of a test as `latest`.
pub(crate) fn history_in(folder: &Path) -> Result<PathBuf, ReadError> {
    for folder in [folder.to_path_buf(), folder.join("latest"), folder.join("current")] {
        let holds_something = |path: &PathBuf| path.metadata().is_ok_and(|about| about.is_file() && about.len() > 0);
        if let Some(path) = NAMES.iter().map(|name| folder.join(name)).find(holds_something) {
            return Ok(path);
        }
    }
    let mut inside: Vec<PathBuf> = std::fs::read_dir(folder)?.filter_map(|entry| Some(entry.ok()?.path())).collect();
    inside.retain(|path| path.is_dir() && NAMES.iter().any(|name| path.join(name).is_file()));
    inside.sort();
    match inside.as_slice() {
        [] => Err(ReadError::at(0, format!("no history found in this directory; expected one of {LOOKED_FOR}"))),
        [only] => history_in(only),
        all => Err(several(all.len())),
    }
}
