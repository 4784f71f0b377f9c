//! What a node says, on its way to a file: through a pipe whose reader can stop reading, or go away.
//!
//! A node must not care. What it says meanwhile is lost, or waits in the pipe.

use std::fs::File;
use std::io::{PipeWriter, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_local};

/// What the reader does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    On,
    /// Nothing is read; the pipe fills up.
    Stopped,
    /// The pipe is closed: whoever writes to it gets an error, for the rest of the process's life.
    Gone,
}

/// The reader of one process's output.
#[derive(Debug)]
pub(super) struct NodeLog {
    reading: watch::Sender<Reading>,
    copying: JoinHandle<()>,
}

/// How long the last lines of a process that has ended may take to its file.
const LAST_LINES_PATIENCE: Duration = Duration::from_secs(1);

impl NodeLog {
    /// A pipe that is read into `file`, behind what stands there. Returns the end that the process writes to.
    pub(super) fn start(file: &Path) -> anyhow::Result<(Self, PipeWriter)> {
        let name = || file.display().to_string();
        let file = File::options().create(true).append(true).open(file).with_context(name)?;
        let (reader, writer) = std::io::pipe().context("a pipe for its log")?;
        let reader = pipe::Receiver::from_owned_fd(reader.into()).context("a pipe for its log")?;
        let (reading, state) = watch::channel(Reading::On);
        let copying = spawn_local(copy(reader, file, state));
        Ok((Self { reading, copying }, writer))
    }

    pub(super) fn set(&self, reading: Reading) {
        self.reading.send_replace(reading);
    }

    /// Waits until everything that the process said before it ended is in the file.
    pub(super) async fn finish(&mut self) {
        self.set(Reading::On);
        // A reader that went away has finished; one that takes longer costs lines of a report, no more.
        let _ = tokio::time::timeout(LAST_LINES_PATIENCE, &mut self.copying).await;
    }
}

async fn copy(mut from: pipe::Receiver, mut to: File, mut reading: watch::Receiver<Reading>) {
    let mut buffer = vec![0; 16 << 10];
    loop {
        // An error here means that nobody is interested any more.
        let Ok(state) = reading.wait_for(|reading| *reading != Reading::Stopped).await.map(|state| *state) else {
            return;
        };
        if state == Reading::Gone {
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
