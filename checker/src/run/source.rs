//! History sources (files, directories, pipes and standard input) and read progress.

use crate::format::read::{self, Interrupted, ReadError};
use crate::linearizable::search::Clock;
use std::borrow::Cow;
use std::fs::{self, File};
use std::io::{self, Cursor, Read};
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// The location of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A file.
    File(PathBuf),
    /// Standard input, `-` on the command line.
    Stdin,
}

impl Source {
    /// Parses a command-line argument: `-` is standard input, anything else a path.
    pub fn from_argument(argument: &str) -> Self {
        if argument == "-" { Source::Stdin } else { Source::File(argument.into()) }
    }

    /// Returns the name used in output.
    pub fn name(&self) -> String {
        match self {
            Source::File(path) => path.display().to_string(),
            Source::Stdin => "-".to_string(),
        }
    }

    /// Returns the file to read; for a directory, the history file in it. Returns `None` for standard input and for a
    /// directory without a history.
    pub fn file(&self) -> Option<PathBuf> {
        match self {
            Source::File(folder) if folder.is_dir() => read::find_history_file(folder).ok(),
            Source::File(file) => Some(file.clone()),
            Source::Stdin => None,
        }
    }

    /// Opens the source; for a directory, the history file in it.
    pub(super) fn open(&self, clock: &Clock) -> Result<OpenSource, ReadError> {
        let Source::File(path) = self else {
            let input = PipeReader::new(clock.clone(), || Ok(io::stdin()));
            return Ok(OpenSource { input: Box::new(input), bytes: None, notes: Vec::new() });
        };
        let mut notes = Vec::new();
        let mut path = Cow::Borrowed(path);
        if path.is_dir() {
            path = Cow::Owned(read::find_history_file(&path)?);
            notes.push(format!("using {} from the directory", path.display()));
        }
        let metadata = fs::metadata(path.as_ref())?;
        if metadata.is_file() {
            return Ok(OpenSource { input: Box::new(File::open(path.as_ref())?), bytes: Some(metadata.len()), notes });
        }
        // Opening a pipe can block just like reading it, so do both on the reader thread.
        let path = path.into_owned();
        let input = PipeReader::new(clock.clone(), move || File::open(path));
        Ok(OpenSource { input: Box::new(input), bytes: None, notes })
    }
}

/// An open source, with its size if known.
pub(super) struct OpenSource {
    pub(super) input: Box<dyn Read>,
    pub(super) bytes: Option<u64>,
    pub(super) notes: Vec<String>,
}

/// A pipe read on its own thread. The writer may stall forever, and the run must still honor its deadline and stop
/// signal.
struct PipeReader {
    buffers: Receiver<io::Result<Vec<u8>>>,
    buffer: Cursor<Vec<u8>>,
    clock: Clock,
}

impl PipeReader {
    fn new<R: Read>(clock: Clock, open: impl FnOnce() -> io::Result<R> + Send + 'static) -> Self {
        const BUFFER_BYTES: usize = 64 << 10;
        const MAX_QUEUED_BUFFERS: usize = 8;
        let (sender, buffers) = mpsc::sync_channel(MAX_QUEUED_BUFFERS);
        // The thread exits at end of input, or after its next read once the receiver is dropped.
        thread::spawn(move || {
            let read = open().and_then(|mut input| {
                loop {
                    let mut buffer = vec![0; BUFFER_BYTES];
                    match input.read(&mut buffer) {
                        Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                        Err(error) => return Err(error),
                        Ok(0) => return Ok(()),
                        Ok(bytes) => {
                            buffer.truncate(bytes);
                            if sender.send(Ok(buffer)).is_err() {
                                return Ok(());
                            }
                        }
                    }
                }
            });
            if let Err(error) = read {
                // If the receiver is gone, the error no longer matters.
                let _ = sender.send(Err(error));
            }
        });
        PipeReader { buffers, buffer: Cursor::default(), clock }
    }
}

impl Read for PipeReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        const POLL_INTERVAL: Duration = Duration::from_millis(20);
        loop {
            match self.buffer.read(into)? {
                0 if !into.is_empty() => {}
                bytes => return Ok(bytes),
            }
            match self.buffers.recv_timeout(POLL_INTERVAL) {
                Ok(buffer) => self.buffer = Cursor::new(buffer?),
                Err(RecvTimeoutError::Disconnected) => return Ok(0),
                Err(RecvTimeoutError::Timeout) => check_cancelled(&self.clock)?,
            }
        }
    }
}

fn check_cancelled(clock: &Clock) -> io::Result<()> {
    clock.exhausted_limit(0, 0).map_or(Ok(()), |by| Err(io::Error::other(Interrupted(by))))
}

/// A reader that periodically reports progress, and fails once the deadline passes or the run is stopped.
pub(super) struct ProgressReader<'a, R> {
    pub(super) input: R,
    pub(super) read: u64,
    pub(super) last_reported: u64,
    pub(super) report_progress: &'a dyn Fn(u64),
    pub(super) clock: Clock,
}

impl<R: Read> Read for ProgressReader<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        const REPORT_INTERVAL_BYTES: u64 = 8 << 20;
        check_cancelled(&self.clock)?;
        let read = self.input.read(into)?;
        self.read += read as u64;
        if self.read - self.last_reported >= REPORT_INTERVAL_BYTES {
            self.last_reported = self.read;
            (self.report_progress)(self.read);
        }
        Ok(read)
    }
}
