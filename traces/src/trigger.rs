//! Triggers: operations and faults that start at a transition of the cluster instead of at a fixed time.

use serde::{Deserialize, Serialize};

/// A reaction to one occurrence of a transition, before the faults heal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TriggerPlan {
    /// The transition.
    pub on: Transition,
    /// The number of its occurrences to let pass first.
    #[serde(default)]
    pub skip: u16,
    /// The size of a burst of operations on the key or partition concerned. They repeat earlier ones of the plan.
    #[serde(default)]
    pub ops: u8,
    /// A fault of the node that makes the transition, and its duration in microseconds.
    #[serde(default)]
    pub fault: Option<(TriggeredFault, u32)>,
}

/// A step of a node that opens a short window for races.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Transition {
    /// It applies a change of the replicas of a key, such as the start or the end of a move.
    Move,
    /// It replays a record to a replica.
    Handoff,
    /// It serves again after a restart.
    Rejoin,
    /// It sends or stores the rows that a joining chain member lacks.
    ChainJoin,
    /// It grants a vote or becomes the leader.
    Election,
    /// It purges, expires or drops data.
    Removal,
    /// It asks the replicas to confirm tombstones.
    GcConfirm,
    /// It asks the members whether they have hints for a partition that it collects.
    GcDrain,
    /// It proposes the fence of a GC round.
    GcFence,
    /// It begins to stream a partition.
    Stream,
    /// It asks other nodes for a page of a scan.
    Scan,
    /// It prepares its disk for a higher cluster version.
    Upgrade,
    /// It learns that a prefix is reserved for a new keyspace.
    NewKeyspace,
    /// It acknowledges Raft entries, and so has entries of which it does not know whether they are committed.
    Acknowledgement,
}

/// A temporary fault of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum TriggeredFault {
    /// The machine crashes, and may lose what it has not synced.
    Crash,
    /// The process is paused.
    Pause,
    /// The node is partitioned from all others.
    Partition,
    /// Each write and each sync takes a quarter of the fault's duration longer.
    SlowDisk,
}

impl TriggerPlan {
    /// Creates a trigger for a burst of `ops` operations at the first occurrence of a transition.
    pub fn new(on: Transition, ops: u8) -> Self {
        Self { on, skip: 0, ops, fault: None }
    }
}

impl std::fmt::Display for TriggerPlan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} number {} triggers {} operations", self.on, u32::from(self.skip) + 1, self.ops)?;
        self.fault.map_or(Ok(()), |(fault, micros)| write!(f, " and a {fault:?} of {micros} µs"))
    }
}
