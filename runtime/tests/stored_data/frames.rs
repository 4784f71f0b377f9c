//! Wire compatibility with released binaries: frames from c59d46f on are still read and written, and a 303aaef peer
//! is rejected with upgrade advice.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;

use bytes::{Bytes, BytesMut};
use prost::Message;
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::wire::{self, Hello};
use xxhash_rust::xxh3::xxh3_64;

use super::expected::from_hex;
use super::fixture::{Fixture, fixtures_dir};
use crate::support::poll;

/// The fields that releases from 8616ce8 on always have in the extension of a hello.
#[derive(Clone, PartialEq, Message)]
struct Offer {
    #[prost(bytes = "vec", tag = "1")]
    nonce: Vec<u8>,
    #[prost(uint32, tag = "5")]
    supported_version: u32,
    #[prost(uint32, tag = "6")]
    disk_version: u32,
}

fn hello_of(commit: &str) -> Vec<u8> {
    from_hex(&fs::read_to_string(fixtures_dir(commit).join("hello.hex")).unwrap())
}

/// `frames.txt` is `core/tests/wire/golden.txt` as c59d46f had it.
#[test]
fn every_message_of_c59d46f_is_decoded_and_encoded_to_the_same_bytes() {
    const CLUSTER: ClusterId = ClusterId(0x0123_4567_89ab_cdef);
    let frames = fs::read_to_string(fixtures_dir("c59d46f").join("frames.txt")).unwrap();
    assert_eq!(xxh3_64(frames.as_bytes()), 0x176f_3c3d_abd5_22f7, "released frames must never be regenerated");
    for (kind, hex) in frames.lines().map(|line| line.split_once(' ').unwrap()) {
        let frame = Bytes::from(from_hex(hex));
        let message = wire::decode_whole(CLUSTER, frame.clone()).unwrap_or_else(|error| panic!("{kind}: {error}"));
        assert_eq!(message.body.kind().name(), kind);
        assert_eq!(wire::encode(CLUSTER, 0, &message).into_bytes(), frame, "{kind}");
    }
}

/// A test in core ties each line of `golden.txt` to a message, so this also preserves the meaning of the released
/// bytes.
#[test]
fn golden_frames_still_include_those_of_c59d46f() {
    let golden = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../core/tests/wire/golden.txt")).unwrap();
    for line in fs::read_to_string(fixtures_dir("c59d46f").join("frames.txt")).unwrap().lines() {
        assert!(golden.lines().any(|other| other == line), "add new examples, but keep this released one: {line}");
    }
}

#[test]
fn hello_of_c59d46f_is_decoded() {
    let (hello, names) = Hello::take_with_names(&mut BytesMut::from(&hello_of("c59d46f")[..])).unwrap().unwrap();
    assert_eq!((hello.cluster, hello.from, hello.to), (ClusterId(xxh3_64(b"fixture")), NodeId(1), NodeId(2)));
    assert_eq!((names.cluster.as_str(), names.node.as_str()), ("fixture", "n1"));
}

#[test]
fn hello_has_the_fields_of_8616ce8() {
    assert_hello_has_the_fields_of("8616ce8", 2);
}

#[test]
fn hello_has_the_fields_of_753466d5() {
    assert_hello_has_the_fields_of("753466d5", 3);
}

#[test]
fn hello_has_the_fields_of_c465294b() {
    assert_hello_has_the_fields_of("c465294b", 3);
}

