//! Quick tests of clusters: generated files, TLS on all protocols, restarts and a change of members. The target
//! `acceptance` tests each of these in depth.
#![cfg(all(feature = "store", unix))]

use std::fs;
use std::sync::Arc;

use crate::support::pki::Ca;
use crate::support::{Addresses, Client, Cluster, KEYSPACES, Node, Protocol, Reply, binary};

fn write_every_mode(node: &Node, value: &str) {
    for (prefix, _) in KEYSPACES {
        node.wait_for_reply(&["SET", &format!("{prefix}k"), value], &Reply::ok());
    }
}

fn read_every_mode(node: &Node, value: &str) {
    for (prefix, mode) in KEYSPACES {
        assert_eq!(node.call_until_ok(&[b"GET", format!("{prefix}k").as_bytes()]), Reply::bulk(value), "{mode}");
    }
}

#[test]
fn generated_files_form_a_cluster() {
    let folder = Arc::new(tempfile::tempdir().unwrap());
    assert_eq!(binary::run_line(folder.path(), "config new --members 127.0.0.1,127.0.0.1,127.0.0.1").0, 0);
    let mut nodes = ["n1", "n2", "n3"].map(|name| Node::in_folder(name, Addresses::unused(), Arc::clone(&folder)));
    // The default ports may be in use.
    let mut ports = Vec::new();
    for (offset, Addresses { client, peer, admin, .. }) in (0..).step_by(10).zip(nodes.iter().map(|it| it.addresses)) {
        ports.extend([(6379 + offset, client), (7400 + offset, peer), (7401 + offset, admin)]);
        ports.push((6380 + offset, (client.ip(), 0).into()));
    }
    for node in &mut nodes {
        let path = node.path(&format!("{}.toml", node.name));
        let mut file = fs::read_to_string(&path).unwrap();
        for (default, address) in &ports {
            file = file.replace(&format!("\"127.0.0.1:{default}\""), &format!("\"{address}\""));
        }
        fs::write(&path, file).unwrap();
        let mut command = binary::command();
        command.args(["serve", "--set", "cluster.bootstrap=true", "--config"]).arg(path);
        node.spawn_command(command);
    }

    let cluster = Cluster(nodes.into());
    cluster.wait_for_status("all members are up", |code, output| code == 0 && output.contains("all 3 members are up"));
    write_every_mode(&cluster[0], "v");
    read_every_mode(&cluster[2], "v");
}

#[test]
fn every_protocol_reads_the_writes_of_the_others_over_tls() {
    let ca = Ca::new();
    let cluster = Cluster::new(2).each(|node| drop(ca.secure(node))).start_warm();
    for writer in Protocol::ALL {
        ca.anonymous().open(writer, &cluster[0].addresses).unwrap().put("k", writer.label()).unwrap();
        for reader in Protocol::ALL {
            assert_eq!(ca.anonymous().open(reader, &cluster[1].addresses).unwrap().get("k").unwrap(), writer.label());
        }
    }
    Client::default().assert_refused(&cluster[0].addresses, "requires TLS");
}

#[test]
fn writes_succeed_with_one_node_down_and_survive_a_crash_of_all() {
    let mut cluster = Cluster::new(3).start_warm();
    cluster[2].kill();
    write_every_mode(&cluster[0], "v");
    cluster[..2].iter_mut().for_each(Node::kill);
    cluster.iter_mut().for_each(Node::spawn);
    read_every_mode(&cluster[2], "v");
}

#[test]
fn added_member_takes_over_the_keys_of_a_removed_one() {
    let mut cluster = Cluster::new(1).set("timeouts.request", "2s").start_warm();
    write_every_mode(&cluster[0], "v");
    cluster.join("n2", 0);
    for (at, change) in [(0, "add n2"), (0, "keyspace replicas --all --n 1"), (1, "remove n1")] {
        let (code, output) = cluster[at].cluster_command(&format!("{change} --within 60s"));
        assert_eq!(code, 0, "{change}: {output}");
    }
    cluster[0].kill();
    read_every_mode(&cluster[1], "v");
}
