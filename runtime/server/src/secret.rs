//! A wrapper that keeps secrets out of logs and other output.

use std::fmt;

/// A password or a secret shared by the members. `Debug` and `Display` print `***`.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<u8>);

impl Secret {
    /// Wraps `bytes` as a secret.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Self {
        Self(bytes.into())
    }

    /// Returns the raw bytes, for deriving other values from the secret.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns whether `offered` equals the secret. The running time does not depend on where they differ.
    pub fn matches(&self, offered: &[u8]) -> bool {
        // `blake3::Hash` compares in constant time, and has the same length for any input.
        blake3::hash(&self.0) == blake3::hash(offered)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}
impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Returns a seed that no client can predict.
#[cfg(feature = "process")]
pub(crate) fn random_seed() -> u64 {
    use std::hash::{BuildHasher, RandomState};

    RandomState::new().hash_one(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_identical_bytes_match() {
        let secret = Secret::new("hunter2");
        for (offered, expected) in
            [("hunter2", true), ("hunter", false), ("hunter22", false), ("", false), ("hunter2hunter2", false)]
        {
            assert_eq!(secret.matches(offered.as_bytes()), expected, "{offered}");
        }
        assert!(Secret::new("").matches(b""));
        assert!(!Secret::new("").matches(b"\0"));
    }

    #[test]
    fn debug_and_display_are_redacted() {
        let secret = Secret::new("hunter2");
        assert_eq!(format!("{secret:?} {secret}"), "*** ***");
    }
}
