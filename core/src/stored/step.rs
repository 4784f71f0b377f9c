//! A purge and an index backfill in the write-ahead log, which has no record for either.

use crate::io::storage_op::{Backfill, Step};
use crate::types::codec;
use crate::types::id::PartitionRef;
use crate::types::row::RowKind;
use crate::types::version::Record;

/// The first byte of a backfill's start key, which sorts after every index row.
const BACKFILL: u8 = 0xff;

impl Step {
    /// Returns the step of version 1 that encodes this one in the log.
    pub(crate) fn sealed(&self) -> Self {
        match self {
            Self::Purge { row, expected } => {
                Self::Put { row: row.clone(), value: expected.clone().with_empty_values().encode() }
            }
            Self::Backfill(Backfill { seed, bytes_max, .. }) => {
                let after = Some(codec::encode(&(BACKFILL, seed)));
                Self::DeleteRange { range: self.range(), after, bytes_max: *bytes_max }
            }
            plain => plain.clone(),
        }
    }
}

/// Returns the step that a logged one encodes.
pub fn open_step(step: Step) -> Step {
    let opened = match &step {
        Step::Put { row, value } if row.range.kind == RowKind::Data => {
            Record::decode(value.clone()).map(|expected| Step::Purge { row: row.clone(), expected })
        }
        Step::DeleteRange { range, after: Some(after), bytes_max } if range.kind == RowKind::Index => {
            let (partition, bytes_max) = (PartitionRef::new(range.group, range.partition), *bytes_max);
            let payload = postcard::from_bytes::<(u8, _)>(after).ok().filter(|(tag, _)| *tag == BACKFILL);
            payload.map(|(_, seed)| Step::Backfill(Backfill { partition, seed, bytes_max }))
        }
        _ => None,
    };
    opened.unwrap_or(step)
}
