//! The threads that run batches of scripts, away from the event loop.
//!
//! A thread starts when a batch finds all others busy, so a node without scripts has none.
//!
//! The queue is fair between connections: a batch goes as many rounds ahead of the current one as its connection has
//! batches in flight. A long pipeline therefore delays another client by one batch, not by all of them.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, LazyLock, Mutex, MutexGuard, PoisonError};

use quorate_core::types::time::Instant;
use tokio::sync::Notify;

use crate::resp::{Batch, FinishedBatch, Interpreter, ScriptRunner, Ticket};
use crate::secret::random_seed;

const THREADS_MAX: usize = 4;
/// Lua nests up to 200 calls of C functions, some with a buffer of 8 kB.
const STACK_BYTES: usize = 16 << 20;

#[derive(Debug)]
pub(super) struct Pool {
    finished: Receiver<FinishedBatch>,
    worker: Worker,
    threads: usize,
    in_flight: usize,
    in_flight_by_connection: BTreeMap<u64, u64>,
}

#[derive(Debug, Default)]
struct Queue {
    batches: BTreeMap<Ticket, Batch>,
    /// The round of the batch that started last.
    round: u64,
    is_closed: bool,
}

#[derive(Clone, Debug)]
struct Worker {
    queue: Arc<Mutex<Queue>>,
    queue_changed: Arc<Condvar>,
    finished: Sender<FinishedBatch>,
    wakeup: Arc<Notify>,
}

impl Pool {
    pub(super) fn new(wakeup: Arc<Notify>) -> Self {
        let (results, finished) = channel();
        let worker = Worker { queue: Arc::default(), queue_changed: Arc::default(), finished: results, wakeup };
        Self { finished, worker, threads: 0, in_flight: 0, in_flight_by_connection: BTreeMap::new() }
    }

    fn on_done(&mut self, connection: u64) {
        self.in_flight -= 1;
        let of_connection = self.in_flight_by_connection.get_mut(&connection).expect("the batch was counted");
        *of_connection -= 1;
        if *of_connection == 0 {
            self.in_flight_by_connection.remove(&connection);
        }
    }
}

impl ScriptRunner for Pool {
    fn send(&mut self, _: Instant, batch: Batch) -> Ticket {
        self.in_flight += 1;
        let of_connection = self.in_flight_by_connection.entry(batch.connection).or_default();
        *of_connection += 1;

        let mut queue = self.worker.queue();
        let ticket = Ticket { rank: queue.round + *of_connection, number: batch.number };
        queue.batches.insert(ticket, batch);
        drop(queue);
        self.worker.queue_changed.notify_one();

        if self.threads < self.in_flight.min(THREADS_MAX) {
            let worker = self.worker.clone();
            let builder = std::thread::Builder::new().name("script".to_owned()).stack_size(STACK_BYTES);
            // If no thread can be started, the batch waits for another one, and the next batch tries again.
            self.threads += usize::from(builder.spawn(move || worker.run()).is_ok());
        }
        ticket
    }

    fn withdraw(&mut self, ticket: Ticket) -> bool {
        let batch = self.worker.queue().batches.remove(&ticket);
        batch.map(|batch| self.on_done(batch.connection)).is_some()
    }

    fn try_recv(&mut self, _: Instant) -> Option<FinishedBatch> {
        (self.in_flight > 0).then(|| self.finished.try_recv().ok())?.inspect(|batch| self.on_done(batch.connection))
    }

    fn next_deadline(&self) -> Option<Instant> {
        None
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.worker.queue().is_closed = true;
        self.worker.queue_changed.notify_all();
    }
}

impl Worker {
    /// Runs batches until the pool is dropped.
    fn run(self) {
        static START: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
        let mut interpreter = Interpreter::new(|| START.elapsed(), random_seed());
        while let Some(batch) = self.next_batch() {
            if self.finished.send(batch.run(&mut interpreter)).is_err() {
                return;
            }
            self.wakeup.notify_one();
        }
    }

    fn next_batch(&self) -> Option<Batch> {
        let is_idle = |queue: &mut Queue| queue.batches.is_empty() && !queue.is_closed;
        let mut queue = self.queue_changed.wait_while(self.queue(), is_idle).unwrap_or_else(PoisonError::into_inner);
        let (ticket, batch) = queue.batches.pop_first().filter(|_| !queue.is_closed)?;
        queue.round = ticket.rank;
        Some(batch)
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::types::key_view::KeyView;
    use quorate_core::types::time::{ClockStatus, WallTime};
    use quorate_core::types::version::Version;

    use super::*;

    #[test]
    fn connections_take_turns() {
        let mut pool = Pool::new(Arc::default());
        pool.threads = THREADS_MAX;
        let mut send = |number, connection| {
            let view = KeyView::new((None, None), Version::ABSENT, WallTime::default(), 0);
            pool.send(
                Instant::ZERO,
                Batch {
                    number,
                    connection,
                    view,
                    clock: ClockStatus::Trusted,
                    calls: Vec::new(),
                    limits: Default::default(),
                },
            );
        };
        [(1, 7), (2, 7), (3, 7), (4, 8), (5, 8), (6, 9)].into_iter().for_each(|(number, from)| send(number, from));
        let order = [(); 6].map(|()| pool.worker.next_batch().unwrap().number);
        assert_eq!(order, [1, 4, 6, 2, 5, 3]);
    }
}
