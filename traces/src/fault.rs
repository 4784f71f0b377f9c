//! Faults as schedule entries that can be printed and removed individually.
//!
//! A record specifies the fault, its target and its time span. If a fault involves randomness, such as which messages
//! are lost or which unsynced sectors survive a crash, the record holds the rate or the bits and the run's random
//! streams decide the rest. Removing one record therefore does not affect the others.

use crate::names::{self, Blob};
use quorate_core::types::id::NodeId;
use serde::{Deserialize, Serialize};

/// A fault and its start time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultRecord {
    /// The time at which the fault occurs or begins.
    pub at: u64,
    /// The fault.
    #[serde(flatten)]
    pub fault: Fault,
}

/// The fate of a disk's unsynced sectors when its node crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskFate {
    /// All are lost.
    LoseUnsynced,
    /// All survive, as when only the process dies and the page cache is intact.
    KeepUnsynced,
    /// A random subset survives, chosen by the disk's random stream.
    AnySubset,
}

/// The exact point at which a node crashes, once the fault's time is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum CrashPoint {
    /// Immediately.
    Now,
    /// Partway through executing the effects of an input.
    Handling {
        /// The number of inputs handled normally before the crash.
        after: u32,
        /// The number of effects of the final input that are executed.
        effects: u32,
    },
    /// Before the next batch is written.
    BeforeWrite,
    /// After the next batch is written, before it is synced.
    BeforeSync,
    /// After the next batch is durable, before the node is notified.
    BeforeReport,
    /// Right after the node next grants a Raft vote or acknowledges Raft entries.
    AfterPromise,
}

