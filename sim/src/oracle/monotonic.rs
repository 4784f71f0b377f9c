//! B4: a quorum read never goes back behind an earlier one, nor behind a write that was acknowledged before it began.
//!
//! A write acknowledged by W homes, or a read that made sure of R homes, binds every later read that asks more than
//! N - W (or N - R) of them.

use super::property::{Judgement, Property, broken, show};
use crate::keys::KeyFacts;
use crate::table::Table;
use quorate_core::types::version::{Hlc, Summary, Version};
use serde::{Deserialize, Serialize};

/// For each key and number of homes: what so many homes are known to hold. A key's list ends where nothing more is
/// known.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Monotonic(Table<Vec<Summary>>);

impl Monotonic {
    pub(crate) fn new(keys: usize) -> Self {
        Self(Table::of(Vec::new(), keys))
    }

    /// A write was acknowledged by so many homes, or a read at a majority or above returned.
    pub(crate) fn settled(&mut self, key: usize, homes: u8, seen: &Summary) {
        let (known, homes) = (&mut self.0[key], usize::from(homes));
        if known.len() <= homes {
            known.resize(homes + 1, Summary::ABSENT);
        }
        known[homes].join(seen);
    }

    /// So many copies of a key were lost for good: what no more homes had than that may be gone with them.
    pub(crate) fn lost(&mut self, key: usize, copies: usize) {
        self.0[key].iter_mut().take(copies + 1).for_each(|known| *known = Summary::ABSENT);
    }

    /// What a read that begins now and asks so many homes must see at least.
    pub(crate) fn floor(&self, key: usize, facts: &KeyFacts, asked: u8) -> Summary {
        let least = usize::from(facts.n().saturating_sub(asked)) + 1;
        let mut floor = Summary::ABSENT;
        self.0[key].iter().skip(least).for_each(|known| floor.join(known));
        floor
    }

    /// A write was acknowledged under this version by as many homes as `floor` was reckoned for. Nothing that had been
    /// settled before it began may hide it, if that lies above `bound`: in the far future of its coordinator.
    pub(crate) fn acknowledged(floor: &Summary, bound: Hlc, version: Version) -> Judgement {
        let hides = floor.newest();
        if hides <= version || hides.hlc <= bound {
            return Ok(());
        }
        let words =
            format!("the write of {version} was acknowledged, but {hides} was settled before it began and hides it");
        broken(Property::HiddenAck, words)
    }

    /// A read returned to somebody who had said what he has seen.
    pub(crate) fn shown_again(known: &Summary, seen: &Summary) -> Judgement {
        if seen.covers(known) {
            return Ok(());
        }
        let words = format!("a read returned {} to a client that had seen {}", show(seen), show(known));
        broken(Property::SessionReads, words)
    }

    /// A read returned.
    pub(crate) fn returned(floor: &Summary, seen: &Summary) -> Judgement {
        if seen.covers(floor) {
            return Ok(());
        }
        let words = format!("a read returned {} although {} had been settled before it began", show(seen), show(floor));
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
        assert_eq!(monotonic.floor(0, &facts, 1), Summary::ABSENT, "one home may be the third");
        monotonic.settled(0, 3, &seen(4));
        assert_eq!(monotonic.floor(0, &facts, 1), seen(4));
        monotonic.lost(0, 2);
        assert_eq!(monotonic.floor(0, &facts, 2), seen(4), "three homes had that");
        monotonic.settled(0, 2, &seen(9));
        assert!(
            Monotonic::shown_again(&seen(9), &seen(8)).is_err() && Monotonic::shown_again(&seen(9), &seen(9)).is_ok()
        );
        assert!(Monotonic::returned(&seen(9), &seen(8)).is_err());
        assert!(Monotonic::returned(&seen(9), &seen(9)).is_ok());
        let (bound, version) = (seen(8).newest().hlc, seen(5).newest());
        assert!(Monotonic::acknowledged(&seen(9), bound, version).is_err());
        assert!(Monotonic::acknowledged(&seen(8), bound, version).is_ok(), "the order of clocks that are nearly right");
        assert!(Monotonic::acknowledged(&seen(9), bound, seen(10).newest()).is_ok());
    }
}
