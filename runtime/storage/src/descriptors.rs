//! The storage engine's share of the process's file descriptors.

use rustix::process::{Resource, getrlimit};

/// Returns how many table files an LSM tree keeps open: an eighth of the current limit on open files, at most 256.
pub fn open_tables_max() -> usize {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    (limit / 8).clamp(8, 256) as usize
}
