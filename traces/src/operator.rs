//! Operator steps: the commands that a plan gives to its cluster, and what its operator does to machines.

use crate::names;
use crate::shape::KeyspacePlan;
use quorate_core::types::id::NodeId;
use serde::{Deserialize, Serialize};

/// An operator's action, and its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct OperatorStep {
    /// The earliest time. A step also waits for the end of bootstrap.
    pub at: u64,
    /// The action.
    #[serde(rename = "operator")]
    pub action: OperatorAction,
    /// The time after which a command is interrupted, if it has not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub within: Option<u64>,
    /// Whether the command was planned against the state at bootstrap, however much has changed since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stale: bool,
}

/// A `quorate cluster` command, or an action on a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum OperatorAction {
    /// `cluster add`.
    Add(#[serde(with = "names::node")] NodeId),
    /// `cluster replace`.
    Replace(#[serde(with = "names::node")] NodeId),
    /// `cluster remove`.
    Remove(#[serde(with = "names::node")] NodeId),
    /// `cluster remove --lost`.
    RemoveLost(#[serde(with = "names::node")] NodeId),
    /// `cluster upgrade`.
    Upgrade,
    /// `cluster weight`; a weight of 0 is `cluster drain`.
    Weight(#[serde(with = "names::node")] NodeId, u16),
    /// `cluster rebalance pause`.
    Pause,
    /// `cluster rebalance resume`.
    Resume,
    /// `cluster rebalance abort`.
    Abort,
    /// `cluster keyspace levels`, with the prefix, R and W.
    Levels(String, u8, u8),
    /// `cluster keyspace replicas`, with the prefix, N and the count of each region, if any.
    Replicas(String, u8, Vec<u8>),
    /// `cluster keyspace add`.
    AddKeyspace(KeyspacePlan),
    /// `cluster keyspace cancel`, with the prefix.
    CancelKeyspace(String),
    /// Records a new address for a member.
    Move(#[serde(with = "names::node")] NodeId),
    /// Restarts a node with a build that supports this cluster version at most. At time 0, sets its first build.
    Install(#[serde(with = "names::node")] NodeId, u32),
    /// Takes a machine and its disk away for good.
    Destroy(#[serde(with = "names::node")] NodeId),
    /// Gives the first node the name of the second, for the whole run.
    ReuseName(#[serde(with = "names::node")] NodeId, #[serde(with = "names::node")] NodeId),
    /// Gives the first node the address of the second, for the whole run.
    ReuseAddress(#[serde(with = "names::node")] NodeId, #[serde(with = "names::node")] NodeId),
    /// Stops a machine that the operator then presumes lost. It returns with its disk once the others have a majority.
    Abandon(#[serde(with = "names::node")] NodeId),
    /// `cluster recover`, with this survivor.
    Recover(#[serde(with = "names::node")] NodeId),
    /// `cluster upgrade` to this cluster version.
    UpgradeTo(u32),
}

impl OperatorAction {
    /// Returns the nodes that the action names.
    pub fn nodes(&self) -> Vec<NodeId> {
        match *self {
            Self::Add(node)
            | Self::Replace(node)
            | Self::Remove(node)
            | Self::RemoveLost(node)
            | Self::Weight(node, _)
            | Self::Move(node)
            | Self::Install(node, _)
            | Self::Destroy(node)
            | Self::Abandon(node)
            | Self::Recover(node) => vec![node],
            Self::ReuseName(node, other) | Self::ReuseAddress(node, other) => vec![node, other],
            Self::Upgrade
            | Self::UpgradeTo(_)
            | Self::Pause
            | Self::Resume
            | Self::Abort
            | Self::Levels(..)
            | Self::Replicas(..)
            | Self::AddKeyspace(_)
            | Self::CancelKeyspace(_) => Vec::new(),
        }
    }
}

impl OperatorStep {
    /// Creates a step that is not interrupted.
    pub fn new(at: u64, action: OperatorAction) -> Self {
        Self { at, action, within: None, is_stale: false }
    }
}

impl std::fmt::Display for OperatorStep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "operator: {:?}", self.action)?;
        self.within.map_or(Ok(()), |within| write!(f, ", interrupted after {within} µs"))
    }
}
