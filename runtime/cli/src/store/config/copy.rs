//! The shell commands that copy the files of a new cluster to its machines, one command for each.
//!
//! Copying the whole directory would give every machine the CA's key and the keys of the other members.

use std::borrow::Cow;
use std::path::Path;

/// Returns the command that copies `files`, which are relative to `dir`, into the same directory on `host`.
pub(super) fn copy_command(dir: &Path, files: &[String], host: &str) -> String {
    let dir = dir.to_string_lossy();
    let (dir, files) = (quote(&dir), files.iter().map(|file| quote(file)).collect::<Vec<_>>().join(" "));
    // With -o, the files belong to the account that unpacks them, even if that is root.
    let unpack = format!("mkdir -p {dir} && tar -C {dir} -xof -");
    format!("tar -C {dir} -cf - {files} | ssh {} {}", quote(host), quote(&unpack))
}

fn quote(word: &str) -> Cow<'_, str> {
    shlex::try_quote(word).expect("a command-line argument has no NUL byte")
}
