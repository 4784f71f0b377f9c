//! The renames and deletions of a migration: discarding a partial copy, the commit, and the installation.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use super::Layout;
use super::build::open_tree;
use crate::directory::read_only::names_in;
use crate::log::disk::parse_segment_name;
use crate::repair::recovery::{StartError, TABLES, is_tree_file};
use crate::repair::salvage::remove_dir_if_exists;
use crate::tree::lsm::LsmOptions;
use crate::tree::table_index;

/// Deletes the copy of a migration that was not committed.
pub(super) fn discard(layout: &Layout) -> io::Result<()> {
    remove_dir_if_exists(&layout.new_tree)?;
    remove_dir_if_exists(&layout.new_log)
}

/// Commits the migration: from now on, the new copy is authoritative.
pub(super) fn commit(layout: &Layout) -> io::Result<()> {
    fs::rename(&layout.new_log, &layout.committed_log)
}

/// Replaces the old files with those of a committed migration, resuming wherever an earlier attempt stopped.
pub(super) fn install(layout: &Layout, options: &LsmOptions) -> Result<(), StartError> {
    let install = || {
        // The commit must be durable before anything is deleted, even if an earlier process made it.
        sync(&layout.log)?;
        install_tree(layout)?;
        // If the new tree was deleted by hand, the old tree is still here and needs its log. Opening it fails, which
        // keeps that log.
        open_tree(&layout.tree, options)?;
        install_log(layout)
    };
    install().map_err(|error| layout.failed(error))
}

/// Installs the new tree. Its tables directory moves first: until it has moved, all files outside the new tree belong
/// to the old one.
fn install_tree(layout: &Layout) -> io::Result<()> {
    let Layout { tree, new_tree, .. } = layout;
    if new_tree.join(TABLES).exists() {
        for name in names_in(tree)?.iter().filter(|name| is_tree_file(name)) {
            delete(&tree.join(name))?;
        }
        // A failed start of release c59d46f can leave an index of the old tree's tables.
        delete(&table_index::path(tree))?;
        sync(tree)?;
        move_entry(TABLES, new_tree, tree)?;
    }
    for name in names_in(new_tree)? {
        move_entry(&name, new_tree, tree)?;
    }
    remove_dir_if_exists(new_tree)?;
    sync(tree)
}

/// Installs the new log, which has one segment. Until that has moved, all segments outside the new log belong to the
/// old one.
fn install_log(layout: &Layout) -> io::Result<()> {
    let Layout { log, committed_log, .. } = layout;
    if let Some(segment) = names_in(committed_log)?.iter().find(|name| parse_segment_name(name).is_some()) {
        delete_segments(log)?;
        move_entry(segment, committed_log, log)?;
    }
    sync(log)?;
    remove_dir_if_exists(committed_log)?;
    sync(log)
}

/// Durably deletes all segments in a directory.
pub(super) fn delete_segments(log: &Path) -> io::Result<()> {
    for name in names_in(log)?.iter().filter(|name| parse_segment_name(name).is_some()) {
        fs::remove_file(log.join(name))?;
    }
    sync(log)
}

fn move_entry(name: &str, from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from.join(name), to.join(name))?;
    sync(to)?;
    sync(from)
}

/// Deletes a file or a directory, if it exists.
fn delete(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}
