//! End-to-end tests of `quorate cluster can-stop`.

use super::{start, wipe};
use crate::support::{binary, wait_until};

#[test]
fn node_can_stop_only_while_the_others_hold_every_quorum() {
    let mut cluster = start(3);
    let safe = (0, "SAFE  without n1, every keyspace and the Raft voters keep their quorums\n".to_owned());
    assert_eq!(cluster[0].cluster_command("can-stop --within 60s -q"), safe);

    wipe(&mut cluster[2]);
    cluster[2].spawn();
    wait_until("n3 asks to rejoin", || cluster[0].get("/stopz").contains("n3 has lost its data"));
    let (code, output) = cluster[0].cluster_command("can-stop --within 300ms");
    assert!(code == 75 && output.starts_with("NOT SAFE  n3 has lost its data"), "{output}");
    let (code, output) = cluster[0].cluster_command("can-stop --format json");
    let document: serde_json::Value = serde_json::from_str(&output).unwrap();
    assert!(code == 75 && document["safe"] == false, "{output}");
    assert_eq!(cluster[2].cluster_command("can-stop").0, 0, "no quorum depends on the empty node");

    assert_eq!(cluster[0].cluster_command("replace n3").0, 0);
    assert_eq!(cluster[0].cluster_command("can-stop --within 60s -q"), safe);
}

#[test]
fn stop_is_not_called_safe_while_another_member_cannot_be_asked() {
    let mut cluster = start(3);
    cluster[2].kill();
    cluster[2].spawn_with(&["admin.enabled=false"]);

    let (code, output) = cluster[0].cluster_command("can-stop --accept-unchecked --within 60s");
    assert!(code == 0 && output.contains("were not checked (n3: "), "{output}");
    wait_until("the missing report is the only objection", || {
        let (code, output) = cluster[0].cluster_command("can-stop");
        assert_eq!(code, 75, "{output}");
        output.contains("were not checked (n3: ")
    });
}

#[test]
fn exactly_one_running_node_must_be_named() {
    let folder = tempfile::tempdir().unwrap();
    for (admin, expected, advice) in
        [("127.0.0.1:1", 69, "Connection refused"), ("127.0.0.1:1,127.0.0.1:2", 2, "name only the node")]
    {
        let (code, output) = binary::run(folder.path(), &["cluster", "can-stop", "--within", "60s", "--admin", admin]);
        assert!(code == expected && output.contains(advice), "{output}");
    }
}
