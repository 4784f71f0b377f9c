//! Backup and restore succeed only with every key, whatever changes meanwhile, and a cluster accepts its own backup.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use quorate_server::client::{Reply as Frame, reply_text};
use redis_protocol::resp2::decode::decode;

use super::backup_restore::{assert_same_contents, contents, expect, put, start_scanning};
use super::{advertising, configure};
use crate::support::files::write_private;
use crate::support::{Addresses, Cluster, Reply, Resp, binary, free_address, wait_until};

/// A load balancer that routes each request by itself, so its clients' connections outlast a switch.
struct Balancer {
    address: String,
    routing: Arc<Mutex<Routing>>,
}

type Action = Box<dyn FnOnce(&mut String) + Send>;

#[derive(Default)]
struct Routing {
    target: String,
    /// A command, how many more of them pass, and what happens before the next one.
    trigger: Option<(&'static str, usize, Action)>,
}

impl Balancer {
    fn start() -> Self {
        let listener = TcpListener::bind(free_address()).unwrap();
        let balancer = Self { address: listener.local_addr().unwrap().to_string(), routing: Arc::default() };
        let routing = Arc::clone(&balancer.routing);
        thread::spawn(move || {
            for client in listener.incoming() {
                let routing = Arc::clone(&routing);
                // A connection ends with an error when either side closes it.
                thread::spawn(move || relay(client?, &routing));
            }
        });
        balancer
    }

    /// Starts a single-node cluster that advertises the balancer, and routes to it. All such clusters have the same
    /// configuration.
    fn add_cluster(&self, settings: &[&str], prepare: impl FnOnce(&Path)) -> Cluster {
        let mut node = advertising(self.address.parse().unwrap());
        prepare(node.folder());
        node.spawn_with(settings);
        node.wait_until_finalized();
        let cluster = Cluster(vec![node]);
        self.route_to(&cluster);
        cluster
    }

    fn route_to(&self, cluster: &Cluster) {
        self.routing.lock().unwrap().target = cluster[0].addresses.client.to_string();
    }

    /// Runs `action` on the target's address once `count` requests with this command have passed.
    fn after(&self, count: usize, command: &'static str, action: impl FnOnce(&mut String) + Send + 'static) {
        self.routing.lock().unwrap().trigger = Some((command, count, Box::new(action)));
    }

    #[track_caller]
    fn expect(&self, line: &str, backup: &Path, expected_code: i32, text: &str) {
        let arguments = line.split(' ').chain([backup.to_str().unwrap(), "--addr", &self.address]);
        // A resumed restore waits for this timeout, so that the writes of the earlier attempt have ended.
        let arguments: Vec<_> = arguments.chain(["--jobs=1", "--timeout=10s"]).collect();
        let (code, output) = binary::run(backup.parent().unwrap(), &arguments);
        assert!(code == expected_code && output.contains(text), "{line}: {code} {output}");
    }
}

impl Routing {
    fn route(&mut self, request: &Frame) -> String {
        let Frame::Array(words) = request else { panic!("{request:?}") };
        if let Some((command, count, action)) = self.trigger.take_if(|it| reply_text(&words[0]).unwrap() == it.0) {
            match count.checked_sub(1) {
                Some(count) => self.trigger = Some((command, count, action)),
                None => action(&mut self.target),
            }
        }
        self.target.clone()
    }
}

fn relay(mut client: TcpStream, routing: &Mutex<Routing>) -> io::Result<()> {
    client.set_nodelay(true)?;
    let (mut input, mut upstream) = (Vec::new(), None::<(String, TcpStream)>);
    loop {
        let (request, bytes) = read_frame(&mut client, &mut input)?;
        let target = routing.lock().unwrap().route(&request);
        let mut server = match upstream.filter(|(address, _)| *address == target) {
            Some((_, server)) => server,
            None => TcpStream::connect(&target)?,
        };
        server.write_all(&bytes)?;
        let (_, reply) = read_frame(&mut server, &mut Vec::new())?;
        client.write_all(&reply)?;
        upstream = Some((target, server));
    }
}

fn read_frame(stream: &mut TcpStream, input: &mut Vec<u8>) -> io::Result<(Frame, Vec<u8>)> {
    let mut buffer = [0; 4_096];
    loop {
        if let Some((frame, length)) = decode(input).unwrap() {
            return Ok((frame, input.drain(..length).collect()));
        }
        match stream.read(&mut buffer)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            length => input.extend(&buffer[..length]),
        }
    }
}

