//! Depth-first linearizability search: follows one order as far as possible, preferring the fewest optional calls.
//!
//! It finds a witness quickly when there are many, and needs memory only for the memoized dead ends. To prove that no
//! witness exists it must visit every configuration, which breadth-first search does better.
//!
//! See Wing and Gong, *Testing and verifying concurrent objects* (JPDC 1993), with Lowe's memoization of
//! configurations.

use super::Answer;
use super::explorer::{Configuration, Explorer, Identity};
use super::window::{Event, Step};
use crate::history::value::FastSet;
use crate::model::Model;

/// Searches for a linearization of all the explorer's calls.
pub(crate) fn search<M: Model, const N: usize>(explorer: &mut Explorer<'_, M, N>) -> Answer {
    let mut stack: Vec<(usize, Configuration<N>)> = vec![(0, explorer.initial())];
    let mut dead_ends: FastSet<(usize, Identity<N>)> = FastSet::default();
    // The latest event at which any order got stuck.
    let mut farthest = 0;
    while let Some((event, mut configuration)) = stack.pop() {
        explorer.window.seek(event);
        let Some(Event { call, .. }) = advance(explorer, &mut configuration) else {
            return Answer::Ok(explorer.witness(configuration.trail));
        };
        let stuck_at = explorer.window.next;
        farthest = farthest.max(stuck_at);
        if !dead_ends.insert((stuck_at, configuration.identity())) {
            continue;
        }
        if let Err(budget) = explorer.count_state(dead_ends.len() + stack.len()) {
            explorer.window.seek(farthest);
            return Answer::Unknown(explorer.blocked(budget));
        }
        if explorer.trail.needs_compaction() {
            let alive = stack.iter_mut().map(|(_, one)| &mut one.trail);
            explorer.trail.compact(alive.chain([&mut configuration.trail]));
        }
        let slot = explorer.window.slot(call);
        let begin = stack.len();
        explorer.for_each_next(&configuration, call, |next| stack.push((stuck_at, next)));
        // The top of the stack is tried first: the call that must return, then the others by slot, optional ones last.
        stack[begin..].reverse();
        if let Some(direct) = (begin..stack.len()).find(|at| stack[*at].1.is_taken(slot)) {
            let last = stack.len() - 1;
            stack.swap(direct, last);
        }
    }
    explorer.window.seek(farthest);
    let last = explorer.window.events[farthest].call;
    explorer.violation(last)
}

/// Advances through events until the configuration must make a choice. Returns the return event that forces the choice,
/// or `None` at the end of the history.
fn advance<M: Model, const N: usize>(
    explorer: &mut Explorer<'_, M, N>,
    configuration: &mut Configuration<N>,
) -> Option<Event> {
    loop {
        let event = *explorer.window.events.get(explorer.window.next)?;
        match event.step {
            Step::Offer => {}
            Step::Invoke => explorer.on_invoke(configuration, event.call),
            Step::Return => {
                let slot = explorer.window.slot(event.call);
                if !configuration.is_taken(slot) {
                    return Some(event);
                }
                configuration.clear_taken(slot);
            }
        }
        explorer.window.advance();
    }
}
