//! Signal handling.
//!
//! | signal | effect |
//! |---|---|
//! | SIGTERM, SIGINT, SIGQUIT | finish in-flight requests and exit; a second signal, or one during startup, exits immediately |
//! | SIGHUP | reload the configuration |
//! | other signals that terminate by default and could be sent by mistake | ignored, and logged once |
//!
//! SIGPIPE is ignored before `main`. Signals that report a fault in the process itself, such as SIGSEGV and SIGABRT,
//! keep their default action.
//!
//! A dedicated thread receives the signals, so they also work while the node's thread is replaying the WAL.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_console::stderr::{READER_TIMEOUT, stderr};
use signal_hook::consts::signal::*;
use signal_hook::iterator::Signals;
use signal_hook::low_level::exit;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tracing::{debug, info, warn};

use crate::config::{Problems, Settings};

/// The signal that caused a graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownSignal {
    /// SIGINT or SIGQUIT.
    Interrupted,
    /// SIGTERM.
    Terminated,
}

/// The action that a signal requests.
#[derive(Debug)]
pub(super) enum SignalRequest {
    Shutdown(ShutdownSignal),
    /// Apply these settings, as far as possible without a restart.
    Reload(Box<Settings>),
}

/// Signals that have no meaning here but would terminate the process by default.
const IGNORED: &[i32] = &[SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGPROF, SIGIO, SIGXCPU, SIGXFSZ];
/// The Linux-only signals of that kind: SIGSTKFLT, SIGPWR and the real-time signals that the C library leaves to
/// programs.
#[cfg(target_os = "linux")]
const IGNORED_ON_LINUX: [std::ops::RangeInclusive<i32>; 3] = [16..=16, 30..=30, REALTIME_FIRST..=64];
/// The first available real-time signal. musl reserves one more than glibc.
#[cfg(target_os = "linux")]
const REALTIME_FIRST: i32 = if cfg!(target_env = "musl") { 35 } else { 34 };
#[cfg(not(target_os = "linux"))]
const IGNORED_ON_LINUX: [std::ops::RangeInclusive<i32>; 0] = [];

/// Starts the signal thread. `load` reads the configuration; `is_serving` says whether a graceful shutdown is needed.
pub(super) fn listen(
    load: impl Fn() -> Result<Settings, Problems> + Send + 'static,
    is_serving: Arc<AtomicBool>,
) -> std::io::Result<UnboundedReceiver<SignalRequest>> {
    let signals = Signals::new([SIGHUP, SIGINT, SIGQUIT, SIGTERM])?;
    for ignored in IGNORED.iter().copied().chain(IGNORED_ON_LINUX.into_iter().flatten()) {
        // Sandboxes and debuggers reserve some signals, which then never reach this process.
        if let Err(error) = signals.add_signal(ignored) {
            debug!(ev = "signal", signal = ignored, "cannot ignore this signal: {error}");
        }
    }
    let (sender, receiver) = unbounded_channel();
    std::thread::Builder::new()
        .name("signals".to_owned())
        .spawn(move || handle_signals(signals, &load, &is_serving, &sender))?;
    Ok(receiver)
}

fn handle_signals(
    mut signals: Signals,
    load: &dyn Fn() -> Result<Settings, Problems>,
    is_serving: &AtomicBool,
    sender: &UnboundedSender<SignalRequest>,
) {
    let mut is_stopping = false;
    let mut logged = BTreeSet::new();
    for signal in signals.forever() {
        match signal {
            SIGINT | SIGQUIT | SIGTERM => {
                if is_stopping || !is_serving.load(Ordering::Relaxed) {
                    info!(ev = "node.stop", signal, "exiting immediately; the next start replays the WAL");
                    stderr().flush(READER_TIMEOUT / 10);
                    exit(128 + signal);
                }
                is_stopping = true;
                // The receiver is gone if the node has already stopped by itself.
                let _ = sender.send(SignalRequest::Shutdown(if signal == SIGTERM {
                    ShutdownSignal::Terminated
                } else {
                    ShutdownSignal::Interrupted
                }));
            }
            SIGHUP => match load() {
                Ok(settings) => drop(sender.send(SignalRequest::Reload(Box::new(settings)))),
                Err(Problems(problems)) => {
                    let problems = problems.join("; ");
                    warn!(
                        ev = "config.reload",
                        "the new configuration is invalid, so the old one stays in effect: {problems}"
                    );
                }
            },
            other if logged.insert(other) => {
                info!(ev = "signal", signal = other, "ignored a signal that has no meaning for a node");
            }
            _ => {}
        }
    }
}
