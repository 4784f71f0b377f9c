//! Key-value separation: keeps large records in blob files, so that compactions do not rewrite them.
//!
//! A flush appends each large data record to one new file, and stores a pointer with its checksum in the table. Nothing
//! else adds or moves a blob. Builds without blob files cannot read such a tree, so a store writes them
//! only from disk version 3 on, and records in older tables stay where they are.
//!
//! The library has blob files too, but an existing tree cannot start to use them, a salvage cannot add them to a new
//! tree, they are read under the lock that `tables` avoids, and freeing them needs a compaction and free space.
//!
//! | file | contents |
//! |---|---|
//! | `format` | blobs, pointers and the index of a file |
//! | `files` | the set of files, and reads |
//! | `damage` | the damaged blobs, until their rows are repaired |
//! | `writer` | the file of a flush |
//! | `reclaim`, `holes` | the space of dead blobs |
//! | `verify` | the scrub, and the search for damage at a start |
//!
//! See Lu et al., *WiscKey: Separating Keys from Values in SSD-conscious Storage* (FAST 2016).

mod damage;
mod files;
mod format;
mod holes;
mod reclaim;
mod verify;
mod writer;

use quorate_core::cluster::ClusterVersion;

pub(crate) use files::{BlobFiles, LIST};
pub(crate) use format::{FOLDER, path_in};
pub(crate) use reclaim::BlobReclaimer;
pub(crate) use verify::{BlobScrub, DamagedBlob, damaged_blobs};
pub(crate) use writer::BlobWriter;

/// The first disk version whose trees may have blob files.
pub(crate) const DISK_VERSION: ClusterVersion = ClusterVersion(3);
