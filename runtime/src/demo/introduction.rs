//! The banner that the demo prints once its cluster is ready.

use super::certificates::Certificates;
use super::cluster::{Cluster, Layout};
use super::transport::Endpoint;
use crate::cli::console::{Console, Format, print_line};

/// Prints the cluster's addresses and example commands to copy.
pub(super) fn print_introduction(console: &Console, cluster: &Cluster, layout: &Layout) {
    if console.quiet || console.format != Format::Text {
        return;
    }
    print_line(format_args!(
        "{} nodes, {} replicas of each key; {}",
        layout.nodes,
        layout.rf,
        layout.keyspaces.describe()
    ));
    let ca_file = cluster.certificates.as_ref().map(Certificates::ca_file);
    let with_ca = |flags: &str| ca_file.as_ref().map(|file| format!(" {flags} {}", file.display())).unwrap_or_default();
    let scheme = if layout.tls { "https" } else { "http" };
    for (at, node) in cluster.nodes.iter().enumerate() {
        let Endpoint { client, admin, grpc, .. } = &node.endpoint;
        let (host, port) = client.rsplit_once(':').expect("an address has a port");
        let region = if layout.regions > 1 { format!("  {}", layout.region(at)) } else { String::new() };
        print_line(format_args!(
            "{}{region}  redis-cli -h {host} -p {port}{}    {scheme}://{admin}/ui/    grpc {grpc}    {}",
            node.name,
            with_ca("--tls --cacert"),
            node.folder.display()
        ));
    }
    let addresses: Vec<&str> = cluster.nodes.iter().map(|node| node.endpoint.client.as_str()).collect();
    print_line(format_args!(
        "all  quorate put lin:greeting hello --addr {}{}",
        addresses.join(","),
        with_ca("--tls-ca")
    ));
    if layout.regions > 1 {
        let side = |is_first: bool| {
            let inside = (0..layout.nodes).filter(|&node| (node % layout.regions == 0) == is_first);
            inside.map(|node| format!("n{}", node + 1)).collect::<Vec<_>>().join(",")
        };
        print_line(format_args!("to isolate {}: partition {} / {}", layout.region(0), side(true), side(false)));
    }
}
