//! `serve --check-config` reports what a start would do with the data directory, and changes nothing in it.

use std::fs;

use super::fixture::{Fixture, corrupt};

#[track_caller]
fn check(fixture: &Fixture, name: &str, arguments: &str, code: i32, text: &str) {
    let data_dir = format!("{name}.data");
    let before = fixture.checksums(&data_dir);
    fixture.run(&format!("serve --config {name}.toml --check-config {arguments}")).expect(code, text);
    assert_eq!(fixture.checksums(&data_dir), before);
}

#[test]
fn pending_migration_is_reported() {
    let fixture = Fixture::unpack("303aaef", "single");
    // The LSM library deletes such a table when it opens the tree.
    fs::write(fixture.path("n1.data/tree/tables/999"), "").unwrap();
    check(&fixture, "n1", "", 0, "has format 1 (release 303aaef), and the next start migrates it");

    for (commit, version) in [("c59d46f", 1), ("8616ce8", 2)] {
        let warning = format!("has disk version {version}, and the next start raises it to 3, which cannot be undone");
        check(&Fixture::unpack(commit, "single"), "n1", "", 0, &warning);
    }
}

#[test]
fn intact_directories_give_no_warning() {
    let fixture = Fixture::unpack("c465294b", "cluster");
    fs::write(fixture.path("n1.data/tree/tables/999"), "").unwrap();
    let before = fixture.checksums("n1.data");
    for arguments in ["n1.toml", "n4.toml"] {
        let output = fixture.run(&format!("serve --check-config --config {arguments}"));
        assert_eq!((output.code, output.stderr.as_str()), (0, "the configuration is valid\n"));
    }
    let output = fixture.run("serve --check-config --config n1.toml --set node.data_dir=missing");
    assert!(output.code == 0 && output.stderr.contains("missing does not exist, so no stored data was checked"));
    assert_eq!(fixture.checksums("n1.data"), before);
    assert!(!fixture.path("missing").exists());
}

#[test]
fn mismatch_with_the_configuration_is_reported() {
    for commit in ["303aaef", "c59d46f"] {
        let fixture = Fixture::unpack(commit, "cluster");
        check(&fixture, "n1", "--set node.id=n2", 2, "belongs to n1 of cluster");
        check(&fixture, "n1", "--set cluster.partitions=32", 2, "differ from those");
        check(&fixture, "n1", "--set storage.engine=memory", 2, "engine \"memory\"");
        check(&fixture, "n4", "--set cluster.name=other", 2, "belongs to n4 of cluster");
    }
}

#[test]
fn open_port_of_an_earlier_release_is_reported_with_the_keys_that_keep_it_open() {
    let fixture = Fixture::unpack("c465294b", "cluster");
    let open = "--set listen.peer=0.0.0.0:7400";
    check(&fixture, "n1", open, 2, "cluster.peer_auth = \"optional\"");
    check(&fixture, "n1", open, 2, "tls.mode = \"off\"");
    check(&fixture, "n1", &format!("{open} --set cluster.peer_auth=optional --set tls.mode=off"), 0, "is valid");
}

#[test]
fn lost_log_is_reported() {
    let fixture = Fixture::unpack("303aaef", "refused-by-c59d46f");
    corrupt(&fixture.segments("n1")[0], 0);
    check(&fixture, "n1", "", 74, "acknowledged state may be lost");

    let fixture = Fixture::unpack("c59d46f", "single");
    fixture.segments("n1").iter().for_each(|segment| fs::remove_file(segment).unwrap());
    check(&fixture, "n1", "", 74, "is missing its newest segment");
}

#[test]
fn damaged_tree_is_a_warning_only_if_a_start_can_repair_it() {
    let fixture = Fixture::unpack("c59d46f", "single");
    corrupt(&fixture.path("n1.data/tree/current"), 10);
    check(&fixture, "n1", "", 0, "is corrupt");

    corrupt(&fixture.segments("n1")[0], 0);
    fs::remove_file(fixture.path("n1.data/tree.ledger")).unwrap();
    check(&fixture, "n1", "", 74, "checksum mismatch");
    fixture.run("serve --config n1.toml").expect(74, "checksum mismatch");
}

#[test]
fn running_node_is_a_warning_and_is_not_disturbed() {
    let fixture = Fixture::unpack("c59d46f", "single");
    let node = fixture.start("n1");
    node.wait_for_log("\"serving\"");
    fixture.run("serve --config n1.toml --check-config").expect(0, "is in use by a running node");
    fixture.verify(&node);
}
