//! Exhaustive searches over small models of protocol rules. They check a rule, not its implementation.
//!
//! Each model also runs with each condition of its rule weakened, and must then find a violation.

mod region_sync;
mod restart;
mod restore;

use std::collections::{BTreeSet, VecDeque};

/// Visits every reachable state breadth-first. Returns their number, or the first violation.
fn search<S: Copy + Ord>(
    initial: S,
    successors: impl Fn(S) -> Vec<S>,
    violation: impl Fn(S) -> Option<&'static str>,
) -> Result<usize, &'static str> {
    let (mut seen, mut queue) = (BTreeSet::from([initial]), VecDeque::from([initial]));
    while let Some(state) = queue.pop_front() {
        violation(state).map_or(Ok(()), Err)?;
        queue.extend(successors(state).into_iter().filter(|next| seen.insert(*next)));
    }
    Ok(seen.len())
}

/// Returns a changed copy of a state.
fn with<S>(mut state: S, change: impl FnOnce(&mut S)) -> S {
    change(&mut state);
    state
}
