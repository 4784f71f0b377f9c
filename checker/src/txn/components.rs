//! Strongly connected components, by Tarjan's algorithm with a stack of its own: a history may be a chain of a million
//! transactions, deeper than any thread's stack.
//!
//! The graph may be walked by a [`Walk`]: a small automaton that reads labels and says in which state, if any, the
//! walk goes on. A component is then one of pairs of node and state. That decides, for instance, whether there is a
//! cycle without two neighbouring anti-dependencies.
//!
//! Source: Tarjan, *Depth-first search and linear graph algorithms* (SIAM J. Comput. 1972).

use super::budget::{Ended, Meter};
use super::graph::{Graph, Label};
use super::transactions::NONE;

/// Which edges may follow which.
pub(crate) trait Walk {
    /// How many states there are; the first is 0.
    const STATES: u32;

    /// The state after an edge, if the edge may be taken.
    fn step(&self, state: u32, label: Label) -> Option<u32>;
}

/// The components of more than one place, each place `node * STATES + state`; `visit` may end it early by `false`.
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

/// One place on the path, and the next edge to look at.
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
    // The number of a place in order of discovery, and the smallest one it leads back to. A finished place has NONE as
    // the latter.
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
                let at = open.iter().rposition(|other| *other == place).expect("a place is open until its component");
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
