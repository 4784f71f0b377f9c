//! What clients do in a plan: who asks what of whom, and what comes of an answer that does not come.

use crate::names::{self, Blob};
use quorate_core::types::id::NodeId;
use serde::{Deserialize, Serialize};

/// One client operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Op {
    /// Not before this time, and not before the client's operation before it has ended.
    pub at: u64,
    /// Its number, unique in the plan.
    pub op: u32,
    /// Who asks.
    #[serde(rename = "c", with = "names::client")]
    pub client: u32,
    /// What to do.
    #[serde(rename = "do")]
    pub what: Do,
    /// Which key.
    pub key: Blob,
    /// What a put writes.
    #[serde(rename = "val", default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Blob>,
    /// How long the value lasts: of a put, and of what says so anew. For ever if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lasts: Option<Lasts>,
    /// Which coordinator.
    #[serde(with = "names::node")]
    pub via: NodeId,
    /// How many homes.
    #[serde(default, skip_serializing_if = "Level::is_keyspace")]
    pub level: Level,
    /// Carries the version that this client last saw of the key, so that the write goes above it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub context: bool,
    /// Carries a version that nobody has given it, so many microseconds ahead of true time; behind it if negative.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forged: Option<i64>,
    /// Carries an operation id.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub id: bool,
    /// The client goes away after so long, without waiting for the answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gone: Option<u64>,
    /// What the client does when the outcome is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<Retry>,
}

/// What an operation does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Do {
    /// Read.
    Get,
    /// Write.
    Put,
    /// Delete.
    Delete,
    /// Say anew how long the value lasts.
    Expire,
    /// Write, if the key still holds what this client last saw of it.
    Swap,
}

impl Do {
    /// The word that stands in plans and in what is told of a run.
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

/// How long a value lasts that does not last for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Lasts {
    /// So many microseconds.
    For(u64),
    /// As long as the value that it replaces.
    AsBefore,
}

/// How many homes an operation waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// What the keyspace says.
    #[default]
    Keyspace,
    /// One home.
    One,
    /// Two homes.
    Two,
    /// A majority.
    Quorum,
    /// Every home.
    All,
    /// So many homes.
    Homes(u8),
    /// One home in the coordinator's region.
    LocalOne,
    /// A majority of the homes in the coordinator's region.
    LocalQuorum,
    /// A majority of the homes in each region.
    EachQuorum,
}

impl Level {
    /// Each kind once.
    pub const ALL: [Self; 9] = [
        Self::Keyspace,
        Self::One,
        Self::Two,
        Self::Quorum,
        Self::All,
        Self::Homes(1),
        Self::LocalOne,
        Self::LocalQuorum,
        Self::EachQuorum,
    ];

    fn is_keyspace(&self) -> bool {
        *self == Self::Keyspace
    }
}

/// What a client does when an outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Retry {
    /// Waits so long, then asks this coordinator with the version that the answer named, or in a chain with the same operation id: the
    /// same operation.
    Present {
        /// How long it waits first.
        after: u64,
        /// Whom it asks.
        #[serde(with = "names::node")]
        via: NodeId,
    },
    /// Does not wait for the answer: asks the same coordinator again after so long, with the same operation id.
    SameId {
        /// When it asks again.
        after: u64,
    },
}
