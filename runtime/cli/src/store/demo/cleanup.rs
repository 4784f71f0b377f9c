//! Removes the demo's directory if the demo is killed before it can do so itself.
//!
//! A helper process reads from a pipe that the demo holds open. However the demo exits, the pipe closes, and the helper
//! removes the directory unless the demo has told it to keep it. The nodes exit on their own (`serve --ends-with`).

use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::shared::current_exe;
use crate::shared::exit::{CommandResult, Exit};

/// The message that tells the helper to keep the directory.
const KEEP_MESSAGE: &[u8] = b"it stays";
/// Time limit for retrying the removal, since nodes may still write briefly after they were told to exit.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The demo's handle to the cleanup process.
#[derive(Debug)]
pub(super) struct CleanupProcess(Child);

impl CleanupProcess {
    pub(super) fn start(folder: &Path) -> anyhow::Result<Self> {
        let mut command = current_exe::command().context("cannot find the path of this executable")?;
        command
            .args(["demo", "--cleanup-dir"])
            .arg(folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        // Use a separate process group, so that signals from the demo's terminal do not reach it.
        Ok(Self(command.process_group(0).spawn().context("cannot start the cleanup process")?))
    }

    /// Tells the cleanup process to keep the directory.
    pub(super) fn keep_directory(mut self) -> anyhow::Result<()> {
        let pipe = self.0.stdin.as_mut().expect("the cleanup process has a piped stdin");
        pipe.write_all(KEEP_MESSAGE).context("cannot tell the cleanup process to keep the directory")
    }
}

/// Runs the cleanup process.
pub(super) fn run_cleanup(folder: &Path) -> CommandResult {
    let mut message = Vec::new();
    // A read error also means that the demo has exited.
    let _ = std::io::stdin().read_to_end(&mut message);
    let deadline = Instant::now() + REMOVAL_TIMEOUT;
    while message != KEEP_MESSAGE && folder.exists() && Instant::now() < deadline {
        if std::fs::remove_dir_all(folder).is_err() {
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(Exit::Ok)
}
