//! The availability of a keyspace at its own default levels. `PartitionHealth` counts only majorities.

use serde::{Deserialize, Serialize};

/// The partitions in which a keyspace's requests fail at its default levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Availability {
    /// The number of partitions in which reads fail.
    pub unreadable: u64,
    /// The number of partitions in which writes fail.
    pub unwritable: u64,
    /// The number of additional members that may fail, in any combination, without a request failing.
    pub failures_tolerated: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyspaceHealth {
    /// With escapes for bytes that are not printable ASCII.
    pub(crate) prefix: String,
    pub(crate) availability: Availability,
    /// Whether requests fail in a partition that `PartitionHealth` counts as available.
    pub(crate) fails_despite_majority: bool,
}

impl Availability {
    /// Describes the requests that fail, given the number of `all` partitions. Returns `None` if none does.
    pub fn describe_failures(&self, all: u64) -> Option<String> {
        let share = |count| if count == all { format!("all {all}") } else { format!("{count} of {all}") };
        Some(match (self.unreadable, self.unwritable) {
            (0, 0) => return None,
            (0, writes) => format!("writes fail in {} partitions", share(writes)),
            (reads, 0) => format!("reads fail in {} partitions", share(reads)),
            (reads, writes) if reads == writes => format!("reads and writes fail in {} partitions", share(reads)),
            (reads, writes) => format!("reads fail in {} partitions, and writes in {writes}", share(reads)),
        })
    }
}
