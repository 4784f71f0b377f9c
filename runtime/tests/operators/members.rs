//! Membership tests: no key is lost when members are added, removed or replaced by another machine.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::harness::{ProcessCluster, TIMEOUT, quorate, wait_until};

fn members(machines: &ProcessCluster, at: usize) -> Vec<Value> {
    let report: Value = serde_json::from_str(&machines.http_get(at, "/v1/status")).unwrap();
    report["members"].as_array().unwrap().clone()
}

fn partition_count(machines: &ProcessCluster, at: usize, name: &str) -> u64 {
    let members = members(machines, at);
    members.iter().find(|member| member["name"] == name).map_or(0, |member| member["partitions"].as_u64().unwrap())
}

#[test]
fn forced_recovery_restores_a_cluster_from_one_survivor() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let folder = machines.folder.path().to_owned();
    let admin = machines.admins[0].clone();
    for key in ["k", "lin:k", "cas:k"] {
        assert_eq!(quorate(&folder, &["put", key, "v", "--addr", &machines.clients[0]]).0, 0);
    }
    let recover = |via_node: &str| {
        quorate(&folder, &["cluster", "recover", via_node, "--accept-loss", "--within", "40s", "--admin", &admin])
    };
    let (code, output) = quorate(&folder, &["cluster", "recover", "n1", "--admin", &admin]);
    assert!(code == 2 && output.contains("--accept-loss"), "{output}");
    let seed = machines.peer_address(0);
    machines.kill(1);
    machines.kill(2);
    let others = [machines.join("n2", &seed), machines.join("n3", &seed)];
    let (code, output) = recover("n1");
    assert!(code == 0 && output.contains("RECOVERED"), "{output}");
    machines.kill(0);
    for at in others {
        for key in ["k", "lin:k", "cas:k"] {
            // Only n1 may have known that the last entries were committed. The others learn it once one of them is
            // elected leader.
            let deadline = Instant::now() + TIMEOUT;
            loop {
                let (code, output) = quorate(&folder, &["get", key, "--addr", &machines.clients[at]]);
                if (code, output.trim_end()) == (0, "v") {
                    break;
                }
                assert!(Instant::now() < deadline, "{code}: {output}");
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    }
}

#[test]
fn add_remove_and_replace_preserve_every_key() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let folder = machines.folder.path().to_owned();
    let keys: Vec<String> =
        (0..12).flat_map(|at| ["", "lin:", "cas:"].map(|prefix| format!("{prefix}k{at}"))).collect();
    for key in &keys {
        let (code, output) = quorate(&folder, &["put", key, &format!("v of {key}"), "--addr", &machines.clients[0]]);
        assert_eq!(code, 0, "{output}");
    }
    let seed = machines.peer_address(0);
    let admin = machines.admins[0].clone();
    let cluster = |args: &[&str]| quorate(&folder, &[&["cluster"], args, &["--admin", &admin]].concat());

    let (code, output) = cluster(&["add", "n4", "--within", "1s"]);
    assert!(code == 75 && output.contains("no node named n4 asks to join"), "{output}");
    let fourth = machines.join("n4", &seed);
    let output =
        machines.wait_for_status("n4 has requested to join", |_, output| output.contains("quorate cluster add n4"));
    assert!(output.starts_with("OK"), "{output}");
    let (code, output) = cluster(&["add", "n4"]);
    assert!(code == 0 && output.contains("WHOLE  n4 is a member"), "{output}");
    let deadline = Instant::now() + TIMEOUT;
    while partition_count(&machines, 0, "n4") < 12 {
        assert!(Instant::now() < deadline, "n4 must receive its share of partitions");
        std::thread::sleep(Duration::from_millis(50));
    }

    let moved = |at: usize, dir: &str| machines.metric(at, &format!("quorate_rebalance_bytes_total{{dir=\"{dir}\"}}"));
    assert!(moved(fourth, "in") > 0.0 && (0..3).any(|at| moved(at, "out") > 0.0));

    let (code, output) = cluster(&["remove", "n2"]);
    assert!(code == 0 && output.contains("GONE  n2"), "{output}");
    let (_, output) = cluster(&["events"]);
    for event in ["leader.elected", "n4 joined", "move.start", "move.done", "n2 is leaving", "peer.left"] {
        assert!(output.contains(event), "{event}\n{output}");
    }
    let document = |path: &str| serde_json::from_str::<Value>(&machines.http_get(fourth, path)).unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while document("/v1/members")["members"].as_array().unwrap().iter().any(|member| member["name"] == "n2") {
        assert!(Instant::now() < deadline, "n4 must learn that n2 has left");
        std::thread::sleep(Duration::from_millis(50));
    }
    let epochs = document("/v1/epochs");
    let changes = epochs["changes"].as_array().unwrap();
    let member_changes: Vec<&Value> = changes.iter().flat_map(|change| change["members"].as_array().unwrap()).collect();
    let expected = [("n4", "joined"), ("n2", "leaving"), ("n2", "left")];
    assert_eq!(member_changes, expected.map(|(name, change)| json!({ "name": name, "change": change })).each_ref());
    assert!(changes.iter().any(|change| change["moves"]["done"].as_u64() > Some(0)), "{epochs}");
    let left = document("/v1/events?of=peer.left");
    assert_eq!((&left["events"][0]["text"], &left["events"][1]), (&"n2 has left the cluster".into(), &Value::Null));
    let (code, output) = cluster(&["remove", "n3"]);
    assert!(code != 0 && output.contains("too few members"), "{output}");
    machines.kill(1);

    // A restarted node knows the members that were added later, although its configuration file does not list them.
    machines.kill(0);
    machines.serve(0, "n1");
    machines.wait_for_status("n1 is up again", |code, output| code == 0 && output.starts_with("OK"));

    // n3's machine is lost. A new machine with a different address replaces it.
    machines.kill(2);
    let other = machines.join("n3", &seed);
    let (code, output) = cluster(&["replace", "n3"]);
    assert!(code == 0 && output.contains("WHOLE  n3"), "{output}");
    for (at, key) in keys.iter().enumerate() {
        let via_node = [fourth, other][at % 2];
        let (code, output) = quorate(&folder, &["get", key, "--addr", &machines.clients[via_node]]);
        assert_eq!((code, output.trim_end()), (0, &*format!("v of {key}")));
    }
}

