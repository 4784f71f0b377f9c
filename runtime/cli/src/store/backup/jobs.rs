//! Runs one task per partition on worker threads, shows their progress, and stops them on a failure or a signal.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};

use super::failure;
use crate::shared::console::Console;
use crate::shared::exit::{Exit, Failure, OrExit};
use crate::shared::units::grouped;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The state that all workers of a command share.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    /// The number of the signal that was received, or 0.
    signal: Arc<AtomicUsize>,
    has_failed: AtomicBool,
    /// The keys that the current run has processed.
    keys: AtomicU64,
    /// The last error that a worker is retrying.
    obstacle: Mutex<Option<String>>,
}

impl Jobs {
    /// Creates the state. From now on, SIGINT and SIGTERM make [`Self::check`] fail.
    pub(super) fn new() -> Result<Self, Failure> {
        let jobs = Self::default();
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register_usize(signal, Arc::clone(&jobs.signal), signal as usize).or_exit(Exit::Io)?;
        }
        Ok(jobs)
    }

    /// Fails if the work should stop.
    pub(super) fn check(&self) -> Result<(), Failure> {
        match self.signal.load(Ordering::Relaxed) {
            0 if self.has_failed.load(Ordering::Relaxed) => Err(failure(Exit::Temporary, "another task has failed")),
            0 => Ok(()),
            signal if signal == SIGINT as usize => Err(failure(Exit::Interrupted, "interrupted")),
            _ => Err(failure(Exit::Terminated, "terminated")),
        }
    }

    pub(super) fn count_keys(&self, keys: usize) {
        self.keys.fetch_add(keys as u64, Ordering::Relaxed);
    }

    /// Sets or clears the error that is shown next to the progress.
    pub(super) fn set_obstacle(&self, error: Option<String>) {
        *self.obstacle.lock().expect("no thread panics with this lock") = error;
    }

    /// Runs `task` for each partition, with one thread per worker. Tasks start in order. Returns their results in that
    /// order, or the first failure.
    pub(super) fn run<W: Send, T: Send>(
        &self,
        (console, label): (&Console, &'static str),
        workers: &mut [W],
        partitions: Range<u16>,
        task: impl Fn(&mut W, u16) -> Result<T, Failure> + Sync,
    ) -> Result<Vec<T>, Failure> {
        let mut progress = console.progress(partitions.end.into(), label);
        let (first, queue) = (u64::from(partitions.start), Mutex::new(partitions));
        let next = || queue.lock().expect("no thread panics with this lock").next();
        let (mut results, mut first_failure) = (Vec::new(), None);
        self.keys.store(0, Ordering::Relaxed);
        std::thread::scope(|scope| {
            let (sender, receiver) = mpsc::channel();
            for worker in workers {
                let (sender, next, task) = (sender.clone(), &next, &task);
                scope.spawn(move || {
                    while let Some(partition) = next() {
                        let result = self.check().and_then(|()| task(worker, partition));
                        let has_failed = result.is_err();
                        sender.send((partition, result)).expect("the receiver waits for all workers");
                        if has_failed {
                            break;
                        }
                    }
                });
            }
            drop(sender);
            loop {
                match receiver.recv_timeout(PROGRESS_INTERVAL) {
                    Ok((partition, Ok(result))) => results.push((partition, result)),
                    Ok((_, Err(cause))) => {
                        first_failure.get_or_insert(cause);
                        self.has_failed.store(true, Ordering::Relaxed);
                    }
                    Err(mpsc::RecvTimeoutError::Timeout) => {}
                    Err(mpsc::RecvTimeoutError::Disconnected) => break,
                }
                progress.update(first + results.len() as u64, || self.describe());
            }
        });
        progress.end();
        results.sort_by_key(|(partition, _)| *partition);
        first_failure.map_or_else(|| Ok(results.into_iter().map(|(_, result)| result).collect()), Err)
    }

    fn describe(&self) -> String {
        let keys = grouped(self.keys.load(Ordering::Relaxed));
        match &*self.obstacle.lock().expect("no thread panics with this lock") {
            Some(error) => format!("{keys} keys; retrying after {error}"),
            None => format!("{keys} keys"),
        }
    }
}
