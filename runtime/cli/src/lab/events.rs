//! Prints a run event by event, for `quorate trace show TRACE --events` and `quorate replay -v`.

use std::collections::{BTreeSet, VecDeque};
use std::io::Write;
use std::iter;

use clap::Args;
use quorate_core::types::id::NodeId;
use quorate_sim::internal::fault_periods;
use quorate_sim::{EventInfo, Plan, Session, StepReport};
use quorate_traces::MessageName;
use serde_json::{Value, json};

use crate::shared::console::{Console, Format, ignore_broken_pipe};
use crate::shared::escape::{escape, escape_json};
use crate::shared::exit::Failure;
use crate::shared::units;

/// Flags that select the events to print.
#[derive(Args, Debug, Default)]
pub(crate) struct EventFilter {
    /// Print every event of the run: what is delivered, what it causes and what is lost
    #[arg(long)]
    pub(crate) events: bool,
    /// Show only events of this kind: a message type such as Store, or deliver, sync, begin, op, answer, ...
    #[arg(long, value_name = "KIND", requires = "events")]
    kind: Vec<String>,
    /// Show only events at or after this virtual time, such as 1.2s
    #[arg(long, value_name = "TIME", value_parser = units::duration, requires = "events")]
    from: Option<std::time::Duration>,
    /// Show only events at or before this virtual time
    #[arg(long, value_name = "TIME", value_parser = units::duration, requires = "events")]
    to: Option<std::time::Duration>,
    /// Show only events related to this operation or message, such as op41 or 'n1>n2/Store#4'
    #[arg(long, value_name = "ID", value_parser = parse_follow_target, requires = "events")]
    follow: Option<FollowTarget>,
}

/// The operation or message selected by `--follow`.
#[derive(Clone, Debug)]
enum FollowTarget {
    Op(u32),
    Message(MessageName),
}

fn parse_follow_target(text: &str) -> Result<FollowTarget, String> {
    if let Some(op) = text.strip_prefix("op").and_then(|number| number.trim_start_matches(['=', ' ']).parse().ok()) {
        return Ok(FollowTarget::Op(op));
    }
    text.parse().map(FollowTarget::Message).map_err(|_| {
        format!("'{text}' is not an operation or a message; expected a name such as op41 or 'n1>n2/Store#4'")
    })
}

/// Additional event filters by node and key.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EventScope<'a> {
    pub(crate) node: Option<NodeId>,
    pub(crate) key: Option<&'a str>,
}

/// The requests seen so far that belong to the followed operation or message.
#[derive(Default)]
struct FollowedRequests(BTreeSet<String>);

impl FollowedRequests {
    fn matches(&mut self, target: &FollowTarget, report: &StepReport) -> bool {
        let StepReport { moment, deeds: actions } = report;
        let is_target = match target {
            FollowTarget::Op(op) => moment.op == Some(*op),
            FollowTarget::Message(name) => moment.message.as_ref() == Some(name),
        };
        match target {
            // Track only the requests made for the operation itself; the node may also be doing unrelated work.
            FollowTarget::Op(_) if is_target => {
                self.0.extend(actions.iter().filter_map(|action| action.request.clone()))
            }
            FollowTarget::Message(name) => {
                let sent = actions.iter().filter(|action| action.message.as_ref() == Some(name));
                self.0.extend(sent.filter_map(|action| action.request.clone()));
            }
            FollowTarget::Op(_) => {}
        }
        let mut requests = actions.iter().map(|action| &action.request).chain([&moment.request]).flatten();
        is_target || requests.any(|request| self.0.contains(request))
    }
}

impl EventFilter {
    fn matches(&self, scope: EventScope<'_>, report: &StepReport, followed: &mut FollowedRequests) -> bool {
        let StepReport { moment, .. } = report;
        let is_followed = self.follow.as_ref().is_none_or(|target| followed.matches(target, report));
        let micros = |time: std::time::Duration| time.as_micros() as u64;
        let of_kind = |kind: &String| {
            moment.event == kind || moment.message.as_ref().is_some_and(|message| message.kind == *kind)
        };
        is_followed
            // Idle events are shown only if `--kind` selects them.
            && if self.kind.is_empty() { !report.is_idle() } else { self.kind.iter().any(of_kind) }
            && self.from.is_none_or(|from| moment.at >= micros(from))
            && self.to.is_none_or(|to| moment.at <= micros(to))
            && scope.node.is_none_or(|node| report.concerns(node))
            && scope.key.is_none_or(|key| report.names_key(key))
    }

