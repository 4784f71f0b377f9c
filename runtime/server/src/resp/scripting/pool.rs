//! The threads that run batches of scripts. Lua 5.1 cannot yield across `pcall`, so a script occupies its thread.
//!
//! A thread starts when a batch finds all others busy, so a node without scripts has none.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_node::types::key_view::KeyView;
use tokio::sync::Notify;

use super::interpreter::{Execution, Interpreter};
use crate::resp::script::ScriptCall;

const THREADS_MAX: usize = 4;
/// Lua nests up to 200 calls of C functions, some with a buffer of 8 kB.
const STACK_BYTES: usize = 16 << 20;
/// A batch starts no further script after this time, or once its replies have this size.
const BATCH_TIME_MAX: Duration = Duration::from_millis(20);
const BATCH_REPLY_BYTES_MAX: usize = 4 << 20;

/// Scripts to run in order on one view.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) number: u64,
    pub(super) view: KeyView,
    pub(super) calls: Vec<Arc<ScriptCall>>,
}

/// The results of the leading scripts of a batch, at least one, and the view after them.
#[derive(Debug)]
pub(super) struct FinishedBatch {
    pub(super) number: u64,
    pub(super) view: KeyView,
    pub(super) executions: Vec<Execution>,
}

#[derive(Debug)]
pub(super) struct Pool {
    batches: Sender<Batch>,
    finished: Receiver<FinishedBatch>,
    worker: Worker,
    threads: usize,
    in_flight: usize,
}

#[derive(Clone, Debug)]
struct Worker {
    batches: Arc<Mutex<Receiver<Batch>>>,
    finished: Sender<FinishedBatch>,
    wakeup: Arc<Notify>,
}

impl Pool {
    pub(super) fn new(wakeup: Arc<Notify>) -> Self {
        let (batches, queue) = channel();
        let (results, finished) = channel();
        let worker = Worker { batches: Arc::new(Mutex::new(queue)), finished: results, wakeup };
        Self { batches, finished, worker, threads: 0, in_flight: 0 }
    }

    pub(super) fn send(&mut self, batch: Batch) {
        self.in_flight += 1;
        self.batches.send(batch).expect("the pool holds a receiver");
        if self.threads < self.in_flight.min(THREADS_MAX) {
            let worker = self.worker.clone();
            let builder = std::thread::Builder::new().name("script".to_owned()).stack_size(STACK_BYTES);
            // If no thread can be started, the batch waits for another one, and the next batch tries again.
            self.threads += usize::from(builder.spawn(move || worker.run()).is_ok());
        }
    }

    pub(super) fn try_recv(&mut self) -> Option<FinishedBatch> {
        (self.in_flight > 0).then(|| self.finished.try_recv().ok())?.inspect(|_| self.in_flight -= 1)
    }
}

impl Worker {
    /// Runs batches until the pool is dropped.
    fn run(self) {
        let mut interpreter = Interpreter::new();
        while let Some(Batch { number, mut view, calls }) = self.next_batch() {
            let (started, mut executions, mut bytes) = (Instant::now(), Vec::new(), 0);
            for call in calls {
                let execution = interpreter.execute(call, &mut view);
                bytes += execution.reply.len();
                executions.push(execution);
                if bytes > BATCH_REPLY_BYTES_MAX || started.elapsed() > BATCH_TIME_MAX {
                    break;
                }
            }
            if self.finished.send(FinishedBatch { number, view, executions }).is_err() {
                return;
            }
            self.wakeup.notify_one();
        }
    }

    fn next_batch(&self) -> Option<Batch> {
        self.batches.lock().unwrap_or_else(PoisonError::into_inner).recv().ok()
    }
}
