//! The command-line interface, with one module per command, and the helpers that commands share.
//!
//! Each command parses its flags, calls one of the libraries, prints the result and returns an exit code. Verdicts are
//! computed only in the libraries. Backups, `quorate bench`, `quorate demo` and the HTML reports are top-level modules.

#[cfg(feature = "store")]
pub(crate) mod access;
#[cfg(feature = "store")]
pub(crate) mod cert;
pub(crate) mod check;
#[cfg(feature = "store")]
pub(crate) mod cluster;
pub(crate) mod completion;
#[cfg(feature = "store")]
pub(crate) mod config;
pub(crate) mod console;
pub(crate) mod current_exe;
mod debugger;
#[cfg(feature = "store")]
pub(crate) mod error_reply;
mod escape;
mod events;
pub(crate) mod examples;
pub(crate) mod exit;
pub(crate) mod files;
pub(crate) mod help;
#[cfg(feature = "store")]
pub(crate) mod history_writer;
mod html;
#[cfg(feature = "store")]
pub(crate) mod http;
mod input_file;
#[cfg(feature = "store")]
pub(crate) mod interrupt;
#[cfg(feature = "store")]
pub(crate) mod key;
#[cfg(feature = "store")]
pub(crate) mod keys;
#[cfg(feature = "store")]
pub(crate) mod kv;
#[cfg(feature = "store")]
pub(crate) mod new_file;
#[cfg(feature = "store")]
mod node_config;
pub(crate) mod panics;
mod recording;
pub(crate) mod replay;
mod run_file;
#[cfg(feature = "store")]
pub(crate) mod same_cluster;
#[cfg(feature = "store")]
pub(crate) mod serve;
pub(crate) mod sim;
mod snapshot;
mod terms;
pub(crate) mod trace;
pub(crate) mod units;
pub(crate) mod unused_flags;
#[cfg(feature = "store")]
pub(crate) mod user;
pub(crate) mod version;
mod why;
#[cfg(feature = "store")]
pub(crate) mod workload;
