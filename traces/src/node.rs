//! Node traces: one node's life, input by input, with the effects that each had. `NAME.node.jsonl`.
//!
//! A node is a function of its state and its inputs, so a snapshot and the inputs after it are enough to live that life
//! again, from a simulation and from a real process alike. [`NodeTrace::replay`] names the first step at which this
//! build answers differently.
//!
//! ```text
//! {"quorate_node":1,"core":..,"node":"…"}               the snapshot, first: postcard in base64
//! {"now":[monotonic,wall],"input":{..},"effects":[..]}  one per step
//! ```
//!
//! The snapshot's fields are those of the build that wrote it, so it is for builds whose node has the same fields; a
//! build that cannot read it says so, and can still read the steps as a [`NodeLog`](crate::NodeLog).

use crate::lines::{LineError, TraceError, lines, push_line, read_file};
use crate::names::{base64, from_base64};
use quorate_core::types::time::Now;
use quorate_core::{Effect, Effects, Input, Node};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::path::Path;

const VERSION: u32 = 1;

/// One node's life from a snapshot on.
#[derive(Clone, Debug)]
pub struct NodeTrace {
    /// Hash of the sources that wrote it; empty if unknown.
    pub core: String,
    /// The node before the first step.
    pub start: Node,
    /// What happened to it, in order.
    pub steps: Vec<Step>,
}

/// One input and its effects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// Both clocks.
    pub now: Now,
    /// What happened.
    pub input: Input,
    /// What the node wanted done.
    pub effects: Vec<Effect>,
}

impl Step {
    /// Its line in a file.
    pub fn line(&self) -> String {
        let mut text = String::new();
        push_line(&mut text, self);
        text
    }
}

/// The first step at which a replay differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// Which step, counted from 0.
    pub step: usize,
    /// What was recorded.
    pub recorded: Vec<Effect>,
    /// What this build does.
    pub replayed: Vec<Effect>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    quorate_node: u32,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    core: String,
    node: String,
}

impl NodeTrace {
    /// Begins with a snapshot of the node.
    pub fn new(node: &Node, core: &str) -> Self {
        Self { core: core.to_owned(), start: node.clone(), steps: Vec::new() }
    }

    /// Notes one step.
    pub fn record(&mut self, now: Now, input: Input, effects: &Effects) {
        self.steps.push(Step { now, input, effects: effects.as_slice().to_vec() });
    }

    /// Lives the life again.
    ///
    /// # Errors
    /// The first step at which this build answers differently.
    pub fn replay(&self) -> Result<Node, Box<Divergence>> {
        let mut node = self.start.clone();
        let mut effects = Effects::default();
        for (step, recorded) in self.steps.iter().enumerate() {
            node.handle(recorded.now, recorded.input.clone(), &mut effects);
            let replayed: Vec<Effect> = effects.drain().collect();
            if replayed != recorded.effects {
                return Err(Box::new(Divergence { step, recorded: recorded.effects.clone(), replayed }));
            }
        }
        Ok(node)
    }

    /// The first line of a file, for whoever writes it step by step.
    pub fn head(node: &Node, core: &str) -> String {
        let mut text = String::new();
        let node = base64(&postcard::to_allocvec(node).expect("a node is plain data"));
        push_line(&mut text, &Header { quorate_node: VERSION, core: core.to_owned(), node });
        text
    }

    /// The file's text.
    pub fn write(&self) -> String {
        let mut text = Self::head(&self.start, &self.core);
        self.steps.iter().for_each(|step| push_line(&mut text, step));
        text
    }

    /// The trace that a text holds.
    ///
    /// # Errors
    /// The first line that is not what it should be.
    pub fn read(text: &str) -> Result<Self, LineError> {
        // Postcard does not name fields. Leftover bytes show that the state was written with other types.
        let decode = |bytes: &[u8]| match postcard::take_from_bytes(bytes) {
            Ok((node, [])) => Ok(node),
            Ok(_) | Err(_) => Err("the node's state is damaged, or of a build with another node"),
        };
        let (core, start, steps) = read_lines(text, decode)?;
        Ok(Self { core, start, steps })
    }

    /// Reads a file.
    ///
    /// # Errors
    /// The file cannot be read, is too long, or a line is not what it should be.
    pub fn load(file: &Path) -> Result<Self, TraceError> {
        let text = read_file(file)?;
        Self::read(&text).map_err(|error| TraceError::Line { file: file.to_owned(), error })
    }
}

/// Parses a node trace into the writer's fingerprint, the initial state and the steps.
pub(crate) fn read_lines<State, S: Serialize + DeserializeOwned>(
    text: &str,
    decode_state: impl FnOnce(&[u8]) -> Result<State, &'static str>,
) -> Result<(String, State, Vec<S>), LineError> {
    // A process that was killed while it wrote a line has left a part of it.
    let whole = text.rfind('\n').map_or(text, |end| &text[..=end]);
    let mut lines = lines(whole);
    let nothing = LineError { line: 1, problem: "an empty file is no trace".into() };
    let first = lines.next().unwrap_or(Err(nothing))?;
    if first.fields.get("quorate_node").and_then(serde_json::Value::as_u64) != Some(u64::from(VERSION)) {
        return Err(first.wrong("a node trace begins with {\"quorate_node\":1,…}"));
    }
    let Header { core, node, .. } = first.parse()?;
    let bytes = from_base64(&node).ok_or_else(|| first.wrong("the node's state is not base64"))?;
    let state = decode_state(&bytes).map_err(|problem| first.wrong(problem))?;
    let mut steps = Vec::new();
    for line in lines {
        let line = line?;
        if line.fields.contains_key("input") {
            steps.push(line.parse()?);
        } else if !line.fields.keys().any(|field| field.starts_with("x-")) {
            return Err(line.wrong("not a step: an unknown kind of line"));
        }
    }
    Ok((core, state, steps))
}
