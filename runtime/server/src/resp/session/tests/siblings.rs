//! Tests of what a client sees of a key with siblings, and what its next write supersedes.

use super::*;

/// Sends a write command and returns the causal context of the resulting request.
fn context_of(test: &mut TestSession, line: &str) -> Option<CausalContext> {
    test.feed(format!("{line}\r\n").as_bytes());
    let call = &test.in_flight[0];
    let NodeCommand::Put { context, .. } = &call.node_request().command else { panic!("expected a write") };
    let context = context.clone();
    test.answer_all();
    test.written();
    context
}

#[test]
fn metadata_queries_do_not_count_as_reading_the_value() {
    for command in ["ttl", "pttl", "strlen", "type", "exists", "q.version", "q.held"] {
        for session in [false, true] {
            let mut test = TestSession::new();
            if session {
                test.run("q.session");
            }
            test.store.insert("sib/k".into(), "theirs".into());
            test.run(&format!("{command} sib/k"));
            assert_eq!(context_of(&mut test, "set sib/k mine"), None, "{command}");
        }
    }
    for read in ["get", "mget", "q.get", "q.siblings"] {
        let mut test = TestSession::new();
        test.store.insert("sib/k".into(), "theirs".into());
        test.run(&format!("{read} sib/k"));
        assert_eq!(context_of(&mut test, "set sib/k mine"), Some(context()), "{read}");
    }
}

#[test]
fn siblings_error_mode_rejects_single_value_reads() {
    let mut endpoint = endpoint(None, SessionLimits::default());
    endpoint.refuses_siblings = true;
    let mut test = TestSession::new();
    test.session = session_of(endpoint);
    let two = || Outcome::Values(Values::of(vec!["a".into(), "b".into()]).unwrap());
    let of_values = ["get K", "mget K", "q.get K", "getex K", "getex K ex 9", "getrange K 0 1", "strlen K", "ttl K"];
    let of_bytes = ["getbit K 0", "bitcount K", "bitpos K 1", "memory usage K"];
    let refusal = "-ERR the key has 2 unmerged siblings: read them with Q.SIBLINGS, or set redis.siblings";
    let refused = of_values.into_iter().chain(of_bytes).map(|line| (line, refusal));
    for (line, expected) in
        refused.chain([("q.siblings K", "*2\r\n$1\r\na"), ("exists K", ":1"), ("type K", "+string")])
    {
        test.feed(format!("{}\r\n", line.replace('K', "sib/k")).as_bytes());
        let sequence = test.in_flight.remove(0).sequence;
        test.finish(sequence, two());
        let written = test.written();
        assert!(written.starts_with(expected), "{line}: {written}");
    }
}

#[test]
fn siblings_lww_mode_reads_context_of_all_siblings() {
    for buries_siblings in [false, true] {
        let mut endpoint = endpoint(None, SessionLimits::default());
        endpoint.buries_siblings = buries_siblings;
        let mut test = TestSession::new();
        test.session = session_of(endpoint);
        for line in ["get sib/k", "mget sib/k", "q.get sib/k"] {
            test.feed(format!("{line}\r\n").as_bytes());
            let command = &test.in_flight[0].node_request().command;
            assert_eq!(*command, NodeCommand::Get { context: None, newest_only: !buries_siblings }, "{line}");
            test.answer_all();
        }
    }
}

#[test]
fn slow_reader_is_paused_at_node_wide_buffer_limit() {
    let limits = SessionLimits { all_bytes_max: 200_000, ..SessionLimits::default() };
    let mut test = TestSession::with(None, limits);
    test.session.exchange.read_bytes_estimate = 10;
    test.store.insert("k".into(), vec![b'v'; 40_000].into());
    let mut served = 0;
    while served < 9 {
        test.feed(b"get k\r\n");
        if test.in_flight.is_empty() {
            break;
        }
        test.answer_one(0);
        served += 1;
    }
    assert_eq!(served, 3);
    test.written();
    test.session.wrote();
    assert_eq!(test.session.exchange.endpoint.occupied.get(), 0);
    test.advance();
    assert_eq!(test.in_flight.len(), 1, "the request proceeds once the client has read its replies");
}
