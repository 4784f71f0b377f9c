//! Small scopes, exhaustively: every schedule of a small cluster, breadth first, to a depth.
//!
//! Most bugs of a protocol show in small cases if only all of them are tried (Jackson's small scope hypothesis). States
//! that look alike are visited once, and each is judged at once, so what is found first is shortest.
//!
//! | file | what it follows |
//! |---|---|
//! | key | a few operations on one key, and what they are answered |
//! | election | the configuration log: who leads, and what is decided |
//! | voter | one of its nodes |
//! | look | how a state looks to whoever does not care for times |

pub mod election;
mod fingerprint;
pub mod key;
mod voter;

use crate::oracle::Property;
use std::collections::BTreeSet;

/// What was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explored {
    /// States that look different.
    pub states: usize,
    /// Steps from one to another.
    pub steps: u64,
    /// All schedules were followed to this many steps.
    pub depth: u32,
    /// No schedule goes on beyond what was followed.
    pub complete: bool,
    /// The shortest schedule that breaks a promise, and which.
    pub broken: Option<(Property, Vec<String>, String)>,
}

/// How far schedules are followed.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// So many steps.
    pub depth: u32,
    /// Until so many states were visited.
    pub states: usize,
}

/// What can be followed: states, and the steps from one to the next.
trait Space {
    type State: Clone;
    type Step: Copy;

    fn first(&mut self) -> Self::State;
    /// Every step that is possible there.
    fn steps(&self, state: &Self::State) -> Vec<Self::Step>;
    /// Where a step leads; absent if it changes nothing.
    fn after(&mut self, state: &Self::State, step: Self::Step) -> Option<Self::State>;
    /// A number for everything that can still matter.
    fn look(&self, state: &Self::State) -> u64;
    /// What is broken there.
    fn judge(&self, state: &Self::State) -> Option<(Property, String)>;
    fn words(&self, state: &Self::State, step: Self::Step) -> String;
}

/// Follows every schedule, breadth first.
fn follow<S: Space>(space: &mut S, limits: Limits) -> Explored {
    let first = space.first();
    let mut seen = BTreeSet::from([space.look(&first)]);
    // For each state its predecessor and the step that led there.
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

/// The steps that lead to a state, in words.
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
        state = space.after(&state, step).expect("it has led on before");
    }
    words
}
