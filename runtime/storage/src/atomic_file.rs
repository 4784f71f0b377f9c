//! Small files that are whole or not there, for the day when larger ones are not what they were.
//!
//! A letter with a seal. A magic number says what it is, a checksum that nobody has touched it; a file is replaced as a
//! whole, so a crash leaves the old one or the new one. Whoever finds the seal broken finds no letter.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use serde::{Serialize, de::DeserializeOwned};
use xxhash_rust::xxh3::xxh3_64;

/// The first bytes of such a file.
pub type Magic = [u8; 8];

/// What was written last. None where there is nothing, or nothing that can be trusted.
pub fn read<T: DeserializeOwned>(path: &Path, magic: &Magic) -> Option<T> {
    let bytes = fs::read(path).ok()?;
    let (head, body) = bytes.split_at_checked(magic.len() + 8)?;
    let (found, sum) = head.split_at(magic.len());
    (found == magic && sum == xxh3_64(body).to_le_bytes()).then(|| postcard::from_bytes(body).ok())?
}

/// Replaces the file, its content durably. Its name is durable with whatever syncs the folder next; until then the old
/// file is as good.
pub fn replace<T: Serialize>(path: &Path, magic: &Magic, what: &T) -> io::Result<()> {
    let body = postcard::to_allocvec(what).expect("it is plain data");
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push("-new");
    let mut file = File::create(&unfinished)?;
    file.write_all(magic)?;
    file.write_all(&xxh3_64(&body).to_le_bytes())?;
    file.write_all(&body)?;
    file.sync_all()?;
    fs::rename(unfinished, path)
}

/// Makes the names beside `path` durable.
pub fn sync_folder(path: &Path) -> io::Result<()> {
    File::open(path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")))?.sync_all()
}
