//! The storage engine's share of the process's file descriptors.

use rustix::process::{Resource, getrlimit};

/// The descriptors that stay with connections before tables get more than their minimum.
const CONNECTIONS: u64 = 32_768;
/// Enough tables of 64 MiB for 4 TiB.
const TABLES_MAX: u64 = 65_536;

/// Returns how many table files an LSM tree may keep open, given the current limit on open files.
pub fn open_tables_max() -> usize {
    share_of(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)) as usize
}

/// An eighth of a small limit, up to 256, and an eighth of what a large one has beyond [`CONNECTIONS`].
fn share_of(limit: u64) -> u64 {
    (limit / 8).clamp(8, 256).max(limit.saturating_sub(CONNECTIONS) / 8).min(TABLES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_get_more_descriptors_only_from_a_large_limit() {
        let limits = [32, 1_024, 32_768, 65_536, 524_288, u64::MAX];
        assert_eq!(limits.map(share_of), [8, 128, 256, 4_096, 61_440, 65_536]);
    }
}
