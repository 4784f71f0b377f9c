//! A joiner's write of one fetched page, in as many WAL records as it needs.
//!
//! The source chooses the size of a page, and the first one also has the whole client table. The records are written one
//! after the other, and a crash may end the write between any two. The order of the steps makes that safe: client rows,
//! which a joiner without a base deletes; the base checkpoint; the data rows; and last the cursor that covers them.

use super::checkpoint::step_bytes;
use super::{Chain, StorePurpose};
use crate::io::storage_op::{Step, StoreError, StoreOp};
use crate::state::context::Context;
use crate::types::id::{Key, PartitionRef};
use crate::types::non_empty::NonEmpty;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PageWrite {
    /// The steps that have not been issued.
    pub(super) steps: Vec<Step>,
    pub(super) resume: Option<Key>,
    pub(super) has_checkpoint: bool,
}

impl Chain {
    pub(super) fn write_page(&mut self, cx: &mut Context<'_>, partition: PartitionRef, mut page: PageWrite) {
        if page.has_checkpoint && fitting_steps(cx, &page.steps) < page.steps.len() {
            // The checkpoint comes before its client rows, which matters only if they are not written atomically.
            let base = page.steps.iter().take_while(|step| step.range() == page.steps[0].range()).count();
            page.steps[..base].rotate_left(1);
        }

        let Some(op) = page.take_record(cx) else { return self.on_rows_stored(cx, partition, page.resume, None) };
        let purpose = match page.steps.is_empty() {
            true => StorePurpose::Rows { resume: page.resume, has_checkpoint: page.has_checkpoint },
            false => StorePurpose::PagePart(page),
        };
        self.submit(cx, partition, op, purpose);
    }

    pub(super) fn on_page_part_stored(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        mut page: PageWrite,
        failed: Option<StoreError>,
    ) {
        if failed.is_some() && page.has_checkpoint {
            // Part of the base may be on disk, and the source's next one can differ.
            return self.mark_damaged(cx, partition);
        }
        if failed.is_none()
            && let Some(op) = page.take_record(cx)
        {
            return self.submit(cx, partition, op, StorePurpose::PagePart(page));
        }

        if page.has_checkpoint {
            self.on_base_written(cx, partition, failed);
        }
        self.on_rows_stored(cx, partition, page.resume, failed);
    }
}

impl PageWrite {
    fn take_record(&mut self, cx: &Context<'_>) -> Option<StoreOp> {
        let count = fitting_steps(cx, &self.steps);
        NonEmpty::of(self.steps.drain(..count).collect()).map(|steps| StoreOp::Apply { steps })
    }
}

/// Returns how many of the first steps fit in one WAL record. A single step always does.
fn fitting_steps(cx: &Context<'_>, steps: &[Step]) -> usize {
    let mut bytes = 0;
    let first_excess = steps.iter().position(|step| {
        bytes += step_bytes(step);
        bytes > cx.shared.config.record_bytes_max as usize
    });
    first_excess.map_or(steps.len(), |count| count.max(1))
}
