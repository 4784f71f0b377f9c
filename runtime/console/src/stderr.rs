//! Non-blocking writer for standard error.
//!
//! Callers append lines to a queue and continue. One dedicated thread writes them, and only that thread ever waits for
//! the pipe, terminal or file behind standard error. If the reader exits or stops reading, or the disk is full, lines
//! are dropped and counted. Once writing works again, one line reports how many were dropped.
//!
//! State: the queued lines, at most `WAITING_BYTES_MAX` bytes in total, and the number of dropped lines.
//!
//! `tracing-appender` is not used because it limits lines instead of bytes, and cannot be flushed from a panic hook.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// Maximum total size of the queued lines, enough for a few thousand. Further lines are dropped.
pub(crate) const WAITING_BYTES_MAX: usize = 1 << 20;
/// Maximum time that [`SideChannel::write_and_flush`] and process exit wait for a reader that has stopped reading.
pub const READER_TIMEOUT: Duration = Duration::from_secs(1);
/// Retry interval for a terminal or pipe that another process has made non-blocking.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A bounded queue of lines, written to a target by a dedicated thread.
pub struct SideChannel {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    queued_bytes: usize,
    /// The number of lines enqueued so far. `completed` counts those that have since been written or dropped.
    enqueued: u64,
    completed: u64,
    lost: u64,
    /// The number of dropped lines that have not been reported yet.
    lost_unreported: u64,
    /// Set when a flush times out. Later flushes return immediately until a write succeeds.
    is_stalled: bool,
    /// The callback that reports dropped lines.
    report_lost: Option<fn(u64)>,
}

/// Returns the process-wide writer for standard error. It never blocks or fails.
pub fn stderr() -> &'static Arc<SideChannel> {
    static STDERR: OnceLock<Arc<SideChannel>> = OnceLock::new();
    STDERR.get_or_init(|| {
        // Duplicate the descriptor, because a blocked thread may hold the lock on the standard library's handle.
        let duplicate = io::stderr().as_fd().try_clone_to_owned();
        SideChannel::start(duplicate.map_or_else(
            |_| Box::new(io::stderr()) as Box<dyn Write + Send>,
            |duplicate| Box::new(File::from(duplicate)),
        ))
    })
}

impl SideChannel {
    /// Creates a queue and starts the thread that writes it to `target`.
    pub fn start(target: Box<dyn Write + Send>) -> Arc<Self> {
        let channel = Arc::new(Self { state: Mutex::default(), changed: Condvar::new() });
        let shared = Arc::clone(&channel);
        let writer = thread::Builder::new().name("log".to_owned()).spawn(move || shared.run_writer(target));
        // If the thread cannot be spawned, there is no way to report that without blocking the caller.
        drop(writer);
        channel
    }

    /// Sets the callback that receives the number of dropped lines once writing works again. Drops are not reported
    /// until it is set.
    pub fn set_loss_reporter(&self, report: fn(u64)) {
        self.lock().report_lost = Some(report);
    }

    /// Returns the number of lines dropped so far.
    pub fn lost(&self) -> u64 {
        self.lock().lost
    }

    /// Queues one or more lines, including the line terminator. Does not block.
    pub fn push(&self, line: Vec<u8>) {
        let mut state = self.lock();
        if state.queued_bytes + line.len() > WAITING_BYTES_MAX {
            state.count_dropped_line();
            return;
        }
        state.enqueued += 1;
        state.queued_bytes += line.len();
        state.lines.push_back(line);
        drop(state);
        self.changed.notify_all();
    }

    /// Queues a line and waits until it is written, which keeps it in order with the process's other output. Gives up
    /// if the reader is stalled.
    pub fn write_and_flush(&self, line: String) {
        self.push(line.into_bytes());
        self.flush(READER_TIMEOUT);
    }

