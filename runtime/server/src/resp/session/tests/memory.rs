//! Tests of sessions that share the node's memory budget.

use super::*;

const MIB: usize = 1 << 20;

fn sessions<const N: usize>(budget: usize) -> [TestSession; N] {
    let endpoint = Rc::new(endpoint(None, SessionLimits { all_bytes_max: budget, ..SessionLimits::default() }));
    std::array::from_fn(|id| {
        let session = Session::new(Rc::clone(&endpoint), Remote::default(), id as u64, Arrival::default(), at(0));
        TestSession { session, store: BTreeMap::new(), in_flight: Vec::new(), clock: 0 }
    })
}

#[test]
fn large_request_waits_for_memory_and_small_request_does_not() {
    let [mut first, mut second, mut small] = sessions(MIB);
    let request = encoded(&[b"SET", b"k", &vec![b'v'; MIB]]);
    first.feed(&request[..100]);
    second.feed(&request[..100]);
    assert!(first.session.wants_input() && !second.session.wants_input());
    assert_eq!(second.session.memory_wait(), Some(false));
    assert_eq!(small.run("set k v"), "+OK");
    second.session.on_tick(Instant::from_micros(60_000_000));
    assert_eq!(second.session.close(), Close::No, "the wait is not the client's fault");
    first.feed(&request[100..]);
    first.answer_all();
    second.advance();
    second.feed(&request[100..]);
    second.answer_all();
    assert_eq!(second.written(), "+OK\r\n");
}

#[test]
fn requests_that_hold_the_whole_budget_do_not_wait_for_each_other() {
    let mut tests: [_; 3] = sessions(MIB);
    let value = vec![b'v'; MIB / 3];
    let request = encoded(&[b"MSET", b"a", &value, b"b", &value, b"c", &value]);
    let (start, rest) = request.split_at(100);
    tests.iter_mut().for_each(|test| test.feed(start));
    let mut unsent = [rest; 3];
    for _ in 0..10_000 {
        for (test, unsent) in tests.iter_mut().zip(&mut unsent) {
            test.advance();
            if test.session.wants_input() {
                let buffer = test.session.read_buffer();
                let part = unsent.split_off(..unsent.len().min(buffer.capacity() - buffer.len()).min(4_096));
                buffer.extend_from_slice(part.unwrap());
            }
            test.answer_all();
        }
    }
    assert_eq!(tests.map(|mut test| test.written()), ["+OK\r\n"; 3]);
}

#[test]
fn stalled_client_is_disconnected_early_only_while_the_budget_is_exhausted() {
    for (budget, is_closed) in [(MIB, true), (2 * MIB, false)] {
        let ([mut reader], [mut sender]) = (sessions(budget), sessions(budget));
        reader.store.insert("k".into(), vec![b'v'; MIB].into());
        reader.feed(b"get k\r\n");
        reader.answer_all();
        sender.feed(&encoded(&[b"SET", b"k", &vec![b'v'; MIB]])[..100]);
        for test in [&mut reader, &mut sender] {
            (1..=3).for_each(|second| test.session.on_tick(Instant::from_micros(second * 1_000_000)));
            assert_eq!(test.session.close() != Close::No, is_closed);
        }
    }
}
