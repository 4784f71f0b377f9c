//! Cluster tests with three server processes on loopback, using real sockets, real files in a temporary directory and
//! real kills.
#![cfg(feature = "store")]

mod clocks;
#[cfg(target_os = "linux")]
mod disks;
mod harness;

use harness::{Cluster, Reply, TIMEOUT, invalid_peer_traffic};
use std::time::Duration;

#[test]
fn write_is_readable_on_all_nodes_and_survives_kills() {
    // Three kinds of key: a linearizable register; a chain, which loses its head, middle and tail in turn; and an LWW
    // key. The later LWW write wins only if clocks and timestamps preserve real-time order, which they must on one
    // machine.
    for key in ["lin:k", "cas:k", "k"] {
        assert_key_survives_kills(key);
    }
}

fn assert_key_survives_kills(key: &str) {
    let mut cluster = Cluster::start(3);
    assert_eq!(cluster.client(0).request(&["SET", key, "one"]), Reply::status("OK"));
    for node in 0..3 {
        assert_eq!(cluster.client(node).request(&["GET", key]), Reply::bulk("one"), "node {node}");
    }
    for victim in 0..3 {
        let (alive, value) = ((victim + 1) % 3, format!("without {victim}"));
        cluster.kill(victim);
        assert_eq!(cluster.client(alive).request(&["SET", key, &value]), Reply::status("OK"));
        assert_eq!(cluster.client((victim + 2) % 3).request(&["GET", key]), Reply::bulk(&value));
        cluster.restart(victim);
        cluster.wait_for(victim, TIMEOUT, &["GET", key], &Reply::bulk(&value));
        // Wait until a node that was removed from a chain has rejoined it before killing the next one.
        cluster.wait_for_reply_containing(alive, &["INFO", "quorate"], &["cluster_state:ok"]);
    }
    for node in 0..3 {
        cluster.kill(node);
    }
    for node in 0..3 {
        cluster.restart(node);
    }
    cluster.wait_for(1, TIMEOUT, &["GET", key], &Reply::bulk("without 2"));
}

#[test]
fn concurrent_writes_remain_siblings_until_merged() {
    let mut cluster = Cluster::start(3);
    for (node, value) in ["apple", "pear"].into_iter().enumerate() {
        assert_eq!(cluster.client(node).request(&["SET", "sib:cart", value]), Reply::status("OK"));
    }
    let read = |cluster: &Cluster, node| {
        let Reply::Array(fields) = cluster.client(node).request(&["Q.GET", "sib:cart", "META"]) else {
            panic!("expected a map")
        };
        let Reply::Array(mut values) = fields[1].clone() else { panic!("expected a list of values") };
        values.sort_by_key(|value| format!("{value:?}"));
        let Reply::Bulk(token) = fields[5].clone() else { panic!("expected a context token") };
        (values, token)
    };
    let both = vec![Reply::bulk("apple"), Reply::bulk("pear")];
    assert_eq!(read(&cluster, 2).0, both);
    // Restart all nodes, so that the siblings must come from disk.
    for node in 0..3 {
        cluster.kill(node);
    }
    for node in 0..3 {
        cluster.restart(node);
    }
    cluster.wait_for(0, TIMEOUT, &["EXISTS", "sib:cart"], &Reply::status("1"));
    let (values, token) = read(&cluster, 0);
    assert_eq!(values, both);
    cluster.kill(2);
    let merged = cluster.client(1).request(&["Q.PUT", "sib:cart", "apple, pear", "CTX", &token]);
    assert!(!merged.is_error(), "{merged:?}");
    assert_eq!(read(&cluster, 0).0, [Reply::bulk("apple, pear")]);
    let other_key = cluster.client(1).request(&["Q.PUT", "sib:other", "x", "CTX", &token]);
    assert!(other_key.is_error(), "a context token must be valid only for its own key: {other_key:?}");
}

