//! What a node tells of itself: logs, metrics and oracles listen, and nothing that it does depends on them.

use crate::cluster::ChangeError;
use crate::io::message::{ChainId, IdentityRefusal};
use crate::types::id::{CallId, EntryId, Epoch, GroupId, Incarnation, Key, NodeId, PartitionId, RequestId, Term};
use crate::types::version::{Summary, Version};
use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A fact worth telling, by the protocol that tells it: typed, so that logs, metrics and oracles need not read words.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// Who this node is, and whom it knows.
    Identity(IdentityNotice),
    /// How a client's request goes.
    Coordinator(CoordinatorNotice),
    /// What the cluster is.
    Configuration(ConfigurationNotice),
    /// What time it is.
    Clock(ClockNotice),
    /// What homes have missed.
    Hints(HintNotice),
    /// Whether homes hold the same.
    Repair(RepairNotice),
    /// Who decides on changes of the cluster.
    ConfigLog(ConfigLogNotice),
    /// Who is there.
    Membership(MembershipNotice),
    /// What becomes of the requests of chains.
    Chain(ChainNotice),
    /// A peer's clock reading or stamp ran too far ahead and was not adopted.
    ClockRefused {
        /// Whose.
        peer: NodeId,
        /// How far ahead, in microseconds.
        by_micros: u64,
    },
    /// A rare branch was taken: see [`crate::reach`]. Coverage and nothing else: nobody may act on its words.
    Mark(Cow<'static, str>),
}

/// What identity has to tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityNotice {
    /// All members know this node; it counts.
    Ready,
    /// This node stays out.
    Blank(BlankReason),
    /// A node without a place in the cluster asks to be let in. Whoever decides answers with [`crate::cluster::Change`].
    AsksIn {
        /// Which.
        node: NodeId,
        /// The life that it asks with.
        incarnation: Incarnation,
    },
    /// A peer was refused.
    PeerRefused {
        /// Which.
        peer: NodeId,
        /// Why.
        reason: IdentityRefusal,
    },
}

/// What chains have to tell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChainNotice {
    /// A call was taken on.
    Begun {
        /// Which call.
        call: CallId,
        /// The name that all members know the request by.
        once: RequestId,
    },
    /// The head has given a request its place.
    Ordered {
        /// Which request.
        once: RequestId,
        /// Which key.
        key: Key,
        /// Its version.
        version: Version,
        /// Whether it changes anything.
        is_met: bool,
    },
    /// The last member says that everybody has all updates up to a place.
    Committed {
        /// Which chain.
        of: ChainId,
        /// The place.
        up_to: u64,
    },
    /// A member answers a read without asking anybody.
    AnsweredAlone {
        /// Of which chain.
        of: ChainId,
    },
}

/// What clocks have to tell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClockNotice {
    /// A peer told what its wall shows.
    Offset {
        /// Which.
        peer: NodeId,
        /// How far its wall is ahead of ours, in microseconds.
        ahead_micros: i64,
    },
    /// This node's wall is trusted from now on, or no longer: without trust it stamps no new writes.
    Trust {
        /// Whether it is.
        is_trusted: bool,
        /// How far it is ahead of most others, in microseconds, if that is known; absent while it is trusted.
        ahead_micros: Option<i64>,
    },
    /// This node's hybrid clock has run ahead of its trusted wall and goes back as soon as that is durable.
    SetBack {
        /// How far it is ahead, in microseconds.
        by_micros: u64,
    },
}

/// What the cluster is, as far as this node has made it durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigurationNotice {
    /// From now on this node acts under this epoch: it is durable here, and every store that it was asked for before
    /// has ended.
    Configured {
        /// Every change up to this one was read.
        epoch: Epoch,
    },
    /// The same for one partition, of which a peer told it more.
    Learned {
        /// Which group.
        group: GroupId,
        /// Which partition of it.
        partition: PartitionId,
        /// The epoch that it acts under there.
        epoch: Epoch,
    },
    /// A member came, came back in a new life, or left: the host keeps connections to those that are present.
    Member {
        /// Which.
        node: NodeId,
        /// Where it listens, as the host writes addresses; empty where the host's own configuration knows.
        address: String,
        /// Whether it is a member now.
        present: bool,
    },
    /// A change was not taken, since those before it are missing. The host goes on from the one that is wanted.
    Gap {
        /// Which comes next.
        wanted: Epoch,
    },
    /// A change does not fit what the cluster is: it counts as read, and changed nothing.
    Unfit {
        /// Which.
        epoch: Epoch,
        /// Why.
        error: ChangeError,
    },
}

