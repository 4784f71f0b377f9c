//! Disk fault tests on real processes: full disks, resource limits, I/O errors and damaged data directories. A node
//! must either serve all the data it held or report why it cannot.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use super::configure;
use crate::support::files::{build_library, copy_directory, write_private};
use crate::support::report_skip;
use crate::support::{Cluster, Node, Reply, Resp, wait_until};

/// A file size limit just below the size of a WAL segment.
const FILE_SIZE_LIMIT: &str = "--fsize=67108352:";

/// Returns a pseudo-random 1 MiB value that depends only on `key`.
fn large_value(key: usize) -> String {
    static LETTERS: LazyLock<String> = LazyLock::new(|| {
        let letter = |at: u64| char::from(b'a' + (xxhash_rust::xxh3::xxh3_64(&at.to_le_bytes()) % 26) as u8);
        (0..(1 << 20) + 1_000).map(letter).collect()
    });
    LETTERS[key..key + (1 << 20)].to_owned()
}

/// Starts a cluster whose disks can be made to fail with [`fail_disk`]. Returns `None` if there is no C compiler.
fn start_with_failing_disks(size: usize) -> Option<Cluster> {
    static LIBRARY: LazyLock<Option<PathBuf>> = LazyLock::new(|| build_library("acceptance/cluster/failing_disk.c"));
    let library = LIBRARY.as_ref()?;
    let cluster = configure(size).each(|node| {
        node.environment = vec![
            ("LD_PRELOAD", library.into()),
            ("FAILING_DISK_DIR", node.path("data").into()),
            ("FAILING_DISK_FILE", node.path("fault").into()),
        ];
    });
    Some(cluster.start_warm())
}

/// Makes every later modification of the node's files fail with `errno`. With a `+` prefix, only file creation fails.
fn fail_disk(node: &Node, errno: &str) {
    write_private(&node.path("fault"), errno);
}

/// Makes every later sync of the node's files take `millis`.
fn slow_disk(node: &Node, millis: u32) {
    fail_disk(node, &format!("-{millis}"));
}

fn restore_disk(node: &Node) {
    fs::remove_file(node.path("fault")).unwrap();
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
    let pid = cluster[node].pid().to_string();
    let set = Command::new("prlimit").args(["--pid", &pid, limit_flag]).status().is_ok_and(|status| status.success());
    if !set {
        report_skip(&format!("`prlimit {limit_flag}` has failed"));
    }
    set
}

fn count_open_files(cluster: &Cluster, node: usize) -> usize {
    fs::read_dir(format!("/proc/{}/fd", cluster[node].pid())).unwrap().count()
}

