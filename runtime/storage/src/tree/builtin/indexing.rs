//! Builds a tree's table index from its tables.

use std::collections::HashMap;

use bytes::Bytes;
use lsm_tree::{Slice, TableId};
use quorate_core::types::id::LogPosition;

use super::block_index::last_key_within;
use super::table::Table;
use crate::tree::fault::{Fault, catch_faults};
use crate::tree::loss::LostRange;
use crate::tree::table_index::{TableEntry, TableIndex};

impl TableIndex {
    /// Builds the index of a tree that is flushed up to `flushed`. Entries found in `known` are reused without reading
    /// their tables.
    pub(super) fn build<'a>(
        version: u64,
        runs: impl Iterator<Item = &'a [Table]>,
        flushed: LogPosition,
        known: Option<&Self>,
    ) -> Result<Self, Fault> {
        let known: HashMap<TableId, &TableEntry> =
            known.iter().flat_map(|index| index.runs.iter().flatten()).map(|entry| (entry.table, entry)).collect();
        let entry_of = |table: &Table| match known.get(&table.id()) {
            Some(&known) if known.checksum == table.checksum() => Ok(known.clone()),
            Some(_) | None => entry(table),
        };
        let runs = catch_faults(|| runs.map(|run| run.iter().map(entry_of).collect()).collect())?;
        Ok(Self { version, cut: flushed, runs })
    }
}

fn entry(table: &Table) -> lsm_tree::Result<TableEntry> {
    let parts = || LostRange::PARTITION_KEY_RANGES.into_iter();
    let first = parts().find_map(|[from, to]| table.range(from.into(), Some(to.into())).next()).transpose()?;
    let last = parts().rev().find_map(|keys| last_key_within(table, keys).transpose()).transpose()?;
    let name = |key: Slice| Bytes::copy_from_slice(&key);
    let rows = first.map(|row| name(row.key.user_key)).zip(last.map(name));
    Ok(TableEntry { table: table.id(), checksum: table.checksum(), rows })
}
