//! A worker thread that runs blocking jobs for the driver, one at a time and in order.
//!
//! Results come back in job order, and each wakes the driver. Dropping the worker waits for all queued jobs to finish.

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{Builder, JoinHandle};

/// Wakes the driver from any thread.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// The scheduling priority of a worker. It matters when there are more busy threads than cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// Normal priority, for work that clients wait for.
    Foreground,
    /// Background priority: about a third of the CPU share of a normal thread.
    Background,
}

/// A handle to a worker thread, with its job queue and results.
pub(super) struct Worker<Job, End> {
    jobs: Option<Sender<Job>>,
    results: Arc<Mutex<VecDeque<End>>>,
    thread: Option<JoinHandle<()>>,
}

impl<Job: Send + 'static, End: Send + 'static> Worker<Job, End> {
    /// Starts the thread.
    ///
    /// # Errors
    /// Fails if the operating system cannot spawn a thread.
    pub(super) fn start(
        name: &str,
        priority: Priority,
        wake: Wake,
        mut work: impl FnMut(Job) -> End + Send + 'static,
    ) -> io::Result<Self> {
        let (jobs, inbox) = channel::<Job>();
        let results = Arc::new(Mutex::new(VecDeque::new()));
        let outbox = Arc::clone(&results);
        let thread = Builder::new().name(name.to_owned()).spawn(move || {
            if priority == Priority::Background {
                lower_priority();
            }
            for job in inbox {
                let result = work(job);
                outbox.lock().unwrap_or_else(PoisonError::into_inner).push_back(result);
                wake();
            }
        })?;
        Ok(Self { jobs: Some(jobs), results, thread: Some(thread) })
    }

    /// Queues a job.
    pub(super) fn send(&self, job: Job) {
        let jobs = self.jobs.as_ref().expect("the sender exists until the worker is dropped");
        jobs.send(job).unwrap_or_else(|_| panic!("the worker thread panicked"));
    }

    /// Returns the oldest result that has not been taken yet.
    pub(super) fn take(&self) -> Option<End> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner).pop_front()
    }
}

impl<Job, End> Drop for Worker<Job, End> {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            // The panic hook has already reported any panic on the worker, and no caller is left to handle it.
            let _ = thread.join();
        }
    }
}

/// Lowers this thread's priority. Failure is harmless and ignored.
fn lower_priority() {
    // On other systems, the priority applies to the whole process.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::setpriority_process(None, 5);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn results_arrive_in_job_order_and_wake_the_driver() {
        let wakeups = Arc::new(AtomicUsize::new(0));
        let wake: Wake = {
            let wakeups = Arc::clone(&wakeups);
            Arc::new(move || {
                wakeups.fetch_add(1, Ordering::SeqCst);
            })
        };
        let worker = Worker::start("doubler", Priority::Background, wake, |job: u32| job * 2).unwrap();
        (0..100).for_each(|job| worker.send(job));
        let results = Arc::clone(&worker.results);
        drop(worker);
        assert_eq!(wakeups.load(Ordering::SeqCst), 100);
        let results: Vec<_> = results.lock().unwrap().iter().copied().collect();
        assert_eq!(results, (0..100).map(|job| job * 2).collect::<Vec<_>>());
    }
}
