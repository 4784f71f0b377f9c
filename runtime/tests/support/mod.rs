//! The harness for tests of the binary: commands, nodes, clusters, clients and waiting.
//!
//! A [`Node`] is a `quorate serve` process with its own directory and loopback ports. It is killed when it is dropped,
//! and prints the end of its log if the test has failed.

pub(crate) mod binary;
mod skip;
mod wait;

pub(crate) use skip::report_skip;
pub(crate) use wait::{TIMEOUT, eventually, in_parallel, poll, wait_until};

#[cfg(all(feature = "store", unix))]
pub(crate) mod client;
#[cfg(all(feature = "store", unix))]
mod cluster;
#[cfg(all(feature = "store", unix))]
pub(crate) mod files;
#[cfg(all(feature = "store", unix))]
pub(crate) mod http;
#[cfg(all(feature = "store", unix))]
mod node;
#[cfg(all(feature = "store", unix))]
pub(crate) mod pki;
#[cfg(all(feature = "store", unix))]
mod ports;
#[cfg(all(feature = "store", unix))]
mod resp;
#[cfg(all(feature = "store", unix))]
pub(crate) mod stream;

#[cfg(all(feature = "store", unix))]
pub(crate) use {
    client::{Client, Protocol},
    cluster::{Cluster, KEYSPACES},
    node::{CLUSTER_NAME, Node},
    ports::{Addresses, free_address},
    resp::{Reply, Resp},
};
