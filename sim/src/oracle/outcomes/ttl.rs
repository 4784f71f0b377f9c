//! TTL oracle: a value expires at its deadline, and not before.
//!
//! The deadline is based on the wall clock of the node that assigned the write's version, which no other node can read.
//! So a value may be gone once any wall clock has reached the deadline, and must be gone once all have. The tolerance
//! between the two is the clock skew, plus one second for imprecise knowledge of other nodes' clocks.

use crate::oracle::property::{CheckResult, Property, describe_versions, fail_check};
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Expiry, Hlc, Version};
use quorate_traces::Ttl;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const SLACK: Duration = Duration::from_secs(1);

/// The minimum and maximum of all wall clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WallClockRange {
    pub(crate) min: Hlc,
    pub(crate) max: Hlc,
}

/// The expiry time of each write with a TTL, by operation. `None` if it depends on the value that the write replaced.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct TtlOracle(BTreeMap<u32, Option<Hlc>>);

impl TtlOracle {
    /// Records that a node whose wall clock read `wall_clock` assigned a version to a write with this TTL.
    pub(crate) fn on_version_assigned(&mut self, op: u32, ttl: Ttl, wall_clock: Hlc) {
        let expires_at = match ttl {
            Ttl::For(micros) => Some(wall_clock.later_by(Duration::from_micros(micros))),
            Ttl::AsBefore => None,
        };
        self.0.insert(op, expires_at);
    }

    /// Marks the expiry of these writes as unknown, because a client changes their TTL by rewriting them.
    pub(crate) fn mark_unknown(&mut self, ops: impl Iterator<Item = u32>) {
        self.0.extend(ops.map(|op| (op, None)));
    }

    /// Returns whether the value written by `op` may have expired.
    pub(crate) fn may_have_expired(&self, op: u32, wall_clocks: WallClockRange) -> bool {
        self.0
            .get(&op)
            .is_some_and(|expires_at| expires_at.is_none_or(|expires_at| expires_at <= wall_clocks.max.later_by(SLACK)))
    }

    /// Returns whether the value written by `op` must have expired.
    pub(crate) fn must_have_expired(&self, op: u32, wall_clocks: WallClockRange) -> bool {
        self.0.get(&op).copied().flatten().is_some_and(|expires_at| expires_at.later_by(SLACK) < wall_clocks.min)
    }

    /// Checks that an acknowledged write, which had a single attempt, was stored with the requested expiry.
    pub(crate) fn check_stored(&self, op: u32, version: Version, expiry: Option<&Expiry>) -> CheckResult {
        let actual = expiry.and_then(|expiry| expiry.ends);
        if self.is_requested(op, actual) {
            return Ok(());
        }
        let [requested, actual] = [self.0.get(&op).copied().flatten(), actual]
            .map(|expires_at| expires_at.map_or("forever".to_owned(), |expires_at| format!("until {expires_at:?}")));
        let version = describe_versions(version);
        fail_check(
            Property::EndsOnTime,
            format!("{version} should be kept {requested} but was stored to be kept {actual}"),
        )
    }

    /// Returns whether the first attempt of `op` may have asked for this expiry time.
    pub(in crate::oracle) fn is_requested(&self, op: u32, expires_at: Option<Hlc>) -> bool {
        self.0.get(&op).map_or(expires_at.is_none(), |requested| requested.is_none() || *requested == expires_at)
    }

    /// Checks the expiry that was stored for a request to set or remove a TTL. `took` is the request's duration in
    /// microseconds, which can exceed the request timeout if its node was paused.
    pub(crate) fn check_ttl_update(
        ttl: Option<Ttl>,
        expiry: Option<&Expiry>,
        took: u64,
        wall_clocks: WallClockRange,
    ) -> CheckResult {
        let actual = expiry.and_then(|expiry| expiry.ends);
        let is_valid = match (ttl, actual) {
            (Some(Ttl::For(micros)), Some(expires_at)) => {
                let span = Duration::from_micros(micros);
                let since = Duration::from_micros(took) + SLACK;
                let (first, last) =
                    (wall_clocks.min.earlier_by(since).later_by(span), wall_clocks.max.later_by(span + SLACK));
                (first..=last).contains(&expires_at)
            }
            (None | Some(Ttl::AsBefore), None) => true,
            _ => false,
        };
        if is_valid {
            return Ok(());
        }
        let message = format!("a TTL was set to {ttl:?}, but the stored expiry is {actual:?}");
        fail_check(Property::EndsOnTime, message)
    }

