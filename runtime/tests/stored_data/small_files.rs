//! A node starts on a directory with damaged small files, reports them and repairs them. The tests of `quorate-storage`
//! try every bit of each.

use std::fs;

use super::fixture::{Fixture, corrupt};
use crate::support::poll;

/// Starts a node until `--check-config` finds no damage and the files exist, and then stops it.
fn run_until_intact(fixture: &Fixture, name: &str, files: &[&str]) -> String {
    let mut node = fixture.start(name);
    node.wait_for_log("\"serving\"");
    poll(|| {
        let report = fixture.run(&format!("serve --config {name}.toml --check-config")).stderr;
        let has_files = files.iter().all(|file| fixture.path(&format!("{name}.data/{file}")).exists());
        if has_files && !report.contains("damaged") { Ok(()) } else { Err(report) }
    });
    node.stop();
    node.log()
}

#[test]
fn single_node_repairs_each_damaged_file_and_keeps_every_key() {
    let fixture = Fixture::unpack("8616ce8", "single");
    let copies = ["FORMAT.copy", "addresses.copy", "lease-settings.copy"];
    run_until_intact(&fixture, "n1", &copies);
    let originals = ["FORMAT", "addresses", "lease-settings", "log/NEWEST", "tree.ledger", "tree.tables"];
    for files in [&originals[..], &copies] {
        files.iter().for_each(|file| corrupt(&fixture.path(&format!("n1.data/{file}")), 9));
        let before = fixture.checksums("n1.data");
        let checked = fixture.run("serve --config n1.toml --check-config");
        assert_eq!(fixture.checksums("n1.data"), before);
        let log = run_until_intact(&fixture, "n1", &[]);
        for message in files.iter().map(|file| format!("n1.data/{file} is damaged; no data was lost")) {
            checked.expect(0, &message);
            assert!(log.contains(&message), "{message}: {log}");
        }
    }
    assert_eq!(fs::read_to_string(fixture.path("n1.data/FORMAT")).unwrap(), "log 2, tree 3, cluster 3\n");
    fixture.verify(&fixture.start("n1"));
}

#[test]
fn marker_with_a_flipped_digit_is_refused_with_a_step_that_works() {
    let fixture = Fixture::unpack("8616ce8", "single");
    run_until_intact(&fixture, "n1", &[]);
    fs::write(fixture.path("n1.data/FORMAT"), "log 2, tree 3, cluster 6\n").unwrap();
    let refused = fixture.run("serve --config n1.toml");
    refused.expect(74, "its file FORMAT is damaged");
    refused.expect(74, "delete FORMAT");
    fs::remove_file(fixture.path("n1.data/FORMAT")).unwrap();
    fixture.verify(&fixture.start("n1"));
}

#[test]
fn joined_member_with_a_damaged_member_list_starts_without_a_seed() {
    let fixture = Fixture::unpack("8616ce8", "cluster");
    run_until_intact(&fixture, "n4", &["members.copy"]);
    corrupt(&fixture.path("n4.data/members"), 20);
    assert!(run_until_intact(&fixture, "n4", &[]).contains("members is damaged; no data was lost"));
}

#[test]
fn changed_lease_waits_although_the_record_of_the_last_run_is_damaged() {
    let fixture = Fixture::unpack("8616ce8", "single");
    let mut leased = fixture.spawn("n1", fixture.command("serve --config n1.toml --set timeouts.lease=250ms"));
    leased.wait_for_log("\"serving\"");
    leased.stop();
    corrupt(&fixture.path("n1.data/lease-settings"), 16);
    fixture.start("n1").wait_for_log("this node starts in 5");
}
