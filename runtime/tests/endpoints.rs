//! Tests of the server's process-level interfaces on the real binary: log output, signals, connection shutdown and the
//! HTTP API. Each test runs a single-node cluster.
#![cfg(all(feature = "store", unix))]

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::http;
use crate::ports::free_port;

/// Capacity of a pipe.
const PIPE_BYTES: usize = 64 << 10;
/// Timeout for anything that must eventually happen.
const TIMEOUT: Duration = Duration::from_secs(60);

struct Server {
    process: Child,
    folder: tempfile::TempDir,
    client: u16,
    peer: u16,
    admin: u16,
}

impl Server {
    /// Starts a node and waits until it accepts a write. `redirections` uses shell syntax.
    fn start(redirections: &str, stdout: impl Into<Stdio>, stderr: impl Into<Stdio>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let [client, peer, admin] = [(); 3].map(|()| free_port());
        let file = format!(
            "[node]\n\
             data_dir = \"data\"\n\
             [listen]\n\
             client = \"127.0.0.1:{client}\"\n\
             peer = \"127.0.0.1:{peer}\"\n\
             admin = \"127.0.0.1:{admin}\"\n"
        );
        std::fs::write(folder.path().join("quorate.toml"), file).unwrap();
        let process = Command::new("sh")
            .args(["-c", &format!("exec \"$0\" serve --set cluster.bootstrap=true {redirections}")])
            .arg(env!("CARGO_BIN_EXE_quorate"))
            .current_dir(folder.path())
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr)
            .spawn()
            .unwrap();
        let mut server = Self { process, folder, client, peer, admin };
        server.wait_until("the node serves requests", |server| {
            server.try_request(b"SET a 1\r\n").is_ok_and(|answer| answer == "+OK\r\n")
        });
        server
    }

    fn wait_until(&mut self, description: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !condition(self) {
            assert_eq!(self.process.try_wait().unwrap(), None, "the process exited before {description}");
            assert!(Instant::now() < deadline, "timed out waiting until {description}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Sends `request` on a new connection and returns the result of the first read.
    fn try_request(&self, request: &[u8]) -> std::io::Result<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.client))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(request)?;
        let mut answer = [0; 1_024];
        let length = stream.read(&mut answer)?;
        Ok(String::from_utf8_lossy(&answer[..length]).into_owned())
    }

    /// Makes the node log `lines` lines, by sending that many invalid handshakes to its peer port.
    fn trigger_log_lines(&self, lines: usize) {
        for _ in 0..lines {
            let mut stream = TcpStream::connect(("127.0.0.1", self.peer)).unwrap();
            stream.write_all(&[b'x'; 140]).unwrap();
            // The node closes or resets the connection once the line is logged.
            let _ = stream.read(&mut [0; 16]);
        }
    }

    fn signal(&self, signal: &str) {
        let status = Command::new("kill").args([&format!("-{signal}"), &self.process.id().to_string()]).status();
        assert!(status.unwrap().success(), "{signal}");
    }

    fn log_path(&self) -> PathBuf {
        self.folder.path().join("log")
    }

    fn log_contains(&self, text: &str) -> bool {
        std::fs::read_to_string(self.log_path()).is_ok_and(|log| log.contains(text))
    }

    /// Returns the value of the metric `name` from `/metrics`.
    fn metric(&self, name: &str) -> f64 {
        let text = http::send(("127.0.0.1", self.admin), "GET /metrics", &[], b"", TIMEOUT).unwrap().text();
        let line = text.lines().find(|line| line.starts_with(&format!("{name} "))).unwrap_or_else(|| panic!("{text}"));
        line.rsplit(' ').next().unwrap().parse().unwrap()
    }

    fn assert_still_serving(&mut self) {
        assert_eq!(self.try_request(b"SET b 2\r\n").unwrap(), "+OK\r\n");
        assert_eq!(self.process.try_wait().unwrap(), None);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn closed_or_full_log_output_does_not_stop_the_node() {
    // The readers of stdout and stderr go away.
    let ((out, to_out), (err, to_err)) = (std::io::pipe().unwrap(), std::io::pipe().unwrap());
    let mut server = Server::start("", to_out, to_err);
    drop((out, err));
    server.trigger_log_lines(5);
    server.assert_still_serving();
    // Streams that are closed from the start, then a full disk. In both cases every log line is lost.
    let mut server = Server::start(">&- 2>&-", Stdio::null(), Stdio::null());
    server.trigger_log_lines(5);
    server.assert_still_serving();
    if cfg!(target_os = "linux") {
        let full = || File::options().write(true).open("/dev/full").unwrap();
        let mut server = Server::start("", full(), full());
        server.trigger_log_lines(5);
        server.assert_still_serving();
        server.wait_until("the lost log lines are counted", |server| {
            server.metric("quorate_log_lines_lost_total") >= 1.0
        });
    }
}

#[test]
fn blocked_log_pipe_delays_neither_requests_nor_shutdown() {
    let (mut log, mut to_log) = std::io::pipe().unwrap();
    to_log.write_all(&[b'x'; PIPE_BYTES]).unwrap();
    let mut server = Server::start("", Stdio::null(), to_log);
    server.trigger_log_lines(5);
    server.assert_still_serving();
    server.signal("TERM");
    assert_eq!(server.process.wait().unwrap().code(), Some(143));
    let mut received = Vec::new();
    log.read_to_end(&mut received).unwrap();
    assert_eq!(received.len(), PIPE_BYTES, "the pipe must have stayed full throughout");
}

#[test]
fn signals_shut_down_reload_or_are_ignored() {
    let mut server = Server::start("2>log", Stdio::null(), Stdio::null());
    for signal in ["PIPE", "USR1", "USR2", "ALRM", "VTALRM", "PROF", "XFSZ", "XCPU", "IO"] {
        server.signal(signal);
    }
    server.wait_until("the ignored signal is logged", |server| server.log_contains("has no meaning for a node"));
    let path = server.folder.path().join("quorate.toml");
    let before = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, format!("{before}[limits]\nmax_clients = 0\n")).unwrap();
    server.signal("HUP");
    server.wait_until("the invalid setting is logged", |server| {
        server.log_contains("the old one stays in effect: limits.max_clients")
    });
    std::fs::write(&path, format!("{before}[limits]\nmax_clients = 1\n[storage]\nmemtable = \"32MiB\"\n")).unwrap();
    server.signal("HUP");
    server
        .wait_until("the configuration is reloaded", |server| server.log_contains("need a restart: storage.memtable"));
    assert!(server.log_contains("changed: limits.max_clients"));
    let held = TcpStream::connect(("127.0.0.1", server.client)).unwrap();
    server.wait_until("the limit of one client applies", |server| {
        server.try_request(b"PING\r\n").is_ok_and(|answer| answer.contains("max number of clients"))
    });
    drop(held);
    server.signal("QUIT");
    assert_eq!(server.process.wait().unwrap().code(), Some(130));
}

