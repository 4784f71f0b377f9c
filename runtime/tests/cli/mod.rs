//! Tests of the binary's commands that need no running cluster.

#[cfg(feature = "store")]
mod application;
mod cert;
mod check;
mod debugger;
mod exit_codes;
#[cfg(feature = "store")]
mod experiment;
mod help;
mod html;
mod overwrite;
mod recordings;
mod sweep;
mod trace_inputs;
