//! End-to-end tests of `quorate cluster hints`, `repair` and `merkle`: replicas converge after a member was down.

use std::collections::BTreeSet;
use std::fs;

use super::{configure, start_with};
use crate::support::{Node, Reply};

#[test]
fn missed_writes_are_hinted_and_replayed_until_replicas_are_equal() {
    // Disable periodic anti-entropy, so that only the explicit repair commands compare replicas.
    let mut cluster = start_with(configure(3).set("cluster.partitions", 256).set("timeouts.repair", "0ms"));
    assert_eq!(cluster[0].cluster_command("hints"), (0, "no hints are pending\n".to_owned()));
    let (code, output) = cluster[0].cluster_command("merkle");
    assert!(
        code == 1 && output.starts_with("NOT YET  replicas on n1 and n2, n1 and n3, n2 and n3 were not found"),
        "{output}"
    );

    cluster[2].kill();
    cluster.wait_for_status("n3 is reported down", |_, output| output.contains("n3 down"));
    for number in 0..20 {
        assert_eq!(cluster[0].client_command(&format!("put k{number} v")).0, 0);
    }
    assert_eq!(cluster[0].client_command("put lin:k value").0, 0);
    let (code, output) = cluster[0].client_command("key explain lin:k");
    let (output, _) = output.split_once("warning: no answer from n3,").unwrap_or_else(|| panic!("{output}"));
    let replicas: Vec<&str> = output.lines().skip(1).collect();
    assert!(code == 75 && replicas.len() == 3 && output.contains("keyspace \"lin:\""), "{output}");
    for replica in &replicas {
        let expected = if replica.starts_with("n3 ") { "unreachable" } else { "1 value, 5 bytes, written " };
        assert!(replica.contains(expected), "{output}");
    }
    let tags = replicas.iter().filter(|replica| !replica.starts_with("n3 ")).map(|replica| replica.rsplit(' ').next());
    assert_eq!(tags.collect::<BTreeSet<_>>().len(), 1, "both reachable replicas must report the same tag\n{output}");
    cluster.wait_for_status("hints are stored for n3", |_, output| output.contains("n3 has missed writes in "));
    let (_, output) = cluster[0].client_command("key explain k7");
    let n3_line = output.lines().find(|replica| replica.starts_with("n3 ")).unwrap_or_default();
    assert!(n3_line.contains("unreachable  hints held by: n"), "{output}");
    let (_, output) = cluster[0].cluster_command("hints");
    assert!(output.starts_with("n3 has missed writes in ") && output.contains("; hints held by n1"), "{output}");
    for list in ["hints", "events"] {
        let (code, output) = cluster[0].cluster_command(list);
        assert!(code == 75 && output.contains(&format!("lacks the {list} of n3,")), "{output}");
    }
    let (code, output) = cluster[0].cluster_command("repair");
    assert!(code == 75 && output.starts_with("EQUAL BUT FOR n3  which did not respond"), "{output}");
    let (code, output) = cluster[0].cluster_command("merkle");
    assert!(code == 1 && output.starts_with("EQUAL BUT FOR n3  which did not respond"), "{output}");

    cluster[2].bootstrap();
    cluster.wait_for_status("n3 is up again", |code, _| code == 0);
    let (code, output) = cluster[0].cluster_command("repair");
    assert!(code == 0 && output.starts_with("EQUAL  all replicas are identical\n"), "{output}");
    // Hints are deleted shortly after their writes have been delivered.
    cluster.wait_for_status("no hints remain for n3", |_, output| !output.contains("has missed writes"));
    let (code, output) = cluster[0].cluster_command("merkle");
    assert!(code == 0 && output.starts_with("EQUAL  all replicas were found equal within the last "), "{output}");
    let held = |at: usize| cluster[at].client_command("get k7 --level one");
    assert_eq!(held(2), (0, "v".to_owned()));
    let (_, output) = cluster[0].cluster_command("merkle --format json");
    let report: serde_json::Value = serde_json::from_str(&output).unwrap();
    assert_eq!(report["pairs"].as_array().unwrap().len(), 3);
    assert!(report["bytes"].as_u64().unwrap() > 3 * 100, "{output}");
}

/// Writes more data than a two-segment WAL retains, so that a deleted table cannot be recovered from the WAL.
fn overflow_wal(node: &Node) {
    let mut resp = node.resp();
    for number in 0..150 {
        let value = format!("{number:04}").repeat(1 << 18);
        assert_eq!(resp.call(&["SET", &format!("large{}", number % 8), &value]), Reply::ok());
    }
}

#[test]
fn member_that_lost_tables_is_rebuilt_without_an_operator() {
    let mut cluster = start_with(configure(3).set("storage.memtable", "1MiB").set("timeouts.repair", "0ms"));
    let keys = ["", "lin:", "sib:", "cas:"].map(|prefix| format!("{prefix}k"));
    for key in &keys {
        assert_eq!(cluster[0].client_command(&format!("put {key} v")).0, 0);
    }
    overflow_wal(&cluster[0]);
    cluster[2].kill();
    let tables = fs::read_dir(cluster[2].path("data/tree/tables")).unwrap().map(|entry| entry.unwrap().path());
    assert!(tables.map(|table| fs::remove_file(table).unwrap()).count() > 0);
    cluster[2].bootstrap();
    cluster[2].wait_for_log("disk alarm cleared");
    assert!(cluster[2].log().contains("is lost"));
    cluster.wait_for_status("all replicas are in sync", |code, output| code == 0 && output.starts_with("OK"));
    // Read at level `one`, so that the value comes from the node's own replica.
    let held = cluster[2].client_command("get k --level one");
    assert_eq!(held, (0, "v".to_owned()));
    let (_, output) = cluster[0].client_command("key explain sib:k");
    let held = output.lines().find(|replica| replica.starts_with("n3 ")).unwrap_or_default();
    assert!(held.contains("1 value, 1 byte"), "{output}");
}
