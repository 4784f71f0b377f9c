//! Tests of members that run on stale or damaged data: they are fenced, no peer counts them as a replica, and an
//! operator can replace them.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use crate::harness::{Machines, copy, quorate, until};

fn three() -> Machines {
    Machines::start_with(&["n1", "n2", "n3"], |file| file.replace("partitions = 256", "partitions = 16"))
}

fn put(machines: &Machines, key: &str) {
    let put = ["put", key, "v", "--level", "all", "--addr", &machines.clients[0]];
    until("every member has stored the key", || quorate(machines.folder.path(), &put).0 == 0);
}

/// Returns a cluster in which n3 runs on a backup of its data directory that predates the key `later`.
fn restored() -> Machines {
    let mut machines = three();
    let (data, older) = (machines.folder.path().join("n3.data"), machines.folder.path().join("older"));
    machines.kill(2);
    copy(&data, &older);
    machines.serve(2, "n3");
    put(&machines, "later");
    machines.kill(2);
    fs::remove_dir_all(&data).unwrap();
    copy(&older, &data);
    machines.serve(2, "n3");
    machines.wait_for_status("n3 is fenced", |_, said| said.contains("an old copy was restored"));
    machines
}

fn wait_for_members_up(machines: &Machines, at: usize, up: usize) {
    let line = format!("\nquorate_cluster_members{{state=\"up\"}} {up}\n");
    until(&line, || machines.ask(at, "/metrics").contains(&line));
}

#[test]
fn a_member_on_an_old_copy_is_counted_by_nobody() {
    let mut machines = restored();
    for (at, up) in [(0, 2), (1, 2), (2, 0)] {
        wait_for_members_up(&machines, at, up);
        assert!(machines.ask(at, "/metrics").contains("\nquorate_cluster_failures_tolerated 0\n"));
    }
    let said = machines
        .wait_for_status("no further failure is tolerated", |_, said| said.contains("no other member may fail"));
    assert!(said.starts_with("DEGRADED") && !said.contains("look at the network"), "{said}");
    // A restart clears n1's in-memory record that n3 is fenced.
    machines.kill(0);
    machines.serve(0, "n1");
    machines.wait_for_status("n1 is up again", |code, said| code != 69 && said.starts_with("DEGRADED"));
    wait_for_members_up(&machines, 0, 2);
    machines.kill(1);
    let said = machines.wait_for_status("there is no quorum", |_, said| said.starts_with("FAIL"));
    assert!(!said.contains("every key can be read and written"), "{said}");
}

#[test]
fn a_refused_twin_leaves_the_sound_member_alone() {
    let mut machines = three();
    let folder = machines.folder.path().to_owned();
    machines.kill(0);
    copy(&folder.join("n1.data"), &folder.join("twin"));
    machines.serve(0, "n1");
    put(&machines, "later");
    // n1 initiates the connections to all other members, and so does its clone.
    let twin = machines.start_elsewhere("twin", &["--config", "n1.toml", "--set", "node.data_dir=twin"]);
    let twin = machines.admins[twin].clone();
    let by_twin = |words: &[&str]| quorate(&folder, &[&["cluster"], words, &["--admin", &twin]].concat());
    until("the clone logs that it is rejected", || {
        fs::read_to_string(folder.join("twin.log")).unwrap().contains("refuses it")
    });
    wait_for_members_up(&machines, 3, 0);
    until("the status is OK even when queried through the clone", || by_twin(&["status"]).1.starts_with("OK"));
    let (code, said) = by_twin(&["replace", "n1"]);
    assert!(code == 0 && !said.contains("aside"), "the real member is intact and must not be replaced: {said}");
    assert!(!folder.join("twin/aside-1").exists() && !folder.join("n1.data/aside-1").exists());
    put(&machines, "beside the twin");
}

/// Replaces n3 through the admin port of node `admin`. Asserts that n3 then holds the key `later` and has moved its old
/// data aside.
fn replace(machines: &Machines, admin: usize) {
    let folder = machines.folder.path();
    let said = machines.wait_for_status("the status suggests the replace command", |_, said| {
        said.contains("quorate cluster replace n3")
    });
    assert!(said.contains(" refused "), "{said}");
    let (code, said) =
        quorate(folder, &["cluster", "replace", "n3", "--within", "2m", "--admin", &machines.admins[admin]]);
    assert!(code == 0 && said.contains("WHOLE  n3"), "{said}");
    machines.wait_for_status("all replicas are in sync", |_, said| said.starts_with("OK"));
    let get = ["get", "later", "--level", "all", "--addr", &machines.clients[2]];
    until("n3 serves the key", || quorate(folder, &get) == (0, "v".to_owned()));
    assert!(folder.join("n3.data/aside-1/tree").exists());
    assert!(
        fs::read_to_string(folder.join("n3.log")).unwrap().contains("n3.data/aside-1"),
        "the log must name the directory that holds the old data"
    );
}

#[test]
fn an_old_copy_comes_back_under_a_new_life() {
    // n3 runs with `cluster.bootstrap` as usual, and the command is given only n3's admin address.
    replace(&restored(), 2);
}

#[test]
fn a_member_with_a_damaged_log_is_shut_out_until_it_is_replaced() {
    let mut machines = three();
    let data = machines.folder.path().join("n3.data");
    put(&machines, "later");
    until("n3 has persisted its WAL position", || data.join("tree.ledger").exists());
    machines.kill(2);
    fs::remove_dir_all(data.join("log")).unwrap();
    machines.serve(2, "n3");
    let said =
        machines.wait_for_status("n3 reports why it is fenced", |_, said| said.contains("acknowledged state is lost"));
    assert!(!said.starts_with("OK"), "{said}");
    wait_for_members_up(&machines, 0, 2);
    replace(&machines, 0);
}

#[test]
fn a_member_that_counts_keeps_its_data_whoever_asks() {
    let machines = three();
    for (name, answer) in [("n1", "-ERR nobody refuses n1"), ("n2", "-ERR this node is called 'n1'")] {
        let mut client = TcpStream::connect(&machines.clients[0]).unwrap();
        write!(client, "*2\r\n$8\r\nQ.REJOIN\r\n$2\r\n{name}\r\n").unwrap();
        let said = BufReader::new(client).lines().next().unwrap().unwrap();
        assert!(said.starts_with(answer), "{said}");
    }
}
