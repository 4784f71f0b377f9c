//! Basic types shared by every layer: ids, time, configuration, versions and stored rows.

/// Chain updates: the requests of a partition, as ordered and evaluated by the chain head.
pub mod chain_update {
    pub use quorate_node::types::chain_update::{
        Attempt, ChainCheckpoint, Condition, Edit, Forgotten, STUB_BYTES_MAX, STUBS, forget, parse_integer,
    };
    pub use quorate_node::v2::row::{row_at, update_range};
    pub use quorate_node::v2::update::Update;
}

/// Validated configuration of the cluster and of each node.
pub mod config {
    pub use quorate_node::types::config::{BootstrapConfig, Config, ConfigError, Member};
}

/// Coverage points: rare branches report when they run, so that a sweep can list those that never did.
pub mod coverage {
    pub use quorate_node::types::coverage::Reached;
}

/// Request deduplication for chains: a write with a client-chosen id is applied at most once, however often and
/// wherever it is retried.
pub mod dedup {
    pub use quorate_node::types::dedup::{
        CLIENT_KEY_BYTES, CLIENTS_MAX, ClientChanges, Clients, RESULTS_MAX, Remembered, Results, Verdict,
    };
    pub use quorate_node::v2::row::row_of;
}

/// Identifier types. Each is a newtype, so that two `u64` values cannot be swapped by accident.
pub mod id {
    pub use quorate_node::types::id::{
        Boot, CallId, ClientId, ClusterId, EntryId, Epoch, GroupId, Incarnation, Key, KeyLength, LogPosition,
        NamedRequest, NodeId, OperationId, PartitionId, RequestId, Term,
    };
    pub use quorate_node::v2::storage::{Owner, StoreToken};
}

/// Keyspaces: sets of keys that share a prefix, a consistency mode and a replication factor.
pub mod keyspace {
    pub use quorate_node::types::keyspace::{
        Consistency, Keyspace, Levels, Mode, Need, NoSuchLevel, Regional, Repair, Rules, Versions,
    };
}

/// SWIM member states and the gossip updates that carry them. They are defined apart from `MembershipMessage` so that
/// they stay in a lower layer.
pub mod member_state {
    pub use quorate_node::types::member_state::{MemberState, Rank, Rumour};
}

/// A non-empty list that does not allocate in the common case of a single element.
pub mod non_empty {
    pub use quorate_node::types::non_empty::NonEmpty;
}

/// Operations on the value and TTL of one chain key, and their evaluation. A `super::transaction` is a list of them.
pub mod operation {
    pub use quorate_node::types::operation::{KeyState, Operation, OperationError, Ttl, TtlCondition};
}

/// The row model of a node's storage: every row is identified by a kind, a partition and a key.
pub mod row {
    pub use quorate_node::types::row::RowValue;
    pub use quorate_node::v2::row::{Label, Row, RowKind, RowRange};
}

/// A copy-on-write pointer.
pub mod shared {
    pub use quorate_node::types::shared::Shared;
}

/// Time types of the core. All times are whole microseconds and are passed in by the host; the core never reads a
/// clock.
pub mod time {
    pub use quorate_node::types::time::{Duration, Instant, Now, WallTime};
}

/// Single-key transactions: operations that the chain head evaluates as one atomic step, producing one update.
pub mod transaction {
    pub use quorate_node::types::transaction::{OperationResult, Transaction};
}

/// Versions: the identity and order of writes.
pub mod version {
    pub use quorate_node::types::version::{
        Actor, CausalContext, ClockAhead, Content, Dot, Expiry, Hlc, HybridClock, NotAContext, NotAVersion, Put,
        PutResult, Record, Sibling, Siblings, Summary, Values, Version, VersionedValue,
    };
}
