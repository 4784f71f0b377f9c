//! Cluster tests with three server processes on loopback, using real sockets, real files in a temporary directory and
//! real kills.

mod clocks;
#[cfg(target_os = "linux")]
mod damaged_tables;
mod disks;
mod peers;

use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;

use crate::support::{Addresses, Cluster, Node, Reply, wait_until};

/// Configures a cluster whose nodes bootstrap it at every start, as those of a careless operator do.
fn configure(size: usize) -> Cluster {
    Cluster::new(size).set("cluster.bootstrap", true).set("cluster.partitions", 64).set("storage.memtable", "16MiB")
}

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
    let mut cluster = configure(3).start_warm();
    assert_eq!(cluster[0].call(&["SET", key, "one"]), Reply::ok());
    for node in 0..3 {
        assert_eq!(cluster[node].call(&["GET", key]), Reply::bulk("one"), "node {node}");
    }
    for victim in 0..3 {
        let (alive, value) = ((victim + 1) % 3, format!("without {victim}"));
        cluster[victim].kill();
        assert_eq!(cluster[alive].call(&["SET", key, &value]), Reply::ok());
        assert_eq!(cluster[(victim + 2) % 3].call(&["GET", key]), Reply::bulk(&value));
        cluster[victim].restart();
        cluster[victim].wait_for_reply(&["GET", key], &Reply::bulk(&value));
        // Wait until a node that was removed from a chain has rejoined it before killing the next one.
        cluster[alive].wait_for_reply_containing(&["INFO", "quorate"], &["cluster_state:ok"]);
    }
    cluster.iter_mut().for_each(Node::kill);
    cluster.iter_mut().for_each(Node::restart);
    cluster[1].wait_for_reply(&["GET", key], &Reply::bulk("without 2"));
}

#[test]
fn concurrent_writes_remain_siblings_until_merged() {
    let mut cluster = configure(3).start_warm();
    for (node, value) in ["apple", "pear"].into_iter().enumerate() {
        assert_eq!(cluster[node].call(&["SET", "sib:cart", value]), Reply::ok());
    }
    let read = |cluster: &Cluster, node: usize| {
        let reply = cluster[node].call(&["Q.GET", "sib:cart", "META"]);
        let mut values = reply.field("values").items().to_vec();
        values.sort_by_key(Reply::text);
        (values, reply.field("ctx").text())
    };
    let both = vec![Reply::bulk("apple"), Reply::bulk("pear")];
    assert_eq!(read(&cluster, 2).0, both);
    assert!(cluster[2].ask("GET sib:cart").starts_with("-ERR the key has 2 unmerged siblings"));
    let (code, output) = cluster[2].client_command("get sib:cart");
    assert!(code == 2 && output.contains("2 unmerged siblings"), "{output}");
    // Restart all nodes, so that the siblings must come from disk.
    cluster.iter_mut().for_each(Node::kill);
    cluster.iter_mut().for_each(Node::restart);
    cluster[0].wait_for_reply(&["EXISTS", "sib:cart"], &Reply::Integer(1));
    let (values, token) = read(&cluster, 0);
    assert_eq!(values, both);
    cluster[2].kill();
    let merged = cluster[1].call(&["Q.PUT", "sib:cart", "apple, pear", "CTX", &token]);
    assert!(!merged.is_error(), "{merged:?}");
    assert_eq!(read(&cluster, 0).0, [Reply::bulk("apple, pear")]);
    let other_key = cluster[1].call(&["Q.PUT", "sib:other", "x", "CTX", &token]);
    assert!(other_key.is_error(), "a context token must be valid only for its own key: {other_key:?}");
}

#[test]
fn waitsync_succeeds_only_when_all_replicas_hold_the_key() {
    let mut cluster = configure(3).start_warm();
    let mut client = cluster[0].resp();
    assert_eq!(client.call(&["Q.WAITSYNC", "k", "2000"]), Reply::Null);
    client.call(&["SET", "k", "v"]);
    let version = client.call(&["Q.VERSION", "k"]);
    assert_eq!(client.call(&["Q.WAITSYNC", "k", "2000"]), version);
    assert_eq!(client.call(&["Q.MISSED", "k"]), Reply::Array(Vec::new()));
    cluster[2].kill();
    client.call(&["SET", "k", "w"]);
    assert!(
        client.call(&["Q.WAITSYNC", "k", "300"]).is_error(),
        "Q.WAITSYNC must fail while one of three replicas is down"
    );
    assert!(client.call(&["Q.WAITSYNC", "k", "soon"]).is_error());
}

