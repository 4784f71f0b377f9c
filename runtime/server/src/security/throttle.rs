//! The rate limit for failed logins: a token bucket per client address.
//!
//! An address whose bucket is empty waits before *any* password is checked. If only failures were delayed, a client
//! could tell a wrong guess by the absence of a quick reply.
//!
//! An address that stays within its rate can still keep the hashing thread busy, so recent failures are remembered too.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

/// The number of failures that an address may have without delay.
const BURST: u32 = 10;
/// The time in which the bucket regains one token.
const INTERVAL: Duration = Duration::from_millis(100);
/// How long a failure is remembered.
const FAILURES_KEPT_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The time at which each address's bucket is full again.
    full_at: HashMap<IpAddr, Instant>,
    /// The time of each address's last failure.
    failed_at: HashMap<IpAddr, Instant>,
    /// The size of both tables at which their obsolete entries are next removed.
    prune_at: usize,
}

impl Throttle {
    /// Returns how long `address` must wait for its next attempt.
    pub(super) fn delay(&self, address: IpAddr, now: Instant) -> Duration {
        let full_in = self.full_at.get(&network(address)).map(|full_at| full_at.saturating_duration_since(now));
        full_in.unwrap_or_default().saturating_sub(INTERVAL * (BURST - 1))
    }

    /// Takes a token.
    pub(super) fn charge(&mut self, address: IpAddr, now: Instant) {
        if self.full_at.len() + self.failed_at.len() >= self.prune_at {
            self.full_at.retain(|_, full_at| *full_at > now);
            self.failed_at.retain(|_, failed_at| *failed_at + FAILURES_KEPT_FOR > now);
            self.prune_at = 2 * (self.full_at.len() + self.failed_at.len()) + 64;
        }
        let full_at = self.full_at.entry(network(address)).or_insert(now);
        *full_at = now.max(*full_at) + INTERVAL;
    }

    /// Returns the token of an attempt that turned out to be right.
    pub(super) fn refund(&mut self, address: IpAddr) {
        if let Some(full_at) = self.full_at.get_mut(&network(address)) {
            *full_at = full_at.checked_sub(INTERVAL).unwrap_or(*full_at);
        }
    }

    /// Records that a charged attempt turned out to be wrong.
    pub(super) fn record_failure(&mut self, address: IpAddr, now: Instant) {
        self.failed_at.insert(network(address), now);
    }

    pub(super) fn has_failed_recently(&self, address: IpAddr, now: Instant) -> bool {
        self.failed_at.get(&network(address)).is_some_and(|failed_at| *failed_at + FAILURES_KEPT_FOR > now)
    }
}

/// One IPv6 client usually controls a whole /64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_waits_after_a_burst_and_others_do_not() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        let [guesser, neighbour, other] = ["2001:db8::1", "2001:db8::2", "10.0.0.1"].map(|text| text.parse().unwrap());
        for _ in 0..BURST {
            assert_eq!(throttle.delay(guesser, now), Duration::ZERO);
            throttle.charge(guesser, now);
        }
        assert_eq!([guesser, neighbour, other].map(|at| throttle.delay(at, now)), [INTERVAL, INTERVAL, Duration::ZERO]);
        assert_eq!(throttle.delay(guesser, now + INTERVAL), Duration::ZERO);
        throttle.refund(guesser);
        assert_eq!(throttle.delay(guesser, now), Duration::ZERO);
    }

    #[test]
    fn full_buckets_are_forgotten() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        (0..10_000).for_each(|at: u32| throttle.charge(IpAddr::V4(at.into()), now + INTERVAL * at));
        assert!(throttle.full_at.len() < 100);
    }

    #[test]
    fn failure_is_remembered_for_a_minute() {
        let (mut throttle, now, address) = (Throttle::default(), Instant::now(), IpAddr::V4(1.into()));
        assert!(!throttle.has_failed_recently(address, now));
        throttle.record_failure(address, now);
        assert!(throttle.has_failed_recently(address, now + FAILURES_KEPT_FOR / 2));
        assert!(!throttle.has_failed_recently(address, now + FAILURES_KEPT_FOR));
    }
}