#[test]
fn member_that_lost_its_disk_is_replaced_automatically_with_replace_after() {
    let file = |file: String| file.replace("partitions = 256", "partitions = 16\nreplace_after = \"1s\"");
    let mut machines = ProcessCluster::start_with(&["n1", "n2", "n3"], file);
    let folder = machines.folder.path().to_owned();
    let (code, output) = quorate(&folder, &["put", "lin:k", "v", "--addr", &machines.clients[0]]);
    assert_eq!(code, 0, "{output}");
    let seed = machines.peer_address(0);
    machines.kill(2);
    machines.wait_for_status("n3 is reported down", |_, output| !output.starts_with("OK"));
    let other = machines.join("n3", &seed);
    let deadline = Instant::now() + TIMEOUT;
    let get = || quorate(&folder, &["get", "lin:k", "--addr", &machines.clients[other]]);
    while get() != (0, "v".to_owned()) {
        assert!(Instant::now() < deadline, "{:?}", get());
        std::thread::sleep(Duration::from_millis(50));
    }
    machines.wait_for_status("n3 has been replaced", |code, output| code == 0 && output.starts_with("OK"));
}

#[test]
fn voter_set_grows_to_the_configured_seven() {
    let file = |file: String| file.replace("partitions = 256", "partitions = 16\nvoters = 7");
    let machines = ProcessCluster::start_with(&["n1", "n2", "n3", "n4", "n5", "n6", "n7"], file);
    wait_until("two more voters have joined the five initial ones", || {
        members(&machines, 0).iter().all(|member| member["votes"] == true)
    });
}

#[test]
fn joined_member_restarts_without_its_seed() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let folder = machines.folder.path().to_owned();
    assert_eq!(quorate(&folder, &["put", "lin:k", "v", "--addr", &machines.clients[0]]).0, 0);
    let seed = machines.peer_address(0);
    let fourth = machines.join("n4", &seed);
    machines.wait_for_status("n4 has requested to join", |_, output| output.contains("quorate cluster add n4"));
    let (code, output) = quorate(&folder, &["cluster", "add", "n4", "--admin", &machines.admins[0]]);
    assert_eq!(code, 0, "{output}");
    wait_until("n4 has its share of partitions", || {
        partition_count(&machines, 0, "n4") == 12 && machines.status().1.starts_with("OK")
    });
    machines.kill(0);
    machines.kill(fourth);
    machines.restart(fourth);
    let get = |via_node: &str| quorate(&folder, &["get", "lin:k", "--addr", via_node]);
    wait_until("n4 serves requests", || get(&machines.clients[fourth]) == (0, "v".to_owned()));

    // A node that has never reached the cluster must wait for a seed, and reports that.
    let fifth = machines.join("n5", &seed);
    wait_until("n5 reports that it is waiting for a seed", || {
        get(&machines.clients[fifth]).1.contains("waits for one of cluster.seeds")
    });
}
