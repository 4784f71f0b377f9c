//! Records a run for its HTML page.
//!
//! Node status and network partitions are small, so they are recorded for the whole run. Events and their effects are
//! recorded for a range of the run, and node states for a smaller range within it. States are formatted and diffed
//! after each event, which takes about a hundred times as long as the event itself.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_core::types::id::NodeId;
use quorate_sim::{Difference, EVENTS_MAX, Plan, Session, StepReport, differences};

/// One event, and the node fields that it changed.
pub(super) struct RecordedEvent {
    pub(super) report: StepReport,
    pub(super) changes: StateChanges,
}

/// A value with the event number and the time, in microseconds, from which it holds.
pub(super) type Timestamped<T> = (u64, u64, T);

/// The changed fields of each node.
type StateChanges = Vec<(NodeId, Vec<Difference>)>;

pub(super) struct RunRecording {
    pub(super) entries: Vec<RecordedEvent>,
    /// Whether the recorded range covers the whole run.
    pub(super) is_complete: bool,
    /// Whether the recorded range includes the run's last event.
    pub(super) has_end: bool,
    /// The indices of the events whose state changes were recorded. `base` has the complete node states before the
    /// first of them.
    pub(super) states: Range<usize>,
    pub(super) base: StateChanges,
    /// The status changes of each node.
    pub(super) conditions: Vec<Vec<Timestamped<&'static str>>>,
    /// The changes to the set of blocked links, as (from, to) pairs.
    pub(super) blocked_links: Vec<Timestamped<Vec<(NodeId, NodeId)>>>,
    /// The number of events in the whole run.
    pub(super) events: u64,
}

/// Runs a plan, recording the events in the range `events` and the node states in the range `states`.
pub(super) fn record(plan: &Plan, events: &Range<u64>, states: &Range<u64>) -> Result<RunRecording, String> {
    let mut session = Session::new(plan)?;
    let nodes: Vec<NodeId> = (1..=session.nodes()).map(NodeId).collect();
    let mut recording = RunRecording {
        entries: Vec::new(),
        is_complete: false,
        has_end: false,
        states: 0..0,
        base: Vec::new(),
        conditions: vec![Vec::new(); nodes.len()],
        blocked_links: Vec::new(),
        events: 0,
    };
    let mut last_states: Vec<String> = vec![String::new(); nodes.len()];
    recording.record_cluster_status(&session, &nodes, true);
    while session.events() < EVENTS_MAX {
        let (next, may_change_links) = (session.events() + 1, session.is_fault_next());
        if next == states.start.max(1) {
            recording.states = recording.entries.len()..usize::MAX;
            recording.base = changes(&session, nodes.iter().copied(), &mut last_states);
        }
        if next == states.end {
            recording.states.end = recording.entries.len();
        }
        if events.contains(&next) {
            let Some(report) = session.step_with_report() else { break };
            let changes = if states.contains(&next) {
                changes(&session, affected_nodes(&report), &mut last_states)
            } else {
                Vec::new()
            };
            if !report.is_idle() || !changes.is_empty() {
                recording.entries.push(RecordedEvent { report, changes });
            }
        } else if !session.step() {
            break;
        }
        recording.record_cluster_status(&session, &nodes, may_change_links);
    }
    recording.events = session.events();
    recording.states.end = recording.states.end.min(recording.entries.len());
    recording.has_end = events.contains(&recording.events);
    recording.is_complete = recording.has_end && events.start <= 1;
    Ok(recording)
}

/// Returns the nodes whose state an event may have changed: its target, and any node that acted.
fn affected_nodes(report: &StepReport) -> BTreeSet<NodeId> {
    report.deeds.iter().map(|action| action.node).chain([report.moment.node]).flatten().collect()
}

/// Diffs each node against its last known state. A node that is down keeps its last state, which is compared with its
/// state after the restart.
fn changes(session: &Session, nodes: impl IntoIterator<Item = NodeId>, last_states: &mut [String]) -> StateChanges {
    let mut changes = Vec::new();
    for node in nodes {
        let (Some(state), last_states) = (session.node(node), &mut last_states[node.0 as usize - 1]) else { continue };
        if state != *last_states {
            changes.push((node, differences(last_states, &state, usize::MAX)));
            *last_states = state;
        }
    }
    changes
}

impl RunRecording {
    /// Records any change in node status or blocked links.
    fn record_cluster_status(&mut self, session: &Session, nodes: &[NodeId], may_change_links: bool) {
        let (step, at) = (session.events(), session.now());
        for (node, changes) in nodes.iter().zip(&mut self.conditions) {
            let condition = match session.node_status(*node) {
                "founding" => "bootstrapping",
                "blank" => "fenced",
                status => status,
            };
            if changes.last().is_none_or(|(_, _, last)| *last != condition) {
                changes.push((step, at, condition));
            }
        }
        if may_change_links {
            let blocked_links = session.blocked_links();
            if self.blocked_links.last().map_or(!blocked_links.is_empty(), |(_, _, last)| *last != blocked_links) {
                self.blocked_links.push((step, at, blocked_links));
            }
        }
    }
}