    /// Checks the remaining TTL that a read reports with a value.
    pub(crate) fn check_remaining(
        reported: Option<Duration>,
        expiry: Option<&Expiry>,
        wall_clocks: WallClockRange,
    ) -> CheckResult {
        let expires_at = expiry.and_then(|expiry| expiry.ends);
        let is_valid = match reported.zip(expires_at) {
            Some((ttl, at)) => {
                (wall_clocks.min.earlier_by(SLACK).later_by(ttl)..=wall_clocks.max.later_by(SLACK + ttl)).contains(&at)
            }
            None => reported.is_none() && expires_at.is_none(),
        };
        if is_valid {
            return Ok(());
        }
        fail_check(
            Property::EndsOnTime,
            format!("a read reports the TTL {reported:?} for a value that expires at {expires_at:?}"),
        )
    }

    /// Checks a read of a version that wrote a value. `is_present` is true if the read returned the value, and false if
    /// it treated it as expired.
    pub(crate) fn check_read(
        version: Version,
        expiry: Option<&Expiry>,
        is_present: bool,
        wall_clocks: WallClockRange,
    ) -> CheckResult {
        let expires_at = expiry.and_then(|expiry| expiry.ends);
        let message = match (is_present, expires_at) {
            (true, Some(expires_at)) if expires_at.later_by(SLACK) < wall_clocks.min => {
                format!(
                    "a read returned {}, which expired at {expires_at:?}; all wall clocks have reached {:?}",
                    describe_versions(version),
                    wall_clocks.min
                )
            }
            (false, None) => format!("a read found no value under {}, which has no TTL", describe_versions(version)),
            (false, Some(expires_at)) if expires_at > wall_clocks.max.later_by(SLACK) => {
                format!(
                    "a read found no value under {}, which does not expire until {expires_at:?}",
                    describe_versions(version)
                )
            }
            _ => return Ok(()),
        };
        fail_check(Property::EndsOnTime, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_and_early_expiry_are_detected() {
        let at =
            |seconds: u64| Hlc::of_wall_clock(quorate_core::types::time::WallTime::from_micros(seconds * 1_000_000));
        let wall_clocks = WallClockRange { min: at(100), max: at(104) };
        let read = |expires_at: u64, is_present| {
            let expiry = Expiry { said: at(1), ends: Some(at(expires_at)) };
            TtlOracle::check_read(Version::ABSENT, Some(&expiry), is_present, wall_clocks).is_ok()
        };
        assert_eq!([98, 99, 105, 106].map(|expires_at| read(expires_at, true)), [false, true, true, true]);
        assert_eq!([98, 99, 105, 106].map(|expires_at| read(expires_at, false)), [true, true, true, false]);
        assert!(TtlOracle::check_read(Version::ABSENT, None, true, wall_clocks).is_ok());
        assert!(TtlOracle::check_read(Version::ABSENT, None, false, wall_clocks).is_err());
    }

    #[test]
    fn wrong_stored_expiry_is_detected() {
        let at =
            |seconds: u64| Hlc::of_wall_clock(quorate_core::types::time::WallTime::from_micros(seconds * 1_000_000));
        let mut oracle = TtlOracle::default();
        oracle.on_version_assigned(1, Ttl::For(5_000_000), at(100));
        oracle.on_version_assigned(2, Ttl::AsBefore, at(100));
        let until = |seconds| Expiry { said: at(100), ends: Some(at(seconds)) };
        let stored = |op, expiry: Option<Expiry>| oracle.check_stored(op, Version::ABSENT, expiry.as_ref()).is_ok();
        assert!(stored(1, Some(until(105))) && !stored(1, Some(until(106))) && !stored(1, None));
        assert!(stored(2, Some(until(7))) && stored(2, None), "the previous expiry is unknown");
        assert!(stored(3, None) && !stored(3, Some(until(105))));
        let wall_clocks = WallClockRange { min: at(100), max: at(104) };
        let is_valid_update = |ttl, expiry: Option<Expiry>| {
            TtlOracle::check_ttl_update(ttl, expiry.as_ref(), 2_000_000, wall_clocks).is_ok()
        };
        let five = Some(Ttl::For(5_000_000));
        assert_eq!(
            [101, 102, 110, 111].map(|oracle| is_valid_update(five, Some(until(oracle)))),
            [false, true, true, false]
        );
        assert!(
            is_valid_update(None, Some(Expiry { said: at(1), ends: None })) && !is_valid_update(None, Some(until(104)))
        );
    }
}
