//! The HTML page for a run: a space-time diagram with the details of every event.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_core::types::id::NodeId;
use quorate_sim::causality::Why;
use quorate_sim::{Deed, Ending, OpRecord, Plan, Report};
use quorate_traces::MessageName;
use quorate_traces::names::Blob;
use quorate_traces::words::counted;
use serde_json::{Value, json};

use super::recording::{Film, Shot, record};
use super::strings::Strings;
use super::{Page, fitted, steps};

pub(super) const SCRIPT: &str = include_str!("run.js");

/// Lower bound on the bytes that one event adds to the page.
const EVENT_BYTES_MIN: u64 = 120;
/// Lower bound on the bytes for an event with node state diffs. Diffing also takes time: about one second per thousand
/// events.
const STATE_BYTES_MIN: u64 = 800;

/// Approximate bytes per operation. All operations are included if they take at most a quarter of the file.
const OP_BYTES: u64 = 100;

/// The inputs for a run's page.
pub(crate) struct Picture<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) report: &'a Report,
    /// The report as the command line prints it.
    pub(crate) words: String,
    /// The causes of the violation, if they were analyzed.
    pub(crate) why: Option<&'a Why>,
    /// The event to centre on if the run does not fit. Defaults to the end of a failing run, otherwise the beginning.
    pub(crate) around: Option<u64>,
    /// The command-line arguments that identify this run: its file, or its seed with flags.
    pub(crate) subject: &'a str,
    pub(crate) bytes_max: u64,
}

