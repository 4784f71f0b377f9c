//! A parsed command that lists keys. Its handler leaves it in the `Exchange`, and the session runs it as a `Listing`.

use crate::service::range::RangeOptions;
use bytes::Bytes;
use quorate_core::io::scan::ScanCursor;
use quorate_core::types::id::PartitionId;
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::time::Duration;

#[derive(Debug)]
pub(super) enum ListingCommand {
    Scan {
        cursor: u64,
        options: PageOptions,
        local: Option<LocalScope>,
    },
    QuorumScan {
        cursor: ScanCursor,
        options: PageOptions,
        partition: Option<PartitionId>,
    },
    Range {
        options: RangeOptions,
        timeout: Option<Duration>,
    },
    Keys {
        pattern: Bytes,
    },
    /// `DBSIZE`, or `CLUSTER COUNTKEYSINSLOT`.
    Count {
        slot: Option<u16>,
    },
    Flush,
}

/// The options of one `SCAN` or `Q.SCAN` call.
#[derive(Debug)]
pub(super) struct PageOptions {
    pub(super) pattern: Bytes,
    pub(super) count: usize,
    pub(super) has_values: bool,
    /// Whether the call fails, instead of omitting keys, if the user may not read all keys.
    pub(super) must_be_complete: bool,
    pub(super) consistency: Consistency,
    pub(super) timeout: Option<Duration>,
}

/// The local replicas that a listing reads in place of a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LocalScope {
    All,
    /// Those of which this node is the first reachable replica.
    Own,
}
