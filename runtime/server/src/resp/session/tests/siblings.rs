//! Tests of what a client sees of a key with siblings, and what its next write supersedes.

use super::*;

/// Sends a write command and returns the causal context of the resulting request.
fn context_of(bench: &mut Bench, line: &str) -> Option<CausalContext> {
    bench.feed(format!("{line}\r\n").as_bytes());
    let call = &bench.open[0];
    let NodeCommand::Put { context, .. } = &call.of_node().command else { panic!("expected a write") };
    let context = context.clone();
    bench.answer_all();
    bench.written();
    context
}

#[test]
fn who_has_only_asked_about_a_value_has_not_read_it() {
    for asked in ["ttl", "pttl", "strlen", "type", "exists", "q.version", "q.held"] {
        for session in [false, true] {
            let mut bench = Bench::new();
            if session {
                bench.say("q.session");
            }
            bench.store.insert("sib/k".into(), "theirs".into());
            bench.say(&format!("{asked} sib/k"));
            assert_eq!(context_of(&mut bench, "set sib/k mine"), None, "{asked}");
        }
    }
    for read in ["get", "mget", "q.get", "q.siblings"] {
        let mut bench = Bench::new();
        bench.store.insert("sib/k".into(), "theirs".into());
        bench.say(&format!("{read} sib/k"));
        assert_eq!(context_of(&mut bench, "set sib/k mine"), Some(context()), "{read}");
    }
}

#[test]
fn where_one_value_of_several_will_not_do_it_is_said_that_there_are_more() {
    let mut endpoint = endpoint(None, SessionLimits::default());
    Rc::get_mut(&mut endpoint).unwrap().refuses_siblings = true;
    let mut bench = Bench::new();
    bench.session = Session::new(endpoint, 7, "127.0.0.1:5".to_owned(), at(0));
    let two = || Outcome::Values(Values::of(vec!["a".into(), "b".into()]).unwrap());
    for (line, expected) in [
        ("get sib/k", "-ERR the key has 2 unmerged siblings: read them"),
        ("mget sib/k", "-ERR the key has 2 unmerged siblings: read them"),
        ("q.siblings sib/k", "*2\r\n$1\r\na"),
    ] {
        bench.feed(format!("{line}\r\n").as_bytes());
        let sequence = bench.open.remove(0).sequence;
        bench.finish(sequence, two());
        let written = bench.written();
        assert!(written.starts_with(expected), "{line}: {written}");
    }
}

#[test]
fn where_clients_know_one_value_who_has_read_it_has_read_all() {
    for buries_siblings in [false, true] {
        let mut endpoint = endpoint(None, SessionLimits::default());
        Rc::get_mut(&mut endpoint).unwrap().buries_siblings = buries_siblings;
        let mut bench = Bench::new();
        bench.session = Session::new(endpoint, 7, "127.0.0.1:5".to_owned(), at(0));
        for line in ["get sib/k", "mget sib/k", "q.get sib/k"] {
            bench.feed(format!("{line}\r\n").as_bytes());
            let asked = &bench.open[0].of_node().command;
            assert_eq!(*asked, NodeCommand::Get { context: None, newest_only: !buries_siblings }, "{line}");
            bench.answer_all();
        }
    }
}

#[test]
fn who_takes_no_answers_gets_no_more_once_all_clients_together_take_much() {
    let limits = SessionLimits { all_bytes_max: 100_000, ..SessionLimits::default() };
    let mut bench = Bench::with(None, limits);
    bench.session.exchange.read_charge = 10;
    bench.store.insert("k".into(), vec![b'v'; 40_000].into());
    let mut served = 0;
    while served < 9 {
        bench.feed(b"get k\r\n");
        if bench.open.is_empty() {
            break;
        }
        bench.answer_one(0);
        served += 1;
    }
    assert_eq!(served, 3);
    bench.written();
    bench.session.wrote();
    assert_eq!(bench.session.exchange.endpoint.occupied.get(), 0);
    bench.advance();
    assert_eq!(bench.open.len(), 1, "the request proceeds once the client has read its replies");
}