impl Picture<'_> {
    /// Renders the complete page.
    pub(crate) fn html(&self) -> Result<String, String> {
        let film = record(
            self.plan,
            &self.around(self.bytes_max / EVENT_BYTES_MIN),
            &self.around(self.bytes_max / STATE_BYTES_MIN),
        )?;
        let count = film.shots.len();
        let whole = self.page(&film, count, count);
        if whole.len() as u64 <= self.bytes_max {
            return Ok(whole);
        }
        // Fit the events first, because every state diff belongs to an event. The states get the remaining space.
        let (events, _) = fitted(self.bytes_max / 10 * 7, count, |events| self.page(&film, events, 0));
        Ok(fitted(self.bytes_max, events, |states| self.page(&film, events, states)).1)
    }

    fn center(&self) -> u64 {
        let is_broken = self.report.first().is_some();
        self.around.unwrap_or(if is_broken { self.report.events } else { 0 })
    }

    /// Returns a range of `count` event numbers around the centre.
    fn around(&self, count: u64) -> Range<u64> {
        let from = self.center().saturating_sub(count / 2).min((self.report.events + 1).saturating_sub(count));
        from..from.saturating_add(count)
    }

    /// Returns the indices of the `count` recorded events nearest to the centre.
    fn nearest(&self, film: &Film, count: usize) -> Range<usize> {
        let center = film.shots.partition_point(|shot| shot.told.moment.step < self.center());
        let from = center.saturating_sub(count / 2).min(film.shots.len() - count);
        from..from + count
    }

    fn page(&self, film: &Film, events: usize, states: usize) -> String {
        let Self { report, plan, .. } = self;
        let (events, states) = (self.nearest(film, events), self.nearest(film, states));
        let shots = &film.shots[events.clone()];
        let from = states.start.max(events.start).max(film.states.start);
        let states = from..states.end.min(events.end).min(film.states.end).max(from);
        let mut strings = Strings::new();
        let mut messages = Strings::new();
        let clients: Vec<u32> =
            report.history.iter().map(|op| op.client).collect::<BTreeSet<_>>().into_iter().collect();
        let data = json!({
            "nodes": plan.shape.cluster.machines(),
            "last": film.events,
            "ends": film.has_end && events.end == film.shots.len(),
            "walk": format!("quorate replay {} --interactive", self.subject),
            "events": event_columns(shots, &mut strings, &mut messages),
            "states": state_columns(film, &events, &states, &mut strings),
            "ops": op_columns(report, &self.operations(shots), &clients, &mut strings),
            "clients": clients,
            "faults": fault_columns(plan, report, &mut strings),
            "conditions": film.conditions.iter().map(|changes| {
                changes.iter().map(|(step, at, word)| json!([step, at, strings.place(word)])).collect::<Vec<_>>()
            }).collect::<Vec<_>>(),
            "cuts": film.cuts.iter().map(|(step, _, cuts)| {
                json!([step, cuts.iter().flat_map(|(from, to)| [from.0, to.0]).collect::<Vec<_>>()])
            }).collect::<Vec<_>>(),
            "anomalies": report.violations.iter().map(|violation| {
                json!({"name": violation.property.name(), "words": violation.words, "ops": violation.ops})
            }).collect::<Vec<_>>(),
            "necessary": self.why.map(necessary),
            "messages": messages.into_texts(),
            "texts": strings.into_texts(),
        });
        let verdict = serde_json::to_value(report.verdict).expect("a verdict serializes to JSON");
        let property =
            report.first().map(|violation| format!("{} is violated: ", violation.property.name())).unwrap_or_default();
        Page {
            title: &format!("{} {:#x}: {}", report.scenario, report.seed, verdict.as_str().unwrap_or_default()),
            verdict: verdict.as_str().unwrap_or_default(),
            headline: &format!("{property}scenario {}, seed {:#x}", report.scenario, report.seed),
            words: &self.words,
            left_out: self.left_out(film, shots, &states),
            body: include_str!("run.html"),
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
    fn operations(&self, shots: &[Shot]) -> Vec<&OpRecord> {
        let time = |shot: Option<&Shot>| shot.map_or(0, |shot| shot.told.moment.at);
        let (from, to) = (time(shots.first()), time(shots.last()));
        let events =
            shots.iter().flat_map(|shot| shot.told.deeds.iter().map(|deed| deed.op).chain([shot.told.moment.op]));
        let broken = self.report.violations.iter().flat_map(|violation| violation.ops.iter().copied());
        let named: BTreeSet<u32> = events.flatten().chain(broken).collect();
        let was_under_way = |op: &OpRecord| op.invoke <= to && op.ret.is_some_and(|ret| ret >= from);
        let is_shown = |op: &&OpRecord| self.has_all_operations() || was_under_way(op) || named.contains(&op.op);
        self.report.history.iter().filter(is_shown).collect()
    }

    /// Describes the content omitted from the file, and how to include it.
    fn left_out(&self, film: &Film, shots: &[Shot], states: &Range<usize>) -> Option<String> {
        let more = format!("quorate trace html {}", self.subject);
        let budget = self.bytes_max.div_ceil(1_000_000) * 10;
        let step = |shot: Option<&Shot>| shot.map_or(0, |shot| shot.told.moment.step);
        let (first, last) = (step(shots.first()), step(shots.last()));
        if !film.is_whole || shots.len() < film.shots.len() {
            let operations = if self.has_all_operations() { "all operations" } else { "their operations" };
            return Some(format!(
                "This file contains only events {first} to {last} of {}, with {operations} and all faults. For \
                 another part: {more} --at 1.5s. To include more: {more} --budget {budget}MB",
                film.events
            ));
        }
        (states.len() < shots.len()).then(|| {
            let from = film.shots.get(states.start).map_or(0, |shot| shot.told.moment.step);
            let to = film.shots.get(states.end.saturating_sub(1)).map_or(0, |shot| shot.told.moment.step);
            format!(
                "This file contains all events, but node states only for events {from} to {to}. For another part: \
                 {more} --at 1.5s. To include more: {more} --budget {budget}MB"
            )
        })
    }
}

/// Splits a description into its head and its details and interns them separately, since each part often recurs. The
/// message name in the head is replaced by a placeholder.
fn halves(words: &str, message: Option<&MessageName>, strings: &mut Strings) -> [usize; 2] {
    let (head, tail) = words.split_once("  ").unwrap_or((words, ""));
    let head = match message {
        Some(name) => head.replacen(&name.to_string(), "\u{1}", 1),
        None => head.to_owned(),
    };
    [strings.place(&head), strings.place(tail)]
}

fn name(message: Option<&MessageName>) -> String {
    message.map(ToString::to_string).unwrap_or_default()
}

fn number(node: Option<NodeId>) -> u32 {
    node.map_or(0, |node| node.0)
}

fn event_columns(shots: &[Shot], strings: &mut Strings, messages: &mut Strings) -> Value {
    let moments = || shots.iter().map(|shot| &shot.told.moment);
    let of_op = |op: Option<u32>| op.map_or(-1, i64::from);
    let mut words = Vec::new();
    let mut about = Vec::new();
    for moment in moments() {
        let [head, tail] = halves(&moment.words, moment.message.as_ref(), strings);
        words.push(head);
        about.push(tail);
    }
    let deed = |deed: &Deed, strings: &mut Strings, messages: &mut Strings| {
        let [head, tail] = halves(&deed.words, deed.message.as_ref(), strings);
        let message = messages.place(&name(deed.message.as_ref()));
        [
            i64::from(number(deed.node)),
            message as i64,
            i64::from(deed.is_lost),
            of_op(deed.op),
            head as i64,
            tail as i64,
        ]
    };
    let then: Vec<Vec<i64>> = shots
        .iter()
        .map(|shot| shot.told.deeds.iter().flat_map(|done| deed(done, strings, messages)).collect())
        .collect();
    json!({
        "step": steps(moments().map(|moment| moment.step as i64)),
        "at": steps(moments().map(|moment| moment.at as i64)),
        "kind": moments().map(|moment| strings.place(moment.event)).collect::<Vec<_>>(),
        "node": moments().map(|moment| number(moment.node)).collect::<Vec<_>>(),
        "client": moments().map(|moment| u8::from(moment.is_at_client)).collect::<Vec<_>>(),
        "message": moments().map(|moment| messages.place(&name(moment.message.as_ref()))).collect::<Vec<_>>(),
        "op": moments().map(|moment| of_op(moment.op)).collect::<Vec<_>>(),
        "fault": moments().map(|moment| u8::from(moment.fault.is_some())).collect::<Vec<_>>(),
        "words": words, "about": about, "then": then,
    })
}

/// Encodes the node states: the full states at the start of the range, then the changes per event.
fn state_columns(film: &Film, events: &Range<usize>, states: &Range<usize>, strings: &mut Strings) -> Value {
    if states.is_empty() {
        return Value::Null;
    }
    let mut base = vec![BTreeMap::new(); film.conditions.len()];
    for (node, fields) in film.base.iter().chain(film.shots[..states.start].iter().flat_map(|shot| &shot.changes)) {
        for field in fields {
            base[node.0 as usize - 1].insert(&field.path, &field.right);
        }
    }
    let base: Vec<Vec<usize>> = base
        .into_iter()
        .map(|state| {
            state.into_iter().flat_map(|(path, value)| [place_of_path(path, strings), strings.place(value)]).collect()
        })
        .collect();
    let mut changes = Vec::new();
    for shot in &film.shots[states.clone()] {
        let mut of_event = Vec::new();
        for (node, fields) in &shot.changes {
            let mut flat = vec![node.0 as usize];
            flat.extend(
                fields.iter().flat_map(|field| [place_of_path(&field.path, strings), strings.place(&field.right)]),
            );
            of_event.push(flat);
        }
        changes.push(of_event);
    }
    json!({"from": states.start - events.start, "base": base, "changes": changes})
}

/// Interns a field path without its `[0].` prefix, which appears only because a state is printed as a one-element list.
fn place_of_path(path: &str, strings: &mut Strings) -> usize {
    strings.place(path.trim_start_matches("[0]."))
}

fn op_columns(report: &Report, ops: &[&OpRecord], clients: &[u32], strings: &mut Strings) -> Value {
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
        let version = op.version.map(|version| format!(", version {version}")).unwrap_or_default();
        format!("via {}, {}{version}", op.via, counted(usize::from(op.acks), "replica"))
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
        "words": ops.iter().map(|op| strings.place(&label(op))).collect::<Vec<_>>(),
        "ending": ops.iter().map(|op| strings.place(ending(op))).collect::<Vec<_>>(),
        "note": ops.iter().map(|op| strings.place(&note(op))).collect::<Vec<_>>(),
    })
}

/// Encodes the faults that had started by the end of the run.
fn fault_columns(plan: &Plan, report: &Report, strings: &mut Strings) -> Value {
    let faults: Vec<_> = plan.faults.iter().filter(|record| record.at <= report.sim_time).collect();
    json!({
        "words": faults.iter().map(|record| strings.place(&record.fault.to_string())).collect::<Vec<_>>(),
        "from": faults.iter().map(|record| record.at).collect::<Vec<_>>(),
        "to": faults.iter().map(|record| record.fault.until().map_or(-1, |until| until as i64)).collect::<Vec<_>>(),
    })
}

fn necessary(why: &Why) -> Value {
    json!({
        "steps": why.messages.iter().map(|(step, ..)| step).collect::<Vec<_>>(),
        "ops": why.ops.iter().map(|op| op.op).collect::<Vec<_>>(),
        "faults": why.faults.iter().map(|record| record.fault.to_string()).collect::<Vec<_>>(),
        "inevitable": why.inevitable_from.map(|(step, _)| step),
        "out_of_time": why.out_of_time,
    })
}
