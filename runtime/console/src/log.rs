//! Log macros with stable targets.
//!
//! Log lines show their target (`quorate_runtime::peer::dial`), and tools that process the log may match on it, so a
//! target must not change when code moves. The node itself has no per-target setting: `log.level` applies to all of
//! these targets.
//!
//! These macros are those of `tracing`, but take the target from a table instead of the module path. The calling crate
//! must depend on `tracing`.

/// The target of modules that are not in [`TARGETS`].
const DEFAULT_TARGET: &str = "quorate_runtime";

/// Module paths and their log targets. When a module moves, change only the first column.
const TARGETS: &[(&str, &str)] = &[
    ("quorate_server::driver::accept", "quorate_runtime::driver::accept"),
    ("quorate_server::driver::epoch_changes", "quorate_runtime::driver::changes"),
    ("quorate_server::driver::housekeeping", "quorate_runtime::driver::housekeeping"),
    ("quorate_server::driver::leadership", "quorate_runtime::driver::leadership"),
    ("quorate_server::driver::members", "quorate_runtime::driver::members"),
    ("quorate_server::driver::notices", "quorate_runtime::driver::notices"),
    ("quorate_server::driver::stalls", "quorate_runtime::driver::stalls"),
    ("quorate_server::peer::accept", "quorate_runtime::peer::answer"),
    ("quorate_server::peer::dial", "quorate_runtime::peer::dial"),
    ("quorate_server::peer::link::connection", "quorate_runtime::peer::link"),
    ("quorate_server::process", "quorate_runtime::server"),
    ("quorate_server::process::daemon", "quorate_runtime::server::process"),
    ("quorate_server::process::join", "quorate_runtime::server::join"),
    ("quorate_server::process::lease_settings", "quorate_runtime::server::lease_settings"),
    ("quorate_server::process::logging", "quorate_runtime::server::logging"),
    ("quorate_server::process::recover", "quorate_runtime::server::recover"),
    ("quorate_server::process::reload", "quorate_runtime::server::reload"),
    ("quorate_server::process::signals", "quorate_runtime::server::signals"),
    ("quorate_server::recorder", "quorate_runtime::recorder"),
    ("quorate_storage::alarms", "quorate_runtime::trouble"),
    ("quorate_storage::directory::migration", "quorate_runtime::storage::migration"),
    ("quorate_storage::directory::migration::build", "quorate_runtime::storage::migration::build"),
    ("quorate_storage::disk_store", "quorate_runtime::storage::disk_store"),
    ("quorate_storage::disk_store::flush", "quorate_runtime::storage::disk_store"),
    ("quorate_storage::disk_store::maintenance", "quorate_runtime::storage::disk_store::rounds"),
    ("quorate_storage::log::reserve", "quorate_runtime::storage::space"),
    ("quorate_storage::log::segments", "quorate_runtime::storage::keeper"),
    ("quorate_storage::repair::recovery", "quorate_runtime::storage::mend"),
    ("quorate_storage::tree::builtin::compactor", "quorate_runtime::storage::tender"),
];

/// The log target of the module with this path.
pub const fn target(module: &str) -> &'static str {
    let mut row = 0;
    while row < TARGETS.len() {
        // `==` on strings is not available in a `const fn`.
        if TARGETS[row].0.eq_ignore_ascii_case(module) {
            return TARGETS[row].1;
        }
        row += 1;
    }
    DEFAULT_TARGET
}

/// `tracing::error!` with the [`target`] of the calling module.
#[macro_export]
macro_rules! error {
    ($($event:tt)+) => { ::tracing::error!(target: $crate::log::target(module_path!()), $($event)+) };
}

/// `tracing::warn!` with the [`target`] of the calling module.
#[macro_export]
macro_rules! warn {
    ($($event:tt)+) => { ::tracing::warn!(target: $crate::log::target(module_path!()), $($event)+) };
}

/// `tracing::info!` with the [`target`] of the calling module.
#[macro_export]
macro_rules! info {
    ($($event:tt)+) => { ::tracing::info!(target: $crate::log::target(module_path!()), $($event)+) };
}

/// `tracing::debug!` with the [`target`] of the calling module.
#[macro_export]
macro_rules! debug {
    ($($event:tt)+) => { ::tracing::debug!(target: $crate::log::target(module_path!()), $($event)+) };
}
