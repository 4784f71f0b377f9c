//! Reads the files that describe a run. The content decides whether a file is a plan trace or a snapshot, not its name.

use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::anyhow;
use quorate_checker::{ReadError, read_unpacked};
use quorate_sim::{EVENTS_MAX, Session};
use quorate_traces::{LineError, Origin, PlanTrace};

use super::console::Console;
use super::escape::escape;
use super::exit::{Exit, Failure};
use super::{snapshot, version};

/// The first bytes of a snapshot of any format.
const SNAPSHOT_PREFIX: &[u8] = b"QSNAP";
/// Maximum size of a trace or a node recording, after unpacking.
const BYTES_MAX: usize = 64 << 20;

/// The contents of a file that describes a run.
pub(crate) enum RunFile {
    Trace(Box<PlanTrace>),
    Snapshot(Session),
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

/// Returns the failure for an invalid line of a trace or a node recording.
pub(crate) fn line_failure(file: &Path, error: &LineError) -> Failure {
    let exit = if error.problem.contains("unsupported trace format") { Exit::Incompatible } else { Exit::Usage };
    failure(exit, file, error)
}

/// Returns whether the file name ends in `suffix`, apart from the extension of a compressed file.
pub(crate) fn has_suffix(file: &Path, suffix: &str) -> bool {
    let name = file.to_string_lossy();
    ["", ".gz", ".zst", ".zip"]
        .iter()
        .any(|packed| name.strip_suffix(packed).is_some_and(|name| name.ends_with(suffix)))
}

/// Reads a text file in any of the encodings and compressed forms that histories may have.
pub(crate) fn read_text(file: &Path) -> Result<String, Failure> {
    into_text(file, read(file)?)
}

fn into_text(file: &Path, bytes: Vec<u8>) -> Result<String, Failure> {
    String::from_utf8(bytes).map_err(|_| failure(Exit::Io, file, "the file is not UTF-8 or UTF-16 text"))
}

/// Reads and unpacks a file. A snapshot that is not compressed has no size limit.
fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let io_failure = |error: std::io::Error| failure(Exit::Io, path, error);
    let (mut file, mut prefix) = (File::open(path).map_err(io_failure)?, Vec::new());
    file.by_ref().take(SNAPSHOT_PREFIX.len() as u64).read_to_end(&mut prefix).map_err(io_failure)?;
    if prefix == SNAPSHOT_PREFIX {
        return file.read_to_end(&mut prefix).map(|_| prefix).map_err(io_failure);
    }
    match read_unpacked(prefix.chain(file), BYTES_MAX) {
        Ok(bytes) => Ok(bytes),
        Err(ReadError::Io(error)) => Err(io_failure(error)),
        Err(ReadError::Memory { .. }) => {
            Err(failure(Exit::Usage, path, format!("the file is larger than the limit of {BYTES_MAX} bytes")))
        }
        Err(error) => Err(failure(Exit::Usage, path, error)),
    }
}

fn failure(exit: Exit, file: &Path, problem: impl Display) -> Failure {
    Failure { exit, error: anyhow!(escape(&format!("{}: {problem}", file.display()))) }
}
