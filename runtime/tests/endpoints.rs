//! Tests of the server's process-level interfaces on the real binary: log output, signals, connection shutdown and the
//! HTTP API. Each test runs a single-node cluster.
#![cfg(all(feature = "store", unix))]

use std::fs::File;
use std::io::{Read, Write};
use std::process::Stdio;

use rustix::process::Signal;

use crate::scaled::scaled;
use crate::support::{Node, Reply, binary, http, stream, wait_until};

/// Capacity of a pipe.
const PIPE_BYTES: usize = 64 << 10;

fn start() -> Node {
    let mut node = Node::standalone();
    node.start();
    node.call_until_ok(&[b"SET", b"cas:warm", b"up"]);
    node
}

/// Starts a node and waits until it accepts a write. `redirections` uses shell syntax.
fn start_with_output(redirections: &str, stdout: impl Into<Stdio>, stderr: impl Into<Stdio>) -> Node {
    let mut node = Node::standalone();
    node.use_script(&format!("exec \"$@\" {redirections}"));
    node.adopt(node.command().stdout(stdout).stderr(stderr).spawn().unwrap());
    node.call_until_ok(&[b"SET", b"a", b"1"]);
    node
}

/// Makes the node log five lines, by sending invalid handshakes to its peer port, and asserts that it still serves.
fn assert_serves_after_logging(node: &Node) {
    for _ in 0..5 {
        let mut stream = stream::connect(node.addresses.peer);
        stream.write_all(&[b'x'; 140]).unwrap();
        // The node closes or resets the connection once the line is logged.
        let _ = stream.read(&mut [0; 16]);
    }
    assert_eq!(node.call(&["SET", "b", "2"]), Reply::ok());
    assert_eq!(node.exit_status(), None);
}

#[test]
fn closed_or_full_log_output_does_not_stop_the_node() {
    // The readers of stdout and stderr go away.
    let ((out, to_out), (err, to_err)) = (std::io::pipe().unwrap(), std::io::pipe().unwrap());
    let node = start_with_output("", to_out, to_err);
    drop((out, err));
    assert_serves_after_logging(&node);
    // Streams that are closed from the start, then a full disk. In both cases every log line is lost.
    let node = start_with_output(">&- 2>&-", Stdio::null(), Stdio::null());
    assert_serves_after_logging(&node);
    if cfg!(target_os = "linux") {
        let full = || File::options().write(true).open("/dev/full").unwrap();
        let node = start_with_output("", full(), full());
        assert_serves_after_logging(&node);
        wait_until("the lost log lines are counted", || node.metric("quorate_log_lines_lost_total") >= 1.0);
    }
}

#[test]
fn blocked_log_pipe_delays_neither_requests_nor_shutdown() {
    let (mut log, mut to_log) = std::io::pipe().unwrap();
    to_log.write_all(&[b'x'; PIPE_BYTES]).unwrap();
    let mut node = start_with_output("", Stdio::null(), to_log);
    assert_serves_after_logging(&node);
    node.stop();
    let mut received = Vec::new();
    log.read_to_end(&mut received).unwrap();
    assert_eq!(received.len(), PIPE_BYTES, "the pipe must have stayed full throughout");
}

#[test]
fn signals_shut_down_reload_or_are_ignored() {
    let mut node = start();
    let ignored = [Signal::PIPE, Signal::USR1, Signal::USR2, Signal::ALARM, Signal::VTALARM, Signal::PROF];
    for signal in ignored.into_iter().chain([Signal::XFSZ, Signal::XCPU, Signal::IO]) {
        node.signal(signal);
    }
    node.wait_for_log("has no meaning for a node");
    node.set("limits.max_clients", 0);
    node.reload();
    node.wait_for_log("the old one stays in effect: limits.max_clients");
    node.set("limits.max_clients", 1);
    node.set("storage.memtable", "32MiB");
    node.reload();
    node.wait_for_log("need a restart: storage.memtable");
    assert!(node.log().contains("changed: limits.max_clients"));
    let held = node.resp();
    node.wait_for_reply_containing(&["PING"], &["max number of clients"]);
    drop(held);
    node.signal(Signal::QUIT);
    assert_eq!(node.wait_for_exit(), Some(130));
}

#[test]
#[ignore = "slow"]
fn offline_commands_finish_when_output_fails() {
    if !cfg!(target_os = "linux") {
        return;
    }
    for format in ["text", "json"] {
        let mut command = binary::command();
        let folder = tempfile::tempdir().unwrap();
        let (reader, out) = std::io::pipe().unwrap();
        drop(reader);
        let full = File::options().write(true).open("/dev/full").unwrap();
        command.args(["sim", "--scenario", "unsafe-quorum", "--seeds", "0..8", "--shrink", "0s", "--format", format]);
        let status = command.arg("--out").arg(folder.path()).stdout(out).stderr(full).status().unwrap();
        assert_eq!(status.code(), Some(1), "output errors must not change the exit code: {format}");
        assert!(folder.path().join("failures.txt").exists());
    }
}

