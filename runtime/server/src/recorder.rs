//! Node recording: writes every input of a node, with its time and the resulting effects, to a file for replay.
//!
//! `quorate replay n1.node.jsonl` needs no disk, peers or clock, and reports the first step at which another build
//! behaves differently. It lets a developer reproduce an unexplained node state.
//!
//! The driver queues each step without blocking, and a separate thread writes it. The recording stops, with a log
//! message, if that thread falls far behind, the file reaches its size limit or a write fails. It never resumes,
//! because a recording with a gap cannot be replayed.
//!
//! State: the channel to the writer thread while the recording is active, and the number of bytes queued.

use std::fs::OpenOptions;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use quorate_core::types::time::Now;
use quorate_core::{Effect, Input, Node};
use quorate_traces::{NodeTrace, Step};
use tracing::{info, warn};

/// Maximum size of the queue. The limit is in bytes, not steps, because startup alone produces a burst of one small
/// step per partition.
const QUEUED_BYTES_MAX: usize = 64 << 20;

/// Records a node's steps to a file on a background thread.
#[derive(Debug)]
pub(crate) struct Recorder {
    path: PathBuf,
    lines: Option<Sender<String>>,
    queued_bytes: Arc<AtomicUsize>,
}

impl Recorder {
    /// Starts a recording from the node's current state, overwriting the file.
    ///
    /// # Errors
    /// Fails if the file cannot be created or written.
    pub(crate) fn start(path: &Path, bytes_max: u64, node: &Node) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true);
        // The recording contains keys and values, so only its owner may read it.
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut file = options.open(path)?;
        let head = NodeTrace::head(node, "");
        file.write_all(head.as_bytes())?;
        Self::with_writer(file, path, bytes_max.saturating_sub(head.len() as u64))
    }

    fn with_writer(file: impl Write + Send + 'static, path: &Path, remaining_bytes: u64) -> io::Result<Self> {
        let ((sender, lines), queued_bytes) = (channel(), Arc::<AtomicUsize>::default());
        let (name, queued) = (path.to_owned(), Arc::clone(&queued_bytes));
        let write = move || match write_lines(&lines, &queued, file, remaining_bytes) {
            Ok(()) => info!(ev = "record.end", "recording {} stopped: it reached its size limit", name.display()),
            Err(error) => warn!(ev = "record.end", "recording {} stopped: {error}", name.display()),
        };
        thread::Builder::new().name("record".to_owned()).spawn(write)?;
        Ok(Self { path: path.to_owned(), lines: Some(sender), queued_bytes })
    }

    /// Returns whether the recording is still active.
    pub(crate) fn is_active(&self) -> bool {
        self.lines.is_some()
    }

    /// Queues one step for writing. Does not block.
    pub(crate) fn record_step(&mut self, now: Now, input: Input, effects: &[Effect]) {
        let Some(lines) = &self.lines else { return };
        let line = Step { now, input, effects: effects.to_vec() }.line();
        if self.queued_bytes.fetch_add(line.len(), Ordering::Relaxed) > QUEUED_BYTES_MAX {
            let name = self.path.display();
            warn!(
                ev = "record.end",
                "recording {name} stopped: the node produces steps faster than they can be written"
            );
            self.lines = None;
        } else if lines.send(line).is_err() {
            // The writer thread has exited and has logged the reason.
            self.lines = None;
        }
    }
}

/// Writes lines until the next one would exceed `remaining_bytes`, or the channel is closed.
fn write_lines(
    lines: &Receiver<String>,
    queued: &AtomicUsize,
    file: impl Write,
    mut remaining_bytes: u64,
) -> io::Result<()> {
    let mut file = BufWriter::new(file);
    while let Ok(first) = lines.recv() {
        for line in std::iter::once(first).chain(lines.try_iter()) {
            let Some(left) = remaining_bytes.checked_sub(line.len() as u64) else { return file.flush() };
            remaining_bytes = left;
            file.write_all(line.as_bytes())?;
            queued.fetch_sub(line.len(), Ordering::Relaxed);
        }
        // Flush whenever the queue is empty, so that little is lost if the node is killed.
        file.flush()?;
    }
    Err(io::Error::other("the node stopped sending steps"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::time::{Instant, WallTime};
    use std::io::{BufRead, BufReader, PipeReader};

    /// Returns a recorder whose output is a pipe that blocks until it is read.
    fn stalled_recorder() -> (Recorder, PipeReader) {
        let (reader, writer) = io::pipe().unwrap();
        (Recorder::with_writer(writer, Path::new("recording"), u64::MAX).unwrap(), reader)
    }

    fn tick(recorder: &mut Recorder) {
        let now = Now { monotonic: Instant::ZERO, wall: WallTime::from_micros(0) };
        recorder.record_step(now, Input::Tick, &[]);
    }

    #[test]
    fn burst_of_steps_is_queued_while_disk_stalls() {
        let (mut recorder, file) = stalled_recorder();
        (0..20_000).for_each(|_| tick(&mut recorder));
        assert!(recorder.is_active());
        drop(recorder);
        assert_eq!(BufReader::new(file).lines().count(), 20_000);
    }

    #[test]
    fn recording_stops_when_queue_overflows() {
        let (mut recorder, file) = stalled_recorder();
        tick(&mut recorder);
        recorder.queued_bytes.fetch_add(QUEUED_BYTES_MAX + 1, Ordering::Relaxed);
        (0..2).for_each(|_| tick(&mut recorder));
        assert!(!recorder.is_active());
        assert_eq!(BufReader::new(file).lines().count(), 1, "earlier steps are written, and nothing after the gap");
    }
}
