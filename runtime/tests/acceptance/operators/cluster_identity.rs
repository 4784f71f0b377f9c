//! A cluster keeps its identity through any change of members, and is never mistaken for another one with the same
//! configuration.

use std::assert_matches;
use std::fs;

use super::backup_restore::{put, start_scanning};
use super::{advertising, configure, wipe};
use crate::support::files::copy_directory;
use crate::support::{Cluster, Node, Reply, wait_until};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];

fn identity(cluster: &Cluster, at: usize) -> String {
    cluster[at].call(&["Q.CLUSTER"]).field("identity").text()
}

fn restart(node: &mut Node) {
    node.spawn();
    node.wait_until_listening();
}

fn wait_until_saved(cluster: &Cluster, at: usize, identity: &str) {
    let file = cluster[at].path("data/cluster-identity");
    wait_until("the identity is saved", || {
        fs::read(&file).is_ok_and(|it| String::from_utf8_lossy(&it).contains(identity))
    });
}

#[test]
fn identity_outlasts_every_disk_and_damage_to_its_file() {
    let mut cluster = start_scanning(configure(3));
    wait_until("n1 knows all members", || identity(&cluster, 0).split(',').count() == 3);
    let original = identity(&cluster, 0);
    for (at, name) in NAMES.into_iter().enumerate() {
        wipe(&mut cluster[at]);
        restart(&mut cluster[at]);
        let (code, output) = cluster[(at + 1) % 3].cluster_command(&format!("replace {name} --within 60s"));
        assert_eq!(code, 0, "{output}");
        wait_until_saved(&cluster, at, &original);
    }
    (0..3).for_each(|at| cluster[at].kill());
    fs::write(cluster[0].path("data/cluster-identity"), "damaged").unwrap();
    (0..3).for_each(|at| restart(&mut cluster[at]));
    wait_until_saved(&cluster, 0, &original);
    cluster[0].call_until_ok(&[b"Q.PUT", b"k", b"v", b"CLUSTER", original.as_bytes()]);
}

#[test]
fn identity_is_derived_from_a_store_that_has_no_file_for_it() {
    let mut cluster = start_scanning(configure(3));
    wait_until("n2 knows all members", || identity(&cluster, 1).split(',').count() == 3);
    let original = identity(&cluster, 1);
    wait_until_saved(&cluster, 1, &original);
    (0..3).for_each(|at| cluster[at].kill());
    fs::remove_file(cluster[1].path("data/cluster-identity")).unwrap();
    restart(&mut cluster[1]);
    assert_eq!(identity(&cluster, 1), original);
}

#[test]
fn member_of_a_cluster_with_the_same_configuration_is_kept_out() {
    let (mut blue, mut green) = (start_scanning(configure(3)), start_scanning(configure(3)));
    put(&blue, b"blue", b"v", &[b"LEVEL", b"all"]);
    let (code, output) = blue[0].cluster_command(&format!("status --admin {}", green[1].addresses.admin));
    assert!(code == 2 && output.contains("belongs to another cluster"), "{output}");
    // The other cluster has committed changes that this one must not apply.
    let (code, output) = green[0].cluster_command("rebalance pause");
    assert_eq!(code, 0, "{output}");
    wait_until("n3 has applied the change", || green[2].get("/v1/status").contains("\"rebalancing_paused\":true"));

    blue[2].kill();
    green[2].kill();
    copy_directory(&green[2].path("data"), &blue[2].path("data"));
    restart(&mut blue[2]);
    blue.wait_for_status("the status names the mistake", |_, output| output.contains("belong to two clusters"));
    let (_, output) = blue[0].cluster_command("status --format json");
    let status: serde_json::Value = serde_json::from_str(&output).unwrap();
    assert!(status["rebalancing_paused"] == false && status["members"][2]["node"].is_null(), "{status}");
    put(&blue, b"later", b"v", &[]);
}

#[test]
fn commands_do_not_follow_an_advertised_address_into_another_cluster() {
    let mut green = start_scanning(configure(1));
    let blue = green.spawn(advertising(green[0].addresses.client));
    green[blue].wait_for_reply(&["SET", "k", "v"], &Reply::ok());
    green[blue].wait_until_finalized();
    let (code, output) = green[blue].cluster_command("rebalance pause --within 1s");
    assert_matches!(code, 69 | 75, "{code} {output}");
    assert!(green[0].get("/v1/status").contains("\"rebalancing_paused\":false"));
    let (_, output) = green[blue].client_command("key explain k");
    assert!(output.contains("belongs to another cluster"), "{output}");
    let identity = identity(&green, blue);
    for command in ["Q.GET k", "Q.PUT k v", "Q.DEL k", "Q.SCAN 0"] {
        let reply = green[0].ask(&format!("{command} CLUSTER {identity}"));
        assert!(reply.starts_with("-WRONGCLUSTER"), "{command}: {reply}");
    }
}

#[test]
fn tokens_of_a_cluster_with_the_same_configuration_supersede_nothing_and_return_nothing_older() {
    let (blue, green) = (start_scanning(configure(1)), start_scanning(configure(1)));
    put(&green, b"sib:k", b"green", &[]);
    put(&blue, b"sib:k", b"blue", &[]);
    let context = blue[0].call_until_ok(&[b"Q.GET", b"sib:k", b"META"]).field("ctx").text();
    put(&green, b"sib:k", b"later", &[b"CTX", context.as_bytes()]);
    assert_eq!(green[0].ask("Q.SIBLINGS sib:k"), "[later, green]");

    put(&green, b"k", b"older", &[]);
    let token = blue[0].resp().pipeline(["Q.SESSION", "SET k newer", "Q.SESSION"])[2].text();
    let replies = green[0].resp().pipeline([&format!("Q.SESSION TOKEN {token}"), "Q.GET k TIMEOUT 100"]);
    assert!(replies[0] == Reply::ok() && replies[1].is_error(), "{replies:?}");
}
