//! Disk fault tests on real processes: full disks, resource limits, I/O errors and damaged data directories. A node
//! must either serve all the data it held or report why it cannot.

use super::harness::{Client, Cluster, Reply, TIMEOUT};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// Returns a pseudo-random 1 MiB value that depends only on `key`.
fn large_value(key: usize) -> String {
    let mut state = key as u64 + 1;
    let letter = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(b'a' + (state >> 59) as u8 % 26)
    };
    (0..1 << 20).map(letter).collect()
}

/// A small tmpfs mount, unmounted on drop.
struct SmallTmpfs(PathBuf);

impl SmallTmpfs {
    fn try_mount(at: &Path, options: &str) -> Option<Self> {
        fs::create_dir_all(at).unwrap();
        let mount = Command::new("mount").args(["-t", "tmpfs", "-o", options, "quorate-test"]).arg(at).status();
        mount.is_ok_and(|status| status.success()).then(|| Self(at.to_owned()))
    }
}

impl Drop for SmallTmpfs {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Sets a resource limit on a running node with `prlimit`. If that fails, prints a skip notice and returns `false`.
fn set_limit(cluster: &Cluster, node: usize, limit_flag: &str) -> bool {
    let pid = cluster.pid(node).to_string();
    let set = Command::new("prlimit").args(["--pid", &pid, limit_flag]).status().is_ok_and(|status| status.success());
    if !set {
        eprintln!("SKIPPED: cannot run prlimit {limit_flag} in this environment");
    }
    set
}

fn count_open_files(cluster: &Cluster, node: usize) -> usize {
    fs::read_dir(format!("/proc/{}/fd", cluster.pid(node))).unwrap().count()
}

#[test]
fn replicas_out_of_space_serve_reads_and_recover_without_restart() {
    let mut cluster = Cluster::prepare(3, "lsm");
    let small = SmallTmpfs::try_mount(&cluster.directory(0), "size=160m,mode=700");
    if small.is_none() {
        eprintln!(
            "SKIPPED: the full file system case, because tmpfs cannot be mounted; the other limits are still tested"
        );
    }
    cluster.start_all();
    let mut clients: Vec<Client> = (0..3).map(|node| cluster.client(node)).collect();
    assert_eq!(clients[0].request(&["SET", "keep", "this"]), Reply::status("OK"));
    // Node 0 has a full disk, node 1 has a file size limit below the WAL segment size, and node 2 cannot open more
    // files.
    let filler_file = cluster.directory(0).join("theirs");
    if small.is_some() {
        // The write is expected to fail once it has filled the file system.
        let _ = fs::write(&filler_file, vec![1; 200 << 20]);
    } else if !set_limit(&cluster, 0, &format!("--fsize={}:", (16 << 20) - 512)) {
        return;
    }
    let files = count_open_files(&cluster, 2);
    if !set_limit(&cluster, 1, &format!("--fsize={}:", (16 << 20) - 512))
        || !set_limit(&cluster, 2, &format!("--nofile={files}:"))
    {
        return;
    }
    let refused = (0..150).find(|&key| {
        let set = ["SET", &format!("k{key}"), &large_value(key)];
        request_or_dump_logs(&cluster, &mut clients[key % 3], &set).is_error()
    });
    let refused = refused.expect("writes are eventually rejected when there is no space");
    for (node, client) in clients.iter_mut().enumerate() {
        assert_eq!(
            request_or_dump_logs(&cluster, client, &["GET", "keep"]),
            Reply::bulk("this"),
            "node {node} must keep serving reads"
        );
        for key in (0..refused).step_by(7) {
            let found = request_or_dump_logs(&cluster, client, &["GET", &format!("k{key}")]);
            let logs = || (0..3).map(|node| format!("node {node}: {}", cluster.log(node))).collect::<String>();
            assert!(found == Reply::bulk(&large_value(key)), "node {node}: key {key}: {found:.200?}\n{}", logs());
        }
    }
    // At least two of three replicas rejected the write, or it would have succeeded. Each logs the condition once, and
    // again only after it has ended, as it does for a moment when a WAL segment can be reused.
    let has_warned_once = |node: &usize| {
        let log = cluster.log(*node);
        let warnings = log.matches("writes are rejected, reads and deletes still work").count();
        (1..=1 + log.matches("disk alarm cleared").count()).contains(&warnings)
    };
    assert!(
        (0..3).filter(has_warned_once).count() >= 2,
        "{}",
        (0..3).map(|node| cluster.log(node)).collect::<String>()
    );
    if small.is_some() {
        // A node restarted on a full disk still serves reads.
        cluster.kill(0);
        cluster.restart(0);
        cluster.wait_for(0, TIMEOUT, &["GET", "keep"], &Reply::bulk("this"));
        clients[0] = cluster.client(0);
    }
    // Lift the limits. The nodes must recover without a restart.
    if small.is_some() {
        fs::remove_file(&filler_file).unwrap();
    } else {
        set_limit(&cluster, 0, "--fsize=unlimited:");
    }
    set_limit(&cluster, 1, "--fsize=unlimited:");
    set_limit(&cluster, 2, "--nofile=1024:");
    let deadline = Instant::now() + TIMEOUT;
    for (node, client) in clients.iter_mut().enumerate() {
        while request_or_dump_logs(&cluster, client, &["SET", &format!("again{node}"), &large_value(node)])
            != Reply::status("OK")
        {
            assert!(Instant::now() < deadline, "node {node} must recover:\n{}", cluster.log(node));
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Injected disk failures: the errno argument of `fail_disk`, and the text expected in the log.
const FAILURES: [(&str, &str); 3] = [
    ("5", "Input/output error"),
    // A file system remounts itself read-only when it detects corruption.
    ("30", "Read-only file system"),
    // The directory's permissions have changed, so only file creation fails.
    ("+13", "Permission denied"),
];

#[test]
fn replica_with_failed_disk_is_read_only_until_restart() {
    let Some(mut cluster) = Cluster::start_with_failing_disks(3) else {
        return eprintln!("SKIPPED: disk error injection needs a C compiler");
    };
    for (node, (errno, reason)) in FAILURES.into_iter().enumerate() {
        let mut client = cluster.client(node);
        let set = |client: &mut Client, key: usize| {
            request_or_dump_logs(&cluster, client, &["SET", &format!("{node}.{key}"), &large_value(key)])
        };
        assert_eq!(set(&mut client, 0), Reply::status("OK"));
        cluster.fail_disk(node, errno);
        // Two replicas form a quorum, whichever node coordinates.
        for key in 1..40 {
            assert_eq!(set(&mut client, key), Reply::status("OK"), "{reason}");
        }
        cluster.wait_for_log(node, "reads still work, writes are rejected until a restart");
        assert_eq!(
            cluster.log(node).matches(reason).count(),
            1,
            "{reason} must be logged exactly once:\n{}",
            cluster.log(node)
        );
        cluster.wait_for_reply_containing(node, &["INFO", "quorate"], &["writing-stopped"]);
        for key in 0..40 {
            assert!(
                request_or_dump_logs(&cluster, &mut client, &["GET", &format!("{node}.{key}")])
                    == Reply::bulk(&large_value(key))
            );
        }
        assert_eq!(set(&mut client, 40), Reply::status("OK"));
        // A failed sync is not retried, even if the disk works again, because the page cache can no longer be trusted.
        // A write that needs this replica is therefore rejected until the node restarts.
        cluster.restore_disk(node);
        let other = (node + 1) % 3;
        cluster.kill(other);
        for _ in 0..5 {
            let answer = cluster.client(node).request(&["Q.PUT", "needs", "both", "TIMEOUT", "200"]);
            assert!(answer.is_error(), "{reason}: nothing may be stored before the restart");
        }
        drop(client);
        cluster.kill(node);
        cluster.restart(node);
        cluster.wait_for(node, TIMEOUT, &["SET", "needs", "both"], &Reply::status("OK"));
        cluster.restart(other);
        let last = Reply::bulk(&large_value(40));
        for restarted_node in [node, other] {
            cluster.wait_for(restarted_node, TIMEOUT, &["GET", &format!("{node}.40")], &last);
        }
        assert!(!cluster.log(node).contains("until a restart"), "{}", cluster.log(node));
    }
}

#[test]
fn single_node_stores_writes_although_each_sync_outlasts_its_timestamp_lease() {
    let Some(cluster) = Cluster::start_with_failing_disks(1) else {
        return eprintln!("SKIPPED: disk error injection needs a C compiler");
    };
    cluster.slow_disk(0, 700);
    let mut client = cluster.client(0);
    for value in ["1", "2", "3"] {
        let reply = client.request(&["Q.PUT", "key", value, "TIMEOUT", "30000"]);
        assert!(!reply.is_error(), "{reply:?}\n{}", cluster.log(0));
        assert_eq!(client.request(&["GET", "key"]), Reply::bulk(value));
    }
}

#[test]
fn node_whose_slow_disk_hangs_keeps_serving_through_the_other_replicas() {
    let Some(cluster) = Cluster::start_with_failing_disks(3) else {
        return eprintln!("SKIPPED: disk error injection needs a C compiler");
    };
    let mut client = cluster.client(0);
    cluster.slow_disk(0, 700);
    assert!(!client.request(&["Q.PUT", "key", "slow", "TIMEOUT", "30000"]).is_error());
    // From now on, the event loop leaves all syncs to the sync thread.
    cluster.wait_for_log(0, "a WAL sync");
    cluster.slow_disk(0, u32::MAX / 4);
    // Once the lease has run out, a write waits for half of its timeout and is then forwarded.
    let hung_at = Instant::now();
    let mut is_lease_over = false;
    while !is_lease_over {
        is_lease_over = hung_at.elapsed() > Duration::from_secs(1);
        let reply = client.request(&["Q.PUT", "key", "hung", "TIMEOUT", "10000"]);
        assert!(!reply.is_error(), "{reply:?}\n{}", cluster.log(0));
    }
    assert_eq!(client.request(&["PING"]), Reply::status("PONG"));
    cluster.restore_disk(0);
    cluster.wait_for(0, TIMEOUT, &["GET", "key"], &Reply::bulk("hung"));
}

/// Sends a command and returns its reply. Panics with the logs of all nodes if the connection closes.
fn request_or_dump_logs(cluster: &Cluster, client: &mut Client, args: &[&str]) -> Reply {
    client.send(args);
    let logs = || (0..3).map(|node| format!("node {node}: {}", cluster.log(node))).collect::<String>();
    client.try_receive().unwrap_or_else(|| panic!("a connection was closed:\n{}", logs()))
}

/// Returns the non-empty WAL segments in a data directory, oldest first.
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

fn copy_directory(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    assert!(Command::new("cp").args(["-a", "--sparse=always"]).arg(from).arg(to).status().unwrap().success());
}

const KEYS: usize = 24;

/// Damage that an operator, a cleanup job or a restore script might do to a data directory.
type Damage = fn(&Path);

const DAMAGE_CASES: [(&str, Damage); 9] = [
    ("the oldest segment is deleted", |data| fs::remove_file(&segments(data)[0]).unwrap()),
    ("the newest segment is deleted", |data| fs::remove_file(segments(data).last().unwrap()).unwrap()),
    ("the oldest segment is renamed", |data| {
        let oldest = segments(data).remove(0);
        fs::rename(&oldest, oldest.with_extension("bak")).unwrap();
    }),
    ("the oldest segment is truncated", |data| {
        let oldest = fs::OpenOptions::new().write(true).open(&segments(data)[0]).unwrap();
        oldest.set_len(1 << 20).unwrap();
    }),
    ("a segment is copied over another", |data| {
        let all = segments(data);
        fs::copy(&all[1], &all[0]).unwrap();
    }),
    ("all used WAL segments are deleted", |data| {
        segments(data).iter().for_each(|segment| fs::remove_file(segment).unwrap())
    }),
    ("the LSM tree is deleted", |data| fs::remove_dir_all(data.join("tree")).unwrap()),
    ("everything except the WAL is deleted", |data| {
        for entry in fs::read_dir(data).unwrap().map(|entry| entry.unwrap().path()) {
            match entry.file_name().unwrap().to_str().unwrap() {
                "log" => {}
                _ if entry.is_dir() => fs::remove_dir_all(entry).unwrap(),
                _ => fs::remove_file(entry).unwrap(),
            }
        }
    }),
    ("no damage", |_| {}),
];

#[test]
fn node_with_damaged_directory_serves_all_data_or_reports_the_loss() {
    let mut cluster = Cluster::prepare(3, "lsm");
    // With this memtable size nothing is flushed to the tree, so a restart needs both WAL segments.
    cluster.memtable = "64MiB";
    cluster.start_all();
    let (data, older, intact) = (cluster.directory(2), cluster.directory(10), cluster.directory(11));
    copy_directory(&data, &older);
    let mut client = cluster.client(0);
    (0..KEYS).for_each(|key| {
        assert_eq!(client.request(&["SET", &format!("k{key}"), &large_value(key)]), Reply::status("OK"))
    });
    // `DBSIZE` would count the keys of the other replicas too.
    let (count, all) = (["INFO", "keyspace"], format!("# Keyspace\r\ndb0:keys={},expires=0,avg_ttl=0\r\n", KEYS + 1));
    let all = Reply::bulk(&all);
    cluster.wait_for(2, TIMEOUT, &count, &all);
    cluster.kill(2);
    copy_directory(&data, &intact);
    assert!(segments(&data).len() >= 2);
    // Delete a segment while the node runs. It must flush the affected data to the tree in time.
    cluster.restart(2);
    let tables = || fs::read(data.join("tree.tables")).unwrap_or_default();
    let before = tables();
    fs::remove_file(&segments(&data)[0]).unwrap();
    cluster.wait_for_log(2, "is missing; flushing its records to the tree");
    cluster.wait_for(2, TIMEOUT, &["SET", "k0", "new"], &Reply::status("OK"));
    let deadline = Instant::now() + TIMEOUT;
    while tables() == before {
        assert!(Instant::now() < deadline, "the data must be flushed to the tree:\n{}", cluster.log(2));
        std::thread::sleep(Duration::from_millis(20));
    }
    cluster.kill(2);
    cluster.restart(2);
    assert_eq!(cluster.client(2).request(&count), all, "{}", cluster.log(2));
    cluster.kill(2);
    copy_directory(&intact, &data);
    let mut served = 0;
    for (damage_name, apply_damage) in DAMAGE_CASES {
        apply_damage(&data);
        let has_started = cluster.try_start(2);
        if has_started && cluster.client(2).request(&count) == all {
            served += 1;
        } else {
            // Some or all data is lost. The node must be fenced, or reject requests for the data it cannot read.
            let (log, folder) = (cluster.log(2), data.to_str().unwrap());
            assert!(log.contains(folder), "{damage_name}: the log must name the directory:\n{log}");
            let reports_loss =
                ["this node's copy of all keys is lost", "this node is fenced", "this node is not serving yet"]
                    .map(|what| log.contains(what));
            assert!(
                !has_started || reports_loss.contains(&true),
                "{damage_name}: the log must describe the loss:\n{log}"
            );
        }
        if has_started {
            cluster.kill(2);
        }
        copy_directory(&intact, &data);
    }
    assert!(served >= 2, "a node must serve if it can rebuild its tree from the WAL");
    // An older backup of the whole directory is self-consistent. Only the peers can detect the rollback.
    copy_directory(&older, &data);
    assert!(cluster.try_start(2));
    let deadline = Instant::now() + TIMEOUT;
    while !cluster.client(2).request(&["GET", "k0"]).is_error() {
        assert!(Instant::now() < deadline, "a node restored from an old backup must be fenced:\n{}", cluster.log(2));
        std::thread::sleep(Duration::from_millis(20));
    }
    cluster.kill(2);
}
