//! Tests of clusters whose members are no longer at the addresses of the bootstrap.

use crate::support::files::copy_directory;
use crate::support::{Addresses, Cluster, Node, Reply, wait_until};

/// The peer, client and admin address of a member.
type Advertised = [String; 3];

const NAMES: [&str; 3] = ["n1", "n2", "n3"];

fn start() -> (Cluster, [Addresses; 3]) {
    let cluster = super::start(3);
    cluster.iter().for_each(Node::wait_until_finalized);
    cluster[0].call_until_ok(&[b"Q.PUT", b"kept", b"v", b"LEVEL", b"all"]);
    let addresses = [0, 1, 2].map(|at| cluster[at].addresses);
    (cluster, addresses)
}

fn advertised(addresses: &Addresses) -> Advertised {
    [addresses.peer, addresses.client, addresses.admin].map(|address| address.to_string())
}

/// Returns the addresses of the member `name` according to `node`, once that node serves.
fn known_addresses(node: &Node, name: &str) -> Option<Advertised> {
    node.page("/readyz")?;
    let report = node.json("/v1/members");
    let member = report["members"].as_array().unwrap().iter().find(|member| member["name"] == name)?;
    (member["state"] == "up").then(|| ["peer", "client", "admin"].map(|key| member[key].as_str().unwrap().to_owned()))
}

fn wait_until_known(nodes: &[Node], name: &str, addresses: &Advertised) {
    for node in nodes {
        wait_until(&format!("{} knows {name} at {addresses:?}", node.name), || {
            known_addresses(node, name).as_ref() == Some(addresses)
        });
        let port = addresses[1].rsplit_once(':').unwrap().1;
        wait_until("clients are sent there", || node.ask("CLUSTER SLOTS").contains(&format!(" {port},")));
    }
}

fn edit_members(node: &mut Node, from: &Addresses, to: &Advertised) {
    for (from, to) in advertised(from).iter().zip(to) {
        node.tables = node.tables.replace(from, to);
    }
}

/// Edits the own file of a stopped initial member, and starts it.
fn start_moved(node: &mut Node, to: Addresses) {
    let from = std::mem::replace(&mut node.addresses, to);
    edit_members(node, &from, &advertised(&to));
    node.spawn();
}

fn assert_data_was_kept(node: &Node) {
    assert!(node.ask("SCAN 0 COUNT 1000").contains("kept"));
}

#[test]
fn initial_member_moves_twice_and_back_while_another_is_down() {
    let (mut cluster, [.., first]) = start();
    let (second, third) = (Addresses::unused(), Addresses::unused());
    cluster[0].kill();
    for to in [second, third] {
        cluster[2].kill();
        start_moved(&mut cluster[2], to);
        wait_until_known(&cluster[1..], "n3", &advertised(&to));
    }
    // n1 can learn the address only from n3, which it would have to dial.
    cluster[1..].iter_mut().for_each(Node::kill);
    [0, 2].into_iter().for_each(|at| cluster[at].spawn());
    wait_until_known(&cluster[..1], "n3", &advertised(&third));
    cluster[1].spawn();
    wait_until_known(&cluster[1..2], "n3", &advertised(&third));
    cluster[2].kill();
    start_moved(&mut cluster[2], first);
    wait_until_known(&cluster, "n3", &advertised(&first));
    assert!(cluster[0].get("/v1/epochs").contains(&format!("n3 changed its address (peer {}", first.peer)));
    cluster.wait_for_status("the note is gone", |_, output| {
        output.starts_with("OK") && !output.contains("\nn3  this node")
    });
    assert_data_was_kept(&cluster[2]);
}

