//! Who clears up behind a demo that had no time to do so itself.
//!
//! A second process waits at a pipe that the demo holds open. When the demo ends, by whatever signal, the pipe ends, and
//! the folder is removed unless the demo has said that it stays. The nodes go by themselves (`serve --ends-with`).

use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::cli::current_exe;
use crate::cli::exit::{Ended, Exit};

/// What the demo says of a folder that stays.
const STAYS: &[u8] = b"it stays";
/// Nodes may write for a moment after their end was decided.
const PATIENCE: Duration = Duration::from_secs(10);

/// The waiting process, as the demo holds it.
#[derive(Debug)]
pub(super) struct Broom(Child);

impl Broom {
    pub(super) fn start(folder: &Path) -> anyhow::Result<Self> {
        let executable = current_exe::path().context("the path of this executable")?;
        let mut command = Command::new(executable);
        command.args(["demo", "--broom"]).arg(folder).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // No signal for the demo's terminal reaches it.
        Ok(Self(command.process_group(0).spawn().context("starting who clears up")?))
    }

    /// The folder stays.
    pub(super) fn leave(mut self) -> anyhow::Result<()> {
        let pipe = self.0.stdin.as_mut().expect("it was given one");
        pipe.write_all(STAYS).context("telling who clears up that the folder stays")
    }
}

/// What the waiting process does.
pub(super) fn sweep(folder: &Path) -> Ended {
    let mut said = Vec::new();
    // A pipe that breaks has ended as well.
    let _ = std::io::stdin().read_to_end(&mut said);
    let deadline = Instant::now() + PATIENCE;
    while said != STAYS && folder.exists() && Instant::now() < deadline {
        if std::fs::remove_dir_all(folder).is_err() {
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(Exit::Ok)
}
