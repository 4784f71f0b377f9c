//! Backups restore into other clusters exactly, whatever happens to nodes, connections and the command itself.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex, mpsc};
use std::{fs, thread};

use super::{advertising, configure, start_with, wipe};
use crate::support::{Cluster, Reply, TIMEOUT, binary, free_address};

const FAR_FUTURE: &[u8] = b"7000000000123";

pub(crate) fn put(cluster: &Cluster, key: &[u8], value: &[u8], options: &[&[u8]]) {
    cluster[0].call_until_ok(&[&[b"Q.PUT", key, value, b"TIMEOUT", b"30000"], options].concat());
}

/// Returns each key with its values and expiry times.
pub(crate) fn contents(cluster: &Cluster) -> BTreeMap<Vec<u8>, Vec<Reply>> {
    let (mut entries, mut cursor) = (BTreeMap::new(), b"0".to_vec());
    loop {
        let page = cluster[0].call_until_ok(&[b"Q.SCAN", &cursor, b"VALUES", b"COUNT", b"1000"]);
        let Reply::Array(page) = page else { panic!("{page:?}") };
        let [Reply::Bulk(next), Reply::Array(found)] = &page[..] else { panic!("{page:?}") };
        for entry in found {
            let Reply::Array(entry) = entry else { panic!("{entry:?}") };
            let [Reply::Bulk(key), values @ ..] = &entry[..] else { panic!("{entry:?}") };
            entries.insert(key.clone(), values.to_vec());
        }
        if next == b"0" {
            return entries;
        }
        cursor = next.clone();
    }
}

/// Compares two pairs of a value and an expiry time. The duration of a write can add to its expiry time.
fn is_same_value(pairs: (&Reply, &Reply)) -> bool {
    let (Reply::Array(left), Reply::Array(right)) = pairs else { panic!("{pairs:?}") };
    let (Reply::Integer(left_ms), Reply::Integer(right_ms)) = (&left[1], &right[1]) else { panic!("{pairs:?}") };
    left[0] == right[0] && left_ms.abs_diff(*right_ms) < 120_000
}

#[track_caller]
pub(crate) fn assert_same_contents(left: &Cluster, right: &Cluster) {
    let (left, right) = (contents(left), contents(right));
    let differing = left.keys().chain(right.keys()).filter(|key| match (left.get(*key), right.get(*key)) {
        (Some(left), Some(right)) => left.len() != right.len() || !left.iter().zip(right).all(is_same_value),
        _ => true,
    });
    let differing: Vec<_> = differing.map(|key| key.escape_ascii().to_string()).collect();
    assert!(!left.is_empty() && differing.is_empty(), "these keys differ: {differing:?}");
}

/// Starts a cluster and waits until it can scan.
pub(crate) fn start_scanning(cluster: Cluster) -> Cluster {
    let cluster = start_with(cluster);
    cluster[0].call_until_ok(&[b"Q.SCAN", b"0", b"LEVEL", b"all"]);
    cluster
}

/// Runs a command on the directory `backup` against the first node, and checks its exit code and output.
#[track_caller]
pub(crate) fn expect(cluster: &Cluster, line: &str, backup: &Path, expected_code: i32, texts: &[&str]) {
    let address = cluster[0].addresses.client.to_string();
    let arguments = line.split(' ').chain([backup.to_str().unwrap(), "--addr", &address]);
    let (code, output) = binary::run(cluster[0].folder(), &arguments.collect::<Vec<_>>());
    assert!(code == expected_code && texts.iter().all(|text| output.contains(text)), "{line}: {code} {output}");
}

/// Writes keys with three siblings each, and backs them up into `backup` in the cluster's folder.
fn source_with_siblings() -> Cluster {
    let source = start_scanning(configure(1));
    for number in 0..100 {
        for value in [b"a", b"b", b"a"] {
            put(&source, format!("sib:{number}").as_bytes(), value, &[]);
        }
    }
    expect(&source, "backup --out", &source[0].path("backup"), 0, &["saved 100 keys"]);
    source
}

/// What a proxy does with the bytes that a client has sent.
enum Action {
    Forward,
    /// Forwards them, but disconnects the client before the reply.
    LoseReply,
    /// Disconnects the client without forwarding them.
    Withhold,
}

