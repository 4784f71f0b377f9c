//! Tests of the per-connection limits: in-flight requests, unread replies, memory and timeouts.

use super::*;

#[test]
fn input_pauses_at_in_flight_limit() {
    let limits = SessionLimits { in_flight_max: 4, ..SessionLimits::default() };
    let mut test = TestSession::with(None, limits);
    test.session.exchange.read_bytes_estimate = 10;
    for index in 0..8 {
        test.feed(format!("get k{index}\r\n").as_bytes());
    }
    assert_eq!(test.in_flight.len(), 4);
    assert!(!test.session.wants_input());
    test.answer_one(0);
    assert_eq!(test.in_flight.len(), 3);
    test.advance();
    assert_eq!(test.in_flight.len(), 4, "one response makes room for one more request");
}

#[test]
fn busy_node_accepts_one_request_at_a_time_per_connection() {
    let mut test = TestSession::new();
    test.session.exchange.endpoint.room.set(0);
    test.feed(b"set a 1\r\nset b 2\r\nget c\r\n");
    assert_eq!(test.in_flight.len(), 1);
    assert!(!test.session.wants_input(), "the other requests stay in the read buffer");
    test.answer_one(0);
    test.advance();
    assert_eq!(test.in_flight.len(), 1, "each response admits the next request");
    test.session.exchange.endpoint.room.set(2);
    test.answer_one(0);
    test.advance();
    test.answer_one(0);
    assert_eq!(test.written(), "+OK\r\n+OK\r\n$-1\r\n");
}

#[test]
fn new_connection_runs_few_reads_until_reply_sizes_are_known() {
    let mut test = TestSession::new();
    let value = Bytes::from(vec![b'v'; 1 << 20]);
    for index in 0..64 {
        test.store.insert(format!("k{index}").into(), value.clone());
    }
    let requests: Vec<u8> = (0..64).flat_map(|index| format!("get k{index}\r\n").into_bytes()).collect();
    test.session.read_buffer().extend_from_slice(&requests);
    let mut written = 0;
    let mut in_flight_peak = 0;
    while written < 64 << 20 {
        test.advance();
        in_flight_peak = in_flight_peak.max(test.in_flight.len());
        while !test.in_flight.is_empty() {
            test.answer_one(0);
        }
        assert_eq!(test.session.close(), Close::No);
        written += test.written().len();
    }
    assert!(in_flight_peak <= 8, "{in_flight_peak} reads of 1 MiB were in flight at once");
    // After some small replies, the same connection may run many reads at once.
    test.store.clear();
    for _ in 0..16 {
        test.run("get x");
    }
    test.feed(&requests);
    assert_eq!(test.in_flight.len(), 64);
}

#[test]
fn client_that_does_not_read_replies_is_disconnected() {
    let limits = SessionLimits { output_bytes_max: 1_000, ..SessionLimits::default() };
    let mut test = TestSession::with(None, limits);
    test.session.exchange.read_bytes_estimate = 0;
    test.store.insert(Bytes::from_static(b"k"), Bytes::from(vec![b'v'; 400]));
    test.feed(b"get k\r\nget k\r\nget k\r\n");
    test.answer_all();
    assert_eq!(test.session.close(), Close::No, "the client has had no time to read");
    let mut test = TestSession::with(None, limits);
    let echo = format!("echo {}\r\n", "x".repeat(600));
    test.feed(echo.as_bytes());
    let second = 1_000_000;
    for (tick, read, expected) in [
        (1, 0, Close::No),
        (10, 1, Close::No),
        (20, 1, Close::No),
        (30, 0, Close::No),
        (31, 0, Close::Now(CloseReason::OutputFull)),
    ] {
        test.session.output().advance(read);
        test.session.on_tick(Instant::from_micros(tick * second));
        assert_eq!(test.session.close(), expected, "second {tick}");
    }
}

#[test]
fn unread_replies_to_many_small_commands_stay_bounded() {
    let mut test = TestSession::new();
    let pings = b"PING\r\n".repeat(10_000);
    let mut batches = 0;
    for _ in 0..200 {
        test.feed(&pings);
        batches += 1;
        if !test.session.wants_input() {
            break;
        }
    }
    assert!(batches < 200, "the session stops reading");
    assert!(test.session.output().len() <= SessionLimits::default().output_bytes_max);
    assert_eq!(test.session.close(), Close::No);
    while !test.written().is_empty() {
        test.advance();
    }
    assert!(test.session.wants_input());
}

#[test]
fn large_value_is_never_copied() {
    let mut test = TestSession::new();
    let value = vec![b'v'; 1 << 20];
    let bytes = encoded(&[b"SET", b"k", &value]);
    let mut begin = None;
    for chunk in bytes.chunks(16 << 10) {
        let buffer = test.session.read_buffer();
        assert!(buffer.capacity() - buffer.len() >= chunk.len());
        buffer.extend_from_slice(chunk);
        if buffer.len() > 100_000 {
            assert_eq!(*begin.get_or_insert(buffer.as_ptr()), buffer.as_ptr(), "the buffer is not reallocated");
        }
        test.advance();
    }
    let NodeCommand::Put { value: stored, .. } = &test.in_flight[0].node_request().command else {
        panic!("expected a write")
    };
    assert_eq!(stored.len(), value.len());
    assert_eq!(stored.as_ptr() as usize - begin.unwrap() as usize, bytes.len() - value.len() - 2);
    let stored = stored.as_ptr();
    test.answer_all();
    test.written();
    test.feed(b"get k\r\n");
    test.answer_all();
    let output = test.session.output();
    output.advance(output.chunk().len());
    assert_eq!(output.chunk().as_ptr(), stored, "the reply shares the value's memory");
}

#[test]
fn small_value_does_not_retain_read_buffer() {
    let mut test = TestSession::new();
    let buffer = test.session.read_buffer();
    buffer.extend_from_slice(b"set k small\r\n");
    let range = buffer.as_ptr_range();
    test.advance();
    let NodeCommand::Put { value, .. } = &test.in_flight[0].node_request().command else { panic!("expected a write") };
    assert!(!range.contains(&value.as_ptr()));
}

#[test]
fn authentication_request_and_idle_timeouts_close_connection() {
    let second = 1_000_000;
    let mut unauthenticated = TestSession::with(Some("pw"), SessionLimits::default());
    unauthenticated.session.on_tick(Instant::from_micros(9 * second));
    assert_eq!(unauthenticated.session.close(), Close::No);
    unauthenticated.session.on_tick(Instant::from_micros(11 * second));
    assert_eq!(unauthenticated.session.close(), Close::Now(CloseReason::AuthenticationTimeout));
    let mut slow = TestSession::new();
    slow.clock = second;
    slow.feed(b"*1");
    slow.session.on_tick(Instant::from_micros(10 * second));
    assert_eq!(slow.session.close(), Close::No);
    slow.clock = 10 * second;
    slow.feed(b"\r");
    slow.session.on_tick(Instant::from_micros(12 * second));
    assert_eq!(
        slow.session.close(),
        Close::Now(CloseReason::RequestTimeout),
        "one more byte does not reset the timeout"
    );
    let limits = SessionLimits { idle: Duration::from_secs(60), ..SessionLimits::default() };
    let mut idle = TestSession::with(None, limits);
    idle.run("ping");
    idle.session.on_tick(Instant::from_micros(50 * second));
    assert_eq!(idle.session.close(), Close::No);
    idle.session.on_tick(Instant::from_micros(61 * second));
    assert_eq!(idle.session.close(), Close::Now(CloseReason::Idle));
}
