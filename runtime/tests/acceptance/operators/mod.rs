//! End-to-end tests of operator tasks on the real binary: configuring, serving, managing and monitoring a cluster.

mod addresses;
mod backup_completeness;
mod backup_restore;
mod bench;
mod cluster_identity;
mod config;
mod data_loss;
mod defaults;
#[cfg(target_os = "linux")]
mod demo;
mod deploy;
mod growth;
#[cfg(target_os = "linux")]
mod hosts;
mod joining;
mod keyspace_reports;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod launch;
mod leadership;
mod members;
mod online_changes;
mod recording;
mod removal;
mod repair;
mod scale_out;
mod settings;
mod sloppy;
mod stale_data;
mod status;
mod status_page;
mod stop_check;
mod versions;

use std::net::SocketAddr;

use crate::support::{Cluster, Node};

/// Configures a cluster with the default timeouts, on which the advice of commands and the pace of changes depend.
fn configure(size: usize) -> Cluster {
    Cluster::new(size).each(|node| node.unset("timeouts.request"))
}

fn start(size: usize) -> Cluster {
    start_with(configure(size))
}

/// Starts a cluster, and waits until its status is `OK`.
fn start_with(cluster: Cluster) -> Cluster {
    let cluster = cluster.start();
    cluster.wait_for_status("all members are up", |code, output| code == 0 && output.starts_with("OK"));
    cluster
}

/// Configures the only node of a new cluster, which tells clients to connect to `address`.
fn advertising(address: SocketAddr) -> Node {
    let mut node = Node::standalone();
    node.unset("timeouts.request");
    node.set("listen.advertise_client", address.to_string());
    node
}

/// Kills a node and deletes its data directory.
fn wipe(node: &mut Node) {
    node.kill();
    std::fs::remove_dir_all(node.path("data")).unwrap();
}