/// Starts a node that advertises a proxy as its address. `decide` gets the node's real address and a client's bytes.
fn start_behind_proxy(decide: impl FnMut(&str, &[u8]) -> Action + Send + 'static) -> Cluster {
    let listener = TcpListener::bind(free_address()).unwrap();
    let proxy = listener.local_addr().unwrap();
    let mut cluster = Cluster(vec![advertising(proxy)]).set("cluster.partitions", 256).start();
    cluster[0].call_until_ok(&[b"Q.SCAN", b"0"]);
    let (node, decide) = (cluster[0].addresses.client.to_string(), Arc::new(Mutex::new(decide)));
    thread::spawn(move || {
        for client in listener.incoming() {
            let (node, decide) = (node.clone(), Arc::clone(&decide));
            // A connection ends with an error when the command is killed.
            thread::spawn(move || relay(client?, &node, |bytes| decide.lock().unwrap()(&node, bytes)));
        }
    });
    cluster[0].addresses.client = proxy;
    cluster
}

fn relay(mut client: TcpStream, node: &str, decide: impl Fn(&[u8]) -> Action) -> io::Result<()> {
    let (mut server, mut buffer) = (TcpStream::connect(node)?, vec![0; 1 << 20]);
    let (mut replies, mut receiver) = (server.try_clone()?, client.try_clone()?);
    thread::spawn(move || io::copy(&mut replies, &mut receiver).and(receiver.shutdown(Shutdown::Both)));
    while let length @ 1.. = client.read(&mut buffer)? {
        let requests = &buffer[..length];
        match decide(requests) {
            Action::Forward => server.write_all(requests)?,
            Action::LoseReply => {
                deliver(node, requests);
                break;
            }
            Action::Withhold => break,
        }
    }
    client.shutdown(Shutdown::Both).and(server.shutdown(Shutdown::Both))
}

