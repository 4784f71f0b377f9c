//! The HTML page for a run: a space-time diagram with the details of every event.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_core::types::id::NodeId;
use quorate_sim::causality::CausalAnalysis;
use quorate_sim::internal::fault_periods;
use quorate_sim::{Action, Ending, OpRecord, Plan, Report};
use quorate_traces::MessageName;
use quorate_traces::names::Blob;
use quorate_traces::words::counted;
use serde_json::{Value, json};

use super::recording::{RecordedEvent, RunRecording, record};
use super::strings::StringTable;
use super::{Page, application, delta_encode, fit_to_budget};

pub(super) const SCRIPT: &str = include_str!("run.js");

/// Lower bound on the bytes that one event adds to the page.
const EVENT_BYTES_MIN: u64 = 120;
/// Lower bound on the bytes for an event with node state diffs. Diffing also takes time: about one second per thousand
/// events.
const STATE_BYTES_MIN: u64 = 800;

/// Approximate bytes per operation. All operations are included if they take at most a quarter of the file.
const OP_BYTES: u64 = 100;

/// The description, the start and the end of a fault.
type ShownFault = (String, u64, Option<u64>);

/// The inputs for a run's page.
pub(crate) struct RunPage<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) report: &'a Report,
    /// The report as the command line prints it.
    pub(crate) report_text: String,
    /// The causes of the violation, if they were analyzed.
    pub(crate) why: Option<&'a CausalAnalysis>,
    /// The event to select, and to centre on if the run does not fit. Defaults to the end of a failing run,
    /// otherwise the beginning.
    pub(crate) around: Option<u64>,
    /// The command-line arguments that identify this run: its file, or its seed with flags.
    pub(crate) subject: &'a str,
    pub(crate) bytes_max: u64,
}