#[test]
fn replicas_out_of_space_serve_reads_and_recover_without_restart() {
    // With this memtable size, a flush writes a file that exceeds the limit.
    let mut cluster = configure(3).set("storage.memtable", "64MiB").set("storage.log_bytes_max", "256MiB");
    let small = SmallTmpfs::try_mount(&cluster[0].path("data"), "size=400m,mode=700");
    if small.is_none() {
        report_skip("a tmpfs cannot be mounted");
    }
    cluster = cluster.start_warm();
    let mut clients: Vec<Resp> = cluster.iter().map(Node::resp).collect();
    assert_eq!(clients[0].call(&["SET", "keep", "this"]), Reply::ok());
    // Node 0 has a full disk, node 1 has a file size limit below the WAL segment size, and node 2 cannot open more
    // files.
    let filler_file = cluster[0].path("data").join("theirs");
    if small.is_some() {
        // The write is expected to fail once it has filled the file system.
        io::copy(&mut io::repeat(1), &mut File::create(&filler_file).unwrap()).unwrap_err();
    } else if !set_limit(&cluster, 0, FILE_SIZE_LIMIT) {
        return;
    }
    let files = count_open_files(&cluster, 2);
    if !set_limit(&cluster, 1, FILE_SIZE_LIMIT) || !set_limit(&cluster, 2, &format!("--nofile={files}:")) {
        return;
    }
    let refused = (0..600).find(|&key| {
        let set = ["SET", &format!("k{key}"), &large_value(key)];
        clients[key % 3].call(&set).is_error()
    });
    let refused = refused.expect("writes are eventually rejected when there is no space");
    for (node, client) in clients.iter_mut().enumerate() {
        assert_eq!(client.call(&["GET", "keep"]), Reply::bulk("this"), "node {node} must keep serving reads");
        for key in (0..refused).step_by(7) {
            let found = client.call(&["GET", &format!("k{key}")]);
            assert!(found == Reply::bulk(&large_value(key)), "node {node}: key {key}: {:.200}", found.to_string());
        }
    }
    // At least two of three replicas rejected the write, or it would have succeeded. Each logs the condition once, and
    // again only after it has ended, as it does for a moment when a WAL segment can be reused.
    let has_warned_once = |node: &usize| {
        let log = cluster[*node].log();
        let warnings = log.matches("writes are rejected, reads and deletes still work").count();
        (1..=1 + log.matches("disk alarm cleared").count()).contains(&warnings)
    };
    wait_until("two nodes have warned once", || (0..3).filter(has_warned_once).count() >= 2);
    if small.is_some() {
        // A node restarted on a full disk still serves reads.
        cluster[0].kill();
        cluster[0].restart();
        cluster[0].wait_for_reply(&["GET", "keep"], &Reply::bulk("this"));
        clients[0] = cluster[0].resp();
    }
    // Lift the limits. The nodes must recover without a restart.
    if small.is_some() {
        fs::remove_file(&filler_file).unwrap();
    } else {
        set_limit(&cluster, 0, "--fsize=unlimited:");
    }
    set_limit(&cluster, 1, "--fsize=unlimited:");
    set_limit(&cluster, 2, "--nofile=1024:");
    for (node, client) in clients.iter_mut().enumerate() {
        let set = ["SET", &format!("again{node}"), &large_value(node)];
        wait_until(&format!("node {node} has recovered"), || client.call(&set) == Reply::ok());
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
    let Some(mut cluster) = start_with_failing_disks(3) else {
        return report_skip("disk error injection needs a C compiler");
    };
    for (node, (errno, reason)) in FAILURES.into_iter().enumerate() {
        let mut client = cluster[node].resp();
        let set = |client: &mut Resp, key: usize| client.call(&["SET", &format!("{node}.{key}"), &large_value(key)]);
        assert_eq!(set(&mut client, 0), Reply::ok());
        fail_disk(&cluster[node], errno);
        // Two replicas form a quorum, whichever node coordinates.
        for key in 1..40 {
            assert_eq!(set(&mut client, key), Reply::ok(), "{reason}");
        }
        let alarm = "reads still work, writes are rejected until a restart";
        cluster[node].wait_for_log(alarm);
        // The error is not logged for each write. A small file that the node happens to save may report it as well.
        let log = cluster[node].log();
        let reports: Vec<&str> = log.lines().filter(|line| line.contains(reason) || line.contains(alarm)).collect();
        let alarms: Vec<_> = reports.iter().filter(|line| line.contains(alarm)).collect();
        assert!(alarms.len() == 1 && alarms[0].contains(reason) && reports.len() <= 3, "{reason}: {reports:?}");
        cluster[node].wait_for_reply_containing(&["INFO", "quorate"], &["writing-stopped"]);
        for key in 0..40 {
            assert!(client.call(&["GET", &format!("{node}.{key}")]) == Reply::bulk(&large_value(key)));
        }
        assert_eq!(set(&mut client, 40), Reply::ok());
        // A failed sync is not retried, even if the disk works again, because the page cache can no longer be trusted.
        // A write that needs this replica is therefore rejected until the node restarts.
        restore_disk(&cluster[node]);
        let other = (node + 1) % 3;
        cluster[other].kill();
        for _ in 0..5 {
            let answer = cluster[node].call(&["Q.PUT", "needs", "both", "TIMEOUT", "200"]);
            assert!(answer.is_error(), "{reason}: nothing may be stored before the restart");
        }
        drop(client);
        cluster[node].kill();
        cluster[node].restart();
        cluster[node].wait_for_reply(&["SET", "needs", "both"], &Reply::ok());
        cluster[other].restart();
        let last = Reply::bulk(&large_value(40));
        for restarted_node in [node, other] {
            cluster[restarted_node].wait_for_reply(&["GET", &format!("{node}.40")], &last);
        }
        assert!(!cluster[node].log().contains("until a restart"), "{}", cluster[node].log());
    }
}

#[test]
fn single_node_stores_writes_although_each_sync_outlasts_its_timestamp_lease() {
    let Some(cluster) = start_with_failing_disks(1) else {
        return report_skip("disk error injection needs a C compiler");
    };
    slow_disk(&cluster[0], 700);
    let mut client = cluster[0].resp();
    for value in ["1", "2", "3"] {
        let reply = client.call(&["Q.PUT", "key", value, "TIMEOUT", "30000"]);
        assert!(!reply.is_error(), "{reply:?}\n{}", cluster[0].log());
        assert_eq!(client.call(&["GET", "key"]), Reply::bulk(value));
    }
}

#[test]
fn node_whose_slow_disk_hangs_keeps_serving_through_the_other_replicas() {
    let Some(cluster) = start_with_failing_disks(3) else {
        return report_skip("disk error injection needs a C compiler");
    };
    let mut client = cluster[0].resp();
    slow_disk(&cluster[0], 700);
    assert!(!client.call(&["Q.PUT", "key", "slow", "TIMEOUT", "30000"]).is_error());
    // From now on, the event loop leaves all syncs to the sync thread.
    cluster[0].wait_for_log("a WAL sync");
    slow_disk(&cluster[0], u32::MAX / 4);
    // Once the lease has run out, a write waits for half of its timeout and is then forwarded.
    let hung_at = Instant::now();
    let mut is_lease_over = false;
    while !is_lease_over {
        is_lease_over = hung_at.elapsed() > Duration::from_secs(1);
        let reply = client.call(&["Q.PUT", "key", "hung", "TIMEOUT", "10000"]);
        assert!(!reply.is_error(), "{reply:?}\n{}", cluster[0].log());
    }
    assert_eq!(client.call(&["PING"]), Reply::Status("PONG".into()));
    restore_disk(&cluster[0]);
    cluster[0].wait_for_reply(&["GET", "key"], &Reply::bulk("hung"));
}

/// Returns the non-empty WAL segments in a data directory, oldest first.
fn segments(folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder.join("log")).unwrap().map(|entry| entry.unwrap().path());
    let is_used = |path: &PathBuf| {
        let mut start = [0; 512];
        path.extension().is_some_and(|kind| kind == "wal")
            && File::open(path).unwrap().read_exact(&mut start).is_ok()
            && start != [0; 512]
    };
    let mut used: Vec<PathBuf> = files.filter(is_used).collect();
    used.sort();
    used
}