#[test]
fn large_value_and_long_pipeline_round_trip() {
    let cluster = configure(3).start_warm();
    let large = "v".repeat(1 << 20);
    assert_eq!(cluster[0].call(&["SET", "large", &large]), Reply::ok());
    assert_eq!(cluster[1].call(&["GET", "large"]), Reply::bulk(&large));
    let mut client = cluster[2].resp();
    let values: Vec<(String, String)> = (0..3_000).map(|at| (format!("key{at}"), format!("value {at}"))).collect();
    values.iter().for_each(|(key, value)| client.send(&["SET", key, value]));
    values.iter().for_each(|_| assert_eq!(client.receive(), Reply::ok()));
    let mut other = cluster[0].resp();
    values.iter().for_each(|(key, _)| other.send(&["GET", key]));
    values.iter().for_each(|(_, value)| assert_eq!(other.receive(), Reply::bulk(value)));
}

#[cfg(target_os = "linux")]
fn resident_bytes(node: &Node) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    resident.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
}

#[test]
#[cfg(target_os = "linux")]
fn client_that_does_not_read_replies_uses_bounded_memory() {
    const REQUEST_COUNT: usize = 300;
    let cluster = configure(3).start_warm();
    let large = "v".repeat(1 << 20);
    assert_eq!(cluster[0].call(&["SET", "large", &large]), Reply::ok());
    let before = resident_bytes(&cluster[0]);
    let mut slow_reader = cluster[0].resp();
    (0..REQUEST_COUNT).for_each(|_| slow_reader.send(&["GET", "large"]));
    // Other clients are served meanwhile, and the node buffers no more than its per-connection limits allow.
    for at in 0..50 {
        assert_eq!(cluster[0].call(&["SET", &format!("k{at}"), "v"]), Reply::ok());
        std::thread::sleep(Duration::from_millis(20));
    }
    let grown = resident_bytes(&cluster[0]).saturating_sub(before);
    assert!(grown < 100 << 20, "memory grew by {} MiB for unread replies", grown >> 20);
    // The client was throttled, not disconnected: all replies arrive once it starts reading.
    (0..REQUEST_COUNT)
        .for_each(|at| assert!(slow_reader.receive() == Reply::bulk(&large), "wrong reply to request {at}"));
}

#[test]
fn wiped_node_does_not_serve_even_after_new_bootstrap() {
    let mut cluster = configure(3).start_warm();
    assert_eq!(cluster[0].call(&["SET", "k", "v"]), Reply::ok());
    cluster[2].kill();
    std::fs::remove_dir_all(cluster[2].path("data")).unwrap();
    cluster[2].set("cluster.bootstrap", false);
    cluster[2].restart();
    let reply = cluster[2].call(&["GET", "k"]);
    assert!(reply.is_error(), "a node that lost its disk must not serve requests: {reply:?}");
    assert_eq!(cluster[1].call(&["GET", "k"]), Reply::bulk("v"), "the other nodes must keep serving");
    cluster[2].kill();
    std::fs::remove_dir_all(cluster[2].path("data")).unwrap();
    cluster[2].set("cluster.bootstrap", true);
    cluster[2].restart();
    cluster[2].wait_for_log("was bootstrapped again");
    let reply = cluster[2].call(&["GET", "k"]);
    assert!(reply.is_error(), "the node must be fenced, because its peers know an earlier incarnation: {reply:?}");
    assert_eq!(cluster[1].call(&["GET", "k"]), Reply::bulk("v"), "the other nodes must keep serving");
}

#[test]
fn graceful_shutdown_answers_accepted_requests_and_needs_no_wal_replay() {
    let mut cluster = configure(3).start_warm();
    let mut client = cluster[0].resp();
    (0..500).for_each(|at| client.send(&["SET", &format!("k{at}"), "v"]));
    assert_eq!(client.receive(), Reply::ok());
    cluster[0].signal(Signal::TERM);
    // Requests read before the shutdown are answered; then the connection closes.
    let answered = 1 + (1..500).take_while(|_| client.try_receive().is_ok_and(|reply| reply == Reply::ok())).count();
    assert_eq!(cluster[0].wait_for_exit(), Some(143));
    cluster[0].restart();
    assert!(cluster[0].log().contains("\"replayed\":0"), "{}", cluster[0].log());
    cluster[0].wait_for_reply(&["GET", &format!("k{}", answered - 1)], &Reply::bulk("v"));
}

/// Runs a copy of `node`, on other ports, until it fails on the data directory `data`. Returns its log.
fn refusal(node: &Node, data: &Path, engine: &str) -> String {
    let mut copy = node.substitute();
    copy.addresses = Addresses::unused();
    copy.set("node.data_dir", data);
    copy.set("storage.engine", engine);
    copy.bootstrap();
    assert_ne!(copy.wait_for_exit(), Some(0));
    copy.log()
}

