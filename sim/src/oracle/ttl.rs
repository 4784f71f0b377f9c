//! TTL oracle: a value expires at its deadline, and not before.
//!
//! The deadline is based on the wall clock of the node that assigned the write's version, which no other node can read.
//! So a value may be gone once any wall clock has reached the deadline, and must be gone once all have. The tolerance
//! between the two is the clock skew, plus one second for imprecise knowledge of other nodes' clocks.

use super::property::{Judgement, Property, broken, show};
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Expiry, Hlc, Version};
use quorate_traces::Lasts;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const SLACK: Duration = Duration::from_secs(1);

/// The minimum and maximum of all wall clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Walls {
    pub(crate) least: Hlc,
    pub(crate) most: Hlc,
}

/// The expiry time of each write with a TTL, by operation. `None` if it depends on the value that the write replaced.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Ends(BTreeMap<u32, Option<Hlc>>);

impl Ends {
    /// Records that a node whose wall clock read `wall_clock` assigned a version to a write with this TTL.
    pub(crate) fn chose(&mut self, op: u32, lasts: Lasts, wall: Hlc) {
        let ends = match lasts {
            Lasts::For(micros) => Some(wall.later_by(Duration::from_micros(micros))),
            Lasts::AsBefore => None,
        };
        self.0.insert(op, ends);
    }

    /// Marks the expiry of these writes as unknown, because a client changes their TTL by rewriting them.
    pub(crate) fn forget(&mut self, ops: impl Iterator<Item = u32>) {
        self.0.extend(ops.map(|op| (op, None)));
    }

    /// Returns whether the value written by `op` may have expired.
    pub(crate) fn may_be_gone(&self, op: u32, walls: Walls) -> bool {
        self.0.get(&op).is_some_and(|ends| ends.is_none_or(|ends| ends <= walls.most.later_by(SLACK)))
    }

    /// Returns whether the value written by `op` must have expired.
    pub(crate) fn must_be_gone(&self, op: u32, walls: Walls) -> bool {
        self.0.get(&op).copied().flatten().is_some_and(|ends| ends.later_by(SLACK) < walls.least)
    }

    /// Checks that an acknowledged write, which had a single attempt, was stored with the requested expiry.
    pub(crate) fn stored(&self, op: u32, version: Version, expiry: Option<&Expiry>) -> Judgement {
        let says = expiry.and_then(|expiry| expiry.ends);
        match self.0.get(&op) {
            Some(None) => Ok(()),
            asked if asked.copied().flatten() == says => Ok(()),
            asked => {
                let until = |ends: Option<Hlc>| ends.map_or("forever".to_owned(), |ends| format!("until {ends:?}"));
                let (asked, says) = (until(asked.copied().flatten()), until(says));
                broken(
                    Property::EndsOnTime,
                    format!("{} should be kept {asked} but was stored to be kept {says}", show(version)),
                )
            }
        }
    }

    /// Checks the expiry that was stored for a request to set or remove a TTL. `took` is the request's duration in
    /// microseconds, which can exceed the request timeout if its node was paused.
    pub(crate) fn said_anew(lasts: Option<Lasts>, expiry: Option<&Expiry>, took: u64, walls: Walls) -> Judgement {
        let says = expiry.and_then(|expiry| expiry.ends);
        let is_right = match (lasts, says) {
            (Some(Lasts::For(micros)), Some(ends)) => {
                let span = Duration::from_micros(micros);
                let since = Duration::from_micros(took) + SLACK;
                let (first, last) = (walls.least.earlier_by(since).later_by(span), walls.most.later_by(span + SLACK));
                (first..=last).contains(&ends)
            }
            (None | Some(Lasts::AsBefore), None) => true,
            _ => false,
        };
        if is_right {
            return Ok(());
        }
        let words = format!("a TTL was set to {lasts:?}, but the stored expiry is {says:?}");
        broken(Property::EndsOnTime, words)
    }

    /// Checks a read of a version that wrote a value. `is_present` is true if the read returned the value, and false if
    /// it treated it as expired.
    pub(crate) fn read(version: Version, expiry: Option<&Expiry>, is_there: bool, walls: Walls) -> Judgement {
        let ends = expiry.and_then(|expiry| expiry.ends);
        let words = match (is_there, ends) {
            (true, Some(ends)) if ends.later_by(SLACK) < walls.least => {
                format!(
                    "a read returned {}, which expired at {ends:?}; all wall clocks have reached {:?}",
                    show(version),
                    walls.least
                )
            }
            (false, None) => format!("a read found no value under {}, which has no TTL", show(version)),
            (false, Some(ends)) if ends > walls.most.later_by(SLACK) => {
                format!("a read found no value under {}, which does not expire until {ends:?}", show(version))
            }
            _ => return Ok(()),
        };
        broken(Property::EndsOnTime, words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_outlasts_its_end_is_seen_and_one_that_goes_before() {
        let at = |seconds: u64| Hlc::of_wall(quorate_core::types::time::WallTime::from_micros(seconds * 1_000_000));
        let walls = Walls { least: at(100), most: at(104) };
        let read = |ends: u64, is_there| {
            let expiry = Expiry { said: at(1), ends: Some(at(ends)) };
            Ends::read(Version::ABSENT, Some(&expiry), is_there, walls).is_ok()
        };
        assert_eq!([98, 99, 105, 106].map(|ends| read(ends, true)), [false, true, true, true]);
        assert_eq!([98, 99, 105, 106].map(|ends| read(ends, false)), [true, true, true, false]);
        assert!(Ends::read(Version::ABSENT, None, true, walls).is_ok());
        assert!(Ends::read(Version::ABSENT, None, false, walls).is_err());
    }

    #[test]
    fn another_end_than_was_asked_for_is_seen() {
        let at = |seconds: u64| Hlc::of_wall(quorate_core::types::time::WallTime::from_micros(seconds * 1_000_000));
        let mut ends = Ends::default();
        ends.chose(1, Lasts::For(5_000_000), at(100));
        ends.chose(2, Lasts::AsBefore, at(100));
        let until = |seconds| Expiry { said: at(100), ends: Some(at(seconds)) };
        let stored = |op, expiry: Option<Expiry>| ends.stored(op, Version::ABSENT, expiry.as_ref()).is_ok();
        assert!(stored(1, Some(until(105))) && !stored(1, Some(until(106))) && !stored(1, None));
        assert!(stored(2, Some(until(7))) && stored(2, None), "the previous expiry is unknown");
        assert!(stored(3, None) && !stored(3, Some(until(105))));
        let walls = Walls { least: at(100), most: at(104) };
        let anew = |lasts, expiry: Option<Expiry>| Ends::said_anew(lasts, expiry.as_ref(), 2_000_000, walls).is_ok();
        let five = Some(Lasts::For(5_000_000));
        assert_eq!([101, 102, 110, 111].map(|ends| anew(five, Some(until(ends)))), [false, true, true, false]);
        assert!(anew(None, Some(Expiry { said: at(1), ends: None })) && !anew(None, Some(until(104))));
    }
}
