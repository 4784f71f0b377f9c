//! The tests of the binary and of the workspace's structure that `cargo test` runs.
//!
//! Most tests on real nodes are in the target `acceptance`; see `docs/contributors/testing.md`.

mod architecture;
mod cli;
mod constants;
mod documented_api;
mod endpoints;
mod gate;
mod import_cycles;
mod scaled;
mod smoke;
mod stored_data;
#[allow(dead_code, unused_imports, reason = "the target `acceptance` uses all of it, and this one a part")]
mod support;