/// `version` is the latest cluster version of that release.
fn assert_hello_has_the_fields_of(commit: &str, version: u32) {
    let released = Hello::take_with_extension(&mut BytesMut::from(&hello_of(commit)[..])).unwrap().unwrap();
    let fixture = Fixture::unpack(commit, "cluster");
    let listener = TcpListener::bind(fixture.addresses("n2").peer).unwrap();
    let _node = fixture.start("n1");
    let (mut stream, mut input) = (listener.accept().unwrap().0, BytesMut::new());
    let (hello, names, extension) = poll(|| {
        let mut buffer = [0; 2_048];
        let length = stream.read(&mut buffer).unwrap();
        input.extend_from_slice(&buffer[..length]);
        Hello::take_with_extension(&mut input).unwrap().ok_or_else(|| "the hello is incomplete".to_owned())
    });
    assert_eq!((Hello { bootstrap: released.0.bootstrap, ..hello }, names), (released.0, released.1));
    let [ours, theirs] = [extension, released.2].map(|bytes| Offer::decode(&bytes[..]).unwrap());
    assert_eq!((theirs.supported_version, theirs.disk_version), (version, version));
    assert!(ours.supported_version >= version && ours.disk_version == 3 && ours.nonce.len() == theirs.nonce.len());
}

/// The golden tests in core tie each line to a message or a row.
#[test]
fn golden_bytes_of_each_release_are_unchanged() {
    for (commit, checksum) in
        [("8616ce8", 0xa357_b3f0_9a44_cfb7), ("753466d5", 0x0d53_5a21_73fd_f427), ("c465294b", 0x8b62_e6f9_0388_edae)]
    {
        let golden = fs::read(format!("{}/../core/tests/golden/{commit}.txt", env!("CARGO_MANIFEST_DIR"))).unwrap();
        assert_eq!(xxh3_64(&golden), checksum, "the bytes of {commit} must never be regenerated");
    }
}

#[test]
fn grpc_schema_keeps_every_released_declaration() {
    let declarations = |path: PathBuf| {
        let (schema, mut scope) = (fs::read_to_string(path).unwrap(), String::new());
        let lines = schema.lines().map(|line| line.split("//").next().unwrap().trim_end());
        let scoped = lines.map(|line| {
            if line.ends_with('{') && !line.starts_with(' ') {
                line.clone_into(&mut scope);
            }
            if line.starts_with(' ') { format!("{scope} {}", line.trim()) } else { line.to_owned() }
        });
        scoped.collect::<BTreeSet<_>>()
    };
    let current = declarations(concat!(env!("CARGO_MANIFEST_DIR"), "/server/proto/quorate/v1/kv.proto").into());
    for commit in ["8616ce8", "753466d5", "c465294b"] {
        let released = declarations(fixtures_dir(commit).join("kv.proto"));
        assert_eq!(Vec::from_iter(released.difference(&current)), [""; 0], "{commit}");
    }
}

#[test]
fn connection_from_303aaef_is_refused_with_advice_to_stop_all_nodes() {
    let fixture = Fixture::unpack("303aaef", "cluster");
    let node = fixture.start("n2");
    node.wait_for_log("\"serving\"");
    let mut stream = TcpStream::connect(fixture.addresses("n2").peer).unwrap();
    stream.write_all(&hello_of("303aaef")).unwrap();
    node.wait_for_log("the peer runs release 303aaef, which does not support rolling upgrades; stop all nodes");
}

/// The node with the lowest ID initiates all of its connections, so it never receives an old frame.
#[test]
fn connection_to_303aaef_fails_with_advice_to_stop_all_nodes() {
    let fixture = Fixture::unpack("303aaef", "cluster");
    let listeners = ["n2", "n3"].map(|name| TcpListener::bind(fixture.addresses(name).peer).unwrap());
    let node = fixture.start("n1");
    node.wait_for_log("\"serving\"");
    // That release reads the start of the hello and closes the connection, which is reset if bytes are left unread.
    for ((listener, bytes), peer) in listeners.iter().zip([5, 512]).zip(["n2", "n3"]) {
        assert!(listener.accept().unwrap().0.read(&mut vec![0; bytes]).unwrap() > 0);
        let advice = "if it runs release 303aaef, which has no rolling upgrade, stop all nodes";
        let is_advice = |line: &str| line.contains(advice) && line.contains(&format!("\"peer\":\"{peer}\""));
        poll(|| node.log().lines().any(is_advice).ok_or_else(|| node.log()));
    }
}
