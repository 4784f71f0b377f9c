//! The integration tests of the binary, the server and the workspace's structure, in one executable.
//!
//! The scripts in these folders are separate steps of `.ci/run`; see `docs/testing.md`.

mod architecture;
mod cli;
mod cluster;
mod endpoints;
mod http;
mod import_cycles;
mod operators;
mod ports;
mod protocols;
mod released_api;
mod released_names;
mod security;
mod stored_data;
