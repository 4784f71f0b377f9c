//! Event descriptions, and the breakpoint conditions that match them.
//!
//! A cluster run has no source lines to stop at, so breakpoints are set on events. Each event has a sequence number, a
//! time and usually a node. A [`Condition`] constrains some of these attributes, and the debugger stops after the first
//! event that satisfies all its terms. Examples: `event=deliver & node=n2 & kind=Store`, `op=7`, `fault=crash`,
//! `mark=read repair`.

use crate::action::{brief, request_of};
use crate::world::network::KINDS;
use crate::world::{Event, World};
use quorate_core::io::wire;
use quorate_core::types::id::NodeId;
use quorate_traces::{FaultKind, MessageName};
use std::fmt;
use std::str::FromStr;

/// A description of one event of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moment {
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

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>6}  {}.{:06}s  {}", self.step, self.at / 1_000_000, self.at % 1_000_000, self.words)
    }
}

/// The event kinds, as written in conditions.
const EVENTS: [&str; 20] = [
    "deliver", "wake", "sync", "idle", "prepared", "flushed", "restart", "resume", "begin", "finish", "flap", "backup",
    "op", "ask", "answer", "serve", "tell", "look", "heal", "probe",
];

impl Moment {
    pub(crate) fn of(world: &World, at: u64, event: &Event) -> Self {
        let fault_of = |fault: u32| world.cx.plan.faults[fault as usize].fault.kind();
        let node_of = |node: u32| Some(NodeId(node + 1));
        let step = world.events + 1;
        let mut moment = Self {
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
        let mut is = |event, node, words: String| (moment.event, moment.node, moment.words) = (event, node, words);
        match event {
            Event::Deliver { name, bytes, flipped, repeated, .. } => {
                let damaged = if *flipped { ", corrupted" } else { "" };
                let again = if *repeated { ", duplicate" } else { "" };
                let said = wire::decode_whole(world.hosts.founding.cluster(), bytes.clone()).ok();
                let words = said.as_ref().map(|message| brief(&message.body)).unwrap_or_default();
                let words = format!("{} arrives{damaged}{again}  {words}", name.public());
                is("deliver", node_of(name.to), words.trim_end().to_owned());
                moment.message = Some(name.public());
                moment.request = said.and_then(|message| request_of(&message.body));
            }
            Event::Wake { node, .. } => is("wake", node_of(*node), format!("n{} wakes for a timer", node + 1)),
            Event::Sync { node, .. } => is("sync", node_of(*node), format!("n{} syncs its log", node + 1)),
            Event::Idle { node, .. } => is("idle", node_of(*node), format!("n{}'s log has been idle", node + 1)),
            Event::Prepared { node, .. } => {
                is("prepared", node_of(*node), format!("n{} has prepared a log segment", node + 1));
            }
            Event::Flushed { node, .. } => is("flushed", node_of(*node), format!("n{} has flushed its tree", node + 1)),
            Event::Restart { node, .. } => is("restart", node_of(*node), format!("n{} starts", node + 1)),
            Event::Resume { node } => is("resume", node_of(*node), format!("n{} resumes", node + 1)),
            Event::Begin { fault } | Event::Finish { fault } | Event::Flap { fault, .. } | Event::BackUp { fault } => {
                let (word, what) = match event {
                    Event::Begin { .. } => ("begin", "begins"),
                    Event::Finish { .. } => ("finish", "ends"),
                    Event::Flap { cut: true, .. } => ("flap", "disconnects"),
                    Event::Flap { .. } => ("flap", "reconnects"),
                    _ => ("backup", "backs up the disk"),
                };
                let record = &world.cx.plan.faults[*fault as usize];
                is(word, record.fault.nodes().first().copied(), format!("{what}: {}", record.fault));
                moment.fault = Some(fault_of(*fault));
            }
            Event::Op { op } | Event::Again { op } => {
                let (asked, key) = world.clients.op(op.index);
                let again = if matches!(event, Event::Again { .. }) { " is retried" } else { " is invoked" };
                let key = &world.cx.keys[key as usize].name;
                let what = asked.what.name();
                let words = format!("op {} c{} {what} {key}{again}", asked.op, asked.client);
                is("op", Some(asked.via), words);
                (moment.op, moment.is_at_client) = (Some(asked.op), true);
            }
            Event::Ask { call } => {
                is("ask", node_of(call.node), format!("op {} arrives at n{}", call.op, call.node + 1));
                moment.op = Some(call.op);
            }
            Event::Answer { call, .. } | Event::GaveUp { call } | Event::Gone { call } => {
                let (op, node) = (call.op, call.node + 1);
                let words = match event {
                    Event::Answer { .. } => format!("the client of op {op} receives its response"),
                    Event::GaveUp { .. } => format!("the client of op {op} times out"),
                    _ => format!("n{node} learns that the client of op {op} has disconnected"),
                };
                is("answer", node_of(call.node), words);
                (moment.op, moment.is_at_client) = (Some(op), !matches!(event, Event::Gone { .. }));
            }
            Event::Serve => is("serve", None, "the configuration service checks whether it can proceed".to_owned()),
            Event::Tell { node } => {
                is("tell", node_of(*node), format!("the configuration service notifies n{} of a change", node + 1));
            }
            Event::LookAround { .. } => is("look", None, "each transport checks which peers are reachable".to_owned()),
            Event::Heal => is("heal", None, "all faults are healed".to_owned()),
            Event::Probe => is("probe", None, "the simulator checks whether the run is complete".to_owned()),
        }
        moment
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
    /// Returns whether `event` satisfies every term except [`Self::mark`], which the caller must check.
    pub fn fits(&self, moment: &Moment) -> bool {
        let kind = moment.message.as_ref().map(|message| message.kind.as_str());
        self.event.is_none_or(|event| event == moment.event)
            && (self.node.is_none() || self.node == moment.node)
            && (self.message.is_none() || self.message == moment.message)
            && (self.kind.is_none() || self.kind == kind)
            && (self.op.is_none() || self.op == moment.op)
            && (self.fault.is_none() || self.fault == moment.fault)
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
                "event" => condition.event = Some(known(value, &EVENTS, "event")?),
                "kind" => condition.kind = Some(known(value, &KINDS, "message kind")?),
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

fn known(value: &str, words: &[&'static str], what: &str) -> Result<&'static str, String> {
    let word = words.iter().find(|word| **word == value);
    word.copied().ok_or_else(|| format!("unknown {what} '{value}': expected one of {}", words.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_asks_for_all_of_its_terms() {
        let moment = Moment {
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
        let fits = |text: &str| text.parse::<Condition>().unwrap().fits(&moment);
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
