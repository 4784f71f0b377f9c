//! History sources (files, directories, pipes and standard input) and read progress.

use crate::format::read::{self, EndedBy, ReadError};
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
            Source::File(folder) if folder.is_dir() => read::history_in(folder).ok(),
            Source::File(file) => Some(file.clone()),
            Source::Stdin => None,
        }
    }

    /// Opens the source; for a directory, the history file in it.
    pub(super) fn open(&self, clock: &Clock) -> Result<Opened, ReadError> {
        let Source::File(path) = self else {
            let input = Piped::new(clock.clone(), || Ok(io::stdin()));
            return Ok(Opened { input: Box::new(input), bytes: None, notes: Vec::new() });
        };
        let mut notes = Vec::new();
        let mut path = Cow::Borrowed(path);
        if path.is_dir() {
            path = Cow::Owned(read::history_in(&path)?);
            notes.push(format!("using {} from the directory", path.display()));
        }
        let about = fs::metadata(path.as_ref())?;
        if about.is_file() {
            return Ok(Opened { input: Box::new(File::open(path.as_ref())?), bytes: Some(about.len()), notes });
        }
        // Opening a pipe can block just like reading it, so do both on the reader thread.
        let path = path.into_owned();
        let input = Piped::new(clock.clone(), move || File::open(path));
        Ok(Opened { input: Box::new(input), bytes: None, notes })
    }
}

/// An open source, with its size if known.
pub(super) struct Opened {
    pub(super) input: Box<dyn Read>,
    pub(super) bytes: Option<u64>,
    pub(super) notes: Vec<String>,
}

/// A pipe read on its own thread. The writer may stall forever, and the run must still honor its deadline and stop
/// signal.
struct Piped {
    pieces: Receiver<io::Result<Vec<u8>>>,
    piece: Cursor<Vec<u8>>,
    clock: Clock,
}

impl Piped {
    fn new<R: Read>(clock: Clock, open: impl FnOnce() -> io::Result<R> + Send + 'static) -> Self {
        const PIECE_BYTES: usize = 64 << 10;
        const WAITING_MAX: usize = 8;
        let (sender, pieces) = mpsc::sync_channel(WAITING_MAX);
        // The thread exits at end of input, or after its next read once the receiver is dropped.
        thread::spawn(move || {
            let read = open().and_then(|mut input| {
                loop {
                    let mut piece = vec![0; PIECE_BYTES];
                    match input.read(&mut piece) {
                        Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                        Err(error) => return Err(error),
                        Ok(0) => return Ok(()),
                        Ok(bytes) => {
                            piece.truncate(bytes);
                            if sender.send(Ok(piece)).is_err() {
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
        Piped { pieces, piece: Cursor::default(), clock }
    }
}

impl Read for Piped {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        const LOOK_EVERY: Duration = Duration::from_millis(20);
        loop {
            match self.piece.read(into)? {
                0 if !into.is_empty() => {}
                bytes => return Ok(bytes),
            }
            match self.pieces.recv_timeout(LOOK_EVERY) {
                Ok(piece) => self.piece = Cursor::new(piece?),
                Err(RecvTimeoutError::Disconnected) => return Ok(0),
                Err(RecvTimeoutError::Timeout) => still_wanted(&self.clock)?,
            }
        }
    }
}

fn still_wanted(clock: &Clock) -> io::Result<()> {
    clock.ended(0, 0).map_or(Ok(()), |by| Err(io::Error::other(EndedBy(by))))
}

/// A reader that periodically reports progress, and fails once the deadline passes or the run is stopped.
pub(super) struct Counted<'a, R> {
    pub(super) input: R,
    pub(super) read: u64,
    pub(super) said: u64,
    pub(super) say: &'a dyn Fn(u64),
    pub(super) clock: Clock,
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        const SAID_EVERY_BYTES: u64 = 8 << 20;
        still_wanted(&self.clock)?;
        let read = self.input.read(into)?;
        self.read += read as u64;
        if self.read - self.said >= SAID_EVERY_BYTES {
            self.said = self.read;
            (self.say)(self.read);
        }
        Ok(read)
    }
}
