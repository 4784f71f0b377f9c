//! Loopback addresses for the nodes that tests start.
//!
//! A test process takes its ports from blocks, and listens on the first port of each block until it exits. So no two
//! tests get the same port, even if they run in different processes and their nodes are down.

use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use std::sync::Mutex;

/// The ports are below the ephemeral range, so that no outgoing connection takes one while its node is down.
const PORTS: Range<u16> = 10_000..32_000;
const BLOCK_PORTS: u16 = 100;

/// The addresses on which one node listens.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Addresses {
    pub(crate) client: SocketAddr,
    pub(crate) peer: SocketAddr,
    pub(crate) admin: SocketAddr,
    pub(crate) grpc: SocketAddr,
}

struct Block {
    _claim: TcpListener,
    unused: Range<u16>,
}

impl Addresses {
    pub(crate) fn unused() -> Self {
        Self { client: free_address(), peer: free_address(), admin: free_address(), grpc: free_address() }
    }
}

/// Returns an address that nothing listens on and that no other test has been given.
pub(crate) fn free_address() -> SocketAddr {
    static BLOCKS: Mutex<Vec<Block>> = Mutex::new(Vec::new());
    let mut blocks = BLOCKS.lock().unwrap();
    loop {
        match blocks.last_mut().and_then(|block| block.unused.next()).map(loopback) {
            Some(address) if TcpListener::bind(address).is_ok() => return address,
            // Another program uses this port.
            Some(_) => {}
            None => blocks.push(claim_block()),
        }
    }
}

fn claim_block() -> Block {
    let claim = |first| {
        Some(Block { _claim: TcpListener::bind(loopback(first)).ok()?, unused: first + 1..first + BLOCK_PORTS })
    };
    PORTS.step_by(BLOCK_PORTS.into()).find_map(claim).expect("a block of ports is free")
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}
