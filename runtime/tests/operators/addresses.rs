//! Tests of clusters whose members are no longer at the addresses of the bootstrap.

use std::fs;
use std::net::TcpStream;

use serde_json::Value;

use super::harness::{ProcessCluster, copy_directory, wait_until};
use super::versions::wait_until_finalized;
use crate::ports::free_address;

/// The peer, client and admin address of a node.
type Addresses = [String; 3];

const NAMES: [&str; 3] = ["n1", "n2", "n3"];

fn start() -> (ProcessCluster, [Addresses; 3]) {
    let machines = ProcessCluster::start_small(&NAMES);
    wait_until_finalized(&machines, 0..3);
    wait_until("the key is stored", || !machines.send_command(0, "Q.PUT kept v LEVEL all").starts_with('-'));
    let addresses = NAMES.map(|name| known_addresses(&machines, 0, name).unwrap());
    (machines, addresses)
}

fn unused_addresses() -> Addresses {
    [(); 3].map(|()| free_address())
}

/// Returns the addresses of the member `name` according to the node `at`, once that node serves.
fn known_addresses(machines: &ProcessCluster, at: usize, name: &str) -> Option<Addresses> {
    TcpStream::connect(&machines.admins[at]).ok()?;
    (machines.request(at, "GET", "/readyz").status == 200).then_some(())?;
    let report: Value = serde_json::from_str(&machines.http_get(at, "/v1/members")).unwrap();
    let member = report["members"].as_array().unwrap().iter().find(|member| member["name"] == name)?;
    (member["state"] == "up").then(|| ["peer", "client", "admin"].map(|key| member[key].as_str().unwrap().to_owned()))
}

fn wait_until_known(machines: &ProcessCluster, nodes: &[usize], name: &str, addresses: &Addresses) {
    for &at in nodes {
        wait_until(&format!("node {at} knows {name} at {addresses:?}"), || {
            known_addresses(machines, at, name).as_ref() == Some(addresses)
        });
        let port = addresses[1].rsplit_once(':').unwrap().1;
        wait_until("clients are sent there", || {
            machines.send_command(at, "CLUSTER SLOTS").contains(&format!(":{port} "))
        });
    }
}

fn edit_file(machines: &ProcessCluster, name: &str, from: &[String], to: &[String]) {
    let path = machines.folder.path().join(format!("{name}.toml"));
    let text = from.iter().zip(to).fold(fs::read_to_string(&path).unwrap(), |text, (from, to)| text.replace(from, to));
    fs::write(path, text).unwrap();
}

/// Edits the own file of a stopped initial member, and starts it.
fn start_moved(machines: &mut ProcessCluster, at: usize, from: &Addresses, to: &Addresses) {
    edit_file(machines, NAMES[at], from, to);
    [_, machines.clients[at], machines.admins[at]] = to.clone();
    machines.serve_with(at, NAMES[at], &[]);
}

fn assert_data_was_kept(machines: &ProcessCluster, at: usize) {
    assert!(machines.send_command(at, "SCAN 0 COUNT 1000").contains("kept"));
}

#[test]
fn initial_member_moves_twice_and_back_while_another_is_down() {
    let (mut machines, [.., first]) = start();
    let (second, third) = (unused_addresses(), unused_addresses());
    machines.kill(0);
    for (from, to) in [(&first, &second), (&second, &third)] {
        machines.kill(2);
        start_moved(&mut machines, 2, from, to);
        wait_until_known(&machines, &[1, 2], "n3", to);
    }
    // n1 can learn the address only from n3, which it would have to dial.
    (1..3).for_each(|at| machines.kill(at));
    [0, 2].into_iter().for_each(|at| machines.serve_with(at, NAMES[at], &[]));
    wait_until_known(&machines, &[0], "n3", &third);
    machines.serve_with(1, "n2", &[]);
    wait_until_known(&machines, &[1], "n3", &third);
    machines.kill(2);
    start_moved(&mut machines, 2, &third, &first);
    wait_until_known(&machines, &[0, 1, 2], "n3", &first);
    assert!(machines.http_get(0, "/v1/epochs").contains(&format!("n3 changed its address (peer {}", first[0])));
    machines.wait_for_status("the note is gone", |_, output| {
        output.starts_with("OK") && !output.contains("\nn3  this node")
    });
    assert_data_was_kept(&machines, 2);
}

#[test]
fn two_members_move_at_once_and_then_all() {
    let (mut machines, first) = start();
    let second = [unused_addresses(), first[1].clone(), unused_addresses()];
    [0, 2].into_iter().for_each(|at| machines.kill(at));
    [0, 2].into_iter().for_each(|at| start_moved(&mut machines, at, &first[at], &second[at]));
    (0..3).for_each(|at| wait_until_known(&machines, &[0, 1, 2], NAMES[at], &second[at]));

    let third = [(); 3].map(|()| unused_addresses());
    (0..3).for_each(|at| machines.kill(at));
    for (at, name) in NAMES.into_iter().enumerate() {
        edit_file(&machines, name, first.as_flattened(), third.as_flattened());
        start_moved(&mut machines, at, &second[at], &third[at]);
    }
    (0..3).for_each(|at| wait_until_known(&machines, &[0, 1, 2], NAMES[at], &third[at]));
    machines.wait_for_status("the cluster is healthy", |_, output| output.starts_with("OK"));
    (0..3).for_each(|at| assert_data_was_kept(&machines, at));
}