/// What a coordinator has to tell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CoordinatorNotice {
    /// A call was taken on as a request of its own.
    Begun {
        /// Which call.
        call: CallId,
        /// The request's name from here on.
        request: RequestId,
    },
    /// A call is a retry of a request that is still in flight, and shares its answer.
    Joined {
        /// Which call.
        call: CallId,
        /// The request that it joined.
        request: RequestId,
    },
    /// A write is coordinated by another node in this one's place.
    Forwarded {
        /// Which request.
        request: RequestId,
        /// The name under which the other node knows the write.
        once: RequestId,
    },
    /// A write that another node forwarded was taken on as a request of this one.
    TakenOver {
        /// The name that the other node gave it.
        once: RequestId,
        /// The request's name here.
        request: RequestId,
    },
    /// A version was chosen for a write.
    Chosen {
        /// Which request.
        request: RequestId,
        /// Which key.
        key: Key,
        /// The version.
        version: Version,
    },
    /// A version that was chosen will never be anybody's: the home that was to mint the write has refused it for good.
    Withdrawn {
        /// Which request.
        request: RequestId,
        /// The version.
        version: Version,
    },
    /// A phase is complete: these homes answered yes.
    PhaseDone {
        /// Which request.
        request: RequestId,
        /// Which key.
        key: Key,
        /// What kind of phase.
        phase: PhaseKind,
        /// What was seen (query) or stored (store).
        summary: Summary,
        /// The homes that answered yes.
        homes: Vec<NodeId>,
    },
    /// A read has sent what it found to a home that lagged, and does not wait for it.
    RepairedInBackground,
}

/// What becomes of writes that homes have missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HintNotice {
    /// A home has missed a write, which is kept here for it.
    Kept {
        /// Which home.
        home: NodeId,
    },
    /// A home has missed more of a partition than is noted by key: once it is there again, what it lacks has to be found by
    /// comparing, or it is brought everything.
    Everything {
        /// Which home.
        home: NodeId,
        /// It has been away for too long; otherwise there was no room.
        is_late: bool,
    },
    /// A home has durably taken something that it had missed.
    Taken {
        /// Which home.
        home: NodeId,
    },
    /// Nothing is kept for a home any more.
    Drained {
        /// Which home.
        home: NodeId,
    },
}

/// What homes find when they compare themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairNotice {
    /// This node and another hold the same of all that both keep.
    Equal {
        /// Which other.
        with: NodeId,
    },
    /// They do not: what one of them lacks will be brought to it.
    Differed {
        /// Which other.
        with: NodeId,
        /// How often one of the two lacked something of a key.
        keys: u64,
    },
}

/// What nodes find out about each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipNotice {
    /// A node does not answer; it may still speak up.
    Suspected {
        /// Which.
        node: NodeId,
    },
    /// It has not.
    Down {
        /// Which.
        node: NodeId,
    },
    /// It is there again.
    Alive {
        /// Which.
        node: NodeId,
    },
}

impl MembershipNotice {
    /// Whom it is about.
    pub fn node(self) -> NodeId {
        let (Self::Suspected { node } | Self::Down { node } | Self::Alive { node }) = self;
        node
    }
}

impl From<MembershipNotice> for Notice {
    fn from(notice: MembershipNotice) -> Self {
        Self::Membership(notice)
    }
}
/// What the configuration log has to tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigLogNotice {
    /// This node was elected.
    Leads {
        /// In which election: nobody else is in the same.
        term: Term,
        /// The last entry that it had then.
        last: EntryId,
    },
}

impl From<ConfigLogNotice> for Notice {
    fn from(notice: ConfigLogNotice) -> Self {
        Self::ConfigLog(notice)
    }
}
impl From<ChainNotice> for Notice {
    fn from(notice: ChainNotice) -> Self {
        Self::Chain(notice)
    }
}
impl From<RepairNotice> for Notice {
    fn from(notice: RepairNotice) -> Self {
        Self::Repair(notice)
    }
}
impl From<HintNotice> for Notice {
    fn from(notice: HintNotice) -> Self {
        Self::Hints(notice)
    }
}
impl From<IdentityNotice> for Notice {
    fn from(notice: IdentityNotice) -> Self {
        Self::Identity(notice)
    }
}
impl From<ClockNotice> for Notice {
    fn from(notice: ClockNotice) -> Self {
        Self::Clock(notice)
    }
}
impl From<ConfigurationNotice> for Notice {
    fn from(notice: ConfigurationNotice) -> Self {
        Self::Configuration(notice)
    }
}
impl From<CoordinatorNotice> for Notice {
    fn from(notice: CoordinatorNotice) -> Self {
        Self::Coordinator(notice)
    }
}

/// Kinds of coordinator phases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PhaseKind {
    /// Asking homes what they hold.
    Query,
    /// Storing a new version.
    Store,
    /// Writing back what a read found.
    WriteBack,
}

/// Why a node counts for nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlankReason {
    /// Its disk holds no identity.
    NoIdentity,
    /// A peer refused it.
    Refused {
        /// Which peer.
        by: NodeId,
        /// Why.
        reason: IdentityRefusal,
    },
    /// The cluster has let it go: others keep what it kept.
    Removed,
    /// It asked to be let in with a life that was let in before, and replaced since: it stands on an old copy of a disk.
    Replaced,
}
