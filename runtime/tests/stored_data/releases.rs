//! Every key that a release stored can be read, at the first start and after restarts.

use std::collections::BTreeSet;
use std::fs;

use quorate_core::cluster::{ClusterState, ClusterVersion};
use quorate_core::io::storage_op::DurableState;
use quorate_core::storage::store::{self, Store};
use quorate_core::storage::wal;
use quorate_core::types::id::{GroupId, PartitionId};
use quorate_storage::alarms::Alarms;
use quorate_storage::disk::FileDisk;
use quorate_storage::{LsmOptions, LsmTree};

use super::fixture::{Fixture, entries, fixtures_dir};
use crate::support::{Node, poll};

const NODE_NAMES: [&str; 4] = ["n1", "n2", "n3", "n4"];

/// Returns the keys in a node's own replicas. Unlike a read, this neither contacts nor repairs other replicas.
pub(super) fn own_keys(node: &Node) -> BTreeSet<Vec<u8>> {
    let (mut keys, mut cursor) = (BTreeSet::new(), b"0".to_vec());
    loop {
        let reply = node.call_until_ok(&[b"SCAN", &cursor, b"COUNT", b"1000", b"LOCAL"]);
        keys.extend(reply.items()[1].items().iter().map(|key| key.bytes().to_vec()));
        cursor = reply.items()[0].bytes().to_vec();
        if cursor == b"0" {
            return keys;
        }
    }
}

/// Verifies the keys through every node, writes a key with each prefix, restarts, and verifies both again. The first
/// node shuts down gracefully and the others are killed.
fn verify_across_restart(fixture: &Fixture, mut nodes: Vec<Node>, prefixes: &[&str]) {
    let new_keys: Vec<_> = prefixes.iter().map(|prefix| format!("{prefix}new").into_bytes()).collect();
    nodes.iter().for_each(|node| fixture.verify(node));
    for key in &new_keys {
        nodes[0].call_until_ok(&[b"SET", key, b"written by this build"]);
    }
    let names = &NODE_NAMES[..nodes.len()];
    nodes.remove(0).stop();
    drop(nodes);
    let nodes: Vec<_> = names.iter().map(|name| fixture.start(name)).collect();
    for node in &nodes {
        fixture.verify(node);
        for key in &new_keys {
            assert_eq!(node.call_until_ok(&[b"GET", key]).text(), "written by this build");
        }
        assert!(node.metric("quorate_cluster_version") >= 3.0);
        assert!(!node.log().contains("disk.migrate") && !node.log().contains("disk.corrupt"), "{}", node.log());
    }
}

fn verify_single(commit: &str, scenario: &str) {
    let fixture = Fixture::unpack(commit, scenario);
    let node = fixture.start("n1");
    let keys = fixture.expected.held_by("n1");
    // After a start, a chain's latest writes are listed only once they have been reapplied.
    poll(|| {
        let (listed, count) = (own_keys(&node), node.call_until_ok(&[b"DBSIZE"]));
        let is_complete = listed == keys && count.integer() == keys.len() as i64;
        is_complete.ok_or_else(|| format!("{} keys are listed, {count} counted", listed.len()))
    });
    verify_across_restart(&fixture, vec![node], &[""]);
}

#[test]
fn single_node_of_303aaef_keeps_every_key() {
    verify_single("303aaef", "single");
}

#[test]
fn single_node_of_303aaef_keeps_every_key_after_c59d46f_refused_it() {
    verify_single("303aaef", "refused-by-c59d46f");
}

#[test]
fn single_node_of_c59d46f_keeps_every_key() {
    verify_single("c59d46f", "single");
}

#[test]
fn single_node_of_8616ce8_keeps_every_key() {
    verify_single("8616ce8", "single");
}

#[test]
fn single_node_of_753466d5_keeps_every_key() {
    verify_single("753466d5", "single");
}

/// Its pointers to large values hold the metadata of their records.
#[test]
fn single_node_of_f6581cf9_keeps_every_key() {
    verify_single("f6581cf9", "single");
}

#[test]
fn single_node_of_c465294b_keeps_every_key() {
    verify_single("c465294b", "single");
}

/// Includes keyspaces with `n < rf`, which 303aaef placed on other nodes than a new cluster would.
#[test]
#[ignore = "slow"]
fn cluster_of_303aaef_keeps_every_key() {
    let fixture = Fixture::unpack("303aaef", "cluster");
    verify_across_restart(&fixture, NODE_NAMES.map(|name| fixture.start(name)).into(), &["", "lin:", "two:", "one:"]);
}

#[test]
#[ignore = "slow"]
fn cluster_of_c59d46f_keeps_every_key_its_hints_and_its_joined_member() {
    verify_cluster("c59d46f", &["", "lin:", "sib:", "cas:", "sloppy:"]);
}

/// The keyspace `added:` is known to n1, n2 and n3 only from their unflushed WALs.
#[test]
#[ignore = "slow"]
fn cluster_of_8616ce8_keeps_every_key_its_hints_and_its_added_keyspace() {
    verify_cluster("8616ce8", &["", "lin:", "sib:", "cas:", "sloppy:", "added:"]);
}

#[test]
#[ignore = "slow"]
fn cluster_of_753466d5_keeps_every_key_its_hints_and_its_added_keyspace() {
    verify_cluster("753466d5", &["", "lin:", "sib:", "cas:", "sloppy:", "added:"]);
}

