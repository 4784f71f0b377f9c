//! Event descriptions, and the breakpoint conditions that match them.
//!
//! A cluster run has no source lines to stop at, so breakpoints are set on events. Each event has a sequence number, a
//! time and usually a node. A [`Condition`] constrains some of these attributes, and the debugger stops after the first
//! event that satisfies all its terms. Examples: `event=deliver & node=n2 & kind=Store`, `op=7`, `fault=crash`,
//! `mark=read repair`.

use crate::action::{describe_with_variant, request_of};
use crate::message_text;
use crate::world::network::KINDS;
use crate::world::{Event, ScanStep, World};
use quorate_checker::escape;
use quorate_core::Input;
use quorate_core::io::input::Request;
use quorate_core::types::id::NodeId;
use quorate_core::wire;
use quorate_traces::{FaultKind, MessageName};
use std::fmt;
use std::str::FromStr;

/// A description of one event of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventInfo {
    /// The event's sequence number, starting at 1.
    pub step: u64,
    /// The simulated time of the event, in microseconds.
    pub at: u64,
    /// The kind of event.
    pub event: &'static str,
    /// The node involved, if any.
    pub node: Option<NodeId>,
    /// Whether the event happens at the client of [`Self::op`]. If so, `node` is the node that the client talks to.
    pub is_at_client: bool,
    /// The message being delivered, if any.
    pub message: Option<MessageName>,
    /// The plan's number for the client operation involved, if any.
    pub op: Option<u32>,
    /// The kind of fault that begins, ends or changes, if any.
    pub fault: Option<FaultKind>,
    /// The coordinator request that the message belongs to, if it names one.
    pub request: Option<String>,
    /// A human-readable description.
    pub words: String,
}

impl fmt::Display for EventInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>6}  {}.{:06}s  {}", self.step, self.at / 1_000_000, self.at % 1_000_000, escape(&self.words))
    }
}

/// The event kinds, as written in conditions.
const EVENT_KINDS: [&str; 21] = [
    "deliver", "wake", "sync", "idle", "prepared", "flushed", "restart", "resume", "begin", "finish", "flap", "backup",
    "op", "ask", "answer", "serve", "tell", "look", "heal", "probe", "read",
];

