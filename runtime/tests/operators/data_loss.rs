//! Tests of lost disks and machines: forced recovery, `remove --lost`, and key listing while replicas are missing.

use std::collections::BTreeSet;
use std::fs;

use super::harness::{ProcessCluster, quorate, wait_until};

fn cluster(machines: &ProcessCluster, args: &[&str]) -> (i32, String) {
    quorate(machines.folder.path(), &[&["cluster"], args, &["--admin", &machines.admins[0]]].concat())
}

/// Writes keys of every mode through the first node.
fn fill(machines: &ProcessCluster, tag: &str) -> BTreeSet<String> {
    let keys = (0..10).flat_map(|at| ["", "lin:", "sib:", "cas:"].map(|prefix| format!("{prefix}{tag}{at}")));
    keys.inspect(|key| {
        wait_until("the write is acknowledged", || machines.send_command(0, &format!("SET {key} v")) == "+OK")
    })
    .collect()
}

/// Returns the keys that `quorate keys` prints, or `None` if it reports that some may be missing. Asserts that no key
/// is printed twice.
fn list_keys(machines: &ProcessCluster) -> Option<BTreeSet<String>> {
    let (code, output) = quorate(machines.folder.path(), &["keys", "--addr", &machines.clients[0]]);
    if code != 0 {
        assert!(code == 75 && output.contains("may be incomplete"), "{code}: {output}");
        return None;
    }
    let keys: BTreeSet<String> = output.lines().map(str::to_owned).collect();
    assert_eq!(keys.len(), output.lines().count(), "no key is printed twice");
    Some(keys)
}

/// Waits for a listing to succeed and asserts that it equals `keys`.
fn assert_listed(machines: &ProcessCluster, keys: &BTreeSet<String>) {
    wait_until("a listing succeeds", || list_keys(machines).inspect(|found| assert_eq!(found, keys)).is_some());
}

fn wipe(machines: &mut ProcessCluster, at: usize, name: &str) {
    machines.kill(at);
    fs::remove_dir_all(machines.folder.path().join(format!("{name}.data"))).unwrap();
}

#[test]
fn recover_works_on_the_restarted_survivor_that_status_names_twice() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let keys = fill(&machines, "k");
    // With `cluster.bootstrap`, the empty nodes are fenced and do not ask to be admitted.
    for arguments in [&["--set", "cluster.bootstrap=true"][..], &[]] {
        assert_eq!(cluster(&machines, &["repair"]).0, 0);
        machines.kill(0);
        wipe(&mut machines, 1, "n2");
        wipe(&mut machines, 2, "n3");
        for (at, name) in ["n1", "n2", "n3"].into_iter().enumerate() {
            machines.serve_with(at, name, arguments);
        }
        machines.wait_for_status("the status recommends recovery", |_, output| {
            output.contains("quorate cluster recover n1") && (arguments.is_empty() || output.contains("replace n2"))
        });
        let (code, output) = cluster(&machines, &["recover", "n2", "--accept-loss"]);
        assert!(code == 2 && output.contains("running with its own data"), "{output}");
        let (code, output) = cluster(&machines, &["recover", "n1", "--accept-loss", "--within", "120s"]);
        assert!(code == 0 && output.contains("RECOVERED"), "{output}");
        for key in &keys {
            wait_until("the key is readable again", || machines.send_command(1, &format!("GET {key}")) == "$1 v");
        }
        wait_until("all three nodes are voters again", || {
            machines.http_get(0, "/v1/members").matches(r#""votes":true"#).count() == 3
        });
    }
}

