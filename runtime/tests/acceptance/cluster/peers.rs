//! Connections to the peer port that do not come from a member.

use std::fs;
use std::io::Write;
use std::time::Duration;

use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::wire::Hello;
use quorate_server::config::Config;

use super::configure;
use crate::support::{Addresses, Cluster, Reply, stream};

/// Returns cases of invalid peer traffic: a name, the bytes to send, and the text expected in the node's log.
fn invalid_peer_traffic(cluster: &Cluster) -> Vec<(&'static str, Vec<u8>, &'static str)> {
    let file = fs::read_to_string(cluster[1].path("node.toml")).unwrap();
    let bootstrap = Config::load(Some(("node.toml", &file)), [], &[]).and_then(|it| it.check()).unwrap().bootstrap;
    let hello = Hello::new(&bootstrap, NodeId(1), NodeId(2));
    let encoded = |hello: Hello| hello.encode().to_vec();
    let mut damaged = encoded(hello);
    *damaged.last_mut().unwrap() ^= 1;
    // Field 5 of the offer announces cluster version 4. Two empty steps complete the handshake.
    let mut trailing_noise = hello.encode_with_extension(&Default::default(), vec![5 << 3, 4]).to_vec();
    trailing_noise.extend([0; 4]);
    trailing_noise.extend([0xff; 200]);
    let mut huge = encoded(hello)[..20].to_vec();
    huge.extend([0xff; 60]);
    vec![
        ("HTTP", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(), "invalid hello"),
        ("RESP", b"*1\r\n$4\r\nPING\r\n".to_vec(), "invalid hello"),
        ("noise", (0..10_000u32).map(|at| (at * 7 % 251) as u8).collect(), "invalid hello"),
        ("corrupt hello", damaged, "invalid hello"),
        ("hello with an oversized length", huge, "invalid hello"),
        ("hello from another cluster", encoded(Hello { cluster: ClusterId(1), ..hello }), "belongs to"),
        (
            "hello with a different bootstrap configuration",
            encoded(Hello { bootstrap: 1, ..hello }),
            "different bootstrap configuration",
        ),
        ("hello from a non-member", encoded(Hello { from: NodeId(9), ..hello }), "is not another member"),
        ("hello with the node's own ID", encoded(Hello { from: NodeId(2), ..hello }), "is not another member"),
        (
            "hello from a member that should not initiate the connection",
            encoded(Hello { from: NodeId(3), ..hello }),
            "must not dial this node",
        ),
        ("hello addressed to another node", encoded(Hello { to: NodeId(3), ..hello }), "the peer expected node"),
        ("noise after a valid hello", trailing_noise, "received invalid data"),
    ]
}

#[test]
fn invalid_peer_traffic_closes_only_that_connection() {
    let cluster = configure(3).start_warm();
    assert_eq!(cluster[0].call(&["SET", "k", "v"]), Reply::ok());
    for (name, bytes, log_message) in invalid_peer_traffic(&cluster) {
        let mut stream = stream::connect(cluster[1].addresses.peer);
        stream.set_read_timeout(Some(Duration::from_secs(7))).unwrap();
        // The node may close the connection before it has read everything.
        let _ = stream.write_all(&bytes);
        stream::read_until_closed(&mut stream);
        cluster[1].wait_for_log(log_message);
        assert_eq!(cluster[1].call(&["GET", "k"]), Reply::bulk("v"), "{name}: the node must keep serving");
    }
}

#[test]
fn node_of_another_cluster_is_logged_once_on_both_sides() {
    let cluster = configure(3).start_warm();
    // n1 keeps reconnecting to n2 and logs the identity of the peer that answers; n2 logs the identity of the caller.
    let mut foreign_node = cluster[0].substitute();
    foreign_node.addresses = Addresses::unused();
    foreign_node.set("cluster.name", "elsewhere");
    foreign_node.bootstrap();
    foreign_node.wait_for_log(r#"n2 of cluster \"shop\" failed: the peer belongs to"#);
    cluster[1..].iter().for_each(|node| node.wait_for_log(r#"n1 of cluster \"elsewhere\": the peer belongs to"#));
    // The foreign node reconnects at least once a second.
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(cluster[1].log().matches("elsewhere").count(), 1);
    assert_eq!(foreign_node.log().matches("n2 of cluster").count(), 1);
    assert_eq!(cluster[1].call(&["SET", "k", "v"]), Reply::ok(), "the cluster must keep serving");
}
