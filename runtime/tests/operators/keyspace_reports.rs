//! Tests that metrics, listings and the epoch history follow changes of the keyspaces.

use super::harness::{ProcessCluster, wait_until};
use super::versions::wait_until_finalized;

fn change(machines: &ProcessCluster, line: &str) {
    let (code, output) = machines.run_cluster_command(0, &format!("keyspace {line} --within 60s"));
    assert_eq!(code, 0, "{output}");
}

/// Writes a key, and asserts that the request is counted under its keyspace.
fn write(machines: &ProcessCluster, prefix: &str, mode: &str) {
    let count = || -> u64 {
        let (page, labels) = (machines.http_get(0, "/metrics"), format!("keyspace=\"{prefix}\",mode=\"{mode}\""));
        let series = page.lines().filter(|line| line.contains("_seconds_count") && line.contains(&labels));
        series.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    };
    let before = count();
    wait_until("the write is acknowledged", || machines.send_command(0, &format!("SET {prefix}k v")) == "+OK");
    assert!(count() > before, "{prefix}");
}

#[test]
fn reports_follow_an_added_keyspace_and_fewer_replicas_also_after_a_restart() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2"]);
    wait_until_finalized(&machines, 0..2);
    // The longest prefix comes first, so adding it moves every other keyspace.
    let keyspaces = [("", "lww"), ("lin:", "register"), ("sib:", "siblings"), ("longest:", "chain")];
    keyspaces[..3].iter().for_each(|(prefix, mode)| write(&machines, prefix, mode));
    change(&machines, "replicas cas: --n 1");
    change(&machines, "add longest: --mode chain --n 2");
    let history = machines.http_get(0, "/v1/epochs");
    for phrase in [r#"changed: \"cas:\" chain n=1"#, "finished moving", "was reserved", r#"added: \"longest:\" chain"#]
    {
        assert!(history.contains(phrase), "{phrase}: {history}");
    }
    assert!(!history.contains("n0"), "{history}");

    let check = |machines: &ProcessCluster| {
        assert!(machines.send_command(0, "Q.CLUSTER").contains("write_quorum_min :1"));
        keyspaces.iter().for_each(|(prefix, mode)| write(machines, prefix, mode));
        wait_until("the new group is listed", || machines.send_command(0, "SCAN 0 COUNT 100").contains("longest:k"));
    };
    check(&machines);
    machines.kill(0);
    machines.serve_with(0, "n1", &[]);
    machines.wait_for_status("n1 is back", |_, output| output.starts_with("OK"));
    assert!(machines.log("n1").lines().any(|line| line.contains("node.start") && line.contains("longest:")));
    check(&machines);
}
