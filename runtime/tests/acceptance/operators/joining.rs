//! Tests of what can go wrong when a node joins: a taken name, a wrong region or address, and an unreachable admin port.

use std::collections::BTreeMap;

use super::{configure, start, start_with};
use crate::support::{Addresses, Cluster, Node, wait_until};

/// Starts a node that names n1 in `cluster.seeds`. Returns its index.
fn start_new(cluster: &mut Cluster, name: &str, settings: &[&str]) -> usize {
    let mut node = Node::joining(name, &cluster[0]);
    let seed = node.seed.take().unwrap();
    node.set("cluster.seeds", seed.to_string());
    node.spawn_with(settings);
    cluster.0.push(node);
    cluster.len() - 1
}

fn add(cluster: &Cluster, name: &str) -> String {
    cluster.wait_for_status("the node asks to join", |_, output| output.contains(&format!("cluster add {name}")));
    let (code, output) = cluster[0].cluster_command(&format!("add {name} --within 60s"));
    assert_eq!(code, 0, "{output}");
    output
}

#[test]
fn add_never_gives_away_the_place_of_a_member() {
    let mut cluster = start(3);
    let (code, output) = cluster[0].cluster_command("add n3");
    assert!(code == 0 && output.contains("n3 was a member already; nothing was changed"), "{output}");
    cluster[2].kill();
    let namesake = start_new(&mut cluster, "n3", &[]);
    wait_until("the namesake asks to join", || cluster[0].log().contains("asks to replace member n3"));
    let (code, output) = cluster[0].cluster_command("add n3");
    assert!(code == 2 && output.contains("quorate cluster replace n3"), "{output}");
    cluster[namesake].kill();
    cluster[2].spawn();
    cluster.wait_for_status("the member is back", |_, output| output.starts_with("OK"));
}

#[test]
fn add_refuses_a_node_at_the_address_of_a_member() {
    let mut cluster = start(3);
    let taken = format!("listen.advertise_peer={}", cluster[2].addresses.peer);
    start_new(&mut cluster, "n4", &[&taken]);
    let reason = "which belongs to the member n3";
    let status = cluster.wait_for_status("the conflict is named", |_, output| output.contains(reason));
    assert!(!status.contains("cluster add n4"), "{status}");
    let (code, output) = cluster[0].cluster_command("add n4");
    assert!(code == 2 && output.contains(reason), "{output}");
    wait_until("the node refuses too", || cluster[0].ask("Q.ADMIT n4").contains(reason));
}

#[test]
fn add_finishes_without_the_admin_port_and_slot_masters_are_balanced() {
    let mut cluster = start(3);
    let fourth = start_new(&mut cluster, "n4", &["admin.enabled=false"]);
    assert!(add(&cluster, "n4").starts_with("WHOLE"));
    let masters = |at: usize| -> BTreeMap<String, u32> {
        let nodes = cluster[at].call(&["CLUSTER", "NODES"]).text();
        let slots = |range: &str| {
            range.split_once('-').map(|(first, last)| last.parse::<u32>().unwrap() + 1 - first.parse::<u32>().unwrap())
        };
        let lines = nodes.lines().filter_map(|line| line.split_once(" connected"));
        let address = |start: &str| start.split(' ').find(|word| word.contains('@')).unwrap().to_owned();
        lines.map(|(start, ranges)| (address(start), ranges.split_whitespace().filter_map(slots).sum())).collect()
    };
    let has_its_share = || cluster[0].get("/v1/ring").matches("\"n4\"").count() >= 12;
    wait_until("n4 holds its share", has_its_share);
    wait_until("each member is master of a quarter of the slots", || {
        [0, fourth].into_iter().all(|at| masters(at).into_values().eq([4_096; 4]))
    });
}

#[test]
fn changed_region_of_a_joined_member_is_named() {
    let pin_to_region = |tables: &str| {
        let (members, _) = tables.split_once("[[keyspace]]").unwrap();
        format!("{members}[[keyspace]]\nprefix = ''\nregions = {{ default = 3 }}\n")
    };
    let mut cluster = start_with(configure(3).edit_tables(pin_to_region));
    let fourth = start_new(&mut cluster, "n4", &["node.region=Default"]);
    let output = add(&cluster, "n4");
    assert!(output.contains("warning: n4 holds no data, because its region is \"Default\""), "{output}");
    assert!(cluster.status().1.contains("\nn4  holds no data"));
    assert!(!cluster[fourth].get("/readyz").contains("not serving"));

    cluster[fourth].stop();
    cluster[fourth].addresses = Addresses::unused();
    cluster[fourth].spawn_with(&["node.region=default"]);
    let peer = cluster[fourth].addresses.peer.to_string();
    wait_until("n4 is known at its new address", || cluster[1].get("/v1/members").contains(&peer));
    cluster.wait_for_status("n4 names the difference", |_, output| output.contains("with the region \"Default\""));
}

#[test]
#[cfg(target_os = "linux")]
fn each_new_member_takes_two_descriptors_from_the_clients() {
    use rustix::process::{Resource, Rlimit, prlimit};

    let mut cluster = start(3);
    prlimit(Some(cluster[0].pid()), Resource::Nofile, Rlimit { current: Some(512), maximum: Some(512) }).unwrap();
    let [with_four, with_five] = ["n4", "n5"].map(|name| {
        start_new(&mut cluster, name, &[]);
        add(&cluster, name);
        wait_until("n1 knows the member", || cluster[0].get("/v1/ring").contains(name));
        cluster[0].call(&["CONFIG", "GET", "maxclients"]).field("maxclients").text().parse::<usize>().unwrap()
    });
    assert_eq!(with_four - with_five, 2);
}

#[test]
fn node_answers_loading_until_its_seed_responds() {
    let mut cluster = start(3);
    cluster[2].kill();
    let fourth = cluster.join("n4", 2);
    cluster[fourth].wait_until_listening();
    let reply = cluster[fourth].ask("SET k v");
    assert!(reply.starts_with("-LOADING") && reply.contains("cluster.seeds"), "{reply}");
    cluster[2].spawn();
    wait_until("n4 serves", || {
        cluster[0].ask("Q.ADMIT n4");
        cluster[fourth].ask("SET k v") == "OK"
    });
}

#[test]
fn member_that_missed_a_join_catches_up_through_a_seed_when_all_it_knows_are_gone() {
    let mut cluster = start(3);

    cluster[2].kill();
    let fourth = start_new(&mut cluster, "n4", &[]);
    cluster[fourth].wait_until_listening();
    wait_until("n4 is admitted", || {
        cluster[0].ask("Q.ADMIT n4");
        cluster[fourth].ask("SET k v") == "OK"
    });
    wait_until("n2 knows n4", || {
        cluster[1].ask("CLUSTER NODES").contains(&cluster[fourth].addresses.client.to_string())
    });

    cluster[0].kill();
    cluster[1].kill();

    let seed = cluster[fourth].addresses.peer.to_string();
    cluster[2].tables.clear();
    cluster[2].unset("cluster.partitions");
    cluster[2].set("cluster.seeds", seed);
    cluster[2].spawn();
    let epoch = |at: usize| {
        let info = cluster[at].call(&["CLUSTER", "INFO"]).text();
        info.lines().find(|field| field.starts_with("cluster_current_epoch:")).unwrap().to_owned()
    };
    wait_until("n3 has applied the changes", || cluster[2].log().contains("peer.up") && epoch(2) == epoch(fourth));
    assert!(cluster[2].ask("CLUSTER NODES").contains(&cluster[fourth].addresses.client.to_string()));
}
