//! Files that tests prepare for nodes, and the files that nodes leave.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Replaces a file atomically with one that only its owner can read, as a node requires of secrets.
pub(crate) fn write_private(path: &Path, contents: &str) {
    let draft = path.with_file_name("draft");
    fs::write(&draft, contents).unwrap();
    fs::set_permissions(&draft, Permissions::from_mode(0o600)).unwrap();
    fs::rename(draft, path).unwrap();
}

/// Makes `to` a copy of the directory `from`.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    // Most of a WAL segment is usually zeros.
    let sparse = cfg!(target_os = "linux").then_some("--sparse=always");
    assert!(Command::new("cp").arg("-a").args(sparse).arg(from).arg(to).status().unwrap().success());
}

/// Returns everything below `folder`.
pub(crate) fn paths_under(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| [if path.is_dir() { paths_under(&path) } else { Vec::new() }, vec![path]].concat()).collect()
}

/// Compiles a C file, given by its path below `tests`, for `LD_PRELOAD`. Returns `None` if there is no C compiler.
pub(crate) fn build_library(source: &str) -> Option<PathBuf> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(source);
    let library = Path::new(env!("CARGO_TARGET_TMPDIR")).join(source.file_name().unwrap()).with_extension("so");
    // Built under another name, since other test processes may be using the library.
    let draft = library.with_extension(std::process::id().to_string());
    let status =
        Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&draft, &source]).arg("-ldl").status().ok()?;
    assert!(status.success(), "cc cannot build {}", source.display());
    fs::rename(draft, &library).unwrap();
    Some(library)
}
