//! `SCAN`, `Q.SCAN`, `KEYS`, `DBSIZE` and `FLUSHDB`: what plain clients and cluster clients see.

use std::assert_matches;

use super::in_memory;
use crate::support::{Cluster, Node, Reply, Resp, eventually, in_parallel, wait_until};

/// Starts a cluster without keys, and returns a plain connection to each node.
fn start(cluster: Cluster) -> (Cluster, Vec<Resp>) {
    let cluster = cluster.start_warm();
    let mut clients: Vec<_> = cluster.iter().map(Node::resp).collect();
    for client in &mut clients {
        wait_until("the node can scan", || matches!(client.call(&["Q.SCAN", "0"]), Reply::Array(_)));
    }
    assert_eq!(clients[0].run("FLUSHDB").text(), "OK");
    (cluster, clients)
}

/// Writes keys in every mode, and returns them sorted.
fn fill(client: &mut Resp) -> Vec<String> {
    let names = |prefix| (0..40).map(move |number| format!("{prefix}k{number}"));
    let keys = sorted(["", "lin:", "sib:", "cas:"].into_iter().flat_map(names).collect());
    let replies = client.pipeline(keys.iter().map(|key| format!("SET {key} v")));
    assert!(replies.iter().all(|reply| reply.text() == "OK"));
    keys
}

fn sorted(mut keys: Vec<String>) -> Vec<String> {
    keys.sort();
    keys
}

fn texts(reply: &Reply) -> Vec<String> {
    sorted(reply.items().iter().map(Reply::text).collect())
}

/// Scans from `cursor` to the end. `page` sends one call.
fn scan(mut cursor: String, mut page: impl FnMut(&str) -> Reply) -> Vec<String> {
    let mut keys = Vec::new();
    loop {
        let reply = page(&cursor);
        keys.extend(texts(&reply.items()[1]));
        cursor = reply.items()[0].text();
        if cursor == "0" {
            return sorted(keys);
        }
    }
}

fn scan_with(client: &mut Resp, command: &str, options: &str) -> Vec<String> {
    scan("0".to_owned(), |cursor| client.run(&format!("{command} {cursor} {options}")))
}

#[test]
fn plain_client_gets_every_key_from_any_node() {
    let (_cluster, mut clients) = start(in_memory(5));
    let keys = fill(&mut clients[0]);
    for (client, look) in clients.iter_mut().zip(["NODES", "SLOTS", "SHARDS", "INFO", "MYID"]) {
        assert!(!client.run(&format!("CLUSTER {look}")).is_error());
        assert_eq!(scan_with(client, "SCAN", "COUNT 7"), keys);
        assert_eq!(texts(&client.run("KEYS *")), keys);
        assert_eq!(client.run("DBSIZE").integer(), 160);
        assert_eq!(scan_with(client, "SCAN", "MATCH cas:k1? COUNT 3").len(), 10);
    }
    let mut turn = 0;
    let alternating = scan("0".to_owned(), |cursor| {
        turn += 1;
        clients[turn % 5].run(&format!("Q.SCAN {cursor} COUNT 2 LEVEL all"))
    });
    assert_eq!(alternating, keys);
    let partitions = (0..16).flat_map(|number| scan_with(&mut clients[0], "Q.SCAN", &format!("PARTITION {number}")));
    assert_eq!(sorted(partitions.collect()), keys);

    // Another connection has not read this key, so its write becomes a sibling.
    clients[1].run("SET sib:k0 other");
    assert_eq!(clients[2].run("FLUSHALL ASYNC").text(), "OK");
    assert_eq!(clients[3].run("DBSIZE").integer(), 0);
    assert_eq!(clients[3].run("GET sib:k0"), Reply::Null);
}

