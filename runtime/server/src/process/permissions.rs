//! Keeps a node's data private to the user that runs it.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tracing::warn;

/// The permission bits of the group and of others.
const NOT_OWNER: u32 = 0o077;
/// The names that a node creates, in full and by prefix; some have a `.copy`. The data directory may hold other files,
/// and keeps its mode.
const OWN_NAMES: [&str; 7] = ["log", "tree", "FORMAT", "members", "addresses", "lease-settings", "cluster-identity"];
const OWN_PREFIXES: [&str; 2] = ["tree.", "aside-"];

/// Makes every file that this process creates private, including those that the LSM library creates.
pub(super) fn restrict_new_files() {
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(NOT_OWNER as rustix::fs::RawMode));
}

/// Restricts the files that an earlier release or a restored copy left readable.
pub(super) fn restrict_existing_files(data_dir: &Path) {
    let is_own = |name: &str| {
        OWN_NAMES.contains(&name.trim_end_matches(".copy"))
            || OWN_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    };
    for entry in fs::read_dir(data_dir).into_iter().flatten().flatten() {
        if is_own(&entry.file_name().to_string_lossy())
            && let Err(error) = restrict(&entry.path())
        {
            warn!(ev = "disk.error", "cannot make {} private to this user: {error}", entry.path().display());
        }
    }
}

fn restrict(path: &Path) -> io::Result<()> {
    let restrict_tree = || {
        let metadata = fs::metadata(path)?;
        let mode = metadata.permissions().mode();
        if mode & NOT_OWNER != 0 {
            fs::set_permissions(path, Permissions::from_mode(mode & !NOT_OWNER))?;
        }
        for entry in metadata.is_dir().then(|| fs::read_dir(path)).transpose()?.into_iter().flatten() {
            let entry = entry?;
            // `log` or `tree` itself may be a link to another disk, but a link inside it is not the node's.
            if !entry.file_type()?.is_symlink() && entry.file_name() != "lost+found" {
                restrict(&entry.path())?;
            }
        }
        Ok(())
    };
    // A compaction may delete a table meanwhile.
    restrict_tree()
        .or_else(|error: io::Error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
