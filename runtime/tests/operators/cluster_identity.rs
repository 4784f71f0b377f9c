//! A cluster keeps its identity through any change of members, and is never mistaken for another one with the same
//! configuration.

use std::fs;
use std::net::TcpStream;

use quorate_server::client::{Reply, map_entries, reply_text};

use super::backup_restore::{call, eventually, put, start};
use super::harness::{ProcessCluster, copy_directory, quorate, wait_until};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];

fn field(map: Reply, name: &str) -> String {
    reply_text(&map_entries(map).into_iter().find(|(found, _)| found == name).unwrap().1).unwrap()
}

fn identity(cluster: &ProcessCluster, at: usize) -> String {
    field(call(&cluster.clients[at], &[b"Q.CLUSTER"]), "identity")
}

fn restart(cluster: &mut ProcessCluster, at: usize) {
    cluster.serve_with(at, NAMES[at], &[]);
    wait_until("the node listens", || TcpStream::connect(&cluster.clients[at]).is_ok());
}

fn wait_until_saved(cluster: &ProcessCluster, at: usize, identity: &str) {
    let file = cluster.folder.path().join(format!("{}.data/cluster-identity", NAMES[at]));
    wait_until("the identity is saved", || {
        fs::read(&file).is_ok_and(|it| String::from_utf8_lossy(&it).contains(identity))
    });
}

#[test]
fn identity_outlasts_every_disk_and_damage_to_its_file() {
    let mut cluster = start(&NAMES, |file| file);
    wait_until("n1 knows all members", || identity(&cluster, 0).split(',').count() == 3);
    let original = identity(&cluster, 0);
    for (at, name) in NAMES.into_iter().enumerate() {
        cluster.kill(at);
        fs::remove_dir_all(cluster.folder.path().join(format!("{name}.data"))).unwrap();
        restart(&mut cluster, at);
        let (code, output) = cluster.run_cluster_command((at + 1) % 3, &format!("replace {name} --within 60s"));
        assert_eq!(code, 0, "{output}");
        wait_until_saved(&cluster, at, &original);
    }
    (0..3).for_each(|at| cluster.kill(at));
    fs::write(cluster.folder.path().join("n1.data/cluster-identity"), "damaged").unwrap();
    (0..3).for_each(|at| restart(&mut cluster, at));
    wait_until_saved(&cluster, 0, &original);
    eventually(&cluster, &[b"Q.PUT", b"k", b"v", b"CLUSTER", original.as_bytes()]);
}

#[test]
fn identity_is_derived_from_a_store_that_has_no_file_for_it() {
    let mut cluster = start(&NAMES, |file| file);
    wait_until("n2 knows all members", || identity(&cluster, 1).split(',').count() == 3);
    let original = identity(&cluster, 1);
    wait_until_saved(&cluster, 1, &original);
    (0..3).for_each(|at| cluster.kill(at));
    fs::remove_file(cluster.folder.path().join("n2.data/cluster-identity")).unwrap();
    restart(&mut cluster, 1);
    assert_eq!(identity(&cluster, 1), original);
}

#[test]
fn member_of_a_cluster_with_the_same_configuration_is_kept_out() {
    let (mut blue, mut green) = (start(&NAMES, |file| file), start(&NAMES, |file| file));
    put(&blue, b"blue", b"v", &[b"LEVEL", b"all"]);
    let (code, output) = blue.run_cluster_command(0, &format!("status --admin {}", green.admins[1]));
    assert!(code == 2 && output.contains("belongs to another cluster"), "{output}");
    // The other cluster has committed changes that this one must not apply.
    let (code, output) = green.run_cluster_command(0, "rebalance pause");
    assert_eq!(code, 0, "{output}");
    wait_until("n3 has applied the change", || green.http_get(2, "/v1/status").contains("\"rebalancing_paused\":true"));

    blue.kill(2);
    green.kill(2);
    let data = blue.folder.path().join("n3.data");
    fs::remove_dir_all(&data).unwrap();
    copy_directory(&green.folder.path().join("n3.data"), &data);
    restart(&mut blue, 2);
    blue.wait_for_status("the status names the mistake", |_, output| output.contains("belong to two clusters"));
    let (_, output) = blue.run_cluster_command(0, "status --format json");
    let status: serde_json::Value = serde_json::from_str(&output).unwrap();
    assert!(status["rebalancing_paused"] == false && status["members"][2]["node"].is_null(), "{status}");
    put(&blue, b"later", b"v", &[]);
}

#[test]
fn commands_do_not_follow_an_advertised_address_into_another_cluster() {
    let mut green = start(&["n1"], |file| file);
    let advertise = format!("listen.advertise_client={}", green.clients[0]);
    let settings = ["node.data_dir=blue", "cluster.bootstrap=true", "cluster.partitions=16", &advertise];
    let blue = green.start_on_free_ports("blue", &settings.map(|setting| ["--set", setting]).concat());
    wait_until("the node listens", || TcpStream::connect(&green.clients[blue]).is_ok());
    wait_until("the node serves", || green.send_command(blue, "SET k v") == "+OK");
    wait_until("its version is final", || green.metric(blue, "quorate_cluster_version") == 3.0);
    let (code, output) = green.run_cluster_command(blue, "rebalance pause --within 1s");
    assert!(matches!(code, 69 | 75), "{code} {output}");
    assert!(green.http_get(0, "/v1/status").contains("\"rebalancing_paused\":false"));
    let (_, output) = quorate(green.folder.path(), &["key", "explain", "k", "--addr", &green.clients[blue]]);
    assert!(output.contains("belongs to another cluster"), "{output}");
    let identity = identity(&green, blue);
    for command in ["Q.GET k", "Q.PUT k v", "Q.DEL k", "Q.SCAN 0"] {
        let reply = green.send_command(0, &format!("{command} CLUSTER {identity}"));
        assert!(reply.starts_with("-WRONGCLUSTER"), "{command}: {reply}");
    }
}

#[test]
fn tokens_of_a_cluster_with_the_same_configuration_supersede_nothing_and_return_nothing_older() {
    let (blue, green) = (start(&["n1"], |file| file), start(&["n1"], |file| file));
    put(&green, b"sib:k", b"green", &[]);
    put(&blue, b"sib:k", b"blue", &[]);
    let context = field(eventually(&blue, &[b"Q.GET", b"sib:k", b"META"]), "ctx");
    put(&green, b"sib:k", b"later", &[b"CTX", context.as_bytes()]);
    assert_eq!(green.send_command(0, "Q.SIBLINGS sib:k"), "*2 $5 later $5 green");

    put(&green, b"k", b"older", &[]);
    let replies = blue.send_command(0, "Q.SESSION\r\nSET k newer\r\nQ.SESSION");
    let token = replies.rsplit(' ').next().unwrap();
    let reply = green.send_command(0, &format!("Q.SESSION TOKEN {token}\r\nQ.GET k TIMEOUT 100"));
    assert!(reply.starts_with("+OK -"), "{reply}");
}
