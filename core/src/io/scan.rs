//! The host's interface to the quorum scan: cursors, queries and pages.
//!
//! A client asks for each [`ScanPage`] with a [`ScanQuery`]. A
//! scan visits the partitions of each placement group in order, and the keys of a partition in byte order. No node
//! keeps state between pages, so a cursor is valid on any node, and across restarts and partition moves.
//!
//! With strict quorums, a key that is present throughout a scan is listed exactly once, and a key that was deleted
//! before it began is never listed. A scan is not a snapshot.

use crate::types::id::{GroupId, Key, PartitionId};
use crate::types::version::{Hlc, Version};
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use core::str::FromStr;
use serde::{Deserialize, Serialize};

/// A position in a scan. Cursors are ordered as a scan visits them. The text form is opaque and safe in a URL;
/// [`Self::START`] is `0`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ScanCursor {
    pub(crate) group: GroupId,
    pub(crate) partition: PartitionId,
    pub(crate) after: Option<Key>,
}

/// The request for one page of a scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanQuery {
    pub(crate) cursor: ScanCursor,
    pub(crate) limit: u32,
    pub(crate) has_values: bool,
    pub(crate) prefix: Bytes,
    pub(crate) only_partition: Option<PartitionId>,
}

/// One page of a scan. It covers one partition, or a part of it, and may be empty although more pages follow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScanPage {
    /// The keys that have a value, in byte order.
    pub entries: Vec<ScanEntry>,
    /// The cursor of the next page, or `None` at the end of the scan. It is never [`ScanCursor::START`].
    pub next: Option<ScanCursor>,
}

/// A key that has a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScanEntry {
    /// The key.
    pub key: Key,
    /// The key's newest version.
    pub version: Version,
    /// The live values, newest first. There is at least one, and more only in a `siblings` keyspace.
    pub values: Vec<ScanValue>,
}

/// One value of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScanValue {
    /// The value. Empty unless the query asked for values.
    pub value: Bytes,
    /// The absolute expiry time. It can be in the past for a chain key, which exists until its head has deleted it.
    pub expires_at: Option<Hlc>,
}

/// The reason why there is no page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ScanError {
    /// The cursor is malformed, or names a partition that this cluster does not have or that the query excludes.
    InvalidCursor,
    /// The request failed like any read. The response's outcome has the reason.
    Failed,
}

impl ScanCursor {
    /// The start of a scan.
    pub const START: Self = Self::at(GroupId(0), PartitionId(0));

    /// Returns the cursor at the start of a partition.
    pub const fn at(group: GroupId, partition: PartitionId) -> Self {
        Self { group, partition, after: None }
    }

    /// Returns the cursor after a key of this partition, or at its start for `None`.
    #[must_use]
    pub fn with_after(self, after: Option<Key>) -> Self {
        Self { after, ..self }
    }

    /// Returns the placement group.
    pub const fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the partition.
    pub const fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Returns the key after which the scan resumes, or `None` at the start of the partition.
    pub const fn after(&self) -> Option<&Key> {
        self.after.as_ref()
    }
}

impl fmt::Display for ScanCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::START {
            return f.write_str("0");
        }
        write!(f, "{}-{}", self.group.0, self.partition.0)?;
        let Some(key) = &self.after else { return Ok(()) };
        f.write_str("-")?;
        key.bytes().iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for ScanCursor {
    type Err = ScanError;

    fn from_str(text: &str) -> Result<Self, ScanError> {
        let parse = || {
            let mut parts = text.splitn(3, '-');
            let (group, partition) = (parts.next()?.parse().ok()?, parts.next().unwrap_or("0").parse().ok()?);
            let after = match parts.next() {
                Some(hex) => Some(Key::try_from(decode_hex(hex)?).ok()?),
                None => None,
            };
            Some(Self { group: GroupId(group), partition: PartitionId(partition), after })
        };
        // Only the canonical form is accepted, so that a cursor of plain `SCAN` is not mistaken for a group.
        parse().filter(|cursor| alloc::format!("{cursor}") == text).ok_or(ScanError::InvalidCursor)
    }
}

fn decode_hex(hex: &str) -> Option<Vec<u8>> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok()).collect()
}

impl ScanQuery {
    /// The default limit on the keys of a page.
    pub const LIMIT_DEFAULT: u32 = 1_000;
    /// The highest limit. A page also ends at about 1 MiB per replica.
    pub const LIMIT_MAX: u32 = 10_000;

    /// Creates a query for the keys at a cursor, without their values.
    pub const fn new(cursor: ScanCursor) -> Self {
        Self { cursor, limit: Self::LIMIT_DEFAULT, has_values: false, prefix: Bytes::new(), only_partition: None }
    }

    /// Sets the maximum number of keys in the page. It is clamped to 1 to [`Self::LIMIT_MAX`].
    #[must_use]
    pub fn with_limit(self, limit: u32) -> Self {
        Self { limit: limit.clamp(1, Self::LIMIT_MAX), ..self }
    }

    /// Sets whether the page includes values.
    #[must_use]
    pub fn with_values(self, has_values: bool) -> Self {
        Self { has_values, ..self }
    }

    /// Lists only the keys with this prefix. Other rows are not read, and groups without such keys are skipped.
    #[must_use]
    pub fn with_prefix(self, prefix: Bytes) -> Self {
        // No key is longer, so one more byte is enough to match none.
        Self { prefix: prefix.slice(..prefix.len().min(Key::BYTES_MAX + 1)), ..self }
    }

    /// Lists only the partition with this number, in every group. The scan still starts at [`ScanCursor::START`].
    #[must_use]
    pub fn with_partition(self, partition: PartitionId) -> Self {
        Self { only_partition: Some(partition), ..self }
    }

    /// Returns the same query at another cursor.
    #[must_use]
    pub fn with_cursor(self, cursor: ScanCursor) -> Self {
        Self { cursor, ..self }
    }

    /// Returns the cursor.
    pub const fn cursor(&self) -> &ScanCursor {
        &self.cursor
    }
}

impl ScanValue {
    /// Returns the expiry time in Unix milliseconds, rounded up so that a copy never expires early.
    pub fn expires_at_millis(&self) -> Option<u64> {
        self.expires_at.map(|at| at.expiry_time().as_micros().div_ceil(1_000))
    }
}

impl fmt::Display for ScanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InvalidCursor => {
                "invalid cursor or partition; pass the cursor of the previous page unchanged, or 0 to start again"
            }
            Self::Failed => "the page could not be read; retry with the same cursor",
        })
    }
}

impl core::error::Error for ScanError {}
