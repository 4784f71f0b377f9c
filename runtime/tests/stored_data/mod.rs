//! Data, configuration files and frames written by released binaries work with this build.
//!
//! The fixtures are in `tests/fixtures/COMMIT/stored`, and `tests/fixtures/write-stored-data` wrote them. Nodes run on
//! them unchanged, with `shim.c` preloaded to map their ports and to set their clocks.
#![cfg(all(feature = "store", target_os = "linux", target_env = "gnu"))]

mod backup;
mod check_config;
mod expected;
mod finalization;
mod fixture;
mod frames;
mod interrupted;
mod location;
mod marker;
mod migration;
mod releases;
mod small_files;
mod unfinished;