#[test]
fn joined_member_finds_a_moved_member_through_its_seeds() {
    let mut machines = ProcessCluster::start_small(&["n1"]);
    wait_until_finalized(&machines, 0..1);
    let (first, second) = (known_addresses(&machines, 0, "n1").unwrap(), unused_addresses());
    let start_n2 = |machines: &mut ProcessCluster, seed: &str| {
        machines.start_on_free_ports("n2", &["--join", seed, "--set", "node.id=n2", "--set", "node.data_dir=n2.data"])
    };
    let joined = start_n2(&mut machines, &first[0]);
    let (code, output) = machines.run_cluster_command(0, "add n2 --within 60s");
    assert_eq!(code, 0, "{output}");
    wait_until_finalized(&machines, 0..2);
    [0, joined].into_iter().for_each(|at| machines.kill(at));
    start_moved(&mut machines, 0, &first, &second);
    let moved = start_n2(&mut machines, &second[0]);
    wait_until_known(&machines, &[0, moved], "n1", &second);
    wait_until("n1 knows the addresses of n2", || {
        known_addresses(&machines, 0, "n2").is_some_and(|[_, client, _]| client == machines.clients[moved])
    });
    let addresses = known_addresses(&machines, 0, "n2").unwrap();
    assert_eq!(addresses[2], machines.admins[moved]);
    machines.join("n3", &addresses[0]);
    machines.wait_for_status("the invitation of n2 leads to n1", |_, output| output.contains("cluster add n3"));

    machines.kill(moved);
    let taken = format!("listen.advertise_client={}", second[1]);
    let arguments = ["--join", &second[0], "--set", "node.id=n2", "--set", "node.data_dir=n2.data", "--set", &taken];
    machines.start_on_free_ports("n2", &arguments);
    wait_until("n2 refuses the address of n1", || machines.log("n2").contains(&format!("{} belongs to n1", second[1])));
    assert!(machines.http_get(0, "/v1/members").contains(&addresses[1]));
}

#[test]
fn neither_a_copy_nor_a_restart_changes_an_address() {
    let (mut machines, first) = start();
    let folder = machines.folder.path().to_owned();
    machines.kill(0);
    copy_directory(&folder.join("n1.data"), &folder.join("twin.data"));
    // n1 has its own name for the peer address of n2, as it would behind a proxy.
    let mut aliased = first[1].clone();
    aliased[0] = aliased[0].replace("127.0.0.1", "localhost");
    edit_file(&machines, "n1", &first[1], &aliased);
    machines.serve_with(0, "n1", &[]);
    machines.kill(1);
    machines.serve_with(1, "n2", &[]);
    wait_until_known(&machines, &[0, 1, 2], "n1", &first[0]);

    fs::copy(folder.join("n1.toml"), folder.join("twin.toml")).unwrap();
    edit_file(&machines, "twin", &first[0], &unused_addresses());
    let twin = machines.start_on_free_ports("twin", &["--config", "twin.toml", "--set", "node.data_dir=twin.data"]);
    for name in ["n2", "n3", "twin"] {
        wait_until("the copy is refused", || machines.log(name).contains("stop the copy"));
    }
    machines.kill(twin);
    wait_until_known(&machines, &[0, 1], "n1", &first[0]);
    wait_until_known(&machines, &[0], "n2", &aliased);
    assert!(!machines.http_get(0, "/v1/epochs").contains("changed its address"));
}

#[test]
fn nodes_join_and_are_replaced_after_every_initial_member_has_left() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2"]);
    let run = |machines: &ProcessCluster, at, line: &str| {
        let (code, output) = machines.run_cluster_command(at, &format!("{line} --within 60s"));
        assert_eq!(code, 0, "{line}: {output}");
    };
    wait_until("the key is stored", || machines.send_command(0, "SET kept v") == "+OK");
    for name in ["n3", "n4", "n5"] {
        machines.join(name, &machines.peer_address(0));
        run(&machines, 0, &format!("add {name}"));
    }
    let seed = machines.peer_address_of("n3");
    for (at, name) in ["n1", "n2"].into_iter().enumerate() {
        run(&machines, 2, &format!("remove {name}"));
        machines.kill(at);
    }
    let added = machines.join("n6", &seed);
    run(&machines, 2, "add n6");
    machines.kill(3);
    let replaced = machines.join("n4", &seed);
    run(&machines, 2, "replace n4");
    for at in [added, replaced] {
        wait_until("the new node serves the key", || machines.send_command(at, "GET kept") == "$1 v");
    }
}