/// Sends `request` and returns everything received until the node closes the connection. With `half_close`, the client
/// shuts down its write side before reading.
fn exchange(node: &Node, request: &[u8], half_close: bool) -> String {
    let mut stream = stream::connect(node.addresses.client);
    // Write the whole request before reading anything, as a simple blocking client does.
    stream.write_all(request).unwrap();
    if half_close {
        stream.shutdown(std::net::Shutdown::Write).unwrap();
    }
    let mut received = Vec::new();
    stream.read_to_end(&mut received).expect("the connection closes gracefully, without a reset");
    String::from_utf8(received).unwrap()
}

#[test]
fn executed_commands_are_answered_before_the_connection_closes() {
    let node = start();
    let large_set =
        |bytes: usize| [format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${bytes}\r\n").into_bytes(), vec![b'v'; bytes]];
    let trailing_commands = b"SET never 1\r\n".repeat(20_000);
    let many_arguments = b"*99000000\r\n".to_vec();
    for (name, end, expected) in [
        ("invalid bulk length", b"*1\r\n$x\r\n".to_vec(), "-ERR Protocol error: invalid bulk length\r\n"),
        ("invalid argument count", b"*x\r\n".to_vec(), "-ERR Protocol error: invalid multibulk length\r\n"),
        ("too many arguments", many_arguments, "-ERR Protocol error: invalid multibulk length, at most"),
        ("unterminated line", vec![b'x'; 100_000], "-ERR Protocol error: request too long"),
        ("HTTP", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(), "-ERR this port speaks the Redis protocol"),
        ("TLS", b"\x16\x03\x01".to_vec(), "-ERR TLS is not enabled on this node"),
        (
            "value above the protocol limit",
            format!("*2\r\n${}\r\n", 513 << 20).into_bytes(),
            "-ERR Protocol error: request too long",
        ),
        ("QUIT", b"QUIT\r\n".to_vec(), "+OK\r\n"),
    ] {
        // A write, a read and a register write, whose replies are still pending when the connection ends.
        let executed = b"SET a 1\r\nGET a\r\nSET lin:a 2\r\n";
        let received = exchange(&node, &[&executed[..], &end, &trailing_commands].concat(), false);
        let answers = "+OK\r\n$1\r\n1\r\n+OK\r\n";
        assert!(received.starts_with(&format!("{answers}{expected}")), "{name}: {received:?}");
        assert_eq!(received.lines().count(), 5, "{name}: {received:?}");
    }
    assert_eq!(
        exchange(&node, b"GET never\r\n", true),
        "$-1\r\n",
        "commands after the closing request must not be executed"
    );
    // A client that half-closes still receives every reply, however long its pipeline is.
    let rounds = scaled(200, 5_000);
    let pipeline = b"SET b 3\r\nGET b\r\n".repeat(rounds);
    assert_eq!(exchange(&node, &pipeline, true), "+OK\r\n$1\r\n3\r\n".repeat(rounds));
    // An oversized value gets an error reply in pipeline order, and the connection stays open.
    let request = [&b"SET a 4\r\n"[..], &large_set(2 << 20).concat(), b"\r\nGET a\r\n"].concat();
    let received = exchange(&node, &request, true);
    assert!(
        received.starts_with("+OK\r\n-ERR the request exceeds the limit") && received.ends_with("\r\n$1\r\n4\r\n"),
        "{received:?}"
    );
}

#[test]
fn keys_are_read_and_written_over_http() {
    let node = start();
    // Returns the status code, the headers and the body.
    let send = |line: &str, headers: &str, body: &str| {
        let headers: Vec<_> = headers.lines().map(http::split_header).collect();
        let response = node.monitor.request(node.addresses.admin, line, &headers, body.as_bytes()).unwrap();
        let text = response.text();
        (response.status, response.headers, text)
    };
    assert_eq!(send("GET /v1/kv/none", "", "").0, 404);
    assert_eq!(send("PUT /v1/kv/a%20b/c", "", "one\r\ntwo").0, 204);
    let (code, head, body) = send("GET /v1/kv/a%20b/c?level=all", "", "");
    assert_eq!((code, &body[..]), (200, "one\r\ntwo"));
    let if_none_match = format!("If-None-Match: {}\r\n", head["etag"]);
    assert_eq!(send("GET /v1/kv/a%20b/c", &if_none_match, "").0, 304);
    assert_eq!((send("DELETE /v1/kv/a%20b/c", "", "").0, send("GET /v1/kv/a%20b/c", "", "").0), (204, 404));

    // Conditional writes are atomic, and only chain keys support them.
    let if_absent = "If-None-Match: *\r\n";
    assert_eq!(
        [send("GET /v1/kv/cas:a", if_absent, "").0, send("GET /v1/kv/cas:a", "", "").0],
        [404, 404],
        "a conditional read must not create the key"
    );
    assert_eq!(send("PUT /v1/kv/a", if_absent, "x").0, 400);
    assert_eq!([send("PUT /v1/kv/cas:a", if_absent, "1").0, send("PUT /v1/kv/cas:a", if_absent, "2").0], [201, 412]);
    let tag = send("GET /v1/kv/cas:a", "", "").1["etag"].clone();
    let if_match = format!("If-Match: {tag}\r\n");
    assert_eq!([send("PUT /v1/kv/cas:a", &if_match, "3").0, send("PUT /v1/kv/cas:a", &if_match, "4").0], [204, 412]);
    assert_eq!(
        [send("DELETE /v1/kv/cas:a", &if_match, "").0, send("DELETE /v1/kv/cas:a", "If-Match: *\r\n", "").0],
        [412, 204]
    );
    assert_eq!(send("PUT /v1/kv/cas:a", "If-Match: *\r\n", "5").0, 412);

    // Two concurrent writes create siblings. A write whose context covers both replaces both.
    assert_eq!([send("PUT /v1/kv/sib:a", "", "l").0, send("PUT /v1/kv/sib:a", "", "r").0], [204, 204]);
    let (code, head, body) = send("GET /v1/kv/sib:a", "", "");
    assert!(code == 300 && body.contains("\"l\"") && body.contains("\"r\""), "{code} {body}");
    let context_header = format!("X-Quorate-Context: {}\r\n", head["x-quorate-context"]);
    assert_eq!(
        (send("PUT /v1/kv/sib:a", &context_header, "lr").0, &send("GET /v1/kv/sib:a", "", "").2[..]),
        (204, "lr")
    );

    for (request, headers, code) in [
        ("GET /v1/kv/a?level=most", "", 400),
        ("GET /v1/kv/a?stale=1", "", 400),
        ("PUT /v1/kv/a", "If-Match: 7\r\n", 400),
        ("PUT /v1/kv/a", "X-Quorate-Context: 7\r\n", 400),
        ("POST /v1/kv/a", "", 405),
        ("GET /v1/kv/", "", 404),
        ("GET /v1/kv/a", "Host: evil.example\r\n", 403),
    ] {
        assert_eq!(send(request, headers, "").0, code, "{request} {headers}");
    }
    assert_eq!(
        send("PUT /v1/kv/a", "", &"v".repeat((1 << 20) + 1)).0,
        413,
        "a value longer than storage.max_value must be rejected"
    );
}

#[test]
fn scan_eventually_returns_every_live_key() {
    let node = start();
    node.wait_until_finalized();
    let writes: String = (0..3_000).map(|number| format!("SET user:{number} {number}\r\n")).collect();
    let writes = format!("{writes}DEL user:7\r\nSET user:8 x PX 1\r\n");
    wait_until("every write of the pipeline succeeds", || {
        exchange(&node, writes.as_bytes(), true).lines().filter(|reply| ["+OK", ":1"].contains(reply)).count() == 3_002
    });
    let mut seen = std::collections::BTreeSet::new();
    let (mut cursor, mut rounds) = ("0".to_owned(), 0);
    loop {
        let answer = exchange(&node, format!("SCAN {cursor} COUNT 100 MATCH user:*\r\n").as_bytes(), true);
        let mut lines = answer.lines().filter(|line| !line.starts_with(['*', '$']));
        cursor = lines.next().unwrap().to_owned();
        seen.extend(lines.map(str::to_owned));
        rounds += 1;
        if cursor == "0" {
            break;
        }
    }
    assert!((29..300).contains(&rounds), "{rounds}");
    assert_eq!(seen.len(), 2_998, "SCAN must skip deleted and expired keys");
    assert_eq!(node.client_command("keys user:*").1.lines().count(), 2_998);
    assert_eq!(node.client_command("keys user:[12]4 --format jsonl").1.lines().count(), 2);
    for (line, expected) in [
        ("SCAN x", "-ERR invalid cursor"),
        ("SCAN 0 COUNT 0", "-ERR syntax error"),
        ("SCAN 0 LIMIT 5", "-ERR syntax error"),
        ("SCAN 18446744073709551615", "*2"),
        ("SCAN 0 TYPE list COUNT 10000", "*2"),
    ] {
        let answer = exchange(&node, format!("{line}\r\n").as_bytes(), true);
        assert!(answer.starts_with(expected), "{line}: {answer}");
    }
}
