//! Absolute times in requests to a node whose wall clock is wrong.

use super::harness::{Cluster, Reply, TIMEOUT};
use std::time::{SystemTime, UNIX_EPOCH};

/// Far below the error of the wrong clock, and far above any delay of the test.
const TOLERANCE_SECONDS: u64 = 300;

#[track_caller]
fn assert_near(reply: &Reply, seconds: u64) {
    match reply {
        Reply::Array(items) => assert_near(&items[0], seconds),
        Reply::Status(text) | Reply::Bulk(text) => {
            assert!(text.parse::<u64>().is_ok_and(|it| it.abs_diff(seconds) < TOLERANCE_SECONDS), "{text}, {seconds}")
        }
        Reply::Error(_) | Reply::Missing => panic!("{reply:?} instead of {seconds}"),
    }
}

#[track_caller]
fn assert_refused(reply: &Reply) {
    assert!(matches!(reply, Reply::Error(text) if text.starts_with("TRYAGAIN this node's clock")), "{reply:?}");
}

#[test]
fn wrong_clock_decides_no_expiry_and_is_not_shown() {
    let Some(cluster) = Cluster::start_with_fake_clocks(3) else { return eprintln!("skipped: no libfaketime") };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let (expiry, ok) = (now + 1_800, Reply::status("OK"));
    let at = expiry.to_string();
    // The wrong node is the head of some of these chains.
    let chain_keys: Vec<String> = (0..12).map(|number| format!("cas:{number}")).collect();
    for key in chain_keys.iter().map(String::as_str).chain(["lww"]) {
        cluster.wait_for(1, TIMEOUT, &["SET", key, "v", "EXAT", &at], &ok);
    }

    for (ahead, problem) in [(3_600, "ahead of"), (-3_600, "behind")] {
        cluster.set_clock_offset(0, ahead);
        cluster.wait_for_reply_containing(0, &["SET", "probe", "v"], &[problem]);
        let (mut wrong, mut right) = (cluster.client(0), cluster.client(1));
        assert_near(&wrong.request(&["TIME"]), now);
        assert_near(&wrong.request(&["EXPIRETIME", "lww"]), expiry);
        assert_eq!(wrong.request(&["KEYS", "lww"]), Reply::Array(vec![Reply::bulk("lww")]));
        for key in ["lww", "lin:k"] {
            assert_refused(&wrong.request(&["SET", key, "v", "EXAT", &at]));
            assert_refused(&wrong.request(&["EXPIREAT", key, &at]));
        }
        for command in ["'time'", "'expireat', KEYS[1], ARGV[1]", "'set', KEYS[1], 'v', 'exat', ARGV[1]"] {
            assert_refused(&wrong.request(&["EVAL", &format!("redis.pcall({command})"), "1", "cas:0", &at]));
        }

        for key in &chain_keys {
            for request in [&["SET", key, "v", "EXAT", &at][..], &["EXPIREAT", key, &at], &["GETEX", key, "EXAT", &at]]
            {
                let reply = wrong.request(request);
                if reply.is_error() {
                    assert_refused(&reply);
                }
                assert_near(&right.request(&["EXPIRETIME", key]), expiry);
            }
            assert_near(&wrong.request(&["EXPIRETIME", key]), expiry);
            assert_near(&wrong.request(&["EVAL", "return redis.call('expiretime', KEYS[1])", "1", key]), expiry);

            for request in [&["MULTI"][..], &["TIME"], &["TTL", key], &["EXPIRETIME", key]] {
                right.request(request);
            }
            let Reply::Array(results) = right.request(&["EXEC"]) else { panic!("{key}: EXEC failed") };
            results.iter().zip([now, 1_800, expiry]).for_each(|(result, seconds)| assert_near(result, seconds));
        }
    }
}
