//! A run as it is recorded for its page.
//!
//! What each node was and who was cut off is kept of the whole run, since it is little. Events with what followed from
//! them are told for a part of it, and the states of nodes for a part of that: they are written out and compared event
//! by event, which takes a hundred times as long as the event itself.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_core::types::id::NodeId;
use quorate_sim::{Difference, EVENTS_MAX, Plan, Session, Told, differences};

/// An event, and the fields of nodes that are not as they were before.
pub(super) struct Shot {
    pub(super) told: Told,
    pub(super) changes: Changes,
}

/// From an event on, at a time in microseconds.
pub(super) type Since<T> = (u64, u64, T);

/// Fields of nodes that are not as they were.
type Changes = Vec<(NodeId, Vec<Difference>)>;

pub(super) struct Film {
    pub(super) shots: Vec<Shot>,
    /// No event of the run lies before or behind those that were to be told.
    pub(super) is_whole: bool,
    /// The last event of the run was to be told.
    pub(super) has_end: bool,
    /// Of which shots the states were compared, and all fields of the nodes before that.
    pub(super) states: Range<usize>,
    pub(super) base: Changes,
    /// How each node fared, and since when.
    pub(super) conditions: Vec<Vec<Since<&'static str>>>,
    /// From whom to whom nothing passed.
    pub(super) cuts: Vec<Since<Vec<(NodeId, NodeId)>>>,
    /// Events of the whole run.
    pub(super) events: u64,
}

/// Runs a plan and records it: which events, and of which of them the states.
pub(super) fn record(plan: &Plan, events: &Range<u64>, states: &Range<u64>) -> Result<Film, String> {
    let mut session = Session::new(plan)?;
    let nodes: Vec<NodeId> = (1..=session.nodes()).map(NodeId).collect();
    let mut film = Film {
        shots: Vec::new(),
        is_whole: false,
        has_end: false,
        states: 0..0,
        base: Vec::new(),
        conditions: vec![Vec::new(); nodes.len()],
        cuts: Vec::new(),
        events: 0,
    };
    let mut known: Vec<String> = vec![String::new(); nodes.len()];
    film.look(&session, &nodes, true);
    while session.events() < EVENTS_MAX {
        let (next, may_cut) = (session.events() + 1, session.is_fault_next());
        if next == states.start.max(1) {
            film.states = film.shots.len()..usize::MAX;
            film.base = changes(&session, nodes.iter().copied(), &mut known);
        }
        if next == states.end {
            film.states.end = film.shots.len();
        }
        if events.contains(&next) {
            let Some(told) = session.tell_next() else { break };
            let changes =
                if states.contains(&next) { changes(&session, concerned(&told), &mut known) } else { Vec::new() };
            if !told.is_idle() || !changes.is_empty() {
                film.shots.push(Shot { told, changes });
            }
        } else if !session.step() {
            break;
        }
        film.look(&session, &nodes, may_cut);
    }
    film.events = session.events();
    film.states.end = film.states.end.min(film.shots.len());
    film.has_end = events.contains(&film.events);
    film.is_whole = film.has_end && events.start <= 1;
    Ok(film)
}

/// The nodes whose states an event may change: it comes to them, or they do something.
fn concerned(told: &Told) -> BTreeSet<NodeId> {
    told.deeds.iter().map(|deed| deed.node).chain([told.moment.node]).flatten().collect()
}

/// What is different in these nodes. One that is down keeps the state that it had, to be compared with that of its next
/// process.
fn changes(session: &Session, nodes: impl IntoIterator<Item = NodeId>, known: &mut [String]) -> Changes {
    let mut changes = Vec::new();
    for node in nodes {
        let (Some(state), known) = (session.node(node), &mut known[node.0 as usize - 1]) else { continue };
        if state != *known {
            changes.push((node, differences(known, &state, usize::MAX)));
            *known = state;
        }
    }
    changes
}

impl Film {
    /// Notes what has changed on the scene.
    fn look(&mut self, session: &Session, nodes: &[NodeId], may_cut: bool) {
        let (step, at) = (session.events(), session.now());
        for (node, changes) in nodes.iter().zip(&mut self.conditions) {
            let condition = session.condition(*node);
            if changes.last().is_none_or(|(_, _, last)| *last != condition) {
                changes.push((step, at, condition));
            }
        }
        if may_cut {
            let cuts = session.cuts();
            if self.cuts.last().map_or(!cuts.is_empty(), |(_, _, last)| *last != cuts) {
                self.cuts.push((step, at, cuts));
            }
        }
    }
}
