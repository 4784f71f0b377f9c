//! The clocks of the source and the target. An expiry time is moved from one to the other, so that the TTL stays.

use std::time::{Duration, Instant, SystemTime};

use quorate_server::client::{Reply, reply_text};

/// Clocks that differ by less count as equal, and expiry times are then copied exactly.
const TOLERANCE: Duration = Duration::from_millis(250);

/// A reading of a server's wall clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    time: SystemTime,
    /// The middle of the request, and half of its duration.
    read_at: Instant,
    error: Duration,
}

impl Clock {
    /// `since_epoch` is from the reply, which has just arrived, to a request that was sent at `sent`.
    pub(super) fn new(since_epoch: Duration, sent: Instant) -> Option<Self> {
        let error = sent.elapsed() / 2;
        Some(Self { time: SystemTime::UNIX_EPOCH.checked_add(since_epoch)?, read_at: sent + error, error })
    }

    /// Reads the reply to `TIME`.
    pub(super) fn of_reply(reply: &Reply, sent: Instant) -> Option<Self> {
        let Reply::Array(parts) = reply else { return None };
        let number = |at: usize| reply_text(parts.get(at)?)?.parse().ok();
        Self::new(Duration::from_secs(number(0)?).checked_add(Duration::from_micros(number(1)?))?, sent)
    }

    pub(super) fn local() -> Self {
        Self { time: SystemTime::now(), read_at: Instant::now(), error: Duration::ZERO }
    }

    pub(super) fn now(&self) -> SystemTime {
        self.time + self.read_at.elapsed()
    }

    /// Returns the time of this clock at which `source` showed the Unix epoch.
    pub(super) fn epoch_of(&self, source: &Self) -> SystemTime {
        let is_significant = |offset: Duration| offset > TOLERANCE + self.error + source.error;
        match self.now().duration_since(source.now()).map_err(|ahead| ahead.duration()) {
            Ok(behind) if is_significant(behind) => SystemTime::UNIX_EPOCH + behind,
            Err(ahead) if is_significant(ahead) => SystemTime::UNIX_EPOCH - ahead,
            Ok(_) | Err(_) => SystemTime::UNIX_EPOCH,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_time_moves_by_the_difference_of_the_clocks_unless_they_agree() {
        let read_at = Instant::now();
        let at = |millis| SystemTime::UNIX_EPOCH + Duration::from_millis(millis);
        let clock = |millis| Clock { time: at(millis), read_at, error: Duration::from_secs(30) };
        let target = clock(5_000_000);
        assert_eq!(target.epoch_of(&clock(5_000_100)), SystemTime::UNIX_EPOCH);
        for source in [1_000_000, 9_000_000] {
            let expiry = target.epoch_of(&clock(source)) + Duration::from_millis(source + 300_000);
            assert!((at(5_240_000)..at(5_360_000)).contains(&expiry), "{source}: {expiry:?}");
        }
    }
}
