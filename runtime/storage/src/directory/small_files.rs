//! Reports damage to the small files of a data directory. The modules that own the files repair them.
//!
//! The manifest of the tree is not listed, because `recovery` reports it. Neither are the files whose content does not
//! matter: `log/LOCK`, the guards, `tree.reserve`, `tree.scrub` and `tree.suspect`.

use std::path::Path;

use super::marker;
use super::mirrored_file::MirroredFile;
use crate::atomic_file::is_damaged;
use crate::log::last_segment;
use crate::tree::metadata_backup;
use crate::tree::table_index;

const REPAIRED: &str = "no data was lost, and the node writes the file again when it runs; check the disk";

/// Describes each damaged file, and what a start does about it. Writes nothing.
pub fn describe_damage(data_dir: &Path) -> Vec<String> {
    let tree = data_dir.join("tree");
    let derived = [
        (data_dir.join("log").join(last_segment::FILE), last_segment::MAGIC),
        (metadata_backup::path(&tree), metadata_backup::MAGIC),
        (table_index::path(&tree), table_index::MAGIC),
    ];
    let derived = derived.into_iter().filter(|(path, magic)| is_damaged(path, magic)).map(|(path, _)| path);
    let mut damaged: Vec<_> = marker::damaged_files(data_dir).chain(derived).map(|path| (path, REPAIRED)).collect();
    for record in MirroredFile::ALL {
        let [file, copy] = record.paths(data_dir);
        let is_copy_damaged = is_damaged(&copy, record.magic);
        if is_damaged(&file, record.magic) {
            damaged.push((file, if is_copy_damaged || !copy.exists() { record.when_lost } else { REPAIRED }));
        } else if is_copy_damaged {
            damaged.push((copy, REPAIRED));
        }
    }
    damaged.iter().map(|(path, result)| format!("{} is damaged; {result}", path.display())).collect()
}
