//! The messages of cluster version 2, in the types of their stored form.
#![allow(unused_imports, dead_code, unreachable_pub)]
pub mod cluster {
    pub use quorate_core::cluster::{
        AdmittedIncarnation, Amendment, AmendmentError, ChainMembers, ChangeError, ClusterRows, ClusterState,
        ClusterVersion, KeyLocation, MemberRow, MemberStage, Preview, ReplicaSlot, Replicas, Reservation, Stage, Voter,
        Voters,
    };
    pub use quorate_core::v2::cluster::{Change, ClusterRow, Entry, PartitionChange, PartitionConfig, Step};
    pub mod placement {
        pub use quorate_core::cluster::placement::{Placement, SLOTS, partition_of_slot, slot};
    }
    pub mod quorum {
        pub use quorate_core::cluster::quorum::{Requirement, Tally, Target, Verdict};
    }
}
pub mod io {
    pub mod message {
        pub use quorate_core::io::message::{
            ChainId, Class, ForwardOutcome, Found, IdentityRefusal, JoinBase, ObservedValue, PartitionAtEpoch, Root,
            Round, Route, Sender, TimestampRule,
        };
        pub use quorate_core::v2::chain::{ChainAnswer, ChainKind, ChainMessage};
        pub use quorate_core::v2::message::{
            Body, ConfigLogKind, ConfigLogMessage, ConfigurationKind, ConfigurationMessage, ForwardKind,
            ForwardMessage, HintKind, HintMessage, IdentityKind, IdentityMessage, Kind, MembershipKind,
            MembershipMessage, Message, QueryDetail, RepairKind, RepairMessage, ReplicaKind, ReplicaRefusal,
            ReplicaReply, ReplicaReplyKind, ReplicaRequest,
        };
    }
    pub mod wire {
        pub use super::super::codec::{Batch, Decoder, decode_whole, encode};
        pub use quorate_core::wire::{
            Encoded, FRAME_BYTES_MAX, Fault, Frame, FrameError, Heartbeat, Hello, HelloError, Limits,
            MESSAGE_BYTES_MAX, Names, Priority,
        };
    }
}
pub mod types {
    pub mod chain_update {
        pub use quorate_core::types::chain_update::{
            Attempt, ChainCheckpoint, Condition, Edit, Forgotten, STUB_BYTES_MAX, STUBS, forget, parse_integer,
        };
        pub use quorate_core::v2::row::{row_at, update_range};
        pub use quorate_core::v2::update::Update;
    }
    pub mod config {
        pub use quorate_core::types::config::{BootstrapConfig, Config, ConfigError, Member};
    }
    pub mod coverage {
        pub use quorate_core::types::coverage::Reached;
    }
    pub mod dedup {
        pub use quorate_core::types::dedup::{
            CLIENT_KEY_BYTES, CLIENTS_MAX, ClientChanges, Clients, RESULTS_MAX, Remembered, Results, Verdict,
        };
        pub use quorate_core::v2::row::row_of;
    }
    pub mod id {
        pub use quorate_core::types::id::{
            Boot, CallId, ClientId, ClusterId, EntryId, Epoch, GroupId, Incarnation, Key, KeyLength, LogPosition,
            NamedRequest, NodeId, OperationId, PartitionId, RequestId, Term,
        };
        pub use quorate_core::v2::storage::{Owner, StoreToken};
    }
    pub mod keyspace {
        pub use quorate_core::types::keyspace::{
            Consistency, Keyspace, Levels, Mode, Need, NoSuchLevel, Regional, Repair, Rules, Versions,
        };
    }
    pub mod member_state {
        pub use quorate_core::types::member_state::{MemberState, Rank, Rumour};
    }
    pub mod non_empty {
        pub use quorate_core::types::non_empty::NonEmpty;
    }
    pub mod operation {
        pub use quorate_core::types::operation::{KeyState, Operation, OperationError, Ttl, TtlCondition};
    }
    pub mod row {
        pub use quorate_core::types::row::RowValue;
        pub use quorate_core::v2::row::{Label, Row, RowKind, RowRange};
    }
    pub mod shared {
        pub use quorate_core::types::shared::Shared;
    }
    pub mod time {
        pub use quorate_core::types::time::{Duration, Instant, Now, WallTime};
    }
    pub mod transaction {
        pub use quorate_core::types::transaction::{OperationResult, Transaction};
    }
    pub mod version {
        pub use quorate_core::types::version::{
            Actor, CausalContext, ClockAhead, Content, Dot, Expiry, Hlc, HybridClock, NotAContext, NotAVersion, Put,
            PutResult, Record, Sibling, Siblings, Summary, Values, Version, VersionedValue,
        };
    }
}
mod codec {
    use bytes::{Bytes, BytesMut};
    use quorate_core::types::id::ClusterId;
    use quorate_core::v2::message::Message;
    use quorate_core::wire::{self, Encoded, FrameError, Heartbeat, Limits};
    pub fn encode(cluster: ClusterId, stream: u32, message: &Message) -> Encoded {
        wire::encode(cluster, stream, &message.clone().into())
    }
    pub fn decode_whole(cluster: ClusterId, bytes: Bytes) -> Result<Message, FrameError> {
        wire::decode_whole(cluster, bytes).map(Message::from)
    }
    #[derive(Clone, Debug)]
    pub struct Decoder(wire::Decoder);

    impl Decoder {
        pub fn new(cluster: ClusterId, limits: Limits) -> Self {
            Self(wire::Decoder::new(cluster, limits))
        }
        pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<Message>, FrameError> {
            Ok(self.0.next(input)?.map(Message::from))
        }
        pub fn take_heartbeat(&mut self) -> Option<Heartbeat> {
            self.0.take_heartbeat()
        }
        pub fn held_bytes(&self) -> usize {
            self.0.held_bytes()
        }
    }
    #[derive(Debug, Default)]
    pub struct Batch(wire::Batch);

    impl Batch {
        pub const MESSAGE_BYTES_MAX: usize = wire::Batch::MESSAGE_BYTES_MAX;
        #[must_use]
        pub fn push(&mut self, message: &Message) -> bool {
            self.0.push(&message.clone().into())
        }
        pub fn len(&self) -> usize {
            self.0.len()
        }
        pub fn is_empty(&self) -> bool {
            self.0.is_empty()
        }
        pub fn is_full(&self) -> bool {
            self.0.is_full()
        }
        pub fn finish(&mut self, cluster: ClusterId, out: &mut BytesMut) {
            self.0.finish(cluster, out)
        }
    }
}
