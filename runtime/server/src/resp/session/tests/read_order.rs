//! Tests of the order of pipelined reads of one key.

use super::*;

fn session() -> TestSession {
    let mut test = TestSession::new();
    test.session.exchange.read_bytes_estimate = 10;
    test
}

/// Answers the newest call first, while another client counts `key` up. Returns the replies and the number of calls.
fn serve_rising_value(test: &mut TestSession, key: &str) -> (String, usize) {
    let mut calls = 0;
    while !test.in_flight.is_empty() {
        calls += 1;
        test.store.insert(key.to_owned().into(), calls.to_string().into());
        test.answer_one(test.in_flight.len() - 1);
        test.advance();
    }
    assert_eq!((test.session.exchange.in_flight_bytes, test.session.exchange.held_bytes), (0, 0));
    (test.written().replace("\r\n", " ").trim_end().to_owned(), calls)
}

#[test]
fn reads_of_one_key_never_go_back_in_any_mode() {
    for key in ["k", "sib/k", "reg/k", "cas/k"] {
        for (pipeline, replies, calls) in [
            ("get K; get K; get K; get K", "$1 1 $1 2 $1 2 $1 2", 2),
            ("mget K K K", "*3 $1 1 $1 2 $1 2", 2),
            // A read of metadata shares no call with the reads of the value.
            ("get K; mget K; strlen K; getrange K 0 0; exists K", "$1 1 *1 $1 2 :1 $1 2 :1", 3),
            // Reads with other options share no call, and the reads behind them keep their place.
            ("get K; get K; q.get K timeout 99; get K", "$1 1 $1 2 $1 3 $1 4", 4),
            ("q.siblings K; q.get K", "*1 $1 1 $1 2", 2),
            ("get K; get K; set K 9; get K", "$1 1 $1 2 +OK $1 4", 4),
        ] {
            let mut test = session();
            test.feed(format!("{}\r\n", pipeline.replace('K', key).replace("; ", "\r\n")).as_bytes());
            assert_eq!(serve_rising_value(&mut test, key), (replies.to_owned(), calls), "{key}: {pipeline}");
        }
    }
}

#[test]
fn queued_read_delays_no_other_key_and_is_not_cancelled_at_the_node() {
    let mut test = session();
    test.feed(b"get a\r\nget a\r\nget a\r\nmget a b\r\nget c\r\n");
    for expected in [["a", "b", "c"], ["b", "c", "a"]] {
        let keys: Vec<_> = test.in_flight.iter().map(|call| call.node_request().key.bytes().clone()).collect();
        assert_eq!(keys, expected);
        let mut sent: Vec<_> = test.in_flight.iter().map(|call| call.sequence).collect();
        sent.sort_unstable();
        assert_eq!(test.session.waiting_calls(), sent);
        test.answer_one(0);
    }
}

#[test]
fn read_does_not_share_a_call_that_started_before_it_arrived() {
    let mut test = session();
    test.feed(b"get k\r\nget k\r\n");
    test.answer_one(0);
    test.feed(b"get k\r\n");
    assert_eq!(serve_rising_value(&mut test, "k"), ("$-1 $1 1 $1 2".to_owned(), 2));
}

#[test]
fn failed_read_does_not_stop_the_queued_ones() {
    let mut test = session();
    test.feed(b"get k\r\nget k\r\nget k\r\n");
    let call = test.in_flight.remove(0);
    test.finish(call.sequence, Outcome::Unavailable(Unavailable::Starting));
    let (replies, _) = serve_rising_value(&mut test, "k");
    assert!(replies.starts_with("-LOADING") && replies.ends_with(" $1 1 $1 1"), "{replies}");
}

#[test]
fn queued_read_of_a_session_passes_the_context_of_the_read_before_it() {
    let mut test = session();
    test.run("q.session");
    test.feed(b"get k\r\nget k\r\n");
    test.answer_one(0);
    let NodeCommand::Get { context: seen, .. } = &test.in_flight[0].node_request().command else { panic!("a read") };
    assert_eq!(*seen, Some(context()));
}

#[test]
fn read_only_script_waits_for_an_earlier_read_of_its_key() {
    for (key, is_blocked) in [("cas/k", true), ("cas/other", false)] {
        let mut test = session();
        test.feed(format!("get cas/k\r\neval_ro x 1 {key}\r\n").as_bytes());
        assert_eq!(test.session.is_blocked(), is_blocked, "{key}");
    }
}
