//! Copies a node's log output to a file, through a pipe whose reader can be paused or closed to inject faults.
//!
//! The node must be unaffected by either fault. Its output in the meantime is dropped or waits in the pipe.

use std::fs::File;
use std::io::{PipeWriter, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_local};

/// The state of the pipe's reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReaderState {
    Active,
    /// The reader is paused, so the pipe fills up.
    Paused,
    /// The pipe is closed, so every write fails until the process exits.
    Closed,
}

/// The reader of one process's output.
#[derive(Debug)]
pub(super) struct NodeLog {
    reading: watch::Sender<ReaderState>,
    copy_task: JoinHandle<()>,
}

/// Time limit for copying the last lines of a process that has exited.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

impl NodeLog {
    /// Creates a pipe whose contents are appended to `file`. Returns the write end for the process.
    pub(super) fn start(file: &Path) -> anyhow::Result<(Self, PipeWriter)> {
        let name = || file.display().to_string();
        let file = File::options().create(true).append(true).open(file).with_context(name)?;
        let (reader, writer) = std::io::pipe().context("cannot create a pipe for the node's log")?;
        let reader = pipe::Receiver::from_owned_fd(reader.into()).context("cannot create a pipe for the node's log")?;
        let (reading, state) = watch::channel(ReaderState::Active);
        let copy_task = spawn_local(copy(reader, file, state));
        Ok((Self { reading, copy_task }, writer))
    }

    pub(super) fn set(&self, reading: ReaderState) {
        self.reading.send_replace(reading);
    }

    /// Waits until all output of the exited process has been written to the file.
    pub(super) async fn finish(&mut self) {
        self.set(ReaderState::Active);
        // A closed reader has already finished. A timeout only costs some lines in a report.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, &mut self.copy_task).await;
    }
}

async fn copy(mut from: pipe::Receiver, mut to: File, mut reading: watch::Receiver<ReaderState>) {
    let mut buffer = vec![0; 16 << 10];
    loop {
        // An error means that the `NodeLog` was dropped.
        let Ok(state) = reading.wait_for(|reading| *reading != ReaderState::Paused).await.map(|state| *state) else {
            return;
        };
        if state == ReaderState::Closed {
            return;
        }
        let length = tokio::select! {
            biased;
            changed = reading.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
            length = from.read(&mut buffer) => match length {
                Ok(0) | Err(_) => return,
                Ok(length) => length,
            },
        };
        if to.write_all(&buffer[..length]).is_err() {
            return;
        }
    }
}