/// Enough large values to fill one WAL segment and begin the next.
const KEYS: usize = 70;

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

/// Starts a node, and returns `false` if it exits instead of serving.
fn try_start(node: &mut Node) -> bool {
    node.spawn();
    wait_until("the node serves or exits", || node.log().contains("\"serving\"") || node.exit_status().is_some());
    node.exit_status().is_none()
}

#[test]
fn node_with_damaged_directory_serves_all_data_or_reports_the_loss() {
    // With this memtable size nothing is flushed to the tree, so a restart needs both WAL segments.
    let cluster = configure(3).set("storage.memtable", "256MiB");
    let mut cluster = cluster.each(|node| node.set("node.data_dir", node.path("data"))).start_warm();
    let [data, older, intact] = ["data", "older", "intact"].map(|name| cluster[2].path(name));
    copy_directory(&data, &older);
    let mut client = cluster[0].resp();
    (0..KEYS).for_each(|key| assert_eq!(client.call(&["SET", &format!("k{key}"), &large_value(key)]), Reply::ok()));
    // `DBSIZE` would count the keys of the other replicas too.
    let (count, all) = (["INFO", "keyspace"], format!("# Keyspace\r\ndb0:keys={},expires=0,avg_ttl=0\r\n", KEYS + 1));
    let all = Reply::bulk(&all);
    cluster[2].wait_for_reply(&count, &all);
    cluster[2].kill();
    copy_directory(&data, &intact);
    assert!(segments(&data).len() >= 2);
    // Delete a segment while the node runs. It must flush the affected data to the tree in time.
    cluster[2].restart();
    let tables = || fs::read(data.join("tree.tables")).unwrap_or_default();
    let before = tables();
    fs::remove_file(&segments(&data)[0]).unwrap();
    cluster[2].wait_for_log("is missing; flushing its records to the tree");
    cluster[2].wait_for_reply(&["SET", "k0", "new"], &Reply::ok());
    wait_until("the data is flushed to the tree", || tables() != before);
    cluster[2].kill();
    cluster[2].restart();
    assert_eq!(cluster[2].call(&count), all, "{}", cluster[2].log());
    cluster[2].kill();
    copy_directory(&intact, &data);
    let mut served = 0;
    for (damage_name, apply_damage) in DAMAGE_CASES {
        apply_damage(&data);
        let has_started = try_start(&mut cluster[2]);
        if has_started && cluster[2].call(&count) == all {
            served += 1;
        } else {
            // Some or all data is lost. The node must be fenced, or reject requests for the data it cannot read.
            let (log, folder) = (cluster[2].log(), data.to_str().unwrap());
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
            cluster[2].kill();
        }
        copy_directory(&intact, &data);
    }
    assert!(served >= 2, "a node must serve if it can rebuild its tree from the WAL");
    // An older backup of the whole directory is self-consistent. Only the peers can detect the rollback.
    copy_directory(&older, &data);
    cluster[2].restart();
    wait_until("the node is fenced", || cluster[2].call(&["GET", "k0"]).is_error());
}

