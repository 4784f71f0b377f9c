//! Bounded model checking: explores every schedule of a small cluster, breadth first, up to a given depth.
//!
//! Most protocol bugs appear in small cases, provided that all of them are tried (Jackson's small scope hypothesis).
//! States with the same fingerprint are visited once. Each state is checked as soon as it is reached, so the first
//! counterexample found is a shortest one.
//!
//! | file | contents |
//! |---|---|
//! | key | model of a few operations on one key and their responses |
//! | election | model of the Raft configuration log: leader election and commitment |
//! | voter | one node of the election model |
//! | fingerprint | state hashes that ignore times |

pub mod election;
mod fingerprint;
pub mod key;
mod voter;

use crate::oracle::Property;
use std::collections::BTreeSet;

/// The result of an exploration.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Explored {
    /// The number of distinct states visited.
    pub states: usize,
    /// The number of transitions tried.
    pub steps: u64,
    /// The depth to which all schedules were explored.
    pub depth: u32,
    /// Whether the whole state space was explored.
    pub complete: bool,
    /// The shortest counterexample, if any: the violated property, the schedule and a description.
    pub broken: Option<(Property, Vec<String>, String)>,
}

/// Bounds on an exploration.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of steps in a schedule.
    pub depth: u32,
    /// The number of visited states at which the search stops.
    pub states: usize,
}

/// A state space: states and the transitions between them.
trait StateSpace {
    type State: Clone;
    type Step: Copy;

    fn initial_state(&mut self) -> Self::State;
    /// Returns every step that is enabled in `state`.
    fn enabled_steps(&self, state: &Self::State) -> Vec<Self::Step>;
    /// Returns the state that `step` leads to, or `None` if the step changes nothing.
    fn successor(&mut self, state: &Self::State, step: Self::Step) -> Option<Self::State>;
    /// Hashes the parts of `state` that can affect future behaviour.
    fn fingerprint(&self, state: &Self::State) -> u64;
    /// Returns the property that `state` violates, if any, with a description.
    fn check(&self, state: &Self::State) -> Option<(Property, String)>;
    fn describe_step(&self, state: &Self::State, step: Self::Step) -> String;
}

/// Explores every schedule, breadth first.
fn search_breadth_first<S: StateSpace>(space: &mut S, limits: Limits) -> Explored {
    let initial = space.initial_state();
    let mut seen = BTreeSet::from([space.fingerprint(&initial)]);
    // For each state, its predecessor and the step that led to it.
    let mut paths: Vec<(u32, Option<S::Step>)> = vec![(0, None)];
    let mut result = Explored { states: 1, steps: 0, depth: 0, complete: true, broken: None };
    let mut frontier = vec![(initial, 0)];
    for depth in 1..=limits.depth {
        let mut next = Vec::new();
        for (state, path) in frontier {
            for step in space.enabled_steps(&state) {
                result.steps += 1;
                let Some(successor) = space.successor(&state, step) else { continue };
                if !seen.insert(space.fingerprint(&successor)) {
                    continue;
                }
                paths.push((path, Some(step)));
                let path = paths.len() as u32 - 1;
                if let Some((property, message)) = space.check(&successor) {
                    result.broken = Some((property, describe_schedule(space, &paths, path), message));
                    (result.states, result.depth, result.complete) = (seen.len(), depth, false);
                    return result;
                }
                next.push((successor, path));
            }
            if seen.len() >= limits.states {
                (result.states, result.complete) = (seen.len(), false);
                return result;
            }
        }
        result.depth = depth;
        frontier = next;
        if frontier.is_empty() {
            result.states = seen.len();
            return result;
        }
    }
    (result.states, result.complete) = (seen.len(), false);
    result
}

/// Describes the steps that lead to the state with index `at`.
fn describe_schedule<S: StateSpace>(space: &mut S, paths: &[(u32, Option<S::Step>)], mut at: u32) -> Vec<String> {
    let mut steps = Vec::new();
    while let (predecessor, Some(step)) = paths[at as usize] {
        steps.push(step);
        at = predecessor;
    }
    let mut state = space.initial_state();
    let mut descriptions = Vec::new();
    for &step in steps.iter().rev() {
        descriptions.push(space.describe_step(&state, step));
        state = space.successor(&state, step).expect("this step changed the state during the search");
    }
    descriptions
}