/// Writes 25 keys in each mode.
fn fill(cluster: &Cluster, value: &[u8]) {
    for prefix in ["", "sib:", "lin:", "cas:"] {
        (0..25).for_each(|number| put(cluster, format!("{prefix}{number}").as_bytes(), value, &[]));
    }
}

fn back_up(cluster: &Cluster) -> PathBuf {
    let backup = cluster[0].path("backup");
    expect(cluster, "backup --out", &backup, 0, &["saved"]);
    backup
}

/// Writes a users file in which `saver` may read and write the keys with this prefix.
fn grant(folder: &Path, prefix: &str) {
    fs::write(folder.join("password"), "long-enough-password").unwrap();
    let hash = folder.join("hash");
    if !hash.exists() {
        fs::write(&hash, binary::run(folder, &["user", "hash", "--password-file", "password"]).1.trim()).unwrap();
    }
    let hash = fs::read_to_string(hash).unwrap();
    let user =
        format!("[[user]]\nname = 'saver'\npassword_hash = {hash:?}\nread = [{prefix:?}]\nwrite = [{prefix:?}]\n");
    write_private(&folder.join("users.toml"), &user);
}

/// Sends commands as `saver`, one for each line, and returns the replies.
fn as_saver(address: &str, lines: &str) -> String {
    let replies = Resp::connect(address).pipeline(["AUTH saver long-enough-password"].into_iter().chain(lines.lines()));
    Reply::Array(replies).to_string()
}

fn change_grant(folder: &Path, address: &str, prefix: &str) {
    grant(folder, prefix);
    wait_until("the users are reloaded", || as_saver(address, "GET k").contains("NOPERM") != prefix.is_empty());
}

#[test]
fn backup_stops_when_its_user_loses_a_right_and_resumes_with_every_key() {
    let balancer = Balancer::start();
    let source = balancer.add_cluster(&["auth.users_file=users.toml"], |folder| grant(folder, ""));
    let (folder, node) = (source[0].folder().to_owned(), &source[0].addresses.client.to_string());
    let writes: Vec<_> = (0..100).map(|number| format!("SET k{number} v")).collect();
    wait_until("the keys are written", || !as_saver(node, &writes.join("\r\n")).contains('-'));

    let (backup, line) = (folder.join("backup"), "backup --user saver --password-file password --out");
    balancer.after(5, "Q.SCAN", move |node| change_grant(&folder, node, "sib:"));
    balancer.expect(line, &backup, 77, "read all keys");
    assert!(as_saver(node, "Q.SCAN 0 COMPLETE").contains("-NOPERM user saver may not read all keys"));
    assert!(as_saver(node, "Q.PUT sib:k v RESTORE").contains("-NOPERM RESTORE needs"));
    change_grant(source[0].folder(), node, "");
    balancer.expect(line, &backup, 0, "saved 100 keys");
}

#[test]
fn backup_and_restore_do_not_continue_in_a_cluster_with_the_same_configuration() {
    let balancer = Balancer::start();
    let [green, target, source] = [(); 3].map(|()| balancer.add_cluster(&[], |_| ()));
    let switch_to_green = || {
        let green = green[0].addresses.client.to_string();
        move |target: &mut String| *target = green
    };
    fill(&source, b"v");
    let backup = source[0].path("backup");
    balancer.after(5, "Q.SCAN", switch_to_green());
    balancer.expect("backup --retry-for 1s --out", &backup, 75, "The backup is unfinished");
    balancer.expect("backup --out", &backup, 2, "an unfinished backup of another cluster");
    balancer.route_to(&source);
    balancer.expect("backup --out", &backup, 0, "saved 100 keys");

    balancer.route_to(&target);
    balancer.after(50, "Q.PUT", switch_to_green());
    balancer.expect("restore --retry-for 1s", &backup, 75, "The restore is unfinished");
    assert!(contents(&green).is_empty());
    balancer.route_to(&target);
    balancer.expect("restore", &backup, 0, "restored 100 of 100 keys");
    assert_same_contents(&source, &target);
}

