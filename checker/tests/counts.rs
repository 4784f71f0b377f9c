//! The number of histories that a comparison with brute force generates.

use crate::scaled::scaled;

/// Returns `QUORATE_CHECKER_HISTORIES` if it is set, and otherwise the small or the full count.
pub(crate) fn histories(small: u64, full: u64) -> u64 {
    match std::env::var("QUORATE_CHECKER_HISTORIES") {
        Ok(count) => count.parse().expect("QUORATE_CHECKER_HISTORIES should be a number"),
        Err(_) => scaled(small, full),
    }
}
