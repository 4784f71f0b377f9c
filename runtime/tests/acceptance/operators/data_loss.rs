//! Tests of lost disks and machines: forced recovery, `remove --lost`, and key listing while replicas are missing.

use std::collections::BTreeSet;

use super::{start, wipe};
use crate::support::{Cluster, Reply, wait_until};

/// Writes keys of every mode through the first node.
fn fill(cluster: &Cluster, tag: &str) -> BTreeSet<String> {
    let keys = (0..10).flat_map(|at| ["", "lin:", "sib:", "cas:"].map(|prefix| format!("{prefix}{tag}{at}")));
    keys.inspect(|key| wait_until("the write is acknowledged", || cluster[0].ask(&format!("SET {key} v")) == "OK"))
        .collect()
}

/// Returns the keys that `quorate keys` prints, or `None` if it reports that some may be missing. Asserts that no key
/// is printed twice.
fn list_keys(cluster: &Cluster) -> Option<BTreeSet<String>> {
    let (code, output) = cluster[0].client_command("keys");
    if code != 0 {
        assert!(code == 75 && output.contains("may be incomplete"), "{code}: {output}");
        return None;
    }
    let keys: BTreeSet<String> = output.lines().map(str::to_owned).collect();
    assert_eq!(keys.len(), output.lines().count(), "no key is printed twice");
    Some(keys)
}

/// Waits for a listing to succeed and asserts that it equals `keys`.
fn assert_listed(cluster: &Cluster, keys: &BTreeSet<String>) {
    wait_until("a listing succeeds", || list_keys(cluster).inspect(|found| assert_eq!(found, keys)).is_some());
}

#[test]
fn recover_works_on_the_restarted_survivor_that_status_names_twice() {
    let mut cluster = start(3);
    let keys = fill(&cluster, "k");
    // With `cluster.bootstrap`, the empty nodes are fenced and do not ask to be admitted.
    for arguments in [&["cluster.bootstrap=true"][..], &[]] {
        assert_eq!(cluster[0].cluster_command("repair").0, 0);
        cluster[0].kill();
        wipe(&mut cluster[1]);
        wipe(&mut cluster[2]);
        cluster.iter_mut().for_each(|node| node.spawn_with(arguments));
        cluster.wait_for_status("the status recommends recovery", |_, output| {
            output.contains("quorate cluster recover n1") && (arguments.is_empty() || output.contains("replace n2"))
        });
        let (code, output) = cluster[0].cluster_command("recover n2 --accept-loss");
        assert!(code == 2 && output.contains("running with its own data"), "{output}");
        let (code, output) = cluster[0].cluster_command("recover n1 --accept-loss --within 120s");
        assert!(code == 0 && output.contains("RECOVERED"), "{output}");
        for key in &keys {
            wait_until("the key is readable again", || cluster[1].ask(&format!("GET {key}")) == "v");
        }
        wait_until("all three nodes are voters again", || {
            cluster[0].get("/v1/members").matches(r#""votes":true"#).count() == 3
        });
    }
}

#[test]
fn members_that_return_after_recover_are_fenced_and_can_be_replaced() {
    let mut cluster = start(3);
    fill(&cluster, "a");
    // The chains exclude n1, in changes that it never learns of.
    cluster[0].kill();
    wait_until("the others continue", || cluster[1].ask("SET cas:b v") == "OK");
    [1, 2].into_iter().for_each(|at| cluster[at].kill());
    cluster[0].spawn();
    cluster.wait_for_status("the status recommends recovery", |_, output| output.contains("cluster recover n1"));
    wait_until("n1 continues alone", || {
        cluster[0].cluster_command("recover n1 --accept-loss --within 8s");
        cluster[0].http("GET /readyz").status == 200
    });
    for at in [1, 2] {
        cluster[at].spawn();
        cluster[at].wait_for_log("cluster recover has given up");
        assert!(cluster[at].ask("SET cas:lock v NX").starts_with("-CLUSTERDOWN"));
    }
    cluster.wait_for_status("the status names the next step", |code, output| {
        code != 0 && output.contains("quorate cluster replace n2")
    });
    for node in &cluster[1..] {
        wait_until("the member has set its data aside", || {
            cluster[0].cluster_command(&format!("replace {} --within 3s", node.name));
            node.path("data/aside-1").exists()
        });
    }
    let (code, output) = cluster[0].cluster_command("recover n1 --accept-loss --within 120s");
    assert!(code == 0 && output.contains("RECOVERED"), "{output}");
    let keys = fill(&cluster, "c");
    keys.iter().for_each(|key| wait_until("n3 has the key", || cluster[2].ask(&format!("GET {key}")) == "v"));
}

#[test]
fn remove_lost_refuses_a_running_member_and_accepts_it_once_stopped() {
    let mut cluster = start(4);
    let (code, output) = cluster[0].cluster_command("remove n4 --lost --within 5s");
    assert!(code == 2 && output.contains("n4 is still running"), "{output}");
    for at in [0, 3] {
        wait_until("the node also rejects the command", || {
            cluster[at].ask("Q.REMOVE n4 LOST").starts_with("-ERR n4 is still running")
        });
    }
    assert!(!cluster[0].get("/v1/members").contains(r#""leaving":true"#));
    cluster[3].kill();
    let (code, output) = cluster[0].cluster_command("remove n4 --lost --within 120s");
    assert!(code == 0 && output.contains("GONE"), "{output}");
}

#[test]
fn key_listing_is_complete_or_fails() {
    let mut cluster = start(3);
    let mut keys = fill(&cluster, "a");
    assert_listed(&cluster, &keys);

    // n3 misses writes, and keys are listed before it has caught up.
    cluster[2].kill();
    keys.extend(fill(&cluster, "b"));
    assert_listed(&cluster, &keys);
    cluster[2].spawn();
    assert_listed(&cluster, &keys);
    cluster.wait_for_status("n3 is in sync", |_, output| output.starts_with("OK"));

    // A node with an empty disk refuses to list keys, both before it is admitted and while it is being rebuilt.
    wipe(&mut cluster[1]);
    cluster[1].spawn();
    cluster.wait_for_status("n2 has requested to rejoin", |_, output| output.contains("quorate cluster replace n2"));
    assert!(cluster[1].ask("SCAN 0").starts_with("-CLUSTERDOWN"));
    assert_listed(&cluster, &keys);
    cluster[2].kill();
    assert_eq!(list_keys(&cluster), None, "one replica of three may have missed a write");
    cluster[2].spawn();
    wait_until("n2 lists its replicas again", || {
        cluster[0].ask("Q.ADMIT n2");
        let page = cluster[1].ask("SCAN 0 COUNT 10000 LOCAL");
        let is_refused = page.starts_with('-');
        assert!(
            is_refused || keys.iter().all(|key| page.split([' ', ',', '[', ']']).any(|word| word == key)),
            "{page}"
        );
        !is_refused
    });
}

#[test]
fn scan_shows_a_chain_write_as_soon_as_it_is_acknowledged() {
    let cluster = start(1);
    for round in 0..10 {
        let scan = format!("SCAN 0 MATCH cas:{round} COUNT 10000");
        wait_until("the write is acknowledged", || cluster[0].ask(&format!("SET cas:{round} v")) == "OK");
        assert!(cluster[0].ask(&scan).ends_with(&format!("[cas:{round}]]")));
        assert_eq!(cluster[0].call(&["DEL", &format!("cas:{round}")]), Reply::Integer(1));
        assert!(cluster[0].ask(&scan).ends_with("[]]"));
    }
}
