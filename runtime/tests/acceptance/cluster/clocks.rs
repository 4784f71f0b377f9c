//! Nodes whose wall clocks are wrong. The tests are skipped without libfaketime (Debian package `faketime`).

use std::assert_matches;
use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use super::configure;
use crate::support::files::write_private;
use crate::support::report_skip;
use crate::support::{Cluster, Node, Reply};

/// Far below the error of the wrong clock, and far above any delay of the test.
const TOLERANCE_SECONDS: u64 = 300;

fn start_with_fake_clocks(size: usize) -> Option<Cluster> {
    let folders = fs::read_dir("/usr/lib").ok()?.flatten().map(|entry| entry.path()).chain(["/usr/lib".into()]);
    let library = folders.map(|folder| folder.join("faketime/libfaketimeMT.so.1")).find(|path| path.exists())?;
    let cluster = configure(size).each(|node| {
        set_clock_offset(node, 0);
        node.environment = vec![
            ("LD_PRELOAD", library.clone().into()),
            ("FAKETIME_TIMESTAMP_FILE", node.path("clock").into()),
            ("FAKETIME_NO_CACHE", "1".into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ];
    });
    Some(cluster.start_warm())
}

/// Sets the node's wall clock `ahead` seconds ahead of real time.
fn set_clock_offset(node: &Node, ahead: i64) {
    write_private(&node.path("clock"), &format!("{ahead:+}\n"));
}

#[track_caller]
fn assert_near(reply: &Reply, seconds: u64) {
    let found = if let Reply::Array(items) = reply { &items[0] } else { reply }.to_string();
    assert!(found.parse::<u64>().is_ok_and(|it| it.abs_diff(seconds) < TOLERANCE_SECONDS), "{found}, {seconds}");
}

#[track_caller]
fn assert_refused(reply: &Reply) {
    assert_matches!(reply, Reply::Error(text) if text.starts_with("TRYAGAIN this node's clock"));
}

#[test]
fn wrong_clock_decides_no_expiry_and_is_not_shown() {
    let Some(cluster) = start_with_fake_clocks(3) else { return report_skip("libfaketime is not installed") };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let (expiry, ok) = (now + 1_800, Reply::ok());
    let at = expiry.to_string();
    // The wrong node is the head of some of these chains.
    let chain_keys: Vec<String> = (0..12).map(|number| format!("cas:{number}")).collect();
    for key in chain_keys.iter().map(String::as_str).chain(["lww"]) {
        cluster[1].wait_for_reply(&["SET", key, "v", "EXAT", &at], &ok);
    }

    for (ahead, problem) in [(3_600, "ahead of"), (-3_600, "behind")] {
        set_clock_offset(&cluster[0], ahead);
        cluster[0].wait_for_reply_containing(&["SET", "probe", "v", "EXAT", &at], &[problem]);
        let (mut wrong, mut right) = (cluster[0].resp(), cluster[1].resp());
        assert_near(&wrong.call(&["TIME"]), now);
        assert_near(&wrong.call(&["EXPIRETIME", "lww"]), expiry);
        assert_eq!(wrong.call(&["KEYS", "lww"]), Reply::Array(vec![Reply::bulk("lww")]));
        for key in ["lww", "lin:k"] {
            assert_refused(&wrong.call(&["SET", key, "v", "EXAT", &at]));
            assert_refused(&wrong.call(&["EXPIREAT", key, &at]));
        }
        for command in ["'time'", "'expireat', KEYS[1], ARGV[1]", "'set', KEYS[1], 'v', 'exat', ARGV[1]"] {
            assert_refused(&wrong.call(&["EVAL", &format!("redis.pcall({command})"), "1", "cas:0", &at]));
        }

        for key in &chain_keys {
            for request in [&["SET", key, "v", "EXAT", &at][..], &["EXPIREAT", key, &at], &["GETEX", key, "EXAT", &at]]
            {
                let reply = wrong.call(request);
                if reply.is_error() {
                    assert_refused(&reply);
                }
                assert_near(&right.call(&["EXPIRETIME", key]), expiry);
            }
            assert_near(&wrong.call(&["EXPIRETIME", key]), expiry);
            assert_near(&wrong.call(&["EVAL", "return redis.call('expiretime', KEYS[1])", "1", key]), expiry);

            for request in [&["MULTI"][..], &["TIME"], &["TTL", key], &["EXPIRETIME", key]] {
                right.call(request);
            }
            let Reply::Array(results) = right.call(&["EXEC"]) else { panic!("{key}: EXEC failed") };
            results.iter().zip([now, 1_800, expiry]).for_each(|(result, seconds)| assert_near(result, seconds));
        }
    }
}

/// One node's wall clock is temporarily off by an hour. Every acknowledged write must be readable on all nodes.
#[test]
fn skewed_clock_is_reported_and_loses_no_write() {
    let Some(cluster) = start_with_fake_clocks(3) else { return report_skip("libfaketime is not installed") };
    let keys: Vec<String> = (0..40).map(|at| format!("k{at}")).collect();
    for ahead in [3_600, -3_600] {
        let skew_message = if ahead > 0 { "s ahead of most other members" } else { "s behind most other members" };
        keys.iter().for_each(|key| assert_eq!(cluster[1].call(&["SET", key, "before"]), Reply::ok()));
        set_clock_offset(&cluster[0], ahead);
        cluster[0].wait_for_reply_containing(
            &["INFO", "quorate"],
            &["cluster_state:degraded", "clock_state:this node", skew_message],
        );
        cluster[0].wait_for_log(skew_message);
        for (at, key) in keys.iter().enumerate() {
            // The wrong node forwards its writes, so that no timestamp hides the next one.
            for (via, value) in [(at % 3, "during"), ((at + 1) % 3, "later")] {
                assert_eq!(cluster[via].call(&["SET", key, value]), Reply::ok(), "{key}");
                (0..3).for_each(|node| assert_eq!(cluster[node].call(&["GET", key]), Reply::bulk(value), "{key}"));
            }
        }
        assert_eq!(
            cluster[0].call(&["SET", "lin:k", "v"]),
            Reply::ok(),
            "linearizable registers must not depend on the wall clock"
        );
        set_clock_offset(&cluster[0], 0);
        cluster[0].wait_for_reply(&["SET", "k0", "after"], &Reply::ok());
        cluster[0].wait_for_reply_containing(&["INFO", "quorate"], &["cluster_state:ok", "clock_state:ok"]);
        delete_and_assert_missing(&cluster, &keys);
    }
}

/// Two of three wall clocks are wrong by the same amount, so they pass the skew check and assign timestamps an hour
/// ahead.
#[test]
fn values_written_by_a_skewed_majority_can_be_overwritten() {
    let Some(cluster) = start_with_fake_clocks(3) else { return report_skip("libfaketime is not installed") };
    let keys: Vec<String> = (0..20).map(|at| format!("k{at}")).collect();
    [0, 1].into_iter().for_each(|node| set_clock_offset(&cluster[node], 3_600));
    cluster[2].wait_for_reply_containing(&["INFO", "quorate"], &["s behind most other members"]);
    for key in &keys {
        cluster[0].wait_for_reply(&["SET", key, "from the future"], &Reply::ok());
    }
    [0, 1].into_iter().for_each(|node| set_clock_offset(&cluster[node], 0));
    for (at, key) in keys.iter().enumerate() {
        // The first write may discover the future timestamp and return an error. A write is never acknowledged and then
        // lost.
        let via = at % 3;
        cluster[via].wait_for_reply(&["SET", key, "after"], &Reply::ok());
        (0..3).for_each(|node| assert_eq!(cluster[node].call(&["GET", key]), Reply::bulk("after"), "{key}"));
    }
    delete_and_assert_missing(&cluster, &keys);
}

fn delete_and_assert_missing(cluster: &Cluster, keys: &[String]) {
    for (at, key) in keys.iter().enumerate() {
        assert_eq!(cluster[at % 3].call(&["DEL", key]), Reply::Integer(1), "{key}");
        (0..3).for_each(|node| assert_eq!(cluster[node].call(&["GET", key]), Reply::Null, "{key}"));
    }
}
