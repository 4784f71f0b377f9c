//! Metric labels: enums for the label values, and the label sets of each series.

use prometheus_client::encoding::EncodeLabelSet;

macro_rules! labelled {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $text:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($(#[$variant_doc])* $variant),+ }
        impl $name {
            /// All variants, in declaration order.
            pub const ALL: &[Self] = &[$(Self::$variant),+];
            /// Returns the label value.
            pub fn label(self) -> &'static str {
                match self { $(Self::$variant => $text),+ }
            }
        }
    };
}

/// The protocol of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Api {
    Resp,
    Http,
    Grpc,
}

impl Api {
    pub(super) const COUNT: usize = 3;

    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Resp => "resp",
            Self::Http => "http",
            Self::Grpc => "grpc",
        }
    }
}

labelled! {
    /// The operation of a client request.
    Op {
        /// A read.
        Get = "get",
        /// A write.
        Put = "put",
        /// A delete.
        Del = "del",
    }
}
labelled! {
    /// The consistency level of a client request.
    Level {
        /// The keyspace's default.
        Keyspace = "keyspace",
        /// One replica.
        One = "one",
        /// Two replicas.
        Two = "two",
        /// A majority of the replicas.
        Quorum = "quorum",
        /// All replicas.
        All = "all",
        /// An explicit number of replicas.
        Homes = "homes",
        /// One replica in this node's region.
        LocalOne = "local_one",
        /// A majority of the replicas in this node's region.
        LocalQuorum = "local_quorum",
        /// A majority of the replicas in each region.
        EachQuorum = "each_quorum",
        /// The client required linearizability.
        Linearizable = "linearizable",
    }
}
labelled! {
    /// The outcome of a client request.
    RequestResult {
        /// Succeeded.
        Ok = "ok",
        /// The key was not found.
        Miss = "miss",
        /// Rejected or currently impossible; it had no effect.
        Error = "error",
        /// Timed out; it had no effect.
        Timeout = "timeout",
        /// It may or may not have taken effect.
        Indeterminate = "indeterminate",
        /// Rejected because the node was overloaded.
        Shed = "shed",
    }
}
labelled! {
    /// The kind of request that a coordinator sends to a replica.
    ReplicaOp {
        /// A read of the replica's record.
        Query = "query",
        /// A write.
        Store = "store",
    }
}
labelled! {
    /// The outcome of a request to a replica.
    ReplicaResult {
        /// The replica executed it.
        Ok = "ok",
        /// The replica refused it.
        Refused = "refused",
        /// No reply arrived before the coordinator moved on.
        Late = "late",
    }
}
labelled! {
    /// A node's state within its cluster.
    NodeState {
        /// Not yet accepted by all peers.
        Starting = "starting",
        /// Serves requests and counts toward quorums.
        Ready = "ready",
        /// Fenced or awaiting admission: serves no requests.
        Blank = "blank",
        /// Shutting down: accepts no new work.
        Draining = "draining",
    }
}
labelled! {
    /// The cause of a stall.
    StallCause {
        /// A WAL sync was slow.
        Disk = "disk",
        /// The node's thread did not run.
        Thread = "thread",
    }
}
labelled! {
    /// The direction of a message.
    Direction {
        /// Received by this node.
        In = "in",
        /// Sent by this node.
        Out = "out",
    }
}
labelled! {
    /// A member's new state, according to gossip or a configuration change.
    PeerChange {
        /// Reachable again.
        Up = "up",
        /// Not responding; it can still refute the suspicion.
        Suspect = "suspect",
        /// Declared down, because it did not refute the suspicion.
        Down = "down",
        /// No longer a member.
        Left = "left",
    }
}
labelled! {
    /// The reason why per-key hints were dropped.
    DropReason {
        /// The target replica has been unreachable for too long.
        Age = "age",
        /// The hint quota is exhausted.
        Bytes = "bytes",
    }
}
labelled! {
    /// The result of an anti-entropy comparison between two replicas.
    MerkleResult {
        /// All partitions that they share are equal.
        Equal = "equal",
        /// The keys of a partition differ.
        Diff = "diff",
    }
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct RequestLabels {
    pub(super) api: &'static str,
    pub(super) op: &'static str,
    pub(super) level: &'static str,
    pub(super) result: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct DurationLabels {
    pub(super) api: &'static str,
    pub(super) op: &'static str,
    pub(super) keyspace: String,
    pub(super) mode: &'static str,
    pub(super) level: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct ApiLabel {
    pub(super) api: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct CauseLabel {
    pub(super) cause: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct CommandLabel {
    pub(super) command: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct OpLabel {
    pub(super) op: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct StateLabel {
    pub(super) state: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct PeerLabel {
    pub(super) peer: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct ReplicaLabels {
    pub(super) peer: String,
    pub(super) op: &'static str,
    pub(super) result: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct HealthLabel {
    pub(super) health: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct KindLabel {
    pub(super) kind: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct PeerStateLabels {
    pub(super) peer: String,
    pub(super) state: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct ReasonLabel {
    pub(super) reason: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct ResultLabel {
    pub(super) result: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct ToLabel {
    pub(super) to: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct DirectionLabel {
    pub(super) dir: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct GossipLabels {
    pub(super) kind: &'static str,
    pub(super) dir: &'static str,
}
