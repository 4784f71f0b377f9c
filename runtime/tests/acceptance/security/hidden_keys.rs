//! No cursor or token tells a user about keys that it may not read.

use quorate_server::grpc::proto::{AddRequest, RangeRequest, RegisterRequest, ScanRequest};
use serde_json::Value;

use super::members;
use super::users::{ALL_KEYS, PASSWORD, change_users, password_user};
use crate::support::client::{assert_refused, run_grpc};
use crate::support::{Client, Node, Resp, wait_until};

/// The hash tag puts all keys in one partition.
const APP: &str = "read = ['{p}c', '{p}m']\nwrite = ['{p}c', '{p}m', 'cas:']";
const READABLE: [&str; 4] = ["{p}c1", "{p}c2", "{p}m1", "{p}m2"];

fn users(app: &str) -> String {
    password_user("owner", ALL_KEYS) + &password_user("app", app)
}

fn client(user: &str) -> Client {
    Client::default().with_login(user, PASSWORD)
}

/// Starts a node that has the keys in [`READABLE`]. Returns it with a connection of `owner`.
fn start() -> (Node, Resp) {
    let [mut node] = members();
    node.set_file("auth.users_file", &users(APP));
    node.start();
    let mut owner = client("owner").resp(&node.addresses).unwrap();
    wait_until("the node can scan", || owner.try_run("Q.SCAN 0").is_ok());
    READABLE.iter().for_each(|key| drop(owner.try_run(&format!("SET {key} v")).unwrap()));
    (node, owner)
}

/// Returns all replies of a scan. Each is the cursor followed by the keys.
fn replies(mut page: impl FnMut(&str) -> String) -> Vec<String> {
    let (mut replies, mut cursor) = (Vec::new(), "0".to_owned());
    loop {
        let reply = page(&cursor);
        reply.split(' ').next().unwrap().clone_into(&mut cursor);
        replies.push(reply);
        if cursor == "0" {
            return replies;
        }
    }
}

/// Scans as `app` in every way, and checks that each scan finds its keys. Returns the replies.
fn scan_in_every_way(node: &Node) -> Vec<(String, Vec<String>)> {
    let (app, mut scans) = (client("app"), Vec::new());
    let (mut resp, mut kv) = (app.resp(&node.addresses).unwrap(), app.grpc(&node.addresses).unwrap());
    for (prefix, count) in
        ["", "{p}a", "{p}m", "{p}z"].into_iter().flat_map(|prefix| [1, 2, 100].map(|count| (prefix, count)))
    {
        let mut record = |way: &str, replies: Vec<String>| {
            let found: Vec<_> = replies.iter().flat_map(|reply| reply.split_whitespace().skip(1)).collect();
            let label = format!("{way} {prefix}* {count}");
            assert_eq!(
                found,
                READABLE.into_iter().filter(|key| key.starts_with(prefix)).collect::<Vec<_>>(),
                "{label}"
            );
            scans.push((label, replies));
        };
        for (name, scope) in [("SCAN", ""), ("SCAN", " LOCAL"), ("SCAN", " OWN"), ("Q.SCAN", "")] {
            let page =
                |cursor: &str| resp.try_run(&format!("{name} {cursor} MATCH {prefix}* COUNT {count}{scope}")).unwrap();
            record(&format!("{name}{scope}"), replies(page));
        }
        let http = |cursor: &str| {
            let path = format!("/v1/keys?cursor={cursor}&limit={count}&prefix={}", prefix.replace("{p}", "%7Bp%7D"));
            let page: Value = serde_json::from_str(&app.http(&node.addresses, "GET", &path, &[], "").unwrap()).unwrap();
            let keys = page["keys"].as_array().unwrap().iter().map(|entry| entry["key"].as_str().unwrap());
            [page["next_cursor"].as_str().unwrap_or("0")].into_iter().chain(keys).collect::<Vec<_>>().join(" ")
        };
        record("HTTP", replies(http));
        let grpc = |cursor: &str| {
            let request =
                ScanRequest { cursor: cursor.to_owned(), prefix: prefix.into(), limit: count, ..Default::default() };
            let page = run_grpc(kv.scan(request)).unwrap();
            let keys = page.entries.iter().map(|entry| str::from_utf8(&entry.key).unwrap());
            let cursor = if page.next_cursor.is_empty() { "0" } else { &page.next_cursor };
            [cursor].into_iter().chain(keys).collect::<Vec<_>>().join(" ")
        };
        record("gRPC", replies(grpc));
    }
    scans
}

#[test]
fn hidden_keys_change_no_reply_of_a_scan() {
    let (node, mut owner) = start();
    let before = scan_in_every_way(&node);
    owner.try_run("MSET {p}d v {p}z v").unwrap();
    // More than the 10,000 keys that one reply examines.
    for batch in 0..21 {
        let pairs: String = (0..500).map(|at| format!(" {{p}}a{batch}-{at} v")).collect();
        owner.try_run(&format!("MSET{pairs}")).unwrap();
    }
    for (after, before) in scan_in_every_way(&node).into_iter().zip(before) {
        assert_eq!(after, before);
    }
}

