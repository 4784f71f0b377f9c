//! Compares the whole result of a merge or a WAL replay with its inputs, including what no client reads.
//!
//! `steps/streams.rs` does the same for transfers, and `steps/records.rs` accounts for the values of a merged record.

use super::property::{CheckResult, Guarantee, fail_check, node_id_at};
use quorate_node::storage::store::MapTree;
use quorate_node::types::row::RowKind;
use quorate_node::types::version::Summary;

pub(super) fn check_merge(node: usize, old: &Summary, incoming: &Summary, new: &Summary) -> CheckResult {
    let mut both = old.clone();
    both.join(incoming);
    if new.covers(old)
        && new.covers(incoming)
        && both.covers(new)
        && new.newest() == old.newest().max(incoming.newest())
    {
        return Ok(());
    }
    fail_check(
        Guarantee::ExactMerge,
        format!("{} merges {incoming:?} into {old:?}, and gets {new:?}", node_id_at(node)),
    )
}

pub(super) fn check_replay(node: usize, before: &MapTree, after: &MapTree) -> CheckResult {
    let differing = RowKind::ALL.into_iter().find_map(|kind| {
        let mut rows = before.of_kind(kind).chain(after.of_kind(kind)).map(|(range, key, _)| range.row(key.clone()));
        rows.find(|row| before.value(row) != after.value(row))
    });
    let difference = match differing {
        Some(row) => format!("{row:?} was {:?} and is {:?}", before.value(&row), after.value(&row)),
        None if before.keys() != after.keys() => format!("it had {} keys and counts {}", before.keys(), after.keys()),
        None => return Ok(()),
    };
    fail_check(Guarantee::ExactReplay, format!("{} has replayed its WAL, but {difference}", node_id_at(node)))
}
