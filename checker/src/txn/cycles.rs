//! Cycle detection: decides whether the dependency graph has a cycle that a level forbids, and finds a shortest cycle
//! for each anomaly.
//!
//! Every cycle lies within one strongly connected component, so components are computed first and only their edges are
//! examined further. Within each, for every order and isolation, the components of a restricted graph decide whether a
//! forbidden cycle exists. If so, a breadth-first search from each transaction finds a shortest cycle per anomaly; an
//! automaton (`AnomalyAutomaton`) selects the walks that qualify. That search visits a limited number of edges, but the
//! verdict for a level never depends on it.

use super::budget::{BudgetExhausted, Meter};
use super::components::{self, EdgeAutomaton};
use super::graph::{Edge, Edges, Graph, Label};
use super::level::{Anomaly, Isolation, Order, Shape};
use super::transactions::{NONE, Transactions};

/// One edge of a cycle, between two transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) from: u32,
    pub(crate) to: u32,
    pub(crate) label: Label,
}

/// A simple cycle: no transaction appears twice.
#[derive(Clone, Debug)]
pub(crate) struct Cycle {
    pub(crate) anomaly: Anomaly,
    pub(crate) steps: Vec<Step>,
    /// Whether the cycle is known to be a shortest one.
    pub(crate) is_shortest: bool,
}

/// Maximum number of edges visited in the search for a shortest cycle of one anomaly.
const MAX_EDGE_VISITS: u64 = 40_000_000;

/// The result of cycle detection.
#[derive(Debug, Default)]
pub(crate) struct CycleSearch {
    /// At most one cycle per anomaly.
    pub(crate) cycles: Vec<Cycle>,
    /// The number of strongly connected components that contain a cycle.
    pub(crate) components: usize,
    /// The total number of transactions in those components.
    pub(crate) members: usize,
    /// Set if the budget ran out before the search finished.
    pub(crate) ended: Option<BudgetExhausted>,
}

/// Finds cycles, using ordering edges up to `order`.
pub(crate) fn find(parsed: &Transactions<'_>, edges: Edges, order: Order, meter: &mut Meter) -> CycleSearch {
    let mut found = CycleSearch::default();
    if let Err(ended) = search(parsed, edges, order, meter, &mut found) {
        found.ended = Some(ended);
    }
    // A cycle under a weaker order is also one under every stronger order, so report each shape only once.
    let known: Vec<Anomaly> = found.cycles.iter().map(|cycle| cycle.anomaly).collect();
    let is_redundant =
        |anomaly: Anomaly| known.iter().any(|other| other.shape == anomaly.shape && other.order < anomaly.order);
    found.cycles.retain(|cycle| !is_redundant(cycle.anomaly));
    found.cycles.sort_by_key(|cycle| cycle.anomaly);
    found
}

fn search(
    parsed: &Transactions<'_>,
    edges: Edges,
    order: Order,
    meter: &mut Meter,
    found: &mut CycleSearch,
) -> Result<(), BudgetExhausted> {
    let graph = Graph::new(parsed.txns.len() as u32, &edges, meter)?;
    meter.release::<Edge>(edges.list.capacity());
    drop(edges);
    let mut sccs: Vec<Vec<u32>> = Vec::new();
    components::for_each_component(&graph, &LabelFilter(ALL), meter, |scc| {
        sccs.push(scc.to_vec());
        true
    })?;
    found.components = sccs.len();
    if sccs.is_empty() {
        return Ok(());
    }
    // Small components first: they are cheap, and a short cycle found in one bounds the search in the rest.
    sccs.sort_by_key(Vec::len);
    meter.reserve::<u32>(graph.nodes())?;
    let mut local_of = vec![NONE; graph.nodes()];
    let mut subgraphs = Vec::new();
    for scc in &mut sccs {
        let local = Component::new(&graph, scc, &mut local_of, meter)?;
        found.members += local.txns.len();
        subgraphs.push(local);
    }
    let mut violated = Vec::new();
    for local in &subgraphs {
        violated.push(local.violated_isolations(order, found, meter)?);
    }
    find_shortest_cycles(&subgraphs, &violated, order, found, meter)
}

/// The isolations that a component violates, indexed by order and then by position in `CHECKED_ISOLATIONS`.
type ViolatedIsolations = [[bool; 4]; 3];

/// The isolations decided by a graph search. Serializable uses the same graph as repeatable read.
const CHECKED_ISOLATIONS: [Isolation; 4] =
    [Isolation::ReadUncommitted, Isolation::ReadCommitted, Isolation::SnapshotIsolation, Isolation::RepeatableRead];

