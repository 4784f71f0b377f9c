//! The counters in a master's `INFO` that show whether its keys have changed during an import.
//!
//! Redis counts writes only since its last save. Those before a save still show if they have changed the number of keys.

use serde::{Deserialize, Serialize};

/// The counters of one master at one time. They cover all its databases.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Counters {
    pub(super) keys: u64,
    pub(super) expired_keys: u64,
    pub(super) evicted_keys: u64,
    pub(super) unsaved_writes: u64,
    /// The time of the last save, in Unix seconds.
    pub(super) saved_at: u64,
    pub(super) is_saving: bool,
}

/// What has happened to the keys of the source between two readings. Both numbers are lower bounds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    pub(super) evicted_keys: u64,
    /// Writes and deletes. An expiry is none, because the copy expires too.
    pub(super) writes: u64,
}

impl Changes {
    /// Compares two readings of the same masters, in the same order.
    pub(super) fn between(before: &[Counters], after: &[Counters]) -> Self {
        let mut changes = Self::default();
        for (before, after) in before.iter().zip(after) {
            let evicted_keys = rise(before.evicted_keys, after.evicted_keys);
            let expected_keys = before.keys.checked_sub(evicted_keys + rise(before.expired_keys, after.expired_keys));
            let writes = if before.is_saving {
                // That save has kept an unknown part of the earlier writes in the counter.
                after.unsaved_writes.saturating_sub(before.unsaved_writes)
            } else if after.saved_at == before.saved_at {
                rise(before.unsaved_writes, after.unsaved_writes)
            } else {
                after.unsaved_writes
            };

            changes.evicted_keys += evicted_keys;
            changes.writes += writes.max(after.keys.abs_diff(expected_keys.unwrap_or(0)));
        }
        changes
    }
}

/// A counter that has fallen was reset, so all that it has counted since then is new.
fn rise(before: u64, after: u64) -> u64 {
    after.checked_sub(before).unwrap_or(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_and_evictions_are_changes_but_expiries_and_saves_are_not() {
        let start = Counters { keys: 100, evicted_keys: 7, unsaved_writes: 50, ..Counters::default() };
        let saving = Counters { is_saving: true, ..start };
        let saved = Counters { unsaved_writes: 0, saved_at: 1, ..start };
        for (name, before, after, evicted_keys, writes) in [
            ("idle", start, start, 0, 0),
            ("expiries", start, Counters { keys: 90, expired_keys: 10, ..start }, 0, 0),
            ("a save", start, saved, 0, 0),
            ("a save that began earlier", saving, Counters { unsaved_writes: 20, ..saved }, 0, 0),
            ("evictions", start, Counters { keys: 90, evicted_keys: 17, ..start }, 10, 0),
            ("evictions after CONFIG RESETSTAT", start, Counters { keys: 98, evicted_keys: 2, ..start }, 2, 0),
            ("writes", start, Counters { unsaved_writes: 53, ..start }, 0, 3),
            ("writes after a save", start, Counters { unsaved_writes: 50, ..saved }, 0, 50),
            ("FLUSHALL, which saves", start, Counters { keys: 0, ..saved }, 0, 100),
        ] {
            assert_eq!(Changes::between(&[before], &[after]), Changes { evicted_keys, writes }, "{name}");
        }
    }
}
