//! Read errors on a chain member: each read is repeated, by the member or by the node that asked for it.
//!
//! A damaged value affects only its key, until `protocol/value_repair.rs` has replaced it. So does a row whose metadata is
//! corrupt too, unless no range repair can be expected. The member then leaves the chain.
//!
//! A transient error, as from a lack of file descriptors, says nothing about the rows. A member that took its copy for damaged
//! would wait to be excluded, which the last member of a chain cannot be. A member whose own retries keep failing is
//! excluded like one whose writes fail.

use super::link::LinkState;
use super::read::stored_state;
use super::{Chain, StorePurpose};
use crate::io::message::ChainAnswer;
use crate::io::storage_op::{StoreOp, StoreOutcome};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{Key, PartitionRef};
use crate::types::row::Row;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

impl Chain {
    /// Finds out whether more than the value of a corrupt row is damaged.
    pub(super) fn check_damage(&mut self, cx: &mut Context<'_>, partition: PartitionRef, key: Key) {
        cx.shared.on_key_requested(partition, &key);
        let row = Row::data(partition.group, partition.id, key);
        self.submit(cx, partition, StoreOp::ReadMetadata { row }, StorePurpose::CheckDamage);
    }

    pub(super) fn on_damage_checked(&mut self, cx: &mut Context<'_>, partition: PartitionRef, outcome: StoreOutcome) {
        if stored_state(cx, partition, outcome).is_err() {
            self.on_corrupt_rows(cx, partition);
        }
    }

    /// Handles a read or scan that may succeed later.
    pub(super) fn on_transient_error(&mut self, cx: &mut Context<'_>, partition: PartitionRef, purpose: StorePurpose) {
        sometimes!(cx, "chain: a read fails with a transient error");
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        match purpose {
            // A join that was complete before a restart has been committed, and needs no cursor.
            StorePurpose::Cursor if link.stage == LinkState::Open => {}
            StorePurpose::Open | StorePurpose::Cursor => self.reopen_later(cx, partition),
            StorePurpose::ReadForWrite(_) | StorePurpose::MetadataForWrite(_) => {
                link.failing_since = link.failing_since.or(Some(cx.instant()))
            }
            StorePurpose::Read(reader) => Self::answer(cx, reader.from, reader.request, ChainAnswer::Elsewhere),
            // The joiner asks again.
            StorePurpose::Fetch(_) | StorePurpose::FetchStubs(..) | StorePurpose::FetchRow(..) => {}
            // The next read of the key fails too, and repeats the check.
            StorePurpose::CheckDamage => {}
            StorePurpose::Clear { .. }
            | StorePurpose::Update { .. }
            | StorePurpose::Checkpoint
            | StorePurpose::Rows { .. }
            | StorePurpose::PagePart(_)
            | StorePurpose::DropRows
            | StorePurpose::DeleteEarly
            | StorePurpose::Discard => unreachable!("the caller has checked that the operation is a read"),
        }
    }

    /// Discards a link that serves nothing yet. The next check loads it again.
    pub(super) fn reopen_later(&mut self, cx: &Context<'_>, partition: PartitionRef) {
        let failing_since = self.links[&partition].failing_since.unwrap_or(cx.instant());
        self.reload(partition, cx.instant());
        self.links.get_mut(&partition).expect("the link was just replaced").failing_since = Some(failing_since);
    }

    /// Reads again the keys whose queued writes wait for a read that has failed.
    pub(super) fn repeat_key_reads(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = &self.links[&partition];
        if link.awaiting_read.is_empty() {
            return;
        }
        let own = self.in_flight.values().filter(|(issuer, _)| issuer.instance == link.instance);
        let being_read: BTreeSet<&Key> = own
            .filter_map(|(_, purpose)| match purpose {
                StorePurpose::ReadForWrite(key) | StorePurpose::MetadataForWrite(key) => Some(key),
                _ => None,
            })
            .collect();
        let failed: Vec<Key> = link.awaiting_read.keys().filter(|key| !being_read.contains(key)).cloned().collect();
        failed.into_iter().for_each(|key| self.sequence_queued(cx, partition, key, None));
    }
}
