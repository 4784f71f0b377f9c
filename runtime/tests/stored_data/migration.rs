//! Tests of the directories that a migration rejects and the state that it leaves behind. `releases` checks that it
//! keeps every key.

use std::fs;

use lsm_tree::{AbstractTree, SeqNo, SequenceNumberCounter};

use super::fixture::{Fixture, corrupt, entries};

/// Expects a start to fail without changing anything but the process id in the lock file.
fn expect_refusal(fixture: &Fixture, arguments: &str, code: i32, text: &str) {
    let checksums = || {
        let mut checksums = fixture.checksums("n1.data");
        checksums.remove(&fixture.path("n1.data/log/LOCK"));
        checksums
    };
    let before = checksums();
    fixture.run(&format!("serve --config n1.toml --set cluster.bootstrap=true {arguments}")).expect(code, text);
    assert_eq!(checksums(), before);
}

fn migrated() -> Fixture {
    let fixture = Fixture::unpack("303aaef", "single");
    let mut node = fixture.start("n1");
    node.wait_for_log("\"serving\"");
    assert!(node.log().contains("from format 1 to log 2, tree 3"), "{}", node.log());
    node.stop();
    fixture
}

#[test]
fn directory_of_another_cluster_is_not_migrated() {
    let fixture = Fixture::unpack("303aaef", "single");
    expect_refusal(&fixture, "--set cluster.name=other", 2, "belongs to n1 of cluster");
    expect_refusal(&fixture, "--set cluster.partitions=32", 2, "differ from those");
}

#[test]
fn log_with_a_damaged_first_batch_is_not_treated_as_empty() {
    let fixture = Fixture::unpack("303aaef", "refused-by-c59d46f");
    corrupt(&fixture.segments("n1")[0], 0);
    expect_refusal(&fixture, "", 74, "acknowledged state may be lost");
}

#[test]
fn damaged_table_is_not_migrated() {
    let fixture = Fixture::unpack("303aaef", "single");
    for table in entries(&fixture.path("n1.data/tree/tables")) {
        corrupt(&table, 100);
    }
    expect_refusal(&fixture, "", 74, "checksum mismatch");
}

/// Release 303aaef writes a log of format 1 when it is started on newer data.
#[test]
fn newer_tree_beside_an_old_log_is_not_replaced() {
    let (old, new) = (Fixture::unpack("303aaef", "single"), Fixture::unpack("c59d46f", "single"));
    fs::remove_dir_all(old.path("n1.data/tree")).unwrap();
    fs::rename(new.path("n1.data/tree"), old.path("n1.data/tree")).unwrap();
    old.run("serve --config n1.toml").expect(74, "the log has format 1 and the tree a later format");
    assert!(!entries(&old.path("n1.data/tree/tables")).is_empty());
}

#[test]
fn migrated_data_is_never_rebuilt_from_the_new_log_alone() {
    let fixture = migrated();
    fs::remove_dir_all(fixture.path("n1.data/tree")).unwrap();
    let node = fixture.start("n1");
    node.wait_for_log("this node's copy of all keys is lost");
}

/// Release 303aaef opens the tree first, and exits unless this row is absent or 8 bytes long.
#[test]
fn migrated_tree_has_the_row_that_stops_303aaef() {
    let fixture = migrated();
    let counter = SequenceNumberCounter::default;
    let tree = lsm_tree::Config::new(fixture.path("n1.data/tree"), counter(), counter()).open().unwrap();
    assert_eq!(tree.get("sapplied", SeqNo::MAX).unwrap().map(|row| row.len()), Some(0));
}
