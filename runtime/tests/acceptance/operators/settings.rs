//! Tests that settings which differ between members are reported.

use super::start;
use crate::support::{Node, Reply, wait_until};

#[test]
fn differing_settings_are_reported_and_a_changed_lease_delays_the_start() {
    let mut cluster = start(3);
    cluster[2].kill();
    cluster[2].spawn_with(&["timeouts.lease=2s", "storage.max_value=1KiB"]);
    let output = cluster.wait_for_status("the status names the differing setting", |_, output| {
        output.contains("timeouts.lease differs")
    });
    assert!(output.contains("0s on n1, n2") && output.contains("2s on n3"), "{output}");
    assert!(output.contains("storage.max_value differs") && !output.contains("timeouts.election differs"), "{output}");
    wait_until("n1 logs the difference", || cluster[0].log().contains("or timeouts.election: n3"));

    cluster[2].kill();
    cluster[2].spawn();
    cluster.wait_for_status("the settings are equal on all members", |_, output| {
        output.starts_with("OK") && !output.contains("differs")
    });
    assert!(cluster[2].log().contains("this node starts in 2.3 s"), "{}", cluster[2].log());

    cluster[2].kill();
    cluster[2].spawn();
    wait_until("n3 serves requests", || cluster[2].log().contains("serving"));
    assert!(!cluster[2].log().contains("lease.wait"), "unchanged settings must not delay the start");
}

#[test]
fn reload_reports_as_changed_only_what_it_applies() {
    let mut cluster = start(1);
    cluster[0].set("limits.hints", "1KiB");
    cluster[0].set("limits.refill", "5%");
    cluster[0].set("limits.max_batch", 7);
    cluster[0].set("timeouts.idle_client", "1h");
    cluster[0].reload();
    wait_until("the file is reloaded", || cluster[0].log().contains("need a restart"));
    let log = cluster[0].log();
    assert!(log.contains("changed: timeouts.idle_client, limits.max_batch\""), "{log}");
    assert!(log.contains("need a restart: limits.hints, limits.refill\""), "{log}");
}

#[test]
fn chain_writes_to_one_disk_only_if_every_member_allows_it() {
    const WEAK: &[&str] = &["cluster.chain_members_min=1"];
    let mut cluster = start(2);
    cluster.iter().for_each(Node::wait_until_finalized);
    cluster[0].kill();
    cluster[0].spawn_with(WEAK);
    cluster.wait_for_status("the status names the difference, and no risk", |_, output| {
        output.starts_with("OK") && output.contains("the highest value applies") && !output.contains("min is 1")
    });
    cluster[0].wait_for_reply(&["SET", "cas:key", "two disks"], &Reply::ok());

    // The first of two members is the only voter, so it can exclude the other.
    cluster[1].kill();
    let refusal = ["have 1 need 2", "nothing was done", "cluster.chain_members_min"];
    cluster[0].wait_for_reply_containing(&["SET", "cas:{key}other", "one disk"], &refusal);
    cluster[0].wait_for_reply(&["GET", "cas:key"], &Reply::bulk("two disks"));

    cluster[1].spawn_with(WEAK);
    cluster.wait_for_status("the status warns", |_, output| output.contains("chain_members_min is 1"));
    cluster[1].kill();
    cluster[0].wait_for_reply(&["SET", "cas:key", "one disk"], &Reply::ok());
}
