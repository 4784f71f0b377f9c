//! What can be broken, and how it is said.

use quorate_core::types::id::NodeId;
use quorate_core::types::version::Summary;
use serde::{Deserialize, Serialize};

/// The table of properties: what it promises (one line, which users read too), its variant, the word used in output and
/// traces, and whether a disk that lies, or is put back unnoticed, excuses it (`disks`) or it can be demanded of any run
/// (`always`).
macro_rules! properties {
    ($(#[doc = $meaning:literal] $property:ident $name:literal $excuse:ident,)*) => {
        /// What can be broken.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Property {
            $(#[doc = $meaning] $property,)*
        }

        impl Property {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$property,)*];

            /// The word used in output and traces.
            pub fn name(self) -> &'static str {
                match self { $(Self::$property => $name,)* }
            }

            /// What it promises, in a sentence.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$property => $meaning.trim_start(),)* }
            }

            /// Whether a disk that has lied unnoticed excuses it.
            pub fn leans_on_disks(self) -> bool {
                match self { $(Self::$property => properties!(@ $excuse),)* }
            }
        }
    };
    (@ disks) => { true };
    (@ always) => { false };
}

properties! {
    /// No two writes have one name, and no name stands for two contents.
    UniqueDots "unique-dots" disks,
    /// What a disk had made durable is there when its node starts again.
    NothingVanishes "nothing-vanishes" disks,
    /// A node's clock never goes back, not across restarts either, and never runs away from its wall.
    ClockForward "clock-forward" disks,
    /// New writes are stamped by walls that a majority has agreed with.
    TrustedStamps "trusted-stamps" disks,
    /// A new write is stamped later than all clocks that its node has heard of, but for those far ahead of its wall.
    StampsFollow "stamps-follow" always,
    /// No write is acknowledged that a version from the far future hides.
    HiddenAck "hidden-ack" disks,
    /// Once everything is healed, all homes hold the same of each key.
    Converges "converges" always,
    /// Two ordinary reads of a healed cluster bring what they have returned to every home that answers in time.
    ReadsRepair "reads-repair" disks,
    /// One order explains every answer about a key that is promised to be linearizable.
    Linearizable "linearizable" disks,
    /// Who asks a quorum hears of every write that a quorum had stored before.
    QuorumsMeet "quorums-meet" disks,
    /// What was acknowledged is durable on as many homes as were asked for.
    DurableAck "durable-ack" disks,
    /// Reads at a quorum never go back, and see what was acknowledged before they began.
    MonotonicReads "monotonic-reads" disks,
    /// A quorum of a region finds what another one of it, or one of every region, has acknowledged or shown.
    RegionQuorum "region-quorum" disks,
    /// Nobody is shown less than it says that it has seen.
    SessionReads "session-reads" always,
    /// An operation happens once, however often its client asks.
    OneEffect "one-effect" always,
    /// What a home shows of a key never gets older.
    VersionsForward "versions-forward" disks,
    /// What was acknowledged is there in the end, unless somebody has replaced it who may.
    NoLostAck "no-lost-ack" disks,
    /// What a home has missed is brought to it once it is back, without anybody reading.
    HintsArrive "hints-arrive" disks,
    /// What a node keeps for homes that are away has a bound in bytes, across restarts too.
    HintBound "hint-bound" disks,
    /// A value ends when it was said that it does, and not before.
    EndsOnTime "ends-on-time" disks,
    /// What homes compare with each other is what their disks hold.
    HonestSums "honest-sums" disks,
    /// Homes that hold the same find that out, and bring each other nothing.
    QuietAtRest "quiet-at-rest" disks,
    /// Once everything is healed, homes come to hold the same without a storm of messages.
    NoStorm "no-storm" disks,
    /// A cluster that has nothing to do sends no more than it must.
    TrafficAtRest "traffic-at-rest" disks,
    /// A member that has died is given up by all others within a bound.
    DetectionBound "detection-bound" disks,
    /// Nobody takes a member for gone that has been there for long, and what was refuted is never said again.
    NoFlapping "no-flapping" disks,
    /// A new copy counts only once it holds all that its sources held when it was made.
    WholeCopies "whole-copies" disks,
    /// No node takes in what it does not keep, and what has ended or moved away leaves its disk.
    NoLeftovers "no-leftovers" disks,
    /// A voter that has answered a leader gives no vote while that one's leases may last.
    VotesWait "votes-wait" always,
    /// What homes have missed is brought to them no faster than they have said.
    PacedRepair "paced-repair" always,
    /// No node takes in more writes at a time than it has room for.
    BoundedLoad "bounded-load" always,
    /// Whoever asks on a side of a cut that has what a request needs is served, from a second after the cut on.
    Available "available" always,
    /// A member of a chain that answers a read without asking the others is one for all of them.
    MembersAlone "members-alone" disks,
    /// Every call is answered, and once.
    AnsweredOnce "answered-once" always,
    /// No client hears of epochs.
    NoStaleEpoch "no-stale-epoch" always,
    /// No answer shows what nobody wrote, and no write is both failed and visible.
    NoInventedValue "no-invented-value" always,
    /// All nodes read the same changes of the cluster in the same order, and no two lead in one term.
    OneOrder "one-order" disks,
    /// Once everything is healed, the cluster serves within its bound.
    Liveness "liveness" disks,
    /// A log calls nothing lost that is not, and nothing whole that is not.
    HonestLog "honest-log" disks,
    /// A frame arrives as it was sent, or is refused.
    SoundFrames "sound-frames" always,
    /// No node panics.
    NoPanic "no-panic" always,
}

/// A disk has broken its word and nobody could know: from then on that run is not held to what leans on it.
pub const DECEIVED: &str = "disk: what it had called durable may be gone, and nobody can know";

/// A promise that was broken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// Which.
    pub property: Property,
    /// Of which key, where it concerns one.
    pub key: Option<String>,
    /// What happened, in one or two sentences.
    pub words: String,
    /// When, in microseconds of virtual time.
    pub at: u64,
    /// The client operations that it concerns.
    pub ops: Vec<u32>,
}

/// A broken promise, before it is dated.
pub(crate) struct Broken {
    pub(crate) property: Property,
    pub(crate) words: String,
    /// Of which key, by number.
    pub(crate) key: Option<usize>,
    /// The operations that it concerns, by their places in the table.
    pub(crate) op: Option<u32>,
    /// The operation that it should have known of.
    pub(crate) other: Option<u32>,
    /// Whether disks that lie excuse it.
    pub(crate) leans_on_disks: bool,
}

pub(crate) type Judgement = Result<(), Broken>;

pub(crate) fn broken(property: Property, words: impl Into<String>) -> Judgement {
    let leans_on_disks = property.leans_on_disks();
    Err(Broken { property, words: words.into(), key: None, op: None, other: None, leans_on_disks })
}

/// `n3`, for a node counted from 0.
pub(crate) fn node_name(node: usize) -> NodeId {
    NodeId(node as u32 + 1)
}

pub(crate) fn show(seen: impl Into<Summary>) -> String {
    let seen = seen.into();
    if seen.is_absent() { "nothing".to_owned() } else { format!("version {seen}") }
}
