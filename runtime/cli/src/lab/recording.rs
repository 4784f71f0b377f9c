//! Opens node recordings (`NAME.node.jsonl`), including those of other builds.
//!
//! Every build can list the steps of a recording. A replay starts from the node's in-memory state, so it needs a build
//! whose node has the same layout.

use std::fmt::Write;
use std::path::Path;

use anyhow::anyhow;
use quorate_core::Input;
use quorate_traces::internal::Json;
use quorate_traces::{LoggedStep, NodeLog, NodeTrace};

use super::run_file::line_failure;
use crate::shared::console::Format;
use crate::shared::escape::{escape, escape_lines};
use crate::shared::exit::{Exit, Failure};
use crate::shared::version;

/// Parses a recording for replay. Fails with [`Exit::Incompatible`] if it is well formed but needs another build.
pub(crate) fn parse(file: &Path, text: &str) -> Result<NodeTrace, Failure> {
    NodeTrace::read(text).map_err(|error| match NodeLog::read(text) {
        Ok(log) if log.core != version::core() => Failure {
            exit: Exit::Incompatible,
            error: anyhow!(
                "{name}: this build cannot restore the recorded node, because the layout of its state or messages \
                 differs; replay it with the build that wrote it (core {}), or read its {} steps with `quorate \
                 trace show {name}`",
                writer_fingerprint(&log),
                log.steps.len(),
                name = escape(&file.to_string_lossy()),
            ),
        },
        Ok(_) => line_failure(file, &error),
        Err(malformed) => line_failure(file, &malformed),
    })
}

/// Formats the steps of a recording as text, as one JSON document, or as one JSON object per line.
pub(crate) fn show(file: &Path, content: &str, format: Format) -> Result<String, Failure> {
    let log = NodeLog::read(content).map_err(|error| line_failure(file, &error))?;
    Ok(match format {
        Format::Text => escape_lines(&text(&log, NodeTrace::read(content).ok().as_ref())),
        Format::Json => {
            let object = serde_json::json!({"schema": "quorate.recording/1", "core": log.core, "steps": log.steps});
            format!("{object}\n")
        }
        Format::Jsonl => log.steps.iter().map(|step| format!("{}\n", serde_json::json!(step))).collect(),
    })
}

/// Lists the steps of `trace`, which has today's names. If this build cannot load it, lists them as they were written.
fn text(log: &NodeLog, trace: Option<&NodeTrace>) -> String {
    let mut text = format!("node recording  {} steps  core {}\n", log.steps.len(), writer_fingerprint(log));
    for (index, LoggedStep { now, input, effects, .. }) in log.steps.iter().enumerate() {
        let (input, effects) = match trace.map(|trace| &trace.steps[index]) {
            Some(step) => (input_text(&step.input), step.effects.iter().map(Json::to_json).collect()),
            None => (input.to_string(), effects.iter().map(ToString::to_string).collect::<Vec<_>>()),
        };
        writeln!(text, "step {index} at {}us  {input}", now["monotonic"]).expect("writing to a string cannot fail");
        for effect in effects {
            writeln!(text, "  -> {effect}").expect("writing to a string cannot fail");
        }
    }
    text
}

fn input_text(input: &Input) -> String {
    match input {
        // The JSON of a change is its stored form, which does not name those of cluster version 2.
        Input::Propose { change } => serde_json::json!({"Propose": format!("{change:?}")}).to_string(),
        _ => input.to_json(),
    }
}

/// Returns the fingerprint of the build that wrote the recording, or `unknown`: `quorate serve` does not record one.
fn writer_fingerprint(log: &NodeLog) -> String {
    if log.core.is_empty() { "unknown".to_owned() } else { escape(&log.core) }
}
