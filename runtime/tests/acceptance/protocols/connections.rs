//! Listeners and connections: limits, floods, keepalive and busy ports.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use super::request::{Op, Outcome, Request};
use super::sockets::sockets_of;
use super::wire::{self, http};
use super::{in_memory, on_disk};
use crate::support::{Addresses, Cluster, Protocol, Reply, Resp, eventually, http, in_parallel, stream, wait_until};

/// Slightly less than the time for which a full admin port waits for the first request of a connection.
const FIRST_REQUEST_GRACE: Duration = Duration::from_millis(400);

/// Sets a limit on open files with which the admin port has 16 connections.
fn with_few_files(cluster: Cluster) -> Cluster {
    cluster.each(|node| node.use_script("ulimit -n 256 && exec \"$@\""))
}

#[test]
fn every_put_of_48_concurrent_clients_is_answered() {
    for cluster in [on_disk(1), with_few_files(on_disk(1))] {
        let cluster = cluster.start_warm();
        let port = cluster[0].addresses.admin;
        in_parallel(0..48, |client| {
            for number in 0..10 {
                let line = format!("PUT /v1/kv/{client}-{number}");
                let mut stream = send_promptly(port, &format!("{}v", http::head(&line, &[], 1)));
                assert_eq!(wire::read_response(&mut stream, &line).expect(&line).status, 204, "{line}");
            }
        });
    }
}

/// Sends `request` on a new connection. Starts again if this thread was paused for so long after connecting that the
/// node may close the connection as silent.
fn send_promptly(port: SocketAddr, request: &str) -> TcpStream {
    eventually("the request is sent without a pause", || {
        let started_at = Instant::now();
        let mut stream = stream::connect(port);
        (stream.write_all(request.as_bytes()).is_ok() && started_at.elapsed() < FIRST_REQUEST_GRACE).then_some(stream)
    })
}

#[test]
fn persistent_connections_are_reused_and_leave_room_for_others() {
    let cluster = with_few_files(in_memory(1)).start_warm();
    let request = "HEAD /livez HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n";
    // Returns whether the connection stays open.
    let read_response = |stream: &TcpStream| {
        let lines = BufReader::new(stream).lines().map(Result::unwrap);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        assert_eq!(head[0], "HTTP/1.1 200 OK");
        !head.iter().any(|line| line == "connection: close")
    };
    let streams = (0..40).map(|_| send_promptly(cluster[0].addresses.admin, request));
    let persistent: Vec<TcpStream> = streams.filter(read_response).collect();
    assert!((1..=8).contains(&persistent.len()), "{}", persistent.len());
    for mut stream in persistent {
        stream.write_all(request.as_bytes()).unwrap();
        assert!(read_response(&stream));
    }
}

#[test]
fn slow_upload_survives_a_flood_of_new_connections() {
    let cluster = with_few_files(in_memory(1)).start_warm();
    let (port, line) = (cluster[0].addresses.admin, "PUT /v1/kv/slow");
    let mut upload = stream::connect(port);
    upload.write_all(http::head(line, &[("Expect", "100-continue")], 3).as_bytes()).unwrap();
    let mut interim = [0; 25];
    upload.read_exact(&mut interim).unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");

    let mut flood: Vec<TcpStream> = (0..50).map(|_| stream::connect(port)).collect();
    // The upload is the oldest connection, but the node closes silent ones to make room.
    for (byte, victim) in [(b"a", 0), (b"b", 20)] {
        upload.write_all(byte).unwrap();
        stream::read_until_closed(&mut flood[victim]);
    }
    upload.write_all(b"c").unwrap();
    assert_eq!(wire::read_response(&mut upload, line).unwrap().status, 204);
    drop(flood);
    assert_eq!(http(port, "GET /v1/kv/slow", &[], b"").text(), "abc");
}

#[test]
fn idle_clients_cannot_take_the_descriptors_of_storage_and_health_checks() {
    let cluster = with_few_files(on_disk(1)).set("storage.memtable", "1MiB").start_warm();
    let node = &cluster[0].addresses;
    let mut client = Resp::connect(node.client);
    client.call(&["PING"]);
    let floods = [(node.client, 300), (node.grpc, 60), (node.peer, 60), (node.admin, 20)];
    let idle: Vec<TcpStream> =
        floods.into_iter().flat_map(|(port, count)| (0..count).map(move |_| stream::connect(port))).collect();
    let line = "GET /livez";
    let mut stream = send_promptly(node.admin, &http::head(line, &[], 0));
    assert_eq!(wire::read_response(&mut stream, line).unwrap().status, 200);

    // These writes fill several memtables, and each flush opens files.
    let value = "v".repeat(64 << 10);
    for number in 0..64 {
        wait_until("the write is not stalled by a flush", || {
            match client.call(&["SET", &number.to_string(), &value]) {
                Reply::Error(error) if error.starts_with("TRYAGAIN overloaded") => false,
                reply => reply.text() == "OK",
            }
        });
    }
    drop(idle);
    wait_until("the idle clients are gone", || cluster[0].metric("quorate_clients_connected") == 1.0);
    assert!(cluster[0].metric("quorate_client_connections_refused_total") >= 100.0);
    for protocol in Protocol::ALL {
        assert_eq!(Request::new("after", Op::put("v")).run(protocol, node).outcome, Outcome::Done);
    }
    assert!(!cluster[0].log().contains("Too many open files"));
}

#[test]
fn busy_port_exits_with_a_code_that_allows_a_restart() {
    let mut cluster = in_memory(1);
    let Addresses { client, admin, grpc, peer } = cluster[0].addresses;
    for port in [client, admin, grpc, peer] {
        let _occupant = TcpListener::bind(port).unwrap();
        cluster[0].bootstrap();
        assert_eq!(cluster[0].wait_for_exit(), Some(75));
        assert!(cluster[0].log().contains("cannot listen for"));
    }
}

#[test]
fn client_sockets_have_a_keepalive_timer() {
    let cluster = in_memory(1).start_warm();
    for protocol in Protocol::ALL {
        let port = protocol.address(&cluster[0].addresses);
        let stream = stream::connect(port);
        let ports = (port.port(), stream.local_addr().unwrap().port());
        wait_until(&format!("the {protocol:?} socket has a timer"), || {
            let mut sockets = sockets_of(cluster[0].pid()).into_iter();
            sockets.any(|socket| (socket.local_port, socket.remote_port) == ports && socket.has_keepalive_timer)
        });
    }
}