#[test]
fn members_that_return_after_recover_are_fenced_and_can_be_replaced() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    fill(&machines, "a");
    // The chains exclude n1, in changes that it never learns of.
    machines.kill(0);
    wait_until("the others continue", || machines.send_command(1, "SET cas:b v") == "+OK");
    [1, 2].into_iter().for_each(|at| machines.kill(at));
    machines.serve_with(0, "n1", &[]);
    machines.wait_for_status("the status recommends recovery", |_, output| output.contains("cluster recover n1"));
    wait_until("n1 continues alone", || {
        cluster(&machines, &["recover", "n1", "--accept-loss", "--within", "8s"]);
        machines.request(0, "GET", "/readyz").status == 200
    });
    for (at, name) in [(1, "n2"), (2, "n3")] {
        machines.serve_with(at, name, &[]);
        wait_until("the member is fenced", || machines.log(name).contains("cluster recover has given up"));
        assert!(machines.send_command(at, "SET cas:lock v NX").starts_with("-CLUSTERDOWN"));
    }
    machines.wait_for_status("the status names the next step", |code, output| {
        code != 0 && output.contains("quorate cluster replace n2")
    });
    for name in ["n2", "n3"] {
        wait_until("the member has set its data aside", || {
            cluster(&machines, &["replace", name, "--within", "3s"]);
            machines.folder.path().join(format!("{name}.data/aside-1")).exists()
        });
    }
    let (code, output) = cluster(&machines, &["recover", "n1", "--accept-loss", "--within", "120s"]);
    assert!(code == 0 && output.contains("RECOVERED"), "{output}");
    let keys = fill(&machines, "c");
    keys.iter()
        .for_each(|key| wait_until("n3 has the key", || machines.send_command(2, &format!("GET {key}")) == "$1 v"));
}

#[test]
fn remove_lost_refuses_a_running_member_and_accepts_it_once_stopped() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3", "n4"]);
    let (code, output) = cluster(&machines, &["remove", "n4", "--lost", "--within", "5s"]);
    assert!(code == 2 && output.contains("n4 is still running"), "{output}");
    for at in [0, 3] {
        wait_until("the node also rejects the command", || {
            machines.send_command(at, "Q.REMOVE n4 LOST").starts_with("-ERR n4 is still running")
        });
    }
    assert!(!machines.http_get(0, "/v1/members").contains(r#""leaving":true"#));
    machines.kill(3);
    let (code, output) = cluster(&machines, &["remove", "n4", "--lost", "--within", "120s"]);
    assert!(code == 0 && output.contains("GONE"), "{output}");
}

#[test]
fn key_listing_is_complete_or_fails() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let mut keys = fill(&machines, "a");
    assert_listed(&machines, &keys);

    // n3 misses writes, and keys are listed before it has caught up.
    machines.kill(2);
    keys.extend(fill(&machines, "b"));
    assert_listed(&machines, &keys);
    machines.serve_with(2, "n3", &[]);
    assert_listed(&machines, &keys);
    machines.wait_for_status("n3 is in sync", |_, output| output.starts_with("OK"));

    // A node with an empty disk refuses to list keys, both before it is admitted and while it is being rebuilt.
    wipe(&mut machines, 1, "n2");
    machines.serve_with(1, "n2", &[]);
    machines.wait_for_status("n2 has requested to rejoin", |_, output| output.contains("quorate cluster replace n2"));
    assert!(machines.send_command(1, "SCAN 0").starts_with("-CLUSTERDOWN"));
    assert_listed(&machines, &keys);
    machines.kill(2);
    assert_eq!(list_keys(&machines), None, "one replica of three may have missed a write");
    machines.serve_with(2, "n3", &[]);
    wait_until("n2 lists its replicas again", || {
        machines.send_command(0, "Q.ADMIT n2");
        let page = machines.send_command(1, "SCAN 0 COUNT 10000 LOCAL");
        let is_refused = page.starts_with('-');
        assert!(is_refused || keys.iter().all(|key| page.split(' ').any(|word| word == key)), "{page}");
        !is_refused
    });
}

#[test]
fn scan_shows_a_chain_write_as_soon_as_it_is_acknowledged() {
    let machines = ProcessCluster::start_small(&["n1"]);
    for round in 0..10 {
        let scan = format!("SCAN 0 MATCH cas:{round} COUNT 10000");
        wait_until("the write is acknowledged", || machines.send_command(0, &format!("SET cas:{round} v")) == "+OK");
        assert!(machines.send_command(0, &scan).ends_with(&format!("cas:{round}")));
        assert_eq!(machines.send_command(0, &format!("DEL cas:{round}")), ":1");
        assert!(machines.send_command(0, &scan).ends_with("*0"));
    }
}
