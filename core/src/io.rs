//! The interface between a node and its host: inputs, effects, timers, storage operations and peer messages.

/// Effects: every action that a node can request from its host.
pub mod effect {
    pub use crate::effects::Effects;
    pub use quorate_node::io::effect::{
        ClockNotice, ConfigLogNotice, ConfigurationNotice, FenceReason, IdentityNotice, MembershipNotice, PhaseKind,
        RepairNotice, Unavailable,
    };
    pub use quorate_node::v2::client::{ClientResponse, Outcome, RequestRefusal};
    pub use quorate_node::v2::host::Effect;
    pub use quorate_node::v2::notice::{ChainNotice, CoordinatorNotice, HintNotice, Notice};
}

/// Inputs: every event that the host can deliver to a node.
pub mod input {
    pub use quorate_node::io::input::Lifetime;
    pub use quorate_node::v2::client::{ClientRequest, Command};
    pub use quorate_node::v2::host::Input;
}

/// Messages between nodes, with one enum per protocol. This module is deliberately below the protocols in the import
/// order.
pub mod message {
    pub use quorate_node::io::message::{
        ChainId, Class, ForwardOutcome, Found, IdentityRefusal, JoinBase, ObservedValue, PartitionAtEpoch, Root, Round,
        Route, Sender, TimestampRule,
    };
    pub use quorate_node::v2::chain::{ChainAnswer, ChainKind, ChainMessage};
    pub use quorate_node::v2::message::{
        Body, ConfigLogKind, ConfigLogMessage, ConfigurationKind, ConfigurationMessage, ForwardKind, ForwardMessage,
        HintKind, HintMessage, IdentityKind, IdentityMessage, Kind, MembershipKind, MembershipMessage, Message,
        QueryDetail, RepairKind, RepairMessage, ReplicaKind, ReplicaRefusal, ReplicaReply, ReplicaReplyKind,
        ReplicaRequest,
    };
}

/// The host's interface to the quorum scan: cursors, queries and pages.
pub mod scan {
    pub use quorate_node::io::scan::{ScanCursor, ScanEntry, ScanError, ScanPage, ScanQuery, ScanValue};
}

/// Storage operations that a node issues, their outcomes, and the facts that it persists about itself.
pub mod storage_op {
    pub use quorate_node::io::storage_op::{
        HintBacklog, HintTarget, IdentityRecord, IdentityStage, KnownPeer, Leases, Lineage, LostRows, SCAN_BYTES_MAX,
        StepOutcome, StoreError, StoreOutcome, Vote, WrittenOff,
    };
    pub use quorate_node::v2::storage::{DurableState, Fact, Step, StoreOp};
}

/// A node's timers. The host only needs the earliest deadline.
pub mod timers {
    pub use crate::timer_set::{
        ChainTimer, CleanupTimer, ConfigLogTimer, ConfigurationTimer, CoordinatorTimer, ExpiryTimer, HintTimer,
        IdentityTimer, LossTimer, MembershipTimer, RebuildTimer, RepairTimer, Timer, Timers,
    };
}

/// The wire format of messages between nodes.
pub mod wire {
    pub use crate::codec::{Batch, Decoder, decode_whole, encode};
    pub use quorate_node::wire::{
        Encoded, FRAME_BYTES_MAX, Fault, Frame, FrameError, Heartbeat, Hello, HelloError, Limits, MESSAGE_BYTES_MAX,
        Names, Priority,
    };
}
