//! Strongly connected components, by Tarjan's algorithm. It uses an explicit stack, because a chain of a million
//! transactions would overflow the thread's stack.
//!
//! The traversal is constrained by an `EdgeAutomaton`, which reads edge labels and gives the next state or rejects the
//! edge. Components are computed on the product graph of (node, state) pairs. This decides, for example, whether there
//! is a cycle without two adjacent anti-dependencies.
//!
//! See Tarjan, *Depth-first search and linear graph algorithms* (SIAM J. Comput. 1972).

use super::budget::{BudgetExhausted, Meter};
use super::graph::{Graph, Label};
use super::transactions::NONE;

/// An automaton that restricts which sequences of edge labels a path may have.
pub(crate) trait EdgeAutomaton {
    /// The number of states. The initial state is 0.
    const STATES: u32;

    /// Returns the state after an edge, or `None` if the edge may not be taken.
    fn step(&self, state: u32, label: Label) -> Option<u32>;
}

/// Calls `visit` with each component that has more than one vertex, where a vertex is `node * STATES + state`. Stops
/// early if `visit` returns `false`.
pub(crate) fn for_each_component<W: EdgeAutomaton>(
    graph: &Graph,
    automaton: &W,
    meter: &mut Meter,
    mut visit: impl FnMut(&[u32]) -> bool,
) -> Result<(), BudgetExhausted> {
    let vertices = graph.nodes() * W::STATES as usize;
    meter.reserve::<u32>(5 * vertices)?;
    let result = tarjan(graph, automaton, vertices, meter, &mut visit);
    meter.release::<u32>(5 * vertices);
    result
}

/// A vertex on the depth-first path, and its next edge to visit.
struct Frame {
    vertex: u32,
    edge: u32,
}

fn tarjan<W: EdgeAutomaton>(
    graph: &Graph,
    automaton: &W,
    vertices: usize,
    meter: &mut Meter,
    visit: &mut dyn FnMut(&[u32]) -> bool,
) -> Result<(), BudgetExhausted> {
    // Each vertex's discovery index and low-link. The low-link is `NONE` once the vertex's component is complete.
    let mut index = vec![NONE; vertices];
    let mut low = vec![NONE; vertices];
    let mut stack: Vec<u32> = Vec::new();
    let mut path: Vec<Frame> = Vec::new();
    let mut next = 0;
    for root in 0..vertices as u32 {
        if index[root as usize] != NONE || !graph.is_transaction(root / W::STATES) {
            continue;
        }
        let mut enter =
            |vertex: u32, path: &mut Vec<Frame>, stack: &mut Vec<u32>, low: &mut [u32], index: &mut [u32]| {
                index[vertex as usize] = next;
                low[vertex as usize] = next;
                next += 1;
                stack.push(vertex);
                path.push(Frame { vertex, edge: graph.outgoing(vertex / W::STATES).start });
            };
        enter(root, &mut path, &mut stack, &mut low, &mut index);
        while let Some(frame) = path.last_mut() {
            meter.step()?;
            let vertex = frame.vertex;
            if frame.edge < graph.outgoing(vertex / W::STATES).end {
                let (to, label) = graph.edge(frame.edge);
                frame.edge += 1;
                let state = vertex % W::STATES;
                let state = if label == Label::Pass { Some(state) } else { automaton.step(state, label) };
                let Some(state) = state else { continue };
                let to = to * W::STATES + state;
                if index[to as usize] == NONE {
                    enter(to, &mut path, &mut stack, &mut low, &mut index);
                } else if low[to as usize] != NONE {
                    low[vertex as usize] = low[vertex as usize].min(index[to as usize]);
                }
                continue;
            }
            path.pop();
            let lowest = low[vertex as usize];
            if let Some(parent) = path.last() {
                low[parent.vertex as usize] = low[parent.vertex as usize].min(lowest);
            }
            if lowest == index[vertex as usize] {
                let at = stack
                    .iter()
                    .rposition(|other| *other == vertex)
                    .expect("a vertex stays on the stack until its component is complete");
                stack[at..].iter().for_each(|done| low[*done as usize] = NONE);
                let keep_going = stack.len() - at < 2 || visit(&stack[at..]);
                stack.truncate(at);
                if !keep_going {
                    return Ok(());
                }
            }
        }
    }
    Ok(())
}
