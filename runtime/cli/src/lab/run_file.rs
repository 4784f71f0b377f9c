//! Reads the files that describe a run. Plan traces, snapshots and node recordings are recognized by their content.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use quorate_sim::{EVENTS_MAX, Session};
use quorate_traces::{LineError, Origin, PlanTrace};

use super::snapshot;
use crate::shared::console::Console;
use crate::shared::escape::escape;
use crate::shared::exit::{Exit, Failure};
use crate::shared::input_file::{failure, into_text, unpack};
use crate::shared::version;

/// The first bytes of a snapshot of any format.
const SNAPSHOT_PREFIX: &[u8] = b"QSNAP";
/// Maximum size of a trace or a node recording, after unpacking.
const BYTES_MAX: usize = 64 << 20;

/// The contents of a file that describes a run.
pub(crate) enum RunFile {
    Trace(Box<PlanTrace>),
    Snapshot(Session),
    /// The text of a node recording. How much of it can be parsed depends on the build that wrote it.
    Recording(String),
}

impl RunFile {
    /// Reads the file once, so that it may be a pipe. A trace whose plan was edited loses its digests, with a warning.
    pub(crate) fn open(file: &Path, console: &Console) -> Result<Self, Failure> {
        let name = escape(&file.to_string_lossy());
        let bytes = read(file)?;
        if bytes.starts_with(SNAPSHOT_PREFIX) {
            return snapshot::resume(&name, &bytes, console).map(RunFile::Snapshot);
        }
        let text = into_text(file, bytes)?;
        if is_recording(&text) {
            return Ok(RunFile::Recording(text));
        }
        let mut trace = PlanTrace::read(&text).map_err(|error| line_failure(file, &error))?;
        if trace.is_plan_changed(&text) {
            console.print_diagnostic(
                "warning",
                format!("{name} was changed after it was recorded; digests are not compared"),
            );
            (trace.checkpoints, trace.end) = (Vec::new(), None);
        }
        Ok(RunFile::Trace(Box::new(trace)))
    }

    /// Returns a session at the start of a trace, together with that trace, or at the saved event of a snapshot.
    pub(crate) fn into_session(self, file: &Path) -> Result<(Session, Option<PlanTrace>), Failure> {
        if let RunFile::Snapshot(session) = self {
            return Ok((session, None));
        }
        let trace = self.into_trace(file)?;
        Ok((Session::new(&trace.plan).map_err(|problem| failure(Exit::Usage, file, problem))?, Some(trace)))
    }

    /// Returns the trace, or builds the trace of the whole run that a snapshot belongs to.
    pub(crate) fn into_trace(self, file: &Path) -> Result<PlanTrace, Failure> {
        match self {
            RunFile::Recording(_) => Err(failure(
                Exit::Usage,
                file,
                "a node recording has no plan; use `quorate replay` or `quorate trace show`",
            )),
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
}

/// Returns the failure for an invalid line of a trace or a node recording.
pub(crate) fn line_failure(file: &Path, error: &LineError) -> Failure {
    let exit = if error.problem.contains("unsupported trace format") { Exit::Incompatible } else { Exit::Usage };
    failure(exit, file, error)
}

fn is_recording(text: &str) -> bool {
    let header = text.trim_start().lines().next().unwrap_or_default();
    header.parse::<serde_json::Value>().is_ok_and(|header| header.get("quorate_node").is_some())
}

/// Reads and unpacks a file. A snapshot that is not compressed has no size limit.
fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let io_failure = |error: std::io::Error| failure(Exit::Io, path, error);
    let (mut file, mut prefix) = (File::open(path).map_err(io_failure)?, Vec::new());
    file.by_ref().take(SNAPSHOT_PREFIX.len() as u64).read_to_end(&mut prefix).map_err(io_failure)?;
    if prefix == SNAPSHOT_PREFIX {
        return file.read_to_end(&mut prefix).map(|_| prefix).map_err(io_failure);
    }
    unpack(path, prefix.chain(file), BYTES_MAX)
}
