//! Checks the one length field of a table that the LSM library uses before it has verified a checksum.
//!
//! A table ends with a table of contents and a trailer that points to it. The library allocates as many entries as the
//! table of contents claims to have, so one flipped bit could abort the process. Any other damage makes the library
//! return an error, and is left to it.
//!
//! ```text
//! contents  "TOC!", number of entries u32, entries of at least 18 bytes
//! trailer   "SFA!", version u8, checksum type u8, checksum u128, position of the contents u64, their length u64
//! ```

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::tree::builtin::table_path;
use crate::tree::fault::Fault;
use crate::tree::table_index::TableIndex;

/// Far more sections than the library writes, which is fewer than 20.
const ENTRIES_MAX: u32 = 1_024;

/// Checks the tables of the tree in `folder`. With a table index, it skips the leftovers of an interrupted flush, which
/// the library deletes unread.
pub(crate) fn check_all(folder: &Path) -> Result<(), Fault> {
    if let Some(index) = TableIndex::read(folder) {
        return index.runs.iter().flatten().try_for_each(|entry| check(&table_path(folder, entry.table)));
    }
    // The library reports a directory that cannot be read.
    let entries = fs::read_dir(folder.join("tables")).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_file()).try_for_each(|path| check(&path))
}

/// Fails if opening the table would make the library allocate without bound.
pub(crate) fn check(path: &Path) -> Result<(), Fault> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    let (length, mut position, mut header) = (file.metadata()?.len(), [0; 8], [0; 8]);
    let Some(position_at) = length.checked_sub(16) else { return Ok(()) };
    file.read_exact_at(&mut position, position_at)?;
    let position = u64::from_le_bytes(position);
    if position > position_at {
        return Ok(());
    }
    file.read_exact_at(&mut header, position)?;
    match header {
        [b'T', b'O', b'C', b'!', entries @ ..] if u32::from_le_bytes(entries) > ENTRIES_MAX => {
            Err(Fault::damaged(format!("{}: its table of contents has an impossible length", path.display())))
        }
        _ => Ok(()),
    }
}