#[test]
fn locked_or_foreign_data_directory_is_rejected_with_a_reason() {
    let mut cluster = configure(3).start_warm();
    let [first, link, second] = [cluster[0].path("data"), cluster[0].path("link"), cluster[1].path("data")];
    let message = refusal(&cluster[0], &first, "lsm");
    assert!(message.contains("in use by another process"), "{message}");
    // The directory stays locked when it is reached through a symlink, and when its lock file has been deleted.
    std::fs::remove_file(first.join("log/LOCK")).unwrap();
    std::os::unix::fs::symlink(&first, &link).unwrap();
    for path in [first, link] {
        let message = refusal(&cluster[0], &path, "lsm");
        assert!(message.contains("in use by another process"), "{message}");
    }
    wait_until("the node has persisted its identity", || second.join("tree.ledger").exists());
    cluster[1].kill();
    let message = refusal(&cluster[2], &second, "lsm");
    assert!(message.contains("belongs to n2") && message.contains("n3"), "{message}");
    let message = refusal(&cluster[1], &second, "memory");
    assert!(message.contains("would start empty and ignore it"), "{message}");
    std::fs::remove_dir_all(second.join("log")).unwrap();
    cluster[1].restart();
    cluster[1].wait_for_log("acknowledged state may be lost");
    assert!(cluster[1].call(&["GET", "k"]).is_error(), "a node that lost its WAL must be fenced");
}

#[test]
fn node_exits_with_a_reason_when_its_data_directory_is_removed() {
    let mut cluster = configure(3).start_warm();
    let [deleted, moved, exchanged] = [0, 1, 2].map(|node| cluster[node].path("data"));
    // The running node may create a new file during the deletion.
    while deleted.exists() {
        let _ = std::fs::remove_dir_all(&deleted);
    }
    std::fs::rename(&moved, moved.with_extension("elsewhere")).unwrap();
    std::fs::rename(exchanged.join("log"), exchanged.join("old")).unwrap();
    std::fs::create_dir(exchanged.join("log")).unwrap();
    for node in 0..3 {
        assert_ne!(cluster[node].wait_for_exit(), Some(0));
        cluster[node].wait_for_log("was deleted, moved or replaced while this process was using it");
    }
}

#[test]
fn in_memory_node_does_not_serve_after_restart() {
    let mut cluster = configure(3).set("storage.engine", "memory").start_warm();
    assert_eq!(cluster[0].call(&["SET", "k", "v"]), Reply::ok());
    assert_eq!(cluster[2].call(&["GET", "k"]), Reply::bulk("v"));
    cluster[1].kill();
    cluster[1].restart();
    cluster[1].wait_for_log("was bootstrapped again");
    assert!(
        cluster[1].call(&["GET", "k"]).is_error(),
        "an in-memory node loses its identity on restart and must not serve"
    );
    assert_eq!(cluster[2].call(&["GET", "k"]), Reply::bulk("v"));
}

#[test]
fn paused_member_is_reported_unreachable_until_it_resumes() {
    let cluster = configure(3).start_warm();
    let wait_for_info = |wanted: &[&str]| cluster[0].wait_for_reply_containing(&["INFO", "quorate"], wanted);
    wait_for_info(&["cluster_state:ok", "members_reachable:3", "member_n2:state=up,"]);
    // The kernel still acknowledges TCP segments for a stopped process, so only the lack of messages reveals the
    // failure.
    cluster[1].pause();
    wait_for_info(&["cluster_state:degraded", "members_unreachable:n2 (silent)\r", "members_reachable:2"]);
    cluster[0].wait_for_log("cannot reach n2 (silent); every partition has its quorum");
    cluster[2].pause();
    wait_for_info(&["cluster_state:fail", "members_unreachable:n2 (silent), n3 (silent)\r"]);
    cluster[0].wait_for_reply_containing(&["CLUSTER", "INFO"], &["cluster_state:fail", "cluster_slots_ok:0\r"]);
    cluster[0].wait_for_log("64 of 64 partitions have no quorum");
    // Most requests are never sent: they fail well before their timeout and report that they had no effect.
    let refused = "have 1 need 2 (cannot reach n2 (silent), n3 (silent); nothing was done)";
    for key in ["k", "lin:k"] {
        let mut probe = cluster[0].resp();
        probe.send(&["SET", key, "v"]);
        cluster[0].wait_for_reply_containing(&["SET", key, "v"], &[refused]);
    }
    cluster[1].resume();
    wait_for_info(&["cluster_state:degraded", "member_n2:state=up,"]);
    cluster[2].resume();
    wait_for_info(&["cluster_state:ok", "members_unreachable:\r"]);
    cluster[0].wait_for_log("all members are reachable again");
}

#[test]
fn bootstrap_reports_the_members_it_waits_for() {
    let mut cluster = configure(3);
    cluster[0].restart();
    cluster[1].restart();
    cluster[0].wait_for_reply_containing(&["GET", "k"], &["LOADING", "waiting for n3 at 127.0.0.1:"]);
    cluster[1].wait_for_reply_containing(&["INFO"], &["cluster_state:fail", "founding_waits_for:n3 at 127.0.0.1:"]);
    cluster[1].wait_for_log("requires every member to connect once; waiting for n3 at");
    cluster[2].restart();
    cluster[0].wait_for_reply(&["SET", "k", "v"], &Reply::ok());
    cluster[1].wait_for_reply_containing(&["INFO"], &["cluster_state:ok", "founding_waits_for:\r"]);
}
