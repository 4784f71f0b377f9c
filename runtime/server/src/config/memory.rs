//! Scales the default sizes of caches and buffers down to the memory that the process may use.

use super::load::{Config, Origin};
use super::value::Size;

/// The memory for which the defaults are meant. A machine of 4 GiB reports somewhat less than that.
const FULL_BYTES: u64 = 3_584 << 20;
/// Keeps each size within the range of its key.
const DIVISOR_MAX: u64 = 16;

impl Config {
    /// Returns this configuration with the sizes that are not set halved until they fit `memory_bytes`.
    pub(super) fn fitted_to(&self, memory_bytes: Option<u64>) -> Self {
        let divisor =
            FULL_BYTES.div_ceil(memory_bytes.unwrap_or(FULL_BYTES).max(1)).next_power_of_two().min(DIVISOR_MAX);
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
        fitted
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
}
