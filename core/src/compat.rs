//! The module paths and names of release 0.1.0.
#![allow(missing_docs)]

pub use crate::{IdentityStatus as Standing, hint_target as who_missed};

pub mod config {
    pub use crate::types::config::BootstrapConfig as Founding;
    pub use crate::types::config::{BootstrapConfig, Config, ConfigError, Member};
}

pub mod durable {
    pub use crate::io::storage_op::{
        DurableState, Fact, HintBacklog, HintTarget, IdentityRecord, IdentityStage, KnownPeer, Leases, Lineage,
        LostRows, SCAN_BYTES_MAX, Step, StepOutcome, StoreError, StoreOp, StoreOutcome, Vote, WrittenOff,
    };
    pub use crate::io::storage_op::{HintBacklog as Kept, HintTarget as Lacking, StepOutcome as Done};
}

pub mod effect {
    pub use crate::io::effect::FenceReason as BlankReason;
    pub use crate::io::effect::{
        ChainNotice, ClientResponse, ClockNotice, ConfigLogNotice, ConfigurationNotice, CoordinatorNotice, Effect,
        Effects, FenceReason, HintNotice, IdentityNotice, MembershipNotice, Notice, Outcome, PhaseKind, RepairNotice,
        RequestRefusal, Unavailable,
    };
}

pub mod id {
    pub use crate::types::id::NamedRequest as Named;
    pub use crate::types::id::{
        Boot, CallId, ClientId, ClusterId, EntryId, Epoch, GroupId, Incarnation, Key, KeyLength, LogPosition,
        NamedRequest, NodeId, OperationId, Owner, PartitionId, RequestId, StoreToken, Term,
    };
}

pub mod input {
    pub use crate::io::input::{ClientRequest, Command, Input, Lifetime};
}

pub mod keyspace {
    pub use crate::types::keyspace::{
        Consistency, Keyspace, Levels, Mode, Need, NoSuchLevel, Regional, Repair, Rules, Versions,
    };
}

pub mod marks {
    pub use crate::coverage_points::RELEASED_COVERAGE_POINTS as MARKS;
    pub use crate::coverage_points::{COVERAGE_POINTS, RELEASED_COVERAGE_POINTS};
}

pub mod message {
    pub use crate::io::message::{
        Body, ChainAnswer, ChainId, ChainKind, ChainMessage, Class, ConfigLogKind, ConfigLogMessage, ConfigurationKind,
        ConfigurationMessage, ForwardKind, ForwardMessage, ForwardOutcome, Found, HintKind, HintMessage, IdentityKind,
        IdentityMessage, IdentityRefusal, JoinBase, Kind, MembershipKind, MembershipMessage, Message, ObservedValue,
        PartitionAtEpoch, QueryDetail, RepairKind, RepairMessage, ReplicaKind, ReplicaRefusal, ReplicaReply,
        ReplicaReplyKind, ReplicaRequest, Root, Round, Route, Sender, TimestampRule,
    };
    pub use crate::io::message::{
        ForwardOutcome as ForwardedEnd, JoinBase as Base, ObservedValue as There, PartitionAtEpoch as Compared,
        QueryDetail as Wanted, TimestampRule as StampRule,
    };
}

pub mod named {
    pub use crate::types::dedup::CLIENT_KEY_BYTES as NAME_BYTES;
    pub use crate::types::dedup::{
        CLIENT_KEY_BYTES, CLIENTS_MAX, ClientChanges, Clients, RESULTS_MAX, Remembered, Results, Verdict, row_of,
    };
}

pub mod placement {
    pub use crate::cluster::placement::{Placement, SLOTS, partition_of_slot, slot};
}

pub mod presence {
    pub use crate::types::member_state::MemberState as Presence;
    pub use crate::types::member_state::{MemberState, Rank, Rumour};
}

pub mod quorum {
    pub use crate::cluster::quorum::{Requirement, Tally, Target, Verdict};
}

pub mod reach {
    pub use crate::types::coverage::Reached;
}

pub mod row {
    pub use crate::types::row::{Label, Row, RowKind, RowRange, RowValue};
}

pub mod several {
    pub use crate::types::non_empty::NonEmpty as Several;
    pub use crate::types::non_empty::NonEmpty;
}

pub mod shared {
    pub use crate::types::shared::Shared;
}

pub mod store {
    pub use crate::storage::store::execute as carry_out;
    pub use crate::storage::store::{
        IndexStatus, MapTree, OpenError, Opened, Piece, Stopped, Store, Tree, TreeBatch, check_index, execute, facts,
    };
}

pub mod time {
    pub use crate::types::time::{Duration, Instant, Now, WallTime};
}

pub mod timers {
    pub use crate::io::timers::{
        ChainTimer, CleanupTimer, ConfigLogTimer, ConfigurationTimer, CoordinatorTimer, ExpiryTimer, HintTimer,
        IdentityTimer, LossTimer, MembershipTimer, RebuildTimer, RepairTimer, Timer, Timers,
    };
    pub use crate::io::timers::{CleanupTimer as VacateTimer, RebuildTimer as RefillTimer};
}

pub mod update {
    pub use crate::types::chain_update::{
        Attempt, ChainCheckpoint, Condition, Edit, Forgotten, STUB_BYTES_MAX, STUBS, Update, forget, parse_integer,
        row_at, update_range,
    };
    pub use crate::types::chain_update::{
        ChainCheckpoint as Page, parse_integer as number_of, update_range as updates,
    };
}

pub mod version {
    pub use crate::types::version::{
        Actor, CausalContext, ClockAhead, Content, Dot, Expiry, Hlc, HybridClock, NotAContext, NotAVersion, Put,
        PutResult, Record, Sibling, Siblings, Summary, Values, Version, VersionedValue,
    };
    pub use crate::types::version::{PutResult as Minted, VersionedValue as Stamped};
}

pub mod wal {
    pub use crate::storage::wal::TornTail as Cut;
    pub use crate::storage::wal::{
        Batch, BatchId, Committed, Disk, DiskError, FORMAT, Log, Lost, OpenError, Options, OptionsError, Prepare,
        Prepared, Record, Recovered, SegmentId, TornTail, foreign_format, read_format_1,
    };
}

pub mod wire {
    pub use crate::io::wire::{
        Batch, Decoder, Encoded, FRAME_BYTES_MAX, Fault, Frame, FrameError, Heartbeat, Hello, HelloError, Limits,
        MESSAGE_BYTES_MAX, Names, Priority, decode_whole, encode,
    };
}
