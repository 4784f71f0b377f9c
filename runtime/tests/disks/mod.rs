//! What disks, systems and operators do to the files of real processes: a node serves all that it held, or says why not.

use crate::cluster_support::{Client, Cluster, PATIENCE, Reply};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// A value that takes some room, the same for the same key.
fn large(key: usize) -> String {
    let mut state = key as u64 + 1;
    let letter = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(b'a' + (state >> 59) as u8 % 26)
    };
    (0..1 << 20).map(letter).collect()
}

/// A small file system of its own, until it is dropped.
struct Small(PathBuf);

impl Small {
    fn mounted(at: &Path, options: &str) -> Option<Self> {
        fs::create_dir_all(at).unwrap();
        let mount = Command::new("mount").args(["-t", "tmpfs", "-o", options, "quorate-test"]).arg(at).status();
        mount.is_ok_and(|status| status.success()).then(|| Self(at.to_owned()))
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Sets a limit of a running process; where that cannot be done the test says so and ends.
fn limit(cluster: &Cluster, node: usize, what: &str) -> bool {
    let pid = cluster.pid(node).to_string();
    let set = Command::new("prlimit").args(["--pid", &pid, what]).status().is_ok_and(|status| status.success());
    if !set {
        eprintln!("SKIPPED: prlimit {what} is not possible here");
    }
    set
}

fn open_files(cluster: &Cluster, node: usize) -> usize {
    fs::read_dir(format!("/proc/{}/fd", cluster.pid(node))).unwrap().count()
}

#[test]
fn homes_that_can_write_no_more_go_on_reading_and_recover_by_themselves() {
    let mut cluster = Cluster::prepare(3, "lsm");
    let small = Small::mounted(&cluster.directory(0), "size=160m,mode=700");
    if small.is_none() {
        eprintln!("SKIPPED: a full file system, since none can be mounted here; the other limits are tried");
    }
    cluster.begin();
    let mut clients: Vec<Client> = (0..3).map(|node| cluster.client(node)).collect();
    assert_eq!(clients[0].ask(&["SET", "keep", "this"]), Reply::status("OK"));
    // One has no room left, one may not make files as long as a segment of the log, one may open no more files.
    let theirs = cluster.directory(0).join("theirs");
    if small.is_some() {
        // That it cannot be written is what is wanted.
        let _ = fs::write(&theirs, vec![1; 200 << 20]);
    } else if !limit(&cluster, 0, &format!("--fsize={}:", (16 << 20) - 512)) {
        return;
    }
    let files = open_files(&cluster, 2);
    if !limit(&cluster, 1, &format!("--fsize={}:", (16 << 20) - 512))
        || !limit(&cluster, 2, &format!("--nofile={files}:"))
    {
        return;
    }
    let refused = (0..150).find(|&key| {
        let set = ["SET", &format!("k{key}"), &large(key)];
        ask(&cluster, &mut clients[key % 3], &set).is_error()
    });
    let refused = refused.expect("without room writes are refused at last");
    for (node, client) in clients.iter_mut().enumerate() {
        assert_eq!(ask(&cluster, client, &["GET", "keep"]), Reply::bulk("this"), "node {node} goes on reading");
        for key in (0..refused).step_by(7) {
            let found = ask(&cluster, client, &["GET", &format!("k{key}")]);
            let logs = || (0..3).map(|node| format!("node {node}: {}", cluster.log(node))).collect::<String>();
            assert!(found == Reply::bulk(&large(key)), "node {node}: key {key}: {found:.200?}\n{}", logs());
        }
    }
    // Two of three refuse, or the write would have been done: each says so, once.
    let told = |node: &usize| cluster.log(*node).matches("writes are refused, reads and deletions go on").count();
    assert!(
        (0..3).filter(|node| told(node) == 1).count() >= 2,
        "{}",
        (0..3).map(|node| cluster.log(node)).collect::<String>()
    );
    if small.is_some() {
        // Whoever restarts a node on its full disk finds it reading.
        cluster.kill(0);
        cluster.restart(0);
        cluster.wait_for(0, PATIENCE, &["GET", "keep"], &Reply::bulk("this"));
        clients[0] = cluster.client(0);
    }
    // There is room again, and nobody restarts anything.
    if small.is_some() {
        fs::remove_file(&theirs).unwrap();
    } else {
        limit(&cluster, 0, "--fsize=unlimited:");
    }
    limit(&cluster, 1, "--fsize=unlimited:");
    limit(&cluster, 2, "--nofile=1024:");
    let until = Instant::now() + PATIENCE;
    for (node, client) in clients.iter_mut().enumerate() {
        while ask(&cluster, client, &["SET", &format!("again{node}"), &large(node)]) != Reply::status("OK") {
            assert!(Instant::now() < until, "node {node} must recover:\n{}", cluster.log(node));
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// An error of the system, which changes fail with it, and what the log says of it.
const FAILURES: [(&str, &str); 3] = [
    ("5", "Input/output error"),
    // What a file system does that has met damage.
    ("30", "Read-only file system"),
    // Somebody has changed who may write there: only new files are refused.
    ("+13", "Permission denied"),
];

#[test]
fn a_home_whose_disk_fails_reads_on_and_writes_no_more_until_a_restart() {
    let Some(mut cluster) = Cluster::start_with_failing_disks(3) else {
        return eprintln!("SKIPPED: disks that fail need a C compiler");
    };
    for (node, (errno, reason)) in FAILURES.into_iter().enumerate() {
        let mut client = cluster.client(node);
        let set =
            |client: &mut Client, key: usize| ask(&cluster, client, &["SET", &format!("{node}.{key}"), &large(key)]);
        assert_eq!(set(&mut client, 0), Reply::status("OK"));
        cluster.fail_disk(node, errno);
        // Two homes are enough, whoever is asked.
        for key in 1..40 {
            assert_eq!(set(&mut client, key), Reply::status("OK"), "{reason}");
        }
        cluster.wait_for_log(node, "reads go on, writes are refused until a restart");
        assert_eq!(cluster.log(node).matches(reason).count(), 1, "{reason} is told once:\n{}", cluster.log(node));
        cluster.wait_until_it_says(node, &["INFO", "quorate"], &["writing-stopped"]);
        for key in 0..40 {
            assert!(ask(&cluster, &mut client, &["GET", &format!("{node}.{key}")]) == Reply::bulk(&large(key)));
        }
        assert_eq!(set(&mut client, 40), Reply::status("OK"));
        // A sync that failed is not tried again, also where the disk works by now: what the system still holds may not be
        // what it is taken for. So where a write needs this home, it is refused until the restart.
        cluster.mend_disk(node);
        let other = (node + 1) % 3;
        cluster.kill(other);
        for _ in 0..5 {
            let answer = cluster.client(node).ask(&["Q.PUT", "needs", "both", "TIMEOUT", "200"]);
            assert!(answer.is_error(), "{reason}: nothing may be stored before the restart");
        }
        drop(client);
        cluster.kill(node);
        cluster.restart(node);
        cluster.wait_for(node, PATIENCE, &["SET", "needs", "both"], &Reply::status("OK"));
        cluster.restart(other);
        let last = Reply::bulk(&large(40));
        for back in [node, other] {
            cluster.wait_for(back, PATIENCE, &["GET", &format!("{node}.40")], &last);
        }
        assert!(!cluster.log(node).contains("until a restart"), "{}", cluster.log(node));
    }
}

/// Asks, and says what every node has said if nobody answers.
fn ask(cluster: &Cluster, client: &mut Client, words: &[&str]) -> Reply {
    client.say(words);
    let logs = || (0..3).map(|node| format!("node {node}: {}", cluster.log(node))).collect::<String>();
    client.try_hear().unwrap_or_else(|| panic!("a connection was closed:\n{}", logs()))
}

/// The segments of a node's log that hold something, the oldest first.
fn segments(folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder.join("log")).unwrap().map(|entry| entry.unwrap().path());
    let is_used = |path: &PathBuf| {
        path.extension().is_some_and(|kind| kind == "wal")
            && fs::read(path).is_ok_and(|bytes| bytes[..512].iter().any(|&byte| byte > 0))
    };
    let mut used: Vec<PathBuf> = files.filter(is_used).collect();
    used.sort();
    used
}

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    assert!(Command::new("cp").args(["-a", "--sparse=always"]).arg(from).arg(to).status().unwrap().success());
}

const KEYS: usize = 24;

/// Something that an operator, a cleaner or a restore script does to a data directory.
type Harm = fn(&Path);

const HARMS: [(&str, Harm); 9] = [
    ("the oldest segment is deleted", |data| fs::remove_file(&segments(data)[0]).unwrap()),
    ("the newest segment is deleted", |data| fs::remove_file(segments(data).last().unwrap()).unwrap()),
    ("the oldest segment has another name", |data| {
        let oldest = segments(data).remove(0);
        fs::rename(&oldest, oldest.with_extension("bak")).unwrap();
    }),
    ("the oldest segment is cut short", |data| {
        let oldest = fs::OpenOptions::new().write(true).open(&segments(data)[0]).unwrap();
        oldest.set_len(1 << 20).unwrap();
    }),
    ("a segment is copied over another", |data| {
        let all = segments(data);
        fs::copy(&all[1], &all[0]).unwrap();
    }),
    ("the log is empty", |data| segments(data).iter().for_each(|segment| fs::remove_file(segment).unwrap())),
    ("the tree is gone", |data| fs::remove_dir_all(data.join("tree")).unwrap()),
    ("the tree and what is beside it are gone", |data| {
        for entry in fs::read_dir(data).unwrap().map(|entry| entry.unwrap().path()) {
            match entry.file_name().unwrap().to_str().unwrap() {
                "log" => {}
                _ if entry.is_dir() => fs::remove_dir_all(entry).unwrap(),
                _ => fs::remove_file(entry).unwrap(),
            }
        }
    }),
    ("nothing is wrong", |_| {}),
];

#[test]
fn whatever_is_done_to_its_directory_a_node_serves_all_that_it_held_or_says_why_not() {
    let mut cluster = Cluster::prepare(3, "lsm");
    // Nothing is written to the tree by itself: the log has two segments that a restart needs.
    cluster.memtable = "64MiB";
    cluster.begin();
    let (data, older, whole) = (cluster.directory(2), cluster.directory(10), cluster.directory(11));
    copy(&data, &older);
    let mut client = cluster.client(0);
    (0..KEYS).for_each(|key| assert_eq!(client.ask(&["SET", &format!("k{key}"), &large(key)]), Reply::status("OK")));
    let all = Reply::status(&(KEYS + 1).to_string());
    cluster.wait_for(2, PATIENCE, &["DBSIZE"], &all);
    cluster.kill(2);
    copy(&data, &whole);
    assert!(segments(&data).len() >= 2);
    // Under a running process: what the log has lost is saved in time.
    cluster.restart(2);
    let tables = || fs::read(data.join("tree.tables")).unwrap_or_default();
    let before = tables();
    fs::remove_file(&segments(&data)[0]).unwrap();
    cluster.wait_for_log(2, "is gone: what it held is written to the tree now");
    cluster.wait_for(2, PATIENCE, &["SET", "k0", "new"], &Reply::status("OK"));
    let until = Instant::now() + PATIENCE;
    while tables() == before {
        assert!(Instant::now() < until, "the tree must take it over:\n{}", cluster.log(2));
        std::thread::sleep(Duration::from_millis(20));
    }
    cluster.kill(2);
    cluster.restart(2);
    assert_eq!(cluster.client(2).ask(&["DBSIZE"]), all, "{}", cluster.log(2));
    cluster.kill(2);
    copy(&whole, &data);
    let mut served = 0;
    for (harm, inflict) in HARMS {
        inflict(&data);
        let has_started = cluster.try_start(2);
        if has_started && cluster.client(2).ask(&["DBSIZE"]) == all {
            served += 1;
        } else {
            // Some of it is lost, or all: then it stays out, or refuses what it cannot read.
            let (log, folder) = (cluster.log(2), data.to_str().unwrap());
            assert!(log.contains(folder), "{harm}: it must say where:\n{log}");
            let says_what =
                ["this node's copy of all keys is lost", "this node stays out"].map(|what| log.contains(what));
            assert!(!has_started || says_what.contains(&true), "{harm}: of what?\n{log}");
        }
        if has_started {
            cluster.kill(2);
        }
        copy(&whole, &data);
    }
    assert!(served >= 2, "a tree that the log can make anew is no reason to refuse");
    // An older copy of everything is whole in itself: only the others know that there was more.
    copy(&older, &data);
    assert!(cluster.try_start(2));
    let until = Instant::now() + PATIENCE;
    while !cluster.client(2).ask(&["GET", "k0"]).is_error() {
        assert!(Instant::now() < until, "an old copy must not count:\n{}", cluster.log(2));
        std::thread::sleep(Duration::from_millis(20));
    }
    cluster.kill(2);
}
