//! Writes the manifest, which lists the tables of a tree, in the format in which `lsm-tree` reads it at a start.
//!
//! The library has no way to replace chosen tables, because its trait for compaction strategies names private types. Its
//! own merges replace all their inputs at once, which needs several hundred megabytes of free space.
//!
//! `vN` is an archive of named sections, and `current` has N and that file's checksum. Numbers are little-endian.

use std::fs::{self, File};
use std::io::{self, Cursor, Write};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_128;

use super::levels::{LEVELS, Levels};
use crate::atomic_file::sync_parent_dir;

/// The library's code for XXH3.
const XXH3: u8 = 0;

pub(super) fn path(folder: &Path, version: u64) -> PathBuf {
    folder.join(format!("v{version}"))
}

/// Makes `levels` the current version, durably. After an error, it may be current all the same.
pub(super) fn write(folder: &Path, levels: &Levels) -> io::Result<()> {
    let (manifest, path) = (encode(levels)?, path(folder, levels.version));
    write_file(&path, &manifest)?;
    sync_parent_dir(&path)?;

    let (new, current) = (folder.join(".tmpcurrent"), folder.join("current"));
    write_file(&new, &[&levels.version.to_le_bytes()[..], &xxh3_128(&manifest).to_le_bytes(), &[XXH3]].concat())?;
    fs::rename(new, &current)?;
    sync_parent_dir(&current)
}

fn write_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

fn encode(levels: &Levels) -> io::Result<Vec<u8>> {
    let sections: [(&str, &[u8]); 8] = [
        ("format_version", &[3]),
        ("crate_version", b"3.1.14"),
        ("tree_type", &[0]),
        ("level_count", &[LEVELS as u8]),
        ("filter_hash_type", &[XXH3]),
        ("tables", &encode_tables(levels)?),
        // These two are empty lists: the library's own blob files are not used.
        ("blob_files", &[0; 4]),
        ("blob_gc_stats", &[0; 4]),
    ];
    let mut archive = sfa::Writer::from_writer(Cursor::new(Vec::new()));
    for (name, bytes) in sections {
        archive.start(name)?;
        archive.write_all(bytes)?;
    }
    Ok(archive.into_inner().map_err(io::Error::other)?.into_inner())
}

fn encode_tables(levels: &Levels) -> io::Result<Vec<u8>> {
    let mut bytes = vec![LEVELS as u8];
    for level in 0..LEVELS {
        let runs = levels.runs.iter().filter(|run| run.level == level);
        let too_many = |_| io::Error::new(io::ErrorKind::StorageFull, "255 flushed tables wait for compaction");
        bytes.push(u8::try_from(runs.clone().count()).map_err(too_many)?);
        for run in runs {
            bytes.extend((run.tables.len() as u32).to_le_bytes());
            for table in run.tables.iter() {
                bytes.extend(table.id().to_le_bytes());
                bytes.push(XXH3);
                bytes.extend(table.checksum().to_le_bytes());
                // The offset of its sequence numbers, which only the library's bulk ingestion uses.
                bytes.extend(0u64.to_le_bytes());
            }
        }
    }
    Ok(bytes)
}
