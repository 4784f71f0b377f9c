//! Opens a snapshot file, and tells the user when its plan had to be re-run because another build wrote it.

use std::path::Path;

use anyhow::{Context, anyhow};
use quorate_sim::{Rerun, Session, SnapshotError};

use super::console::Console;
use super::exit::{Exit, Failure, OrExit};
use super::version;

/// Loads a snapshot and returns the session at the event where it was taken.
pub(crate) fn resume(file: &Path, console: &Console) -> Result<Session, Failure> {
    let name = file.display();
    let bytes = std::fs::read(file).with_context(|| name.to_string()).or_exit(Exit::Io)?;
    let (session, rerun) = Session::resume(&bytes, version::core()).map_err(|error| match error {
        SnapshotError::OtherBuild { core } => Failure {
            exit: Exit::Incompatible,
            error: anyhow!(
                "{name}: this build cannot run the snapshot's plan; use the build that wrote it (core {core})"
            ),
        },
        SnapshotError::Format | SnapshotError::Damaged => Failure::usage(format!("{name}: {error}")),
    })?;
    if let Some(rerun) = rerun {
        report_rerun(file, &session, &rerun, console);
    }
    Ok(session)
}

fn report_rerun(file: &Path, session: &Session, rerun: &Rerun, console: &Console) {
    let Rerun { core, saved_events, saved_digest, .. } = rerun;
    let what_happened = format!(
        "{} was written by another build (core {core}, this build {}); re-ran its plan to event {saved_events}",
        file.display(),
        version::core(),
    );
    if rerun.is_identical {
        return console.note(format!("{what_happened}; the run is identical up to that event"));
    }
    let difference = if session.events() < *saved_events {
        format!("it ends after {} events", session.events())
    } else {
        format!("its digest at that event is q:{:016x}, the snapshot's is q:{saved_digest:016x}", session.digest())
    };
    console.print_diagnostic("warning", format!("{what_happened}; the run now differs: {difference}"));
}
