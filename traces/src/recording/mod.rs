//! Node traces (`NAME.node.jsonl`): the inputs of one node and the effects of each.
//!
//! A node is a deterministic function of its state and inputs. A snapshot and the subsequent inputs are therefore
//! enough to replay it, whether it ran in a simulation or in a real process. [`NodeTrace::replay`] reports the first
//! step at which this build behaves differently. Coverage points are not behaviour: builds add, remove and rename them.
//!
//! ```text
//! {"quorate_node":2,"core":..,"node":"…"}               first line: the snapshot, postcard in base64
//! {"now":[monotonic,wall],"input":{..},"effects":[..]}  one line per step
//! ```
//!
//! The steps are [`Input`] and [`Effect`] in JSON, so their names are a stored format. `format1` reads those of the releases
//! up to 0.5.0.
//!
//! A build can read its own snapshots, and those of the releases since c59d46f. For others it reports an error, and can
//! still read the steps as a [`NodeLog`].

pub(crate) mod format1;
mod log;

pub use log::{LoggedStep, NodeLog};

use crate::lines::{
    FILE_BYTES_MAX, Line, LineError, TraceError, format_parse_error, lines_up_to, push_line, read_file,
};
use crate::names::{base64, from_base64};
use quorate_core::io::effect::Notice;
use quorate_core::node::saved;
use quorate_core::types::time::Now;
use quorate_core::{Effect, Effects, Input, Node};
use serde::{Deserialize, Serialize};
use std::convert::identity;
use std::path::Path;

const FORMAT: u32 = 2;

/// A snapshot of one node and the steps that followed it.
#[derive(Clone, Debug)]
pub struct NodeTrace {
    /// The source hash of the build that wrote it, or empty if unknown.
    pub core: String,
    /// The node before the first step.
    pub start: Node,
    /// The steps, in order.
    pub steps: Vec<Step>,
    /// The format in which the steps were first recorded, if that is an earlier one. They lack what it left out.
    converted_from: Option<u32>,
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    converted_from: Option<u32>,
    node: String,
}

impl NodeTrace {
    /// Starts a trace with a snapshot of `node`.
    pub fn new(node: &Node, core: &str) -> Self {
        Self { core: core.to_owned(), start: node.clone(), steps: Vec::new(), converted_from: None }
    }

    /// Records one step.
    pub fn record(&mut self, now: Now, input: Input, effects: &Effects) {
        self.steps.push(Step { now, input, effects: effects.as_slice().to_vec() });
    }

    /// Replays all steps and returns the final node.
    ///
    /// # Errors
    /// Returns the first step at which this build behaves differently. Coverage points are not compared.
    pub fn replay(&self) -> Result<Node, Box<Divergence>> {
        let mut node = self.start.clone();
        let mut effects = Effects::default();
        for (step, recorded) in self.steps.iter().enumerate() {
            let mut input = recorded.input.clone();
            if self.converted_from.is_some() {
                format1::restore_owner(&mut input, &node);
            }
            node.handle(recorded.now, input, &mut effects);

            let replayed: Vec<Effect> = effects.drain().collect();
            if !self.behaviour(&replayed).eq(self.behaviour(&recorded.effects)) {
                return Err(Box::new(Divergence { step, recorded: recorded.effects.clone(), replayed }));
            }
        }
        Ok(node)
    }

    /// Returns the part of these effects that a replay compares.
    fn behaviour(&self, effects: &[Effect]) -> impl Iterator<Item = Effect> {
        let compared = effects.iter().filter(|effect| !matches!(effect, Effect::Notice(Notice::CoveragePoint(_))));
        compared.cloned().map(if self.converted_from.is_some() { format1::without_details } else { identity })
    }

    /// Returns the first line of a trace file, for callers that write the steps incrementally.
    pub fn head(node: &Node, core: &str) -> String {
        Header::line(node, core, None)
    }

    /// Serializes the trace.
    pub fn write(&self) -> String {
        let mut text = Header::line(&self.start, &self.core, self.converted_from);
        self.steps.iter().for_each(|step| push_line(&mut text, step));
        text
    }

    /// Parses a trace.
    ///
    /// # Errors
    /// Returns the first invalid line.
    pub fn read(text: &str) -> Result<Self, LineError> {
        let (first, header, lines) = read_lines(text)?;
        let bytes = from_base64(&header.node).ok_or_else(|| first.error("the node's state is not base64"))?;
        let problem = "the node's state is corrupt, or was written by a build with different node types";
        let start = saved::decode_recorded(&bytes).ok_or_else(|| first.error(problem))?;

        let is_format_1 = header.quorate_node == 1;
        let read_step = if is_format_1 { read_step_of_format_1 } else { |line: Line<'_>| line.parse() };
        let steps = lines.map(|line| read_step(line?)).collect::<Result<_, _>>()?;
        Ok(Self { core: header.core, start, steps, converted_from: is_format_1.then_some(1).or(header.converted_from) })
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

impl Header {
    fn line(node: &Node, core: &str, converted_from: Option<u32>) -> String {
        let (mut text, node) = (String::new(), base64(&saved::encode(node, Vec::new())));
        push_line(&mut text, &Self { quorate_node: FORMAT, core: core.to_owned(), converted_from, node });
        text
    }
}

/// Returns the first line of a node trace, its content, and the lines of the steps.
fn read_lines(text: &str) -> Result<(Line<'_>, Header, impl Iterator<Item = Result<Line<'_>, LineError>>), LineError> {
    // Ignore an incomplete last line, left by a process that was killed while writing.
    let complete_lines = text.rfind('\n').map_or(text, |end| &text[..=end]);
    let mut lines = lines_up_to(complete_lines, FILE_BYTES_MAX as usize);
    let empty_file = LineError { line: 1, problem: "the file is empty".into() };
    let first = lines.next().unwrap_or(Err(empty_file))?;
    match first.fields.get("quorate_node").and_then(serde_json::Value::as_u64) {
        Some(format) if (1..=FORMAT.into()).contains(&format) => {}
        Some(format) => {
            let problem = format!("the node trace has format {format}, and this build reads formats 1 to {FORMAT}");
            return Err(first.error(problem));
        }
        None => return Err(first.error(format!("a node trace must begin with {{\"quorate_node\":{FORMAT},…}}"))),
    }
    let header = first.parse()?;

    let steps = lines.filter_map(|line| match line {
        Ok(line) if !line.fields.contains_key("input") => {
            let is_extension = line.fields.keys().any(|field| field.starts_with("x-"));
            (!is_extension).then(|| Err(line.error("unknown kind of line; expected a step")))
        }
        step_or_error => Some(step_or_error),
    });
    Ok((first, header, steps))
}

fn read_step_of_format_1(line: Line<'_>) -> Result<Step, LineError> {
    let LoggedStep { now, input, effects } = line.parse()?;
    let convert = || {
        let effects = effects.into_iter().map(format1::read_effect).collect::<Result<_, _>>()?;
        Ok(Step { now: serde_json::from_value(now)?, input: format1::read_input(input)?, effects })
    };
    convert().map_err(|error| line.error(format_parse_error(&error)))
}