impl EventInfo {
    pub(crate) fn of(world: &World, at: u64, event: &Event) -> Self {
        let fault_of = |fault: u32| world.cx.plan.faults[fault as usize].fault.kind();
        let node_of = |node: u32| Some(NodeId(node + 1));
        let step = world.events + 1;
        let mut info = Self {
            step,
            at,
            event: "",
            node: None,
            is_at_client: false,
            message: None,
            op: None,
            fault: None,
            request: None,
            words: String::new(),
        };
        let mut set =
            |event, node, description: String| (info.event, info.node, info.words) = (event, node, description);
        match event {
            Event::Deliver { name, bytes, flipped, repeated, .. } => {
                let corrupt_label = if *flipped { ", corrupted" } else { "" };
                let repeat_label = if *repeated { ", duplicate" } else { "" };
                let decoded = wire::decode_whole(world.hosts.bootstrap.cluster(), bytes.clone()).ok();
                let description = decoded.as_ref().map_or_default(|message| message_text::describe(&message.body));
                let address = name.to_trace_name();
                let label = decoded
                    .as_ref()
                    .map_or_else(|| address.to_string(), |message| message_text::label(&address, &message.body));
                let description = format!("{label} arrives{corrupt_label}{repeat_label}  {description}");
                set("deliver", node_of(name.to), description.trim_end().to_owned());
                info.message = Some(name.to_trace_name());
                info.request = decoded.and_then(|message| request_of(&message.body));
            }
            Event::Wake { node, .. } => set("wake", node_of(*node), format!("n{} wakes for a timer", node + 1)),
            Event::Sync { node, .. } => set("sync", node_of(*node), format!("n{} syncs its log", node + 1)),
            Event::Idle { node, .. } => set("idle", node_of(*node), format!("n{}'s log has been idle", node + 1)),
            Event::Prepared { node, .. } => {
                set("prepared", node_of(*node), format!("n{} has prepared a log segment", node + 1));
            }
            Event::Flushed { node, .. } => {
                set("flushed", node_of(*node), format!("n{} has flushed its tree", node + 1))
            }
            Event::Scrubbed { node, .. } => {
                set("scrubbed", node_of(*node), format!("n{} gives up its unreadable rows", node + 1))
            }
            Event::Read { node, .. } => set("read", node_of(*node), format!("n{} has read from its disk", node + 1)),
            Event::Restart { node, .. } => set("restart", node_of(*node), format!("n{} starts", node + 1)),
            Event::Resume { node } => set("resume", node_of(*node), format!("n{} resumes", node + 1)),
            Event::FaultBegins { fault }
            | Event::FaultEnds { fault }
            | Event::Flap { fault, .. }
            | Event::BackUp { fault } => {
                let (kind, verb) = match event {
                    Event::FaultBegins { .. } => ("begin", "begins"),
                    Event::FaultEnds { .. } => ("finish", "ends"),
                    Event::Flap { cut: true, .. } => ("flap", "disconnects"),
                    Event::Flap { .. } => ("flap", "reconnects"),
                    _ => ("backup", "backs up the disk"),
                };
                let record = &world.cx.plan.faults[*fault as usize];
                set(kind, record.fault.nodes().first().copied(), format!("{verb}: {}", record.fault));
                info.fault = Some(fault_of(*fault));
            }
            Event::Op { op } | Event::Retry { op } => {
                let (planned, key) = world.clients.op(op.index);
                let repeat_label = if matches!(event, Event::Retry { .. }) { " is retried" } else { " is invoked" };
                let key = &world.cx.keys[key as usize].name;
                let verb = planned.what.name();
                let description = format!("op {} c{} {verb} {key}{repeat_label}", planned.op, planned.client);
                set("op", Some(planned.via), description);
                (info.op, info.is_at_client) = (Some(planned.op), true);
            }
            Event::CallArrives { call } => {
                set("ask", node_of(call.node), format!("op {} arrives at n{}", call.op, call.node + 1));
                info.op = Some(call.op);
            }
            Event::CallReturns { call, .. } | Event::ClientTimeout { call } | Event::ClientGone { call } => {
                let (op, node) = (call.op, call.node + 1);
                let description = match event {
                    Event::CallReturns { .. } => format!("the client of op {op} receives its response"),
                    Event::ClientTimeout { .. } if world.clients.is_waiting_for(call.index) => {
                        format!("the client of op {op} times out")
                    }
                    Event::ClientTimeout { .. } => format!("the timer of op {op} expires unused"),
                    _ => format!("n{node} learns that the client of op {op} has disconnected"),
                };
                set("answer", node_of(call.node), description);
                (info.op, info.is_at_client) = (Some(op), !matches!(event, Event::ClientGone { .. }));
            }
            Event::Scan { scan, request, step, .. } => {
                let request = format!("request {} of scan {}", request + 1, scan + 1);
                match step {
                    ScanStep::Send => set("op", None, format!("{request} is sent")),
                    ScanStep::Arrive { node } => {
                        set("ask", node_of(*node), format!("{request} arrives at n{}", node + 1))
                    }
                    ScanStep::Timeout => set("answer", None, format!("the timeout of {request} passes")),
                }
            }
            Event::ServiceStep => {
                set("serve", None, "the configuration service checks whether it can proceed".to_owned())
            }
            Event::Triggered { node, ops, fault, .. } => {
                let fault = fault.map_or_default(|(fault, micros)| format!(" and a {fault:?} of {micros} µs"));
                set("begin", node_of(*node), format!("a transition of n{} triggers {ops} operations{fault}", node + 1))
            }
            Event::TriggerEnds { node, fault, .. } => {
                set("finish", node_of(*node), format!("the triggered {fault:?} of n{} ends", node + 1))
            }
            Event::Finalize => set("serve", None, "the cluster tries to finalize version 4".to_owned()),
            Event::Notify { node } => {
                set("tell", node_of(*node), format!("the configuration service notifies n{} of a change", node + 1));
            }
            Event::Closed { node, peer, .. } => {
                set("look", node_of(*node), format!("n{} finds its connection to n{} closed", node + 1, peer + 1))
            }
            Event::CheckReachability { .. } => {
                set("look", None, "each transport checks which peers are reachable".to_owned())
            }
            Event::FrontendInput { index, node } => {
                let input = world.cx.frontend.as_ref().expect("only such a run has this event").input(*index);
                if let Input::Client { request: Request::Key(request), .. } = &input {
                    let command = describe_with_variant(&request.command);
                    set(
                        "ask",
                        node_of(*node),
                        format!("op {index} arrives at n{}  {:?}: {command}", node + 1, request.key),
                    );
                    info.op = Some(*index);
                } else {
                    let input = describe_with_variant(&input);
                    set("ask", node_of(*node), format!("n{} gets an input from its front end  {input}", node + 1));
                }
            }
            Event::FrontendEnd { .. } => set("probe", None, "the clients have finished".to_owned()),
            Event::Heal => set("heal", None, "all faults are healed".to_owned()),
            Event::CheckDone => set("probe", None, "the simulator checks whether the run is complete".to_owned()),
        }
        info
    }
}

