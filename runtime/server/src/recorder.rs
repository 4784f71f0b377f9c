//! A node's life as a file, to be lived again: everything that it is told, with the time at which, and what it did.
//!
//! A flight recorder: `quorate replay n1.node.jsonl` needs no disk, no peers and no clock, and names the first step at which
//! another build answers otherwise. Whoever finds a node in a state that nobody understands can walk there again.
//!
//! The driver hands over each step and goes on; one thread writes them down. Where that falls far behind, the file has become
//! as long as it may, or its disk refuses, the recording ends there and says so: a life with a gap cannot be lived again.
//!
//! State: the way to that thread, while it writes, and how many bytes wait for it.

use std::fs::OpenOptions;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use quorate_console::{info, warn};
use quorate_core::io::input::Input;
use quorate_core::types::time::Now;
use quorate_core::{Effects, Node};
use quorate_traces::{NodeTrace, Step};

/// So much may wait to be written. In bytes, not in steps: a start alone is a burst of one small step for each partition.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// See the module's page.
#[derive(Debug)]
pub struct Recorder {
    path: PathBuf,
    lines: Option<Sender<String>>,
    waiting_bytes: Arc<AtomicUsize>,
}

impl Recorder {
    /// Begins with the node as it is now. What stood in the file before is gone.
    ///
    /// # Errors
    /// The file cannot be made, or not written.
    pub fn start(path: &Path, bytes_max: u64, node: &Node) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true);
        // Keys and values stand in it.
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut file = options.open(path)?;
        let head = NodeTrace::head(node, "");
        file.write_all(head.as_bytes())?;
        Self::writing_to(file, path, bytes_max.saturating_sub(head.len() as u64))
    }

    fn writing_to(file: impl Write + Send + 'static, path: &Path, room: u64) -> io::Result<Self> {
        let ((sender, lines), waiting_bytes) = (channel(), Arc::<AtomicUsize>::default());
        let (name, waiting) = (path.to_owned(), Arc::clone(&waiting_bytes));
        let write = move || match write_down(&lines, &waiting, file, room) {
            Ok(()) => info!(ev = "record.end", "the recording {} is as long as it may be", name.display()),
            Err(error) => warn!(ev = "record.end", "the recording {} ends here: {error}", name.display()),
        };
        thread::Builder::new().name("record".to_owned()).spawn(write)?;
        Ok(Self { path: path.to_owned(), lines: Some(sender), waiting_bytes })
    }

    /// Whether somebody still writes.
    pub fn is_on(&self) -> bool {
        self.lines.is_some()
    }

    /// One step. Returns at once.
    pub fn note(&mut self, now: Now, input: Input, effects: &Effects) {
        let Some(lines) = &self.lines else { return };
        let line = Step { now, input, effects: effects.as_slice().to_vec() }.line();
        if self.waiting_bytes.fetch_add(line.len(), Ordering::Relaxed) > WAITING_BYTES_MAX {
            let name = self.path.display();
            warn!(ev = "record.end", "the recording {name} ends here: the node does more than can be written down");
            self.lines = None;
        } else if lines.send(line).is_err() {
            // The thread has said why.
            self.lines = None;
        }
    }
}

/// Writes lines until there is no room for the next, or nobody who brings any.
fn write_down(lines: &Receiver<String>, waiting: &AtomicUsize, file: impl Write, mut room: u64) -> io::Result<()> {
    let mut file = BufWriter::new(file);
    while let Ok(first) = lines.recv() {
        for line in std::iter::once(first).chain(lines.try_iter()) {
            let Some(left) = room.checked_sub(line.len() as u64) else { return file.flush() };
            room = left;
            file.write_all(line.as_bytes())?;
            waiting.fetch_sub(line.len(), Ordering::Relaxed);
        }
        // Nothing waits: what there is goes out, so that the file of a node that is killed ends near its end.
        file.flush()?;
    }
    Err(io::Error::other("the node brings no more"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::time::{Instant, WallTime};
    use std::io::{BufRead, BufReader, PipeReader};

    /// A recorder whose file takes next to nothing until somebody reads it.
    fn stalled() -> (Recorder, PipeReader) {
        let (reader, writer) = io::pipe().unwrap();
        (Recorder::writing_to(writer, Path::new("life"), u64::MAX).unwrap(), reader)
    }

    fn tick(recorder: &mut Recorder) {
        let now = Now { monotonic: Instant::ZERO, wall: WallTime::from_micros(0) };
        recorder.note(now, Input::Tick, &Effects::default());
    }

    #[test]
    fn a_burst_of_steps_waits_for_a_disk_that_stalls() {
        let (mut recorder, file) = stalled();
        (0..20_000).for_each(|_| tick(&mut recorder));
        assert!(recorder.is_on());
        drop(recorder);
        assert_eq!(BufReader::new(file).lines().count(), 20_000);
    }

    #[test]
    fn a_recording_ends_where_too_much_waits() {
        let (mut recorder, file) = stalled();
        tick(&mut recorder);
        recorder.waiting_bytes.fetch_add(WAITING_BYTES_MAX + 1, Ordering::Relaxed);
        (0..2).for_each(|_| tick(&mut recorder));
        assert!(!recorder.is_on());
        assert_eq!(BufReader::new(file).lines().count(), 1, "what came before is written, and no gap");
    }
}
