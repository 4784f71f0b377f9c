//! End-to-end tests of TLS, peer authentication, users and rights, on real `quorate serve` processes.

mod applications;
mod certificates;
mod cluster_secret;
mod hidden_keys;
mod logins;
mod outside_ca;
mod privacy;
mod reload;
mod request_ids;
mod revocation;
mod rights;
mod rotation;
#[cfg(target_os = "linux")]
mod unauthenticated;
mod users;

use crate::support::{Cluster, Node};

/// Configures the members `n1`, `n2`, ... of a new cluster, without starting them.
fn members<const N: usize>() -> [Node; N] {
    let mut nodes = Cluster::new(N).set("cluster.bootstrap", true).0.into_iter();
    [(); N].map(|()| nodes.next().unwrap())
}

/// Starts the nodes and waits until each serves requests and sees all the others.
fn start_all(nodes: &mut [Node]) {
    nodes.iter_mut().for_each(Node::spawn);
    nodes.iter().for_each(Node::wait_until_healthy);
}
