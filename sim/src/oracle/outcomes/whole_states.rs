//! Compares the whole result of a merge or a WAL replay with its inputs, including what no client reads.
//!
//! `steps/streams.rs` does the same for transfers, and `steps/records.rs` accounts for the values of a merged record.

use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::io::storage_op::Step;
use quorate_core::storage::store::MapTree;
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};
use quorate_core::types::version::{Record, Summary};
use std::collections::BTreeSet;

/// The read failures that affect a replay. See `Observation::Replayed`.
pub(in crate::oracle) struct ReplayFaults<'a> {
    pub(in crate::oracle) lost: &'a BTreeSet<Row>,
    pub(in crate::oracle) damaged: &'a BTreeSet<RowRange>,
    pub(in crate::oracle) failed: &'a [Step],
}

impl ReplayFaults<'_> {
    /// Returns whether replay may change a row, which holds these `values` before and after it.
    fn excuses(&self, row: &Row, values: [Option<&RowValue>; 2]) -> bool {
        let of_kind = |kind| RowRange { kind, ..row.range };
        let is_near_damage = RowKind::ALL.into_iter().any(|kind| self.damaged.contains(&of_kind(kind)));
        let expires = values.into_iter().flatten().filter_map(RowValue::record).find_map(Record::earliest_expiry);
        let is_repeated = match row.range.kind {
            // They follow the data rows, and the index probes check that.
            RowKind::Index | RowKind::Expiry => is_near_damage,
            // Expired values that replay could not remove are removed again.
            RowKind::Data => self.damaged.contains(&of_kind(RowKind::Expiry)) || is_near_damage && expires.is_some(),
            RowKind::Hint | RowKind::Progress | RowKind::Fact | RowKind::Config | RowKind::Missed | RowKind::Chain => {
                false
            }
        };
        is_repeated || self.lost.contains(row) || self.failed.iter().any(|step| may_write(step, row))
    }
}

fn may_write(step: &Step, written: &Row) -> bool {
    match step {
        Step::Merge { row, .. }
        | Step::AssignDot { row, .. }
        | Step::Put { row, .. }
        | Step::Delete { row }
        | Step::Purge { row, .. } => row == written,
        Step::Fact(fact) => fact.row() == *written,
        Step::Settle { range, .. } => [*range, RowRange { kind: RowKind::Data, ..*range }].contains(&written.range),
        Step::DeleteRange { .. } | Step::Expire { .. } | Step::Backfill(_) => step.range() == written.range,
        Step::Restore(restored) => restored.span.range == written.range && restored.span.contains(&written.key),
        Step::WriteOff(_) => false,
    }
}

pub(in crate::oracle) fn check_merge(node: usize, old: &Summary, incoming: &Summary, new: &Summary) -> CheckResult {
    let mut both = old.clone();
    both.join(incoming);
    if new.covers(old)
        && new.covers(incoming)
        && both.covers(new)
        && new.newest() == old.newest().max(incoming.newest())
    {
        return Ok(());
    }
    fail_check(Property::ExactMerge, format!("{} merges {incoming:?} into {old:?}, and gets {new:?}", node_id_at(node)))
}

/// Checks that each row that only acknowledged writes have touched is unchanged, or reported as lost.
pub(in crate::oracle) fn check_replay(
    node: usize,
    before: &MapTree,
    after: &MapTree,
    faults: &ReplayFaults<'_>,
) -> CheckResult {
    let differing = RowKind::ALL.into_iter().find_map(|kind| {
        let mut rows = before.of_kind(kind).chain(after.of_kind(kind)).map(|(range, key, _)| range.row(key.clone()));
        rows.find(|row| {
            let values = [before.value(row), after.value(row)];
            values[0] != values[1] && !faults.excuses(row, values)
        })
    });
    let difference = match differing {
        Some(row) => format!("{row:?} was {:?} and is {:?}", before.value(&row), after.value(&row)),
        None if faults.damaged.is_empty() && before.keys() != after.keys() => {
            format!("it had {} keys and counts {}", before.keys(), after.keys())
        }
        None => return Ok(()),
    };
    fail_check(Property::ExactReplay, format!("{} has replayed its WAL, but {difference}", node_id_at(node)))
}
