//! Tests of what can go wrong when a node joins: a taken name, a wrong region or address, and an unreachable admin port.

use std::collections::BTreeMap;
use std::net::TcpStream;

use super::harness::{ProcessCluster, wait_until};

/// Starts the node `name` with the data directory `<name>.new`, on new ports. Returns its index.
fn start(machines: &mut ProcessCluster, name: &str, settings: &[&str]) -> usize {
    let own = [
        format!("node.id={name}"),
        format!("node.data_dir={name}.new"),
        format!("cluster.seeds={}", machines.peer_address(0)),
    ];
    let settings = own.iter().map(String::as_str).chain(settings.iter().copied());
    machines.start_on_free_ports(
        &format!("{name}.new"),
        &settings.flat_map(|setting| ["--set", setting]).collect::<Vec<_>>(),
    )
}

fn add(machines: &ProcessCluster, name: &str) -> String {
    machines.wait_for_status("the node asks to join", |_, output| output.contains(&format!("cluster add {name}")));
    let (code, output) = machines.run_cluster_command(0, &format!("add {name} --within 60s"));
    assert_eq!(code, 0, "{output}");
    output
}

#[test]
fn add_never_gives_away_the_place_of_a_member() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let (code, output) = machines.run_cluster_command(0, "add n3");
    assert!(code == 0 && output.contains("n3 was a member already; nothing was changed"), "{output}");
    machines.kill(2);
    let namesake = start(&mut machines, "n3", &[]);
    wait_until("the namesake asks to join", || machines.log("n1").contains("asks to replace member n3"));
    let (code, output) = machines.run_cluster_command(0, "add n3");
    assert!(code == 2 && output.contains("quorate cluster replace n3"), "{output}");
    machines.kill(namesake);
    machines.serve_with(2, "n3", &[]);
    machines.wait_for_status("the member is back", |_, output| output.starts_with("OK"));
}

#[test]
fn add_refuses_a_node_at_the_address_of_a_member() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let taken = format!("listen.advertise_peer={}", machines.peer_address(2));
    start(&mut machines, "n4", &[&taken]);
    let reason = "which belongs to the member n3";
    let status = machines.wait_for_status("the conflict is named", |_, output| output.contains(reason));
    assert!(!status.contains("cluster add n4"), "{status}");
    let (code, output) = machines.run_cluster_command(0, "add n4");
    assert!(code == 2 && output.contains(reason), "{output}");
    wait_until("the node refuses too", || machines.send_command(0, "Q.ADMIT n4").contains(reason));
}

#[test]
fn add_finishes_without_the_admin_port_and_slot_masters_are_balanced() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let fourth = start(&mut machines, "n4", &["admin.enabled=false"]);
    assert!(add(&machines, "n4").starts_with("WHOLE"));
    let masters = |at: usize| -> BTreeMap<String, u32> {
        let nodes = machines.send_command(at, "CLUSTER NODES");
        let slots = |range: &str| {
            range.split_once('-').map(|(first, last)| last.parse::<u32>().unwrap() + 1 - first.parse::<u32>().unwrap())
        };
        let lines = nodes.lines().filter_map(|line| line.split_once(" connected"));
        let address = |start: &str| start.split(' ').find(|word| word.contains('@')).unwrap().to_owned();
        lines.map(|(start, ranges)| (address(start), ranges.split_whitespace().filter_map(slots).sum())).collect()
    };
    let has_its_share = || machines.http_get(0, "/v1/ring").matches("\"n4\"").count() >= 12;
    wait_until("n4 holds its share", has_its_share);
    wait_until("each member is master of a quarter of the slots", || {
        [0, fourth].into_iter().all(|at| masters(at).into_values().eq([4_096; 4]))
    });
}