/// One strongly connected component, as a separate graph.
struct Component {
    graph: Graph,
    /// Maps local transaction indices to global ones.
    txns: Vec<u32>,
}

impl Component {
    fn new(graph: &Graph, scc: &mut [u32], local_of: &mut [u32], meter: &mut Meter) -> Result<Self, BudgetExhausted> {
        scc.sort_unstable();
        let transactions = scc.partition_point(|node| graph.is_transaction(*node));
        for (local, node) in scc.iter().enumerate() {
            local_of[*node as usize] = local as u32;
        }
        let mut edges = Edges::new(scc.len());
        for node in scc.iter() {
            for edge in graph.outgoing(*node) {
                let (to, label) = graph.edge(edge);
                if local_of[to as usize] != NONE {
                    edges.link(local_of[*node as usize], local_of[to as usize], label, meter)?;
                }
            }
        }
        let txns = scc[..transactions].to_vec();
        let local = Graph::new(transactions as u32, &edges, meter)?;
        meter.release::<Edge>(edges.list.capacity());
        scc.iter().for_each(|node| local_of[*node as usize] = NONE);
        Ok(Component { graph: local, txns })
    }

    /// Decides which isolations are violated, and records one cycle as evidence for each.
    fn violated_isolations(
        &self,
        order: Order,
        found: &mut CycleSearch,
        meter: &mut Meter,
    ) -> Result<ViolatedIsolations, BudgetExhausted> {
        let mut violated = ViolatedIsolations::default();
        for at in Order::ALL.into_iter().filter(|at| *at <= order) {
            for (number, isolation) in CHECKED_ISOLATIONS.into_iter().enumerate() {
                // A violation of a weaker level is also a violation of every stronger one.
                let implied = CHECKED_ISOLATIONS.iter().enumerate().any(|(weaker, other)| {
                    isolation.implies(*other) && (0..=at as usize).any(|before| violated[before][weaker])
                });
                violated[at as usize][number] = implied || self.violates(isolation, at, found, meter)?;
            }
        }
        Ok(violated)
    }

    fn violates(
        &self,
        isolation: Isolation,
        order: Order,
        found: &mut CycleSearch,
        meter: &mut Meter,
    ) -> Result<bool, BudgetExhausted> {
        let order_labels = order_labels(order);
        let walk = match isolation {
            Isolation::ReadUncommitted => self.find_closed_walk(&LabelFilter(order_labels | bit(Label::Ww)), meter)?,
            Isolation::ReadCommitted => {
                self.find_closed_walk(&LabelFilter(order_labels | bit(Label::Ww) | bit(Label::Wr)), meter)?
            }
            Isolation::SnapshotIsolation => self.find_closed_walk(&NonadjacentRw(order_labels | DATA), meter)?,
            Isolation::RepeatableRead | Isolation::Serializable => {
                self.find_closed_walk(&LabelFilter(order_labels | DATA), meter)?
            }
        };
        let is_violated = walk.is_some();
        for steps in walk.into_iter().flat_map(simple_cycles) {
            self.record_cycle(steps, false, found);
        }
        Ok(is_violated)
    }

    /// Returns a closed walk in the smallest component of the product graph, if there is one.
    fn find_closed_walk<W: EdgeAutomaton>(
        &self,
        automaton: &W,
        meter: &mut Meter,
    ) -> Result<Option<Vec<Step>>, BudgetExhausted> {
        let mut smallest: Option<(usize, u32)> = None;
        components::for_each_component(&self.graph, automaton, meter, |vertices| {
            let start = vertices.iter().find(|vertex| self.graph.is_transaction(**vertex / W::STATES));
            if let Some(start) = start
                && smallest.is_none_or(|(size, _)| vertices.len() < size)
            {
                smallest = Some((vertices.len(), *start));
            }
            true
        })?;
        let Some((_, vertex)) = smallest else { return Ok(None) };
        let (start, state) = (vertex / W::STATES, vertex % W::STATES);
        let mut scratch = BfsScratch::new(&self.graph, W::STATES, meter)?;
        let mut work = u64::MAX;
        let closed = scratch.shortest_closed_walk(
            &self.graph,
            automaton,
            (start, state),
            |end| end == state,
            usize::MAX,
            &mut work,
            meter,
        );
        scratch.release(meter);
        closed
    }

