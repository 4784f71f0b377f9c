//! End-to-end tests of `quorate cluster status` while nodes are killed and restarted.

use super::{configure, start_with};
use crate::support::binary;

/// Splits the first line of the output into the verdict and the summary that follows the epoch.
fn headline(output: &str) -> (&str, &str) {
    let (verdict, rest) = output.lines().next().unwrap().split_once("  shop, epoch ").expect(output);
    let (epoch, summary) = rest.split_once(": ").expect(output);
    assert!(epoch.parse::<u64>().is_ok_and(|epoch| epoch > 0), "{output}");
    (verdict, summary)
}

#[test]
fn headline_reports_down_members_and_availability() {
    let mut cluster = start_with(configure(3).set("cluster.partitions", 256));
    let output = cluster.status().1;
    assert_eq!(headline(&output), ("OK", "all 3 members are up; in all 256 partitions any one member may fail"));
    cluster[2].kill();
    let output = cluster.wait_for_status("n3 is reported down", |_, output| output.contains("n3 down"));
    let (verdict, summary) = headline(&output);
    assert!(verdict == "DEGRADED" && summary.starts_with("n3 down for "), "{output}");
    assert!(summary.ends_with("; every key can be read and written; in all 256 partitions no other member may fail"));
    assert!(output.contains("\nn3 is still a member: restart it with the same data directory\n"), "{output}");
    let overview = cluster[0].ask("Q.CLUSTER");
    for expected in
        ["verdict, degraded", " n3 down for ", "failures_tolerated, 0, weakest, 256", "state, down, votes, 1"]
    {
        assert!(overview.contains(expected), "{expected}\n{overview}");
    }
    cluster[1].kill();
    let output = cluster.wait_for_status("there is no quorum", |code, _| code == 75);
    let (verdict, summary) = headline(&output);
    assert!(verdict == "FAIL" && summary.starts_with("n2 down for "), "{output}");
    cluster[1].bootstrap();
    cluster[2].bootstrap();
    cluster.wait_for_status("both nodes are up again", |code, output| code == 0 && output.starts_with("OK"));
    let (_, output) = cluster[1].cluster_command("status --format json");
    let report: serde_json::Value = serde_json::from_str(&output).unwrap();
    assert_eq!(report["schema"], "quorate.status/1");
    let members = report["members"].as_array().unwrap();
    assert!(
        members.iter().all(|member| member["node"]["state"] == "ready"),
        "one reachable node must be enough to find the others: {output}"
    );
}

#[test]
fn unreachable_admin_port_is_explained() {
    let folder = tempfile::tempdir().unwrap();
    let (code, output) = binary::run(folder.path(), &["cluster", "status", "--admin", "127.0.0.1:1"]);
    assert_eq!(code, 69);
    assert!(
        output.contains("127.0.0.1:1: Connection refused") && output.contains("quorate serve --config"),
        "{output}"
    );
}