#[test]
fn restore_fails_if_the_target_is_flushed_and_resumes_with_every_key() {
    let (source, balancer) = (start_scanning(configure(1)), Balancer::start());
    fill(&source, b"v");
    let (backup, target) = (back_up(&source), balancer.add_cluster(&[], |_| ()));
    balancer.after(50, "Q.PUT", |node| assert_eq!(Resp::connect(&*node).run("FLUSHDB"), Reply::ok()));
    balancer.expect("restore", &backup, 75, "the target has lost keys during the restore");
    balancer.expect("restore", &backup, 0, "restored 100 of 100 keys");
    assert_same_contents(&source, &target);
}

#[test]
fn resumed_restore_writes_the_keys_that_an_earlier_attempt_skipped() {
    let (source, balancer) = (start_scanning(configure(1)), Balancer::start());
    fill(&source, &[0; 2_000]);
    (0..50).for_each(|number| put(&source, format!("small{number}").as_bytes(), b"v", &[]));
    let (backup, mut target) = (back_up(&source), balancer.add_cluster(&["storage.max_value=1KiB"], |_| ()));
    balancer.after(40, "Q.PUT", String::clear);
    balancer.expect("restore --skip-incompatible --retry-for 0s", &backup, 69, "The restore is unfinished");

    target[0].kill();
    target[0].addresses = Addresses::unused();
    target[0].unset("listen.advertise_client");
    target[0].spawn();
    target[0].wait_until_listening();
    expect(&target, "restore", &backup, 0, &["resuming after", "restored 150 of 150 keys"]);
    assert_same_contents(&source, &target);
}

#[test]
fn siblings_beyond_the_limits_of_one_replica_are_restored() {
    let source = start_scanning(configure(1));
    for key in (0..6).map(|number| format!("sib:many{number}")) {
        (0..70).for_each(|value| put(&source, key.as_bytes(), &[value], &[b"RESTORE"]));
    }
    (0..4).for_each(|value| put(&source, b"sib:large", &vec![value; 1 << 20], &[]));
    // Some of the keys have no replica on the node that the restore starts with.
    let target = start_scanning(configure(5));
    expect(&target, "restore --jobs 1 --timeout 10s", &back_up(&source), 0, &["restored 7 of 7 keys"]);
    assert_same_contents(&source, &target);
    let refusal = source[0].ask("Q.PUT sib:many0 v");
    assert!(refusal.starts_with('-') && refusal.contains("70"), "{refusal}");
}

#[test]
fn cluster_restores_its_own_backup_when_no_region_has_every_keyspace() {
    let cluster = start_scanning(configure(2).edit_tables(|file| {
        let keyspace = |region| {
            format!("[[keyspace]]\nprefix = '{region}:'\nregions = {{ {region} = 1 }}\nlevel = 'local_quorum'\n")
        };
        let members = &file[..file.find("[[keyspace]]").unwrap()];
        let members = members.replace("\nname = 'n1'", "\nname = 'n1'\nregion = 'eu'");
        members.replace("\nname = 'n2'", "\nname = 'n2'\nregion = 'us'") + &keyspace("eu") + &keyspace("us")
    }));
    let keys: Vec<String> = (0..20).flat_map(|number| [format!("eu:{number}"), format!("us:{number}")]).collect();
    for key in &keys {
        put(&cluster, key.as_bytes(), b"v", &[b"LEVEL", b"all"]);
    }
    let backup = back_up(&cluster);
    for key in &keys {
        cluster[0].call_until_ok(&[b"Q.DEL", key.as_bytes(), b"LEVEL", b"all"]);
    }
    expect(&cluster, "restore", &backup, 0, &["restored 40 of 40 keys"]);
    for key in &keys {
        assert_eq!(cluster[0].call_until_ok(&[b"Q.GET", key.as_bytes(), b"LEVEL", b"all"]), Reply::bulk("v"));
    }
}
