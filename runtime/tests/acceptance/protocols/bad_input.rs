//! Unfinished, oversized and misdirected input has no effect, and the node keeps serving.

use std::io::Write;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_server::grpc::proto::PutRequest;

use super::request::{Op, Outcome, Request};
use super::wire::{self, http};
use super::{in_memory, on_disk};
use crate::support::files::paths_under;
use crate::support::{Addresses, Protocol, http, stream, wait_until};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// HTTP/2 frame types and flags (RFC 9113, section 6).
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 4;
/// The HPACK encoding of the pseudo-headers of a call to `Get`.
const GET_HEADERS: &[u8] = b"\x83\x86\x04\x12/quorate.v1.Kv/Get\x01\x01x";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn http2_connection(frames: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    [PREFACE.to_vec(), frame(SETTINGS, 0, 0, b"")].into_iter().chain(frames).flatten().collect()
}

/// The write that must never be executed.
fn forbidden_put() -> tonic::Request<PutRequest> {
    tonic::Request::new(PutRequest { key: "never".into(), value: "v".into(), ..Default::default() })
}

fn assert_serving_and_unchanged(node: &Addresses) {
    for protocol in Protocol::ALL {
        assert_eq!(Request::new("canary", Op::put("v")).run(protocol, node).outcome, Outcome::Done);
        assert_eq!(Request::new("never", Op::Get).run(protocol, node).outcome, Outcome::MISSING);
    }
}

#[test]
fn unfinished_requests_are_closed_while_others_are_served() {
    let cluster = in_memory(1).start_warm();
    let node = &cluster[0].addresses;
    let head = b"PUT /v1/kv/never HTTP/1.1\r\nHost: 127.0.0.1\r\nX: ";
    let open = |port: SocketAddr, bytes: &[u8]| {
        let mut stream = stream::connect(port);
        stream.write_all(bytes).unwrap();
        stream
    };
    let mut stalled = [
        open(node.admin, b""),
        open(node.admin, head),
        open(node.admin, format!("{}v", http::head("PUT /v1/kv/never", &[], 2)).as_bytes()),
        open(node.grpc, b""),
        open(node.grpc, &PREFACE[..10]),
        open(node.grpc, &http2_connection([frame(HEADERS, 0, 1, GET_HEADERS)])),
    ];
    let mut trickling = open(node.admin, head);
    assert_serving_and_unchanged(node);
    wait_until("a head that keeps growing is cut off", || {
        std::thread::sleep(Duration::from_millis(200));
        trickling.write_all(b"x").is_err()
    });
    stalled.iter_mut().for_each(|stream| drop(stream::read_until_closed(stream)));
    assert_serving_and_unchanged(node);
}

#[test]
fn oversized_headers_and_reset_streams_leave_the_node_serving() {
    let cluster = in_memory(1).start_warm();
    let node = &cluster[0].addresses;
    let mut request = forbidden_put();
    request.metadata_mut().insert("padding", "x".repeat(64 << 10).parse().unwrap());
    wire::grpc(node.grpc, async |client| client.put(request).await).unwrap_err();

    let cancel = 8u32.to_be_bytes();
    let resets = (0..5_000)
        .map(|number| 2 * number + 1)
        .flat_map(|stream| [frame(HEADERS, END_HEADERS, stream, GET_HEADERS), frame(RST_STREAM, 0, stream, &cancel)]);
    let continuations = std::iter::repeat_n(frame(CONTINUATION, 0, 1, b"\x00\x01a\x01b"), 10_000);
    let long_head = http::head("PUT /v1/kv/never", &[("Padding", &"x".repeat(512 << 10))], 0);
    for (port, bytes) in [
        (node.grpc, http2_connection(resets)),
        (node.grpc, http2_connection([frame(HEADERS, 0, 1, GET_HEADERS)].into_iter().chain(continuations))),
        (node.admin, long_head.into_bytes()),
    ] {
        let mut stream = stream::connect(port);
        // The node may close the connection before it has read everything.
        let _ = stream.write_all(&bytes);
        assert_serving_and_unchanged(node);
    }
    wait_until("no connection is left over", || cluster[0].metric("quorate_clients_connected") == 0.0);
}

#[test]
fn request_to_the_port_of_another_protocol_executes_nothing() {
    let cluster = in_memory(1).start_warm();
    let node = &cluster[0].addresses;
    let commands = "SET never v\r\n".repeat(20);
    let with_commands = |line: &str| (http::head(line, &[], commands.len()) + &commands).into_bytes();
    let requests = [
        (Some(node.client), b"*3\r\n$3\r\nSET\r\n$5\r\nnever\r\n$1\r\nv\r\n".repeat(10)),
        (Some(node.client), commands.clone().into_bytes()),
        (Some(node.admin), with_commands("PUT /v1/kv/never")),
        (Some(node.admin), with_commands("POST /")),
        (Some(node.grpc), [PREFACE, commands.as_bytes()].concat()),
        // The start of a TLS ClientHello.
        (None, [b"\x16\x03\x01\x02\x00\x01\r\n", commands.as_bytes()].concat()),
    ];
    for port in [node.client, node.admin, node.grpc, node.peer] {
        for (_, bytes) in requests.iter().filter(|(own_port, _)| *own_port != Some(port)) {
            let mut stream = stream::connect(port);
            stream.write_all(bytes).unwrap();
            stream::read_until_closed(&mut stream);
        }
        if port != node.grpc {
            wire::grpc(port, async |client| client.put(forbidden_put()).await).unwrap_err();
        }
        assert_serving_and_unchanged(node);
    }
}

#[test]
fn keys_that_look_like_paths_are_only_keys() {
    let mut cluster = on_disk(1).set("node.data_dir", "nodes/0/data").start_warm();
    let absolute = cluster[0].folder().join("escape").to_str().unwrap().to_owned();
    let keys = ["escape", "../escape", "../../escape", "a/../escape", "./escape", "escape\0", "..", "\0", &absolute];
    for protocol in Protocol::ALL {
        let value = |key: &str| format!("{protocol:?} {key}");
        for key in keys {
            let written = Request::new(key.to_owned(), Op::put(value(key))).run(protocol, &cluster[0].addresses);
            assert_eq!(written.outcome, Outcome::Done);
        }
        for key in keys {
            let read = Request::new(key.to_owned(), Op::Get).run(protocol, &cluster[0].addresses);
            assert_eq!(read.outcome, Outcome::value(value(key)));
        }
    }
    // Dot segments are part of the key even if they are not percent-encoded.
    assert_eq!(http(cluster[0].addresses.admin, "GET /v1/kv/../../escape", &[], b"").text(), "Grpc ../../escape");
    assert_eq!(http(cluster[0].addresses.admin, "GET /v1/kv/../status", &[], b"").status, 404);

    // A graceful shutdown flushes the keys to tables.
    cluster[0].stop();
    let paths = paths_under(cluster[0].folder());
    assert!(paths.iter().all(|path| !path.to_string_lossy().contains("escape")), "{paths:?}");
}
