//! The released timers. A node does not use them: its host only needs the earliest deadline.

use alloc::collections::{BTreeMap, BTreeSet};
use quorate_node::types::id::RequestId;
use quorate_node::types::time::Instant;
use serde::{Deserialize, Serialize};

/// A timer, grouped by the protocol that owns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Timer {
    /// A timer of the identity protocol.
    Identity(IdentityTimer),
    /// A timer for applying configuration changes.
    Configuration(ConfigurationTimer),
    /// A coordinator timer.
    Coordinator(CoordinatorTimer),
    /// A hinted handoff timer.
    Hints(HintTimer),
    /// An anti-entropy timer.
    Repair(RepairTimer),
    /// A TTL expiry timer.
    Expiry(ExpiryTimer),
    /// A Raft timer.
    ConfigLog(ConfigLogTimer),
    /// A SWIM timer.
    Membership(MembershipTimer),
    /// A replica rebuild timer.
    Refill(RebuildTimer),
    /// A timer for cleaning up moved partitions.
    Vacate(CleanupTimer),
    /// A chain replication timer.
    Chain(ChainTimer),
    /// A data-loss handling timer.
    Losses(LossTimer),
}

/// Timers of the identity protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IdentityTimer {
    /// Resends the introduction to members that have not accepted this boot yet.
    Introduce,
}

/// Timers for applying configuration changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfigurationTimer {
    /// Retries persisting an entry's rows after the disk was full.
    File,
}

/// Coordinator timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CoordinatorTimer {
    /// Retries writes that wait for the clock: the restart hold has ended, or wall-clock trust may have changed.
    Wall,
    /// Resends a request to replicas that have not responded, or fails it at its deadline.
    Request(RequestId),
}

/// Hinted handoff timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HintTimer {
    /// Checks whether a replica with pending hints is reachable again.
    Look,
    /// Requests more of the hints that other nodes hold for this one.
    Answer,
}

/// Anti-entropy timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RepairTimer {
    /// Starts a comparison with the next replica.
    Round,
    /// Rechecks the differences found.
    LookAgain,
}

/// TTL expiry timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ExpiryTimer {
    /// Removes expired values.
    Look,
}

/// Raft timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfigLogTimer {
    /// Starts an election unless a message from the leader arrives first.
    Election,
    /// Sends the leader's heartbeats.
    Heartbeat,
    /// Retries a log write after the disk was full.
    Write,
}

/// SWIM timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MembershipTimer {
    /// Sends indirect probes for a member that has not responded, or probes the next member.
    Probe,
    /// Fires when the earliest suspicion times out.
    Suspects,
    /// Gossips recent updates to a few more members.
    News,
}

/// Replica rebuild timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RebuildTimer {
    /// Repeats the data requests for out-of-sync replicas.
    Look,
}

/// Timers for cleaning up moved partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CleanupTimer {
    /// Deletes the local data of partitions that have moved away.
    Look,
}

/// Chain replication timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ChainTimer {
    /// Checks for pending work and unresponsive members.
    Look,
}

/// Data-loss handling timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LossTimer {
    /// Checks which damaged replicas can be abandoned and rebuilt.
    Look,
}

macro_rules! timer_from {
    ($($variant:ident($inner:ty),)*) => {$(
        impl From<$inner> for Timer {
            fn from(timer: $inner) -> Self {
                Self::$variant(timer)
            }
        }
    )*};
}

timer_from! {
    Identity(IdentityTimer),
    Configuration(ConfigurationTimer),
    Coordinator(CoordinatorTimer),
    Hints(HintTimer),
    Repair(RepairTimer),
    Expiry(ExpiryTimer),
    ConfigLog(ConfigLogTimer),
    Membership(MembershipTimer),
    Refill(RebuildTimer),
    Vacate(CleanupTimer),
    Chain(ChainTimer),
    Losses(LossTimer),
}

/// A set of pending timers. Due timers fire in deadline order, with ties broken by the order of [`Timer`].
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Timers {
    by_deadline: BTreeSet<(Instant, Timer)>,
    deadlines: BTreeMap<Timer, Instant>,
}

impl Timers {
    /// Sets or moves a timer.
    pub fn set(&mut self, timer: impl Into<Timer>, at: Instant) {
        let timer = timer.into();
        self.cancel(timer);
        self.deadlines.insert(timer, at);
        self.by_deadline.insert((at, timer));
    }

    /// Cancels a timer. Does nothing if it is not set.
    pub fn cancel(&mut self, timer: impl Into<Timer>) {
        let timer = timer.into();
        if let Some(at) = self.deadlines.remove(&timer) {
            self.by_deadline.remove(&(at, timer));
        }
    }

    /// Returns whether a timer is set.
    pub fn is_set(&self, timer: impl Into<Timer>) -> bool {
        self.deadlines.contains_key(&timer.into())
    }

    /// Returns the earliest deadline.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.by_deadline.first().map(|&(at, _)| at)
    }

    /// Removes and returns the earliest timer that is due.
    pub fn pop_due(&mut self, now: Instant) -> Option<Timer> {
        let &(_, timer) = self.by_deadline.first().filter(|(at, _)| *at <= now)?;
        self.cancel(timer);
        Some(timer)
    }
}