#[test]
fn offline_commands_finish_when_output_fails() {
    if !cfg!(target_os = "linux") {
        return;
    }
    for format in ["text", "json"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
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
fn exchange(server: &Server, request: &[u8], half_close: bool) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", server.client)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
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
    let server = Server::start("", Stdio::null(), Stdio::null());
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
        let received = exchange(&server, &[&executed[..], &end, &trailing_commands].concat(), false);
        let answers = "+OK\r\n$1\r\n1\r\n+OK\r\n";
        assert!(received.starts_with(&format!("{answers}{expected}")), "{name}: {received:?}");
        assert_eq!(received.lines().count(), 5, "{name}: {received:?}");
    }
    assert_eq!(
        exchange(&server, b"GET never\r\n", true),
        "$-1\r\n",
        "commands after the closing request must not be executed"
    );
    // A client that half-closes still receives every reply, however long its pipeline is.
    let pipeline = b"SET b 3\r\nGET b\r\n".repeat(5_000);
    assert_eq!(exchange(&server, &pipeline, true), "+OK\r\n$1\r\n3\r\n".repeat(5_000));
    // An oversized value gets an error reply in pipeline order, and the connection stays open.
    let request = [&b"SET a 4\r\n"[..], &large_set(2 << 20).concat(), b"\r\nGET a\r\n"].concat();
    let received = exchange(&server, &request, true);
    assert!(
        received.starts_with("+OK\r\n-ERR the request exceeds the limit") && received.ends_with("\r\n$1\r\n4\r\n"),
        "{received:?}"
    );
}

#[test]
fn keys_are_read_and_written_over_http() {
    let server = Server::start("", Stdio::null(), Stdio::null());
    // Returns the status code, the headers and the body.
    let send = |line: &str, headers: &str, body: &str| {
        let headers: Vec<_> = headers.lines().map(http::split_header).collect();
        let response = http::send(("127.0.0.1", server.admin), line, &headers, body.as_bytes(), TIMEOUT).unwrap();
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
    let server = Server::start("", Stdio::null(), Stdio::null());
    let writes: String = (0..3_000).map(|number| format!("SET user:{number} {number}\r\n")).collect();
    assert_eq!(
        exchange(&server, format!("{writes}DEL user:7\r\nSET user:8 x PX 1\r\n").as_bytes(), true).lines().count(),
        3_002
    );
    let mut seen = std::collections::BTreeSet::new();
    let (mut cursor, mut rounds) = ("0".to_owned(), 0);
    loop {
        let answer = exchange(&server, format!("SCAN {cursor} COUNT 100 MATCH user:*\r\n").as_bytes(), true);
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
    let keys = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["keys", "--addr", &format!("127.0.0.1:{}", server.client)]).args(arguments);
        String::from_utf8(command.output().unwrap().stdout).unwrap()
    };
    assert_eq!(keys(&["user:*"]).lines().count(), 2_998);
    assert_eq!(keys(&["user:[12]4", "--format", "jsonl"]).lines().count(), 2);
    for (line, expected) in [
        ("SCAN x", "-ERR invalid cursor"),
        ("SCAN 0 COUNT 0", "-ERR syntax error"),
        ("SCAN 0 LIMIT 5", "-ERR syntax error"),
        ("SCAN 18446744073709551615", "*2"),
        ("SCAN 0 TYPE list COUNT 10000", "*2"),
    ] {
        let answer = exchange(&server, format!("{line}\r\n").as_bytes(), true);
        assert!(answer.starts_with(expected), "{line}: {answer}");
    }
}
