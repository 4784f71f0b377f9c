//! A timer with sub-millisecond precision, for scheduling open-loop requests.
//!
//! Tokio's timers have a resolution of one millisecond, which is as long as a whole quorum write. A dedicated thread
//! that sleeps until the earliest deadline and then wakes the task is only tens of microseconds late.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Instant;

use tokio::sync::Notify;

/// A handle to the timer thread, which exits when the last handle is dropped.
#[derive(Clone)]
pub(super) struct PreciseTimer {
    waiting: Arc<TimerShared>,
    alive: Arc<()>,
}

#[derive(Default)]
struct TimerShared {
    due: Mutex<TimerQueue>,
    changed: Condvar,
}

#[derive(Default)]
struct TimerQueue {
    /// Pending deadlines, earliest first. The number distinguishes equal deadlines.
    queue: BinaryHeap<(Reverse<Instant>, u64)>,
    waiters: std::collections::BTreeMap<u64, Arc<Notify>>,
    next_id: u64,
    is_closed: bool,
}

impl PreciseTimer {
    pub(super) fn start() -> std::io::Result<Self> {
        let waiting = Arc::new(TimerShared::default());
        let thread_state = Arc::clone(&waiting);
        std::thread::Builder::new().name("pace".to_string()).spawn(move || thread_state.run_timer())?;
        Ok(PreciseTimer { waiting, alive: Arc::new(()) })
    }

    /// Waits until `due`. Returns immediately if it has passed.
    pub(super) async fn sleep_until(&self, due: Instant) {
        if due <= Instant::now() {
            return;
        }
        let wake = Arc::new(Notify::new());
        {
            let mut waiting = self.waiting.due.lock().expect("no thread panics while holding the timer lock");
            let number = waiting.next_id;
            waiting.next_id += 1;
            waiting.queue.push((Reverse(due), number));
            waiting.waiters.insert(number, Arc::clone(&wake));
        }
        self.waiting.changed.notify_one();
        wake.notified().await;
    }
}

impl Drop for PreciseTimer {
    fn drop(&mut self) {
        if Arc::strong_count(&self.alive) == 1 {
            self.waiting.due.lock().expect("no thread panics while holding the timer lock").is_closed = true;
            self.waiting.changed.notify_one();
        }
    }
}

impl TimerShared {
    fn run_timer(&self) {
        let mut due = self.due.lock().expect("no thread panics while holding the timer lock");
        while !due.is_closed {
            let now = Instant::now();
            match due.queue.peek() {
                None => due = self.changed.wait(due).expect("no thread panics while holding the timer lock"),
                Some((Reverse(instant), _)) if *instant > now => {
                    let left = *instant - now;
                    due =
                        self.changed.wait_timeout(due, left).expect("no thread panics while holding the timer lock").0;
                }
                Some(_) => {
                    let (_, number) = due.queue.pop().expect("the queue was just seen to be non-empty");
                    due.waiters.remove(&number).expect("every queued deadline has a waiter").notify_one();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn timer_wakes_every_waiter_and_never_early() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let timer = PreciseTimer::start().unwrap();
            let waiters: Vec<_> = [300, 0, 1_700, 50, 5_000, 50]
                .into_iter()
                .map(|micros| {
                    let timer = timer.clone();
                    tokio::spawn(async move {
                        let due = Instant::now() + Duration::from_micros(micros);
                        timer.sleep_until(due).await;
                        assert!(Instant::now() >= due, "{micros} us");
                    })
                })
                .collect();
            for waiter in waiters {
                waiter.await.unwrap();
            }
        });
    }
}
