//! Stragglers: the sources of a move that stay replicas, and do not finish their transfer although they are reachable.
//!
//! One unreadable row is enough for that. A target that has read the replica which it replaces holds all that the replica
//! has acknowledged, so every write keeps its number of copies. The other sources only bring it further up to date, which
//! anti-entropy does too. The target therefore waits for them only for a while.

use crate::types::id::PartitionRef;
use crate::types::time::Instant;
use alloc::collections::BTreeMap;

/// The wait in request timeouts: 20 s with the server's defaults.
pub(crate) const STRAGGLER_TIMEOUTS: u64 = 10;

/// The end of the wait, for each move to this node whose replaced replica has sent all its data.
pub(crate) type StragglerDeadlines = BTreeMap<PartitionRef, Instant>;
