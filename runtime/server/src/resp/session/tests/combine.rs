//! Tests of which pipelined writes share a call. `tests/acceptance/protocols/strings.rs` checks their results on a cluster.

use super::{NodeCommand, Outcome, TestSession};

/// Sends a pipeline, and returns the number of commands in each call that starts at once.
fn send(test: &mut TestSession, pipeline: &str) -> Vec<usize> {
    test.feed(format!("{}\r\n", pipeline.replace(" K", " cas/k").replace("; ", "\r\n")).as_bytes());
    let commands = |command: &NodeCommand| match command {
        NodeCommand::Transaction(transaction) => transaction.operations().len(),
        _ => 1,
    };
    test.in_flight.iter().map(|call| commands(&call.node_request().command)).collect()
}

#[test]
fn only_writes_that_fail_alike_share_a_call() {
    let (large, many) = (format!("set K 1; set K {}", "x".repeat(5_000)), ["incr K"; 300].join("; "));
    for (pipeline, expected) in [
        ("incr K; decrby K 2; append K 1; incrbyfloat K 0.5", &[4][..]),
        ("set K 1; set K 2; set cas/other 1; set cas/other 2; set cas/other 3", &[2, 3]),
        (&many, &[128]),
        ("set K 1; incr K", &[1]),
        ("incr K; set K 1", &[1]),
        ("set K 1; set K 2 nx", &[1]),
        ("set K 1 nx; set K 2", &[1]),
        ("set K 1; set K 2 ex 9", &[1]),
        ("set K 1 ex 9; set K 2", &[1]),
        ("set K 1; getset K 2", &[1]),
        ("set K 1; mset K 2 cas/other 3", &[1]),
        ("get K; set K 1", &[1]),
        ("incr K; get K", &[1]),
        ("incr K; ping; incr K", &[1]),
        ("incr K; incrby K x; incr K", &[1]),
        ("incr K; incr K 1", &[1]),
        ("client reply skip; incr K; incr K", &[1]),
        ("multi; incr K; incr K; exec; incr K", &[2]),
        (&large, &[1]),
        ("set lww 1; set lww 2", &[1]),
    ] {
        assert_eq!(send(&mut TestSession::new(), pipeline), expected, "{pipeline}");
    }
}

#[test]
fn each_combined_write_gets_the_outcome() {
    for (outcome, reply) in [(Outcome::Stored, "+OK"), (Outcome::Unknown, "-QUORUM")] {
        let mut test = TestSession::new();
        assert_eq!(send(&mut test, "set K 1; set K 2; set K 3; ping"), [3]);
        let call = test.in_flight.remove(0);
        test.finish(call.sequence, outcome);
        let written = test.written();
        let replies: Vec<&str> = written.lines().filter_map(|line| line.split(' ').next()).collect();
        assert_eq!(replies, [reply, reply, reply, "+PONG"]);
        assert_eq!(test.session.exchange.in_flight_bytes, 0);
    }
}