/// An injected fault. Points in time, such as `until`, are absolute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fault", rename_all = "kebab-case")]
pub enum Fault {
    /// A network partition between two sides. Nodes on neither side can reach both.
    Partition {
        /// The nodes on one side.
        #[serde(with = "names::nodes")]
        a: Vec<NodeId>,
        /// The other side.
        #[serde(with = "names::nodes")]
        b: Vec<NodeId>,
        /// The end time.
        until: u64,
    },
    /// A one-way partition: messages in this direction are dropped.
    OneWay {
        /// The senders.
        #[serde(with = "names::nodes")]
        from: Vec<NodeId>,
        /// The receivers.
        #[serde(with = "names::nodes")]
        to: Vec<NodeId>,
        /// The end time.
        until: u64,
    },
    /// Each node can reach only its two neighbors, in order of node ID.
    Ring {
        /// The end time.
        until: u64,
    },
    /// A partition that alternately forms and heals.
    Flap {
        /// The nodes on one side.
        #[serde(with = "names::nodes")]
        a: Vec<NodeId>,
        /// The other side.
        #[serde(with = "names::nodes")]
        b: Vec<NodeId>,
        /// The duration of each partitioned and each healed phase.
        period: u64,
        /// The end time.
        until: u64,
    },
    /// All messages of one kind are dropped.
    Filter {
        /// The message kind.
        kind: String,
        /// The end time.
        until: u64,
    },
    /// Messages are dropped at random.
    Loss {
        /// The rate, in messages per million.
        per_million: u32,
        /// The end time.
        until: u64,
    },
    /// Messages are duplicated at random. The duplicate arrives soon after the original.
    Duplicate {
        /// The rate, in messages per million.
        per_million: u32,
        /// The end time.
        until: u64,
    },
    /// Messages are recorded and delivered again much later, possibly after crashes or in later epochs.
    Replay {
        /// The rate, in messages per million.
        per_million: u32,
        /// The maximum delay of the second delivery.
        within: u64,
        /// The end time.
        until: u64,
    },
    /// Bits are flipped in messages in transit.
    Corrupt {
        /// The rate, in messages per million.
        per_million: u32,
        /// The end time.
        until: u64,
    },
    /// Some links have higher latency.
    SlowLink {
        /// The senders.
        #[serde(with = "names::nodes")]
        from: Vec<NodeId>,
        /// The receivers.
        #[serde(with = "names::nodes")]
        to: Vec<NodeId>,
        /// The added latency.
        by: u64,
        /// The end time.
        until: u64,
    },
    /// A node's process crashes.
    Crash {
        /// The target.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The exact crash point.
        point: CrashPoint,
        /// The fate of the unsynced sectors.
        disk: DiskFate,
        /// The time until the node restarts.
        down: u64,
    },
    /// All nodes lose power at once.
    PowerLoss {
        /// The fate of the unsynced sectors on every disk.
        disk: DiskFate,
        /// The time until the first node restarts. The others follow one by one.
        down: u64,
    },
    /// A node's process is paused and later resumes with its state intact.
    Pause {
        /// The target.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The end time.
        until: u64,
    },
    /// The next sync fails and loses unsynced data. The node runs on, and stores nothing until it restarts.
    SyncFails {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// Bitmask of the unsynced sectors that reach the disk anyway.
        persisted: u64,
        /// Whether reads still return the lost data from the page cache.
        visible: bool,
        /// The time until the node restarts.
        down: u64,
    },
    /// The next write fails partway. The node runs on, and stores nothing until it restarts.
    WriteFails {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The number of sectors written before the failure.
        sectors: u32,
        /// The time until the node restarts.
        down: u64,
    },
    /// The disk has no space for a new log segment.
    DiskFull {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The end time.
        until: u64,
    },
    /// Every disk operation has higher latency. With a minute or more, the disk hangs until the fault ends.
    SlowDisk {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The added latency.
        by: u64,
        /// The end time.
        until: u64,
    },
    /// Bit rot: one bit on the disk is flipped.
    Rot {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The index among the written sectors, modulo their number. Values from [`Fault::FROM_THE_NEWEST`] upward
        /// count back from the newest sector.
        sector: u64,
        /// The bit within the sector.
        bit: u32,
        /// If set, the process crashes at the same moment and stays down for this long. The flip waits until the log is
        /// idle, so a separately timed crash could not follow it closely.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        down: Option<u64>,
    },
    /// A misdirected write, or a misdirected read at the next start.
    Misdirect {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The offset from the correct location, in sectors.
        sectors: i32,
        /// `true` for a write, `false` for a read.
        write: bool,
    },
    /// A node crashes and restarts with an empty disk.
    Wipe {
        /// The target.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The time until the node restarts.
        down: u64,
    },
    /// A node crashes and restarts from an earlier copy of its disk.
    Restore {
        /// The target.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The time at which the copy was taken.
        taken: u64,
        /// Whether the node's identity was removed from the copy, as the restore command does.
        marked: bool,
        /// The time until the node restarts.
        down: u64,
    },
    /// Syncs report success without making anything durable.
    Lying {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The end time.
        until: u64,
    },
    /// The wall clock jumps.
    ClockStep {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The size of the jump. Negative values jump backward.
        by: i64,
    },
    /// The wall clock stops.
    ClockFreeze {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The end time.
        until: u64,
    },
    /// The wall clock and the monotonic clock change their rate.
    ClockDrift {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The excess rate in parts per million. Negative values are slow.
        ppm: i64,
    },
    /// One rack is partitioned from the others.
    RackCut {
        /// The target.
        rack: u32,
        /// The end time.
        until: u64,
    },
    /// One region is partitioned from the others.
    RegionCut {
        /// The target.
        region: u32,
        /// The end time.
        until: u64,
    },
    /// Every replica of a key is partitioned from every other node.
    HomesCut {
        /// The key whose replicas are isolated.
        key: Blob,
        /// The end time.
        until: u64,
    },
    /// The bandwidth of every link is limited, and excess traffic is queued.
    Throttle {
        /// The bandwidth of each link in bytes per second.
        bytes: u64,
        /// The end time.
        until: u64,
    },
    /// Messages above a size limit are dropped.
    LargeLost {
        /// The size limit in bytes, inclusive.
        bytes: u64,
        /// The end time.
        until: u64,
    },
    /// The connection between two nodes is reset. Messages in flight are lost, and both nodes are notified.
    Reset {
        /// One side.
        #[serde(with = "names::node")]
        a: NodeId,
        /// The other side.
        #[serde(with = "names::node")]
        b: NodeId,
    },
    /// A node handles every input slowly.
    SlowNode {
        /// The target.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The added time per input.
        by: u64,
        /// The end time.
        until: u64,
    },
    /// A node crashes, and the first disk read of its next start fails.
    ReadFails {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The time until the node restarts.
        down: u64,
    },
    /// Creating the next log segment fails. The node runs on, and stores nothing until it restarts.
    CreateFails {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The time until the node restarts.
        down: u64,
    },
    /// A node crashes, and one of its log files is truncated.
    Truncate {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The index of the file, modulo the number of files.
        file: u64,
        /// The fraction of the file that remains, in millionths.
        left: u32,
        /// The time until the node restarts.
        down: u64,
    },
    /// Part of a node's tree is corrupted, which makes a range of keys unreadable.
    TreeRot {
        /// The affected node.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The index of the first key in tree order, modulo the number of keys, or [`Fault::NEWEST_KEY`] or [`Fault::NO_KEY`].
        first: u32,
        /// The number of following keys that are also affected, if they exist.
        more: u32,
    },
    /// The current Raft leader is partitioned from the other nodes.
    LeaderCut {
        /// If set, the leader still receives messages, but its own are dropped.
        one_way: bool,
        /// The end time.
        until: u64,
    },
    /// The current Raft leader crashes.
    LeaderCrash {
        /// A planned shutdown: the leader transfers leadership before it stops.
        #[serde(default)]
        is_planned: bool,
        /// The fate of the unsynced sectors.
        disk: DiskFate,
        /// The time until the node restarts.
        down: u64,
    },
    /// A machine is paused together with all its clocks, as a hypervisor can do. Its monotonic clock never makes up for
    /// that time. Its wall clock does, [`Fault::WALL_CLOCK_CORRECTION`] after the end.
    Suspend {
        /// The target.
        #[serde(with = "names::node")]
        n: NodeId,
        /// The end time.
        until: u64,
    },
}

