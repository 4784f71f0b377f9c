//! The steps of a run whose requests come from the server's front end: an application's test, or the scenario `resp`.
//!
//! The simulator contains neither the front end nor its clients. A trace therefore holds the inputs that they gave to the
//! nodes, and the result that they reached. That result stands for a replay only if the nodes answer as they did.

use crate::names;
use quorate_core::Input;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Regional;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The settings and the end of such a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FrontendPlan {
    /// The default level of each keyspace that has one, by prefix.
    pub levels: Vec<(String, Regional)>,
    /// `None` until the plan has been run.
    pub end: Option<FrontendEnd>,
}

/// The result that the clients of a run reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FrontendEnd {
    /// The time at which they finished.
    pub at: u64,
    /// A hash of the nodes' responses and their times.
    #[serde(with = "names::digest")]
    pub responses: u64,
    /// A hash of the bytes on the clients' connections.
    #[serde(with = "names::digest")]
    pub traffic: u64,
    /// The name of the violated property, and a description.
    pub violation: Option<(String, String)>,
}

/// An input that a front end gave to its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FrontendInput {
    /// The time. It follows all other events of that time.
    pub at: u64,
    /// The node.
    #[serde(with = "names::node")]
    pub n: NodeId,
    /// The input, as in a node trace.
    #[serde(deserialize_with = "crate::recording::format1::deserialize_input")]
    pub input: Box<Input>,
}

/// A fault of the connections between clients and nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConnectionFault {
    /// The start.
    pub at: u64,
    /// The end.
    pub until: u64,
    /// The affected connections.
    pub of: Connections,
    /// The effect on them.
    pub kind: ConnectionFaultKind,
}

/// A set of client connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Connections {
    /// Every connection.
    All,
    /// Those to one node.
    Node(#[serde(with = "names::node")] NodeId),
    /// Those of the clients on one of [`Connections::MACHINES`] machines, on which they are placed in turn.
    Machine(u32),
    /// Those of one such machine to one node.
    Between(u32, #[serde(with = "names::node")] NodeId),
}

/// The effect of a [`ConnectionFault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConnectionFaultKind {
    /// Data arrives in small pieces, and little of it fits in a socket.
    Split,
    /// Requests arrive only when the fault ends.
    StallRequests,
    /// Replies arrive only when the fault ends.
    StallReplies,
    /// Half of the writes of a client are cut short, and reset their connection.
    LoseRequests,
    /// The same for the writes of a node.
    LoseReplies,
}

impl Connections {
    /// The number of machines that run clients.
    pub const MACHINES: u32 = 3;
}

impl fmt::Display for ConnectionFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} until {}.{:06}s", self.of, self.kind, self.until / 1_000_000, self.until % 1_000_000)
    }
}

impl fmt::Display for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all client connections"),
            Self::Node(node) => write!(f, "client connections to {node}"),
            Self::Machine(number) => write!(f, "connections of client machine {number}"),
            Self::Between(number, node) => write!(f, "connections of client machine {number} to {node}"),
        }
    }
}

impl fmt::Display for ConnectionFaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Split => "split their data",
            Self::StallRequests => "hold back requests",
            Self::StallReplies => "hold back replies",
            Self::LoseRequests => "reset during requests",
            Self::LoseReplies => "reset during replies",
        })
    }
}
