//! Node traces (`NAME.node.jsonl`): the inputs of one node and the effects of each.
//!
//! A node is a deterministic function of its state and inputs. A snapshot and the subsequent inputs are therefore
//! enough to replay it, whether it ran in a simulation or in a real process. [`NodeTrace::replay`] reports the first
//! step at which this build behaves differently. Coverage points are not behaviour: builds add, remove and rename them.
//!
//! ```text
//! {"quorate_node":1,"core":..,"node":"…"}               first line: the snapshot, postcard in base64
//! {"now":[monotonic,wall],"input":{..},"effects":[..]}  one line per step
//! ```
//!
//! A build can read its own snapshots, and those of the releases since c59d46f. For others it reports an error, and can
//! still read the steps as a [`NodeLog`](crate::NodeLog).

use crate::lines::{LineError, TraceError, lines, push_line, read_file};
use crate::names::{base64, from_base64};
use quorate_core::node::saved;
use quorate_core::types::time::Now;
use quorate_core::v2::host::{Effect, Input};
use quorate_core::v2::notice::Notice;
use quorate_core::{Effects, Node};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::path::Path;

const VERSION: u32 = 1;

/// A snapshot of one node and the steps that followed it.
#[derive(Clone, Debug)]
pub struct NodeTrace {
    /// The source hash of the build that wrote it, or empty if unknown.
    pub core: String,
    /// The node before the first step.
    pub start: Node,
    /// The steps, in order.
    pub steps: Vec<Step>,
}

/// One input and its effects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// The monotonic and wall clocks.
    pub now: Now,
    /// The input.
    pub input: Input,
    /// The effects that the node returned.
    pub effects: Vec<Effect>,
}

impl Step {
    /// Returns the step as one line of a trace file.
    pub fn line(&self) -> String {
        let mut text = String::new();
        push_line(&mut text, self);
        text
    }
}

/// The first step at which a replay differs from the recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The index of the step, starting at 0.
    pub step: usize,
    /// The recorded effects.
    pub recorded: Vec<Effect>,
    /// The effects returned by this build.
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
    /// Starts a trace with a snapshot of `node`.
    pub fn new(node: &Node, core: &str) -> Self {
        Self { core: core.to_owned(), start: node.clone(), steps: Vec::new() }
    }

    /// Records one step.
    pub fn record(&mut self, now: Now, input: quorate_core::Input, effects: &Effects) {
        let effects = effects.as_slice().iter().cloned().map(Into::into).collect();
        self.steps.push(Step { now, input: input.into(), effects });
    }

    /// Replays all steps and returns the final node.
    ///
    /// # Errors
    /// Returns the first step at which this build behaves differently. Coverage points are not compared.
    pub fn replay(&self) -> Result<Node, Box<Divergence>> {
        let mut node = self.start.clone();
        let mut effects = Effects::default();
        for (step, recorded) in self.steps.iter().enumerate() {
            let mut input = quorate_core::Input::from(recorded.input.clone());
            if let quorate_core::Input::Stored { token, .. } = &mut input {
                *token = node.token_of_released((*token).into());
            }
            node.handle(recorded.now, input, &mut effects);
            let replayed: Vec<Effect> = effects.drain().map(Into::into).collect();
            if !without_coverage_points(&replayed).eq(without_coverage_points(&recorded.effects)) {
                return Err(Box::new(Divergence { step, recorded: recorded.effects.clone(), replayed }));
            }
        }
        Ok(node)
    }

    /// Returns the first line of a trace file, for callers that write the steps incrementally.
    pub fn head(node: &Node, core: &str) -> String {
        let mut text = String::new();
        let node = base64(&saved::encode(node, Vec::new()));
        push_line(&mut text, &Header { quorate_node: VERSION, core: core.to_owned(), node });
        text
    }

    /// Serializes the trace.
    pub fn write(&self) -> String {
        let mut text = Self::head(&self.start, &self.core);
        self.steps.iter().for_each(|step| push_line(&mut text, step));
        text
    }

    /// Parses a trace.
    ///
    /// # Errors
    /// Returns the first invalid line.
    pub fn read(text: &str) -> Result<Self, LineError> {
        let decode = |bytes: &[u8]| {
            let node = saved::decode_recorded(bytes);
            node.ok_or("the node's state is corrupt, or was written by a build with different node types")
        };
        let (core, start, steps) = read_lines(text, decode)?;
        Ok(Self { core, start, steps })
    }

    /// Loads a trace from a file.
    ///
    /// # Errors
    /// Fails if the file cannot be read, is too large, or has an invalid line.
    pub fn load(file: &Path) -> Result<Self, TraceError> {
        let text = read_file(file)?;
        Self::read(&text).map_err(|error| TraceError::Line { file: file.to_owned(), error })
    }
}

fn without_coverage_points(effects: &[Effect]) -> impl Iterator<Item = &Effect> {
    effects.iter().filter(|effect| !matches!(effect, Effect::Notice(Notice::Mark(_))))
}

/// Parses a node trace into the writer's fingerprint, the initial state and the steps.
pub(crate) fn read_lines<State, S: Serialize + DeserializeOwned>(
    text: &str,
    decode_state: impl FnOnce(&[u8]) -> Result<State, &'static str>,
) -> Result<(String, State, Vec<S>), LineError> {
    // Ignore an incomplete last line, left by a process that was killed while writing.
    let complete_lines = text.rfind('\n').map_or(text, |end| &text[..=end]);
    let mut lines = lines(complete_lines);
    let empty_file = LineError { line: 1, problem: "the file is empty".into() };
    let first = lines.next().unwrap_or(Err(empty_file))?;
    if first.fields.get("quorate_node").and_then(serde_json::Value::as_u64) != Some(u64::from(VERSION)) {
        return Err(first.error("a node trace must begin with {\"quorate_node\":1,…}"));
    }
    let Header { core, node, .. } = first.parse()?;
    let bytes = from_base64(&node).ok_or_else(|| first.error("the node's state is not base64"))?;
    let state = decode_state(&bytes).map_err(|problem| first.error(problem))?;
    let mut steps = Vec::new();
    for line in lines {
        let line = line?;
        if line.fields.contains_key("input") {
            steps.push(line.parse()?);
        } else if !line.fields.keys().any(|field| field.starts_with("x-")) {
            return Err(line.error("unknown kind of line; expected a step"));
        }
    }
    Ok((core, state, steps))
}
