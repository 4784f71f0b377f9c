//! What happened, as oracles learn of it: they see this and nothing else of a run.

use super::garbage::Leftover;
use super::hints::HintBytes;
use super::traffic::Sent;
use crate::history::OpRecord;
use bytes::Bytes;
use quorate_core::cluster::ClusterState;
use quorate_core::io::effect::{BlankReason, ClientResponse, Outcome, PhaseKind};
use quorate_core::io::message::ConfigLogMessage;
use quorate_core::storage::wal;
use quorate_core::types::id::{Boot, EntryId, GroupId, Incarnation, LogPosition, PartitionId, RequestId, Term};
use quorate_core::types::keyspace::Need;
use quorate_core::types::member_state::Rumour;
use quorate_core::types::time::{Instant, Now};
use quorate_core::types::version::{Actor, Hlc, Record, Summary, Version};
use quorate_traces::Lasts;
use serde::{Deserialize, Serialize};

/// What a step does to a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Written {
    /// What came is joined with what is there.
    Joined(Summary),
    /// A write of this version becomes an event there, unless the key has too many values already.
    Minted(Version),
    /// What came is kept for homes by somebody who is none.
    Kept(Summary),
    /// What was kept so is taken away.
    Dropped,
    /// What a home held goes, since it is none any more.
    Vacated,
}