    /// Waits until all lines queued so far are written, or until `timeout` elapses.
    pub fn flush(&self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        let mut state = self.lock();
        let target_count = state.enqueued;
        while state.completed < target_count && !state.is_stalled {
            let Some(left) = deadline.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) else {
                state.is_stalled = true;
                return;
            };
            state = self.changed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    fn run_writer(&self, mut target: Box<dyn Write + Send>) {
        // Whether a failed write may have left a partial line.
        let mut is_torn = false;
        loop {
            let line = self.next_line();
            let written = write_line(&mut *target, &line, &mut is_torn);
            if let Some((lost, report)) = self.finish_line(line.len(), written.is_ok()) {
                report(lost);
            }
        }
    }

    fn next_line(&self) -> Vec<u8> {
        let mut state = self.lock();
        loop {
            if let Some(line) = state.lines.pop_front() {
                return line;
            }
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Accounts for a line that was written or dropped. Returns the number of dropped lines and the callback if a
    /// report is due.
    fn finish_line(&self, bytes: usize, is_written: bool) -> Option<(u64, fn(u64))> {
        let mut state = self.lock();
        state.queued_bytes -= bytes;
        state.completed += 1;
        let mut due_report = None;
        if is_written {
            state.is_stalled = false;
            // The report itself needs space in the queue.
            if state.lost_unreported > 0 && state.queued_bytes <= WAITING_BYTES_MAX / 2 {
                due_report = state.report_lost.map(|report| (std::mem::take(&mut state.lost_unreported), report));
            }
        } else {
            state.count_dropped_line();
        }
        drop(state);
        self.changed.notify_all();
        due_report
    }

    /// Locks the state. Poisoning is ignored: no code panics while holding the lock, and the queue has no partial
    /// updates.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn count_dropped_line(&mut self) {
        self.lost += 1;
        self.lost_unreported += 1;
    }
}

/// Writes a complete line, first terminating any partial line left by a failed write.
fn write_line(target: &mut dyn Write, line: &[u8], is_torn: &mut bool) -> io::Result<()> {
    if *is_torn {
        write_with_retry(target, b"\n")?;
        *is_torn = false;
    }
    write_with_retry(target, line).inspect_err(|_| *is_torn = true)
}

fn write_with_retry(target: &mut dyn Write, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match target.write(bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => bytes = &bytes[written..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(RETRY_INTERVAL),
            Err(error) => return Err(error),
        }
    }
    target.flush()
}

/// Treats each write as one line, which is how log formatters call it.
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

    /// A target that accepts one write at a time, or returns an injected error.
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
    fn stalled_reader_drops_lines_without_blocking_writers() {
        let (channel, reader, allow) = channel();
        let line = "x".repeat(1_023) + "\n";
        let pushed = 2 * WAITING_BYTES_MAX / line.len();
        for _ in 0..pushed {
            channel.push(line.clone().into_bytes());
        }
        let lost = channel.lost();
        assert_eq!(lost, (pushed - WAITING_BYTES_MAX / line.len()) as u64);
        // The first flush times out, and later ones do not wait.
        channel.flush(Duration::from_millis(1));
        channel.write_and_flush("unheard\n".to_owned());
        drop(allow);
        channel.flush(Duration::from_secs(60));
        for _ in 0..WAITING_BYTES_MAX / line.len() {
            assert_eq!(reader.recv().unwrap(), line);
        }
    }

    #[test]
    fn dropped_lines_are_reported_once_after_writes_resume() {
        static REPORTED: Mutex<Vec<u64>> = Mutex::new(Vec::new());
        let (channel, reader, allow) = channel();
        channel.set_loss_reporter(|lost| REPORTED.lock().unwrap().push(lost));
        for kind in [io::ErrorKind::StorageFull, io::ErrorKind::BrokenPipe, io::ErrorKind::Other] {
            allow.send(Err(kind.into())).unwrap();
            channel.write_and_flush("lost\n".to_owned());
        }
        assert_eq!(channel.lost(), 3);
        for line in ["one\n", "two\n"] {
            [Ok(()), Ok(())].into_iter().for_each(|ok| allow.send(ok).unwrap());
            channel.write_and_flush(line.to_owned());
        }
        let output: String = reader.try_iter().collect();
        assert_eq!(output, "\none\ntwo\n", "a partial line is terminated before the next line");
        assert_eq!(*REPORTED.lock().unwrap(), [3]);
    }
}
