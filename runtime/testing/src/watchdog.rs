//! Watches a run from another thread, for a simulated clock that stands still.
//!
//! Tokio's paused clock advances only while all tasks wait. Behind a task that only yields, the run's main task still
//! answers pings, and ends the run. Nothing can stop a task that never yields, so the whole process then exits.
//!
//! Real time is counted in ticks, so that a process which a debugger has stopped is not taken for stuck.

use std::io::Write;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use quorate_traces::Seconds;
use tokio::sync::Notify;

const TICK: Duration = Duration::from_millis(100);
/// The ticks of a standstill after which pings begin. They wake the run, so a healthy one must get none.
const TICKS_BEFORE_PINGS: u32 = 50;
/// The answered pings after which a run is stuck. A long computation answers only one, when it has finished.
const PINGS_MAX: u32 = 100;
const TICKS_BEFORE_EXIT: u32 = 600;
const TICKS_PER_PROGRESS_LINE: u32 = 300;
/// The exit code of a failed test.
const FAILED: i32 = 101;

#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    /// The simulated time.
    now: AtomicU64,
    /// The pings that were answered at that time.
    answered: AtomicU32,
    ping: Notify,
}

impl Watchdog {
    /// Watches while `run` runs. `subject` names it in messages.
    pub(crate) fn watch<T>(&self, subject: &str, run: impl FnOnce() -> T) -> T {
        let (stop, stopped) = mpsc::channel();
        thread::scope(|scope| {
            scope.spawn(move || self.count_ticks(subject, &stopped));
            let _stop = stop;
            run()
        })
    }

    pub(crate) fn on_time(&self, now: u64) {
        if self.now.swap(now, Ordering::Relaxed) != now {
            self.answered.store(0, Ordering::Relaxed);
        }
    }

    /// Returns once the clock has stood still for long, while the tasks kept yielding.
    pub(crate) async fn standstill(&self) {
        while self.answered.load(Ordering::Relaxed) < PINGS_MAX {
            self.ping.notified().await;
            self.answered.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn count_ticks(&self, subject: &str, stopped: &Receiver<()>) {
        let (mut ticks, mut moved_at, mut last) = (0, 0, 0);
        while stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
            ticks += 1;
            let now = self.now.load(Ordering::Relaxed);
            if std::mem::replace(&mut last, now) != now {
                moved_at = ticks;
            }

            if ticks - moved_at >= TICKS_BEFORE_EXIT {
                say(&format!(
                    "FAIL  {subject}\n  at {}, a task has run for a minute without an `await` that waits. Look for an \
                     endless loop, or a std::sync::Mutex that is held across an `await`. The task cannot be stopped, so \
                     this process exits",
                    Seconds(now)
                ));
                std::process::exit(FAILED);
            } else if ticks - moved_at >= TICKS_BEFORE_PINGS {
                self.ping.notify_one();
            } else if ticks % TICKS_PER_PROGRESS_LINE == 0 {
                say(&format!("{subject} is still running, at {} of simulated time", Seconds(now)));
            }
        }
    }
}

/// Unlike `eprintln!`, this is not captured by the test harness, which shows nothing until the test has ended.
fn say(line: &str) {
    // There is nowhere else to report it.
    let _ = writeln!(std::io::stderr(), "{line}");
}
