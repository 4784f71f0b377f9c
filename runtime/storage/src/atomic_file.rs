//! Small checksummed files that are replaced atomically, used to detect or repair damage to larger files.
//!
//! Each file starts with a magic number that identifies its type, and a checksum of its content. It is replaced by a
//! rename, so a crash leaves either the old or the new version. A file with a wrong magic number or checksum is damaged,
//! and reads as missing. It cannot have a newer format, because the module `marker` refuses such a directory first.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use serde::{Serialize, de::DeserializeOwned};
use xxhash_rust::xxh3::xxh3_64;

/// The magic number at the start of a file.
pub type Magic = [u8; 8];

/// Reads and decodes the file. Returns `None` if it is missing, unreadable or corrupt.
pub fn read<T: DeserializeOwned>(path: &Path, magic: &Magic) -> Option<T> {
    postcard::from_bytes(verified_body(&fs::read(path).ok()?, magic)?).ok()
}

/// Returns whether the file exists, but is unreadable or corrupt.
pub(crate) fn is_damaged(path: &Path, magic: &Magic) -> bool {
    path.exists() && !fs::read(path).is_ok_and(|bytes| verified_body(&bytes, magic).is_some())
}

/// Returns whether the file is intact and holds `value`.
pub(crate) fn holds<T: Serialize>(path: &Path, magic: &Magic, value: &T) -> bool {
    fs::read(path).is_ok_and(|bytes| verified_body(&bytes, magic) == Some(&encode(value)))
}

/// Atomically replaces the file and syncs its content. The rename becomes durable with the next sync of the directory;
/// until then, a crash may bring back the old version.
pub fn replace<T: Serialize>(path: &Path, magic: &Magic, value: &T) -> io::Result<()> {
    let body = encode(value);
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push("-new");
    let mut file = File::create(&temp_path)?;
    file.write_all(magic)?;
    file.write_all(&xxh3_64(&body).to_le_bytes())?;
    file.write_all(&body)?;
    file.sync_all()?;
    fs::rename(temp_path, path)
}

/// Syncs the directory that contains `path`.
pub fn sync_parent_dir(path: &Path) -> io::Result<()> {
    File::open(path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")))?.sync_all()
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).expect("serializing plain data cannot fail")
}

fn verified_body<'a>(bytes: &'a [u8], magic: &Magic) -> Option<&'a [u8]> {
    let (checksum, body) = bytes.strip_prefix(magic)?.split_first_chunk()?;
    (*checksum == xxh3_64(body).to_le_bytes()).then_some(body)
}
