//! The words of labels: enums where the code counts by them, and the sets that series carry.

use prometheus_client::encoding::EncodeLabelSet;

macro_rules! labelled {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $text:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($(#[$variant_doc])* $variant),+ }
        impl $name {
            /// Every one, in the order of the table.
            pub const ALL: &[Self] = &[$(Self::$variant),+];
            /// The word of the label.
            pub fn label(self) -> &'static str {
                match self { $(Self::$variant => $text),+ }
            }
        }
    };
}

labelled! {
    /// What a request did.
    Op {
        /// Read a key.
        Get = "get",
        /// Wrote a key.
        Put = "put",
        /// Deleted a key.
        Del = "del",
    }
}
labelled! {
    /// At which level a request was asked for.
    Level {
        /// What the keyspace says.
        Keyspace = "keyspace",
        /// One home.
        One = "one",
        /// Two homes.
        Two = "two",
        /// A majority.
        Quorum = "quorum",
        /// Every home.
        All = "all",
        /// A number of homes.
        Homes = "homes",
        /// One home in the node's region.
        LocalOne = "local_one",
        /// A majority in the node's region.
        LocalQuorum = "local_quorum",
        /// A majority in each region.
        EachQuorum = "each_quorum",
        /// Asserted to be linearizable.
        Linearizable = "linearizable",
    }
}
labelled! {
    /// How a request ended.
    RequestResult {
        /// As asked.
        Ok = "ok",
        /// There was nothing.
        Miss = "miss",
        /// Refused, or impossible now; nothing happened.
        Error = "error",
        /// The time ran out, and nothing happened.
        Timeout = "timeout",
        /// It may have happened.
        Indeterminate = "indeterminate",
        /// Too much was going on.
        Shed = "shed",
    }
}
labelled! {
    /// What a home was asked for a client of another node.
    HomeOp {
        /// What it holds.
        Query = "query",
        /// To store something.
        Store = "store",
    }
}
labelled! {
    /// How that ended.
    HomeResult {
        /// It did so.
        Ok = "ok",
        /// It said no.
        Refused = "refused",
        /// Its answer did not come before the coordinator went on.
        Late = "late",
    }
}
labelled! {
    /// What a node is to its cluster.
    NodeState {
        /// It has not been accepted by all peers yet.
        Starting = "starting",
        /// It counts.
        Ready = "ready",
        /// It stays out.
        Blank = "blank",
        /// It takes no new work and will end.
        Draining = "draining",
    }
}
labelled! {
    /// Why nothing moved.
    StallCause {
        /// A sync of the log took long.
        Disk = "disk",
        /// The node's thread stood still.
        Thread = "thread",
    }
}
labelled! {
    /// Which way a message went.
    Direction {
        /// To this node.
        In = "in",
        /// From it.
        Out = "out",
    }
}
labelled! {
    /// What has become of a member, by gossip or by a change of the cluster.
    PeerChange {
        /// It is there again.
        Up = "up",
        /// It does not answer, and may still speak up.
        Suspect = "suspect",
        /// It has not.
        Down = "down",
        /// It is no member any more.
        Left = "left",
    }
}
labelled! {
    /// Why hints are not kept key by key.
    DropReason {
        /// Their home has been away for too long.
        Age = "age",
        /// There is no room.
        Bytes = "bytes",
    }
}
labelled! {
    /// What two homes found when they compared their copies.
    MerkleResult {
        /// All that both keep is the same.
        Equal = "equal",
        /// The keys of a partition are not.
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
pub(super) struct HomeLabels {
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
