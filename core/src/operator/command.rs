//! The commands that an operator can give, and their timeouts.

use crate::cluster::{Amendment, ClusterVersion};
use crate::types::id::Epoch;
use crate::types::time::Duration;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// An operator's command. Nodes are identified by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// Admits a new node. It never takes the place of a member.
    Add(String),
    /// Readmits a member that has lost its data, and waits until its replicas are rebuilt.
    Replace(String),
    /// Moves a member's data to the others and removes it.
    Remove(String),
    /// Removes a member that will never return, without waiting for its data.
    RemoveLost(String),
    /// Restores the cluster through this survivor, giving up the writes that only lost members held.
    Recover(String),
    /// Raises every member's disk format, and then the cluster version.
    Upgrade(ClusterVersion),
    /// Commits amendments in order, and then waits until they have taken full effect.
    Amend {
        /// The amendments. Those that are already in effect are skipped.
        amendments: Vec<Amendment>,
        /// The command is refused if the layout has changed since this epoch. `None` stands for the first survey's.
        planned_at: Option<Epoch>,
    },
    /// Admits every new node whose peer address has this host.
    AddHost(String),
    /// Like `Remove`, for every member whose peer address has this host.
    RemoveHost(String),
    /// Like `RemoveLost`, for every member whose peer address has this host.
    RemoveLostHost(String),
}

/// All durations that the procedures depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Timeouts {
    /// The pause between two surveys.
    pub poll: Duration,
    /// The time after which an instruction is repeated if its effect does not show.
    pub retry: Duration,
    /// The time within which the members notice that a node has stopped, started or asked to join.
    pub detection: Duration,
    /// The time within which a new node asks to join. It may first have to restart, because another one took its id.
    pub new_node: Duration,
    /// The time without a leader after which the majority is assumed lost. It must allow for several elections.
    pub majority_lost: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            poll: Duration::from_millis(250),
            retry: Duration::from_secs(1),
            detection: Duration::from_secs(5),
            new_node: Duration::from_secs(30),
            majority_lost: Duration::from_secs(4),
        }
    }
}

impl Timeouts {
    /// Returns every duration scaled to `percent` of its value.
    #[must_use]
    pub fn scaled(self, percent: u64) -> Self {
        let scale = |time: Duration| Duration::from_micros(time.as_micros().saturating_mul(percent) / 100);
        Self {
            poll: scale(self.poll),
            retry: scale(self.retry),
            detection: scale(self.detection),
            new_node: scale(self.new_node),
            majority_lost: scale(self.majority_lost),
        }
    }
}