    /// Records a cycle if it is the first of its anomaly, or shorter than the recorded one.
    fn record_cycle(&self, steps: Vec<Step>, is_shortest: bool, found: &mut CycleSearch) {
        let anomaly = classify(&steps);
        let steps: Vec<Step> = steps
            .into_iter()
            .map(|step| Step {
                from: self.txns[step.from as usize],
                to: self.txns[step.to as usize],
                label: step.label,
            })
            .collect();
        match found.cycles.iter_mut().find(|cycle| cycle.anomaly == anomaly) {
            Some(cycle) if steps.len() < cycle.steps.len() => *cycle = Cycle { anomaly, steps, is_shortest },
            Some(_) => {}
            None => found.cycles.push(Cycle { anomaly, steps, is_shortest }),
        }
    }
}

/// Finds a shortest cycle for each anomaly that may exist, given the violated levels.
fn find_shortest_cycles(
    subgraphs: &[Component],
    violated: &[ViolatedIsolations],
    order: Order,
    found: &mut CycleSearch,
    meter: &mut Meter,
) -> Result<(), BudgetExhausted> {
    for at in Order::ALL.into_iter().filter(|at| *at <= order) {
        for (shape, isolation_index) in
            [(Shape::G0, 0), (Shape::G1c, 1), (Shape::GSingle, 2), (Shape::GNonadjacent, 2), (Shape::G2Item, 3)]
        {
            let automaton = AnomalyAutomaton { shape, order: at };
            let anomaly = Anomaly { shape, order: at };
            if found.cycles.iter().any(|cycle| cycle.anomaly.shape == shape && cycle.anomaly.order < at) {
                continue;
            }
            let (mut work, mut is_simple) = (MAX_EDGE_VISITS, true);
            for (local, violated) in subgraphs.iter().zip(violated) {
                if violated[at as usize][isolation_index] {
                    is_simple &= local.find_shortest(&automaton, found, &mut work, meter)?;
                }
            }
            if work > 0
                && is_simple
                && let Some(cycle) = found.cycles.iter_mut().find(|cycle| cycle.anomaly == anomaly)
            {
                cycle.is_shortest = true;
            }
        }
    }
    Ok(())
}

impl Component {
    /// Searches for a shortest cycle of one anomaly. Returns false if a walk visited a transaction twice, because a
    /// longer walk that was not explored may then be the shortest simple cycle.
    fn find_shortest(
        &self,
        automaton: &AnomalyAutomaton,
        found: &mut CycleSearch,
        work: &mut u64,
        meter: &mut Meter,
    ) -> Result<bool, BudgetExhausted> {
        let anomaly = Anomaly { shape: automaton.shape, order: automaton.order };
        let best = |found: &CycleSearch| {
            let recorded = found.cycles.iter().find(|cycle| cycle.anomaly == anomaly);
            recorded.map_or(usize::MAX, |cycle| cycle.steps.len())
        };
        let mut scratch = BfsScratch::new(&self.graph, AnomalyAutomaton::STATES, meter)?;
        let mut is_simple = true;
        for start in 0..self.txns.len() as u32 {
            let limit = best(found);
            if limit <= automaton.min_cycle_length() || *work == 0 {
                break;
            }
            let closed = scratch.shortest_closed_walk(
                &self.graph,
                automaton,
                (start, 0),
                |end| automaton.is_accepting(end),
                limit,
                work,
                meter,
            )?;
            let cycles: Vec<Vec<Step>> = closed.into_iter().flat_map(simple_cycles).collect();
            is_simple &= cycles.len() < 2;
            for steps in cycles {
                self.record_cycle(steps, false, found);
            }
        }
        scratch.release(meter);
        Ok(is_simple)
    }
}

const fn bit(label: Label) -> u8 {
    1 << label as u8
}

const DATA: u8 = bit(Label::Ww) | bit(Label::Wr) | bit(Label::Rw);
const ALL: u8 = DATA | bit(Label::Process) | bit(Label::Realtime);

/// Returns the label mask of the ordering edges up to `order`.
fn order_labels(order: Order) -> u8 {
    match order {
        Order::Data => 0,
        Order::Process => bit(Label::Process),
        Order::Realtime => bit(Label::Process) | bit(Label::Realtime),
    }
}

/// Accepts any walk whose labels are in the mask.
struct LabelFilter(u8);

impl EdgeAutomaton for LabelFilter {
    const STATES: u32 = 1;

    fn step(&self, _: u32, label: Label) -> Option<u32> {
        (self.0 & bit(label) != 0).then_some(0)
    }
}