/// Sends requests on a new connection, and waits until they have been executed.
fn deliver(node: &str, requests: &[u8]) {
    let mut stream = TcpStream::connect(node).unwrap();
    stream.write_all(&[requests, b"QUIT\r\n"].concat()).unwrap();
    stream.read_to_end(&mut Vec::new()).unwrap();
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

fn writes_siblings(bytes: &[u8]) -> bool {
    contains(bytes, "Q.PUT") && contains(bytes, "sib:")
}

#[test]
fn two_round_trips_keep_every_sibling_and_expiry_time() {
    let source = start_scanning(configure(3));
    let noise: Vec<u8> =
        (0..1_u64 << 17).flat_map(|at| xxhash_rust::xxh3::xxh3_64(&at.to_le_bytes()).to_le_bytes()).collect();
    for prefix in ["", "sib:", "lin:", "cas:"] {
        let key = |name: &[u8]| [prefix.as_bytes(), name].concat();
        (0..20).for_each(|number| put(&source, &key(&[number]), &[number, b'\r', b'\n', 0xff], &[]));
        put(&source, &key(b"empty"), b"", &[]);
        put(&source, &key(&[0xfe; 4_000]), b"long key", &[]);
        // The hash tag puts these into one file, which then has several blocks.
        (0..2).for_each(|number| put(&source, &key(&[b'{', b't', b'}', number]), &noise, &[]));
        put(&source, &key(b"deleted"), b"v", &[]);
        source[0].call_until_ok(&[b"DEL", &key(b"deleted")]);
        if prefix != "lin:" {
            put(&source, &key(b"absolute"), b"v", &[b"PXAT", FAR_FUTURE]);
            put(&source, &key(b"relative"), b"v", &[b"TTL", b"86400000"]);
        }
    }
    put(&source, b"sib:cart", b"apple", &[]);
    put(&source, b"sib:cart", b"pear", &[b"PXAT", FAR_FUTURE]);
    put(&source, b"sib:cart", b"apple", &[]);
    assert!(contents(&source)[&b"sib:cart"[..]].len() >= 3);

    let (first, second) = (source[0].path("first"), source[0].path("second"));
    expect(&source, "backup --out", &first, 0, &["saved 103 keys of shop in 16 files"]);
    let single = start_scanning(configure(1).set("cluster.partitions", 32));
    expect(&single, "restore", &first, 0, &["restored 103 of 103 keys"]);
    assert_same_contents(&source, &single);
    expect(&single, "restore", &first, 2, &["the target is not empty", "Nothing was written"]);

    expect(&single, "backup --out", &second, 0, &["saved 103 keys of shop in 32 files"]);
    let pair = start_scanning(configure(2));
    expect(&pair, "restore", &second, 0, &["restored 103 of 103 keys"]);
    assert_same_contents(&source, &pair);
}

#[test]
fn restore_waits_until_a_new_cluster_has_finalized_its_version() {
    let source = source_with_siblings();
    let mut target = start_scanning(configure(1));
    wipe(&mut target[0]);
    // Finalization follows the first election.
    target[0].spawn_with(&["cluster.bootstrap=true", "timeouts.election=3s"]);
    target.wait_for_status("n1 is up", |code, _| code == 0);
    expect(&target, "restore", &source[0].path("backup"), 0, &["restored 100 of 100 keys"]);
}

#[test]
fn backup_with_a_node_down_names_it_and_resumes_at_a_lower_level() {
    let mut source = start_scanning(configure(3));
    source[2].kill();
    source.wait_for_status("n3 is reported down", |_, output| output.contains("n3 down"));
    for key in ["k", "sib:k", "lin:k", "cas:k"] {
        put(&source, key.as_bytes(), b"v", &[]);
    }
    let backup = source[0].path("backup");
    expect(&source, "backup --retry-for 2s --out", &backup, 75, &["down: n3", "--level quorum, which may miss"]);
    expect(&source, "backup --level quorum --out", &backup, 0, &["resuming", "saved 4 keys", "read at level quorum"]);
    for (line, expected) in [("backup verify backup", 1), ("backup verify backup --accept-partial", 0)] {
        let (code, output) = binary::run_line(source[0].folder(), line);
        assert!(code == expected && output.contains("read at level quorum"), "{line}: {code} {output}");
    }
}

#[test]
fn member_that_refuses_the_user_does_not_stop_a_backup() {
    let mut source = start_scanning(configure(2));
    put(&source, b"k", b"v", &[]);
    source[1].kill();
    source[1].set_file("auth.password_file", "a long enough password");
    source[1].spawn();
    source[0].call_until_ok(&[b"Q.SCAN", b"0", b"LEVEL", b"all"]);
    let line = format!("backup --addr {} --out", source[1].addresses.client);
    expect(&source, &line, &source[0].path("backup"), 0, &["saved 1 keys"]);
}

#[test]
fn stopped_survivor_gives_a_marked_backup_of_every_mode() {
    let mut source = start_scanning(configure(1));
    let folder = source[0].folder().to_owned();
    for round in ["flushed", "logged"] {
        for prefix in ["", "sib:", "lin:", "cas:"] {
            let key = |name: &str| format!("{prefix}{name}").into_bytes();
            put(&source, &key(round), b"v", &[]);
            put(&source, &key("twice"), round.as_bytes(), &[]);
            put(&source, &key("deleted"), b"v", &[]);
            if round == "logged" {
                source[0].call_until_ok(&[b"DEL", &key("deleted")]);
            }
            if prefix != "lin:" {
                put(&source, &key("expiring"), b"v", &[b"PXAT", FAR_FUTURE]);
            }
        }
        if round == "flushed" {
            source[0].stop();
            source[0].bootstrap();
            source.wait_for_status("n1 is back", |code, _| code == 0);
        }
    }
    let back_up = || binary::run(&folder, &["backup", "--survivor", "data", "--out", "backup"]);
    let (code, output) = back_up();
    assert!(code == 75 && output.contains("stop the node"), "{output}");
    source[0].kill();
    let (code, output) = back_up();
    assert!(code == 0 && output.contains("saved 15 keys") && !output.contains("incomplete"), "{output}");

    let target = start_scanning(configure(1));
    let (backup, risk) = (folder.join("backup"), "from the disk of member 1 alone");
    expect(&target, "restore", &backup, 1, &[risk, "Nothing was written", "--accept-partial"]);
    expect(&target, "restore --accept-partial", &backup, 0, &["restored 15 of 15", risk]);
    source[0].bootstrap();
    source.wait_for_status("n1 is back", |code, _| code == 0);
    assert_same_contents(&source, &target);
}

#[test]
fn survivor_backup_lists_the_partitions_that_the_member_lacks() {
    let mut source = start_scanning(configure(2).set("cluster.rf", 1));
    source[0].kill();
    let arguments = ["backup", "--survivor", "data", "--out", "backup"];
    let (code, output) = binary::run(source[0].folder(), &arguments);
    assert!(code == 0 && output.contains(" of 16 partitions are incomplete"), "{output}");
    let manifest = fs::read(source[0].path("backup/manifest.json")).unwrap();
    let manifest: serde_json::Value = serde_json::from_slice(&manifest).unwrap();
    assert!(manifest["survivor"]["incomplete_partitions"].as_array().unwrap().len() >= 8, "{manifest}");
}

#[test]
fn target_that_cannot_hold_a_key_is_refused_before_anything_is_written() {
    let source = start_scanning(configure(1));
    put(&source, b"fits", b"v", &[]);
    put(&source, b"large\x1b", &[0; 2_000], &[]);
    put(&source, b"cas:lease", b"v", &[b"PXAT", FAR_FUTURE]);
    put(&source, b"sib:cart", b"apple", &[]);
    put(&source, b"sib:cart", b"pear", &[]);
    let backup = source[0].path("backup");
    expect(&source, "backup --out", &backup, 0, &["saved 4 keys"]);

    let mut target = start_scanning(
        configure(1).edit_tables(|tables| tables.replace("siblings", "lww").replace("chain", "register")),
    );
    target[0].kill();
    target[0].spawn_with(&["storage.max_value=1KiB"]);
    target.wait_for_status("n1 is back", |code, _| code == 0);
    let reasons = [
        "key \"large\\x1b\": a value has 2000 bytes, but storage.max_value is 1024",
        "key \"cas:lease\": it has a TTL, but its keyspace has mode register",
        "siblings, but its keyspace has mode lww",
    ];
    expect(&target, "restore", &backup, 2, &[&reasons[..], &["cannot hold 3 of the keys"]].concat());
    assert!(contents(&target).is_empty());
    let result = ["restored 1 of 4 keys", "incompatible keys: 3", "had mode chain in the backup"];
    expect(&target, "restore --skip-incompatible", &backup, 0, &[&reasons[..], &result].concat());
    assert_eq!(contents(&target).into_keys().collect::<Vec<_>>(), [b"fits"]);
}

#[test]
fn user_who_cannot_read_all_keys_gets_no_partial_backup() {
    let mut source = start_scanning(configure(1));
    let folder = source[0].folder().to_owned();
    fs::write(folder.join("password"), "a long enough password").unwrap();
    let (_, hash) = binary::run(&folder, &["user", "hash", "--password-file", "password"]);
    let user =
        |name, read| format!("[[user]]\nname = {name:?}\npassword_hash = {:?}\nread = [{read:?}]\n", hash.trim());
    source[0].set_file("auth.users_file", &(user("app", "app:") + &user("reader", "")));
    put(&source, b"k", b"v", &[]);
    source[0].kill();
    source[0].spawn();
    source[0].wait_until_listening();
    let backup = folder.join("backup");
    expect(&source, "backup --out", &backup, 77, &["--password-file"]);
    expect(&source, "backup --user app --password-file password --out", &backup, 77, &["may not read all keys"]);
    expect(&source, "backup --user reader --password-file password --out", &backup, 0, &["saved 1 keys"]);
    expect(&source, "restore --user reader --password-file password", &backup, 77, &["may not read and write all"]);
}

#[test]
fn lost_replies_and_late_writes_add_no_siblings() {
    let source = source_with_siblings();
    let (mut batches, mut delayed, (delivered, deliveries)) = (0, None::<Vec<u8>>, mpsc::channel());
    let target = start_behind_proxy(move |node, bytes| {
        // The last progress of a restore follows all its retries.
        if contains(bytes, "quorate-restore:")
            && contains(bytes, "\r\n16\r\n")
            && let Some(requests) = delayed.take()
        {
            deliver(node, &requests);
            delivered.send(()).unwrap();
        }
        batches += u32::from(writes_siblings(bytes));
        match batches {
            1 | 5 | 11 if writes_siblings(bytes) => Action::LoseReply,
            20 if writes_siblings(bytes) => {
                delayed = Some(bytes.to_vec());
                Action::Withhold
            }
            _ => Action::Forward,
        }
    });
    expect(&target, "restore --jobs 1", &source[0].path("backup"), 0, &["restored 100 of 100 keys"]);
    deliveries.try_recv().unwrap();
    assert_same_contents(&source, &target);
}

#[test]
fn killed_restore_resumes_without_adding_siblings() {
    let source = source_with_siblings();
    let backup = source[0].path("backup");
    let (mut batches, (reached, wait_for_proxy), (killed, wait_for_kill)) = (0, mpsc::channel(), mpsc::channel());
    let target = start_behind_proxy(move |_, bytes| {
        batches += u32::from(writes_siblings(bytes));
        if batches != 20 || !writes_siblings(bytes) {
            return Action::Forward;
        }
        reached.send(()).unwrap();
        wait_for_kill.recv().unwrap();
        Action::LoseReply
    });
    let mut restore = binary::command();
    restore
        .args(["restore", "--jobs", "1", "--addr", &target[0].addresses.client.to_string()])
        .arg(&backup)
        .stdout(Stdio::null());
    let mut restore = restore.spawn().unwrap();
    let has_reached = wait_for_proxy.recv_timeout(TIMEOUT);
    restore.kill().unwrap();
    restore.wait().unwrap();
    has_reached.unwrap();
    killed.send(()).unwrap();

    // The progress belongs to this backup alone.
    let other = source[0].path("other");
    expect(&source, "backup --out", &other, 0, &["OK"]);
    expect(&target, "restore", &other, 2, &["the target is not empty"]);
    expect(&target, "restore", &backup, 0, &["resuming after", "restored 100 of 100 keys"]);
    assert_same_contents(&source, &target);
}
