//! Strongly connected components, by Tarjan's algorithm. It uses an explicit stack, because a chain of a million
//! transactions would overflow the thread's stack.
//!
//! The traversal is constrained by an `EdgeAutomaton`, which reads edge labels and gives the next state or rejects the
//! edge. Components are computed on the product graph of (node, state) pairs. This decides, for example, whether there
//! is a cycle without two adjacent anti-dependencies.
//!
//! See Tarjan, *Depth-first search and linear graph algorithms* (SIAM J. Comput. 1972).

use super::budget::{Ended, Meter};
use super::graph::{Graph, Label};
use super::transactions::NONE;

/// An automaton that restricts which sequences of edge labels a path may have.
pub(crate) trait Walk {
    /// The number of states. The initial state is 0.
    const STATES: u32;

    /// Returns the state after an edge, or `None` if the edge may not be taken.
    fn step(&self, state: u32, label: Label) -> Option<u32>;
}

/// Calls `visit` with each component that has more than one vertex, where a vertex is `node * STATES + state`. Stops
/// early if `visit` returns `false`.
pub(crate) fn each<W: Walk>(
    graph: &Graph,
    walk: &W,
    meter: &mut Meter,
    mut visit: impl FnMut(&[u32]) -> bool,
) -> Result<(), Ended> {
    let places = graph.nodes() * W::STATES as usize;
    meter.take::<u32>(5 * places)?;
    let result = tarjan(graph, walk, places, meter, &mut visit);
    meter.give::<u32>(5 * places);
    result
}

/// A vertex on the depth-first path, and its next edge to visit.
struct Frame {
    place: u32,
    edge: u32,
}

fn tarjan<W: Walk>(
    graph: &Graph,
    walk: &W,
    places: usize,
    meter: &mut Meter,
    visit: &mut dyn FnMut(&[u32]) -> bool,
) -> Result<(), Ended> {
    // Each vertex's discovery index and low-link. The low-link is `NONE` once the vertex's component is complete.
    let mut found = vec![NONE; places];
    let mut low = vec![NONE; places];
    let mut open: Vec<u32> = Vec::new();
    let mut path: Vec<Frame> = Vec::new();
    let mut next = 0;
    for root in 0..places as u32 {
        if found[root as usize] != NONE || !graph.is_transaction(root / W::STATES) {
            continue;
        }
        let mut enter = |place: u32, path: &mut Vec<Frame>, open: &mut Vec<u32>, low: &mut [u32], found: &mut [u32]| {
            found[place as usize] = next;
            low[place as usize] = next;
            next += 1;
            open.push(place);
            path.push(Frame { place, edge: graph.leaving(place / W::STATES).start });
        };
        enter(root, &mut path, &mut open, &mut low, &mut found);
        while let Some(frame) = path.last_mut() {
            meter.step()?;
            let place = frame.place;
            if frame.edge < graph.leaving(place / W::STATES).end {
                let (to, label) = graph.edge(frame.edge);
                frame.edge += 1;
                let state = place % W::STATES;
                let state = if label == Label::Pass { Some(state) } else { walk.step(state, label) };
                let Some(state) = state else { continue };
                let to = to * W::STATES + state;
                if found[to as usize] == NONE {
                    enter(to, &mut path, &mut open, &mut low, &mut found);
                } else if low[to as usize] != NONE {
                    low[place as usize] = low[place as usize].min(found[to as usize]);
                }
                continue;
            }
            path.pop();
            let lowest = low[place as usize];
            if let Some(parent) = path.last() {
                low[parent.place as usize] = low[parent.place as usize].min(lowest);
            }
            if lowest == found[place as usize] {
                let at = open
                    .iter()
                    .rposition(|other| *other == place)
                    .expect("a vertex stays on the stack until its component is complete");
                open[at..].iter().for_each(|done| low[*done as usize] = NONE);
                let goes_on = open.len() - at < 2 || visit(&open[at..]);
                open.truncate(at);
                if !goes_on {
                    return Ok(());
                }
            }
        }
    }
    Ok(())
}
