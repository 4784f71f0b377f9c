//! Tests of members that run on stale or damaged data: they are fenced, no peer counts them as a replica, and an
//! operator can replace them.

use std::fs;

use super::start;
use crate::support::files::copy_directory;
use crate::support::{Addresses, Cluster, wait_until};

fn put(cluster: &Cluster, key: &str) {
    let put = format!("put {key} v --level all");
    wait_until("every member has stored the key", || cluster[0].client_command(&put).0 == 0);
}

/// Returns a cluster in which n3 runs on a backup of its data directory that predates the key `later`.
pub(super) fn start_with_restored_member() -> Cluster {
    let mut cluster = start(3);
    let (data, older) = (cluster[2].path("data"), cluster[2].path("older"));
    cluster[2].kill();
    copy_directory(&data, &older);
    cluster[2].bootstrap();
    put(&cluster, "later");
    cluster[2].kill();

    copy_directory(&older, &data);
    cluster[2].bootstrap();
    cluster.wait_for_status("n3 is fenced", |_, output| output.contains("an old copy was restored"));
    cluster
}

fn wait_for_members_up(cluster: &Cluster, at: usize, up: usize) {
    let line = format!("\nquorate_cluster_members{{state=\"up\"}} {up}\n");
    wait_until(&line, || cluster[at].get("/metrics").contains(&line));
}

#[test]
fn member_restored_from_old_backup_is_not_counted_as_up() {
    let mut cluster = start_with_restored_member();
    for (at, up) in [(0, 2), (1, 2), (2, 0)] {
        wait_for_members_up(&cluster, at, up);
        assert!(cluster[at].get("/metrics").contains("\nquorate_cluster_failures_tolerated 0\n"));
    }
    let output = cluster
        .wait_for_status("no further failure is tolerated", |_, output| output.contains("no other member may fail"));
    assert!(output.starts_with("DEGRADED") && !output.contains("check the network"), "{output}");
    // A restart clears n1's in-memory record that n3 is fenced.
    cluster[0].kill();
    cluster[0].bootstrap();
    cluster.wait_for_status("n1 is up again", |code, output| code != 69 && output.starts_with("DEGRADED"));
    wait_for_members_up(&cluster, 0, 2);
    cluster[1].kill();
    let output = cluster.wait_for_status("there is no quorum", |_, output| output.starts_with("FAIL"));
    assert!(!output.contains("every key can be read and written"), "{output}");
}

#[test]
fn rejected_clone_does_not_affect_the_real_member() {
    let mut cluster = start(3);
    cluster[0].kill();
    let mut twin = cluster[0].substitute();
    twin.addresses = Addresses::unused();
    copy_directory(&cluster[0].path("data"), &twin.path("data"));
    cluster[0].bootstrap();
    put(&cluster, "later");
    // n1 initiates the connections to all other members, and so does its clone.
    let twin = cluster.spawn(twin);
    cluster[twin].wait_for_log("refuses it");
    wait_for_members_up(&cluster, twin, 0);
    wait_until("the status is OK even when queried through the clone", || {
        cluster[twin].cluster_command("status").1.starts_with("OK")
    });
    let (code, output) = cluster[twin].cluster_command("replace n1");
    assert!(code == 0 && !output.contains("aside"), "the real member is intact and must not be replaced: {output}");
    assert!([twin, 0].iter().all(|at| !cluster[*at].path("data/aside-1").exists()));
    put(&cluster, "beside-the-twin");
}

/// Replaces n3 through the admin port of node `admin`. Asserts that n3 then holds the key `later` and has moved its old
/// data aside.
pub(super) fn replace(cluster: &Cluster, admin: usize) {
    let output = cluster.wait_for_status("the status suggests the replace command", |_, output| {
        output.contains("quorate cluster replace n3")
    });
    assert!(output.contains(" refused "), "{output}");
    let (code, output) = cluster[admin].cluster_command("replace n3 --within 2m");
    assert!(code == 0 && output.contains("WHOLE  n3"), "{output}");
    cluster.wait_for_status("all replicas are in sync", |_, output| output.starts_with("OK"));
    wait_until("n3 serves the key", || cluster[2].client_command("get later --level all") == (0, "v".to_owned()));
    assert!(cluster[2].path("data/aside-1/tree").exists());
    assert!(cluster[2].log().contains("data/aside-1"), "the log must name the directory that holds the old data");
}

#[test]
fn restored_member_rejoins_with_a_new_incarnation() {
    // n3 runs with `cluster.bootstrap` as usual, and the command is given only n3's admin address.
    replace(&start_with_restored_member(), 2);
}

#[test]
fn member_with_damaged_wal_is_fenced_until_replaced() {
    let mut cluster = start(3);
    let data = cluster[2].path("data");
    put(&cluster, "later");
    wait_until("n3 has persisted its WAL position", || data.join("tree.ledger").exists());
    cluster[2].kill();
    fs::remove_dir_all(data.join("log")).unwrap();
    cluster[2].bootstrap();
    let output = cluster
        .wait_for_status("n3 reports why it is fenced", |_, output| output.contains("acknowledged state may be lost"));
    assert!(!output.starts_with("OK"), "{output}");
    wait_for_members_up(&cluster, 0, 2);
    replace(&cluster, 0);
}

#[test]
fn healthy_member_rejects_rejoin_command() {
    let cluster = start(3);
    for (name, answer) in [("n1", "-ERR n1 has not been refused"), ("n2", "-ERR wrong node: this node is named 'n1'")] {
        let output = cluster[0].ask(&format!("Q.REJOIN {name}"));
        assert!(output.starts_with(answer), "{output}");
    }
}
