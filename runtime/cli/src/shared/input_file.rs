//! Reads input files in all the encodings and compressed forms that histories may have.

use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::anyhow;
use quorate_checker::{ReadError, read_unpacked};

use super::escape::escape;
use super::exit::{Exit, Failure};

/// Maximum size of a sweep report or a configuration, after unpacking.
const TEXT_BYTES_MAX: usize = 1 << 30;

/// Reads a text file, without its byte-order mark.
pub(crate) fn read_text(path: &Path) -> Result<String, Failure> {
    let file = File::open(path).map_err(|error| failure(Exit::Io, path, error))?;
    into_text(path, unpack(path, file, TEXT_BYTES_MAX)?)
}

/// Reads and unpacks `input`, which is the content of `path`.
pub(crate) fn unpack(path: &Path, input: impl Read, bytes_max: usize) -> Result<Vec<u8>, Failure> {
    read_unpacked(input, bytes_max).map_err(|error| match error {
        ReadError::Io(error) => failure(Exit::Io, path, error),
        ReadError::Memory { .. } => {
            failure(Exit::Usage, path, format!("the file is larger than the limit of {bytes_max} bytes"))
        }
        ReadError::Line { .. } | ReadError::Ended(_) => failure(Exit::Usage, path, error),
    })
}

/// Validates the result of [`unpack`], which has removed the byte order mark and converted UTF-16.
pub(crate) fn into_text(path: &Path, bytes: Vec<u8>) -> Result<String, Failure> {
    String::from_utf8(bytes).map_err(|_| failure(Exit::Io, path, "the file is not UTF-8 or UTF-16 text"))
}

/// Returns whether the file name ends in `suffix`, apart from the extension of a compressed file or an archive.
pub(crate) fn has_suffix(path: &Path, suffix: &str) -> bool {
    let name = path.to_string_lossy();
    ["", ".gz", ".zst", ".zip", ".tar", ".tgz", ".tar.gz", ".tar.zst"]
        .iter()
        .any(|packed| name.strip_suffix(packed).is_some_and(|name| name.ends_with(suffix)))
}

/// Returns a failure that names the file.
pub(crate) fn failure(exit: Exit, path: &Path, problem: impl Display) -> Failure {
    Failure { exit, error: anyhow!(escape(&format!("{}: {problem}", path.display()))) }
}
