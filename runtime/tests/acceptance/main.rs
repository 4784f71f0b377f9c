//! Tests on real `quorate serve` processes. `cargo test` builds them only with `--test acceptance`, and `.ci/run` runs
//! them against the release binary; see `docs/contributors/testing.md`.
#![cfg(unix)]

mod cluster;
mod documented_names;
mod operators;
mod protocols;
mod security;
#[path = "../support/mod.rs"]
mod support;
