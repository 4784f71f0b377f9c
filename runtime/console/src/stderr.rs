//! Standard error as a stream that nobody's work depends on.
//!
//! A notice board: whoever has something to say pins it up and walks on. Whether anybody reads it, whether the board
//! still hangs there, is nobody's trouble but the caretaker's: one thread of its own, which alone ever waits for the
//! pipe, the terminal or the file system behind standard error. A reader that is gone, one that stops reading, a full
//! disk: lines are lost and counted, and once somebody reads again, one line says how many.
//!
//! State: the lines that wait, at most [`WAITING_BYTES_MAX`] of them together, and how many were lost. Not
//! `tracing-appender`: it bounds lines instead of bytes, and cannot be waited for from a panic hook.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// Bytes of lines that may wait for their reader; lines beyond it are lost. Some thousand lines.
pub const WAITING_BYTES_MAX: usize = 1 << 20;
/// How long [`SideChannel::say`] and the end of a process wait for a reader that has stopped reading.
pub const READER_PATIENCE: Duration = Duration::from_secs(1);
/// A terminal or pipe that others have made non-blocking is asked again after this long.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// See the module's page.
pub struct SideChannel {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    waiting_bytes: usize,
    /// Lines taken in so far, and those of them that are done with: written or lost.
    taken: u64,
    done: u64,
    lost: u64,
    /// Of those lost, how many nobody was told of yet.
    lost_untold: u64,
    /// Somebody has waited in vain: until something is written, nobody waits again.
    is_stuck: bool,
    /// How a gap is told.
    tell_lost: Option<fn(u64)>,
}

/// The standard error of this process. Never blocks, never fails.
pub fn stderr() -> &'static Arc<SideChannel> {
    static STDERR: OnceLock<Arc<SideChannel>> = OnceLock::new();
    STDERR.get_or_init(|| {
        // A descriptor of its own: the lock of the standard library's handle may be held by somebody who is blocked.
        let own = io::stderr().as_fd().try_clone_to_owned();
        SideChannel::start(
            own.map_or_else(|_| Box::new(io::stderr()) as Box<dyn Write + Send>, |own| Box::new(File::from(own))),
        )
    })
}

impl SideChannel {
    /// A channel to `target`, written by a thread of its own.
    pub fn start(target: Box<dyn Write + Send>) -> Arc<Self> {
        let channel = Arc::new(Self { state: Mutex::default(), changed: Condvar::new() });
        let written = Arc::clone(&channel);
        let writer = thread::Builder::new().name("log".to_owned()).spawn(move || written.write_for_ever(target));
        // Without a thread nothing can be told; it must not be told at the cost of whoever speaks.
        drop(writer);
        channel
    }

    /// How a gap is told once lines are written again: given how many were lost. Nothing is said of gaps before.
    pub fn tell_lost_by(&self, tell: fn(u64)) {
        self.lock().tell_lost = Some(tell);
    }

    /// Lines that were lost so far.
    pub fn lost(&self) -> u64 {
        self.lock().lost
    }

    /// Pins up a line (or several), line end included. Returns at once.
    pub fn push(&self, line: Vec<u8>) {
        let mut state = self.lock();
        if state.waiting_bytes + line.len() > WAITING_BYTES_MAX {
            state.lose();
            return;
        }
        state.taken += 1;
        state.waiting_bytes += line.len();
        state.lines.push_back(line);
        drop(state);
        self.changed.notify_all();
    }

    /// Says a line in its order with what the process writes elsewhere: returns when it is written, or when nobody has
    /// read for a while.
    pub fn say(&self, line: String) {
        self.push(line.into_bytes());
        self.flush(READER_PATIENCE);
    }

