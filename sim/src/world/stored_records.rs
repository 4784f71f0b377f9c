//! Collects the records that the cluster stores, for the report of an application test.
//!
//! A chain applies its log to its rows late, and skips overwritten updates, so its records are taken when they commit.

use crate::oracle::RecordChange;
use quorate_core::types::chain_update::Update;
use quorate_core::types::id::{Key, PartitionRef};
use quorate_core::types::row::RowKind;
use quorate_core::types::version::Record;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default)]
pub(crate) struct StoredRecords {
    /// Those that have not been taken yet, with their times. Each replica adds its own copy.
    pub(crate) records: Vec<(u64, Key, Record)>,
    /// The last position that each chain has committed.
    committed: BTreeMap<PartitionRef, u64>,
}

impl StoredRecords {
    pub(crate) fn on_written(&mut self, at: u64, changes: &[RecordChange]) {
        for RecordChange { row, after, .. } in changes.iter().filter(|change| change.row.range.kind == RowKind::Data) {
            self.records
                .extend(Key::new(row.key.clone()).ok().zip(after.clone()).map(|(key, record)| (at, key, record)));
        }
    }

    pub(crate) fn on_committed(
        &mut self,
        at: u64,
        chain: PartitionRef,
        up_to: u64,
        update_at: impl Fn(u64) -> Option<Update>,
    ) {
        let committed = self.committed.entry(chain).or_default();
        for update in (*committed + 1..=up_to).filter_map(update_at) {
            self.records.extend(update.record().map(|record| (at, update.key, record)));
        }
        *committed = up_to.max(*committed);
    }
}
