//! The words of [`crate::config_log`].

use super::kind::kinds;
use crate::cluster::{Change, ClusterRow, Entry};
use crate::types::id::{EntryId, Epoch, Term};
use crate::types::time::Instant;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// | message       | from        | to          | when                                                              |
/// |---------------|-------------|-------------|-------------------------------------------------------------------|
/// | `RequestVote` | a candidate | each voter  | no leader was heard for long; first as a trial                    |
/// | `TimeoutNow`  | the leader  | a voter     | it leaves the cluster, and that one can lead in its place         |
/// | `Vote`        | a voter     | a candidate | it was asked, and hears no leader itself                          |
/// | `Append`      | the leader  | each voter  | that one lacks entries; again until it has them                   |
/// | `Appended`    | a voter     | the leader  | they are on its disk, or do not fit what it has                   |
/// | `Heartbeat`   | the leader  | each voter  | there is nothing to append                                        |
/// | `Heard`       | a voter     | the leader  | it has heard a heartbeat                                          |
/// | `AskLease`    | anybody     | the leader  | it answers reads for chains: see [`crate::lease`]                 |
/// | `Lease`       | the leader  | that one    | nobody else leads, and it is left out of none                     |
/// | `Propose`     | anybody     | a voter     | something is to change; and from there to the leader              |
/// | `Fetch`       | anybody     | a node      | that one has read more changes                                    |
/// | `Entries`     | that node   | who fetches | it has the next ones still                                        |
/// | `State`       | that node   | who fetches | it has not, or a node was let in                                  |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigLogMessage {
    /// "Do I get your vote?"
    RequestVote {
        /// In which election.
        term: Term,
        /// The candidate's last entry.
        last: EntryId,
        /// "Would I?": nothing is given yet, and nobody's term changes.
        is_trial: bool,
        /// The leader itself wants this: it is no reason to refuse that one hears it.
        is_called: bool,
    },
    /// "Lead in my place."
    TimeoutNow {
        /// The leader's.
        term: Term,
    },
    /// "You do", or "you do not".
    Vote {
        /// The latest election that the voter has heard of.
        term: Term,
        /// Which election was asked about.
        asked: Term,
        /// As in the question.
        is_trial: bool,
        /// Whether the candidate has it.
        is_given: bool,
    },
    /// "These come next."
    Append {
        /// The leader's.
        term: Term,
        /// The entry before the first of these.
        before: EntryId,
        /// The next ones, in order.
        entries: Vec<Entry>,
        /// Everything up to here is decided.
        committed: Epoch,
    },
    /// "I have them", or "they do not fit".
    Appended {
        /// The voter's.
        term: Term,
        /// Whether the entry before them was there.
        is_fitting: bool,
        /// Up to here it has what the leader has; where they do not fit, it may have.
        up_to: Epoch,
    },
    /// "I am still here."
    Heartbeat {
        /// The leader's.
        term: Term,
        /// Everything up to here is decided.
        committed: Epoch,
        /// When it was said, by the leader's clock.
        sent: Instant,
    },
    /// "So am I."
    Heard {
        /// The voter's.
        term: Term,
        /// That of the heartbeat.
        sent: Instant,
    },
    /// "May I answer reads alone?"
    AskLease {
        /// Of the question.
        name: u64,
    },
    /// "You may, for a while since you asked."
    Lease {
        /// That of the question.
        name: u64,
        /// If you have read all up to here.
        since: Epoch,
    },
    /// "Let this be decided."
    Propose {
        /// Up to which change whoever wants it had read.
        known: Epoch,
        /// What.
        change: Change,
        /// A voter has passed it on: it goes no further.
        is_passed_on: bool,
    },
    /// "What was decided behind this?"
    Fetch {
        /// The last change that the asker knows.
        after: Epoch,
    },
    /// "This."
    Entries {
        /// As in the question.
        after: Epoch,
        /// The next ones, in order.
        entries: Vec<Entry>,
    },
    /// "All changes up to this one have made this of the cluster."
    State {
        /// Which.
        read: EntryId,
        /// What has changed since the founding.
        rows: Vec<ClusterRow>,
    },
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
