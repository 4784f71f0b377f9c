//! Waiting for conditions and for threads.

use std::time::{Duration, Instant};

/// Timeout for anything that must eventually happen. Only a failing test waits this long.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Repeats `attempt` until it succeeds, and panics with its last error after [`TIMEOUT`].
#[track_caller]
pub(crate) fn poll<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let started_at = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(started_at.elapsed() < TIMEOUT, "timed out: {error}"),
        }
        // A short wait ends promptly, and a long one leaves the CPU to the nodes.
        std::thread::sleep((started_at.elapsed() / 4).clamp(Duration::from_millis(5), Duration::from_millis(100)));
    }
}

/// Repeats `attempt` until it returns a value.
#[track_caller]
pub(crate) fn eventually<T>(description: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    poll(|| attempt().ok_or_else(|| format!("waiting until {description}")))
}

#[track_caller]
pub(crate) fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    eventually(description, || condition().then_some(()));
}

/// Runs `work` on one thread for each item, and returns the results in order.
pub(crate) fn in_parallel<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}
