//! Tests of the three client protocols, RESP, HTTP and gRPC, on real server processes.
//!
//! `openapi`, `request`, `sockets` and `wire` are support code; each other file is one topic. Every HTTP response that a
//! test receives is checked against the OpenAPI document.
#![cfg(target_os = "linux")]

mod openapi;
mod ranges;
mod request;
mod sockets;
mod wire;

mod admin;
mod bad_input;
mod cases;
mod client_library;
mod connections;
mod embedding;
mod failures;
mod grpc;
mod http_keys;
mod introspection;
mod listings;
mod scan;
mod scripts;
mod strings;
mod topology;

use crate::support::Cluster;

const SECRET: &str = "correct-horse-battery";

/// Configures a cluster whose nodes wait long enough for their requests when they shut down.
fn on_disk(size: usize) -> Cluster {
    Cluster::new(size).set("timeouts.drain", "60s")
}

fn in_memory(size: usize) -> Cluster {
    on_disk(size).set("storage.engine", "memory")
}
