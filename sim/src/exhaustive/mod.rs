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
trait Space {
    type State: Clone;
    type Step: Copy;

    fn first(&mut self) -> Self::State;
    /// Returns every step that is enabled in `state`.
    fn steps(&self, state: &Self::State) -> Vec<Self::Step>;
    /// Returns the state that `step` leads to, or `None` if the step changes nothing.
    fn after(&mut self, state: &Self::State, step: Self::Step) -> Option<Self::State>;
    /// Hashes the parts of `state` that can affect future behaviour.
    fn look(&self, state: &Self::State) -> u64;
    /// Returns the property that `state` violates, if any, with a description.
    fn judge(&self, state: &Self::State) -> Option<(Property, String)>;
    fn words(&self, state: &Self::State, step: Self::Step) -> String;
}

/// Explores every schedule, breadth first.
fn follow<S: Space>(space: &mut S, limits: Limits) -> Explored {
    let first = space.first();
    let mut seen = BTreeSet::from([space.look(&first)]);
    // For each state, its predecessor and the step that led to it.
    let mut paths: Vec<(u32, Option<S::Step>)> = vec![(0, None)];
    let mut found = Explored { states: 1, steps: 0, depth: 0, complete: true, broken: None };
    let mut frontier = vec![(first, 0)];
    for depth in 1..=limits.depth {
        let mut next = Vec::new();
        for (state, path) in frontier {
            for step in space.steps(&state) {
                found.steps += 1;
                let Some(after) = space.after(&state, step) else { continue };
                if !seen.insert(space.look(&after)) {
                    continue;
                }
                paths.push((path, Some(step)));
                let path = paths.len() as u32 - 1;
                if let Some((property, words)) = space.judge(&after) {
                    found.broken = Some((property, schedule(space, &paths, path), words));
                    (found.states, found.depth, found.complete) = (seen.len(), depth, false);
                    return found;
                }
                next.push((after, path));
            }
            if seen.len() >= limits.states {
                (found.states, found.complete) = (seen.len(), false);
                return found;
            }
        }
        found.depth = depth;
        frontier = next;
        if frontier.is_empty() {
            found.states = seen.len();
            return found;
        }
    }
    (found.states, found.complete) = (seen.len(), false);
    found
}

/// Describes the steps that lead to the state with index `at`.
fn schedule<S: Space>(space: &mut S, paths: &[(u32, Option<S::Step>)], mut at: u32) -> Vec<String> {
    let mut steps = Vec::new();
    while let (before, Some(step)) = paths[at as usize] {
        steps.push(step);
        at = before;
    }
    let mut state = space.first();
    let mut words = Vec::new();
    for &step in steps.iter().rev() {
        words.push(space.words(&state, step));
        state = space.after(&state, step).expect("this step changed the state during the search");
    }
    words
}
