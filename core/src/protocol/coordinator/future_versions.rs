//! Versions that run too far ahead of this node's clock, by key.
//!
//! A majority of clocks was wrong, stamped a value an hour ahead, and was mended. A plain write of that key would be
//! stamped below it, be acknowledged and never be seen. So a home that reports such a version acknowledges nothing, and
//! the coordinator remembers it here: the next write of the key asks a quorum first and takes the successor of the highest
//! version that it, or this table, knows of.
//!
//! Nothing here is needed for safety: a key that was forgotten is found out anew by the next write, which then ends as
//! indeterminate once more.

use crate::types::id::Key;
use crate::types::version::Version;
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// Bytes of keys and versions that are remembered; beyond that the first keys by name are forgotten.
const BYTES_MAX: usize = 4 << 20;
/// What an entry takes beside its key, roughly.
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
    /// The highest version reported of a key, if one ran ahead.
    pub(super) fn get(&self, key: &Key) -> Option<Version> {
        self.versions.get(key).copied()
    }

    /// A home has reported this one.
    pub(super) fn note(&mut self, key: &Key, version: Version) {
        if let Some(known) = self.versions.get_mut(key) {
            *known = version.max(*known);
            return;
        }
        self.bytes += bytes_of(key);
        self.versions.insert(key.clone(), version);
        while self.bytes > BYTES_MAX {
            let (forgotten, _) = self.versions.pop_first().expect("bytes are those of entries");
            self.bytes -= bytes_of(&forgotten);
        }
    }

    /// Time has passed it.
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
