//! Records a run for its HTML page.
//!
//! Node status and network partitions are small, so they are recorded for the whole run. Events and their effects are
//! recorded for a range of the run, and node states for a smaller range within it. States are formatted and diffed
//! after each event, which takes about a hundred times as long as the event itself.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_core::types::id::NodeId;
use quorate_sim::{Difference, EVENTS_MAX, Plan, Session, Told, differences};

/// One event, and the node fields that it changed.
pub(super) struct Shot {
    pub(super) told: Told,
    pub(super) changes: Changes,
}

/// A value with the event number and the time, in microseconds, from which it holds.
pub(super) type Since<T> = (u64, u64, T);

/// The changed fields of each node.
type Changes = Vec<(NodeId, Vec<Difference>)>;

pub(super) struct Film {
    pub(super) shots: Vec<Shot>,
    /// Whether the recorded range covers the whole run.
    pub(super) is_whole: bool,
    /// Whether the recorded range includes the run's last event.
    pub(super) has_end: bool,
    /// The indices of the events whose state changes were recorded. `base` has the complete node states before the
    /// first of them.
    pub(super) states: Range<usize>,
    pub(super) base: Changes,
    /// The status changes of each node.
    pub(super) conditions: Vec<Vec<Since<&'static str>>>,
    /// The changes to the set of blocked links, as (from, to) pairs.
    pub(super) cuts: Vec<Since<Vec<(NodeId, NodeId)>>>,
    /// The number of events in the whole run.
    pub(super) events: u64,
}

/// Runs a plan, recording the events in the range `events` and the node states in the range `states`.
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

/// Returns the nodes whose state an event may have changed: its target, and any node that acted.
fn concerned(told: &Told) -> BTreeSet<NodeId> {
    told.deeds.iter().map(|deed| deed.node).chain([told.moment.node]).flatten().collect()
}

/// Diffs each node against its last known state. A node that is down keeps its last state, which is compared with its
/// state after the restart.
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
    /// Records any change in node status or blocked links.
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
