//! Opens node recordings (`NAME.node.jsonl`), including those of other builds.
//!
//! Every build can list the steps of a recording. A replay starts from the node's in-memory state, so it needs a build
//! whose node has the same layout.

use std::fmt::Write;
use std::path::Path;

use anyhow::anyhow;
use quorate_core::cluster::ClusterVersion;
use quorate_core::io::input::Request;
use quorate_core::io::message::Body;
use quorate_core::io::storage_op::{Step, StoreOp};
use quorate_core::{Effect, Input};
use quorate_traces::internal::Json;
use quorate_traces::{LoggedStep, NodeLog, NodeTrace};
use serde_json::{Value, json};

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
        Format::Text => escape_lines(&text(&log)),
        Format::Json => {
            let object = serde_json::json!({"schema": "quorate.recording/1", "core": log.core, "steps": log.steps});
            format!("{object}\n")
        }
        Format::Jsonl => log.steps.iter().map(|step| format!("{}\n", serde_json::json!(step))).collect(),
    })
}

fn text(log: &NodeLog) -> String {
    let mut text = format!("node recording  {} steps  core {}\n", log.steps.len(), writer_fingerprint(log));
    for (index, LoggedStep { now, input, effects, .. }) in log.steps.iter().enumerate() {
        let input = opened_input(input).unwrap_or_else(|| input.clone());
        writeln!(text, "step {index} at {}us  {input}", now["monotonic"]).expect("writing to a string cannot fail");
        for effect in effects {
            let effect = opened_effect(effect).unwrap_or_else(|| effect.clone());
            writeln!(text, "  -> {effect}").expect("writing to a string cannot fail");
        }
    }
    text
}

/// Returns an input of cluster version 2 or 3 under its own name. A recording holds it in the released form.
fn opened_input(recorded: &Value) -> Option<Value> {
    let input = Input::from(quorate_core::v2::host::Input::from_json(&recorded.to_string()).ok()?);
    match &input {
        Input::Message { message, .. } if is_carried(&message.body) => serde_json::to_value(&input).ok(),
        Input::Client { request: Request::Scan(_), .. }
        | Input::DiskVersionRaised(_)
        | Input::DiskFull(_)
        | Input::DiskFailed
        | Input::ValueDamaged { .. }
        | Input::RowsLost(_)
        | Input::Stopping => serde_json::to_value(&input).ok(),
        Input::Propose { change } if change.min_version() > ClusterVersion::INITIAL => {
            Some(json!({"Propose": format!("{change:?}")}))
        }
        _ => None,
    }
}

/// Like [`opened_input`], for an effect.
fn opened_effect(recorded: &Value) -> Option<Value> {
    let effect = Effect::from(quorate_core::v2::host::Effect::from_json(&recorded.to_string()).ok()?);
    let is_opened = match &effect {
        Effect::Send { message, .. } => is_carried(&message.body),
        Effect::Store { op: StoreOp::Apply { steps }, .. } => {
            matches!(steps.first, Step::Purge { .. } | Step::Backfill(_))
                || steps.iter().any(|step| step.min_version() > ClusterVersion(2))
        }
        Effect::Store { .. } | Effect::Reply { .. } | Effect::Notice(_) => false,
    };
    serde_json::to_value(is_opened.then_some(effect)?).ok()
}

fn is_carried(body: &Body) -> bool {
    body.kind().in_frames() != body.kind() || body.min_version() > ClusterVersion(2)
}

/// Returns the fingerprint of the build that wrote the recording, or `unknown`: `quorate serve` does not record one.
fn writer_fingerprint(log: &NodeLog) -> String {
    if log.core.is_empty() { "unknown".to_owned() } else { escape(&log.core) }
}
