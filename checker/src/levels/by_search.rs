//! Sequential consistency for any data type, by budgeted search for a total order that respects program order.
//!
//! The problem is NP-complete in general, so the result is `unknown` if the budget runs out. The search is depth-first
//! and memoizes visited states: each client's position, the unknown-outcome calls used, and the state of each key.
//! Read-only calls are applied as soon as they are legal, which never loses a solution. Of identical unknown-outcome
//! calls, only the first is tried.

use super::{LevelFailure, LevelViolation, STATES_MAX};
use crate::explain::describe;
use crate::history::value::FastSet;
use crate::history::{History, KeyId, OperationId, Outcome};
use crate::linearizable::search::Clock;
use crate::model::rules::Rules;
use crate::model::{self, AnyModel, Model};
use crate::options::Options;

/// One call to be ordered.
#[derive(Clone, Copy, Debug)]
struct Step {
    id: OperationId,
    /// Index into the list of keys being checked.
    key: u32,
    op: u32,
    pure: bool,
}

/// A call with an unknown outcome. It may be applied once its client has applied `after` calls.
#[derive(Clone, Copy, Debug)]
struct OptionalStep {
    step: Step,
    client: u32,
    after: u32,
}

struct Search<'a> {
    history: &'a History,
    models: Vec<AnyModel>,
    sessions: Vec<Vec<Step>>,
    optional: Vec<OptionalStep>,
}

/// A search state: each client's position, the optional calls used, and the state of each key.
#[derive(Clone, PartialEq, Eq, Hash)]
struct SearchState {
    next: Vec<u32>,
    used: Vec<u64>,
    key_states: Vec<u32>,
}

impl SearchState {
    fn bytes(&self) -> usize {
        // Counted twice, for the visited set and the stack, including the overhead of the vectors.
        2 * (size_of::<SearchState>() + self.next.len() * 4 + self.used.len() * 8 + self.key_states.len() * 4 + 64)
    }
}

/// Searches for a total order of the operations on `keys` that respects each client's program order.
pub(crate) fn find_sequential_order(
    history: &History,
    options: &Options,
    keys: &[KeyId],
    clock: &Clock,
) -> Result<Vec<OperationId>, LevelFailure> {
    let mut search = Search::new(history, options, keys)?;
    search.run(clock)
}

impl<'a> Search<'a> {
    fn new(history: &'a History, options: &Options, keys: &[KeyId]) -> Result<Self, LevelFailure> {
        let rules = Rules { includes_eventual_reads: true, ..options.rules() };
        let by_key = history.by_key();
        let mut search = Search { history, models: Vec::new(), sessions: Vec::new(), optional: Vec::new() };
        let mut steps: Vec<Step> = Vec::new();
        for (number, key) in keys.iter().enumerate() {
            let ids = by_key.of(*key);
            let kind = options.model.resolved(history, ids);
            let (model, calls) = model::compile(history, ids, &rules, kind)
                .map_err(|_| LevelFailure::Unknown("the model does not support one of the operations"))?;
            search.models.push(model);
            let key = number as u32;
            steps.extend(calls.iter().map(|call| Step { id: call.id, key, op: call.op, pure: call.pure }));
        }
        steps.sort_by_key(|step| {
            let operation = history.operation(step.id);
            // At equal invocation times, operations with an unknown outcome sort before completed ones.
            (operation.invoke, operation.outcome != Outcome::Unknown, operation.end(), step.id)
        });
        search.sessions = vec![Vec::new(); history.clients().len()];
        let mut ended = vec![i64::MIN; history.clients().len()];
        for step in steps {
            let operation = history.operation(step.id);
            let client = operation.client.0;
            let session = &mut search.sessions[client as usize];
            if operation.invoke < ended[client as usize] {
                return Err(LevelFailure::Unknown("a client had two concurrent operations"));
            }
            if operation.outcome == Outcome::Unknown {
                search.optional.push(OptionalStep { step, client, after: session.len() as u32 });
            } else {
                session.push(step);
                ended[client as usize] = operation.ret;
            }
        }
        Ok(search)
    }

