//! Tests of the version that the keys of an `MSET` share.

use super::*;

fn answer(test: &mut TestSession, outcome: Outcome, version: Version) {
    let (sequence, now) = (test.in_flight.remove(0).sequence, test.now());
    test.session.on_response(now, sequence, ClientResponse::of(outcome, version), &mut test.in_flight);
    test.advance();
}

/// Returns the key of each call in flight, and its version if that is given.
fn calls(test: &TestSession) -> Vec<(String, Option<Version>)> {
    let describe = |KeyRequest { key, command, .. }: &KeyRequest| {
        let version = if let NodeCommand::PutAt { version, .. } = command { Some(*version) } else { None };
        (String::from_utf8_lossy(key.bytes()).into_owned(), version)
    };
    test.in_flight.iter().map(|call| describe(call.node_request())).collect()
}

#[test]
fn newer_version_of_one_key_moves_all_keys_once() {
    let [first, newer, second, concurrent] = [17, 20, 21, 30].map(|it| format!("{it}.n2.i9.4").parse().unwrap());
    let mut test = TestSession::new();
    test.feed(b"mset a 1 b 2 c 3\r\nset d 4\r\n");
    assert_eq!(calls(&test), [("a".into(), None)]);
    answer(&mut test, Outcome::Stored, first);
    assert_eq!(calls(&test), [("b".into(), Some(first)), ("c".into(), Some(first))]);

    answer(&mut test, Outcome::Stored, newer);
    answer(&mut test, Outcome::Stored, first);
    assert_eq!(calls(&test), [("b".into(), None)]);
    let NodeCommand::Put { context, .. } = &test.in_flight[0].node_request().command else { unreachable!() };
    assert_eq!(*context, Some(CausalContext::of(newer.into())));
    answer(&mut test, Outcome::Stored, second);
    assert_eq!(calls(&test)[..2], [("c".into(), Some(second)), ("a".into(), Some(second))]);

    answer(&mut test, Outcome::Stored, concurrent);
    answer(&mut test, Outcome::Stored, second);
    assert_eq!(test.written(), "+OK\r\n");
}

#[test]
fn version_below_the_gc_floor_is_replaced_once_and_never_acknowledged() {
    let [first, floor, second] = [17, 20, 21].map(|it| format!("{it}.n2.i9.4").parse().unwrap());
    let mut test = TestSession::new();
    test.feed(b"mset a 1 b 2\r\n");
    answer(&mut test, Outcome::Stored, first);
    answer(&mut test, Outcome::Unmet { held: None }, floor);
    assert_eq!(calls(&test), [("b".into(), None)]);

    answer(&mut test, Outcome::Stored, second);
    answer(&mut test, Outcome::Unmet { held: None }, second);
    let reply = test.written();
    assert!(reply.contains("gc.delay") && reply.contains("indeterminate"), "{reply}");
    assert!(!reply.contains("nothing was written"), "{reply}");
}

#[test]
fn failure_of_the_first_key_sends_no_other() {
    let mut test = TestSession::new();
    test.feed(b"mset a 1 b 2\r\n");
    answer(&mut test, Outcome::Unavailable(Unavailable::Starting), Version::ABSENT);
    let reply = test.written();
    assert!(test.in_flight.is_empty() && reply.starts_with("-LOADING") && !reply.contains("indeterminate"), "{reply}");
}

#[test]
fn commands_without_one_winner_are_refused_unless_a_setting_allows_them() {
    let mut test = TestSession::new();
    let multi = "redis.non_atomic_multi";
    let expire = "redis.non_atomic_expire";
    let commands = [("mset a 1 reg/b 2", multi), ("mset cas/a 1 cas/b 2", multi), ("expire a 9 nx", expire)];
    for (line, setting) in commands {
        let reply = test.run(line);
        assert!(reply.starts_with("-ERR") && reply.contains(setting) && test.store.is_empty(), "{line}: {reply}");
    }

    test.reconnect_with(|endpoint| {
        (endpoint.allows_non_atomic_multi, endpoint.allows_non_atomic_expire) = (true, true)
    });
    assert_eq!(commands.map(|(line, _)| test.run(line)), ["+OK", "+OK", ":1"]);
}
