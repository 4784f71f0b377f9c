//! Splits the history of one hot register into parts that are checked independently.
//!
//! At a quiescent point, when no operation is open, a register holds the value of the last write. If one write began
//! after all others had ended, that value is known, and the rest of the history can be checked separately. The
//! witnesses of the parts are concatenated. A write with an unknown outcome may take effect after any later split
//! point, but only once, so the parts that could observe it are merged.

use rayon::prelude::*;

use super::{Answer, Clock, SearchOutcome, run};
use crate::history::Time;
use crate::history::value::FastMap;
use crate::model::register::{Op, Register};
use crate::model::{Call, Model};

/// Minimum calls per part. A smaller part is not worth a thread.
pub(crate) const PART_CALLS_MIN: usize = 2_000;

struct Part {
    initial: u32,
    calls: Vec<Call>,
}

/// Checks the parts in parallel. Returns `None` if the history cannot usefully be split.
pub(crate) fn check_in_parts(
    calls: &[Call],
    register: &Register,
    clock: &Clock,
    calls_min: usize,
) -> Option<SearchOutcome> {
    if calls.len() < 2 * calls_min {
        return None;
    }
    let parts = split(calls, register, calls_min)?;
    let threads = rayon::current_num_threads().max(1);
    // Parts that run concurrently share the memory budget; all parts share the state budget.
    let bytes = clock.budget.bytes / threads;
    let check_part = |part: &Part| {
        let share = u128::from(clock.budget.states) * part.calls.len() as u128 / calls.len() as u128;
        let states = u64::try_from(share).expect("a part has no more calls than the key");
        run(&part.calls, register.with_initial(part.initial), false, &clock.with_limits(states, bytes))
    };
    let found: Vec<SearchOutcome> = parts.par_iter().map(check_part).collect();
    let states = found.iter().map(|found| found.states).sum();
    let mut order = Vec::with_capacity(calls.len());
    for (number, found) in found.into_iter().enumerate() {
        // The first part that is not ok decides the result: the earlier parts are linearizable and fix its initial
        // value.
        match found.answer {
            Answer::Ok(witness) => order.extend(witness),
            Answer::Violation(operations) => {
                let before = parts[..number].iter().flat_map(|part| &part.calls).map(|call| call.id);
                return Some(SearchOutcome { answer: Answer::Violation(before.chain(operations).collect()), states });
            }
            answer @ Answer::Unknown(_) => return Some(SearchOutcome { answer, states }),
        }
    }
    Some(SearchOutcome { answer: Answer::Ok(order), states })
}

fn split(calls: &[Call], register: &Register, calls_min: usize) -> Option<Vec<Part>> {
    let mut order: Vec<&Call> = calls.iter().filter(|call| !call.optional).collect();
    order.sort_unstable_by_key(|call| call.start);
    let mut initial = register.clone().initial();
    let mut parts = vec![Part { initial, calls: Vec::new() }];
    let mut starts = vec![Time::MIN];
    let (mut ended, mut writes_ended) = (Time::MIN, Time::MIN);
    // The register's value at the next quiescent point, or `None` while either of two writes could be the last.
    let mut known_value = Some(initial);
    for call in order {
        let last = parts.last_mut().expect("there is always at least one part");
        if call.start > ended
            && last.calls.len() >= calls_min
            && let Some(value) = known_value
        {
            initial = value;
            parts.push(Part { initial, calls: Vec::new() });
            starts.push(call.start);
        }
        parts.last_mut().expect("there is always at least one part").calls.push(*call);
        ended = ended.max(call.end);
        if let Op::Write(value) | Op::Swap(_, value) = register.op(call.op) {
            known_value = (call.start > writes_ended).then_some(value);
            writes_ended = writes_ended.max(call.end);
        }
    }
    assign_optional_writes(calls, register, &mut parts, &starts)?;
    (parts.len() > 1).then_some(parts)
}

/// Assigns each optional write to the part that can observe it, merging parts if more than one can.
fn assign_optional_writes(calls: &[Call], register: &Register, parts: &mut Vec<Part>, starts: &[Time]) -> Option<()> {
    let optional: Vec<&Call> = calls.iter().filter(|call| call.optional).collect();
    if optional.is_empty() {
        return Some(());
    }
    // For each value, the parts that observe it. A failed compare-and-set observes every other value, and an optional
    // swap can pass a value on, so either prevents splitting.
    let mut observed: FastMap<u32, Vec<usize>> = FastMap::default();
    for (number, part) in parts.iter().enumerate() {
        for call in &part.calls {
            match register.op(call.op) {
                Op::Write(_) => {}
                Op::Observe(value) | Op::Swap(value, _) => {
                    let observers = observed.entry(value).or_default();
                    if observers.last() != Some(&number) {
                        observers.push(number);
                    }
                }
                Op::Differ(_) => return None,
            }
        }
    }
    let mut merge_until: Vec<usize> = (0..parts.len()).collect();
    let mut assignments = Vec::new();
    for call in optional {
        let Op::Write(value) = register.op(call.op) else { return None };
        let invoked_in = starts.partition_point(|start| *start <= call.start) - 1;
        let observers = observed.get(&value).map_or_default(Vec::as_slice);
        let observers = &observers[observers.partition_point(|part| *part < invoked_in)..];
        if let (Some(first), Some(last)) = (observers.first(), observers.last()) {
            // The observed write may also be the last write of that part. The value is known again only after a part
            // with a write of its own.
            let mut last = *last + 1;
            while last < parts.len() && !parts[last].calls.iter().any(|call| !call.pure) {
                last += 1;
            }
            merge_until[*first] = merge_until[*first].max(last);
            assignments.push((*first, *call));
        }
    }
    // Merge each part into the previous group if that group's range covers it.
    let mut merged: Vec<Part> = Vec::new();
    let mut merged_index = vec![0; parts.len()];
    let mut until = 0;
    for (number, part) in std::mem::take(parts).into_iter().enumerate() {
        if number > until || merged.is_empty() {
            merged.push(part);
        } else {
            merged.last_mut().expect("the first part was already pushed").calls.extend(part.calls);
        }
        until = until.max(merge_until[number]).max(number);
        merged_index[number] = merged.len() - 1;
    }
    for (first, call) in assignments {
        merged[merged_index[first]].calls.push(call);
    }
    *parts = merged;
    Some(())
}

#[cfg(test)]
mod tests;