#[test]
#[ignore = "slow"]
fn cluster_of_f6581cf9_keeps_every_key_its_hints_and_its_added_keyspace() {
    verify_cluster("f6581cf9", &["", "lin:", "sib:", "cas:", "sloppy:", "added:"]);
}

#[test]
#[ignore = "slow"]
fn cluster_of_c465294b_keeps_every_key_its_hints_and_its_added_keyspace() {
    verify_cluster("c465294b", &["", "lin:", "sib:", "cas:", "sloppy:", "added:"]);
}

/// Without this, the tests above could pass on fixtures that have neither.
#[test]
fn directories_at_cluster_version_3_have_blob_files_and_an_unflushed_wal() {
    for (commit, scenario) in ["753466d5", "c465294b"].into_iter().flat_map(|it| [(it, "single"), (it, "cluster")]) {
        let fixture = Fixture::unpack(commit, scenario);
        assert_eq!(fs::read_to_string(fixture.path("n1.data/FORMAT")).unwrap(), "log 2, tree 3, cluster 3\n");
        assert!(!entries(&fixture.path("n1.data/tree/large")).is_empty(), "{commit}/{scenario}");

        let node = fixture.start("n1");
        node.wait_for_log("\"replayed\":");
        assert!(!node.log().contains("\"replayed\":0"), "{commit}/{scenario}: {}", node.log());
    }
}

#[test]
fn unflushed_wal_of_8616ce8_restores_the_layout_and_the_gc_floors() {
    let fixture = Fixture::unpack("8616ce8", "cluster");
    let tree = LsmOptions { record_cache_bytes: 0, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: true };
    let tree = LsmTree::open(&fixture.path("n1.data/tree"), &tree, &Alarms::default()).unwrap();
    let state_of = |facts: DurableState| ClusterState::recover(facts.identity.unwrap().bootstrap, facts.cluster);
    let has_added = |state: &ClusterState| state.keyspaces().iter().any(|keyspace| keyspace.prefix == "added:");
    let flushed = state_of(store::facts(&tree).unwrap());
    let mut disk = FileDisk::open(&fixture.path("n1.data/log"), &Alarms::default()).unwrap();
    let (_, opened) = Store::open(&mut disk, tree, wal::Options::default()).unwrap();
    let replayed = state_of(opened.facts);
    assert_eq!((opened.lost, replayed.version()), (Vec::new(), ClusterVersion(2)));
    assert_eq!((has_added(&flushed), has_added(&replayed)), (false, true));
    let floor = |state: &ClusterState| (0..16).map(|at| state.gc_floor(GroupId(0), PartitionId(at))).max();
    assert!(floor(&replayed) > floor(&flushed));
}

fn verify_cluster(commit: &str, prefixes: &[&str]) {
    let fixture = Fixture::unpack(commit, "cluster");
    let mut nodes = Vec::from(["n1", "n2", "n4"].map(|name| fixture.start(name)));
    // Check each node's own keys, because quorum reads would hide a loss on a single node.
    for (node, name) in nodes.iter().zip(["n1", "n2", "n4"]) {
        let held = fixture.expected.held_by(name);
        poll(|| if own_keys(node).is_superset(&held) { Ok(()) } else { Err(format!("{name} has lost keys")) });
    }

    // n1 and n3 share a zone, so replicas move off them once a leader has seen all four. Until then, only three run.
    let restart = |nodes: &mut Vec<Node>, names: [&str; 3]| {
        nodes.clear();
        nodes.extend(names.map(|name| fixture.start(name)));
    };
    restart(&mut nodes, ["n1", "n2", "n3"]);
    nodes[0].wait_for_log(r#""ev":"hint.replayed","peer":"n3""#);
    // A listing waits until n3 has rejoined its chains. It needs n1 for that in this fixture, and n4 in the others.
    if commit == "c59d46f" {
        own_keys(&nodes[2]);
    }
    restart(&mut nodes, ["n2", "n3", "n4"]);

    // Anti-entropy is off and nothing has been read, so only the stored hints can deliver these.
    let hinted = fixture.expected.hinted_for("n3");
    poll(|| if own_keys(&nodes[1]).is_superset(&hinted) { Ok(()) } else { Err("hints were not replayed".to_owned()) });
    nodes.insert(0, fixture.start("n1"));
    verify_across_restart(&fixture, nodes, prefixes);
}

#[test]
fn example_configuration_of_each_release_is_accepted() {
    // The example of 303aaef lists no members, so it needs `rf = 1`, as it did in that release.
    for commit in ["303aaef", "c59d46f", "8616ce8", "753466d5", "f6581cf9", "c465294b"] {
        let rf = if commit == "303aaef" { 1 } else { 3 };
        let fixture = Fixture::unpack(commit, "single");
        fs::copy(fixtures_dir(commit).join("example.toml"), fixture.path("example.toml")).unwrap();
        let settings = format!("--set node.id=n1 --set cluster.rf={rf}");
        fixture
            .run(&format!("serve --config example.toml {settings} --check-config"))
            .expect(0, "the configuration is valid");
    }
}

#[test]
fn info_reports_disk_bytes_as_in_303aaef() {
    let fixture = Fixture::unpack("303aaef", "single");
    let node = fixture.start("n1");
    // The value is refreshed once a second.
    poll(|| {
        let info = node.call_until_ok(&[b"INFO", b"quorate"]).text();
        let bytes = info.lines().find_map(|line| line.strip_prefix("disk_bytes:")).expect("the field exists");
        if bytes.parse::<u64>().unwrap() > 0 { Ok(()) } else { Err("disk_bytes is 0".to_owned()) }
    });
}
