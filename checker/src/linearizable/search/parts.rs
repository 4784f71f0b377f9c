//! Splits the history of one hot register into parts that are checked independently.
//!
//! At a quiescent point, when no operation is open, a register holds the value of the last write. If one write began
//! after all others had ended, that value is known, and the rest of the history can be checked separately. The
//! witnesses of the parts are concatenated. A write with an unknown outcome may take effect after any later split
//! point, but only once, so the parts that could observe it are merged.

use rayon::prelude::*;

use super::{Answer, Clock, Searched, run};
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
pub(crate) fn judge(calls: &[Call], register: &Register, clock: &Clock, calls_min: usize) -> Option<Searched> {
    if calls.len() < 2 * calls_min {
        return None;
    }
    let parts = cut(calls, register, calls_min)?;
    let threads = rayon::current_num_threads().max(1);
    // Parts that run concurrently share the memory budget; all parts share the state budget.
    let bytes = clock.budget.bytes / threads;
    let judge_part = |part: &Part| {
        let share = u128::from(clock.budget.states) * part.calls.len() as u128 / calls.len() as u128;
        let states = u64::try_from(share).expect("a part has no more calls than the key");
        run(&part.calls, register.beginning_with(part.initial), false, &clock.with(states, bytes))
    };
    let found: Vec<Searched> = parts.par_iter().map(judge_part).collect();
    let states = found.iter().map(|found| found.states).sum();
    let mut order = Vec::with_capacity(calls.len());
    for (number, found) in found.into_iter().enumerate() {
        // The first part that is not ok decides the result: the earlier parts are linearizable and fix its initial
        // value.
        match found.answer {
            Answer::Ok(witness) => order.extend(witness),
            Answer::Violation(operations) => {
                let before = parts[..number].iter().flat_map(|part| &part.calls).map(|call| call.id);
                return Some(Searched { answer: Answer::Violation(before.chain(operations).collect()), states });
            }
            answer @ Answer::Unknown(_) => return Some(Searched { answer, states }),
        }
    }
    Some(Searched { answer: Answer::Ok(order), states })
}

fn cut(calls: &[Call], register: &Register, calls_min: usize) -> Option<Vec<Part>> {
    let mut order: Vec<&Call> = calls.iter().filter(|call| !call.optional).collect();
    order.sort_unstable_by_key(|call| call.start);
    let mut initial = register.clone().initial();
    let mut parts = vec![Part { initial, calls: Vec::new() }];
    let mut starts = vec![Time::MIN];
    let (mut ended, mut writes_ended) = (Time::MIN, Time::MIN);
    // The register's value at the next quiescent point, or `None` while either of two writes could be the last.
    let mut certain = Some(initial);
    for call in order {
        let last = parts.last_mut().expect("there is always at least one part");
        if call.start > ended
            && last.calls.len() >= calls_min
            && let Some(value) = certain
        {
            initial = value;
            parts.push(Part { initial, calls: Vec::new() });
            starts.push(call.start);
        }
        parts.last_mut().expect("there is always at least one part").calls.push(*call);
        ended = ended.max(call.end);
        if let Op::Write(value) | Op::Swap(_, value) = register.op(call.op) {
            certain = (call.start > writes_ended).then_some(value);
            writes_ended = writes_ended.max(call.end);
        }
    }
    share_optional(calls, register, &mut parts, &starts)?;
    (parts.len() > 1).then_some(parts)
}

/// Assigns each optional write to the part that can observe it, merging parts if more than one can.
fn share_optional(calls: &[Call], register: &Register, parts: &mut Vec<Part>, starts: &[Time]) -> Option<()> {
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
                    let by = observed.entry(value).or_default();
                    if by.last() != Some(&number) {
                        by.push(number);
                    }
                }
                Op::Differ(_) => return None,
            }
        }
    }
    let mut join_until: Vec<usize> = (0..parts.len()).collect();
    let mut homes = Vec::new();
    for call in optional {
        let Op::Write(value) = register.op(call.op) else { return None };
        let born = starts.partition_point(|start| *start <= call.start) - 1;
        let by = observed.get(&value).map(Vec::as_slice).unwrap_or_default();
        let by = &by[by.partition_point(|part| *part < born)..];
        if let (Some(first), Some(last)) = (by.first(), by.last()) {
            // The observed write may also be the last write of that part. The value is known again only after a part
            // with a write of its own.
            let mut last = *last + 1;
            while last < parts.len() && !parts[last].calls.iter().any(|call| !call.pure) {
                last += 1;
            }
            join_until[*first] = join_until[*first].max(last);
            homes.push((*first, *call));
        }
    }
    // Merge each part into the previous group if that group's range covers it.
    let mut joined: Vec<Part> = Vec::new();
    let mut home_of = vec![0; parts.len()];
    let mut until = 0;
    for (number, part) in std::mem::take(parts).into_iter().enumerate() {
        if number > until || joined.is_empty() {
            joined.push(part);
        } else {
            joined.last_mut().expect("the first part was already pushed").calls.extend(part.calls);
        }
        until = until.max(join_until[number]).max(number);
        home_of[number] = joined.len() - 1;
    }
    for (first, call) in homes {
        joined[home_of[first]].calls.push(call);
    }
    *parts = joined;
    Some(())
}

#[cfg(test)]
mod tests;