#[test]
fn waitsync_succeeds_only_when_all_replicas_hold_the_key() {
    let mut cluster = Cluster::start(3);
    let mut client = cluster.client(0);
    assert_eq!(client.request(&["Q.WAITSYNC", "k", "2000"]), Reply::Missing);
    client.request(&["SET", "k", "v"]);
    let version = client.request(&["Q.VERSION", "k"]);
    assert_eq!(client.request(&["Q.WAITSYNC", "k", "2000"]), version);
    assert_eq!(client.request(&["Q.MISSED", "k"]), Reply::Array(Vec::new()));
    cluster.kill(2);
    client.request(&["SET", "k", "w"]);
    assert!(
        client.request(&["Q.WAITSYNC", "k", "300"]).is_error(),
        "Q.WAITSYNC must fail while one of three replicas is down"
    );
    assert!(client.request(&["Q.WAITSYNC", "k", "soon"]).is_error());
}

#[test]
fn large_value_and_long_pipeline_round_trip() {
    let cluster = Cluster::start(3);
    let large = "v".repeat(1 << 20);
    assert_eq!(cluster.client(0).request(&["SET", "large", &large]), Reply::status("OK"));
    assert_eq!(cluster.client(1).request(&["GET", "large"]), Reply::bulk(&large));
    let mut client = cluster.client(2);
    let values: Vec<(String, String)> = (0..3_000).map(|at| (format!("key{at}"), format!("value {at}"))).collect();
    values.iter().for_each(|(key, value)| client.send(&["SET", key, value]));
    values.iter().for_each(|_| assert_eq!(client.receive(), Reply::status("OK")));
    let mut other = cluster.client(0);
    values.iter().for_each(|(key, _)| other.send(&["GET", key]));
    values.iter().for_each(|(_, value)| assert_eq!(other.receive(), Reply::bulk(value)));
}

#[test]
#[cfg(target_os = "linux")]
fn client_that_does_not_read_replies_uses_bounded_memory() {
    const REQUEST_COUNT: usize = 300;
    let cluster = Cluster::start(3);
    let large = "v".repeat(1 << 20);
    assert_eq!(cluster.client(0).request(&["SET", "large", &large]), Reply::status("OK"));
    let before = cluster.resident_bytes(0);
    let mut slow_reader = cluster.client(0);
    (0..REQUEST_COUNT).for_each(|_| slow_reader.send(&["GET", "large"]));
    // Other clients are served meanwhile, and the node buffers no more than its per-connection limits allow.
    for at in 0..50 {
        assert_eq!(cluster.client(0).request(&["SET", &format!("k{at}"), "v"]), Reply::status("OK"));
        std::thread::sleep(Duration::from_millis(20));
    }
    let grown = cluster.resident_bytes(0).saturating_sub(before);
    assert!(grown < 100 << 20, "memory grew by {} MiB for unread replies", grown >> 20);
    // The client was throttled, not disconnected: all replies arrive once it starts reading.
    (0..REQUEST_COUNT)
        .for_each(|at| assert!(slow_reader.receive() == Reply::bulk(&large), "wrong reply to request {at}"));
}

#[test]
fn invalid_peer_traffic_closes_only_that_connection() {
    let cluster = Cluster::start(3);
    assert_eq!(cluster.client(0).request(&["SET", "k", "v"]), Reply::status("OK"));
    for (name, bytes, log_message) in invalid_peer_traffic(&cluster) {
        assert!(cluster.peer_port_closes_after(1, &bytes), "{name}: the connection must be closed");
        cluster.wait_for_log(1, log_message);
        assert_eq!(cluster.client(1).request(&["GET", "k"]), Reply::bulk("v"), "{name}: the node must keep serving");
    }
}

#[test]
fn wiped_node_does_not_serve_even_after_new_bootstrap() {
    let mut cluster = Cluster::start(3);
    assert_eq!(cluster.client(0).request(&["SET", "k", "v"]), Reply::status("OK"));
    cluster.kill(2);
    cluster.wipe(2);
    cluster.bootstrap = false;
    cluster.restart(2);
    let reply = cluster.client(2).request(&["GET", "k"]);
    assert!(reply.is_error(), "a node that lost its disk must not serve requests: {reply:?}");
    assert_eq!(cluster.client(1).request(&["GET", "k"]), Reply::bulk("v"), "the other nodes must keep serving");
    cluster.kill(2);
    cluster.wipe(2);
    cluster.bootstrap = true;
    cluster.restart(2);
    cluster.wait_for_log(2, "was bootstrapped again");
    let reply = cluster.client(2).request(&["GET", "k"]);
    assert!(reply.is_error(), "the node must be fenced, because its peers know an earlier incarnation: {reply:?}");
    assert_eq!(cluster.client(1).request(&["GET", "k"]), Reply::bulk("v"), "the other nodes must keep serving");
}

