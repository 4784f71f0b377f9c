//! Tests of commands on many keys: their window, streamed replies and limits.

use super::*;

const MIB: usize = 1 << 20;

fn command(name: &str, args: impl IntoIterator<Item = String>) -> Vec<u8> {
    let args: Vec<String> = [name.to_owned()].into_iter().chain(args).collect();
    encoded(&args.iter().map(String::as_bytes).collect::<Vec<_>>())
}

fn keys(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("k{number}"))
}

/// Answers the calls newest first, and reads the replies. Returns them, and the most calls and bytes at one time.
fn serve(test: &mut TestSession) -> (String, usize, usize) {
    let (mut written, mut calls, mut bytes) = (String::new(), 0, 0);
    while !test.session.owes_nothing() {
        calls = calls.max(test.in_flight.len());
        while !test.in_flight.is_empty() {
            test.answer_one(test.in_flight.len() - 1);
        }
        bytes = bytes.max(test.session.exchange.endpoint.occupied.get());
        written += &test.written();
        test.session.wrote();
        test.advance();
    }
    assert_eq!((test.session.close(), test.session.exchange.endpoint.occupied.get()), (Close::No, 0));
    (written, calls, bytes)
}

fn with_large_value(limits: SessionLimits) -> TestSession {
    let mut test = TestSession::with(None, limits);
    test.store.insert("big".into(), vec![b'v'; MIB].into());
    test
}

#[test]
fn commands_on_many_keys_run_through_a_window() {
    let mut test = TestSession::new();
    let values: String = keys(5_000).map(|key| format!("${}\r\n{key}\r\n", key.len())).collect();
    for (request, reply) in [
        (command("mset", keys(5_000).flat_map(|key| [key.clone(), key])), "+OK\r\n".to_owned()),
        (command("mget", keys(5_001)), format!("*5001\r\n{values}$-1\r\n")),
        (command("exists", keys(6_000)), ":5000\r\n".to_owned()),
        (command("del", keys(6_000)), ":5000\r\n".to_owned()),
    ] {
        test.feed(&request);
        let (written, calls, _) = serve(&mut test);
        assert!(written == reply && (200..=1_024).contains(&calls), "{calls} calls, {written:.40}");
    }
    assert!(test.store.is_empty());
}

#[test]
fn request_does_not_overtake_the_unsent_keys_of_an_earlier_one() {
    let mut test = TestSession::new();
    test.store.insert("k99".into(), "old".into());
    test.feed(&[command("del", keys(100)), b"set k99 new\r\nget k99\r\n".to_vec()].concat());
    assert_eq!(serve(&mut test).0, ":1\r\n+OK\r\n$3\r\nnew\r\n");
}

#[test]
fn large_reply_is_streamed_within_the_budget() {
    let mut test = with_large_value(SessionLimits::within(16 * MIB, 1_000));
    test.feed(&[command("mget", vec!["big".to_owned(); 60]), b"ping\r\n".to_vec()].concat());
    let (written, _, bytes) = serve(&mut test);
    assert!(written.starts_with("*60\r\n$1048576\r\nv") && written.ends_with("v\r\n+PONG\r\n"));
    assert!(written.len() / MIB == 60 && bytes < 16 * MIB, "{bytes} bytes");
}

#[test]
fn failure_is_one_error_until_the_reply_is_streamed() {
    for (read_first, lines) in [(2, 1), (10, 1 + 2 * 10 + 30)] {
        let mut test = with_large_value(SessionLimits { in_flight_max: 1, ..SessionLimits::default() });
        test.feed(&command("mget", vec!["big".to_owned(); 40]));
        let mut written = String::new();
        for _ in 0..read_first {
            test.answer_one(0);
            written += &test.written();
            test.advance();
        }
        let call = test.in_flight.remove(0);
        test.finish(call.sequence, Outcome::Unavailable(Unavailable::Starting));
        written += &serve(&mut test).0;
        assert!(written.lines().count() == lines && written.lines().last().unwrap().starts_with('-'));
        assert_eq!(test.run("ping"), "+PONG");
    }
}

#[test]
fn non_atomic_transaction_takes_a_command_with_many_keys() {
    for (is_allowed, reply) in [(false, "4096 arguments"), (true, ":0\r\n")] {
        let mut test = TestSession::with(None, SessionLimits::default());
        test.reconnect_with(|endpoint| endpoint.allows_non_atomic_multi = is_allowed);
        test.feed(&[command("multi", keys(0)), command("exists", keys(5_000)), command("exec", keys(0))].concat());
        let (written, ..) = serve(&mut test);
        assert!(written.contains(reply) && written.contains("EXECABORT") != is_allowed, "{written}");
    }
}

#[test]
fn request_beyond_a_limit_is_refused_and_the_connection_stays_open() {
    let mut test = TestSession::with(None, SessionLimits::within(16 * MIB, 3_000));
    let large = |count| keys(count).flat_map(|key| [key, "v".repeat(MIB)]);
    for (request, error) in [
        (command("del", keys(3_001)), "at most 3000 keys"),
        (command("del", keys(7_000)), "at most 3000 keys"),
        (command("mset", large(5)), "limit of 4194304 bytes"),
        (command("echo", ["v".repeat(2 * MIB)]), "one argument that of 1114112"),
        (command("command", keys(5_000)), "4096 arguments"),
        (command("keys", [format!("*[{}]", "z".repeat(2_000))]), "a pattern has at most"),
        (command("del", ["k".to_owned(), String::new()]), "key"),
    ] {
        test.feed(&request);
        assert!(test.in_flight.is_empty());
        let (written, ..) = serve(&mut test);
        assert!(written.starts_with("-ERR") && written.contains(error), "{written}");
    }
}
