//! What the system's signals mean to a node.
//!
//! | signal | meaning |
//! |---|---|
//! | SIGTERM, SIGINT, SIGQUIT | answer what was asked and end; a second one, or one during the start, ends at once |
//! | SIGHUP | read the configuration again |
//! | every other that would end a process by default and is sent by mistake | nothing; the log says so once |
//!
//! SIGPIPE is ignored before `main`. Signals that tell of a fault in the process itself (SIGSEGV, SIGABRT and their
//! like) keep their meaning.
//!
//! They are heard by a thread of their own, so that they also count while the node's thread replays a log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_console::stderr::{READER_PATIENCE, stderr};
use quorate_console::{debug, info, warn};
use signal_hook::consts::signal::*;
use signal_hook::iterator::Signals;
use signal_hook::low_level::exit;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::config::{Problems, Settings};

/// Which signal ended the process in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// SIGINT or SIGQUIT.
    Interrupted,
    /// SIGTERM.
    Terminated,
}

/// What a signal asks of the node.
#[derive(Debug)]
pub(super) enum Asked {
    End(Ended),
    /// These hold from now on, as far as they can without a restart.
    Settings(Box<Settings>),
}

/// Signals that mean nothing here, and would end a process that does not say so.
const MEANINGLESS: &[i32] = &[SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGPROF, SIGIO, SIGXCPU, SIGXFSZ];
/// The same for those that only Linux has: SIGSTKFLT, SIGPWR and the real-time signals that the C library leaves to
/// programs.
#[cfg(target_os = "linux")]
const MEANINGLESS_ON_LINUX: [std::ops::RangeInclusive<i32>; 3] = [16..=16, 30..=30, REALTIME_FIRST..=64];
/// musl keeps one more for itself than glibc does.
#[cfg(target_os = "linux")]
const REALTIME_FIRST: i32 = if cfg!(target_env = "musl") { 35 } else { 34 };
#[cfg(not(target_os = "linux"))]
const MEANINGLESS_ON_LINUX: [std::ops::RangeInclusive<i32>; 0] = [];

/// Listens from now on. `load` reads the configuration; `is_serving` says whether there is anything to end in order.
pub(super) fn listen(
    load: impl Fn() -> Result<Settings, Problems> + Send + 'static,
    is_serving: Arc<AtomicBool>,
) -> std::io::Result<UnboundedReceiver<Asked>> {
    let signals = Signals::new([SIGHUP, SIGINT, SIGQUIT, SIGTERM])?;
    for ignored in MEANINGLESS.iter().copied().chain(MEANINGLESS_ON_LINUX.into_iter().flatten()) {
        // Sandboxes and debuggers keep some for themselves: those never come here.
        if let Err(error) = signals.add_signal(ignored) {
            debug!(ev = "signal", signal = ignored, "this signal cannot be ignored here: {error}");
        }
    }
    let (sender, asked) = unbounded_channel();
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || hear(signals, &load, &is_serving, &sender))?;
    Ok(asked)
}

fn hear(
    mut signals: Signals,
    load: &dyn Fn() -> Result<Settings, Problems>,
    is_serving: &AtomicBool,
    sender: &UnboundedSender<Asked>,
) {
    let mut is_ending = false;
    let mut told = BTreeSet::new();
    for signal in signals.forever() {
        match signal {
            SIGINT | SIGQUIT | SIGTERM => {
                if is_ending || !is_serving.load(Ordering::Relaxed) {
                    info!(ev = "node.stop", signal, "ended at once; the next start replays the log");
                    stderr().flush(READER_PATIENCE / 10);
                    exit(128 + signal);
                }
                is_ending = true;
                // Nobody listens any more once the node has ended by itself.
                let _ = sender.send(Asked::End(if signal == SIGTERM { Ended::Terminated } else { Ended::Interrupted }));
            }
            SIGHUP => match load() {
                Ok(settings) => drop(sender.send(Asked::Settings(Box::new(settings)))),
                Err(Problems(problems)) => {
                    let problems = problems.join("; ");
                    warn!(ev = "config.reload", "the configuration cannot be used, and the old one stays: {problems}");
                }
            },
            other if told.insert(other) => {
                info!(ev = "signal", signal = other, "this signal means nothing to a node and is ignored");
            }
            _ => {}
        }
    }
}
