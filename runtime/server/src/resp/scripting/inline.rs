//! Runs scripts on the caller's thread after a seeded delay, for the simulator. Only their steps are limited, not their time.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::types::time::Instant;

use super::batch::{Batch, FinishedBatch, ScriptRunner, Ticket};
use super::interpreter::Interpreter;
use super::random::Entropy;

const DELAY_MICROS_MAX: u64 = 2_000;
/// One batch in this many ends after its first script, as if it had run out of time.
const CUT_SHORT_ONE_IN: u64 = 8;

#[derive(Debug)]
pub(crate) struct InlineRunner {
    /// `None` until the first script runs.
    interpreter: Option<Interpreter>,
    /// Ranked by the time at which they finish.
    queue: BTreeMap<Ticket, Batch>,
    entropy: Entropy,
}

impl InlineRunner {
    pub(crate) fn new(seed: u64) -> Self {
        Self { interpreter: None, queue: BTreeMap::new(), entropy: Entropy::new(seed) }
    }
}

impl ScriptRunner for InlineRunner {
    fn send(&mut self, now: Instant, mut batch: Batch) -> Ticket {
        if self.entropy.below(CUT_SHORT_ONE_IN) == 0 {
            batch.calls.truncate(1);
        }
        let ticket = Ticket { rank: now.as_micros() + self.entropy.below(DELAY_MICROS_MAX), number: batch.number };
        self.queue.insert(ticket, batch);
        ticket
    }

    fn withdraw(&mut self, ticket: Ticket) -> bool {
        self.queue.remove(&ticket).is_some()
    }

    fn try_recv(&mut self, now: Instant) -> Option<FinishedBatch> {
        let batch = self.queue.first_entry().filter(|first| first.key().rank <= now.as_micros())?.remove();
        let new_interpreter = || Interpreter::new(|| Duration::ZERO, self.entropy.below(u64::MAX));
        Some(batch.run(self.interpreter.get_or_insert_with(new_interpreter)))
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.queue.keys().next().map(|ticket| Instant::from_micros(ticket.rank))
    }
}
