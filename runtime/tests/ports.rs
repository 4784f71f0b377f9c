//! Loopback ports for the nodes that tests start.
#![cfg(feature = "store")]

use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering};

/// The ports are below the ephemeral range, so that no outgoing connection takes one while its node is down.
const FIRST_PORT: u32 = 10_000;
const PORT_COUNT: u32 = 22_000;

/// Returns a port that nothing listens on and that no other test of this process has been given.
pub(crate) fn free_port() -> u16 {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    // Test processes that run at the same time start at different ports.
    let start = std::process::id() % 220 * 100;
    let candidate = |_| (FIRST_PORT + (start + TAKEN.fetch_add(1, Ordering::Relaxed)) % PORT_COUNT) as u16;
    (0..PORT_COUNT).map(candidate).find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).expect("a free port")
}

/// Returns a loopback address with a port from [`free_port`].
pub(crate) fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}