#[test]
fn cluster_client_gets_each_key_from_one_master() {
    let (cluster, mut clients) = start(in_memory(5).set("listen.cluster_client", "127.0.0.1:0"));
    let keys = fill(&mut clients[0]);
    // A busy member can briefly lose its slots.
    eventually("the shares of the masters add up", || {
        let mut ports: Vec<u16> = clients[0]
            .run("CLUSTER SLOTS")
            .items()
            .iter()
            .map(|range| range.items()[2].items()[1].integer() as u16)
            .collect();
        ports.sort_unstable();
        ports.dedup();
        assert!(cluster.iter().all(|node| !ports.contains(&node.addresses.client.port())));
        let masters = || ports.iter().map(|port| Resp::connect(("127.0.0.1", *port)));
        let listed = masters().flat_map(|mut master| scan_with(&mut master, "SCAN", ""));
        let count: i64 = masters().map(|mut master| master.run("DBSIZE").integer()).sum();
        (sorted(listed.collect()) == keys && count == 160).then_some(())
    });
}

#[test]
fn unknown_bookmark_omits_no_key() {
    let (_cluster, mut clients) = start(in_memory(3));
    let keys: Vec<String> = (10..50).map(|number| format!("{{t}}{number}")).collect();
    clients[0].pipeline(keys.iter().map(|key| format!("SET {key} v")));
    let cursor = clients[0].run("SCAN 0 COUNT 5").items()[0].text();
    assert!(cursor.parse::<u64>().unwrap() < 1 << 53);
    clients[1].run("SCAN 0 COUNT 30");
    assert_eq!(scan(cursor.clone(), |cursor| clients[1].run(&format!("SCAN {cursor} COUNT 5"))), keys);
    assert_eq!(scan(cursor, |cursor| clients[0].run(&format!("SCAN {cursor} COUNT 5"))), keys[5..]);
}

#[test]
fn listings_keep_their_place_in_a_pipeline() {
    let (_cluster, mut clients) = start(in_memory(1));
    let lines = ["SET p v", "DBSIZE", "SET cas:p v", "DBSIZE", "FLUSHDB", "SET foo v", "DBSIZE"];
    let replies = clients[0].pipeline(lines);
    assert_eq!([1, 3, 6].map(|at| replies[at].integer()), [1, 2, 1]);
    assert_eq!(clients[0].run("CLUSTER COUNTKEYSINSLOT 12182").integer(), 1);
    assert_eq!(clients[0].run("CLUSTER COUNTKEYSINSLOT 12183").integer(), 0);
    let pair = Reply::Array(vec![Reply::bulk("v"), Reply::Integer(-1)]);
    let entry = Reply::Array(vec![Reply::bulk("foo"), pair]);
    assert_eq!(clients[0].run("Q.SCAN 0 VALUES").items()[1].items(), [entry]);
}

#[test]
fn patterns_and_numbers_are_read_as_in_redis() {
    let (_cluster, mut clients) = start(in_memory(1));
    let client = &mut clients[0];
    client.run(r"MSET ] v \] v ^ v b v");
    for (pattern, expected) in [(r"[\]]", &["]"][..]), ("[a-]", &["]", "^"]), ("[]", &[]), ("[c-a", &["b"])] {
        assert_eq!(texts(&client.run(&format!("KEYS {pattern}"))), expected, "{pattern}");
        assert_eq!(scan_with(client, "SCAN", &format!("MATCH {pattern} LOCAL")), expected, "{pattern}");
    }
    assert!(scan_with(client, "SCAN", "TYPE list MATCH *").is_empty());
    for (line, expected) in [
        ("SCAN 0 COUNT 010", "ERR value is not an integer"),
        ("SCAN 0 COUNT -1", "ERR syntax error"),
        ("SELECT 00", "ERR value is not an integer"),
        ("FLUSHDB now", "ERR syntax error"),
        ("Q.SCAN 7", "ERR invalid cursor"),
        ("Q.SCAN 0 PARTITION 16", "ERR invalid cursor or partition"),
    ] {
        assert_matches!(client.run(line), Reply::Error(text) if text.starts_with(expected), "{line}");
    }
}

#[test]
fn listing_without_a_quorum_fails() {
    let (mut cluster, _) = start(in_memory(3).set("timeouts.request", "5s"));
    cluster[1..].iter_mut().for_each(Node::kill);
    // Each of them waits for the timeout.
    in_parallel(["SCAN 0", "Q.SCAN 0", "KEYS *", "DBSIZE", "FLUSHDB"], |line| {
        let reply = cluster[0].resp().run(line);
        assert_matches!(&reply, Reply::Error(text) if text.starts_with("QUORUM"), "{line}: {reply:?}");
    });
}
