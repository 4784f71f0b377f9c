//! Prints a run event by event, for `quorate trace show TRACE --events` and `quorate replay -v`.

use std::collections::BTreeSet;
use std::io::Write;

use clap::Args;
use quorate_core::types::id::NodeId;
use quorate_sim::{Moment, Session, Told};
use quorate_traces::MessageName;
use serde_json::{Value, json};

use super::console::{Console, Format, finish};
use super::exit::Failure;
use super::units;

/// Flags that select the events to print.
#[derive(Args, Debug, Default)]
pub(crate) struct Wanted {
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
    #[arg(long, value_name = "ID", value_parser = thread, requires = "events")]
    follow: Option<Thread>,
}

/// The operation or message selected by `--follow`.
#[derive(Clone, Debug)]
enum Thread {
    Op(u32),
    Message(MessageName),
}

fn thread(text: &str) -> Result<Thread, String> {
    if let Some(op) = text.strip_prefix("op").and_then(|number| number.trim_start_matches(['=', ' ']).parse().ok()) {
        return Ok(Thread::Op(op));
    }
    text.parse().map(Thread::Message).map_err(|_| {
        format!("'{text}' is not an operation or a message; expected a name such as op41 or 'n1>n2/Store#4'")
    })
}

/// Additional event filters by node and key.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct About<'a> {
    pub(crate) node: Option<NodeId>,
    pub(crate) key: Option<&'a str>,
}

/// The requests seen so far that belong to the followed operation or message.
#[derive(Default)]
struct Followed(BTreeSet<String>);

impl Followed {
    fn has(&mut self, thread: &Thread, told: &Told) -> bool {
        let Told { moment, deeds } = told;
        let is_its = match thread {
            Thread::Op(op) => moment.op == Some(*op),
            Thread::Message(name) => moment.message.as_ref() == Some(name),
        };
        match thread {
            // Track only the requests made for the operation itself; the node may also be doing unrelated work.
            Thread::Op(_) if is_its => self.0.extend(deeds.iter().filter_map(|deed| deed.request.clone())),
            Thread::Message(name) => {
                let sent = deeds.iter().filter(|deed| deed.message.as_ref() == Some(name));
                self.0.extend(sent.filter_map(|deed| deed.request.clone()));
            }
            Thread::Op(_) => {}
        }
        let mut requests = deeds.iter().map(|deed| &deed.request).chain([&moment.request]).flatten();
        is_its || requests.any(|request| self.0.contains(request))
    }
}

impl Wanted {
    fn has(&self, about: About<'_>, told: &Told, followed: &mut Followed) -> bool {
        let Told { moment, .. } = told;
        let is_followed = self.follow.as_ref().is_none_or(|thread| followed.has(thread, told));
        let micros = |time: std::time::Duration| time.as_micros() as u64;
        let of_kind = |kind: &String| {
            moment.event == kind || moment.message.as_ref().is_some_and(|message| message.kind == *kind)
        };
        is_followed
            // Idle events are shown only if `--kind` selects them.
            && if self.kind.is_empty() { !told.is_idle() } else { self.kind.iter().any(of_kind) }
            && self.from.is_none_or(|from| moment.at >= micros(from))
            && self.to.is_none_or(|to| moment.at <= micros(to))
            && about.node.is_none_or(|node| told.concerns(node))
            && about.key.is_none_or(|key| told.names_key(key))
    }

    /// Prints the matching events among the first `until`, as lines or as one JSON document.
    pub(crate) fn tell(
        &self,
        mut session: Session,
        until: u64,
        about: About<'_>,
        console: &Console,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let mut followed = Followed::default();
        let (head, between, tail) = match console.format {
            Format::Text | Format::Jsonl => ("", "", ""),
            Format::Json => ("{\"schema\":\"quorate.events/1\",\"events\":[\n", ",", "]}\n"),
        };
        let mut before = head;
        while session.events() < until {
            let Some(told) = session.tell_next() else { break };
            if !self.has(about, &told, &mut followed) {
                continue;
            }
            let line = match console.format {
                Format::Text => text(&told),
                Format::Json | Format::Jsonl => format!("{}\n", object(&told)),
            };
            finish(write!(out, "{before}{line}"))?;
            before = between;
        }
        // If no event matched, the document's header has not been written yet.
        let begun = if before == head { head } else { "" };
        finish(write!(out, "{begun}{tail}").and_then(|()| out.flush()))
    }
}

fn text(told: &Told) -> String {
    let mut text = format!("{}\n", told.moment);
    for deed in &told.deeds {
        let who = deed.node.map(|node| format!("{node} ")).unwrap_or_default();
        text += &format!("{:>20}{who}{}\n", "", deed.words);
    }
    text
}

fn object(told: &Told) -> Value {
    let Moment { step, at, event, node, message, op, fault, words, .. } = &told.moment;
    let name = |message: &Option<MessageName>| message.as_ref().map(ToString::to_string);
    let deeds = told.deeds.iter().map(|deed| {
        json!({"node": deed.node.map(|node| node.to_string()), "message": name(&deed.message), "words": deed.words})
    });
    json!({
        "t": "event", "step": step, "at_us": at, "event": event, "node": node.map(|node| node.to_string()),
        "message": name(message), "op": op, "fault": fault.map(|kind| kind.name()), "words": words,
        "then": deeds.collect::<Vec<_>>(),
    })
}
