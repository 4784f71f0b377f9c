//! Membership tests: no key is lost when members are added, removed or replaced by another machine.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::harness::{Machines, PATIENCE, quorate, until};

fn members(machines: &Machines, at: usize) -> Vec<Value> {
    let report: Value = serde_json::from_str(&machines.ask(at, "/v1/status")).unwrap();
    report["members"].as_array().unwrap().clone()
}

fn partitions(machines: &Machines, at: usize, name: &str) -> u64 {
    let members = members(machines, at);
    members.iter().find(|member| member["name"] == name).map_or(0, |member| member["partitions"].as_u64().unwrap())
}

#[test]
fn what_is_left_of_a_cluster_goes_on_when_its_operator_says_so() {
    let mut machines = Machines::start_small(&["n1", "n2", "n3"]);
    let folder = machines.folder.path().to_owned();
    let admin = machines.admins[0].clone();
    for key in ["k", "lin:k", "cas:k"] {
        assert_eq!(quorate(&folder, &["put", key, "v", "--addr", &machines.clients[0]]).0, 0);
    }
    let recover =
        |by: &str| quorate(&folder, &["cluster", "recover", by, "--accept-loss", "--within", "40s", "--admin", &admin]);
    let (code, said) = quorate(&folder, &["cluster", "recover", "n1", "--admin", &admin]);
    assert!(code == 2 && said.contains("--accept-loss"), "{said}");
    let seed = machines.peer_address(0);
    machines.kill(1);
    machines.kill(2);
    let others = [machines.join("n2", &seed), machines.join("n3", &seed)];
    let (code, said) = recover("n1");
    assert!(code == 0 && said.contains("RECOVERED"), "{said}");
    machines.kill(0);
    for at in others {
        for key in ["k", "lin:k", "cas:k"] {
            // Only n1 may have known that the last entries were committed. The others learn it once one of them is
            // elected leader.
            let until = Instant::now() + PATIENCE;
            loop {
                let (code, said) = quorate(&folder, &["get", key, "--addr", &machines.clients[at]]);
                if (code, said.trim_end()) == (0, "v") {
                    break;
                }
                assert!(Instant::now() < until, "{code}: {said}");
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    }
}

#[test]
fn a_cluster_grows_shrinks_and_moves_while_every_key_stays() {
    let mut machines = Machines::start_small(&["n1", "n2", "n3"]);
    let folder = machines.folder.path().to_owned();
    let keys: Vec<String> =
        (0..12).flat_map(|at| ["", "lin:", "cas:"].map(|prefix| format!("{prefix}k{at}"))).collect();
    for key in &keys {
        let (code, said) = quorate(&folder, &["put", key, &format!("v of {key}"), "--addr", &machines.clients[0]]);
        assert_eq!(code, 0, "{said}");
    }
    let seed = machines.peer_address(0);
    let admin = machines.admins[0].clone();
    let cluster = |words: &[&str]| quorate(&folder, &[&["cluster"], words, &["--admin", &admin]].concat());

    let (code, said) = cluster(&["add", "n4", "--within", "1s"]);
    assert!(code != 0, "adding a node that has not requested to join must fail: {said}");
    let fourth = machines.join("n4", &seed);
    let said = machines.wait_for_status("n4 has requested to join", |_, said| said.contains("quorate cluster add n4"));
    assert!(said.starts_with("OK"), "{said}");
    let (code, said) = cluster(&["add", "n4"]);
    assert!(code == 0 && said.contains("n4 has its place"), "{said}");
    let until = Instant::now() + PATIENCE;
    while partitions(&machines, 0, "n4") < 12 {
        assert!(Instant::now() < until, "n4 must receive its share of partitions");
        std::thread::sleep(Duration::from_millis(50));
    }

    let moved = |at: usize, dir: &str| machines.metric(at, &format!("quorate_rebalance_bytes_total{{dir=\"{dir}\"}}"));
    assert!(moved(fourth, "in") > 0.0 && (0..3).any(|at| moved(at, "out") > 0.0));

    let (code, said) = cluster(&["remove", "n2"]);
    assert!(code == 0 && said.contains("GONE  n2"), "{said}");
    let (_, said) = cluster(&["events"]);
    for event in ["leader.elected", "n4 joined", "move.start", "move.done", "n2 is to leave", "peer.left"] {
        assert!(said.contains(event), "{event}\n{said}");
    }
    let document = |path: &str| serde_json::from_str::<Value>(&machines.ask(fourth, path)).unwrap();
    let until = Instant::now() + PATIENCE;
    while document("/v1/members")["members"].as_array().unwrap().iter().any(|member| member["name"] == "n2") {
        assert!(Instant::now() < until, "n4 must learn that n2 has left");
        std::thread::sleep(Duration::from_millis(50));
    }
    let epochs = document("/v1/epochs");
    let changes = epochs["changes"].as_array().unwrap();
    let came_and_went: Vec<&Value> = changes.iter().flat_map(|change| change["members"].as_array().unwrap()).collect();
    let expected = [("n4", "joined"), ("n2", "leaving"), ("n2", "left")];
    assert_eq!(came_and_went, expected.map(|(name, change)| json!({ "name": name, "change": change })).each_ref());
    assert!(changes.iter().any(|change| change["moves"]["done"].as_u64() > Some(0)), "{epochs}");
    let left = document("/v1/events?of=peer.left");
    assert_eq!((&left["events"][0]["text"], &left["events"][1]), (&"n2 is no member any more".into(), &Value::Null));
    let (code, said) = cluster(&["remove", "n3"]);
    assert!(code != 0 && said.contains("too few members"), "{said}");
    machines.kill(1);

    // A restarted node knows the members that were added later, although its configuration file does not list them.
    machines.kill(0);
    machines.serve(0, "n1");
    machines.wait_for_status("n1 is up again", |code, said| code == 0 && said.starts_with("OK"));

    // n3's machine is lost. A new machine with a different address replaces it.
    machines.kill(2);
    let other = machines.join("n3", &seed);
    let (code, said) = cluster(&["replace", "n3"]);
    assert!(code == 0 && said.contains("WHOLE  n3"), "{said}");
    for (at, key) in keys.iter().enumerate() {
        let by = [fourth, other][at % 2];
        let (code, said) = quorate(&folder, &["get", key, "--addr", &machines.clients[by]]);
        assert_eq!((code, said.trim_end()), (0, &*format!("v of {key}")));
    }
}

#[test]
fn a_member_that_has_lost_its_disk_needs_no_operator_where_that_is_allowed() {
    let file = |file: String| file.replace("partitions = 256", "partitions = 16\nreplace_after = \"1s\"");
    let mut machines = Machines::start_with(&["n1", "n2", "n3"], file);
    let folder = machines.folder.path().to_owned();
    let (code, said) = quorate(&folder, &["put", "lin:k", "v", "--addr", &machines.clients[0]]);
    assert_eq!(code, 0, "{said}");
    let seed = machines.peer_address(0);
    machines.kill(2);
    machines.wait_for_status("n3 is reported down", |_, said| !said.starts_with("OK"));
    let other = machines.join("n3", &seed);
    let until = Instant::now() + PATIENCE;
    let get = || quorate(&folder, &["get", "lin:k", "--addr", &machines.clients[other]]);
    while get() != (0, "v".to_owned()) {
        assert!(Instant::now() < until, "{:?}", get());
        std::thread::sleep(Duration::from_millis(50));
    }
    machines.wait_for_status("n3 has been replaced", |code, said| code == 0 && said.starts_with("OK"));
}

#[test]
fn seven_members_vote_where_the_configuration_says_so() {
    let file = |file: String| file.replace("partitions = 256", "partitions = 16\nvoters = 7");
    let machines = Machines::start_with(&["n1", "n2", "n3", "n4", "n5", "n6", "n7"], file);
    until("two more voters have joined the five initial ones", || {
        members(&machines, 0).iter().all(|member| member["votes"] == true)
    });
}

#[test]
fn a_member_that_has_joined_starts_again_without_its_seed() {
    let mut machines = Machines::start_small(&["n1", "n2", "n3"]);
    let folder = machines.folder.path().to_owned();
    assert_eq!(quorate(&folder, &["put", "lin:k", "v", "--addr", &machines.clients[0]]).0, 0);
    let seed = machines.peer_address(0);
    let fourth = machines.join("n4", &seed);
    machines.wait_for_status("n4 has requested to join", |_, said| said.contains("quorate cluster add n4"));
    let (code, said) = quorate(&folder, &["cluster", "add", "n4", "--admin", &machines.admins[0]]);
    assert_eq!(code, 0, "{said}");
    until("n4 has its share of partitions", || {
        partitions(&machines, 0, "n4") == 12 && machines.status().1.starts_with("OK")
    });
    machines.kill(0);
    machines.kill(fourth);
    machines.start_again(fourth);
    let get = |by: &str| quorate(&folder, &["get", "lin:k", "--addr", by]);
    until("n4 serves requests", || get(&machines.clients[fourth]) == (0, "v".to_owned()));

    // A node that has never reached the cluster must wait for a seed, and reports that.
    let fifth = machines.join("n5", &seed);
    until("n5 reports that it is waiting for a seed", || {
        get(&machines.clients[fifth]).1.contains("waits for one of cluster.seeds")
    });
}
