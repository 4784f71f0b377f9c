//! Tests that metrics, listings and the epoch history follow changes of the keyspaces.

use super::start;
use crate::support::{Cluster, Node, wait_until};

fn change(cluster: &Cluster, line: &str) {
    let (code, output) = cluster[0].cluster_command(&format!("keyspace {line} --within 60s"));
    assert_eq!(code, 0, "{output}");
}

/// Writes a key, and asserts that the request is counted under its keyspace.
fn write(cluster: &Cluster, prefix: &str, mode: &str) {
    let count = || -> u64 {
        let (page, labels) = (cluster[0].get("/metrics"), format!("keyspace=\"{prefix}\",mode=\"{mode}\""));
        let series = page.lines().filter(|line| line.contains("_seconds_count") && line.contains(&labels));
        series.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    };
    let before = count();
    wait_until("the write is acknowledged", || cluster[0].ask(&format!("SET {prefix}k v")) == "OK");
    assert!(count() > before, "{prefix}");
}

#[test]
fn reports_follow_an_added_keyspace_and_fewer_replicas_also_after_a_restart() {
    let mut cluster = start(2);
    cluster.iter().for_each(Node::wait_until_finalized);
    // The longest prefix comes first, so adding it moves every other keyspace.
    let keyspaces = [("", "lww"), ("lin:", "register"), ("sib:", "siblings"), ("longest:", "chain")];
    keyspaces[..3].iter().for_each(|(prefix, mode)| write(&cluster, prefix, mode));
    change(&cluster, "replicas cas: --n 1");
    change(&cluster, "add longest: --mode chain --n 2");
    let history = cluster[0].get("/v1/epochs");
    for phrase in [r#"changed: \"cas:\" chain n=1"#, "finished moving", "was reserved", r#"added: \"longest:\" chain"#]
    {
        assert!(history.contains(phrase), "{phrase}: {history}");
    }
    assert!(!history.contains("n0"), "{history}");

    let check = |cluster: &Cluster| {
        assert!(cluster[0].ask("Q.CLUSTER").contains("write_quorum_min, 1,"));
        keyspaces.iter().for_each(|(prefix, mode)| write(cluster, prefix, mode));
        wait_until("the new group is listed", || cluster[0].ask("SCAN 0 COUNT 100").contains("longest:k"));
    };
    check(&cluster);
    cluster[0].kill();
    cluster[0].spawn();
    cluster.wait_for_status("n1 is back", |_, output| output.starts_with("OK"));
    assert!(cluster[0].log().lines().any(|line| line.contains("node.start") && line.contains("longest:")));
    check(&cluster);
}
