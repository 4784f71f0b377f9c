//! Scales the default sizes of caches and buffers down to this member's share of the memory, and divides the read
//! threads among the members of a host.

use std::path::Path;

use quorate_storage::sizing;

use super::load::{Config, Origin};
use super::value::Size;

/// The memory for which the defaults are meant. A machine of 4 GiB reports somewhat less than that.
const FULL_BYTES: u64 = 3_584 << 20;
/// Keeps each size within the range of its key.
const DIVISOR_MAX: u64 = 16;
/// With one thread, a slow read would hold up all others.
const READ_THREADS_MIN: usize = 2;
/// The block caches of a host together grow to at most this fraction of its memory.
const MEMORY_BYTES_PER_CACHE_BYTE: u64 = 4;

impl Config {
    /// Returns this configuration with the sizes that are not set halved until they fit its share of `memory_bytes`.
    pub(super) fn fitted_to(&self, memory_bytes: Option<u64>) -> Self {
        let share = self.share_of(memory_bytes.unwrap_or(FULL_BYTES));
        let divisor = FULL_BYTES.div_ceil(share.max(1)).next_power_of_two().min(DIVISOR_MAX);
        let mut fitted = self.clone();
        let (storage, limits) = (&mut fitted.sections.storage, &mut fitted.sections.limits);
        for (section, key, Size(bytes)) in [
            ("storage", "memtable", &mut storage.memtable),
            ("storage", "record_cache", &mut storage.record_cache),
            ("storage", "block_cache", &mut storage.block_cache),
            ("limits", "waiting", &mut limits.waiting),
            ("limits", "client_buffers", &mut limits.client_buffers),
            ("limits", "peer_buffer", &mut limits.peer_buffer),
        ] {
            if *self.origin(section, key) == Origin::Default {
                *bytes /= divisor;
            }
        }

        if *self.origin("storage", "read_threads") == Origin::Default && self.members_on_host() > 1 {
            storage.read_threads = storage.read_threads.div_ceil(self.members_on_host()).max(READ_THREADS_MIN);
        }
        fitted
    }

    /// Returns the size of a block cache that is not set, which grows with the data on disk.
    pub(super) fn grown_block_cache_bytes(&self, memory_bytes: Option<u64>) -> u64 {
        let least = self.sections.storage.block_cache.0;
        let most = self.share_of(memory_bytes.unwrap_or(0)) / MEMORY_BYTES_PER_CACHE_BYTE;
        sizing::block_cache_bytes(&Path::new(&self.sections.node.data_dir).join("tree"), least).min(most).max(least)
    }

    fn share_of(&self, memory_bytes: u64) -> u64 {
        memory_bytes / self.members_on_host() as u64
    }

    /// The key's range is checked only after the sizes are fitted.
    fn members_on_host(&self) -> usize {
        self.sections.node.members_on_host.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_sizes_that_are_not_set_follow_a_small_memory() {
        let config = Config::load(None, [], &["storage.memtable=64MiB".to_owned()]).unwrap();
        for (memory, buffers) in [(None, 512), (Some(3_900), 512), (Some(2_048), 256), (Some(512), 64), (Some(0), 32)] {
            let sections = config.fitted_to(memory.map(|mib| mib << 20)).sections;
            assert_eq!(
                (sections.limits.client_buffers, sections.storage.memtable),
                (Size(buffers << 20), Size(64 << 20))
            );
            let mut problems = Vec::new();
            sections.check(&mut problems);
            assert_eq!(problems, [""; 0]);
        }
    }

    #[test]
    fn members_of_a_host_divide_its_memory_and_read_threads() {
        for (members, buffers, threads) in [(1, 512, 16), (2, 512, 8), (4, 256, 4), (32, 32, 2)] {
            let config = Config::load(None, [], &[format!("node.members_on_host={members}")]).unwrap();
            let sections = config.fitted_to(Some(8 << 30)).sections;
            assert_eq!((sections.limits.client_buffers, sections.storage.read_threads), (Size(buffers << 20), threads));
        }
    }
}
