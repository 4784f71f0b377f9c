//! What a replica's latest deletions have replaced, for the votes of a removal (`coordinator/removal.rs`).
//!
//! Only the first copy of a deletion finds the replaced record. A resend, or the copy that follows a change of the epoch
//! or a read repair, gets the same report from here. The memory is bounded and lost in a crash, which only costs a vote.

use crate::io::message::Replaced;
use crate::types::version::Summary;
use alloc::collections::VecDeque;
use serde::{Deserialize, Serialize};

/// More than the deletions that wait for a replica's disk under load, at about 100 bytes each.
const ENTRIES_MAX: usize = 16_384;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct DeletionMemory {
    /// Each deletion's summary, which is unique, with its report. The newest is last.
    entries: VecDeque<(Summary, Replaced)>,
}

impl DeletionMemory {
    /// Returns the report for a deletion that has just been merged into the record `met`.
    pub(super) fn report(&mut self, deletion: &Summary, met: Replaced) -> Option<Replaced> {
        if met.summary.covers(deletion) {
            return self.entries.iter().rfind(|(earlier, _)| earlier == deletion).map(|(_, first)| first.clone());
        }

        if self.entries.len() == ENTRIES_MAX {
            self.entries.pop_front();
        }
        self.entries.push_back((deletion.clone(), met.clone()));
        Some(met)
    }
}
