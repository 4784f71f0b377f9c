//! The limits on the siblings of one key, for ordinary puts and for those of a restore.

use quorate_core::types::config::Config;

/// The highest `Config::siblings_max`. It exceeds what the largest number of replicas can accept together.
const RESTORED_VALUES_MAX: u16 = 1_024;
/// What a replica adds to the size of each sibling when it applies its limit.
const SIBLING_OVERHEAD_BYTES: usize = 64;

/// The siblings that a replica accepts for one key.
#[derive(Clone, Copy, Debug)]
pub struct SiblingLimits {
    /// Their number.
    pub values_max: u16,
    /// Their total [size](Self::size_of). A sole value is always accepted.
    pub bytes_max: u32,
}

impl SiblingLimits {
    /// Returns the limits of an ordinary put in a keyspace with this many replicas.
    pub fn ordinary(replicas: u8) -> Self {
        let config = Config::default();
        Self { values_max: config.siblings_max, bytes_max: config.record_bytes_max / (2 * u32::from(replicas)) }
    }

    /// Returns the limits that replace these for `Q.PUT ... RESTORE`.
    ///
    /// The size only doubles, which uses the reserve for partition moves: the records of all replicas must still fit into
    /// one when they are merged. It stays within the limit for a single replica, which one reply can hold.
    pub fn for_restore(self) -> Self {
        Self { values_max: RESTORED_VALUES_MAX, bytes_max: Self::ordinary(1).bytes_max.min(2 * self.bytes_max) }
    }

    /// Returns the size that siblings of these lengths count as.
    pub fn size_of(lengths: impl Iterator<Item = usize>) -> usize {
        lengths.map(|length| length + SIBLING_OVERHEAD_BYTES).sum()
    }
}