impl RunPage<'_> {
    /// Renders the complete page.
    pub(crate) fn html(&self) -> Result<String, String> {
        let body = application::html(self.plan, self.report, &self.plan.application, self.bytes_max / 4)
            + include_str!("run.html");
        let faults = self.faults(self.plan.frontend.is_some());
        let page = |recording: &RunRecording, events, states| self.page((&body, &faults), recording, events, states);

        let recording = record(
            self.plan,
            &self.around(self.bytes_max / EVENT_BYTES_MIN),
            &self.around(self.bytes_max / STATE_BYTES_MIN),
        )?;
        let count = recording.entries.len();
        let full_page = page(&recording, count, count);
        if full_page.len() as u64 <= self.bytes_max {
            return Ok(full_page);
        }
        // Fit the events first, because every state diff belongs to an event. The states get the remaining space.
        let (events, _) = fit_to_budget(self.bytes_max / 10 * 7, count, |events| page(&recording, events, 0));
        Ok(fit_to_budget(self.bytes_max, events, |states| page(&recording, events, states)).1)
    }

    /// Returns the faults that had started by the end of the run.
    fn faults(&self, has_frontend: bool) -> Vec<ShownFault> {
        let mut faults: Vec<ShownFault> = match has_frontend {
            true => {
                fault_periods(self.plan).into_iter().map(|fault| (fault.words, fault.at, Some(fault.until))).collect()
            }
            false => self.plan.faults.iter().map(|it| (it.fault.to_string(), it.at, it.fault.until())).collect(),
        };
        faults.retain(|(_, at, _)| *at <= self.report.sim_time);
        faults
    }

    fn center(&self) -> u64 {
        let is_violated = self.report.first().is_some();
        self.around.unwrap_or(if is_violated { self.report.events } else { 0 })
    }

    /// Returns a range of `count` event numbers around the centre.
    fn around(&self, count: u64) -> Range<u64> {
        let from = self.center().saturating_sub(count / 2).min((self.report.events + 1).saturating_sub(count));
        from..from.saturating_add(count)
    }

    /// Returns the indices of the `count` recorded events nearest to the centre.
    fn nearest_entries(&self, recording: &RunRecording, count: usize) -> Range<usize> {
        let center = recording.entries.partition_point(|entry| entry.report.moment.step < self.center());
        let from = center.saturating_sub(count / 2).min(recording.entries.len() - count);
        from..from + count
    }

    fn page(
        &self,
        (body, faults): (&str, &[ShownFault]),
        recording: &RunRecording,
        events: usize,
        states: usize,
    ) -> String {
        let Self { report, plan, .. } = self;
        let (events, states) = (self.nearest_entries(recording, events), self.nearest_entries(recording, states));
        let entries = &recording.entries[events.clone()];
        let from = states.start.max(events.start).max(recording.states.start);
        let states = from..states.end.min(events.end).min(recording.states.end).max(from);
        let mut strings = StringTable::new();
        let mut messages = StringTable::new();
        let clients: Vec<u32> =
            report.history.iter().map(|op| op.client).collect::<BTreeSet<_>>().into_iter().collect();
        let data = json!({
            "nodes": plan.shape.cluster.machines(),
            "start": self.around,
            "last": recording.events,
            "ends": recording.has_end && events.end == recording.entries.len(),
            "walk": format!("quorate replay {} --interactive", self.subject),
            "events": event_columns(entries, &mut strings, &mut messages),
            "states": state_columns(recording, &events, &states, &mut strings),
            "ops": op_columns(report, &self.operations(entries), &clients, &mut strings),
            "clients": clients,
            "faults": fault_columns(faults, &mut strings),
            "conditions": recording.conditions.iter().map(|changes| {
                changes.iter().map(|(step, at, status)| json!([step, at, strings.intern(status)])).collect::<Vec<_>>()
            }).collect::<Vec<_>>(),
            "cuts": recording.blocked_links.iter().map(|(step, _, blocked_links)| {
                json!([step, blocked_links.iter().flat_map(|(from, to)| [from.0, to.0]).collect::<Vec<_>>()])
            }).collect::<Vec<_>>(),
            "anomalies": report.violations.iter().map(|violation| {
                json!({"name": violation.property.name(), "words": violation.words, "ops": violation.ops})
            }).collect::<Vec<_>>(),
            "necessary": self.why.map(causes_json),
            "messages": messages.into_texts(),
            "texts": strings.into_texts(),
        });
        let verdict = serde_json::to_value(report.verdict).expect("a verdict serializes to JSON");
        let property =
            report.first().map_or_default(|violation| format!("{} is violated: ", violation.property.name()));
        Page {
            title: &format!("{} {:#x}: {}", report.scenario, report.seed, verdict.as_str().unwrap_or_default()),
            verdict: verdict.as_str().unwrap_or_default(),
            headline: &format!("{property}scenario {}, seed {:#x}", report.scenario, report.seed),
            report_text: &self.report_text,
            omission_note: self.omission_note(recording, entries, &states),
            body,
            script: SCRIPT,
            data: &data,
        }
        .html()
    }

    fn has_all_operations(&self) -> bool {
        self.report.history.len() as u64 * OP_BYTES <= self.bytes_max / 4
    }

    /// Returns the operations to include. If all are too many, returns those that are part of a violation, overlap the
    /// shown events in time, or are referenced by them.
    fn operations(&self, entries: &[RecordedEvent]) -> Vec<&OpRecord> {
        let time = |entry: Option<&RecordedEvent>| entry.map_or(0, |entry| entry.report.moment.at);
        let (from, to) = (time(entries.first()), time(entries.last()));
        let events = entries
            .iter()
            .flat_map(|entry| entry.report.deeds.iter().map(|action| action.op).chain([entry.report.moment.op]));
        let in_violations = self.report.violations.iter().flat_map(|violation| violation.ops.iter().copied());
        let referenced: BTreeSet<u32> = events.flatten().chain(in_violations).collect();
        let overlaps = |op: &OpRecord| op.invoke <= to && op.ret.is_some_and(|ret| ret >= from);
        let is_shown = |op: &&OpRecord| self.has_all_operations() || overlaps(op) || referenced.contains(&op.op);
        self.report.history.iter().filter(is_shown).collect()
    }

    /// Describes the content omitted from the file, and how to include it.
    fn omission_note(
        &self,
        recording: &RunRecording,
        entries: &[RecordedEvent],
        states: &Range<usize>,
    ) -> Option<String> {
        let command = format!("quorate trace html {}", self.subject);
        let budget = self.bytes_max.div_ceil(1_000_000) * 10;
        let step = |entry: Option<&RecordedEvent>| entry.map_or(0, |entry| entry.report.moment.step);
        let (first, last) = (step(entries.first()), step(entries.last()));
        if !recording.is_complete || entries.len() < recording.entries.len() {
            let operations = if self.has_all_operations() { "all operations" } else { "their operations" };
            return Some(format!(
                "This file contains only events {first} to {last} of {}, with {operations} and all faults. For \
                 another part: {command} --at 1.5s. To include more: {command} --budget {budget}MB",
                recording.events
            ));
        }
        (states.len() < entries.len()).then(|| {
            let from = recording.entries.get(states.start).map_or(0, |entry| entry.report.moment.step);
            let to = recording.entries.get(states.end.saturating_sub(1)).map_or(0, |entry| entry.report.moment.step);
            format!(
                "This file contains all events, but node states only for events {from} to {to}. For another part: \
                 {command} --at 1.5s. To include more: {command} --budget {budget}MB"
            )
        })
    }
}