#[test]
fn changed_region_of_a_joined_member_is_named() {
    let pin_to_region = |file: String| {
        let keyspaces = file.find("\n[[keyspace]]").unwrap();
        file[..keyspaces].replace("partitions = 256", "partitions = 16")
            + "\n[[keyspace]]\nprefix = ''\nregions = { default = 3 }\n"
    };
    let mut machines = ProcessCluster::start_with(&["n1", "n2", "n3"], pin_to_region);
    let fourth = start(&mut machines, "n4", &["node.region=Default"]);
    let output = add(&machines, "n4");
    assert!(output.contains("warning: n4 holds no data, because its region is \"Default\""), "{output}");
    assert!(machines.status().1.contains("\nn4  holds no data"));
    assert!(!machines.http_get(fourth, "/readyz").contains("not serving"));

    let known_at = machines.peer_address_of("n4");
    machines.signal(fourth, "TERM");
    wait_until("n4 has stopped", || TcpStream::connect(&machines.admins[fourth]).is_err());
    machines.kill(fourth);
    start(&mut machines, "n4", &["node.region=default"]);
    wait_until("n4 is known at its new address", || machines.peer_address_of("n4") != known_at);
    machines.wait_for_status("n4 names the difference", |_, output| output.contains("with the region \"Default\""));
}

#[test]
#[cfg(target_os = "linux")]
fn each_new_member_takes_two_descriptors_from_the_clients() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    machines.limit_open_files(0, 512);
    let [with_four, with_five] = ["n4", "n5"].map(|name| {
        start(&mut machines, name, &[]);
        add(&machines, name);
        wait_until("n1 knows the member", || machines.http_get(0, "/v1/ring").contains(name));
        let reply = machines.send_command(0, "CONFIG GET maxclients");
        reply.rsplit(' ').next().unwrap().parse::<usize>().unwrap()
    });
    assert_eq!(with_four - with_five, 2);
}

#[test]
fn node_answers_loading_until_its_seed_responds() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let seed = machines.peer_address(2);
    machines.kill(2);
    let fourth = machines.join("n4", &seed);
    wait_until("n4 listens", || TcpStream::connect(&machines.clients[fourth]).is_ok());
    let reply = machines.send_command(fourth, "SET k v");
    assert!(reply.starts_with("-LOADING") && reply.contains("cluster.seeds"), "{reply}");
    machines.serve_with(2, "n3", &[]);
    wait_until("n4 serves", || {
        machines.send_command(0, "Q.ADMIT n4");
        machines.send_command(fourth, "SET k v") == "+OK"
    });
}

#[test]
fn member_that_missed_a_join_catches_up_through_a_seed_when_all_it_knows_are_gone() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let known_at = machines.peer_address(2);
    machines.kill(2);
    let fourth = start(&mut machines, "n4", &[]);
    wait_until("n4 is admitted", || {
        machines.send_command(0, "Q.ADMIT n4");
        TcpStream::connect(&machines.clients[fourth]).is_ok() && machines.send_command(fourth, "SET k v") == "+OK"
    });
    wait_until("n2 knows n4", || machines.send_command(1, "CLUSTER NODES").contains(&machines.clients[fourth]));
    let seed = machines.peer_address_of("n4");
    machines.kill(0);
    machines.kill(1);

    let (client, admin) = (&machines.clients[2], &machines.admins[2]);
    let file = format!(
        "node = {{ id = 'n3', data_dir = 'n3.data' }}\ncluster.seeds = '{seed}'\n\
         listen = {{ client = '{client}', peer = '{known_at}', admin = '{admin}' }}\n"
    );
    std::fs::write(machines.folder.path().join("n3.toml"), file).unwrap();
    machines.serve_with(2, "n3", &[]);
    let epoch = |at: usize| {
        let info = machines.send_command(at, "CLUSTER INFO");
        info.split(' ').find(|field| field.starts_with("cluster_current_epoch:")).unwrap().to_owned()
    };
    wait_until("n3 has applied the changes", || machines.log("n3").contains("peer.up") && epoch(2) == epoch(fourth));
    assert!(machines.send_command(2, "CLUSTER NODES").contains(&machines.clients[fourth]));
}
