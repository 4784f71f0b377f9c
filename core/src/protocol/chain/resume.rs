//! The start of a joiner's transfer: which of its rows it keeps, and which it need not fetch.
//!
//! A joiner stores a cursor with each chunk. The keys up to the cursor then hold every update up to its checkpoint, so
//! after a crash or an aborted join it fetches only their later changes.
//!
//! Catch-up relies on tombstones. Rows that are behind the GC floor are therefore deleted and fetched again. So are
//! rows from before a forced recovery: they may hold updates that the chain has lost, under reused sequence numbers.

use super::link::{CopiedKeys, Joining, LinkState};
use super::{Chain, ReplicaInstance, StorePurpose};
use crate::io::message::ChainId;
use crate::io::storage_op::{Step, StoreOp, StoreOutcome};
use crate::state::context::Context;
use crate::types::codec;
use crate::types::coverage::sometimes;
use crate::types::id::{Epoch, Key, Owner, PartitionRef};
use crate::types::row::{Row, RowKind, RowRange, RowValue};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The value of a cursor row, as postcard.
#[derive(Debug, Serialize, Deserialize)]
struct Cursor {
    /// The epoch of the join. The cursor is valid only beside that join's checkpoint.
    joined: Epoch,
    last_key: Key,
    /// The progress of an earlier join that got further.
    earlier: Option<CopiedKeys>,
}

impl Chain {
    /// Lets a joiner start to fetch rows, once it has read its cursor and dropped the rows that it cannot keep.
    pub(super) fn prepare_transfer(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        self.submit(cx, partition, StoreOp::Read { row: cursor_row(partition) }, StorePurpose::Cursor);
    }

    pub(super) fn on_cursor_read(&mut self, cx: &mut Context<'_>, partition: PartitionRef, outcome: StoreOutcome) {
        // A join that was complete before a restart can be committed meanwhile.
        let Some(link) = self.links.get(&partition).filter(|link| link.stage != LinkState::Open) else { return };
        if Some(link.checkpoint.joined) < cx.shared.cluster.replicas(partition.group, partition.id).recovered_at() {
            self.joining(partition).above = 0;
            return self.drop_rows(cx, partition, None);
        }
        let cursor: Option<Cursor> = match outcome {
            StoreOutcome::Found { value: Some(RowValue::Bytes(bytes)) } => postcard::from_bytes(&bytes).ok(),
            // Without a cursor, the joiner fetches more than it needs.
            StoreOutcome::Found { value: None | Some(RowValue::Record(_)) } => None,
            // Starting over would delete rows that the cursor, once it is readable again, claims to be there.
            StoreOutcome::Failed { .. } => return self.mark_damaged(cx, partition),
            StoreOutcome::Scanned { .. } | StoreOutcome::Applied { .. } => {
                unreachable!("a read returns one row or fails")
            }
        };
        let floor = cx.shared.cluster.gc_floor(partition.group, partition.id).as_ticks();
        let copied = cursor
            .filter(|cursor| cursor.joined == link.checkpoint.joined && link.checkpoint.lacks.is_some())
            .map(|cursor| {
                cursor.earlier.unwrap_or(CopiedKeys { last_key: cursor.last_key, up_to: link.checkpoint.settled })
            })
            .filter(|copied| copied.up_to >= floor);
        let joining = self.joining(partition);
        let kept = copied.as_ref().map(|copied| copied.last_key.bytes().clone());
        joining.copied = copied;
        // With a base from this epoch, the rows have been dropped already.
        joining.is_cleared = joining.has_base || joining.above >= floor;
        if !joining.is_cleared {
            sometimes!(cx, "joining: a joiner is behind the GC floor");
            joining.above = 0;
            self.drop_rows(cx, partition, kept);
        }
    }

    fn drop_rows(&mut self, cx: &mut Context<'_>, partition: PartitionRef, after: Option<Bytes>) {
        let range = RowRange::data(partition.group, partition.id);
        let step = Step::DeleteRange { range, after, bytes_max: cx.shared.config.hint_window_bytes };
        self.submit(cx, partition, StoreOp::step(step), StorePurpose::DropRows);
    }

    pub(super) fn on_rows_dropped(&mut self, cx: &mut Context<'_>, partition: PartitionRef, outcome: StoreOutcome) {
        match outcome {
            StoreOutcome::Applied { done, .. } => match done.first.into_resume_key() {
                Some(after) => self.drop_rows(cx, partition, Some(after)),
                None => self.joining(partition).is_cleared = true,
            },
            StoreOutcome::Failed { .. } => self.mark_damaged(cx, partition),
            StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } => unreachable!("a write returns no rows"),
        }
    }

    fn joining(&mut self, partition: PartitionRef) -> &mut Joining {
        match self.links.get_mut(&partition).map(|link| &mut link.stage) {
            Some(LinkState::Joining(joining)) => joining,
            _ => unreachable!("a joiner that has not started its transfer cannot have finished"),
        }
    }

    pub(super) fn submit(&mut self, cx: &mut Context<'_>, partition: PartitionRef, op: StoreOp, purpose: StorePurpose) {
        let instance = ReplicaInstance { partition, instance: self.links[&partition].instance };
        self.in_flight.insert(cx.store(Owner::Chain, op), (instance, purpose));
    }
}

impl Joining {
    /// Returns the earlier progress, if it includes the keys of the next chunk.
    fn copied_ahead(&self) -> Option<&CopiedKeys> {
        self.copied.as_ref().filter(|copied| self.resume_after.as_ref() < Some(&copied.last_key))
    }

    /// Returns the sequence number after which the next chunk's writes are needed.
    pub(super) fn needed_above(&self) -> u64 {
        self.copied_ahead().map_or(self.above, |copied| copied.up_to)
    }

    /// Returns the key up to which a chunk is complete. Beyond the keys copied earlier, it lacks the older writes.
    pub(super) fn end_of_chunk(&self, resume: Option<Key>) -> Option<Key> {
        resume.into_iter().chain(self.copied_ahead().map(|copied| copied.last_key.clone())).min()
    }

    /// Returns the step that stores the cursor with a chunk that ends at `last_key`.
    pub(super) fn cursor_step(&self, chain: ChainId, last_key: Key) -> Step {
        let earlier = self.copied.clone().filter(|copied| copied.last_key > last_key);
        let value = codec::encode(&Cursor { joined: chain.epoch, last_key, earlier });
        Step::Put { row: cursor_row(PartitionRef::new(chain.group, chain.partition)), value }
    }
}

fn cursor_row(PartitionRef { group, id: partition }: PartitionRef) -> Row {
    RowRange { kind: RowKind::Progress, group, partition }.row(Bytes::from_static(b"fetched"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{PARTITION, assert_golden, key, stored};

    #[test]
    fn cursor_has_golden_bytes() {
        let earlier = Some(CopiedKeys { last_key: key(), up_to: 301 });
        let cursor = Cursor { joined: Epoch(300), last_key: key(), earlier };
        assert_golden("chain_join", [("cursor", stored(&cursor_row(PARTITION), &codec::encode(&cursor)))]);
    }
}
