//! Tests of the three client protocols, RESP, HTTP and gRPC, on real server processes.
//!
//! `nodes`, `wire`, `request` and `openapi` are support code; each other file is one topic. Every HTTP response that a
//! test receives is checked against the OpenAPI document.
#![cfg(all(feature = "store", target_os = "linux"))]

mod nodes;
mod openapi;
mod request;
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

use std::time::{Duration, Instant};

/// Timeout for anything that must eventually happen. It is shorter than the longest `timeouts.request`.
const TIMEOUT: Duration = Duration::from_secs(50);

/// Repeats `attempt` until it returns a value.
#[track_caller]
fn eventually<T>(description: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[track_caller]
fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    eventually(description, || condition().then_some(()));
}

/// Runs `work` on one thread for each item, and returns the results in order.
fn in_parallel<I: Send, T: Send>(items: impl IntoIterator<Item = I>, work: impl Fn(I) -> T + Sync) -> Vec<T> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}
