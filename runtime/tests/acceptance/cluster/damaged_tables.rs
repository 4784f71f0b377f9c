//! A running node repairs its corrupt tables, and everything that it derives from their rows.

use std::fs;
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
fn corrupt_tables_are_repaired_without_a_restart_on_one_node_after_another() {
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
        damage_tables(&cluster[damaged]);
        for number in (0..KEYS).step_by(7) {
            cluster[damaged].wait_for_reply(&["GET", &key(number)], &Reply::bulk(&value(number)));
        }

        cluster[damaged].wait_for_log("with its readable rows");
        cluster[damaged].wait_for_log("disk alarm cleared");
        cluster.wait_for_status("the replicas are rebuilt", |_, status| status.starts_with("OK"));
        wait_until("the keys are counted again", || stored_keys(&cluster[damaged]) == stored_keys(&cluster[0]));
    }

    cluster[0].kill();
    for number in 0..KEYS {
        cluster[1].wait_for_reply(&["GET", &key(number)], &Reply::bulk(&value(number)));
    }
}
