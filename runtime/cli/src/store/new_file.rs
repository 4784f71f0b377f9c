//! Writes configuration files, certificates and secrets.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::shared::exit::{Exit, Failure, OrExit};
use crate::shared::files::resolve;

/// The mode of a file that only its owner may read.
pub(crate) const PRIVATE: u32 = 0o600;
/// The mode of any other file, before the umask is applied.
pub(crate) const PUBLIC: u32 = 0o666;

/// Fails with a usage error if any of the paths exists. `flag` selects another directory.
pub(crate) fn refuse_existing<'a>(paths: impl IntoIterator<Item = &'a PathBuf>, flag: &str) -> Result<(), Failure> {
    let existing: Vec<_> =
        paths.into_iter().filter(|path| path.exists()).map(|path| path.display().to_string()).collect();
    if existing.is_empty() {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{}: already exists; nothing was written. Use --force to overwrite, or {flag} DIR to write elsewhere",
        existing.join(", ")
    )))
}

/// Writes a file and creates its parent directories. An existing file is an error unless `is_forced`.
pub(crate) fn write(path: &Path, contents: impl AsRef<[u8]>, mode: u32, is_forced: bool) -> Result<(), Failure> {
    let contents = contents.as_ref();
    let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| {
        if is_forced { replace(&resolve(path), contents, mode) } else { create(path, contents, mode).map(drop) }
    });
    written.with_context(|| path.display().to_string()).or_exit(Exit::Io)
}

/// `create_new` also protects a file that appeared after an earlier check.
fn create(path: &Path, contents: &[u8], mode: u32) -> io::Result<File> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(contents)?;
    file.sync_all()?;
    Ok(file)
}

/// Replaces a file atomically, because a running node may read it at any time. A private file gets `mode`, and
/// any other keeps its permissions.
fn replace(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    let old = path.metadata().ok();
    if old.as_ref().is_some_and(|old| !old.is_file()) {
        return Err(io::Error::other("is not a regular file"));
    }
    let temporary = path.with_file_name(format!(".quorate-{:016x}.tmp", getrandom::u64()?));
    let replaced = create(&temporary, contents, mode).and_then(|file| {
        if let Some(old) = old {
            // The node's account must still be able to read a key that root replaces. Other users cannot give a file
            // away, and then keep it.
            let _ = fchown(&file, Some(old.uid()), Some(old.gid()));
            if mode == PUBLIC {
                file.set_permissions(old.permissions())?;
            }
        }
        fs::rename(&temporary, path)
    });
    if replaced.is_err() {
        // The first error is the one to report, and the file may not have been created.
        let _ = fs::remove_file(&temporary);
    }
    replaced
}