/// Splits a description into its head and its details and interns them separately, since each part often recurs. The
/// message name in the head is replaced by a placeholder.
fn intern_halves(description: &str, message: Option<&MessageName>, strings: &mut StringTable) -> [usize; 2] {
    let (head, tail) = description.split_once("  ").unwrap_or((description, ""));
    let head = match message {
        Some(name) => head.replacen(&name.to_string(), "\u{1}", 1),
        None => head.to_owned(),
    };
    [strings.intern(&head), strings.intern(tail)]
}

fn name(message: Option<&MessageName>) -> String {
    message.map_or_default(ToString::to_string)
}

fn number(node: Option<NodeId>) -> u32 {
    node.map_or(0, |node| node.0)
}

fn event_columns(entries: &[RecordedEvent], strings: &mut StringTable, messages: &mut StringTable) -> Value {
    let moments = || entries.iter().map(|entry| &entry.report.moment);
    let op_number = |op: Option<u32>| op.map_or(-1, i64::from);
    let mut heads = Vec::new();
    let mut details = Vec::new();
    for moment in moments() {
        let [head, tail] = intern_halves(&moment.words, moment.message.as_ref(), strings);
        heads.push(head);
        details.push(tail);
    }
    let encode_action = |action: &Action, strings: &mut StringTable, messages: &mut StringTable| {
        let [head, tail] = intern_halves(&action.words, action.message.as_ref(), strings);
        let message = messages.intern(&name(action.message.as_ref()));
        [
            i64::from(number(action.node)),
            message as i64,
            i64::from(action.is_lost),
            op_number(action.op),
            head as i64,
            tail as i64,
        ]
    };
    let then: Vec<Vec<i64>> = entries
        .iter()
        .map(|entry| entry.report.deeds.iter().flat_map(|action| encode_action(action, strings, messages)).collect())
        .collect();
    json!({
        "step": delta_encode(moments().map(|moment| moment.step as i64)),
        "at": delta_encode(moments().map(|moment| moment.at as i64)),
        "kind": moments().map(|moment| strings.intern(moment.event)).collect::<Vec<_>>(),
        "node": moments().map(|moment| number(moment.node)).collect::<Vec<_>>(),
        "client": moments().map(|moment| u8::from(moment.is_at_client)).collect::<Vec<_>>(),
        "message": moments().map(|moment| messages.intern(&name(moment.message.as_ref()))).collect::<Vec<_>>(),
        "op": moments().map(|moment| op_number(moment.op)).collect::<Vec<_>>(),
        "fault": moments().map(|moment| u8::from(moment.fault.is_some())).collect::<Vec<_>>(),
        "words": heads, "about": details, "then": then,
    })
}

