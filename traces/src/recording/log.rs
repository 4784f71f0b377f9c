//! Reads the steps of a node trace as plain JSON, whichever build wrote it.
//!
//! A [`NodeTrace`](crate::NodeTrace) can be replayed, but it loads only while the node's state, inputs and effects have
//! the types of the build that wrote it. A [`NodeLog`] skips the state and does not interpret the steps.

use super::read_lines;
use crate::lines::{LineError, TraceError, read_file};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::Path;

/// The steps of a node trace, for reading rather than for replay.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeLog {
    /// The fingerprint of the build that wrote it; empty if unknown.
    pub core: String,
    /// The steps, in order.
    pub steps: Vec<LoggedStep>,
}

/// One input and its effects, as they were written.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LoggedStep {
    /// The node's clocks.
    pub now: Value,
    /// The input.
    pub input: Value,
    /// The effects that the node returned.
    pub effects: Vec<Value>,
}

impl NodeLog {
    /// Parses the text of a node trace.
    ///
    /// # Errors
    /// Returns the first line that is neither the header nor a step.
    pub fn read(text: &str) -> Result<Self, LineError> {
        let (_, header, lines) = read_lines(text)?;
        Ok(Self { core: header.core, steps: lines.map(|line| line?.parse()).collect::<Result<_, _>>()? })
    }

    /// Loads a node trace from a file.
    ///
    /// # Errors
    /// Fails if the file cannot be read, is too large, or has an invalid line.
    pub fn load(file: &Path) -> Result<Self, TraceError> {
        Self::read(&read_file(file)?).map_err(|error| TraceError::Line { file: file.to_owned(), error })
    }
}
