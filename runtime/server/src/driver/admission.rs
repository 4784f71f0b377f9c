//! Admission control: limits in-flight client requests to what one event loop iteration can process quickly.
//!
//! Accepting every request would make iterations so long that replies arrive after clients have given up, and would
//! starve heartbeats, timers and health checks. Requests that are not admitted wait in their connection.
//!
//! The limit adapts like TCP's congestion window: it grows gradually while iterations are short, and halves after a
//! long one. It needs no knowledge of the machine, so it also works on slow or busy ones.

use quorate_core::types::time::Duration;

/// An iteration that takes longer than this had too much work or too little CPU time.
pub(super) const LONG_ITERATION: Duration = Duration::from_millis(50);
/// Upper bound on the limit. Larger batches are no more efficient.
const REQUESTS_MAX: usize = 1_024;
const REQUESTS_MIN: usize = 16;

#[derive(Debug)]
pub(super) struct AdmissionControl {
    limit: usize,
}

impl Default for AdmissionControl {
    fn default() -> Self {
        Self { limit: REQUESTS_MAX / 4 }
    }
}

impl AdmissionControl {
    /// Returns the current limit on in-flight requests.
    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// Adjusts the limit after an iteration that lasted `took`.
    pub(super) fn on_iteration(&mut self, took: Duration) {
        let wanted = if took > LONG_ITERATION { self.limit / 2 } else { self.limit + 1 + self.limit / 16 };
        self.limit = wanted.clamp(REQUESTS_MIN, REQUESTS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_shrinks_after_long_iterations_and_grows_after_short_ones() {
        let mut admission = AdmissionControl::default();
        let iterate = |admission: &mut AdmissionControl, count, millis| {
            (0..count).for_each(|_| admission.on_iteration(Duration::from_millis(millis)));
            admission.limit()
        };
        assert_eq!(iterate(&mut admission, 60, 1), REQUESTS_MAX);
        assert_eq!(iterate(&mut admission, 1, 400), REQUESTS_MAX / 2);
        assert_eq!(iterate(&mut admission, 20, 400), REQUESTS_MIN, "the limit never drops to zero");
        assert!((64..200).contains(&iterate(&mut admission, 20, 1)), "the limit grows again");
    }
}
