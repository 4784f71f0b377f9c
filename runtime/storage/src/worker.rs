//! Worker threads that run blocking jobs for the driver.
//!
//! Jobs start in order. With one thread, results come back in that order too. Each wakes the driver.
//! Dropping a worker waits for all queued jobs to finish.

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

/// A handle to one or more worker threads, with their job queue and results.
pub(super) struct Worker<Job, End> {
    jobs: Option<Sender<Job>>,
    results: Arc<Mutex<VecDeque<End>>>,
    threads: Vec<JoinHandle<()>>,
}

impl<Job: Send + 'static, End: Send + 'static> Worker<Job, End> {
    /// Starts one thread.
    ///
    /// # Errors
    /// Fails if the operating system cannot spawn a thread.
    pub(super) fn start(
        name: &str,
        priority: Priority,
        wake: Wake,
        work: impl FnMut(Job) -> End + Send + 'static,
    ) -> io::Result<Self> {
        Self::spawn(name, priority, &wake, [work])
    }

    /// Starts `threads` threads that share one queue.
    ///
    /// # Errors
    /// As for [`Self::start`].
    pub(super) fn start_pool(
        name: &str,
        threads: usize,
        priority: Priority,
        wake: Wake,
        work: impl Fn(Job) -> End + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let shared = std::iter::repeat_n(Arc::new(work), threads);
        Self::spawn(name, priority, &wake, shared.map(|work| move |job| work(job)))
    }

    fn spawn(
        name: &str,
        priority: Priority,
        wake: &Wake,
        works: impl IntoIterator<Item = impl FnMut(Job) -> End + Send + 'static>,
    ) -> io::Result<Self> {
        let (jobs, inbox) = channel::<Job>();
        // Only one thread waits at the queue. It wakes the next when it takes a job, which spares the driver that cost.
        let inbox = Arc::new(Mutex::new(inbox));
        let mut worker = Self { jobs: Some(jobs), results: Arc::default(), threads: Vec::new() };
        for mut work in works {
            let (inbox, outbox, wake) = (Arc::clone(&inbox), Arc::clone(&worker.results), Arc::clone(wake));
            worker.threads.push(Builder::new().name(name.to_owned()).spawn(move || {
                if priority == Priority::Background {
                    lower_priority();
                }
                let next_job = || inbox.lock().unwrap_or_else(PoisonError::into_inner).recv();
                while let Ok(job) = next_job() {
                    let result = work(job);
                    outbox.lock().unwrap_or_else(PoisonError::into_inner).push_back(result);
                    wake();
                }
            })?);
        }
        Ok(worker)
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
        for thread in self.threads.drain(..) {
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
    fn threads_of_a_pool_work_at_the_same_time() {
        let all_have_begun = std::sync::Barrier::new(4);
        let work = move |()| all_have_begun.wait().is_leader();
        let pool = Worker::start_pool("pool", 4, Priority::Foreground, Arc::new(|| {}), work).unwrap();
        (0..8).for_each(|_| pool.send(()));
        let results = Arc::clone(&pool.results);
        drop(pool);
        assert_eq!(results.lock().unwrap().len(), 8);
    }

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