    /// Waits until everything said so far is written, or that long.
    pub fn flush(&self, patience: Duration) {
        let until = Instant::now() + patience;
        let mut state = self.lock();
        let wanted = state.taken;
        while state.done < wanted && !state.is_stuck {
            let Some(left) = until.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) else {
                state.is_stuck = true;
                return;
            };
            state = self.changed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    fn write_for_ever(&self, mut target: Box<dyn Write + Send>) {
        // What a failed write left of its line.
        let mut is_torn = false;
        loop {
            let line = self.next();
            let written = write_line(&mut *target, &line, &mut is_torn);
            if let Some((lost, tell)) = self.ended(line.len(), written.is_ok()) {
                tell(lost);
            }
        }
    }

    fn next(&self) -> Vec<u8> {
        let mut state = self.lock();
        loop {
            if let Some(line) = state.lines.pop_front() {
                return line;
            }
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// A line is done with. Returns how many were lost before it when that is due to be told.
    fn ended(&self, bytes: usize, is_written: bool) -> Option<(u64, fn(u64))> {
        let mut state = self.lock();
        state.waiting_bytes -= bytes;
        state.done += 1;
        let mut told = None;
        if is_written {
            state.is_stuck = false;
            // The line about the gap needs room itself.
            if state.lost_untold > 0 && state.waiting_bytes <= WAITING_BYTES_MAX / 2 {
                told = state.tell_lost.map(|tell| (std::mem::take(&mut state.lost_untold), tell));
            }
        } else {
            state.lose();
        }
        drop(state);
        self.changed.notify_all();
        told
    }

    /// No one panics while holding it, and a log has nothing that could be left half done.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn lose(&mut self) {
        self.lost += 1;
        self.lost_untold += 1;
    }
}

/// Writes all of a line, on a line of its own.
fn write_line(target: &mut dyn Write, line: &[u8], is_torn: &mut bool) -> io::Result<()> {
    if *is_torn {
        write_patiently(target, b"\n")?;
        *is_torn = false;
    }
    write_patiently(target, line).inspect_err(|_| *is_torn = true)
}

fn write_patiently(target: &mut dyn Write, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match target.write(bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => bytes = &bytes[written..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(RETRY_PAUSE),
            Err(error) => return Err(error),
        }
    }
    target.flush()
}

/// One write is one line, as formatters of logs make them.
impl Write for &SideChannel {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line.to_vec());
        Ok(line.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl std::fmt::Debug for SideChannel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SideChannel")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    /// A reader who takes one line at a time, or says what is wrong.
    struct Reader(SyncSender<String>, Receiver<io::Result<()>>);

    impl Write for Reader {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.1.recv().unwrap_or(Ok(()))?;
            self.0.send(String::from_utf8(bytes.to_vec()).unwrap()).unwrap();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn channel() -> (Arc<SideChannel>, Receiver<String>, SyncSender<io::Result<()>>) {
        let (read, reader) = sync_channel(100_000);
        let (allow, allowed) = sync_channel(100_000);
        (SideChannel::start(Box::new(Reader(read, allowed))), reader, allow)
    }

    #[test]
    fn a_reader_that_stops_costs_lines_but_nobody_waits() {
        let (channel, reader, allow) = channel();
        let line = "x".repeat(1_023) + "\n";
        let pushed = 2 * WAITING_BYTES_MAX / line.len();
        for _ in 0..pushed {
            channel.push(line.clone().into_bytes());
        }
        let lost = channel.lost();
        assert_eq!(lost, (pushed - WAITING_BYTES_MAX / line.len()) as u64);
        // One is waited for, and nobody after it.
        channel.flush(Duration::from_millis(1));
        channel.say("unheard\n".to_owned());
        drop(allow);
        channel.flush(Duration::from_secs(60));
        for _ in 0..WAITING_BYTES_MAX / line.len() {
            assert_eq!(reader.recv().unwrap(), line);
        }
    }

    #[test]
    fn a_gap_is_told_once_when_lines_are_written_again() {
        static TOLD: Mutex<Vec<u64>> = Mutex::new(Vec::new());
        let (channel, reader, allow) = channel();
        channel.tell_lost_by(|lost| TOLD.lock().unwrap().push(lost));
        for kind in [io::ErrorKind::StorageFull, io::ErrorKind::BrokenPipe, io::ErrorKind::Other] {
            allow.send(Err(kind.into())).unwrap();
            channel.say("lost\n".to_owned());
        }
        assert_eq!(channel.lost(), 3);
        for line in ["one\n", "two\n"] {
            [Ok(()), Ok(())].into_iter().for_each(|ok| allow.send(ok).unwrap());
            channel.say(line.to_owned());
        }
        let heard: String = reader.try_iter().collect();
        assert_eq!(heard, "\none\ntwo\n", "what was torn ends before the next line");
        assert_eq!(*TOLD.lock().unwrap(), [3]);
    }
}