    /// Prints the matching events among the first `until`, as lines or as one JSON document. Returns their number.
    pub(crate) fn print_events(
        &self,
        mut session: Session,
        until: u64,
        scope: EventScope<'_>,
        console: &Console,
        out: &mut dyn Write,
    ) -> Result<u64, Failure> {
        let mut followed = FollowedRequests::default();
        let (head, between, tail) = match console.format {
            Format::Text | Format::Jsonl => ("", "", ""),
            Format::Json => ("{\"schema\":\"quorate.events/1\",\"events\":[\n", ",", "]}\n"),
        };
        let mut count = 0;
        let mut of_clients = client_events(session.plan(), session.now());
        let of_cluster = iter::from_fn(|| if session.events() < until { session.step_with_report() } else { None });
        let reports = of_cluster.flat_map(|report| {
            let due = of_clients.partition_point(|event| event.at <= report.moment.at);
            let step = report.moment.step - 1;
            let earlier = of_clients
                .drain(..due)
                .map(|event| StepReport { moment: EventInfo { step, ..event }, deeds: Vec::new() });
            earlier.chain([report]).collect::<Vec<_>>()
        });
        for report in reports {
            if !self.matches(scope, &report, &mut followed) {
                continue;
            }
            let line = match console.format {
                Format::Text => text(&report),
                Format::Json | Format::Jsonl => escape_json(&format!("{}\n", object(&report))),
            };
            let before = if count == 0 { head } else { between };
            ignore_broken_pipe(write!(out, "{before}{line}"))?;
            count += 1;
        }
        // If no event matched, the document's header has not been written yet.
        let pending_head = if count == 0 { head } else { "" };
        ignore_broken_pipe(write!(out, "{pending_head}{tail}").and_then(|()| out.flush()))?;
        Ok(count)
    }
}

/// Returns what only the clients of a run through the request path meet, from the time `from` on. The replay has no
/// events for that, so each gets the number of the one before it.
fn client_events(plan: &Plan, from: u64) -> VecDeque<EventInfo> {
    let mut events = Vec::new();
    for fault in fault_periods(plan).into_iter().filter(|fault| fault.is_outside_cluster) {
        events.push((fault.at, "begin", format!("begins: {}", fault.words)));
        events.push((fault.until, "finish", format!("ends: {}", fault.words)));
    }
    for event in &plan.application {
        let end = event.call().and_then(|call| call.end.as_ref()).map(|end| end.at);
        events.push((end.unwrap_or(event.at()), "application", event.to_string()));
    }
    events.sort_by_key(|(at, ..)| *at);

    let info = |(at, event, words)| EventInfo {
        step: 0,
        at,
        event,
        node: None,
        is_at_client: true,
        message: None,
        op: None,
        fault: None,
        request: None,
        words,
    };
    events.into_iter().filter(|(at, ..)| *at >= from).map(info).collect()
}

fn text(report: &StepReport) -> String {
    let mut text = format!("{}\n", report.moment);
    for action in &report.deeds {
        let node_prefix = action.node.map_or_default(|node| format!("{node} "));
        text += &format!("{:>20}{node_prefix}{}\n", "", escape(&action.words));
    }
    text
}

fn object(report: &StepReport) -> Value {
    let EventInfo { step, at, event, node, message, op, fault, words, .. } = &report.moment;
    let name = |message: &Option<MessageName>| message.as_ref().map(ToString::to_string);
    let actions = report.deeds.iter().map(|action| {
        json!({"node": action.node.map(|node| node.to_string()), "message": name(&action.message), "words": action.words})
    });
    json!({
        "t": "event", "step": step, "at_us": at, "event": event, "node": node.map(|node| node.to_string()),
        "message": name(message), "op": op, "fault": fault.map(|kind| kind.name()), "words": words,
        "then": actions.collect::<Vec<_>>(),
    })
}
