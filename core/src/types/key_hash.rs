//! The hash function of the Merkle trees. Its results are stored and exchanged, so it must never change.

use crate::types::version::Summary;

/// Number of leaves per partition.
pub(crate) const LEAVES: usize = 256;

/// The hash of a key, which determines its leaf and seeds its entry hash. The seed derives from the cluster, so an
/// outsider cannot choose colliding keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyHash(u64);

impl KeyHash {
    pub(crate) fn of(seed: u64, key: &[u8]) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64_with_seed(key, seed))
    }

    pub(crate) fn leaf(self) -> usize {
        (self.0 >> 56) as usize
    }

    /// Returns the entry hash of this key with the given summary, or 0 if the key is absent.
    pub(crate) fn entry_hash(self, summary: &Summary) -> u64 {
        if summary.is_absent() { 0 } else { summary.hash(self.0) }
    }
}
