//! Quorum scan: lists the keys of the cluster, one page of one partition per request.
//!
//! The coordinator reads the rows after the cursor from the partition's read quorum, all under one partition epoch, and
//! merges them. Any read quorum includes a replica of every acknowledged write and delete, so the merged page has the
//! same keys that quorum reads would find. A chain partition is read from one serving member, which has every
//! acknowledged write. A scan repairs nothing.
//!
//! | file | contents |
//! |---|---|
//! | plan | the order of partitions, and the quorum that a page needs |
//! | coordinator | client requests: admission, resends, timeouts |
//! | replica | reads of the local rows |
//! | merge | combining the replicas' rows into a page |
//!
//! State: the requests in flight, which are bounded in number and bytes and lost in a crash. The cursor is the only
//! state between pages. [`crate::io::scan`] has the host's interface and the guarantees.

mod coordinator;
mod merge;
mod plan;
mod replica;

pub(crate) use coordinator::ScanCoordinator;
pub(crate) use replica::ScanReplica;

use crate::types::limits::{Limit, Limits};
use crate::types::time::Duration;

/// Bytes read from storage per key of the limit. Storage counts only bytes, so this is a guess at the size of a row.
const BYTES_PER_KEY: usize = 256;

/// The retry delay that an overloaded node suggests to its clients.
const OVERLOAD_RETRY_AFTER: Duration = Duration::from_millis(50);

/// Returns the bytes that a replica reads for a page of `limit` keys.
fn chunk_bytes(limits: &Limits, limit: u32) -> usize {
    (limit as usize).saturating_mul(BYTES_PER_KEY).min(limits.get(Limit::ScanPageBytes))
}

/// Returns whether one more scan fits beside those with pages of these numbers of keys.
fn has_capacity(limits: &Limits, pages: impl ExactSizeIterator<Item = u32>) -> bool {
    !limits.is_reached(Limit::Scans, pages.len())
        && !limits.is_reached(Limit::ScanBytes, pages.map(|keys| chunk_bytes(limits, keys)).sum())
}