#[test]
fn two_members_move_at_once_and_then_all() {
    let (mut cluster, first) = start();
    let second = [Addresses::unused(), first[1], Addresses::unused()];
    [0, 2].into_iter().for_each(|at| cluster[at].kill());
    [0, 2].into_iter().for_each(|at| start_moved(&mut cluster[at], second[at]));
    (0..3).for_each(|at| wait_until_known(&cluster, NAMES[at], &advertised(&second[at])));

    let third = [(); 3].map(|()| Addresses::unused());
    cluster.iter_mut().for_each(Node::kill);
    for (node, own) in cluster.iter_mut().zip(third) {
        first.iter().zip(&third).for_each(|(from, to)| edit_members(node, from, &advertised(to)));
        start_moved(node, own);
    }
    (0..3).for_each(|at| wait_until_known(&cluster, NAMES[at], &advertised(&third[at])));
    cluster.wait_for_status("the cluster is healthy", |_, output| output.starts_with("OK"));
    cluster.iter().for_each(assert_data_was_kept);
}

#[test]
fn joined_member_finds_a_moved_member_through_its_seeds() {
    let mut cluster = super::start(1);
    cluster[0].wait_until_finalized();
    cluster.join("n2", 0);
    let (code, output) = cluster[0].cluster_command("add n2 --within 60s");
    assert_eq!(code, 0, "{output}");
    cluster.iter().for_each(Node::wait_until_finalized);
    cluster.iter_mut().for_each(Node::kill);
    let [moved_n1, moved_n2] = [Addresses::unused(), Addresses::unused()];
    start_moved(&mut cluster[0], moved_n1);
    cluster[1].seed = Some(moved_n1.peer);
    start_moved(&mut cluster[1], moved_n2);
    wait_until_known(&cluster, "n1", &advertised(&moved_n1));
    wait_until("n1 knows the addresses of n2", || known_addresses(&cluster[0], "n2") == Some(advertised(&moved_n2)));
    cluster.join("n3", 1);
    cluster.wait_for_status("the invitation of n2 leads to n1", |_, output| output.contains("cluster add n3"));

    cluster[1].kill();
    cluster[1].set("listen.advertise_client", moved_n1.client.to_string());
    start_moved(&mut cluster[1], Addresses::unused());
    cluster[1].wait_for_log(&format!("{} belongs to n1", moved_n1.client));
    assert!(cluster[0].get("/v1/members").contains(&moved_n2.client.to_string()));
}

#[test]
fn neither_a_copy_nor_a_restart_changes_an_address() {
    let (mut cluster, first) = start();
    cluster[0].kill();
    // n1 has its own name for the peer address of n2, as it would behind a proxy.
    let mut aliased = advertised(&first[1]);
    aliased[0] = aliased[0].replace("127.0.0.1", "localhost");
    edit_members(&mut cluster[0], &first[1], &aliased);
    let mut twin = cluster[0].substitute();
    copy_directory(&cluster[0].path("data"), &twin.path("data"));
    cluster[0].spawn();
    cluster[1].kill();
    cluster[1].spawn();
    wait_until_known(&cluster, "n1", &advertised(&first[0]));

    start_moved(&mut twin, Addresses::unused());
    for node in [&cluster[1], &cluster[2], &twin] {
        node.wait_for_log("stop the copy");
    }
    twin.kill();
    wait_until_known(&cluster[..2], "n1", &advertised(&first[0]));
    wait_until_known(&cluster[..1], "n2", &aliased);
    assert!(!cluster[0].get("/v1/epochs").contains("changed its address"));
}

#[test]
fn nodes_join_and_are_replaced_after_every_initial_member_has_left() {
    let mut cluster = super::start(2);
    let run = |node: &Node, line: &str| {
        let (code, output) = node.cluster_command(&format!("{line} --within 60s"));
        assert_eq!(code, 0, "{line}: {output}");
    };
    wait_until("the key is stored", || cluster[0].ask("SET kept v") == "OK");
    for name in ["n3", "n4", "n5"] {
        cluster.join(name, 0);
        run(&cluster[0], &format!("add {name}"));
    }
    for (at, name) in ["n1", "n2"].into_iter().enumerate() {
        run(&cluster[2], &format!("remove {name}"));
        cluster[at].kill();
    }
    let added = cluster.join("n6", 2);
    run(&cluster[2], "add n6");
    cluster[3].kill();
    let replaced = cluster.join("n4", 2);
    run(&cluster[2], "replace n4");
    for at in [added, replaced] {
        cluster[at].wait_for_reply(&["GET", "kept"], &Reply::bulk("v"));
    }
}
