//! What an operator does, on the real binary: configure, serve, ask how it fares, watch.
#![cfg(all(feature = "store", unix))]

mod bench;
mod config;
mod copies;
#[cfg(target_os = "linux")]
mod demo;
mod deploy;
mod growth;
mod leaders;
mod losses;
mod machines;
mod members;
mod page;
mod recording;
mod refused;
mod settings;
mod sloppy;
mod status;
