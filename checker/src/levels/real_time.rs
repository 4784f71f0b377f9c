//! A stricter copy of a history, whose linearizability implies the weaker levels.
//!
//! The linearizability check skips reads at eventual levels, and treats equal times as concurrent even within one
//! client. The weaker levels do neither, so its verdict on the original history does not carry over to them.

use crate::history::{History, Level, NEVER, Operation, Outcome, Time};

/// A division of each tick into steps, in which a client's operations within one tick get successive steps.
///
/// Intervals only shrink, so a linearization by steps is also one by ticks. The converse does not hold, because the
/// steps also order some operations of different clients.
pub(super) struct Steps {
    of_invocation: Vec<Time>,
    /// `None` if no operation follows in the same tick, so that the return can take the last step.
    of_return: Vec<Option<Time>>,
    last: Time,
}

impl Steps {
    /// Returns `None` if real time already implies program order.
    pub(super) fn of(history: &History) -> Option<Self> {
        let operations = history.operations();
        let mut ids: Vec<usize> = (0..operations.len()).collect();
        ids.sort_by_key(|id| {
            (operations[*id].invoke, operations[*id].outcome != Outcome::Unknown, operations[*id].end())
        });
        let mut steps = Steps { of_invocation: vec![0; ids.len()], of_return: vec![None; ids.len()], last: 0 };
        let mut last_completed: Vec<Option<usize>> = vec![None; history.clients().len()];
        for id in ids {
            let operation = &operations[id];
            let previous = &mut last_completed[operation.client.0 as usize];
            if let Some(before) = previous.filter(|before| operations[*before].ret == operation.invoke) {
                let step = if operations[before].invoke == operation.invoke { steps.of_invocation[before] } else { 0 };
                steps.of_return[before] = Some(step);
                steps.of_invocation[id] = step + 1;
                steps.last = steps.last.max(step + 1);
            }
            if operation.outcome != Outcome::Unknown {
                *previous = Some(id);
            }
        }
        (steps.last > 0).then_some(steps)
    }

    fn apply(&self, operations: &mut [Operation]) {
        // Ranks replace the times, which could overflow when multiplied.
        let mut times: Vec<Time> = operations.iter().flat_map(|operation| [operation.invoke, operation.ret]).collect();
        times.sort_unstable();
        let first_step = |time: Time| times.partition_point(|other| *other < time) as Time * (self.last + 1);
        for (id, operation) in operations.iter_mut().enumerate() {
            operation.invoke = first_step(operation.invoke) + self.of_invocation[id];
            if operation.ret != NEVER {
                operation.ret = first_step(operation.ret) + self.of_return[id].unwrap_or(self.last);
            }
        }
    }
}

/// Returns a copy in which no read is skipped, and whose times are `steps` if they are given.
pub(super) fn strict_copy(history: &History, steps: Option<&Steps>) -> History {
    let mut copy = history.clone();
    copy.operations_mut().iter_mut().for_each(|operation| operation.level = Level::Unspecified);
    if let Some(steps) = steps {
        steps.apply(copy.operations_mut());
    }
    copy
}
