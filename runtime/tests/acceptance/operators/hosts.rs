//! Tests hosts that run several members. Each host is a loopback address, which needs Linux.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;

use tempfile::TempDir;

use crate::support::binary::{self, run_line};
use crate::support::{Addresses, Cluster, KEYSPACES, Node, free_address, wait_until};

/// Enough for several keys in each of the 16 partitions.
const KEYS_PER_KEYSPACE: usize = 64;

/// The generated files, and the unused address that replaces each default one in them.
struct Files {
    folder: Arc<TempDir>,
    addresses: BTreeMap<SocketAddr, SocketAddr>,
}

impl Files {
    /// Returns the two members on `127.0.0.HOST`.
    fn nodes_on(&mut self, host: u8) -> [Node; 2] {
        [0, 1].map(|index| {
            let [client, _cluster_client, peer, admin, grpc] = [6379, 6380, 7400, 7401, 7402].map(|port| {
                let default = SocketAddr::from(([127, 0, 0, host], port + 10 * index));
                *self.addresses.entry(default).or_insert(SocketAddr::new(default.ip(), free_address().port()))
            });
            let name = format!("n{host}-{}", index + 1);
            Node::in_folder(&name, Addresses { client, peer, admin, grpc }, Arc::clone(&self.folder))
        })
    }

    fn start(&self, node: &mut Node, is_bootstrap: bool) {
        let path = node.path(&format!("{}.toml", node.name));
        let mut file = fs::read_to_string(&path).unwrap().replace("partitions = 256", "partitions = 16");
        for (default, unused) in &self.addresses {
            file = file.replace(&format!("\"{default}\""), &format!("\"{unused}\""));
        }
        fs::write(&path, file).unwrap();

        let mut command = binary::command();
        command.args(["serve", "--set=timeouts.request=30s", "--set=redis.siblings=newest", "--config"]).arg(path);
        command.arg(format!("--set=cluster.bootstrap={is_bootstrap}"));
        node.spawn_command(command);
    }
}

/// Checks that every key has the value `old`, if given, and then writes `new`. A chain fails requests until it has
/// dropped a dead member, so errors are retried.
fn rewrite_keys(node: &Node, old: Option<&str>, new: &str) {
    for (prefix, _) in KEYSPACES {
        for key in (0..KEYS_PER_KEYSPACE).map(|number| format!("{prefix}{number}")) {
            if let Some(old) = old {
                assert_eq!(node.call_until_ok(&[b"GET", key.as_bytes()]).text(), old, "{key}");
            }
            node.call_until_ok(&[b"SET", key.as_bytes(), new.as_bytes()]);
        }
    }
}

#[track_caller]
fn assert_command(node: &Node, line: &str, code: i32, text: &str) {
    let (actual, output) = node.cluster_command(line);
    assert!(actual == code && output.contains(text), "{line} exited with {actual}: {output}");
}

#[test]
fn every_key_survives_the_loss_and_replacement_of_a_host() {
    let folder = Arc::new(TempDir::new().unwrap());
    let generate =
        |line: &str| assert_eq!(run_line(folder.path(), &format!("config {line} --members-per-host 2")).0, 0);
    let mut files = Files { folder: Arc::clone(&folder), addresses: BTreeMap::new() };

    generate("new --members 127.0.0.1,127.0.0.2,127.0.0.3");
    let mut cluster = Cluster((1..=3).flat_map(|host| files.nodes_on(host)).collect());
    cluster.iter_mut().for_each(|node| files.start(node, true));
    cluster.iter().for_each(Node::wait_until_healthy);
    rewrite_keys(&cluster[0], None, "first");
    assert_command(&cluster[0], "can-stop --host 127.0.0.2 --within 60s", 0, "without host 127.0.0.2 (n2-1, n2-2)");
    assert_command(&cluster[0], "can-stop --host 127.0.0.4", 2, "no member has this host");
    assert_command(&cluster[0], "remove --host 127.0.0.2", 75, "fewer than 3 hosts would remain");

    cluster[2..4].iter_mut().for_each(Node::kill);
    rewrite_keys(&cluster[5], Some("first"), "second");
    wait_until("no other host can stop", || cluster[5].cluster_command("can-stop --host 127.0.0.3").0 == 75);

    generate("join n4=127.0.0.4 --config n1-1.toml --out .");
    let mut added = files.nodes_on(4);
    added.iter_mut().for_each(|node| files.start(node, false));
    cluster.wait_for_status("both ask to join", |_, output| output.contains("add n4-1") && output.contains("add n4-2"));
    assert_command(&cluster[0], "add --host 127.0.0.4 --within 60s", 75, "n2-1 --lost");
    assert_command(&cluster[0], "remove --host 127.0.0.2 --lost --within 60s", 0, "can be stopped: n2-1, n2-2");
    rewrite_keys(&added[1], Some("second"), "third");
}
