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

use crate::types::time::Duration;

/// Maximum bytes of keys and values in a reply or a page, unless it has a single key.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// Bytes read from storage per key of the limit. Storage counts only bytes, so this is a guess at the size of a row.
const BYTES_PER_KEY: usize = 256;

/// Maximum scans in flight on a coordinator, and on a replica.
const IN_FLIGHT_MAX: usize = 1_024;

/// Maximum sum of their [`chunk_bytes`].
const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;

/// The retry delay that an overloaded node suggests to its clients.
const OVERLOAD_RETRY_AFTER: Duration = Duration::from_millis(50);

/// Returns the bytes that a replica reads for a page of `limit` keys.
fn chunk_bytes(limit: u32) -> usize {
    (limit as usize).saturating_mul(BYTES_PER_KEY).min(PAGE_BYTES_MAX)
}

/// Returns whether one more scan fits beside those with these limits.
fn has_capacity(limits: impl ExactSizeIterator<Item = u32>) -> bool {
    limits.len() < IN_FLIGHT_MAX && limits.map(chunk_bytes).sum::<usize>() < IN_FLIGHT_BYTES_MAX
}
