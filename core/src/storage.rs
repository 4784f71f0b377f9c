//! The write-ahead log and the store built on it. Hosts use them; protocols only issue storage operations.

/// Node storage: a write-ahead log (WAL) in front of a sorted tree. Used by hosts, not by the protocols.
pub mod store {
    pub use crate::logged_store::{Opened, Store, execute, facts};
    pub use crate::tree::{MapTree, Tree, TreeBatch};
    pub use quorate_node::storage::store::{IndexStatus, OpenError, Piece, Stopped, check_index};
}

/// Write-ahead log (WAL) with group commit.
pub mod wal {
    pub use quorate_node::storage::wal::{
        Batch, BatchId, Committed, Disk, DiskError, FORMAT, Log, Lost, OpenError, Options, OptionsError, Prepare,
        Prepared, Record, Recovered, SegmentId, TornTail, foreign_format, read_format_1,
    };
}