    fn run(&mut self, clock: &Clock) -> Result<Vec<OperationId>, LevelFailure> {
        let mut current = SearchState {
            next: vec![0; self.sessions.len()],
            used: vec![0; self.optional.len().div_ceil(64)],
            key_states: self.models.iter_mut().map(Model::initial).collect(),
        };
        let total: usize = self.sessions.iter().map(Vec::len).sum();
        let mut order: Vec<OperationId> = Vec::new();
        self.take_pure(&mut current, &mut order);
        let mut seen: FastSet<SearchState> = FastSet::default();
        let mut farthest = (0, current.clone());
        let (mut states, mut bytes) = (0u64, 0usize);
        // Pending states, each with the length of the order before it and the operation that leads to it.
        let mut stack: Vec<(usize, OperationId, SearchState)> = Vec::new();
        loop {
            let required = current.next.iter().map(|next| *next as usize).sum::<usize>();
            if required == total {
                return Ok(order);
            }
            if required >= farthest.0 {
                farthest = (required, current.clone());
            }
            states += 1;
            let bytes_used =
                bytes + stack.len() * current.bytes() + self.models.iter().map(Model::bytes).sum::<usize>();
            if states > STATES_MAX || clock.exhausted_limit(states, bytes_used).is_some() {
                return Err(LevelFailure::Unknown("the budget ran out"));
            }
            if !seen.contains(&current) {
                bytes += current.bytes();
                self.push_choices(&current, order.len(), &mut stack);
                seen.insert(current);
            }
            let Some((len, id, next)) = stack.pop() else {
                return Err(LevelFailure::Violation(self.violation(&farthest.1)));
            };
            current = next;
            order.truncate(len);
            order.push(id);
            self.take_pure(&mut current, &mut order);
        }
    }

    /// Pushes every successor state. Earlier invocations are tried first, and optional calls last.
    fn push_choices(&mut self, current: &SearchState, len: usize, stack: &mut Vec<(usize, OperationId, SearchState)>) {
        let mut tried_ops: FastSet<(u32, u32)> = FastSet::default();
        for number in 0..self.optional.len() {
            let OptionalStep { step, client, after } = self.optional[number];
            let is_used = current.used[number / 64] >> (number % 64) & 1 == 1;
            if is_used || current.next[client as usize] < after || !tried_ops.insert((step.key, step.op)) {
                continue;
            }
            let key_state = current.key_states[step.key as usize];
            let Some(state) =
                self.models[step.key as usize].step(key_state, step.op).filter(|state| *state != key_state)
            else {
                continue;
            };
            let mut next = current.clone();
            next.used[number / 64] |= 1 << (number % 64);
            next.key_states[step.key as usize] = state;
            stack.push((len, step.id, next));
        }
        let mut choices: Vec<(OperationId, SearchState)> = Vec::new();
        for session in 0..self.sessions.len() {
            let Some(step) = self.sessions[session].get(current.next[session] as usize).copied() else { continue };
            let Some(state) = self.models[step.key as usize].step(current.key_states[step.key as usize], step.op)
            else {
                continue;
            };
            let mut next = current.clone();
            next.next[session] += 1;
            next.key_states[step.key as usize] = state;
            choices.push((step.id, next));
        }
        choices.sort_by_key(|(id, _)| std::cmp::Reverse((self.history.operation(*id).invoke, *id)));
        stack.extend(choices.into_iter().map(|(id, next)| (len, id, next)));
    }

    fn take_pure(&mut self, current: &mut SearchState, order: &mut Vec<OperationId>) {
        for session in 0..self.sessions.len() {
            while let Some(step) = self.sessions[session].get(current.next[session] as usize)
                && step.pure
                && self.models[step.key as usize].step(current.key_states[step.key as usize], step.op).is_some()
            {
                current.next[session] += 1;
                order.push(step.id);
            }
        }
    }

    fn violation(&self, current: &SearchState) -> LevelViolation {
        const MAX_REPORTED: usize = 8;
        let stuck = self.sessions.iter().zip(&current.next).filter_map(|(session, next)| session.get(*next as usize));
        let operations: Vec<OperationId> = stuck.map(|step| step.id).take(MAX_REPORTED).collect();
        let first = operations.first().map_or_default(|id| describe(self.history, *id));
        let description = format!(
            "no total order respects every client's program order; the longest attempt stopped before: {first}"
        );
        LevelViolation { description, operations }
    }
}