#[test]
fn graceful_shutdown_answers_accepted_requests_and_needs_no_wal_replay() {
    let mut cluster = Cluster::start(3);
    let mut client = cluster.client(0);
    (0..500).for_each(|at| client.send(&["SET", &format!("k{at}"), "v"]));
    assert_eq!(client.receive(), Reply::status("OK"));
    cluster.terminate(0);
    // Requests read before the shutdown are answered; then the connection closes.
    let answered = 1 + (1..500).take_while(|_| client.try_receive() == Some(Reply::status("OK"))).count();
    assert!(cluster.wait_exit(0).success(), "a graceful shutdown must exit successfully: {}", cluster.log(0));
    cluster.restart(0);
    assert!(cluster.log(0).contains("replayed 0"), "{}", cluster.log(0));
    cluster.wait_for(0, TIMEOUT, &["GET", &format!("k{}", answered - 1)], &Reply::bulk("v"));
}

#[test]
fn locked_or_foreign_data_directory_is_rejected_with_a_reason() {
    let mut cluster = Cluster::start(3);
    let message = cluster.run_on_directory_of(0, 0);
    assert!(message.contains("in use by another process"), "{message}");
    // The directory stays locked when it is reached through a symlink, and when its lock file has been deleted.
    std::fs::remove_file(cluster.directory(0).join("log/LOCK")).unwrap();
    std::os::unix::fs::symlink(cluster.directory(0), cluster.directory(7)).unwrap();
    for path in [0, 7] {
        let message = cluster.run_on_directory_of(0, path);
        assert!(message.contains("in use by another process"), "{message}");
    }
    let until = std::time::Instant::now() + Duration::from_secs(60);
    while !cluster.directory(1).join("tree.ledger").exists() {
        assert!(std::time::Instant::now() < until, "the node must persist its identity");
        std::thread::sleep(Duration::from_millis(10));
    }
    cluster.kill(1);
    let message = cluster.run_on_directory_of(2, 1);
    assert!(message.contains("belongs to n2") && message.contains("n3"), "{message}");
    cluster.engine = "memory";
    let message = cluster.run_on_directory_of(1, 1);
    assert!(message.contains("would start empty and ignore it"), "{message}");
    cluster.engine = "lsm";
    std::fs::remove_dir_all(cluster.directory(1).join("log")).unwrap();
    cluster.restart(1);
    cluster.wait_for_log(1, "acknowledged state may be lost");
    assert!(cluster.client(1).request(&["GET", "k"]).is_error(), "a node that lost its WAL must be fenced");
}

#[test]
fn node_exits_with_a_reason_when_its_data_directory_is_removed() {
    let mut cluster = Cluster::start(3);
    let [deleted, moved, exchanged] = [0, 1, 2].map(|node| cluster.directory(node));
    // The running node may create a new file during the deletion.
    while deleted.exists() {
        let _ = std::fs::remove_dir_all(&deleted);
    }
    std::fs::rename(&moved, moved.with_extension("elsewhere")).unwrap();
    std::fs::rename(exchanged.join("log"), exchanged.join("old")).unwrap();
    std::fs::create_dir(exchanged.join("log")).unwrap();
    for node in 0..3 {
        assert!(!cluster.wait_exit(node).success());
        cluster.wait_for_log(node, "was deleted, moved or replaced while this process was using it");
    }
}