/// Encodes the node states: the full states at the start of the range, then the changes per event.
fn state_columns(
    recording: &RunRecording,
    events: &Range<usize>,
    states: &Range<usize>,
    strings: &mut StringTable,
) -> Value {
    if states.is_empty() {
        return Value::Null;
    }
    let mut base = vec![BTreeMap::new(); recording.conditions.len()];
    for (node, fields) in
        recording.base.iter().chain(recording.entries[..states.start].iter().flat_map(|entry| &entry.changes))
    {
        for field in fields {
            base[node.0 as usize - 1].insert(&field.path, &field.right);
        }
    }
    let base: Vec<Vec<usize>> = base
        .into_iter()
        .map(|state| {
            state.into_iter().flat_map(|(path, value)| [intern_path(path, strings), strings.intern(value)]).collect()
        })
        .collect();
    let mut changes = Vec::new();
    for entry in &recording.entries[states.clone()] {
        let mut event_changes = Vec::new();
        for (node, fields) in &entry.changes {
            let mut flat = vec![node.0 as usize];
            flat.extend(
                fields.iter().flat_map(|field| [intern_path(&field.path, strings), strings.intern(&field.right)]),
            );
            event_changes.push(flat);
        }
        changes.push(event_changes);
    }
    json!({"from": states.start - events.start, "base": base, "changes": changes})
}

/// Interns a field path without its `[0].` prefix, which appears only because a state is printed as a one-element list.
fn intern_path(path: &str, strings: &mut StringTable) -> usize {
    strings.intern(path.trim_start_matches("[0]."))
}

fn op_columns(report: &Report, ops: &[&OpRecord], clients: &[u32], strings: &mut StringTable) -> Value {
    let label = |op: &OpRecord| {
        let key = report.keys.get(op.key as usize).map_or("?", |key| key);
        let value = op.value.as_ref().map(|value| match value.is_empty() {
            true => " \"\"".to_owned(),
            false => format!(" {}", Blob(value.clone())),
        });
        let value = value.unwrap_or_default();
        format!("{} {key}{value}", format!("{:?}", op.what).to_lowercase())
    };
    let note = |op: &OpRecord| {
        let version = op.version.filter(|version| !version.is_absent());
        let version = version.map_or_default(|version| format!(", version {version}"));
        format!("(coordinator {}, {}{version})", op.via, counted(usize::from(op.acks), "replica"))
    };
    let ending = |op: &OpRecord| match op.ending {
        Ending::Ok => "ok",
        Ending::Failed => "failed",
        Ending::Unknown => "unknown",
    };
    json!({
        "op": ops.iter().map(|op| op.op).collect::<Vec<_>>(),
        "client": ops.iter().map(|op| clients.partition_point(|client| *client < op.client)).collect::<Vec<_>>(),
        "from": ops.iter().map(|op| op.invoke).collect::<Vec<_>>(),
        "to": ops.iter().map(|op| op.ret.map_or(-1, |ret| ret as i64)).collect::<Vec<_>>(),
        "words": ops.iter().map(|op| strings.intern(&label(op))).collect::<Vec<_>>(),
        "ending": ops.iter().map(|op| strings.intern(ending(op))).collect::<Vec<_>>(),
        "note": ops.iter().map(|op| strings.intern(&note(op))).collect::<Vec<_>>(),
    })
}

fn fault_columns(faults: &[ShownFault], strings: &mut StringTable) -> Value {
    json!({
        "words": faults.iter().map(|(words, ..)| strings.intern(words)).collect::<Vec<_>>(),
        "from": faults.iter().map(|(_, at, _)| at).collect::<Vec<_>>(),
        "to": faults.iter().map(|(.., until)| until.map_or(-1, |until| until as i64)).collect::<Vec<_>>(),
    })
}

fn causes_json(why: &CausalAnalysis) -> Value {
    json!({
        "steps": why.messages.iter().map(|(step, ..)| step).collect::<Vec<_>>(),
        "ops": why.ops.iter().map(|op| op.op).collect::<Vec<_>>(),
        "faults": why.faults.iter().map(|record| record.fault.to_string()).collect::<Vec<_>>(),
        "inevitable": why.inevitable_from.map(|(step, _)| step),
        "out_of_time": why.out_of_time,
    })
}