/// One thing that was seen. Nodes count from 0; keys, operations and calls are known by their numbers.
pub(crate) enum Seen<'a> {
    /// A client begins an operation that waits for so many homes, or for others in their place, and carries this version as
    /// seen. What it writes lasts so long.
    Began { op: u32, record: &'a OpRecord, need: Need, is_sloppy: bool, context: Option<Summary>, lasts: Option<Lasts> },
    /// A client makes a call for an operation; calls are numbered in this order.
    Called { op: u32 },
    /// A call arrives at its node.
    Arrived { call: usize },
    /// The node that had a call has died.
    Reset { call: usize },
    /// A node learns that nobody waits for a call any more.
    Gone { call: usize },
    /// An operation is over for its client: what it has seen of the key now, as far as it was told, and all values that it
    /// read.
    Ended { op: u32, record: &'a OpRecord, seen: Option<Summary>, values: &'a [Bytes] },

    /// A coordinator began a request for a call, and numbered it.
    Taken { node: usize, call: usize, counter: u64 },
    /// A coordinator of this process lets another node coordinate one of its writes, which is called so there.
    Forwarded { node: usize, generation: u32, counter: u64, once: RequestId },
    /// A coordinator began a request for a write that another one forwards.
    TakenOver { node: usize, counter: u64, once: RequestId },
    /// A node answers a call, and acts under this cluster.
    Answered { node: usize, call: usize, response: &'a ClientResponse, cluster: Option<&'a ClusterState> },
    /// A node answers a call in the turn in which a home has told it of another epoch.
    AnsweredForEpochs { node: usize, call: usize, outcome: &'a Outcome },
    /// A coordinator of this process chose a version for one of its requests.
    Chose { node: usize, generation: u32, counter: u64, key: usize, version: Version },
    /// The version that a coordinator chose last for one of its requests will never be anybody's.
    Withdrew { node: usize, counter: u64, version: Version },
    /// A phase of a register is complete, of that request of that node.
    PhaseDone { by: (usize, u64), key: usize, phase: PhaseKind, summary: Summary, repliers: &'a [Actor] },
    /// A write that a node hands to another arrives there.
    Handed { from: usize, to: usize, counter: u64 },
    /// A home lets a node bring what it has missed.
    Granted { node: usize, home: usize },
    /// That node brings one record, of so many bytes.
    Brings { node: usize, home: usize, number: u64, bytes: u64 },
    /// It hears that the record is there.
    Signed { node: usize, home: usize, number: u64 },
    /// A node says that it stays out.
    StaysOut { node: usize, reason: BlankReason },
    /// What a node's clocks show after an input, at this true time.
    Clock { node: usize, at: u64, read: Now, clock: Hlc },
    /// A peer learns what a node's clocks show, at this true time.
    Read { node: usize, at: u64, read: Now },
    /// A node has acted on what another told it when its clock showed this.
    Heard { node: usize, read: Now, clock: Hlc },
    /// A node says that its hybrid clock goes back, once that is durable.
    SetBack { node: usize, read: Now },
    /// A process of a node sends a message under this life and boot.
    Spoke { node: usize, generation: u32, incarnation: Incarnation, boot: Boot },

    /// A home is to merge this content of a key under this version.
    Merges { key: usize, version: Version, content: u64 },
    /// A node handed an operation to its log, with these writes of keys among its steps.
    Logged { node: usize, writes: Vec<(u32, Written)> },
    /// A batch with so many of the oldest operations is on its way to the disk.
    Sealed { node: usize, records: u32 },
    /// The disk has carried out the sync of the batch in flight.
    Synced { node: usize },
    /// Everything of a node that was not durable is gone.
    Forgot { node: usize },
    /// A node's storage says that it has minted a write, and what it holds of the key now.
    Minted { node: usize, key: usize, version: Version, held: &'a Summary },
    /// A node shows to others what it holds of a key.
    Shown { node: usize, key: usize, held: &'a Summary },

    /// A node's disk is about to be harmed on purpose.
    Harmed { node: usize },
    /// What a node's disk holds of a key cannot be read any more.
    Damaged { node: usize, key: usize },
    /// A node counts on an older copy of its disk, although all but so many others remember more of it.
    CountsOnCopy { node: usize, vouchers: usize },
    /// A node starts on a disk that had broken its word: what it called durable may be gone, and nothing shows that.
    Deceived { node: usize },
    /// A node's disk is another one from now on: empty, or of an earlier time.
    Replaced { node: usize, is_empty: bool },
    /// A process began; what its log calls lost, and whether it goes on with what its disk held.
    Started { node: usize, lost: &'a [wal::Lost], recovered: bool },
    /// A log that reports no loss ends before what it had called durable, and nothing excuses that.
    Shortened { node: usize, synced: LogPosition, recovered: LogPosition },
    /// What the disk of a node that has recovered holds of a key.
    Recovered { node: usize, key: usize, held: &'a Summary },
    /// A store cannot be opened.
    NotOpened { node: usize, why: String },

    /// From now on a key has these homes, or moves to the second ones.
    Placed { key: usize, old: Vec<u32>, new: Vec<u32> },
    /// A node acts by what the changes that it has read make of the cluster.
    Configured { node: usize, cluster: &'a ClusterState },
    /// A member of a chain answers a read alone.
    AnsweredAlone { node: usize, place: (GroupId, PartitionId) },
    /// The last member of a chain says that everybody has an update, and a member lacks it.
    Lacks { node: usize, member: usize, place: u64 },
    /// A node serves a key that a chain keeps, under the latest epoch, and holds what was written up to a place.
    Serves { node: usize, key: usize, held: u64 },
    /// A process of a node was elected.
    Leads { node: usize, generation: u32, term: Term },
    /// A node has read the configuration log up to one entry, and its own copy of it ends with another.
    LogEnds { node: usize, read: EntryId, last: EntryId },
    /// A voter says something when its monotonic clock shows `read`; `beat` names the heartbeat that it has just heard.
    Voter { node: usize, at: u64, read: Instant, beat: Option<Instant>, said: &'a ConfigLogMessage },
    /// A voter has told of a vote or of entries, and its disk does not hold that.
    Unkept { node: usize, what: String },
    /// A node puts a record among its data, and is no home of its key.
    Strays { node: usize, key: usize },

    /// A member gives another up, or sees it again, at this true time.
    Finds { at: u64, by: usize, node: usize, is_gone: bool },
    /// A member passes on what it knows of who is there.
    Gossips { by: usize, rumours: &'a [Rumour] },
    /// True time has come so far.
    Time { at: u64 },
    /// Somebody leads the run into another future than that of its plan.
    Unplanned,

    /// A message that arrived as it was sent was refused, or one that was damaged was not.
    WrongFrame { why: String },
    /// Everything was healed, and time ran out.
    RanOut { why: String },
    /// What the disk of a node holds for homes that are away, and how much it may.
    Keeps { node: usize, bytes: &'a HintBytes, bytes_max: usize },
    /// What a node says that it holds of a partition, in one number, and what its disk comes to.
    Sums { node: usize, says: u64, holds: u64 },
    /// A node answers another that both hold the same; whether they do, in one of the partitions that both keep.
    CalledEqual { node: usize, asker: usize, is_same: bool },
    /// Nothing changes any more, and two homes that compare themselves find keys that they hold differently.
    Restless { node: usize, with: usize, keys: u64 },
    /// Everything is healed, nothing is kept for anybody any more, and nobody has read since: what each counted home holds of a
    /// key. All acknowledged writes have to be there, or those alone for which others stood in for homes.
    Drained { key: usize, held: &'a [(usize, Option<&'a Record>)], all: bool },
    /// Everything was healed so long ago, and nothing is left to do: how many operations there were, and what was sent since.
    Calmed { span: u64, ops: u64, sent: Sent },
    /// Nothing was left to do for so long, from so long after everything was healed on, and this was sent all the same.
    /// `refilled`: a disk was lost, an old one came back, or somebody joined, and others have brought it what it lacked.
    Rested { span: u64, healed: u64, sent: Sent, refilled: bool },
    /// All has been at rest for long, and this is still there.
    Stays(Leftover),
    /// All is healed, and one node has read a key twice as clients do: what that returned, and what each counted home holds now.
    ReadTwice { key: usize, op: u32, read: Version, held: &'a [(usize, Option<&'a Record>)] },
    /// The end, and nobody has read since everything was healed: what each counted home holds of a key.
    Unread { key: usize, held: &'a [(usize, Option<&'a Record>)] },
    /// The end: what each counted home holds of a key; whether all have to hold the same.
    Final { key: usize, held: &'a [(usize, Option<&'a Record>)], alike: bool },
    /// The end, at which nothing is left to do.
    Over,
}

impl Seen<'_> {
    /// The node whose own disk and clock are all that this is judged by: no lie of another one's disk excuses it.
    pub(super) fn of_one_disk(&self) -> Option<usize> {
        match *self {
            Self::Started { node, .. }
            | Self::NotOpened { node, .. }
            | Self::Recovered { node, .. }
            | Self::Shown { node, .. }
            | Self::Sums { node, .. }
            | Self::Keeps { node, .. }
            | Self::Unkept { node, .. }
            | Self::Spoke { node, .. }
            | Self::Clock { node, .. } => Some(node),
            _ => None,
        }
    }
}