#[test]
fn in_memory_node_does_not_serve_after_restart() {
    let mut cluster = Cluster::start_in_memory(3);
    assert_eq!(cluster.client(0).request(&["SET", "k", "v"]), Reply::status("OK"));
    assert_eq!(cluster.client(2).request(&["GET", "k"]), Reply::bulk("v"));
    cluster.kill(1);
    cluster.restart(1);
    cluster.wait_for_log(1, "was bootstrapped again");
    assert!(
        cluster.client(1).request(&["GET", "k"]).is_error(),
        "an in-memory node loses its identity on restart and must not serve"
    );
    assert_eq!(cluster.client(2).request(&["GET", "k"]), Reply::bulk("v"));
}

#[test]
fn paused_member_is_reported_unreachable_until_it_resumes() {
    let cluster = Cluster::start(3);
    let wait_for_info = |wanted: &[&str]| cluster.wait_for_reply_containing(0, &["INFO", "quorate"], wanted);
    wait_for_info(&["cluster_state:ok", "members_reachable:3", "member_n2:state=up,"]);
    // The kernel still acknowledges TCP segments for a stopped process, so only the lack of messages reveals the
    // failure.
    cluster.signal(1, "-STOP");
    wait_for_info(&["cluster_state:degraded", "members_unreachable:n2 (silent)\r", "members_reachable:2"]);
    cluster.wait_for_log(0, "cannot reach n2 (silent); every partition has its quorum");
    cluster.signal(2, "-STOP");
    wait_for_info(&["cluster_state:fail", "members_unreachable:n2 (silent), n3 (silent)\r"]);
    cluster.wait_for_reply_containing(0, &["CLUSTER", "INFO"], &["cluster_state:fail", "cluster_slots_ok:0\r"]);
    cluster.wait_for_log(0, "64 of 64 partitions have no quorum");
    // Most requests are never sent: they fail well before their timeout and report that they had no effect.
    let refused = "have 1 need 2 (cannot reach n2 (silent), n3 (silent); nothing was done)";
    for key in ["k", "lin:k"] {
        let mut probe = cluster.client(0);
        probe.send(&["SET", key, "v"]);
        cluster.wait_for_reply_containing(0, &["SET", key, "v"], &[refused]);
    }
    cluster.signal(1, "-CONT");
    wait_for_info(&["cluster_state:degraded", "member_n2:state=up,"]);
    cluster.signal(2, "-CONT");
    wait_for_info(&["cluster_state:ok", "members_unreachable:\r"]);
    cluster.wait_for_log(0, "all members are reachable again");
}

#[test]
fn bootstrap_reports_the_members_it_waits_for() {
    let mut cluster = Cluster::prepare(3, "lsm");
    cluster.restart(0);
    cluster.restart(1);
    cluster.wait_for_reply_containing(0, &["GET", "k"], &["LOADING", "waiting for n3 at 127.0.0.1:"]);
    cluster.wait_for_reply_containing(1, &["INFO"], &["cluster_state:fail", "founding_waits_for:n3 at 127.0.0.1:"]);
    cluster.wait_for_log(1, "requires every member to connect once; waiting for n3 at");
    cluster.restart(2);
    cluster.wait_for(0, Duration::from_secs(60), &["SET", "k", "v"], &Reply::status("OK"));
    cluster.wait_for_reply_containing(1, &["INFO"], &["cluster_state:ok", "founding_waits_for:\r"]);
}

#[test]
fn node_of_another_cluster_is_logged_once_on_both_sides() {
    let cluster = Cluster::start(3);
    // n1 keeps reconnecting to n2 and logs the identity of the peer that answers; n2 logs the identity of the caller.
    let foreign_node = cluster.run_as_other_cluster(0);
    foreign_node.wait_for_log("n2 of cluster \"test\" failed: the peer belongs to");
    cluster.wait_for_log(1, "n1 of cluster \"elsewhere\": the peer belongs to");
    cluster.wait_for_log(2, "n1 of cluster \"elsewhere\": the peer belongs to");
    // The foreign node reconnects at least once a second.
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(cluster.log(1).matches("elsewhere").count(), 1, "{}", cluster.log(1));
    assert_eq!(foreign_node.log().matches("n2 of cluster").count(), 1, "{}", foreign_node.log());
    assert_eq!(cluster.client(1).request(&["SET", "k", "v"]), Reply::status("OK"), "the cluster must keep serving");
}

