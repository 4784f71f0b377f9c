//! Request IDs belong to one user and to one write.

use super::users::{ALL_KEYS, PASSWORD, password_user};
use super::{members, start_all};
use crate::support::client::assert_refused;
use crate::support::{Client, KEYSPACES, Node, Resp, wait_until};

const REUSED: &str = "already used for a different operation";
const NOT_ISSUED: &str = "that Q.REGISTER issued to this user";

fn start<const N: usize>() -> [Node; N] {
    let mut nodes = members();
    let users = password_user("root", ALL_KEYS) + &password_user("app", ALL_KEYS);
    nodes.iter_mut().for_each(|node| node.set_file("auth.users_file", &users));
    start_all(&mut nodes);
    nodes.iter().for_each(wait_until_writable);
    nodes
}

fn log_in(node: &Node, user: &str) -> Resp {
    Client::default().with_login(user, PASSWORD).resp(&node.addresses).unwrap()
}

fn wait_until_writable(node: &Node) {
    let mut root = log_in(node, "root");
    for (prefix, _) in KEYSPACES {
        wait_until("the keyspace accepts writes", || root.try_run(&format!("SET {prefix}{{p}}ready 1")).is_ok());
    }
}

#[test]
fn id_serves_one_write_of_one_user_in_every_mode() {
    let [node] = start();
    let (mut root, mut app) = (log_in(&node, "root"), log_in(&node, "app"));
    for (prefix, mode) in KEYSPACES {
        let id = root.try_run("Q.REGISTER").unwrap();
        let foreign = app.try_run(&format!("Q.PUT {prefix}{{p}}app x ID {id} 1"));
        match mode {
            "chain" => assert_refused(foreign, NOT_ISSUED),
            _ => drop(foreign.unwrap()),
        }
        for _ in 0..2 {
            root.try_run(&format!("Q.PUT {prefix}{{p}}a v ID {id} 1")).unwrap();
        }
        for reuse in
            [format!("Q.PUT {prefix}{{p}}b v"), format!("Q.PUT {prefix}{{p}}a w"), format!("Q.DEL {prefix}{{p}}a")]
        {
            assert_refused(root.try_run(&format!("{reuse} ID {id} 1")), REUSED);
        }
        assert_eq!(root.try_run(&format!("GET {prefix}{{p}}a")).unwrap(), "v", "{mode}");
        assert_eq!(root.try_run(&format!("EXISTS {prefix}{{p}}b")).unwrap(), "0", "{mode}");
    }
}

#[test]
fn ids_of_one_user_do_not_block_the_new_clients_of_another() {
    let [node] = start();
    let (mut root, mut app) = (log_in(&node, "root"), log_in(&node, "app"));
    let unused = root.try_run("Q.REGISTER").unwrap();
    let own = app.try_run("Q.REGISTER").unwrap();
    let (incarnation, _) = unused.split_once('.').unwrap();
    for unissued in [own.replace(".b1.", ".b999."), format!("{incarnation}.b1.7"), format!("{incarnation}.b999.7")] {
        assert_refused(app.try_run(&format!("Q.PUT cas:{{p}}app x ID {unissued} 1")), NOT_ISSUED);
    }
    // More clients than a partition remembers, all registered later than the unused one.
    for _ in 0..600 {
        let id = app.try_run("Q.REGISTER").unwrap();
        app.try_run(&format!("Q.PUT cas:{{p}}app x ID {id} 1")).unwrap();
    }
    assert_eq!(root.try_run(&format!("Q.CAS cas:{{p}}a NIL v ID {unused} 1")).unwrap(), "1");
}

#[test]
fn unsigned_id_is_refused() {
    let [node] = start();
    let mut root = log_in(&node, "root");
    for invented in ["i123.b1.1", "i9223372036854775807.b1.1", "me"] {
        for write in ["Q.PUT cas:{p}a v", "Q.DEL cas:{p}a", "Q.CAS cas:{p}a NIL v"] {
            assert_refused(root.try_run(&format!("{write} ID {invented} 1")), NOT_ISSUED);
        }
    }
}

#[test]
fn retry_is_told_from_reuse_on_every_node_while_each_fails_and_rejoins() {
    let mut nodes = start::<3>();
    let mut root = log_in(&nodes[0], "root");
    let id = root.try_run("Q.REGISTER").unwrap();
    let swap = format!("Q.CAS cas:{{p}}a NIL first ID {id} 1");
    wait_until("the write is acknowledged", || root.try_run(&swap).is_ok_and(|reply| reply == "1"));
    wait_until("the key is overwritten", || root.try_run("SET cas:{p}a second").is_ok());
    let check = |node: &Node| {
        let mut root = log_in(node, "root");
        wait_until("the retry gets its result", || root.try_run(&swap).map(|reply| assert_eq!(reply, "1")).is_ok());
        // A node that has not rejoined the chain yet reports an indeterminate error.
        let reuse = format!("Q.PUT cas:{{p}}b first ID {id} 1");
        wait_until("the cause is named", || root.try_run(&reuse).unwrap_err().contains(REUSED));
        assert_refused(log_in(node, "app").try_run(&swap), NOT_ISSUED);
    };
    for victim in 0..3 {
        nodes[victim].stop();
        let survivor = &nodes[(victim + 1) % 3];
        wait_until_writable(survivor);
        check(survivor);
        nodes[victim].start();
        check(&nodes[victim]);
        nodes[victim].wait_until_healthy();
    }
    let mut root = log_in(&nodes[0], "root");
    wait_until("the keys are read", || root.try_run("GET cas:{p}a").map(|value| assert_eq!(value, "second")).is_ok());
}