/// Extracts a fault's end time through a shared or mutable reference, so that both accessors use one list of variants.
macro_rules! end_of {
    ($fault:expr) => {
        match $fault {
            Fault::Partition { until, .. }
            | Fault::OneWay { until, .. }
            | Fault::Ring { until }
            | Fault::Flap { until, .. }
            | Fault::Filter { until, .. }
            | Fault::Loss { until, .. }
            | Fault::Duplicate { until, .. }
            | Fault::Replay { until, .. }
            | Fault::Corrupt { until, .. }
            | Fault::SlowLink { until, .. }
            | Fault::Pause { until, .. }
            | Fault::Suspend { until, .. }
            | Fault::DiskFull { until, .. }
            | Fault::SlowDisk { until, .. }
            | Fault::Lying { until, .. }
            | Fault::RackCut { until, .. }
            | Fault::RegionCut { until, .. }
            | Fault::HomesCut { until, .. }
            | Fault::LeaderCut { until, .. }
            | Fault::Throttle { until, .. }
            | Fault::LargeLost { until, .. }
            | Fault::SlowNode { until, .. }
            | Fault::ClockFreeze { until, .. } => Some(until),
            Fault::Crash { .. }
            | Fault::LeaderCrash { .. }
            | Fault::PowerLoss { .. }
            | Fault::SyncFails { .. }
            | Fault::WriteFails { .. }
            | Fault::Rot { .. }
            | Fault::TreeRot { .. }
            | Fault::Misdirect { .. }
            | Fault::Wipe { .. }
            | Fault::Restore { .. }
            | Fault::Reset { .. }
            | Fault::ReadFails { .. }
            | Fault::CreateFails { .. }
            | Fault::Truncate { .. }
            | Fault::ClockStep { .. }
            | Fault::ClockDrift { .. } => None,
        }
    };
}

impl Fault {
    /// Added to a sector index to count it back from the newest sector.
    pub const FROM_THE_NEWEST: u64 = 1 << 32;
    /// Selects the key with the node's most recent version.
    pub const NEWEST_KEY: u32 = u32::MAX;
    /// Selects no key, but all the rows after them: indexes, hints and the logs of chains.
    pub const NO_KEY: u32 = u32::MAX - 1;
    /// How long the time service takes to correct the wall clock after a [`Fault::Suspend`].
    pub const WALL_CLOCK_CORRECTION: u64 = 200_000;