/// One node's wall clock is temporarily off by an hour. Every acknowledged write must be readable on all nodes.
#[test]
fn skewed_clock_is_reported_and_loses_no_write() {
    let Some(cluster) = Cluster::start_with_fake_clocks(3) else { return eprintln!("skipped: no libfaketime") };
    let keys: Vec<String> = (0..40).map(|at| format!("k{at}")).collect();
    for ahead in [3_600, -3_600] {
        let skew_message = if ahead > 0 { "s ahead of most other members" } else { "s behind most other members" };
        keys.iter().for_each(|key| assert_eq!(cluster.client(1).request(&["SET", key, "before"]), Reply::status("OK")));
        cluster.set_clock_offset(0, ahead);
        cluster.wait_for_reply_containing(0, &["SET", "k0", "never"], &["TRYAGAIN this node's clock is", skew_message]);
        cluster.wait_for_reply_containing(
            0,
            &["INFO", "quorate"],
            &["cluster_state:degraded", "clock_state:this node", skew_message],
        );
        cluster.wait_for_log(0, skew_message);
        for (at, key) in keys.iter().enumerate() {
            let via = at % 3;
            let answer = cluster.client(via).request(&["SET", key, "during"]);
            assert_eq!(answer.is_error(), via == 0, "{key}: {answer:?}");
            let expected = if via == 0 { "before" } else { "during" };
            (0..3).for_each(|node| {
                assert_eq!(cluster.client(node).request(&["GET", key]), Reply::bulk(expected), "{key}")
            });
        }
        assert_eq!(
            cluster.client(0).request(&["SET", "lin:k", "v"]),
            Reply::status("OK"),
            "linearizable registers must not depend on the wall clock"
        );
        cluster.set_clock_offset(0, 0);
        cluster.wait_for(0, TIMEOUT, &["SET", "k0", "after"], &Reply::status("OK"));
        cluster.wait_for_reply_containing(0, &["INFO", "quorate"], &["cluster_state:ok", "clock_state:ok"]);
        delete_and_assert_missing(&cluster, &keys);
    }
}

/// Two of three wall clocks are wrong by the same amount, so they pass the skew check and assign timestamps an hour
/// ahead.
#[test]
fn values_written_by_a_skewed_majority_can_be_overwritten() {
    let Some(cluster) = Cluster::start_with_fake_clocks(3) else { return eprintln!("skipped: no libfaketime") };
    let keys: Vec<String> = (0..20).map(|at| format!("k{at}")).collect();
    [0, 1].into_iter().for_each(|node| cluster.set_clock_offset(node, 3_600));
    cluster.wait_for_reply_containing(2, &["SET", "k0", "never"], &["s behind most other members"]);
    for key in &keys {
        cluster.wait_for(0, TIMEOUT, &["SET", key, "from the future"], &Reply::status("OK"));
    }
    [0, 1].into_iter().for_each(|node| cluster.set_clock_offset(node, 0));
    for (at, key) in keys.iter().enumerate() {
        // The first write may discover the future timestamp and return an error. A write is never acknowledged and then
        // lost.
        let via = at % 3;
        cluster.wait_for(via, TIMEOUT, &["SET", key, "after"], &Reply::status("OK"));
        (0..3).for_each(|node| assert_eq!(cluster.client(node).request(&["GET", key]), Reply::bulk("after"), "{key}"));
    }
    delete_and_assert_missing(&cluster, &keys);
}

fn delete_and_assert_missing(cluster: &Cluster, keys: &[String]) {
    for (at, key) in keys.iter().enumerate() {
        assert_eq!(cluster.client(at % 3).request(&["DEL", key]), Reply::status("1"), "{key}");
        (0..3).for_each(|node| assert_eq!(cluster.client(node).request(&["GET", key]), Reply::Missing, "{key}"));
    }
}

/// Not a test: the entry point of the child processes.
#[test]
#[ignore = "started as a child process by the other tests"]
fn one_node() {
    harness::serve_from_env();
}