/// Accepts walks without two adjacent anti-dependencies. State 1 means that the last edge was an anti-dependency.
struct NonadjacentRw(u8);

impl EdgeAutomaton for NonadjacentRw {
    const STATES: u32 = 2;

    fn step(&self, state: u32, label: Label) -> Option<u32> {
        match label {
            Label::Rw => (state == 0).then_some(1),
            _ => (self.0 & bit(label) != 0).then_some(0),
        }
    }
}

/// Accepts the walks that form one anomaly.
///
/// A state is `2 * phase`, plus 1 once the walk has taken an edge of the order in the anomaly's name (process or real
/// time). A cycle with anti-dependencies must start with one; any such cycle can be rotated so that it does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AnomalyAutomaton {
    shape: Shape,
    order: Order,
}

impl AnomalyAutomaton {
    /// Returns the minimum length of a cycle of this anomaly.
    fn min_cycle_length(&self) -> usize {
        if self.shape == Shape::GNonadjacent { 4 } else { 2 }
    }

    fn is_accepting(&self, state: u32) -> bool {
        let phase = state / 2;
        let has_order_edge = self.order == Order::Data || state % 2 == 1;
        has_order_edge
            && match self.shape {
                Shape::G0 => phase == 0,
                Shape::G1c | Shape::GSingle => phase == 1,
                Shape::GNonadjacent => phase == 4,
                _ => phase == 2,
            }
    }
}

impl EdgeAutomaton for AnomalyAutomaton {
    const STATES: u32 = 10;

    fn step(&self, state: u32, label: Label) -> Option<u32> {
        let (phase, seen_order_edge) = (state / 2, state % 2);
        let is_order_edge = match label {
            Label::Process if self.order >= Order::Process => u32::from(self.order == Order::Process),
            Label::Realtime if self.order == Order::Realtime => 1,
            Label::Process | Label::Realtime => return None,
            Label::Ww | Label::Wr | Label::Rw | Label::Pass => 0,
        };
        let is_rw = label == Label::Rw;
        let phase = match (self.shape, phase) {
            (Shape::G0, _) if label == Label::Wr || is_rw => return None,
            (Shape::G0, phase) => phase,
            (Shape::G1c, _) if is_rw => return None,
            (Shape::G1c, phase) => phase.max(u32::from(label == Label::Wr)),
            (_, 0) => u32::from(is_rw).checked_sub(1)? + 1,
            (Shape::GSingle, _) if is_rw => return None,
            (Shape::GSingle, phase) => phase,
            // Phases 1 and 2 follow the first anti-dependency, 3 and 4 a later one. In the odd phases it was the
            // previous edge.
            (Shape::GNonadjacent, 1 | 3) if is_rw => return None,
            (Shape::GNonadjacent, _) if is_rw => 3,
            (Shape::GNonadjacent, 1) => 2,
            (Shape::GNonadjacent, 3) => 4,
            (Shape::GNonadjacent, phase) => phase,
            // Two adjacent anti-dependencies first, then any edges.
            (_, 1) if !is_rw => return None,
            _ => 2,
        };
        Some(phase * 2 + (seen_order_edge | is_order_edge))
    }
}

/// Returns the anomaly that a cycle represents.
pub(crate) fn classify(steps: &[Step]) -> Anomaly {
    let has = |label: Label| steps.iter().any(|step| step.label == label);
    let order = if has(Label::Realtime) {
        Order::Realtime
    } else if has(Label::Process) {
        Order::Process
    } else {
        Order::Data
    };
    let is_rw = |at: usize| steps[at % steps.len()].label == Label::Rw;
    let shape = match (0..steps.len()).filter(|at| is_rw(*at)).count() {
        0 if has(Label::Wr) => Shape::G1c,
        0 => Shape::G0,
        1 => Shape::GSingle,
        _ if (0..steps.len()).any(|at| is_rw(at) && is_rw(at + 1)) => Shape::G2Item,
        _ => Shape::GNonadjacent,
    };
    Anomaly { order, shape }
}

/// Decomposes a closed walk into simple cycles.
fn simple_cycles(walk: Vec<Step>) -> Vec<Vec<Step>> {
    let (mut cycles, mut path) = (Vec::new(), Vec::new());
    for step in walk {
        path.push(step);
        if let Some(at) = path.iter().position(|other: &Step| other.from == step.to) {
            cycles.push(path.split_off(at));
        }
    }
    cycles
}

