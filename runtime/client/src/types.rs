//! The arguments and results of requests.

use std::time::Duration;

/// A consistency level: how many replicas must answer. Linearizable keyspaces ignore it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Level {
    /// The level of the key's keyspace.
    #[default]
    Keyspace,
    /// One replica.
    One,
    /// A majority of the replicas.
    Quorum,
    /// All replicas.
    All,
    /// This number of replicas.
    Replicas(u8),
    /// One replica in the region of the node that serves the request.
    LocalOne,
    /// A majority of the replicas in that region.
    LocalQuorum,
    /// A majority of the replicas in each region.
    EachQuorum,
}

/// A key as a read found it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The values, newest first: none if the key is missing, and several if it has siblings.
    pub values: Vec<Vec<u8>>,
    /// The version of the newest value or deletion.
    pub version: String,
    /// The remaining TTL of the newest value.
    pub ttl: Option<Duration>,
    /// The time until all values have expired, unless one never does.
    pub(crate) ttl_max: Option<Duration>,
    pub(crate) context: Vec<u8>,
    /// Whether the read found a value. The caller may have taken the values out since.
    pub(crate) has_value: bool,
}

/// A durable write.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// The version of the write. A chain does not report that of a delete with [`replacing`](crate::Write::replacing),
    /// which therefore gets the key's version afterwards if it is still missing, and otherwise the replaced one.
    pub version: String,
}

/// The condition of a compare-and-set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expected<'a> {
    /// The key has no value.
    Missing,
    /// The key has this value.
    Value(&'a [u8]),
    /// The key has this version, from an [`Entry`] or a [`Written`].
    Version(&'a str),
}

/// The end of a value that is being written.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Expiry {
    After(Duration),
    /// The time since the Unix epoch, on the cluster's clocks.
    At(Duration),
}

impl Expiry {
    /// Returns the name and the argument of the option of `Q.PUT`.
    pub(crate) fn option(self) -> (&'static str, String) {
        match self {
            Self::After(ttl) => ("TTL", millis(ttl)),
            Self::At(time) => ("PXAT", millis(time)),
        }
    }
}

impl Level {
    /// Returns the argument of the option `LEVEL`.
    pub(crate) fn name(self) -> Option<String> {
        let name = match self {
            Self::Keyspace => return None,
            Self::Replicas(count) => return Some(count.to_string()),
            Self::One => "one",
            Self::Quorum => "quorum",
            Self::All => "all",
            Self::LocalOne => "local_one",
            Self::LocalQuorum => "local_quorum",
            Self::EachQuorum => "each_quorum",
        };
        Some(name.to_owned())
    }
}

impl Entry {
    /// Returns the newest value.
    pub fn value(&self) -> Option<&[u8]> {
        self.values.first().map(Vec::as_slice)
    }
}

/// Formats a duration in whole milliseconds, rounded up.
pub(crate) fn millis(duration: Duration) -> String {
    u64::try_from(duration.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX).to_string()
}
