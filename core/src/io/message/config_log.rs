//! Messages of the Raft log that replicates the cluster configuration.

use super::kind::kinds;
use crate::cluster::{Change, ClusterRow, ClusterVersion, Entry};
use crate::types::id::{EntryId, Epoch, Term};
use crate::types::time::Instant;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A Raft message of the configuration service.
///
/// | message | from | to | when |
/// |---|---|---|---|
/// | `RequestVote` | candidate | each voter | the election timeout expired; first as a pre-vote |
/// | `TimeoutNow` | leader | a voter | the leader is leaving and that voter can take over |
/// | `Vote` | voter | candidate | in reply to `RequestVote`, if the voter has no live leader |
/// | `Append` | leader | each voter | the voter lacks entries; retried until it has them |
/// | `Appended` | voter | leader | the entries are durable, or do not match its log |
/// | `Heartbeat` | leader | each voter | there is nothing to append |
/// | `Heard` | voter | leader | in reply to `Heartbeat` |
/// | `AskLease` | any node | leader | the node serves chain reads and needs a read lease |
/// | `Lease` | leader | that node | leadership is confirmed and the node is not being excluded from a chain |
/// | `Propose` | any node | a voter | a change is wanted; the voter forwards it to the leader |
/// | `Fetch` | any node | another node | the other node has applied more entries |
/// | `Entries` | that node | fetching node | it still has the next entries |
/// | `State` | that node | fetching node | it no longer has them, or a node was admitted |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigLogMessage {
    /// Requests a vote or a pre-vote.
    RequestVote {
        /// The term of the election.
        term: Term,
        /// The candidate's last log entry.
        last: EntryId,
        /// Whether this is a pre-vote, which casts no vote and changes no term.
        pre_vote: bool,
        /// Whether the leader requested this election (leadership transfer). A live leader is then no reason to refuse.
        is_called: bool,
    },
    /// Tells a voter to start an election immediately, to transfer leadership to it.
    TimeoutNow {
        /// The leader's term.
        term: Term,
    },
    /// Grants or denies a vote.
    Vote {
        /// The voter's current term.
        term: Term,
        /// The term for which the vote was requested.
        asked: Term,
        /// Echoed from the request.
        pre_vote: bool,
        /// Whether the vote is granted.
        is_given: bool,
    },
    /// Replicates log entries (Raft's `AppendEntries`).
    Append {
        /// The leader's term.
        term: Term,
        /// The entry that precedes the first of `entries`.
        before: EntryId,
        /// Consecutive log entries.
        entries: Vec<Entry>,
        /// The commit index: all entries up to this epoch are committed.
        committed: Epoch,
    },
    /// The reply to `Append`.
    Appended {
        /// The voter's term.
        term: Term,
        /// Whether the voter's log contained the preceding entry.
        is_fitting: bool,
        /// On success, the last index at which the voter's log matches the leader's. On rejection, the last at which it
        /// may match.
        up_to: Epoch,
    },
    /// Maintains the leader's authority while there is nothing to append.
    Heartbeat {
        /// The leader's term.
        term: Term,
        /// The commit index: all entries up to this epoch are committed.
        committed: Epoch,
        /// The time of sending, on the leader's clock.
        sent: Instant,
    },
    /// The reply to `Heartbeat`.
    Heard {
        /// The voter's term.
        term: Term,
        /// Echoed from the heartbeat.
        sent: Instant,
    },
    /// Requests a read lease, which allows serving chain reads locally.
    AskLease {
        /// Identifies the request.
        name: u64,
    },
    /// Grants a read lease, whose duration counts from the time of the request.
    Lease {
        /// Echoed from the request.
        name: u64,
        /// The lease is valid only once the holder has applied all entries up to this epoch.
        since: Epoch,
    },
    /// Proposes a configuration change.
    Propose {
        /// The last epoch that the proposer had applied.
        known: Epoch,
        /// The proposed change.
        change: Change,
        /// Whether a voter has already forwarded it. It is not forwarded again.
        is_passed_on: bool,
    },
    /// Requests the committed entries after an epoch.
    Fetch {
        /// The last epoch that the requester has applied.
        after: Epoch,
    },
    /// Committed entries, in reply to `Fetch`.
    Entries {
        /// Echoed from the request.
        after: Epoch,
        /// Consecutive log entries.
        entries: Vec<Entry>,
    },
    /// A snapshot of the cluster state.
    State {
        /// The last entry included in the snapshot.
        read: EntryId,
        /// The rows that have changed since bootstrap.
        rows: Vec<ClusterRow>,
    },
}

impl ConfigLogMessage {
    /// Returns the lowest cluster version that understands the changes and rows in this message.
    pub fn min_version(&self) -> ClusterVersion {
        let highest = match self {
            Self::Append { entries, .. } | Self::Entries { entries, .. } => {
                entries.iter().map(|entry| entry.change.min_version()).max()
            }
            Self::Propose { change, .. } => Some(change.min_version()),
            Self::State { rows, .. } => rows.iter().map(ClusterRow::min_version).max(),
            Self::RequestVote { .. }
            | Self::TimeoutNow { .. }
            | Self::Vote { .. }
            | Self::Appended { .. }
            | Self::Heartbeat { .. }
            | Self::Heard { .. }
            | Self::AskLease { .. }
            | Self::Lease { .. }
            | Self::Fetch { .. } => None,
        };
        highest.unwrap_or_default()
    }
}

kinds! {
    /// Kinds of [`ConfigLogMessage`].
    ConfigLogKind of ConfigLogMessage
    112 RequestVote "RequestVote" Control,
    113 Vote "Vote" Control,
    114 Append "Append" Control,
    115 Appended "Appended" Control,
    116 Heartbeat "Heartbeat" Control background,
    117 Heard "Heard" Control background,
    118 Propose "Propose" Control,
    119 Fetch "Fetch" Control,
    120 Entries "Entries" Control,
    121 State "State" Control,
    122 TimeoutNow "TimeoutNow" Control,
    123 AskLease "AskLease" Control background,
    124 Lease "Lease" Control background,
}
