//! Future versions: a per-key record of versions that are too far ahead of this node's clock.
//!
//! Suppose that a majority of clocks was wrong, timestamped a value an hour ahead, and was then corrected. For that hour,
//! every write to the key would be stored twice (see `write`), and would miss the value if only a minority holds it. So
//! the coordinator records such a version when a replica reports it. The next write to the key queries a quorum first,
//! and takes the successor of the highest version known to the quorum or to this table.
//!
//! The table is not needed for safety.

use crate::types::id::Key;
use crate::types::limits::{Limit, Limits};
use crate::types::version::Version;
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// Approximate size of an entry, excluding its key.
const ENTRY_BYTES: usize = 96;

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct FutureVersions {
    versions: BTreeMap<Key, Version>,
    bytes: usize,
}

fn entry_bytes(key: &Key) -> usize {
    key.bytes().len() + ENTRY_BYTES
}

impl FutureVersions {
    /// Returns the highest future version recorded for a key.
    pub(super) fn get(&self, key: &Key) -> Option<Version> {
        self.versions.get(key).copied()
    }

    /// Records a future version that a replica has reported.
    pub(super) fn record(&mut self, key: &Key, version: Version, limits: &Limits) {
        if let Some(known) = self.versions.get_mut(key) {
            *known = version.max(*known);
            return;
        }
        self.bytes += entry_bytes(key);
        // Evict first. If the new key were evicted at once for being the lowest, it would never be recorded.
        while limits.is_exceeded(Limit::FutureVersionBytes, self.bytes)
            && let Some((evicted, _)) = self.versions.pop_first()
        {
            self.bytes -= entry_bytes(&evicted);
        }
        self.versions.insert(key.clone(), version);
    }

    /// Removes a key once the clock has passed its version.
    pub(super) fn forget(&mut self, key: &Key) {
        if self.versions.remove(key).is_some() {
            self.bytes -= entry_bytes(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::version::Hlc;

    #[test]
    fn keeps_highest_version_and_bounds_its_size() {
        let version = |ticks| Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT };
        let key = |number: u32| Key::new(alloc::format!("{number:0>1000}").into_bytes().into()).unwrap();
        let (mut table, limits) = (FutureVersions::default(), Limits::default());
        for ticks in [5, 9, 7] {
            table.record(&key(9_999), version(ticks), &limits);
        }
        assert_eq!(table.get(&key(9_999)), Some(version(9)));
        (0..9_000).for_each(|number| table.record(&key(number), version(1), &limits));
        assert!(table.bytes <= 4 << 20 && table.versions.len() > 3_000, "{}", table.versions.len());
        assert_eq!((table.get(&key(9_999)), table.get(&key(0))), (Some(version(9)), None));
        table.record(&key(0), version(2), &limits);
        assert_eq!(table.get(&key(0)), Some(version(2)), "a full table takes a key that is below all of its own");
        let keys: alloc::vec::Vec<_> = table.versions.keys().cloned().collect();
        keys.iter().for_each(|key| table.forget(key));
        assert_eq!((table.bytes, table.versions.len()), (0, 0));
    }
}
