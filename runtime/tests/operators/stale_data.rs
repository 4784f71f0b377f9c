//! Tests of members that run on stale or damaged data: they are fenced, no peer counts them as a replica, and an
//! operator can replace them.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use super::harness::{ProcessCluster, copy_directory, quorate, wait_until};

fn start_three_nodes() -> ProcessCluster {
    ProcessCluster::start_with(&["n1", "n2", "n3"], |file| file.replace("partitions = 256", "partitions = 16"))
}

fn put(machines: &ProcessCluster, key: &str) {
    let put = ["put", key, "v", "--level", "all", "--addr", &machines.clients[0]];
    wait_until("every member has stored the key", || quorate(machines.folder.path(), &put).0 == 0);
}

/// Returns a cluster in which n3 runs on a backup of its data directory that predates the key `later`.
fn start_with_restored_member() -> ProcessCluster {
    let mut machines = start_three_nodes();
    let (data, older) = (machines.folder.path().join("n3.data"), machines.folder.path().join("older"));
    machines.kill(2);
    copy_directory(&data, &older);
    machines.serve(2, "n3");
    put(&machines, "later");
    machines.kill(2);
    fs::remove_dir_all(&data).unwrap();
    copy_directory(&older, &data);
    machines.serve(2, "n3");
    machines.wait_for_status("n3 is fenced", |_, output| output.contains("an old copy was restored"));
    machines
}

fn wait_for_members_up(machines: &ProcessCluster, at: usize, up: usize) {
    let line = format!("\nquorate_cluster_members{{state=\"up\"}} {up}\n");
    wait_until(&line, || machines.http_get(at, "/metrics").contains(&line));
}

#[test]
fn member_restored_from_old_backup_is_not_counted_as_up() {
    let mut machines = start_with_restored_member();
    for (at, up) in [(0, 2), (1, 2), (2, 0)] {
        wait_for_members_up(&machines, at, up);
        assert!(machines.http_get(at, "/metrics").contains("\nquorate_cluster_failures_tolerated 0\n"));
    }
    let output = machines
        .wait_for_status("no further failure is tolerated", |_, output| output.contains("no other member may fail"));
    assert!(output.starts_with("DEGRADED") && !output.contains("check the network"), "{output}");
    // A restart clears n1's in-memory record that n3 is fenced.
    machines.kill(0);
    machines.serve(0, "n1");
    machines.wait_for_status("n1 is up again", |code, output| code != 69 && output.starts_with("DEGRADED"));
    wait_for_members_up(&machines, 0, 2);
    machines.kill(1);
    let output = machines.wait_for_status("there is no quorum", |_, output| output.starts_with("FAIL"));
    assert!(!output.contains("every key can be read and written"), "{output}");
}

#[test]
fn rejected_clone_does_not_affect_the_real_member() {
    let mut machines = start_three_nodes();
    let folder = machines.folder.path().to_owned();
    machines.kill(0);
    copy_directory(&folder.join("n1.data"), &folder.join("twin"));
    machines.serve(0, "n1");
    put(&machines, "later");
    // n1 initiates the connections to all other members, and so does its clone.
    let clone_node = machines.start_on_free_ports("twin", &["--config", "n1.toml", "--set", "node.data_dir=twin"]);
    let clone_node = machines.admins[clone_node].clone();
    let run_via_clone = |args: &[&str]| quorate(&folder, &[&["cluster"], args, &["--admin", &clone_node]].concat());
    wait_until("the clone logs that it is rejected", || {
        fs::read_to_string(folder.join("twin.log")).unwrap().contains("refuses it")
    });
    wait_for_members_up(&machines, 3, 0);
    wait_until("the status is OK even when queried through the clone", || {
        run_via_clone(&["status"]).1.starts_with("OK")
    });
    let (code, output) = run_via_clone(&["replace", "n1"]);
    assert!(code == 0 && !output.contains("aside"), "the real member is intact and must not be replaced: {output}");
    assert!(!folder.join("twin/aside-1").exists() && !folder.join("n1.data/aside-1").exists());
    put(&machines, "beside the twin");
}

/// Replaces n3 through the admin port of node `admin`. Asserts that n3 then holds the key `later` and has moved its old
/// data aside.
fn replace(machines: &ProcessCluster, admin: usize) {
    let folder = machines.folder.path();
    let output = machines.wait_for_status("the status suggests the replace command", |_, output| {
        output.contains("quorate cluster replace n3")
    });
    assert!(output.contains(" refused "), "{output}");
    let (code, output) =
        quorate(folder, &["cluster", "replace", "n3", "--within", "2m", "--admin", &machines.admins[admin]]);
    assert!(code == 0 && output.contains("WHOLE  n3"), "{output}");
    machines.wait_for_status("all replicas are in sync", |_, output| output.starts_with("OK"));
    let get = ["get", "later", "--level", "all", "--addr", &machines.clients[2]];
    wait_until("n3 serves the key", || quorate(folder, &get) == (0, "v".to_owned()));
    assert!(folder.join("n3.data/aside-1/tree").exists());
    assert!(
        fs::read_to_string(folder.join("n3.log")).unwrap().contains("n3.data/aside-1"),
        "the log must name the directory that holds the old data"
    );
}

#[test]
fn restored_member_rejoins_with_a_new_incarnation() {
    // n3 runs with `cluster.bootstrap` as usual, and the command is given only n3's admin address.
    replace(&start_with_restored_member(), 2);
}

#[test]
fn member_with_damaged_wal_is_fenced_until_replaced() {
    let mut machines = start_three_nodes();
    let data = machines.folder.path().join("n3.data");
    put(&machines, "later");
    wait_until("n3 has persisted its WAL position", || data.join("tree.ledger").exists());
    machines.kill(2);
    fs::remove_dir_all(data.join("log")).unwrap();
    machines.serve(2, "n3");
    let output = machines
        .wait_for_status("n3 reports why it is fenced", |_, output| output.contains("acknowledged state may be lost"));
    assert!(!output.starts_with("OK"), "{output}");
    wait_for_members_up(&machines, 0, 2);
    replace(&machines, 0);
}

#[test]
fn healthy_member_rejects_rejoin_command() {
    let machines = start_three_nodes();
    for (name, answer) in [("n1", "-ERR n1 has not been refused"), ("n2", "-ERR wrong node: this node is named 'n1'")] {
        let mut client = TcpStream::connect(&machines.clients[0]).unwrap();
        write!(client, "*2\r\n$8\r\nQ.REJOIN\r\n$2\r\n{name}\r\n").unwrap();
        let output = BufReader::new(client).lines().next().unwrap().unwrap();
        assert!(output.starts_with(answer), "{output}");
    }
}