#[test]
fn cursor_of_another_user_does_not_resume_at_its_key() {
    let (node, mut owner) = start();
    owner.try_run("SET {p}d v").unwrap();
    let mut app = client("app").resp(&node.addresses).unwrap();
    for scope in ["", " LOCAL"] {
        let reply = owner.try_run(&format!("SCAN 0 COUNT 3{scope}")).unwrap();
        let (cursor, keys) = reply.split_once(' ').unwrap();
        assert_eq!(keys, "{p}c1 {p}c2 {p}d");
        let rest = format!("SCAN {cursor} COUNT 100{scope}");
        assert_eq!(app.try_run(&rest).unwrap(), format!("0 {}", READABLE.join(" ")));
        assert_eq!(owner.try_run(&rest).unwrap(), "0 {p}m1 {p}m2");
    }
}

#[test]
fn session_token_has_only_keys_of_the_current_user() {
    let (mut node, mut resp) = start();
    let has_key = |resp: &mut Resp, key: &str| {
        resp.try_run("Q.SESSION").unwrap().contains(&key.bytes().map(|byte| format!("{byte:02x}")).collect::<String>())
    };
    for login in [format!("AUTH app {PASSWORD}"), format!("HELLO 2 AUTH app {PASSWORD}")] {
        resp.try_run(&format!("AUTH owner {PASSWORD}")).unwrap();
        resp.try_run("Q.SESSION").unwrap();
        ["SET sib:hidden v", "SET {p}c1 v"].iter().for_each(|line| drop(resp.try_run(line).unwrap()));
        resp.try_run(&format!("AUTH owner {PASSWORD}")).unwrap();
        assert!(has_key(&mut resp, "sib:hidden") && has_key(&mut resp, "{p}c1"), "the user has not changed");
        resp.try_run(&login).unwrap();
        assert!(!has_key(&mut resp, "sib:hidden") && !has_key(&mut resp, "{p}c1"), "{login}");
    }
    ["GET {p}c1", "GET {p}m1"].iter().for_each(|line| drop(resp.try_run(line).unwrap()));
    change_users(&mut node, &users("read = ['{p}m']"));
    assert!(has_key(&mut resp, "{p}m1") && !has_key(&mut resp, "{p}c1"));
}

#[test]
fn watch_of_another_user_does_not_tell_whether_its_key_has_changed() {
    let (_node, mut resp) = start();
    for line in ["WATCH cas:hidden", &format!("AUTH app {PASSWORD}"), "MULTI", "SET cas:hidden v"] {
        resp.try_run(line).unwrap();
    }
    assert_refused(resp.try_run("EXEC"), "may not read this key");
}

#[test]
fn range_needs_the_right_to_its_whole_prefix() {
    let (node, _owner) = start();
    let app = client("app");
    let (mut resp, mut kv) = (app.resp(&node.addresses).unwrap(), app.grpc(&node.addresses).unwrap());
    let mut in_every_way = |prefix: &'static str| {
        let grpc = run_grpc(kv.range(RangeRequest { prefix: prefix.into(), from: "!".into(), ..Default::default() }));
        let path = format!("/v1/range?from=!&prefix={}", prefix.replace("{p}", "%7Bp%7D"));
        let http = app.http(&node.addresses, "GET", &path, &[], "");
        [resp.try_run(&format!("Q.RANGE {prefix} FROM !")), grpc.map(|reply| format!("{reply:?}")), http]
    };
    for reply in in_every_way("{p}m").map(Result::unwrap) {
        assert!(reply.contains("{p}m2") && !reply.contains("{p}c"), "{reply}");
    }
    in_every_way("{p}").into_iter().for_each(|reply| assert_refused(reply, "may not read"));
}

#[test]
fn addition_needs_both_rights_and_an_id_of_its_user() {
    let (node, mut owner) = start();
    let app = client("app");
    let (mut resp, mut kv) = (app.resp(&node.addresses).unwrap(), app.grpc(&node.addresses).unwrap());
    let id = run_grpc(kv.register(RegisterRequest {})).unwrap().client_id;
    let request = || AddRequest { key: "cas:n".into(), delta: 1, client_id: id.clone(), sequence: 1 };

    // An overflow would reveal the value.
    assert_refused(resp.try_run(&format!("Q.ADD cas:n 1 ID {id} 1")), "may not read");
    assert_refused(run_grpc(kv.add(request())), "may not read");
    assert_refused(owner.try_run(&format!("Q.ADD cas:n 1 ID {id} 1")), "Q.REGISTER");
    assert_refused(run_grpc(client("owner").grpc(&node.addresses).unwrap().add(request())), "Q.REGISTER");
}
