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

    /// Returns whether `offered` equals the secret. The running time depends only on the length of `offered`.
    pub fn matches(&self, offered: &[u8]) -> bool {
        // Compare every offered byte with some byte of the secret. An early return would reveal the length of the
        // matching prefix.
        let secret_byte = |index: usize| self.0.get(index % self.0.len().max(1)).copied().unwrap_or(0);
        let difference = offered
            .iter()
            .enumerate()
            .fold(0u8, |accumulated, (index, byte)| accumulated | (byte ^ secret_byte(index)));
        std::hint::black_box(difference) == 0 && offered.len() == self.0.len()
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
