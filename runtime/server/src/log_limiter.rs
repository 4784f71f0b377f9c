//! A rate limit for log lines that a remote side can cause.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Lets each reason through once per interval, so that a peer or client that retries all day does not flood the log.
#[derive(Debug)]
pub(crate) struct LogLimiter {
    interval: Duration,
    logged: BTreeMap<String, Instant>,
}

impl LogLimiter {
    /// Maximum number of different reasons per interval.
    const REASONS_MAX: usize = 64;

    pub(crate) fn new(interval: Duration) -> Self {
        Self { interval, logged: BTreeMap::new() }
    }

    pub(crate) fn should_log(&mut self, reason: &str, now: Instant) -> bool {
        self.logged.retain(|_, logged_at| now.duration_since(*logged_at) < self.interval);
        let is_due = self.logged.len() < Self::REASONS_MAX && !self.logged.contains_key(reason);
        if is_due {
            self.logged.insert(reason.to_owned(), now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_is_logged_once_per_interval_and_reasons_are_bounded() {
        let (mut limiter, begun) = (LogLimiter::new(Duration::from_secs(60)), Instant::now());
        let after = |seconds: u64| begun + Duration::from_secs(seconds);
        assert!(limiter.should_log("a", begun) && limiter.should_log("b", begun));
        assert!(!limiter.should_log("a", after(59)));
        assert!(limiter.should_log("a", after(60)));
        let logged = (0..1_000).filter(|at| limiter.should_log(&format!("noise {at}"), after(200))).count();
        assert_eq!(logged, LogLimiter::REASONS_MAX);
    }
}
