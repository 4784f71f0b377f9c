//! Run digest: a 64-bit hash of everything that happened, used to check that two runs were identical.
//!
//! It uses folded multiplication (the mixing step of wyhash). Two words cost one multiplication, which is cheap enough
//! to leave always on.

use quorate_core::types::version::Content;
use serde::{Deserialize, Serialize};

/// The running hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest(u64);

impl Default for Digest {
    fn default() -> Self {
        Self(0x71d6_7fff_eda6_0000)
    }
}

impl Digest {
    /// Mixes two words into the hash.
    pub(crate) fn fold(&mut self, a: u64, b: u64) {
        let wide = u128::from(self.0 ^ a ^ 0x9e37_79b9_7f4a_7c15) * u128::from(b ^ 0xe703_7ed1_a0b4_28db);
        // Add the previous state, so that a zero factor does not erase it.
        self.0 = ((wide as u64) ^ ((wide >> 64) as u64)).wrapping_add(self.0.rotate_left(23)).wrapping_add(a);
    }

    /// Returns the current hash.
    pub(crate) fn value(self) -> u64 {
        self.0
    }
}

/// Hashes a value. Never returns 0, which is reserved for "no value".
pub(crate) fn value_hash(value: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(value).max(1)
}

/// Hashes a value or tombstone. A tombstone hashes to 0.
pub(crate) fn content_hash(content: &Content) -> u64 {
    match content {
        Content::Value(value) => value_hash(value),
        Content::Tombstone => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest_of(words: &[(u64, u64)]) -> u64 {
        let mut digest = Digest::default();
        words.iter().for_each(|&(a, b)| digest.fold(a, b));
        digest.value()
    }

    #[test]
    fn digest_depends_on_order_and_on_every_word() {
        let base = digest_of(&[(1, 2), (3, 4)]);
        let others = [&[(3, 4), (1, 2)][..], &[(1, 2), (3, 5)], &[(0, 2), (3, 4)], &[(1, 2)], &[(2, 1), (3, 4)]];
        for other in others {
            assert_ne!(digest_of(other), base, "{other:?}");
        }
        let zeroing = 0xe703_7ed1_a0b4_28db;
        assert_ne!(
            digest_of(&[(1, 1), (5, zeroing)]),
            digest_of(&[(2, 1), (5, zeroing)]),
            "a zero factor must not erase the earlier state"
        );
    }
}
