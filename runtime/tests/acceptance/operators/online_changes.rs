//! Tests of online changes: new keyspaces, levels, replica counts, weights and the control of rebalancing.

use serde_json::Value;

use super::start;
use crate::support::{Cluster, wait_until};

const PREFIXES: [&str; 4] = ["", "lin:", "sib:", "cas:"];

fn start_filled(size: usize) -> Cluster {
    let cluster = start(size);
    expect(&cluster, "upgrade", 0, "DONE  raise the cluster version to 4");
    write_keys(&cluster, &PREFIXES);
    cluster
}

/// Runs a `quorate cluster` command, and asserts its exit code and a part of its output.
#[track_caller]
fn expect(cluster: &Cluster, line: &str, code: i32, part: &str) -> String {
    let within = if line.contains("--within") { "" } else { " --within 90s" };
    let (actual, output) = cluster[0].cluster_command(&format!("{line}{within}"));
    assert!(actual == code && output.contains(part), "{line}: {actual}: {output}\n{}", cluster.status().1);
    output
}

/// Repeats a command that cannot finish yet, until its output contains `part`.
fn begin(cluster: &Cluster, line: &str, part: &str) {
    wait_until(part, || expect(cluster, &format!("{line} --within 1s"), 75, "NOT YET").contains(part));
}

fn keys(prefixes: &[&str]) -> Vec<String> {
    prefixes.iter().flat_map(|prefix| (0..8).map(move |at| format!("{prefix}k{at}"))).collect()
}

fn write_keys(cluster: &Cluster, prefixes: &[&str]) {
    for key in keys(prefixes) {
        wait_until("the write is acknowledged", || cluster[0].ask(&format!("SET {key} v")) == "OK");
    }
}

fn assert_keys(cluster: &Cluster, at: usize, prefixes: &[&str]) {
    for key in keys(prefixes) {
        wait_until("the read succeeds", || {
            let reply = cluster[at].ask(&format!("GET {key}"));
            assert!(reply == "v" || reply.starts_with('-'), "{key}: {reply}");
            reply == "v"
        });
    }
}

/// Restarts the first `count` members at once, and returns the status once all serve.
fn restart(cluster: &mut Cluster, count: usize) -> String {
    (0..count).for_each(|at| cluster[at].kill());
    (0..count).for_each(|at| cluster[at].spawn());
    cluster.wait_for_status("all members serve", |_, output| output.starts_with("OK"))
}

fn partitions_of(cluster: &Cluster, name: &str) -> usize {
    cluster[0].get("/v1/ring").matches(&format!("\"{name}\"")).count()
}