/// Scratch space for breadth-first search, reused for every start vertex.
struct BfsScratch {
    /// For each vertex, the id of the last search that reached it.
    seen: Vec<u32>,
    /// For each vertex, its predecessor and the edge from it.
    predecessors: Vec<(u32, u32)>,
    search_id: u32,
    vertices: usize,
}

impl BfsScratch {
    fn new(graph: &Graph, states: u32, meter: &mut Meter) -> Result<Self, BudgetExhausted> {
        let vertices = graph.nodes() * states as usize;
        meter.reserve::<[u32; 3]>(vertices)?;
        Ok(BfsScratch { seen: vec![0; vertices], predecessors: vec![(NONE, NONE); vertices], search_id: 0, vertices })
    }

    fn release(self, meter: &mut Meter) {
        meter.release::<[u32; 3]>(self.vertices);
    }

    /// Returns the shortest closed walk from transaction `start` in `state` that ends in an accepting state, if it is
    /// shorter than `limit`.
    #[allow(clippy::too_many_arguments)]
    fn shortest_closed_walk<W: EdgeAutomaton>(
        &mut self,
        graph: &Graph,
        automaton: &W,
        (start, state): (u32, u32),
        is_accepting: impl Fn(u32) -> bool,
        limit: usize,
        work: &mut u64,
        meter: &mut Meter,
    ) -> Result<Option<Vec<Step>>, BudgetExhausted> {
        self.search_id += 1;
        let begin = start * W::STATES + state;
        self.seen[begin as usize] = self.search_id;
        let (mut layer, mut next, mut length) = (vec![begin], Vec::new(), 0);
        while !layer.is_empty() && length < limit {
            // Edges out of auxiliary nodes have length zero, so add their targets to the current layer first.
            let mut at = 0;
            while at < layer.len() {
                let vertex = layer[at];
                at += 1;
                if graph.is_transaction(vertex / W::STATES) {
                    continue;
                }
                for edge in graph.outgoing(vertex / W::STATES) {
                    meter.step()?;
                    let (to, state) = (graph.edge(edge).0, vertex % W::STATES);
                    if to == start {
                        if is_accepting(state) {
                            return Ok(Some(self.reconstruct_walk::<W>(graph, begin, vertex, edge)));
                        }
                    } else if self.visit(to * W::STATES + state, vertex, edge) {
                        layer.push(to * W::STATES + state);
                    }
                }
            }
            for vertex in layer.iter().copied().filter(|vertex| graph.is_transaction(*vertex / W::STATES)) {
                for edge in graph.outgoing(vertex / W::STATES) {
                    meter.step()?;
                    let Some(left) = work.checked_sub(1) else { return Ok(None) };
                    *work = left;
                    let (to, label) = graph.edge(edge);
                    let Some(state) = automaton.step(vertex % W::STATES, label) else { continue };
                    if to == start {
                        if is_accepting(state) && length + 1 < limit {
                            return Ok(Some(self.reconstruct_walk::<W>(graph, begin, vertex, edge)));
                        }
                    } else if self.visit(to * W::STATES + state, vertex, edge) {
                        next.push(to * W::STATES + state);
                    }
                }
            }
            layer.clear();
            std::mem::swap(&mut layer, &mut next);
            length += 1;
        }
        Ok(None)
    }

    /// Records how a vertex was reached. Returns false if it was already visited.
    fn visit(&mut self, vertex: u32, from: u32, edge: u32) -> bool {
        let is_new = self.seen[vertex as usize] != self.search_id;
        if is_new {
            self.seen[vertex as usize] = self.search_id;
            self.predecessors[vertex as usize] = (from, edge);
        }
        is_new
    }

    /// Reconstructs the walk from `begin` to `vertex` plus the final `edge`, omitting auxiliary nodes.
    fn reconstruct_walk<W: EdgeAutomaton>(&self, graph: &Graph, begin: u32, vertex: u32, edge: u32) -> Vec<Step> {
        let mut edges = vec![(vertex, edge)];
        let mut vertex = vertex;
        while vertex != begin {
            let (from, edge) = self.predecessors[vertex as usize];
            edges.push((from, edge));
            vertex = from;
        }
        let mut steps: Vec<Step> = Vec::new();
        for (vertex, edge) in edges.into_iter().rev() {
            let (to, label) = graph.edge(edge);
            match steps.last_mut() {
                Some(step) if label == Label::Pass => step.to = to,
                _ => steps.push(Step { from: vertex / W::STATES, to, label }),
            }
        }
        steps
    }
}
