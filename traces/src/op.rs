//! Client operations in a plan: the request, its coordinator, and the client's behavior when it gets no answer.

use crate::names::{self, Blob};
use quorate_core::types::id::NodeId;
use serde::{Deserialize, Serialize};

/// One client operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Op {
    /// The earliest start time. The operation also waits for the client's previous one to finish.
    pub at: u64,
    /// The operation's number, unique within the plan.
    pub op: u32,
    /// The client.
    #[serde(rename = "c", with = "names::client")]
    pub client: u32,
    /// The kind of operation.
    #[serde(rename = "do")]
    pub what: OpKind,
    /// The key.
    pub key: Blob,
    /// The value of a put.
    #[serde(rename = "val", default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Blob>,
    /// The TTL of a put or an expire operation. If absent, the value never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lasts: Option<Ttl>,
    /// The coordinator.
    #[serde(with = "names::node")]
    pub via: NodeId,
    /// The consistency level.
    #[serde(default, skip_serializing_if = "Level::is_keyspace")]
    pub level: Level,
    /// Whether the request carries the causal context that this client last saw for the key, so that a write supersedes
    /// it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub context: bool,
    /// If set, the request carries a forged version this many microseconds ahead of true time, or behind it if
    /// negative.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forged: Option<i64>,
    /// Whether the request carries an operation ID.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub id: bool,
    /// If set, the client disconnects after this long without waiting for the response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gone: Option<u64>,
    /// The client's retry behavior when the outcome is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<Retry>,
}

/// The kind of a client operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OpKind {
    /// Read.
    Get,
    /// Write.
    Put,
    /// Delete.
    Delete,
    /// Change the value's TTL.
    Expire,
    /// Compare-and-set: write only if the key still holds what this client last saw.
    Swap,
}

impl OpKind {
    /// Returns the name used in plans and reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Expire => "expire",
            Self::Swap => "swap",
        }
    }
}

/// The TTL of a value that expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Ttl {
    /// The value expires after this many microseconds.
    For(u64),
    /// The value keeps the expiry of the value it replaces.
    AsBefore,
}

/// A consistency level: the number of replicas that an operation waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// The keyspace's default.
    #[default]
    Keyspace,
    /// One replica.
    One,
    /// Two replicas.
    Two,
    /// A majority of the replicas.
    Quorum,
    /// All replicas.
    All,
    /// The given number of replicas.
    #[serde(rename = "homes")]
    Replicas(u8),
    /// One replica in the coordinator's region.
    LocalOne,
    /// A majority of the replicas in the coordinator's region.
    LocalQuorum,
    /// A majority of the replicas in each region.
    EachQuorum,
}

impl Level {
    /// One value of each variant.
    pub const ALL: [Self; 9] = [
        Self::Keyspace,
        Self::One,
        Self::Two,
        Self::Quorum,
        Self::All,
        Self::Replicas(1),
        Self::LocalOne,
        Self::LocalQuorum,
        Self::EachQuorum,
    ];

    fn is_keyspace(&self) -> bool {
        *self == Self::Keyspace
    }
}

/// A client's retry behavior when an outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Retry {
    /// Waits, then retries the same operation through `via`. The retry presents the version from the response or, for a
    /// chain, the same operation ID.
    Present {
        /// The delay before the retry.
        after: u64,
        /// The coordinator of the retry.
        #[serde(with = "names::node")]
        via: NodeId,
    },
    /// Resends the request to the same coordinator with the same operation ID, without waiting for the response.
    SameId {
        /// The delay before the retry.
        after: u64,
    },
}
