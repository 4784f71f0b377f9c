//! Opens a snapshot file, and tells the user when its plan had to be re-run because another build wrote it.

use anyhow::anyhow;
use quorate_sim::{Rerun, Session, SnapshotError};

use super::debugger::RunPosition;
use crate::shared::console::Console;
use crate::shared::escape::escape;
use crate::shared::exit::{Exit, Failure};
use crate::shared::version;

/// Loads a snapshot and returns the session at the event where it was taken.
pub(crate) fn resume(name: &str, bytes: &[u8], console: &Console) -> Result<Session, Failure> {
    let (session, rerun) = Session::resume(bytes, version::core()).map_err(|error| match error {
        SnapshotError::OtherBuild { core } => Failure {
            exit: Exit::Incompatible,
            error: anyhow!(
                "{name}: this build cannot run the snapshot's plan; use the build that wrote it (core {})",
                escape(&core)
            ),
        },
        SnapshotError::Format | SnapshotError::Damaged => Failure::usage(format!("{name}: {error}")),
    })?;
    if let Some(rerun) = rerun {
        report_rerun(name, &session, &rerun, console);
    }
    Ok(session)
}

/// Warns if `position` is earlier than a session that was resumed from a snapshot, which cannot go back.
pub(crate) fn warn_if_before(position: RunPosition, session: &Session, console: &Console) {
    if position.is_before(session) {
        let event = session.events();
        console.print_diagnostic(
            "warning",
            format!("the position is before the snapshot, which cannot go back; using its event {event}"),
        );
    }
}

fn report_rerun(name: &str, session: &Session, rerun: &Rerun, console: &Console) {
    let Rerun { core, saved_events, saved_digest, .. } = rerun;
    let core = escape(core);
    let what_happened = format!(
        "{name} was written by another build (core {core}, this build {}); re-ran its plan to event {saved_events}",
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
