//! Reports to the oracles which keys a range deletion has dropped.
//!
//! The store evaluates a deletion when it applies it, after the operations before it in the WAL. Those may add rows or
//! write off damaged ones, and new damage may appear. Only the outcome therefore shows where the deleted chunk ends, and
//! whether the deletion succeeded.

use crate::oracle::Observation;
use crate::world::context::Context;
use quorate_core::io::storage_op::{Step, StepOutcome, StoreOutcome};
use quorate_core::types::id::{PartitionRef, StoreToken};
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::types::row::RowKind;

/// A deletion of data rows that the store has not applied yet.
pub(super) struct WaitingDeletion {
    /// The index of its operation in the store's queue.
    operation: usize,
    /// The index of its step in that operation.
    step: usize,
    partition: PartitionRef,
}

/// Returns the deletions of data rows among the operations in a store's queue.
pub(super) fn waiting_deletions<'a>(queue: impl Iterator<Item = &'a NonEmpty<Step>>) -> Vec<WaitingDeletion> {
    let mut deletions = Vec::new();
    for (operation, steps) in queue.enumerate() {
        for (index, step) in steps.iter().enumerate() {
            if let Step::DeleteRange { range, .. } = step
                && range.kind == RowKind::Data
            {
                let partition = PartitionRef::new(range.group, range.partition);
                deletions.push(WaitingDeletion { operation, step: index, partition });
            }
        }
    }
    deletions
}

/// Reports those of `deletions` that are among the `completed` operations, which were first in the queue.
pub(super) fn report_range_deletions(
    cx: &mut Context,
    node: usize,
    deletions: &[WaitingDeletion],
    completed: &[(StoreToken, StoreOutcome)],
) {
    for deletion in deletions {
        let Some((_, outcome)) = completed.get(deletion.operation) else { return };
        let keys = dropped_keys(cx, deletion, outcome);
        cx.observe(Observation::RangeDeleted { node, operation: deletion.operation, keys: &keys });
    }
}

/// Returns the keys of the partition up to the end of the deleted chunk, or none if the deletion failed.
fn dropped_keys(cx: &Context, deletion: &WaitingDeletion, outcome: &StoreOutcome) -> Vec<u32> {
    let done = match outcome {
        StoreOutcome::Applied { done, .. } => done.iter().nth(deletion.step),
        StoreOutcome::Failed { .. } => return Vec::new(),
        StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } => unreachable!("a write returns no rows"),
    };
    let Some(StepOutcome::Cleared { resume }) = done else {
        unreachable!("a range deletion has the outcome `Cleared`")
    };

    let is_dropped = |key: &usize| {
        let info = &cx.keys[*key];
        info.partition == deletion.partition && resume.as_ref().is_none_or(|last| info.key.bytes() <= last)
    };
    (0..cx.keys.len()).filter(is_dropped).map(|key| key as u32).collect()
}