#[test]
fn keyspaces_and_levels_are_changed_twice_and_survive_a_restart() {
    let mut cluster = start_filled(3);
    expect(&cluster, "keyspace add dry: --mode lww --dry-run", 0, "no data would move");
    for note in ["DONE", "was made before"] {
        for mode in ["lww", "register", "siblings", "chain"] {
            expect(&cluster, &format!("keyspace add {mode}/ --mode {mode}"), 0, note);
        }
        expect(&cluster, "keyspace add two/ --mode chain --n 2", 0, note);
        expect(&cluster, "keyspace levels sib: --r 1", 0, "r + w <= n (1 + 2 <= 3)");
    }
    for prefix in PREFIXES {
        expect(&cluster, &format!("keyspace add {prefix}k --mode lww"), 2, "already exist under the prefix");
    }
    expect(&cluster, "keyspace levels sib: --r 3", 0, "DONE");
    let added = ["lww/", "register/", "siblings/", "chain/", "two/"];
    write_keys(&cluster, &added);
    let status = restart(&mut cluster, 3);
    assert!(status.contains(r#""two/" chain n=2"#) && status.contains(r#""sib:" siblings n=3 r=3 w=2"#), "{status}");
    assert!(status.contains("cluster version 4") && !status.contains("dry:"), "{status}");
    assert_keys(&cluster, 1, &[&added[..], &PREFIXES].concat());

    cluster[2].kill();
    for line in ["keyspace add late: --mode lww", "keyspace levels lww/ --w 3"] {
        expect(&cluster, line, 75, "needs every member, but n3");
    }
    // The member could have failed just after the command checked it.
    let late = r#"{"prefix":"late:","mode":"lww","n":3,"r":2,"w":2,"sloppy":false,"regions":{},"level":null}"#;
    wait_until("the prefix is reserved", || {
        let epoch = cluster[0].ask("Q.EPOCH");
        cluster[0].ask(&format!(r#"Q.AMEND {epoch} {{"AddKeyspace":{late}}}"#));
        cluster.status().1.contains("waits for n3; to stop: quorate cluster keyspace cancel 'late:'")
    });
    for note in ["DONE", "was made before"] {
        expect(&cluster, "keyspace cancel late:", 0, note);
    }
    write_keys(&cluster, &["late:"]);
}

#[test]
fn drain_moves_what_its_dry_run_shows_and_obeys_a_pause() {
    let mut cluster = start_filled(4);
    let plan: Value = serde_json::from_str(&expect(&cluster, "drain n4 --dry-run --format json", 0, "")).unwrap();
    let (fourth, held) = (&plan["moves"]["members"][3], partitions_of(&cluster, "n4"));
    assert!(held > 0 && fourth["after"] == 0 && fourth["before"] == plan["moves"]["copied"], "{plan}");
    expect(&cluster, "rebalance pause", 0, "DONE");
    begin(&cluster, "drain n4", "quorate cluster rebalance resume");
    expect(&cluster, &format!("weight n4 50 --planned-at {}", plan["planned_at"]), 75, "planned");
    expect(&cluster, "rebalance abort", 0, "DONE");
    let status = restart(&mut cluster, 4);
    assert!(status.contains("n4=0") && status.contains("rebalancing is paused"), "{status}");
    assert_eq!(partitions_of(&cluster, "n4"), held);
    for line in ["rebalance resume", "drain n4"] {
        expect(&cluster, line, 0, "DONE");
        assert_eq!(partitions_of(&cluster, "n4"), 0);
    }
    assert_keys(&cluster, 3, &PREFIXES);
    expect(&cluster, "weight n4 100", 0, "DONE");
    assert!(partitions_of(&cluster, "n4") >= 11);
    assert_keys(&cluster, 3, &PREFIXES);
}

#[test]
fn replica_count_falls_and_rises_in_every_mode() {
    let mut cluster = start_filled(3);
    expect(&cluster, "remove n3", 75, "quorate cluster keyspace replicas --all --n 2");
    expect(&cluster, "keyspace replicas lin: --n 2 --dry-run", 0, r#"change too: "sib:", """#);
    for flags in ["--n 2", "--regions default=3"] {
        for note in ["DONE", "was made before"] {
            expect(&cluster, &format!("keyspace replicas --all {flags}"), 0, note);
        }
        restart(&mut cluster, 3);
        assert_keys(&cluster, 2, &PREFIXES);
    }
    assert_eq!(partitions_of(&cluster, "n3"), 16);
    cluster[0].kill();
    assert_keys(&cluster, 1, &PREFIXES);
}

#[test]
fn last_of_three_members_becomes_a_healthy_cluster_by_following_the_advice() {
    let mut cluster = start_filled(3);
    expect(&cluster, "repair", 0, "EQUAL");
    cluster[1].kill();
    cluster[2].kill();
    let advised =
        |line: &str| cluster.wait_for_status(line, |_, output| output.contains(&format!("quorate cluster {line}")));
    std::thread::scope(|commands| {
        for (line, flag, verdict) in [
            ("recover n1", " --accept-loss", "RECOVERED"),
            ("keyspace replicas --all --n 1", "", "DONE"),
            ("remove n2 --lost", "", "GONE"),
            ("remove n3 --lost", "", "GONE"),
        ] {
            advised(line);
            let cluster = &cluster;
            commands.spawn(move || expect(cluster, &format!("{line}{flag}"), 0, verdict));
        }
    });
    assert!(restart(&mut cluster, 1).contains("the only member is up"));
    assert_keys(&cluster, 0, &PREFIXES);
    write_keys(&cluster, &PREFIXES);
}

#[test]
fn invalid_changes_are_refused_and_change_nothing() {
    let cluster = start_filled(1);
    let before = cluster[0].get("/v1/metadata");
    for (line, part) in [
        ("weight n9 1", "no member is named"),
        ("weight n1 10001", "10001"),
        ("drain n1", "members"),
        ("rebalance pause --planned-at 999999", "after the current epoch"),
        ("keyspace add lin: --mode lww", "prefix"),
        ("keyspace add a --mode chain --sloppy", "fixed level"),
        ("keyspace cancel lin:", "already active"),
        ("keyspace levels \x1b --r 1", r#"no keyspace has the prefix "\x1b""#),
        ("keyspace levels lin: --r 1", "fixed level"),
        ("keyspace levels sib: --r 2", "error"),
        ("keyspace replicas --all --n 2", "members"),
        ("keyspace replicas --all --regions mars=1", "members"),
        ("keyspace replicas --all --regions a=1,a=1", "listed twice"),
    ] {
        expect(&cluster, line, 2, part);
    }
    for (line, part) in [
        ("Q.UPGRADE 5", "from 1 to 4"),
        ("Q.ADMIT n2 OLD", "syntax error"),
        ("Q.AMEND x {}", "syntax error"),
        (r#"Q.AMEND 9 "a\r\n+OK""#, "invalid amendment"),
        (&format!("Q.AMEND 9 {}", "[".repeat(40_000)), "the limit is"),
        (r#"Q.AMEND 9 {"Finalize":{"version":5}}"#, "supports only"),
        (r#"Q.AMEND 9 {"SetAddress":{"node":1,"address":""}}"#, "its own address"),
        (r#"Q.AMEND 9 {"SetReplicas":{"prefix":"","n":0,"regions":{}}}"#, ""),
    ] {
        let reply = cluster[0].ask(line);
        assert!(reply.starts_with("-ERR") && reply.contains(part), "{reply}");
    }
    assert_eq!(cluster[0].get("/v1/metadata"), before);
}
