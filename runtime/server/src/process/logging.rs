//! Logging to standard error. Writing a line never blocks the node, even if the reader is slow.
//!
//! The level and format can be changed at runtime. A panic is logged like any other event before the process aborts.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::IsTerminal;
use std::sync::OnceLock;

use quorate_console::stderr::{READER_TIMEOUT, stderr};
use quorate_storage::is_catching_panics;
use tracing::{error, warn};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload::{Handle, Layer as Reloadable};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt};

use crate::config::LogSection;
use crate::observe::log_tail::log_tail;

type FormatLayer = Box<dyn Layer<Registry> + Send + Sync>;
type ReloadableFormat = Reloadable<FormatLayer, Registry>;
type Filtered = tracing_subscriber::layer::Layered<ReloadableFormat, Registry>;

static RELOAD_HANDLES: OnceLock<(Handle<FormatLayer, Registry>, Handle<Targets, Filtered>)> = OnceLock::new();

/// Installs the global logger with the given settings.
pub(super) fn start(log: &LogSection) {
    let ((format_layer, format_handle), (filter, filter_handle)) =
        (ReloadableFormat::new(format_layer(log)), Reloadable::new(filter(log)));
    // If a logger is already installed, keep it.
    if tracing_subscriber::registry().with(format_layer).with(filter).with(log_tail()).try_init().is_ok() {
        let _ = RELOAD_HANDLES.set((format_handle, filter_handle));
    }
    stderr().set_loss_reporter(|lines| {
        warn!(ev = "log.lost", lines, "the log reader fell behind: {lines} lines were dropped before this one");
    });
}

/// Applies new log settings.
pub(super) fn reconfigure(log: &LogSection) {
    if let Some((format_handle, filter_handle)) = RELOAD_HANDLES.get() {
        // Reloading fails only if the logger has been dropped, at process exit.
        let _ = format_handle.reload(format_layer(log));
        let _ = filter_handle.reload(filter(log));
    }
}

/// Passes the events of our own crates, whose names all begin with `quorate`.
fn filter(log: &LogSection) -> Targets {
    // The loader refuses an unknown level, but a program that embeds the server can set any.
    Targets::new().with_target("quorate", log.level.parse().unwrap_or(LevelFilter::ERROR))
}

fn format_layer(log: &LogSection) -> FormatLayer {
    let is_terminal = std::io::stderr().is_terminal();
    let layer = fmt::layer().with_writer(|| &**stderr()).log_internal_errors(false);
    match log.format.as_str() {
        "json" => layer.json().boxed(),
        "auto" if !is_terminal => layer.json().boxed(),
        _ => {
            let is_colored = is_terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
            layer.with_ansi(is_colored).boxed()
        }
    }
}

/// Installs a panic hook that logs the panic and aborts without unwinding, because a node with a violated assumption
/// must not keep serving. The log line is best effort.
pub(super) fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        if is_catching_panics() {
            // A library panicked on corrupt data inside a guarded call; the caller catches and handles it.
            return;
        }
        let trace = Backtrace::capture();
        let trace = if trace.status() == BacktraceStatus::Captured { format!("\n{trace}") } else { String::new() };
        error!(ev = "node.panic", "internal error (a bug in Quorate); aborting to protect the data: {panic}{trace}");
        stderr().flush(READER_TIMEOUT);
        std::process::abort();
    }));
}
