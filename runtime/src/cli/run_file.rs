//! Loads a plan trace or a snapshot. The content decides which one a file is, not its name.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, anyhow};
use quorate_sim::{EVENTS_MAX, Session};
use quorate_traces::{Origin, PlanTrace, TraceError};

use super::console::Console;
use super::escape::escape;
use super::exit::{Exit, Failure, OrExit};
use super::{snapshot, version};

/// The first bytes of a snapshot of any format.
const SNAPSHOT_PREFIX: &[u8] = b"QSNAP";
/// Maximum number of bytes read after the prefix of a trace. The parser reports a file that reaches it as too large.
const TRACE_BYTES_MAX: u64 = 64 << 20;

/// The contents of a file that describes a run.
pub(crate) enum RunFile {
    Trace(Box<PlanTrace>),
    Snapshot(Session),
}

impl RunFile {
    /// Reads the file once, so that it may be a pipe. A trace whose plan was edited loses its digests, with a warning.
    pub(crate) fn open(file: &Path, console: &Console) -> Result<Self, Failure> {
        let name = escape(&file.to_string_lossy());
        let bytes = read(file).with_context(|| name.clone()).or_exit(Exit::Io)?;
        if bytes.starts_with(SNAPSHOT_PREFIX) {
            return snapshot::resume(&name, &bytes, console).map(RunFile::Snapshot);
        }
        let (mut trace, is_changed) = PlanTrace::from_bytes(file, bytes)
            .map_err(|error| Failure { exit: trace_error_exit(&error), error: anyhow!(escape(&error.to_string())) })?;
        if is_changed {
            console.print_diagnostic(
                "warning",
                format!("{name} was changed after it was recorded; digests are not compared"),
            );
            (trace.checkpoints, trace.end) = (Vec::new(), None);
        }
        Ok(RunFile::Trace(Box::new(trace)))
    }
}

/// Loads a trace, or builds the trace of the whole run that a snapshot belongs to.
pub(crate) fn load_trace(file: &Path, console: &Console) -> Result<PlanTrace, Failure> {
    match RunFile::open(file, console)? {
        RunFile::Trace(trace) => Ok(*trace),
        RunFile::Snapshot(session) if session.is_edited() => Err(Failure::usage(format!(
            "{} is a snapshot of a branch, which its plan does not reproduce; use `quorate replay` or `quorate sim branch`",
            escape(&file.to_string_lossy())
        ))),
        RunFile::Snapshot(mut session) => {
            let plan = session.plan().clone();
            session.run_to_event(EVENTS_MAX);
            let name = file.file_stem().unwrap_or_default().to_string_lossy();
            let origin = Origin { seed: plan.shape.seed, ..Origin::default() };
            Ok(quorate_sim::failure::trace(&name, version::core(), &plan, &session.report(), origin))
        }
    }
}

/// Returns the exit code for a trace that cannot be read.
pub(crate) fn trace_error_exit(error: &TraceError) -> Exit {
    match error {
        TraceError::File { .. } => Exit::Io,
        TraceError::Line { error, .. } if error.problem.contains("unsupported trace format") => Exit::Incompatible,
        TraceError::TooLong { .. } | TraceError::Line { .. } => Exit::Usage,
    }
}

fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    file.by_ref().take(SNAPSHOT_PREFIX.len() as u64).read_to_end(&mut bytes)?;
    let limit = if bytes == SNAPSHOT_PREFIX { u64::MAX } else { TRACE_BYTES_MAX };
    file.take(limit).read_to_end(&mut bytes)?;
    Ok(bytes)
}
