//! Monotonic reads: a quorum read never returns less than an earlier quorum read, or than a write that was acknowledged
//! before it began.
//!
//! A write acknowledged by W replicas, or a read confirmed by R replicas, constrains every later read of more than N -
//! W (or N - R) replicas.

use crate::keys::KeyInfo;
use crate::oracle::property::{CheckResult, Property, describe_versions, fail_check};
use crate::table::Table;
use quorate_core::types::version::{Hlc, Summary, Version};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MonotonicReadOracle {
    /// For each key and replica count, the versions that at least that many replicas are known to hold. A key's list
    /// ends at the highest count recorded.
    confirmed: Table<Vec<Summary>>,
    /// The keys that have moved off a member that was down. It acknowledges writes alone until it learns of that.
    restored: BTreeSet<usize>,
}

impl MonotonicReadOracle {
    pub(crate) fn new(keys: usize) -> Self {
        Self { confirmed: Table::filled(Vec::new(), keys), restored: BTreeSet::new() }
    }

    pub(in crate::oracle) fn on_key_added(&mut self) {
        self.confirmed.push(Vec::new());
    }

    /// Records that `replicas` replicas hold `seen`, after an acknowledged write or a read of at least a majority.
    pub(crate) fn record_confirmed(&mut self, key: usize, replicas: u8, seen: &Summary) {
        if replicas == 1 && self.restored.contains(&key) {
            return;
        }
        let (known, replicas) = (&mut self.confirmed[key], usize::from(replicas));
        if known.len() <= replicas {
            known.resize(replicas + 1, Summary::ABSENT);
        }
        known[replicas].join(seen);
    }

    /// Records that `copies` replicas of a key were permanently lost. Versions held by no more than that many replicas
    /// may be gone.
    pub(crate) fn on_replicas_lost(&mut self, key: usize, copies: usize) {
        self.confirmed[key].iter_mut().take(copies + 1).for_each(|known| *known = Summary::ABSENT);
    }

    /// Records that a key has moved off a member without reading it. Versions that one replica confirmed may be gone.
    pub(crate) fn on_source_skipped(&mut self, key: usize) {
        self.on_replicas_lost(key, 1);
        self.restored.insert(key);
    }

    /// Returns the minimum that a read of `quorum` replicas must return if it starts now.
    pub(crate) fn floor(&self, key: usize, info: &KeyInfo, quorum: u8) -> Summary {
        let min_holders = usize::from(info.replication_factor().saturating_sub(quorum)) + 1;
        let mut floor = Summary::ABSENT;
        self.confirmed[key].iter().skip(min_holders).for_each(|known| floor.join(known));
        floor
    }

    /// Checks that an acknowledged write is not hidden by a far-future version that was confirmed before the write
    /// began. `floor` must be computed for the write's quorum size, and `bound` is where the coordinator's far future
    /// begins.
    pub(crate) fn check_not_hidden(floor: &Summary, bound: Hlc, version: Version) -> CheckResult {
        let newest_confirmed = floor.newest();
        if newest_confirmed <= version || newest_confirmed.hlc <= bound {
            return Ok(());
        }
        let message = format!(
            "the write of version {version} was acknowledged, but is hidden by version {newest_confirmed}, which was \
             confirmed before the write began"
        );
        fail_check(Property::HiddenAck, message)
    }

    /// Checks that a read returned at least the context that its client sent.
    pub(crate) fn check_session_read(context: &Summary, seen: &Summary) -> CheckResult {
        if seen.covers(context) {
            return Ok(());
        }
        let message = format!(
            "a read returned {} to a client that had already seen {}",
            describe_versions(seen),
            describe_versions(context)
        );
        fail_check(Property::SessionReads, message)
    }

    /// Checks that a read returned at least `floor`.
    pub(crate) fn check_read(floor: &Summary, seen: &Summary) -> CheckResult {
        if seen.covers(floor) {
            return Ok(());
        }
        let message = format!(
            "a read returned {} although {} was acknowledged or read before it began",
            describe_versions(seen),
            describe_versions(floor)
        );
        fail_check(Property::MonotonicReads, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_core::types::id::Key;
    use quorate_core::types::keyspace::{Keyspace, Mode, Versions};

    #[test]
    fn regressing_read_is_detected_when_quorums_overlap() {
        let seen = |ticks| Summary::of(Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT });
        let key = Key::new(Bytes::from_static(b"k")).unwrap();
        let info = KeyInfo {
            key,
            partition: Default::default(),
            name: "k".into(),
            replicas: vec![0, 1, 2],
            fallbacks: Vec::new(),
            is_register: false,
            versions: Versions::Clock,
            linearizable: false,
            keyspace: Keyspace::new(Bytes::new(), Mode::Lww, [3, 2, 2]),
        };
        let mut oracle = MonotonicReadOracle::new(1);
        oracle.record_confirmed(0, 2, &seen(9));
        assert_eq!(oracle.floor(0, &info, 2), seen(9));
        assert_eq!(oracle.floor(0, &info, 1), Summary::ABSENT, "a read of one replica may reach the third");
        oracle.record_confirmed(0, 3, &seen(4));
        assert_eq!(oracle.floor(0, &info, 1), seen(4));
        oracle.on_replicas_lost(0, 2);
        assert_eq!(oracle.floor(0, &info, 2), seen(4), "three replicas held that version");
        oracle.record_confirmed(0, 2, &seen(9));
        assert!(
            MonotonicReadOracle::check_session_read(&seen(9), &seen(8)).is_err()
                && MonotonicReadOracle::check_session_read(&seen(9), &seen(9)).is_ok()
        );
        assert!(MonotonicReadOracle::check_read(&seen(9), &seen(8)).is_err());
        assert!(MonotonicReadOracle::check_read(&seen(9), &seen(9)).is_ok());
        let (bound, version) = (seen(8).newest().hlc, seen(5).newest());
        assert!(MonotonicReadOracle::check_not_hidden(&seen(9), bound, version).is_err());
        assert!(
            MonotonicReadOracle::check_not_hidden(&seen(8), bound, version).is_ok(),
            "a version within the clock skew bound may hide a write"
        );
        assert!(MonotonicReadOracle::check_not_hidden(&seen(9), bound, seen(10).newest()).is_ok());
    }
}
