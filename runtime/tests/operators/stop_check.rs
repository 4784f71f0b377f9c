//! End-to-end tests of `quorate cluster can-stop`.

use super::harness::{ProcessCluster, quorate, wait_until};

#[test]
fn node_can_stop_only_while_the_others_hold_every_quorum() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let safe = (0, "SAFE  without n1, every keyspace and the Raft voters keep their quorums\n".to_owned());
    assert_eq!(machines.run_cluster_command(0, "can-stop --within 60s -q"), safe);

    machines.kill(2);
    std::fs::remove_dir_all(machines.folder.path().join("n3.data")).unwrap();
    machines.serve_with(2, "n3", &[]);
    wait_until("n3 asks to rejoin", || machines.http_get(0, "/stopz").contains("n3 has lost its data"));
    let (code, output) = machines.run_cluster_command(0, "can-stop --within 300ms");
    assert!(code == 75 && output.starts_with("NOT SAFE  n3 has lost its data"), "{output}");
    let (code, output) = machines.run_cluster_command(0, "can-stop --format json");
    let document: serde_json::Value = serde_json::from_str(&output).unwrap();
    assert!(code == 75 && document["safe"] == false, "{output}");
    assert_eq!(machines.run_cluster_command(2, "can-stop").0, 0, "no quorum depends on the empty node");

    assert_eq!(machines.run_cluster_command(0, "replace n3").0, 0);
    assert_eq!(machines.run_cluster_command(0, "can-stop --within 60s -q"), safe);
}

#[test]
fn exactly_one_running_node_must_be_named() {
    let folder = tempfile::tempdir().unwrap();
    for (admin, expected, advice) in
        [("127.0.0.1:1", 69, "Connection refused"), ("127.0.0.1:1,127.0.0.1:2", 2, "name only the node")]
    {
        let (code, output) = quorate(folder.path(), &["cluster", "can-stop", "--within", "60s", "--admin", admin]);
        assert!(code == expected && output.contains(advice), "{output}");
    }
}