/// Returns whether a node can write chain keys in many partitions, so that each member is the head of some.
fn can_write_chains(node: &Node) -> bool {
    (0..24).all(|key| node.call(&["SET", &format!("cas:{key}"), "value"]) == Reply::ok())
}

#[test]
fn failed_or_hung_disk_is_a_minority_failure() {
    let Some(mut cluster) = start_with_failing_disks(3) else {
        return report_skip("disk error injection needs a C compiler");
    };
    // A node reports its disk only once it has stored the cluster version.
    (0..3).for_each(|node| cluster[node].wait_for_log("the cluster version is 4"));

    for (bad, good, is_hung) in [(0, 1, false), (1, 2, true)] {
        assert_eq!(cluster[bad].cluster_command("can-stop --within 120s -q").0, 0);
        if is_hung {
            // The first slow sync moves the later ones off the event loop.
            slow_disk(&cluster[bad], 300);
            cluster[bad].call(&["SET", "key", "slow"]);
            cluster[bad].wait_for_log("a WAL sync");
            slow_disk(&cluster[bad], u32::MAX / 4);
        } else {
            fail_disk(&cluster[bad], "5");
        }

        wait_until("chains take writes without the bad disk", || can_write_chains(&cluster[good]));
        wait_until("its node is not ready", || cluster[bad].http("GET /readyz").text().contains("disk-working failed"));
        let cause = format!("n{} has a failed, hung or slow disk", bad + 1);
        wait_until("no other node can stop", || cluster[good].get("/stopz").contains(&cause));
        assert!(cluster[good].get("/v1/status").contains(&format!("disk failed, hung or slow on n{}", bad + 1)));
        wait_until("its remaining clients are served", || can_write_chains(&cluster[bad]));

        restore_disk(&cluster[bad]);
        cluster[bad].kill();
        cluster[bad].restart();
    }
}