    /// Returns the end time, or `None` for an instantaneous fault.
    pub fn until(&self) -> Option<u64> {
        end_of!(self).copied()
    }

    /// Returns a mutable reference to the end time, if the fault has one.
    pub fn until_mut(&mut self) -> Option<&mut u64> {
        end_of!(self)
    }

    /// Returns a mutable reference to the node's downtime, if the fault always stops a node.
    pub fn down_mut(&mut self) -> Option<&mut u64> {
        match self {
            Self::Crash { down, .. }
            | Self::LeaderCrash { down, .. }
            | Self::PowerLoss { down, .. }
            | Self::SyncFails { down, .. }
            | Self::WriteFails { down, .. }
            | Self::Wipe { down, .. }
            | Self::Restore { down, .. }
            | Self::ReadFails { down, .. }
            | Self::CreateFails { down, .. }
            | Self::Truncate { down, .. } => Some(down),
            Self::Partition { .. }
            | Self::OneWay { .. }
            | Self::Ring { .. }
            | Self::Flap { .. }
            | Self::Filter { .. }
            | Self::Loss { .. }
            | Self::Duplicate { .. }
            | Self::Replay { .. }
            | Self::Corrupt { .. }
            | Self::SlowLink { .. }
            | Self::Pause { .. }
            | Self::Suspend { .. }
            | Self::DiskFull { .. }
            | Self::SlowDisk { .. }
            | Self::Rot { .. }
            | Self::TreeRot { .. }
            | Self::Misdirect { .. }
            | Self::Lying { .. }
            | Self::ClockStep { .. }
            | Self::ClockFreeze { .. }
            | Self::ClockDrift { .. }
            | Self::RackCut { .. }
            | Self::RegionCut { .. }
            | Self::HomesCut { .. }
            | Self::LeaderCut { .. }
            | Self::Throttle { .. }
            | Self::LargeLost { .. }
            | Self::Reset { .. }
            | Self::SlowNode { .. } => None,
        }
    }

    /// Returns the nodes that the fault names, in order. Empty if it names no specific node.
    pub fn nodes(&self) -> Vec<NodeId> {
        match self {
            Self::Partition { a, b, .. } | Self::Flap { a, b, .. } => a.iter().chain(b).copied().collect(),
            Self::OneWay { from, to, .. } | Self::SlowLink { from, to, .. } => from.iter().chain(to).copied().collect(),
            Self::Crash { n, .. }
            | Self::Pause { n, .. }
            | Self::Suspend { n, .. }
            | Self::SyncFails { n, .. }
            | Self::WriteFails { n, .. }
            | Self::DiskFull { n, .. }
            | Self::SlowDisk { n, .. }
            | Self::Rot { n, .. }
            | Self::TreeRot { n, .. }
            | Self::Misdirect { n, .. }
            | Self::Wipe { n, .. }
            | Self::Restore { n, .. }
            | Self::Lying { n, .. }
            | Self::ClockStep { n, .. }
            | Self::ClockFreeze { n, .. }
            | Self::ClockDrift { n, .. }
            | Self::SlowNode { n, .. }
            | Self::ReadFails { n, .. }
            | Self::CreateFails { n, .. }
            | Self::Truncate { n, .. } => vec![*n],
            Self::Reset { a, b } => vec![*a, *b],
            Self::Ring { .. }
            | Self::Filter { .. }
            | Self::Loss { .. }
            | Self::Duplicate { .. }
            | Self::Replay { .. }
            | Self::Corrupt { .. }
            | Self::RackCut { .. }
            | Self::RegionCut { .. }
            | Self::HomesCut { .. }
            | Self::LeaderCut { .. }
            | Self::LeaderCrash { .. }
            | Self::Throttle { .. }
            | Self::LargeLost { .. }
            | Self::PowerLoss { .. } => Vec::new(),
        }
    }
}
