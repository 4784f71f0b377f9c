//! Members that run on data which must not count: nobody takes them for a copy.

use std::fs;

use crate::machines::{Machines, copy, quorate, until};

fn three() -> Machines {
    Machines::start_with(&["n1", "n2", "n3"], |file| file.replace("partitions = 256", "partitions = 16"))
}

fn put(machines: &Machines, key: &str) {
    let put = ["put", key, "v", "--level", "all", "--addr", &machines.clients[0]];
    until("every member has it", || quorate(machines.folder.path(), &put).0 == 0);
}

/// n3 runs on a copy of its data directory that lacks the key `later`.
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
    machines.wait_for_status("n3 is refused", |_, said| said.contains("an old copy was restored"));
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
    let said = machines.wait_for_status("nothing is to spare", |_, said| said.contains("no other member may fail"));
    assert!(said.starts_with("DEGRADED") && !said.contains("look at the network"), "{said}");
    // It has forgotten whatever it had held against n3.
    machines.kill(0);
    machines.serve(0, "n1");
    machines.wait_for_status("n1 is back", |code, said| code != 69 && said.starts_with("DEGRADED"));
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
    // n1 calls all others, and so does its twin.
    let twin = machines.start_elsewhere("twin", &["--config", "n1.toml", "--set", "node.data_dir=twin"]);
    let twin = machines.admins[twin].clone();
    let by_twin = |words: &[&str]| quorate(&folder, &[&["cluster"], words, &["--admin", &twin]].concat());
    until("it is refused by name", || fs::read_to_string(folder.join("twin.log")).unwrap().contains("refuses it"));
    wait_for_members_up(&machines, 3, 0);
    until("all is well, whoever is asked first", || by_twin(&["status"]).1.starts_with("OK"));
    put(&machines, "beside the twin");
}
