//! Tests of when the next command of a pipeline starts.

use super::TestSession;
use quorate_core::types::keyspace::Consistency;

fn ordered() -> TestSession {
    let mut test = TestSession::new();
    test.reconnect_with(|endpoint| endpoint.orders_pipelines = true);
    test
}

fn send(test: &mut TestSession, pipeline: &str) {
    test.feed(format!("{}\r\n", pipeline.replace("; ", "\r\n")).as_bytes());
}

#[test]
fn every_kind_of_command_waits_for_the_one_before_it() {
    let on_keys = ["set b 1", "get b", "mset b 1 c 1", "mget b c", "del b", "incr cas/b", "watch cas/b", "eval s 0"];
    let without_keys = ["multi", "keys *", "flushdb", "time", "info", "q.repair", "q.consistency one"];
    for first in ["set a 1", "get a", "mset a 1 z 1", "del a"] {
        for second in on_keys.into_iter().chain(without_keys) {
            let mut test = ordered();
            send(&mut test, &format!("{first}; {second}"));
            while !test.session.exchange.is_idle() {
                test.advance();
                let started = test.session.exchange.connection.last_command.get().0;
                assert!(first.starts_with(started), "{second} has started before the reply to {first}");
                test.answer_one(0);
            }

            test.advance();
            assert!(second.starts_with(test.session.exchange.connection.last_command.get().0), "{first}; {second}");
        }
    }
}

#[test]
fn commands_overlap_from_the_request_until_a_reset() {
    let mut test = ordered();
    for (setting, calls, reported) in [("ping", 1, ":1"), ("q.overlap", 3, ":0"), ("reset", 1, ":1")] {
        send(&mut test, &format!("{setting}; set a 1; set b 1; get c"));
        assert_eq!(test.in_flight.len(), calls, "{setting}");
        test.answer_all();
        assert!(test.run("q.cluster").ends_with(&format!("ordered_pipelines {reported}")), "{setting}");
    }
}

#[test]
fn later_level_does_not_apply_to_the_second_step_of_an_overlapping_command() {
    let mut test = TestSession::new();
    test.store.insert("a".into(), "1".into());
    send(&mut test, "getex a persist; q.consistency one");
    test.answer_one(0);
    assert_eq!(test.in_flight[0].node_request().consistency, Consistency::Keyspace);
}
