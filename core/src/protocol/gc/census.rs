//! The tombstone census: reads the stored number of tombstones of each local partition, one partition at a time.

use crate::io::storage_op::{StoreOp, StoreOutcome};
use crate::state::context::Context;
use crate::storage::store::{decode_tombstone_count, tombstone_count_row};
use crate::types::id::{Owner, PartitionRef, StoreToken};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Census {
    /// The partitions that have tombstones.
    counts: BTreeMap<PartitionRef, u64>,
    unread: Vec<PartitionRef>,
    in_flight: Option<(StoreToken, PartitionRef)>,
}

impl Census {
    /// Starts a count, unless one is in progress.
    pub(super) fn begin(&mut self, cx: &mut Context<'_>) {
        if self.in_flight.is_some() {
            return;
        }
        self.unread = cx.shared.local_partitions.iter().collect();
        self.counts.retain(|partition, _| self.unread.binary_search(partition).is_ok());
        self.read_next(cx);
    }

    fn read_next(&mut self, cx: &mut Context<'_>) {
        let read = |partition| (cx.store(Owner::Gc, StoreOp::Read { row: tombstone_count_row(partition) }), partition);
        self.in_flight = self.unread.pop().map(read);
    }

    pub(super) fn awaits(&self, token: StoreToken) -> bool {
        self.in_flight.is_some_and(|(issued, _)| issued == token)
    }

    /// Returns whether the count is complete.
    pub(super) fn on_stored(&mut self, cx: &mut Context<'_>, outcome: StoreOutcome) -> bool {
        let (_, partition) = self.in_flight.expect("the caller has checked the token");
        match outcome {
            StoreOutcome::Found { value } => match value.as_ref().map_or(0, decode_tombstone_count) {
                0 => drop(self.counts.remove(&partition)),
                count => drop(self.counts.insert(partition, count)),
            },
            // The earlier count stays.
            StoreOutcome::Failed { .. } => {}
            StoreOutcome::Scanned { .. } | StoreOutcome::Applied { .. } => {
                unreachable!("a read returns one row or fails")
            }
        }
        self.read_next(cx);
        self.in_flight.is_none()
    }

    /// Returns the partitions that have tombstones.
    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionRef> + '_ {
        self.counts.keys().copied()
    }

    pub(super) fn total(&self) -> u64 {
        self.counts.values().sum()
    }
}
