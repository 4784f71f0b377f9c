//! Monotonic reads: a quorum read never returns less than an earlier quorum read, or than a write that was acknowledged
//! before it began.
//!
//! A write acknowledged by W replicas, or a read confirmed by R replicas, constrains every later read of more than N -
//! W (or N - R) replicas.

use super::property::{Judgement, Property, broken, show};
use crate::keys::KeyFacts;
use crate::table::Table;
use quorate_core::types::version::{Hlc, Summary, Version};
use serde::{Deserialize, Serialize};

/// For each key and replica count, the versions that at least that many replicas are known to hold. A key's list ends
/// at the highest count recorded.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Monotonic(Table<Vec<Summary>>);

impl Monotonic {
    pub(crate) fn new(keys: usize) -> Self {
        Self(Table::of(Vec::new(), keys))
    }

    /// Records that `replicas` replicas hold `seen`, after an acknowledged write or a read of at least a majority.
    pub(crate) fn settled(&mut self, key: usize, homes: u8, seen: &Summary) {
        let (known, homes) = (&mut self.0[key], usize::from(homes));
        if known.len() <= homes {
            known.resize(homes + 1, Summary::ABSENT);
        }
        known[homes].join(seen);
    }

    /// Records that `copies` replicas of a key were permanently lost. Versions held by no more than that many replicas
    /// may be gone.
    pub(crate) fn lost(&mut self, key: usize, copies: usize) {
        self.0[key].iter_mut().take(copies + 1).for_each(|known| *known = Summary::ABSENT);
    }

    /// Returns the minimum that a read of `quorum` replicas must return if it starts now.
    pub(crate) fn floor(&self, key: usize, facts: &KeyFacts, asked: u8) -> Summary {
        let least = usize::from(facts.n().saturating_sub(asked)) + 1;
        let mut floor = Summary::ABSENT;
        self.0[key].iter().skip(least).for_each(|known| floor.join(known));
        floor
    }

    /// Checks that an acknowledged write is not hidden by a far-future version that was confirmed before the write
    /// began. `floor` must be computed for the write's quorum size, and `bound` is where the coordinator's far future
    /// begins.
    pub(crate) fn acknowledged(floor: &Summary, bound: Hlc, version: Version) -> Judgement {
        let hides = floor.newest();
        if hides <= version || hides.hlc <= bound {
            return Ok(());
        }
        let words = format!(
            "the write of {version} was acknowledged, but is hidden by {hides}, which was confirmed before the \
                 write began"
        );
        broken(Property::HiddenAck, words)
    }

    /// Checks that a read returned at least the context that its client sent.
    pub(crate) fn shown_again(known: &Summary, seen: &Summary) -> Judgement {
        if seen.covers(known) {
            return Ok(());
        }
        let words = format!("a read returned {} to a client that had already seen {}", show(seen), show(known));
        broken(Property::SessionReads, words)
    }

    /// Checks that a read returned at least `floor`.
    pub(crate) fn returned(floor: &Summary, seen: &Summary) -> Judgement {
        if seen.covers(floor) {
            return Ok(());
        }
        let words =
            format!("a read returned {} although {} was acknowledged or read before it began", show(seen), show(floor));
        broken(Property::MonotonicReads, words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_core::types::id::Key;
    use quorate_core::types::keyspace::{Keyspace, Mode, Versions};

    #[test]
    fn a_read_that_goes_back_is_seen_where_quorums_overlap() {
        let seen = |ticks| Summary::of(Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT });
        let key = Key::new(Bytes::from_static(b"k")).unwrap();
        let facts = KeyFacts {
            key,
            place: Default::default(),
            name: "k".into(),
            homes: vec![0, 1, 2],
            stand_ins: Vec::new(),
            register: false,
            versions: Versions::Clock,
            linearizable: false,
            space: Keyspace::new(Bytes::new(), Mode::Lww, [3, 2, 2]),
        };
        let mut monotonic = Monotonic::new(1);
        monotonic.settled(0, 2, &seen(9));
        assert_eq!(monotonic.floor(0, &facts, 2), seen(9));
        assert_eq!(monotonic.floor(0, &facts, 1), Summary::ABSENT, "a read of one replica may reach the third");
        monotonic.settled(0, 3, &seen(4));
        assert_eq!(monotonic.floor(0, &facts, 1), seen(4));
        monotonic.lost(0, 2);
        assert_eq!(monotonic.floor(0, &facts, 2), seen(4), "three replicas held that version");
        monotonic.settled(0, 2, &seen(9));
        assert!(
            Monotonic::shown_again(&seen(9), &seen(8)).is_err() && Monotonic::shown_again(&seen(9), &seen(9)).is_ok()
        );
        assert!(Monotonic::returned(&seen(9), &seen(8)).is_err());
        assert!(Monotonic::returned(&seen(9), &seen(9)).is_ok());
        let (bound, version) = (seen(8).newest().hlc, seen(5).newest());
        assert!(Monotonic::acknowledged(&seen(9), bound, version).is_err());
        assert!(
            Monotonic::acknowledged(&seen(8), bound, version).is_ok(),
            "a version within the clock skew bound may hide a write"
        );
        assert!(Monotonic::acknowledged(&seen(9), bound, seen(10).newest()).is_ok());
    }
}
