//! The log of a node: lines to standard error that cost it nothing, whoever reads them.
//!
//! Level and form can change while it runs. A panic is logged like everything else before the process ends.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::IsTerminal;
use std::sync::OnceLock;

use quorate_console::stderr::{READER_PATIENCE, stderr};
use quorate_console::{error, warn};
use quorate_storage::is_fenced;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload::{Handle, Layer as Reloadable};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt};

use crate::config::LogSection;
use crate::observe::log_tail::log_tail;

type Form = Box<dyn Layer<Registry> + Send + Sync>;
type Log = Reloadable<Form, Registry>;
type Filtered = tracing_subscriber::layer::Layered<Log, Registry>;

static RUNNING: OnceLock<(Handle<Form, Registry>, Handle<EnvFilter, Filtered>)> = OnceLock::new();

/// From now on events are logged as told.
pub(super) fn start(log: &LogSection) {
    let ((form, form_handle), (filter, filter_handle)) = (Log::new(form(log)), Reloadable::new(filter(log)));
    // Somebody who has set up logs before keeps them.
    if tracing_subscriber::registry().with(form).with(filter).with(log_tail()).try_init().is_ok() {
        let _ = RUNNING.set((form_handle, filter_handle));
    }
    stderr().tell_lost_by(|lines| {
        warn!(ev = "log.lost", lines, "nobody took the log for a while: {lines} lines are missing before this one");
    });
}

/// From now on events are logged so.
pub(super) fn change(log: &LogSection) {
    if let Some((form_handle, filter_handle)) = RUNNING.get() {
        // They fail only once the log is gone, at the end of the process.
        let _ = form_handle.reload(form(log));
        let _ = filter_handle.reload(filter(log));
    }
}

fn filter(log: &LogSection) -> EnvFilter {
    EnvFilter::new(format!("quorate_runtime={0},quorate={0}", log.level))
}

fn form(log: &LogSection) -> Form {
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

/// A wrong thought of ours must not go on serving: the reason is logged, as far as anybody reads, and the process ends
/// without unwinding.
pub(super) fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        if is_fenced() {
            // A library met damage that it did not expect: whoever called it knows what to do.
            return;
        }
        let trace = Backtrace::capture();
        let trace = if trace.status() == BacktraceStatus::Captured { format!("\n{trace}") } else { String::new() };
        error!(ev = "node.panic", "this is a defect of ours, and the node stops before it does harm: {panic}{trace}");
        stderr().flush(READER_PATIENCE);
        std::process::abort();
    }));
}