/// A breakpoint. It matches an event that satisfies all of its terms.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    event: Option<&'static str>,
    node: Option<NodeId>,
    message: Option<MessageName>,
    kind: Option<&'static str>,
    op: Option<u32>,
    fault: Option<FaultKind>,
    mark: Option<String>,
}

impl Condition {
    /// Returns whether the event satisfies every term except [`Self::mark()`], which the caller must check.
    pub fn fits(&self, info: &EventInfo) -> bool {
        let kind = info.message.as_ref().map(|message| message.kind.as_str());
        self.event.is_none_or(|event| event == info.event)
            && (self.node.is_none() || self.node == info.node)
            && (self.message.is_none() || self.message == info.message)
            && self.kind.is_none_or(|wanted| Some(wanted) == kind || message_text::has_label(&info.words, wanted))
            && (self.op.is_none() || self.op == info.op)
            && (self.fault.is_none() || self.fault == info.fault)
    }

    /// Returns the nodes that the terms name.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.message.iter().flat_map(|message| [message.from, message.to]).chain(self.node)
    }

    /// Returns the text that the name of a coverage point reached by the event must contain.
    pub fn mark(&self) -> Option<&str> {
        self.mark.as_deref()
    }
}

impl FromStr for Condition {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let mut condition = Self::default();
        for term in text.split('&').map(str::trim) {
            let (name, value) = term
                .split_once('=')
                .ok_or_else(|| format!("invalid term '{term}': expected name=value, e.g. event=deliver or node=n2"))?;
            match name {
                "event" => condition.event = Some(parse_one_of(value, &EVENT_KINDS, "event")?),
                "kind" => condition.kind = Some(parse_one_of(value, &KINDS, "message kind")?),
                "node" => {
                    let number = value.strip_prefix('n').and_then(|digits| digits.parse().ok());
                    condition.node =
                        Some(NodeId(number.ok_or_else(|| format!("invalid node '{value}': expected e.g. n1"))?));
                }
                "message" => condition.message = Some(value.parse::<MessageName>()?),
                "op" => {
                    condition.op = Some(
                        value
                            .parse()
                            .map_err(|_| format!("invalid operation '{value}': expected a number, e.g. op=7"))?,
                    )
                }
                "fault" => {
                    let kind = FaultKind::from_name(value).ok_or_else(|| format!("unknown fault kind '{value}'"))?;
                    condition.fault = Some(kind);
                }
                "mark" => condition.mark = Some(value.to_owned()),
                _ => {
                    return Err(format!(
                        "unknown term '{name}': expected one of event, node, message, kind, op, fault, mark"
                    ));
                }
            }
        }
        Ok(condition)
    }
}

fn parse_one_of(value: &str, choices: &[&'static str], what: &str) -> Result<&'static str, String> {
    let choice = choices.iter().find(|choice| **choice == value);
    choice.copied().ok_or_else(|| format!("unknown {what} '{value}': expected one of {}", choices.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_requires_all_of_its_terms() {
        let info = EventInfo {
            step: 3,
            at: 1_000,
            event: "deliver",
            node: Some(NodeId(2)),
            is_at_client: false,
            message: Some("n1>n2/Store#4".parse().unwrap()),
            op: None,
            fault: None,
            request: None,
            words: String::new(),
        };
        let fits = |text: &str| text.parse::<Condition>().unwrap().fits(&info);
        for text in ["event=deliver", "node=n2 & kind=Store", "message=n1>n2/Store#4", "mark=anything"] {
            assert!(fits(text), "{text}");
        }
        for text in ["event=wake", "node=n1", "node=n2 & kind=Query", "message=n1>n2/Store#5", "op=1", "fault=crash"] {
            assert!(!fits(text), "{text}");
        }
        for text in ["", "deliver", "event=arrive", "kind=Letter", "node=2", "op=x", "fault=gremlins", "colour=red"] {
            assert!(text.parse::<Condition>().is_err(), "{text}");
        }
    }
}
