//! Future versions: a per-key record of versions that are too far ahead of this node's clock.
//!
//! Suppose that a majority of clocks was wrong, timestamped a value an hour ahead, and was then corrected. An ordinary
//! write to that key would get a lower timestamp, be acknowledged and never become visible. A replica's report of such
//! a version therefore does not count as an acknowledgement, and the coordinator records the version here. The next
//! write to the key queries a quorum first and takes the successor of the highest version known to the quorum or to
//! this table.
//!
//! The table is not needed for safety. If a key is evicted, the next write discovers the version again and again has an
//! indeterminate outcome.

use crate::types::id::Key;
use crate::types::version::Version;
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// Maximum size of the table in bytes. Beyond it, the lowest keys are evicted.
const BYTES_MAX: usize = 4 << 20;
/// Approximate size of an entry, excluding its key.
const ENTRY_BYTES: usize = 96;

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct FarVersions {
    versions: BTreeMap<Key, Version>,
    bytes: usize,
}

fn bytes_of(key: &Key) -> usize {
    key.bytes().len() + ENTRY_BYTES
}

impl FarVersions {
    /// Returns the highest future version recorded for a key.
    pub(super) fn get(&self, key: &Key) -> Option<Version> {
        self.versions.get(key).copied()
    }

    /// Records a future version that a replica has reported.
    pub(super) fn note(&mut self, key: &Key, version: Version) {
        if let Some(known) = self.versions.get_mut(key) {
            *known = version.max(*known);
            return;
        }
        self.bytes += bytes_of(key);
        self.versions.insert(key.clone(), version);
        while self.bytes > BYTES_MAX {
            let (forgotten, _) = self.versions.pop_first().expect("a table with a nonzero size has an entry");
            self.bytes -= bytes_of(&forgotten);
        }
    }

    /// Removes a key once the clock has passed its version.
    pub(super) fn forget(&mut self, key: &Key) {
        if self.versions.remove(key).is_some() {
            self.bytes -= bytes_of(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::version::Hlc;

    #[test]
    fn the_highest_is_kept_and_room_is_bounded() {
        let version = |ticks| Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT };
        let key = |number: u32| Key::new(alloc::format!("{number:0>1000}").into_bytes().into()).unwrap();
        let mut far = FarVersions::default();
        for ticks in [5, 9, 7] {
            far.note(&key(9_999), version(ticks));
        }
        assert_eq!(far.get(&key(9_999)), Some(version(9)));
        (0..9_000).for_each(|number| far.note(&key(number), version(1)));
        assert!(far.bytes <= BYTES_MAX && far.versions.len() > 3_000, "{}", far.versions.len());
        assert_eq!((far.get(&key(9_999)), far.get(&key(0))), (Some(version(9)), None));
        let keys: alloc::vec::Vec<_> = far.versions.keys().cloned().collect();
        keys.iter().for_each(|key| far.forget(key));
        assert_eq!((far.bytes, far.versions.len()), (0, 0));
    }
}
