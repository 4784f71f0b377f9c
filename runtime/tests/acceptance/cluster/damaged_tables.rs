//! A running node repairs its corrupt tables, and everything that it derives from their rows.

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::os::unix::fs::FileExt;

use super::configure;
use crate::support::{Node, Reply, wait_until};

const KEYS: usize = 3_000;

/// Every third key is of a chain, and every other one has a TTL.
fn key(number: usize) -> String {
    format!("{}{number}", ["", "sib:", "cas:"][number % 3])
}

fn value(number: usize) -> String {
    format!("{number:0200}")
}

fn stored_keys(node: &Node) -> String {
    node.call(&["INFO", "keyspace"]).text().split(",avg_ttl").next().unwrap().to_owned()
}

/// Overwrites a few bytes in every tenth of each table, which reaches the records and each kind of index.
fn damage_tables(node: &Node) {
    for entry in fs::read_dir(node.path("data/tree/tables")).unwrap() {
        let Ok(file) = fs::File::options().write(true).open(entry.unwrap().path()) else { continue };
        let bytes = file.metadata().unwrap().len();
        (1..10).for_each(|tenth| file.write_all_at(b"damage", bytes * tenth / 10).unwrap());
    }
}

#[test]
fn corrupt_tables_are_repaired_without_a_restart_on_two_nodes_at_once() {
    let mut cluster = configure(3).each(|node| node.set("node.data_dir", node.path("data"))).start_warm();
    cluster[0].wait_until_finalized();
    let write = |number| format!("SET {} {} {}", key(number), value(number), ["EX 100000", ""][number % 2]);
    for number in 0..KEYS {
        cluster[0].wait_for_reply(&write(number).split_whitespace().collect::<Vec<_>>(), &Reply::ok());
    }
    assert_eq!(cluster[0].cluster_command("repair -q").0, 0);

    for damaged in [1, 2] {
        // A shutdown flushes the memtable.
        cluster[damaged].stop();
        cluster[damaged].restart();
    }
    cluster.wait_for_status("the replicas are in sync", |_, status| status.starts_with("OK"));
    [1, 2].into_iter().for_each(|damaged| damage_tables(&cluster[damaged]));

    for damaged in [1, 2] {
        for number in (0..KEYS).step_by(7) {
            cluster[damaged].wait_for_reply(&["GET", &key(number)], &Reply::bulk(&value(number)));
        }

        cluster[damaged].wait_for_log("with its readable rows");
        cluster[damaged].wait_for_log("disk alarm cleared");
        wait_until("the keys are counted again", || stored_keys(&cluster[damaged]) == stored_keys(&cluster[0]));
    }

    cluster.wait_for_status("the replicas are repaired", |_, status| status.starts_with("OK"));
    cluster[0].kill();
    for number in 0..KEYS {
        cluster[1].wait_for_reply(&["GET", &key(number)], &Reply::bulk(&value(number)));
    }
}

#[test]
fn keys_without_an_intact_copy_are_named_until_recover_gives_them_up() {
    let mut cluster = configure(3).each(|node| node.set("node.data_dir", node.path("data"))).start_warm();
    cluster[0].wait_until_finalized();
    let keys = Vec::from_iter((0..300).map(|number| format!("{{a}}{number:03}")));
    let hasher = RandomState::new();
    let noise = |key: &str| String::from_iter((0..64).map(|part| format!("{:016x}", hasher.hash_one((key, part)))));
    keys.iter().for_each(|key| cluster[0].wait_for_reply(&["SET", key, &noise(key)], &Reply::ok()));
    assert_eq!(cluster[0].cluster_command("repair -q").0, 0);

    (0..3).for_each(|node| cluster[node].stop());
    for node in 0..3 {
        let tables = fs::read_dir(cluster[node].path("data/tree/tables")).unwrap().map(|entry| entry.unwrap().path());
        let table = tables.max_by_key(|table| table.metadata().unwrap().len()).unwrap();
        let file = fs::File::options().write(true).open(table).unwrap();
        file.write_all_at(&[0; 30_000], 100_000).unwrap();
        cluster[node].restart();
    }
    cluster.wait_for_status("the keys are named", |_, status| {
        status.contains("no replica has an intact copy of the keys")
    });
    cluster[0].wait_for_reply(&["GET", &keys[0]], &Reply::bulk(&noise(&keys[0])));

    let (exit, output) = cluster[0].cluster_command("recover n1 --accept-loss");
    assert_eq!(exit, 0, "{output}");
    cluster.wait_for_status("the cluster is healthy", |_, status| status.starts_with("OK"));
    let is_absent = |key: &&String| match cluster[1].call(&["GET", key]) {
        Reply::Null => true,
        reply => {
            assert_eq!(reply, Reply::bulk(&noise(key)));
            false
        }
    };
    assert!((10..50).contains(&keys.iter().filter(is_absent).count()));
}
