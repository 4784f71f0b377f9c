//! The banner that the demo prints once its cluster is ready.

use super::certificates::Certificates;
use super::cluster::{Cluster, Layout};
use super::keyspaces::LOCAL_PREFIX;
use super::regions::region_of;
use super::transport::Endpoint;
use crate::shared::console::{Console, Format, print_line};
use crate::shared::units::format_duration;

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
    let with_ca = |flags: &str| ca_file.as_ref().map_or_default(|file| format!(" {flags} {}", file.display()));
    let scheme = if layout.tls { "https" } else { "http" };
    let name_width = layout.regions.iter().map(|region| region.name.len()).max().unwrap_or_default();
    for (at, node) in cluster.nodes.iter().enumerate() {
        let Endpoint { client, admin, grpc, .. } = &node.endpoint;
        let (host, port) = client.rsplit_once(':').expect("an address has a port");
        let region = if layout.regions.len() > 1 {
            format!("  {:<name_width$}", region_of(&layout.regions, at).name)
        } else {
            String::new()
        };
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
    if layout.regions.len() > 1 {
        print_regions(layout);
    }
}

fn print_regions(layout: &Layout) {
    let counts: Vec<_> = layout.replicas_per_region.iter().map(|(name, count)| format!("{count} in {name}")).collect();
    let replicas = if counts.is_empty() { String::new() } else { format!("; replicas: {}", counts.join(", ")) };
    let delay = match layout.delay.is_zero() {
        true => "no delay".to_owned(),
        false => format!("a round trip of {}", format_duration(layout.delay)),
    };
    print_line(format_args!("{} regions with {delay} between them{replicas}", layout.regions.len()));
    if layout.keyspaces.has_local {
        let first = &layout.regions[0].name;
        print_line(format_args!(
            "keys that start with {LOCAL_PREFIX} use local_quorum; try `isolate {first}`, `put {LOCAL_PREFIX}cart apple`, `heal`"
        ));
    }
}
