//! Membership tests: no key is lost when members are added, removed or replaced by another machine.

use serde_json::{Value, json};

use super::{configure, start, start_with};
use crate::support::{Cluster, Node, wait_until};

fn members(cluster: &Cluster, at: usize) -> Vec<Value> {
    let report = cluster[at].json("/v1/status");
    report["members"].as_array().unwrap().clone()
}

fn partition_count(cluster: &Cluster, at: usize, name: &str) -> u64 {
    let members = members(cluster, at);
    members.iter().find(|member| member["name"] == name).map_or(0, |member| member["partitions"].as_u64().unwrap())
}

#[test]
fn forced_recovery_restores_a_cluster_from_one_survivor() {
    let mut cluster = start(3);
    for key in ["k", "lin:k", "cas:k"] {
        assert_eq!(cluster[0].client_command(&format!("put {key} v")).0, 0);
    }
    let (code, output) = cluster[0].cluster_command("recover n1");
    assert!(code == 2 && output.contains("--accept-loss"), "{output}");
    cluster[1].kill();
    cluster[2].kill();
    let others = [cluster.join("n2", 0), cluster.join("n3", 0)];
    let (code, output) = cluster[0].cluster_command("recover n1 --accept-loss --within 40s");
    assert!(code == 0 && output.contains("RECOVERED"), "{output}");
    cluster[0].kill();
    for at in others {
        for key in ["k", "lin:k", "cas:k"] {
            // Only n1 may have known that the last entries were committed. The others learn it once one of them is
            // elected leader.
            wait_until("the key is read", || cluster[at].client_command(&format!("get {key}")) == (0, "v".to_owned()));
        }
    }
}

#[test]
fn add_remove_and_replace_preserve_every_key() {
    let mut cluster = start(3);
    let keys: Vec<String> =
        (0..12).flat_map(|at| ["", "lin:", "cas:"].map(|prefix| format!("{prefix}k{at}"))).collect();
    for key in &keys {
        let (code, output) = cluster[0].client_command(&format!("put {key} v-of-{key}"));
        assert_eq!(code, 0, "{output}");
    }

    let (code, output) = cluster[0].cluster_command("add n4 --within 1s");
    assert!(code == 75 && output.contains("no node named n4 asks to join"), "{output}");
    let fourth = cluster.join("n4", 0);
    let output =
        cluster.wait_for_status("n4 has requested to join", |_, output| output.contains("quorate cluster add n4"));
    assert!(output.starts_with("OK"), "{output}");
    let (code, output) = cluster[0].cluster_command("add n4");
    assert!(code == 0 && output.contains("WHOLE  n4 is a member"), "{output}");
    wait_until("n4 has its share of partitions", || partition_count(&cluster, 0, "n4") >= 12);

    let moved = |at: usize, dir: &str| cluster[at].metric(&format!("quorate_rebalance_bytes_total{{dir=\"{dir}\"}}"));
    assert!(moved(fourth, "in") > 0.0 && (0..3).any(|at| moved(at, "out") > 0.0));

    let (code, output) = cluster[0].cluster_command("remove n2");
    assert!(code == 0 && output.contains("GONE  n2"), "{output}");
    let (_, output) = cluster[0].cluster_command("events");
    for event in ["leader.elected", "n4 joined", "move.start", "move.done", "n2 is leaving", "peer.left"] {
        assert!(output.contains(event), "{event}\n{output}");
    }
    let document = |path: &str| cluster[fourth].json(path);
    wait_until("n4 has learned that n2 has left", || {
        document("/v1/members")["members"].as_array().unwrap().iter().all(|member| member["name"] != "n2")
    });
    let epochs = document("/v1/epochs");
    let changes = epochs["changes"].as_array().unwrap();
    let member_changes: Vec<&Value> = changes.iter().flat_map(|change| change["members"].as_array().unwrap()).collect();
    let expected = [("n4", "joined"), ("n2", "leaving"), ("n2", "left")];
    assert_eq!(member_changes, expected.map(|(name, change)| json!({ "name": name, "change": change })).each_ref());
    assert!(changes.iter().any(|change| change["moves"]["done"].as_u64() > Some(0)), "{epochs}");
    let left = document("/v1/events?of=peer.left");
    assert_eq!((&left["events"][0]["text"], &left["events"][1]), (&"n2 has left the cluster".into(), &Value::Null));
    let (code, output) = cluster[0].cluster_command("remove n3");
    assert!(code != 0 && output.contains("too few members"), "{output}");
    cluster[1].kill();

    // A restarted node knows the members that were added later, although its configuration file does not list them.
    cluster[0].kill();
    cluster[0].bootstrap();
    cluster.wait_for_status("n1 is up again", |code, output| code == 0 && output.starts_with("OK"));

    // n3's machine is lost. A new machine with a different address replaces it.
    cluster[2].kill();
    let other = cluster.join("n3", 0);
    let (code, output) = cluster[0].cluster_command("replace n3");
    assert!(code == 0 && output.contains("WHOLE  n3"), "{output}");
    for (at, key) in keys.iter().enumerate() {
        let via_node = [fourth, other][at % 2];
        let (code, output) = cluster[via_node].client_command(&format!("get {key}"));
        assert_eq!((code, output.trim_end()), (0, &*format!("v-of-{key}")));
    }
}

#[test]
fn member_that_lost_its_disk_is_replaced_automatically_with_replace_after() {
    let mut cluster = start_with(configure(3).set("cluster.replace_after", "1s"));
    let (code, output) = cluster[0].client_command("put lin:k v");
    assert_eq!(code, 0, "{output}");
    cluster[2].kill();
    cluster.wait_for_status("n3 is reported down", |_, output| !output.starts_with("OK"));
    let other = cluster.join("n3", 0);
    wait_until("n3 serves the key", || cluster[other].client_command("get lin:k") == (0, "v".to_owned()));
    cluster.wait_for_status("n3 has been replaced", |code, output| code == 0 && output.starts_with("OK"));
}

#[test]
fn voter_set_grows_to_the_configured_seven() {
    let cluster = start_with(configure(7).set("cluster.voters", 7));
    wait_until("two more voters have joined the five initial ones", || {
        members(&cluster, 0).iter().all(|member| member["votes"] == true)
    });
}

#[test]
fn joined_member_restarts_without_its_seed() {
    let mut cluster = start(3);
    assert_eq!(cluster[0].client_command("put lin:k v").0, 0);
    let fourth = cluster.join("n4", 0);
    cluster.wait_for_status("n4 has requested to join", |_, output| output.contains("quorate cluster add n4"));
    let (code, output) = cluster[0].cluster_command("add n4");
    assert_eq!(code, 0, "{output}");
    wait_until("n4 has its share of partitions", || {
        partition_count(&cluster, 0, "n4") == 12 && cluster.status().1.starts_with("OK")
    });
    cluster[0].kill();
    cluster[fourth].kill();
    cluster[fourth].spawn();
    let get = |node: &Node| node.client_command("get lin:k");
    wait_until("n4 serves requests", || get(&cluster[fourth]) == (0, "v".to_owned()));

    // A node that has never reached the cluster must wait for a seed, and reports that.
    let fifth = cluster.join("n5", 0);
    wait_until("n5 reports that it is waiting for a seed", || {
        get(&cluster[fifth]).1.contains("waits for one of cluster.seeds")
    });
}
